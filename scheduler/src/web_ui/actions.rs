//! The actions that operators can trigger in the web UI. Each action first gets a preview, which
//! shows whether it would be accepted now and what has to happen first. The event loop validates
//! both the preview and the submitted action, as it does for the rest of the API.

use axum::extract::{Extension, Form, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use etcd_api::requests::Scope;
use etcd_api::requests::web_ui::{PreviewAction, SubmitAction};
use maud::{Html, html};
use serde::Deserialize;

use super::buttons::Action;
use super::document::{Location, PageLayout};
use super::quantities::{copyable, with_code};
use super::restore_preview;
use crate::api::access::judge_scope;
use crate::api::doctor::CLI_NAME;
use crate::api::refusal::{Refusal, Refused};
use crate::api::{ApiState, Authorized, asking, backup_previews, backups, commands};
use crate::state::commands::{Actor, Command};

/// The form fields that identify an action.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct ActionForm {
    #[serde(rename = "do")]
    action: String,
    /// The name of the pod, agent, plan or backup that the action applies to.
    #[serde(default)]
    on: String,
    /// Set if the operator has ticked the checkbox that confirms the action's effect on data.
    sure: Option<String>,
}

/// Renders a button that leads to the preview of an action. Renders nothing for read-only users.
pub(super) fn button(scope: Scope, action: &str, object: &str, label: &str) -> Html {
    html! {
        @if scope >= Scope::Operate {
            form.action action="ask" {
                input type="hidden" name="do" value=(action);
                input type="hidden" name="on" value=(object);
                button.plain { (label) }
            }
        }
    }
}

/// The expected outcome of an action.
pub(super) struct Preview {
    /// The remarks for the operator, or the reason why the action would be refused.
    pub(super) result: Result<Vec<String>, String>,
    pub(super) details: Html,
}

impl Preview {
    pub(super) fn without_details(result: Result<Vec<String>, String>) -> Self {
        Preview {
            result,
            details: Html::default(),
        }
    }
}

/// Renders a complete CLI command for each flag that `text` mentions, since the web UI has no
/// equivalent of those flags.
fn command_lines(action: &Action, text: &str) -> Html {
    let Some(cli) = &action.cli else {
        return html! {};
    };
    let is_mentioned = |flag: &&&str| {
        flag.split(' ')
            .next()
            .is_some_and(|name| text.contains(name))
    };
    html! {
        @for flag in cli.flags.iter().filter(is_mentioned) {
            p { "With the CLI: " (copyable(&format!("{CLI_NAME} {} {flag}", cli.command))) }
        }
    }
}

/// Parses the requested action, and fails unless `scope` allows it.
fn authorized_action(request: &ActionForm, scope: Scope) -> Result<Action, Refusal> {
    let unknown = || Refusal::NoSuchPath(format!("This action on {}", request.on));
    let action = Action::parse(&request.action, &request.on).ok_or_else(unknown)?;
    judge_scope(scope, action.scope)?;
    Ok(action)
}

/// Serves the preview of an action, with a form to confirm it.
pub(super) async fn show_preview(
    Authorized(PreviewAction { action, on }): Authorized<PreviewAction>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
    Extension(scope): Extension<Scope>,
    headers: HeaderMap,
) -> Response {
    let request = ActionForm {
        action,
        on,
        sure: None,
    };
    let action = match authorized_action(&request, scope) {
        Ok(action) => action,
        Err(refusal) => {
            return super::refused(&refusal.to_string(), refusal.into_response());
        }
    };
    let preview = match &action.command {
        Some(Command::Restore { .. }) => {
            restore_preview::preview(&state, actor, &request.on, scope).await
        }
        Some(command) => {
            let remarks = asking::preview(&state, actor, command.clone()).await;
            Preview::without_details(
                remarks
                    .map(Vec::from_iter)
                    .map_err(|refusal| refusal.to_string()),
            )
        }
        None => Preview::without_details(Ok(backup_previews::new_backup_notes(&state))),
    };
    let content = html! {
        h1 { (action.title) }
        p { (action.description.lines().next().unwrap_or_default()) }
        @match &preview.result {
            Err(refusal) => {
                p.trouble role="alert" { "Not possible now. " (with_code(refusal)) }
                (command_lines(&action, refusal))
                (preview.details)
                p { a href="./" { "Back to the overview" } }
            }
            Ok(remarks) => {
                @for remark in remarks { p.panel { (with_code(remark)) } }
                (command_lines(&action, &remarks.concat()))
                (preview.details)
                (confirmation(&request, &action))
            }
        }
    };
    let layout = PageLayout {
        tab: "./",
        service: &state.published().target.service,
        title: &action.title,
        scope,
        observed_at_ms: None,
    };
    layout.respond(&headers, &content)
}

fn confirmation(request: &ActionForm, action: &Action) -> Html {
    html! {
        form.confirm method="post" action="do" {
            input type="hidden" name="do" value=(request.action);
            input type="hidden" name="on" value=(request.on);
            @if let Some(risk) = action.risk {
                label { input type="checkbox" name="sure" value="yes" required; " " (risk) }
            }
            button { (action.title) }
            a.button.plain href="./" { "Back" }
        }
    }
}

/// Executes an action that the operator has confirmed in its preview.
pub(super) async fn submit(
    _: Authorized<SubmitAction>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
    Extension(scope): Extension<Scope>,
    Form(request): Form<ActionForm>,
) -> Response {
    let result = match authorized_action(&request, scope) {
        Ok(Action {
            risk: Some(risk), ..
        }) if request.sure.is_none() => {
            let answer = StatusCode::BAD_REQUEST.into_response();
            return super::refused(&format!("Confirm this first: {risk}"), answer);
        }
        Ok(action) => match action.command {
            Some(command) => commands::submit(&state, actor, command)
                .await
                .map(drop)
                .map_err(Refused::from),
            None => backups::start_backup(&state, actor, None).await.map(drop),
        },
        Err(refusal) => Err(refusal.into()),
    };
    match result {
        Ok(()) => (StatusCode::SEE_OTHER, [(header::LOCATION, "./")]).into_response(),
        Err(refused) => Location::default().refusal_page(refused).await,
    }
}
