//! What operators can do from here. An action is shown before it is done: whether it is accepted now,
//! and what comes first. The event loop judges it both times, as it does for the rest of the API.

use axum::extract::{Extension, Form, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use etcd_api::backup_id::{self, UNLEASED, UserChoice, WITH_LEASED};
use etcd_api::backups::RESTORE_IMPACT;
use etcd_api::requests::Scope;
use etcd_api::requests::web_ui::{PreviewAction, SubmitAction};
use maud::{Markup, html};
use serde::Deserialize;

use super::buttons::Action;
use super::document::Frame;
use super::quantities::with_code;
use crate::api::access::judge_scope;
use crate::api::refusal::Refusal;
use crate::api::{ApiState, Authorized, asking, commands, diagnostic};
use crate::state::commands::{Actor, Command};

/// What is asked for, as forms name it.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Asked {
    #[serde(rename = "do")]
    action: String,
    /// A pod, an agent, a plan or a backup.
    #[serde(default)]
    on: String,
    /// The operator knows what becomes of the data.
    sure: Option<String>,
}

/// A button that leads to the preview of an action. Those who may only read see none.
pub(super) fn button(scope: Scope, action: &str, on: &str, label: &str) -> Markup {
    html! {
        @if scope >= Scope::Operate {
            form.action action="ask" {
                input type="hidden" name="do" value=(action);
                input type="hidden" name="on" value=(on);
                button.plain { (label) }
            }
        }
    }
}

/// The action, if whoever asks may do it.
fn judged(asked: &Asked, scope: Scope) -> Result<Action, Refusal> {
    let unknown = || Refusal::NoSuchPath(format!("This action on {}", asked.on));
    let action = Action::parse(&asked.action, &asked.on).ok_or_else(unknown)?;
    judge_scope(scope, action.scope)?;
    Ok(action)
}

/// Shows what would come of an action.
pub(super) async fn ask(
    Authorized(PreviewAction { action, on }): Authorized<PreviewAction>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
    Extension(scope): Extension<Scope>,
    headers: HeaderMap,
) -> Response {
    let asked = Asked {
        action,
        on,
        sure: None,
    };
    let action = match judged(&asked, scope) {
        Ok(action) => action,
        Err(refusal) => {
            return super::refused(&refusal.to_string(), refusal.into_response());
        }
    };
    let preview = match &action.command {
        Some(command) => asking::preview(&state, by, command.clone()).await,
        None => Ok(None),
    };
    let mut outage = None;
    if matches!(action.command, Some(Command::Restore { .. })) {
        let (id, _) = backup_id::split_user_choice(&asked.on);
        let (id, _) = backup_id::split_with_leased(id);
        let backup = state.backups.show(id.trim_end_matches(UNLEASED)).await;
        outage = Some(
            diagnostic::staging(&state.published())
                .outage(backup.ok().map(|it| it.database_bytes)),
        );
    }
    let content = html! {
        h1 { (action.title) }
        p { (action.description.lines().next().unwrap_or_default()) }
        @match &preview {
            Err(refusal) => {
                p.trouble role="alert" { "Not possible now. " (refusal) }
                p { a href="./" { "Back to the overview" } }
            }
            Ok(said) => {
                @if let Some(said) = said { p.panel { (with_code(said)) } }
                @if let Some(outage) = &outage { p.panel { (outage) } (restore_impact(&asked.on, scope)) }
                @if outage.is_some() && state.published().state.is_authentication_enabled() { (user_choice(&asked.on, scope)) }
                (confirmation(&asked, &action))
            }
        }
    };
    let frame = Frame {
        tab: "./",
        service: &state.published().target.service,
        title: &action.title,
        scope,
        seen_ms: None,
    };
    frame.around(&headers, &content)
}

fn restore_impact(request: &str, scope: Scope) -> Markup {
    let (id, choice) = backup_id::split_user_choice(request);
    let choose = |suffix, label| {
        let request = backup_id::with_user_choice(&format!("{id}{suffix}"), choice);
        button(scope, "restore", &request, label)
    };
    html! {
        p.panel { (RESTORE_IMPACT) }
        @if id.ends_with(UNLEASED) {
            p.panel { "Leased keys are left out, so locks are free." }
        } @else if id.ends_with(WITH_LEASED) {
            p.panel { "Leased keys return to their former owners, even locks that others hold now." }
        } @else {
            p.panel { "Leased keys return to their former owners. If one was released and its lease is still alive, the restore is refused until you choose." }
            (choose(UNLEASED, "Leave out leased keys"))
            (choose(WITH_LEASED, "Keep all leased keys"))
        }
    }
}

fn user_choice(request: &str, scope: Scope) -> Markup {
    let (id, choice) = backup_id::split_user_choice(request);
    let choose = |choice, label| {
        button(
            scope,
            "restore",
            &backup_id::with_user_choice(id, Some(choice)),
            label,
        )
    };
    html! {
        @match choice {
            Some(UserChoice::Current) => p.panel { "The cluster keeps its current users, passwords and roles." },
            Some(UserChoice::Backup) => p.panel { "The cluster gets the backup's users, passwords and roles." },
            None => {
                p.panel { "If the backup would give access that the cluster does not give now, the restore is refused until you choose whose users count." }
                (choose(UserChoice::Current, "Keep the current users"))
                (choose(UserChoice::Backup, "Take the backup's users"))
            }
        }
    }
}

fn confirmation(asked: &Asked, action: &Action) -> Markup {
    html! {
        form.confirm method="post" action="do" {
            input type="hidden" name="do" value=(asked.action);
            input type="hidden" name="on" value=(asked.on);
            @if let Some(risk) = action.risk {
                label { input type="checkbox" name="sure" value="yes" required; " " (risk) }
            }
            button { (action.title) }
            a.button.plain href="./" { "Back" }
        }
    }
}

/// Does what was shown.
pub(super) async fn carry_out(
    _: Authorized<SubmitAction>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
    Extension(scope): Extension<Scope>,
    Form(asked): Form<Asked>,
) -> Response {
    let done = match judged(&asked, scope) {
        Ok(Action {
            risk: Some(risk), ..
        }) if asked.sure.is_none() => {
            let answer = StatusCode::BAD_REQUEST.into_response();
            return super::refused(&format!("Confirm this first: {risk}"), answer);
        }
        Ok(action) => match action.command {
            Some(command) => commands::submit(&state, by, command).await.map(drop),
            None => state
                .create_backup(&by, None)
                .await
                .map(drop)
                .map_err(Refusal::from),
        },
        Err(refusal) => Err(refusal),
    };
    match done {
        Ok(()) => (StatusCode::SEE_OTHER, [(header::LOCATION, "./")]).into_response(),
        Err(refusal) => super::refused(&refusal.to_string(), refusal.into_response()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_choices_of_a_restore_combine_in_either_order() {
        for leases in ["7_unleased", "7_leased"] {
            let both = format!(r#"value="{leases}_users-current""#);
            let users_first = restore_impact("7_users-current", Scope::Write);
            let leases_first = user_choice(leases, Scope::Write);
            assert!(users_first.0.contains(&both) && leases_first.0.contains(&both));
        }
    }
}
