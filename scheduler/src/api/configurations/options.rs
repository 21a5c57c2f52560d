//! The options of stored targets, and the differences between them.

use axum::extract::{Extension, State};
use etcd_api::configurations::{ConfigurationDiff, ConfigurationOptions, OptionChange};
use etcd_api::requests::Scope;
use etcd_api::requests::configurations::{DiffConfigurations, GetOptions};
use etcd_config::{
    Change, Kind, Options, Schedule, Value, changes, extra_flags, find_option,
    redact_document,
};
use etcd_planner::model::state::TargetId;

use super::etag;
use crate::adapters::store::{StoredTarget, option_keys};
use crate::api::refusal::{Answer, Refusal, Refused};
use crate::api::{ApiState, Authorized, answer, from_store};
use crate::controllers::options::stored::with_missing_defaults;
use crate::state::clock;

pub(crate) fn option_change(change: &Change) -> OptionChange {
    let schedule = match &change.to {
        Value::Text(text) if change.option == "backup.schedule" => {
            Schedule::new(text).ok()
        }
        _ => None,
    };
    let times = schedule.map(|it| {
        let times = it.shown_after(clock::now().0);
        format!(". The next backups: {times}")
    });
    OptionChange {
        option: change.option.to_owned(),
        from: display_value(change.option, &change.from),
        to: display_value(change.option, &change.to),
        unit: unit_of(change.option).map(str::to_owned),
        class: change.class.as_str().to_owned(),
        meaning: change.class.to_string() + &times.unwrap_or_default(),
    }
}

/// Formats an option's value for display. A string in `etcd.extra_flags` is stored split at its
/// commas, so flags whose values contain commas are joined again.
fn display_value(option: &str, value: &Value) -> serde_json::Value {
    match value {
        Value::List(items)
            if option == "etcd.extra_flags" && extra_flags::has_split_value(items) =>
        {
            extra_flags::parse(items)
                .iter()
                .map(ToString::to_string)
                .collect()
        }
        _ => value.to_json(),
    }
}

fn unit_of(option: &str) -> Option<&'static str> {
    match find_option(option)?.kind {
        Kind::Whole { unit: "", .. } => None,
        Kind::Whole {
            unit: "seconds", ..
        } => Some("s"),
        Kind::Whole {
            unit: "milliseconds",
            ..
        } => Some("ms"),
        Kind::Whole { unit, .. } => Some(unit),
        Kind::Cpus { .. } => Some("CPUs"),
        _ => None,
    }
}

pub(super) async fn show(
    _: Authorized<GetOptions>,
    State(state): State<ApiState>,
    Extension(scope): Extension<Scope>,
) -> Answer {
    let id = state.published().target_id.clone();
    let stored = stored_target(&state, &id).await?;
    let mut body = ConfigurationOptions {
        target_id: id.0.clone(),
        given: stored.given,
        options: with_missing_defaults(&stored.options),
    };
    if scope < Scope::Write {
        body.given.iter_mut().for_each(redact_document);
        redact_document(&mut body.options);
    }
    Ok(answer::with_headers(answer::ok(&body), etag(&id)))
}

pub(crate) async fn stored_target(
    state: &ApiState,
    id: &TargetId,
) -> Result<StoredTarget, Refused> {
    let key = id.clone();
    let stored = from_store(state, move |store| store.target(&key)).await?;
    stored.ok_or_else(|| Refused::not_found("Configuration", &id.0))
}

pub(crate) async fn stored_options(
    state: &ApiState,
    id: &TargetId,
) -> Result<Options, Refused> {
    let stored = stored_target(state, id).await?;
    let options = option_keys::read(&stored.options);
    options.map_err(|error| Refusal::OtherRelease(id.0.clone(), error.to_string()).into())
}

pub(super) async fn diff(
    Authorized(DiffConfigurations { id, other }): Authorized<DiffConfigurations>,
    State(state): State<ApiState>,
    Extension(scope): Extension<Scope>,
) -> Answer {
    let target_id = state.published().target_id.clone();
    let resolve_target_id = |name: &str| match name {
        "target" => Ok(target_id.clone()),
        id => super::understood(id),
    };
    let (from, to) = (resolve_target_id(&id)?, resolve_target_id(&other)?);
    let old = stored_options(&state, &from).await?;
    let mut changes = changes(&old, &stored_options(&state, &to).await?);
    if scope < Scope::Write {
        changes = changes.iter().map(Change::redacted).collect();
    }
    Ok(answer::ok(&ConfigurationDiff {
        from: from.0,
        to: to.0,
        restarts_members: changes.iter().any(|change| change.class.restarts_members()),
        changes: changes.iter().map(option_change).collect(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_their_unit_and_flags_their_commas() {
        let mut new = Options::default();
        new.etcd.auto_compaction_period.0 = 1;
        new.etcd.extra_flags = ["--auth-token=jwt", "pub-key=/key"]
            .map(str::to_owned)
            .into();
        let shown = changes(&Options::default(), &new)
            .into_iter()
            .map(|change| option_change(&change).values());
        assert_eq!(
            Vec::from_iter(shown),
            [
                ["0 s", "1 s"],
                ["[]", r#"["--auth-token=jwt,pub-key=/key"]"#]
            ]
        );
    }

    #[test]
    fn the_next_backups_are_shown() {
        let change = |to: &str| Change {
            option: "backup.schedule",
            from: Value::Text(String::new()),
            to: Value::Text(to.to_owned()),
            class: etcd_config::ChangeClass::Scheduler,
        };
        let meaning = option_change(&change("0 3 * * *")).meaning;
        assert_eq!(meaning.matches("03:00").count(), 3, "{meaning}");
        assert!(!option_change(&change("")).meaning.contains("next"));
    }
}
