//! The web UI's page for changing options. Before an update starts, the page shows either its
//! effects or all validation errors.

use axum::body::to_bytes;
use axum::extract::{Extension, Form, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use etcd_api::Problem;
use etcd_api::configurations::{ChangePreview, ChangeReason, ChangeRefused};
use etcd_api::dcos_commands::DcosCommands;
use etcd_api::requests::Scope;
use etcd_api::requests::web_ui::{OptionsPage, SubmitOptions};
use etcd_config::{Kind, Options};
use etcd_planner::model::state::TargetId;
use maud::{Html, html};
use serde_json::json;

use super::document::{Location, PageLayout};
use super::option_form::{
    self, SHOWN_TARGET_FIELD, SubmittedForm, changeable_options, field_text,
};
use crate::api::configurations::cancel::previous_options;
use crate::api::configurations::options::stored_options;
use crate::api::configurations::update::{RequestedOptions, UpdateRequest, update};
use crate::api::refusal::Refused;
use crate::api::{ApiState, Authorized};
use crate::state::commands::Actor;

/// Field names of the confirmation form. They cannot clash with option names, which contain a dot.
const CHANGES_FIELD: &str = "changes";
const TARGET_FIELD: &str = "target";
/// The field that requests a rollback to the previous options. The value `PREVIEW_VALUE` asks for the
/// preview, and any other value confirms the rollback.
const ROLLBACK_FIELD: &str = "previous";
const PREVIEW_VALUE: &str = "show";
/// The field that a preview's "Back" button sends, along with all entered values, to return to the
/// form.
const EDIT_FIELD: &str = "edit";

/// Converts the text of a form field to the JSON value that an options file would have. An invalid
/// number stays a string, which the validation of the options then refuses.
fn parse_field(kind: Kind, text: &str) -> serde_json::Value {
    let text = text.trim();
    match kind {
        Kind::Switch => json!(text == "true"),
        Kind::Whole { .. } | Kind::OneOf(_) | Kind::Cpus { .. } => {
            serde_json::from_str(text).unwrap_or_else(|_| json!(text))
        }
        _ => json!(text),
    }
}

/// Returns the ID of the target configuration that the form shows. A submitted form carries this
/// ID, because the current target may have changed since the form was rendered.
fn shown_target(state: &ApiState, fields: &[(String, String)]) -> TargetId {
    match fields.iter().find(|(name, _)| name == SHOWN_TARGET_FIELD) {
        Some((_, id)) => TargetId(id.clone()),
        None => state.published().target_id.clone(),
    }
}

/// Returns the fields that differ from `shown_options`, in the JSON format of an options file.
pub(crate) fn changed_options(
    shown_options: &Options,
    fields: &[(String, String)],
) -> serde_json::Value {
    let mut changes = json!({});
    for row in changeable_options() {
        let submitted = fields.iter().find(|(name, _)| name == row.name);
        if let Some((_, text)) = submitted
            && *text != field_text(row, shown_options)
            && let Some((section, key)) = row.name.split_once('.')
        {
            changes[section][key] = parse_field(row.kind, text);
        }
    }
    changes
}

pub(super) async fn show(
    _: Authorized<OptionsPage>,
    State(state): State<ApiState>,
    Extension(scope): Extension<Scope>,
    request_headers: HeaderMap,
) -> Response {
    form(&state, scope, &request_headers, &SubmittedForm::default()).await
}

/// Serves the options form, with the values that the operator has entered and their validation
/// errors.
async fn form(
    state: &ApiState,
    scope: Scope,
    request_headers: &HeaderMap,
    submitted: &SubmittedForm<'_>,
) -> Response {
    let target_id = shown_target(state, submitted.fields);
    let current = match stored_options(state, &target_id).await {
        Ok(current) => current.in_process_of(&state.start_options.options),
        Err(refused) => return Location::default().refusal_page(refused).await,
    };
    let is_managed_by_dcos = state.start_options.marathon.app.is_some();
    let may_change = scope >= Scope::Write && !is_managed_by_dcos;
    let previous = previous_options(state, &state.published()).await;
    let can_roll_back = may_change && previous.is_ok();
    let content = html! {
        h1 { "Options" }
        @if let Some(app) = &state.start_options.marathon.app {
            @let commands = DcosCommands::new(app);
            p.panel {
                "DC/OS keeps the options of this service. Change them with "
                code { (commands.subcommand("update start --options=FILE")) } ". To roll back to the previous ones, \
                type " code { (commands.subcommand("update cancel")) } "."
            }
        } @else if !may_change {
            p.panel { "You can only read here. Sign in with a " code { "write:" } " token to change options." }
        }
        @if can_roll_back {
            form.action method="post" action="options" {
                input type="hidden" name=(ROLLBACK_FIELD) value=(PREVIEW_VALUE);
                button.plain { "Back to the previous options" }
            }
        }
        (option_form::render(&target_id, &current, submitted, may_change))
    };
    respond_with_layout(state, scope, request_headers, &content)
}

fn respond_with_layout(
    state: &ApiState,
    scope: Scope,
    request_headers: &HeaderMap,
    content: &Html,
) -> Response {
    let layout = PageLayout {
        tab: "options",
        service: &state.published().target.service,
        title: "Options",
        scope,
        observed_at_ms: None,
    };
    layout.respond(request_headers, content)
}

/// Handles both steps of an update: the options form gets a preview of the change, and the
/// preview's confirmation form starts the update.
pub(super) async fn change(
    _: Authorized<SubmitOptions>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
    Extension(scope): Extension<Scope>,
    request_headers: HeaderMap,
    Form(fields): Form<Vec<(String, String)>>,
) -> Response {
    let field = |field_name: &str| {
        let found = fields.iter().find(|(name, _)| name == field_name);
        found.map(|(_, text)| text.as_str())
    };
    if field(EDIT_FIELD).is_some() {
        let submitted = SubmittedForm {
            fields: &fields,
            errors: Vec::new(),
        };
        return form(&state, scope, &request_headers, &submitted).await;
    }
    let mut headers = HeaderMap::new();
    if let Some(target) =
        field(TARGET_FIELD).and_then(|it| HeaderValue::from_str(it).ok())
    {
        headers.insert(header::IF_MATCH, target);
    }
    let shown_options = stored_options(&state, &shown_target(&state, &fields)).await;
    let changes = match (field(CHANGES_FIELD), shown_options) {
        (Some(changes), _) => changes.to_owned(),
        (None, Ok(shown_options)) => changed_options(&shown_options, &fields).to_string(),
        (None, Err(refused)) => return Location::default().refusal_page(refused).await,
    };
    let (requested, dry_run, repeat_field) = match field(ROLLBACK_FIELD) {
        Some(step) => (
            RequestedOptions::Cancel,
            step == PREVIEW_VALUE,
            (ROLLBACK_FIELD, "change"),
        ),
        None => {
            let requested = RequestedOptions::Merge(changes.as_bytes());
            (
                requested,
                field(CHANGES_FIELD).is_none(),
                (CHANGES_FIELD, &*changes),
            )
        }
    };
    let request = UpdateRequest {
        options: requested,
        dry_run,
        headers: &headers,
    };
    match Box::pin(update(&state, &actor, &request)).await {
        Ok(change) if dry_run => respond_with_layout(
            &state,
            scope,
            &request_headers,
            &preview(&change, repeat_field, &fields),
        ),
        Ok(_) => (StatusCode::SEE_OTHER, [(header::LOCATION, "./")]).into_response(),
        Err(refused) if dry_run && field(ROLLBACK_FIELD).is_none() => {
            let submitted = SubmittedForm {
                fields: &fields,
                errors: collect_all_errors(&state, &actor, &changes, refused).await,
            };
            let form = form(&state, scope, &request_headers, &submitted).await;
            (StatusCode::BAD_REQUEST, form).into_response()
        }
        Err(refused) => Location::default().refusal_page(refused).await,
    }
}

/// Collects all validation errors of a refused change. Validation runs in stages and stops at the
/// first stage that fails, so this function repeats it without the invalid options until no new
/// error is found.
async fn collect_all_errors(
    state: &ApiState,
    actor: &Actor,
    changes: &str,
    mut refused: Refused,
) -> Vec<ChangeReason> {
    let mut remaining_changes: serde_json::Value =
        serde_json::from_str(changes).unwrap_or_default();
    let mut errors: Vec<ChangeReason> = Vec::new();
    loop {
        let mut has_removed_option = false;
        let mut new_errors = refusal_reasons(refused).await;
        new_errors.retain(|new| errors.iter().all(|known| known.option != new.option));
        for option in new_errors.iter().filter_map(|it| it.option.as_deref()) {
            let (section, key) = option.split_once('.').unwrap_or_default();
            let section = remaining_changes
                .get_mut(section)
                .and_then(|it| it.as_object_mut());
            has_removed_option |= section.and_then(|it| it.remove(key)).is_some();
        }
        errors.extend(new_errors);
        if !has_removed_option {
            return errors;
        }
        let remaining_changes = remaining_changes.to_string();
        let request = UpdateRequest {
            options: RequestedOptions::Merge(remaining_changes.as_bytes()),
            dry_run: true,
            headers: &HeaderMap::new(),
        };
        match Box::pin(update(state, actor, &request)).await {
            Ok(_) => return errors,
            Err(again) => refused = again,
        }
    }
}

async fn refusal_reasons(refused: Refused) -> Vec<ChangeReason> {
    let body = to_bytes(refused.into_response().into_body(), usize::MAX).await;
    let body = body.unwrap_or_default();
    if let Ok(ChangeRefused { reasons, .. }) = serde_json::from_slice(&body) {
        return reasons;
    }
    let reason = match serde_json::from_slice(&body) {
        Ok(Problem { message, .. }) => message,
        Err(_) => String::from_utf8_lossy(&body).into_owned(),
    };
    let option = None;
    vec![ChangeReason {
        option,
        reason,
        detail: None,
    }]
}

/// Renders the preview of a change. `repeat_field` is the name and value of the hidden field with which
/// the confirmation form repeats the request.
fn preview(
    preview: &ChangePreview,
    repeat_field: (&str, &str),
    submitted_fields: &[(String, String)],
) -> Html {
    let change = &preview.change;
    html! {
        h1 { "Change options" }
        @if let Some(undoes) = &preview.undoes { p.panel { (undoes) } }
        @if change.changes.is_empty() { p { "Nothing changes." } }
        @for option in &change.changes {
            div.panel {
                h2 { (option.option) }
                @let [from, to] = option.values();
                p { code { (from) } " becomes " code { (to) } }
                p { "Meaning: " (option.meaning) "." }
            }
        }
        @for sentence in preview.restarts() { p { (sentence) "." } }
        @for wait in &preview.waits_for { p { "The change waits for " (super::quantities::with_code(wait)) "." } }
        @for sentence in &preview.running { p { (sentence) } }
        @for impact in &change.client_impact { p.panel { (super::quantities::with_code(impact)) } }
        @for warning in &change.warnings { p.trouble { (warning) } }
        @if !change.changes.is_empty() {
            form.confirm method="post" action="options" {
                input type="hidden" name=(repeat_field.0) value=(repeat_field.1);
                input type="hidden" name=(TARGET_FIELD) value=(change.previous_id);
                button { "Change these options" }
                button.plain form="typed" { "Back" }
            }
            form #typed method="post" action="options" {
                input type="hidden" name=(EDIT_FIELD) value="";
                @for (name, text) in submitted_fields { input type="hidden" name=(name) value=(text); }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_fields_are_sent() {
        let mut current = Options::default();
        current.etcd.root_password = Some("https://vault/root".to_owned());
        let fields = changeable_options().map(|row| {
            let text = field_text(row, &current);
            (row.name.to_owned(), text)
        });
        let mut fields: Vec<(String, String)> = fields.collect();
        assert_eq!(changed_options(&current, &fields), json!({}));
        for (name, text) in [
            ("etcd.heartbeat_interval", "120"),
            ("etcd.tls_enabled", "true"),
            ("node.cpus", "0.5"),
            ("node.mem", "much"),
        ] {
            let field = fields.iter_mut().find(|field| field.0 == name);
            field.unwrap().1 = text.to_owned();
        }
        let expected = json!({
            "etcd": {"heartbeat_interval": 120, "tls_enabled": true},
            "node": {"cpus": 0.5, "mem": "much"},
        });
        assert_eq!(changed_options(&current, &fields), expected);
    }
}
