//! `PUT /v1/configurations/target`: options changed in a service that runs, and
//! what a change from one configuration to another means.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Extension, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use etcd_api::configurations::{
    ChangePreview, ChangeReason, ChangeRefused, ConfigurationDiff, ConfigurationOptions,
    OptionChange,
};
use etcd_api::dcos_commands::DcosCommands;
use etcd_api::requests::Scope;
use etcd_api::requests::configurations::{ChangeOptions, DiffConfigurations, GetOptions};
use etcd_config::load::{LoadError, abbreviate};
use etcd_config::{
    Change, GivenOptions, Options, Schedule, Value, changes, redact_document,
};
use etcd_planner::model::state::TargetId;
use etcd_planner::{Model, PersistedState};

use super::preview;
use crate::adapters::store::{StoredTarget, option_keys};
use crate::api::refusal::{Answer, Refusal, Refused};
use crate::api::{ApiState, Authorized, answer, asking, conditions, from_store};
use crate::controllers::options::options_in_use::rollback::{self, Rollback};
use crate::controllers::options::options_in_use::{
    self, Combination, NotProposed, Proposal, Started, state_location,
};
use crate::controllers::options::{binaries, brought};
use crate::state::commands::{Actor, Command, CommandRefusal};
use crate::state::published::Published;
use crate::state::{clock, freshness};
use crate::told::history::largest_database;
use etcd_api::configurations::TargetChange;
use etcd_planner::model::state::OperationId;

/// How often a change without `If-Match` is tried again because another client changed
/// the target first.
const ATTEMPTS: u32 = 3;

/// The limit for a value, and for the reason against it, in a refusal.
const MAX_REFUSAL_CHARS: usize = 1000;

/// The id of a configuration, as HTTP names a version.
pub(crate) fn etag(id: &TargetId) -> [(HeaderName, HeaderValue); 1] {
    let quoted = format!("\"{}\"", id.0);
    // An id is a UUID, or what a test calls one.
    let value = HeaderValue::from_str(&quoted);
    [(
        header::ETAG,
        value.unwrap_or_else(|_| HeaderValue::from_static("\"\"")),
    )]
}

/// Which options somebody wants.
#[derive(Clone, Copy)]
pub(crate) enum Wanted<'a> {
    /// Those that were given before, with the ones of this options file.
    Merged(&'a [u8]),
    /// Those of this options file.
    Only(&'a [u8]),
    /// Those that counted before the last change. After a failed update, the last that all members ran.
    Previous,
}

/// A change that somebody asks for, and how.
pub(crate) struct Sent<'a> {
    /// What the service is to have.
    pub(crate) wanted: Wanted<'a>,
    /// Say what would change, and change nothing.
    pub(crate) dry_run: bool,
    /// `If-Match` may be there.
    pub(crate) headers: &'a HeaderMap,
}

pub(crate) async fn put(
    Authorized(ChangeOptions {
        replace,
        previous,
        dry_run,
    }): Authorized<ChangeOptions>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
    headers: HeaderMap,
    body: Bytes,
) -> Answer {
    let wanted = if previous {
        Wanted::Previous
    } else if replace {
        Wanted::Only(&body)
    } else {
        Wanted::Merged(&body)
    };
    let sent = Sent {
        wanted,
        dry_run,
        headers: &headers,
    };
    let preview = Box::pin(change(&state, &by, &sent)).await?;
    let change = &preview.change;
    let holds = match change.dry_run {
        true => &change.previous_id,
        false => &change.target_id,
    };
    let tag = etag(&TargetId(holds.clone()));
    let response = answer::with_headers(answer::ok(&preview), tag);
    Ok(answer::with_operation(
        response,
        operation_of(&state.published(), change),
    ))
}

fn operation_of(published: &Published, change: &TargetChange) -> Option<OperationId> {
    let mut operations = published.state.operations().all().iter();
    let operation = operations.rfind(|operation| {
        let update = operation.update();
        update.is_some_and(|update| {
            update.from.0 == change.previous_id && update.to.0 == change.target_id
        })
    });
    operation
        .filter(|_| !change.dry_run)
        .map(|operation| operation.id)
}

/// Changes options, or says what would change.
///
/// # Errors
///
/// Every reason against it. Nothing is changed then.
pub(crate) async fn change(
    state: &ApiState,
    by: &Actor,
    sent: &Sent<'_>,
) -> Result<ChangePreview, Refused> {
    let (headers, dry_run) = (sent.headers, sent.dry_run);
    freshness::wait_for_probes(&state.published).await;
    state.agent_list.renew().await;
    for _ in 0..ATTEMPTS {
        let published = state.published();
        let id = published.target_id.clone();
        let stored = from_store(state, move |store| store.target(&id)).await?;
        let estimated = match (&stored, sent.wanted) {
            (Some(stored), Wanted::Only(_)) => {
                options_in_use::with_estimated_options(stored, &state.started)
            }
            _ => None,
        };
        let replaces_unreadable = estimated.is_some();
        // A start on DC/OS cannot tell a replacement from any other update, so the CLI sends it here too.
        if !dry_run && !replaces_unreadable {
            refuse_on_dcos(state)?;
        }
        if !matches(headers, &published.target_id) {
            return Err(other_target(&published.target_id));
        }
        let present = estimated.or(stored).ok_or(NotProposed::PresentUnknown)?;
        let mut proposal =
            Box::pin(propose(state, &published, &present, sent.wanted)).await?;
        binaries::change_etcd(&mut proposal, &state.artifacts, &published.state, dry_run)
            .await?;
        options_in_use::validate_hazards(&present, &proposal, &published.state)?;
        let options = proposal.options()?;
        let mut change = Box::pin(preview::build(
            state, &published, &proposal, &options, dry_run,
        ))
        .await;
        change.replaces_unreadable = replaces_unreadable;
        let names: Vec<&str> = proposal
            .changes
            .iter()
            .map(|change| change.option)
            .collect();
        if let Wanted::Merged(body) | Wanted::Only(body) = sent.wanted
            && let Err((option, reason)) = Box::pin(super::resources::validate(
                &options,
                body,
                &names,
                &state.backups.context.secrets,
            ))
            .await
        {
            return Err(refused(
                StatusCode::CONFLICT,
                "unusable",
                vec![ChangeReason {
                    option: Some(option.to_owned()),
                    reason,
                    detail: None,
                }],
            ));
        }
        if dry_run {
            return Ok(change);
        }
        state.backups.check_options(&options).await?;
        match take(state, by, &published, &proposal).await? {
            None => return Ok(change),
            Some(present) if headers.contains_key(header::IF_MATCH) => {
                return Err(other_target(&present));
            }
            // The picture follows the loop within a turn.
            Some(_) => tokio::time::sleep(std::time::Duration::from_millis(50)).await,
        }
    }
    Err(Refusal::TargetContested.into())
}

fn refuse_on_dcos(state: &ApiState) -> Result<(), Refused> {
    let Some(app) = &state.started.marathon.app else {
        return Ok(());
    };
    let reason = format!(
        "DC/OS keeps the options of this service, because Marathon runs its scheduler as \
         {app}. Use `{}`.",
        DcosCommands::new(app).subcommand("update start --options=FILE")
    );
    Err(refused(
        StatusCode::CONFLICT,
        "managed_elsewhere",
        about_all(reason),
    ))
}

/// Whether `If-Match`, if it is there, names this target.
fn matches(headers: &HeaderMap, present: &TargetId) -> bool {
    let mut wanted = headers.get_all(header::IF_MATCH).iter().peekable();
    if wanted.peek().is_none() {
        return true;
    }
    wanted
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(str::trim)
        .any(|tag| tag == "*" || tag.trim_matches('"') == present.0)
}

fn other_target(present: &TargetId) -> Refused {
    Refusal::from(CommandRefusal::OtherTarget(present.clone())).into()
}

async fn propose(
    state: &ApiState,
    published: &Published,
    present: &StoredTarget,
    wanted: Wanted<'_>,
) -> Result<Proposal, Refused> {
    let before;
    let mut started = Started::clone(&state.started);
    let (sent, combination) = match wanted {
        Wanted::Merged(sent) => (sent, Combination::Merge),
        Wanted::Only(sent) => (sent, Combination::Replace),
        Wanted::Previous => {
            before = previous_options(state, published).await?.to_string();
            // The previous options are complete, so the file adds nothing to them.
            started.given = GivenOptions::default();
            (before.as_bytes(), Combination::RollBack)
        }
    };
    let (present, sent, persisted) =
        (present.clone(), sent.to_vec(), published.state.clone());
    let mut proposal = run_validation(move || {
        let proposal = options_in_use::propose_for(
            Some(&persisted),
            &started,
            &present,
            &sent,
            combination,
        )?;
        options_in_use::validate_signer(&present, &sent, &persisted).map(|()| proposal)
    })
    .await?;
    let started = &state.started;
    if started.marathon.app.is_some() {
        let current = state_location::CurrentState {
            options: &started.options,
            has_service: published.state.has_begun(),
            has_temporary_sandbox: state.backups.context.has_temporary_sandbox(),
        };
        let warning = state_location::validate(&current, &proposal.changes)
            .map_err(|refusal| NotProposed::Refused(vec![*refusal]))?;
        proposal.warnings.extend(warning);
    }
    options_in_use::judge_quota(&proposal, largest_database(published))?;
    if brought::is_touched(&proposal.changes)
        && let Ok(options) = proposal.options()
    {
        let refusals = brought::validate(&options, &state.backups.context.secrets).await;
        if !refusals.is_empty() {
            return Err(NotProposed::Refused(refusals).into());
        }
    }
    Ok(proposal)
}

/// Runs one validation at a time, on a blocking thread. The runtime has only two worker threads, which the probes and
/// `/v1/livez` need.
async fn run_validation<T: Send + 'static>(
    validate: impl FnOnce() -> T + Send + 'static,
) -> T {
    static RUNNING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let guard = RUNNING.lock().await;
    let task = tokio::task::spawn_blocking(move || {
        // The thread holds the lock, since it goes on if the client disconnects.
        let _guard = guard;
        validate()
    });
    match task.await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, and drops this task too.
        Err(_) => std::future::pending().await,
    }
}

/// The options that `update cancel` returns to, as an options file has them.
///
/// # Errors
///
/// If there are none. After a failed update, the refusal says what to do instead.
pub(crate) async fn previous_options(
    state: &ApiState,
    published: &Published,
) -> Result<serde_json::Value, Refused> {
    let persisted = published.state.clone();
    if conditions::has_failed_update(published) {
        return match find_rollback(state, persisted).await? {
            Rollback::Cancel(options) => Ok(options),
            other => {
                let advice = other.alternative().map(|remedy| remedy.text);
                let advice = advice.unwrap_or_default();
                Err(no_previous(&format!(
                    "This update cannot be cancelled. {advice}."
                )))
            }
        };
    }
    if published
        .plans
        .iter()
        .any(|it| it.name == "deploy" && !it.errors.is_empty())
    {
        // The last change was refused at the start. The stored one is an earlier change.
        return Err(no_previous(NOTHING_BEFORE));
    }
    let options =
        from_store(state, move |store| store.options_before(&persisted)).await?;
    options.ok_or_else(|| no_previous(NOTHING_BEFORE))
}

async fn find_rollback(
    state: &ApiState,
    persisted: PersistedState,
) -> Result<Rollback, Refusal> {
    let started = Arc::clone(&state.started);
    from_store(state, move |store| {
        rollback::after_failure(store, &started, &persisted)
    })
    .await
}

const NOTHING_BEFORE: &str = "There are no previous options: nothing was changed yet, or the last \
                              change was already rolled back, was refused, or brought other binaries. \
                              Use `update start` with the options or the package version that you want.";

fn no_previous(reason: &str) -> Refused {
    refused(StatusCode::CONFLICT, "no_previous", about_all(reason))
}

/// A reason that is about no single option.
fn about_all(reason: impl Into<String>) -> Vec<ChangeReason> {
    vec![ChangeReason {
        option: None,
        reason: reason.into(),
        detail: None,
    }]
}

impl From<NotProposed> for Refused {
    fn from(why: NotProposed) -> Self {
        match &why {
            NotProposed::NotUnderstood(errors) => {
                let reasons = errors.0.iter().map(misread).collect();
                refused(StatusCode::BAD_REQUEST, "not_understood", reasons)
            }
            NotProposed::Refused(refusals) => {
                // The others depend on what the service has.
                let are_always_wrong = refusals.iter().all(|it| it.from.is_none());
                let status = match are_always_wrong {
                    true => StatusCode::BAD_REQUEST,
                    false => StatusCode::CONFLICT,
                };
                let reasons = refusals.iter().map(|refusal| {
                    refused_value(refusal.option, &refusal.to, &refusal.reason)
                });
                refused(status, "refused", reasons.collect())
            }
            NotProposed::PresentUnknown => {
                refused(StatusCode::CONFLICT, "refused", about_all(why.to_string()))
            }
        }
    }
}

fn misread(error: &LoadError) -> ChangeReason {
    if let LoadError::Refused {
        option,
        value,
        reason,
        ..
    } = error
    {
        return refused_value(option, value, reason);
    }
    ChangeReason {
        option: error.about().map(str::to_owned),
        reason: error.to_string(),
        detail: None,
    }
}

fn refused_value(
    option: &str,
    value: &impl std::fmt::Display,
    why: &str,
) -> ChangeReason {
    let value = abbreviate(&value.to_string(), MAX_REFUSAL_CHARS);
    let why = abbreviate(why, MAX_REFUSAL_CHARS);
    ChangeReason {
        option: Some(option.to_owned()),
        reason: format!("{option} = {value} is refused; {why}"),
        detail: Some(why),
    }
}

fn refused(status: StatusCode, code: &str, reasons: Vec<ChangeReason>) -> Refused {
    let lines: Vec<&str> = reasons.iter().map(|it| it.reason.as_str()).collect();
    let body = ChangeRefused {
        code: code.to_owned(),
        message: lines.join("\n"),
        reasons,
    };
    answer::json(status, &body).into()
}

/// Stores the new target and has the loop go on under it. The present target, if
/// that is another one than was judged against.
pub(crate) async fn take(
    state: &ApiState,
    by: &Actor,
    published: &Published,
    proposal: &Proposal,
) -> Result<Option<TargetId>, Refused> {
    let wanted = proposal.wanted.clone();
    let id = wanted.id();
    if id == published.target_id {
        return Ok(None);
    }
    let target = Box::new(wanted.target.clone());
    let before = Model::new(
        published.target_id.clone(),
        published.target.clone(),
        published.state.clone(),
    );
    let key = id.clone();
    let previous = from_store(state, move |store| {
        store.put_target(&key, &wanted)?;
        rollback::previous_targets(store, &before, &key)
    })
    .await?;
    let mut changed = published.state.clone();
    changed.change_target(
        id.clone(),
        previous.clone(),
        published.target.tls != target.tls,
    );
    let command = Command::ChangeTarget {
        from: Some(published.target_id.clone()),
        id,
        target,
        previous,
        options: proposal
            .changes
            .iter()
            .map(|change| change.option.to_owned())
            .collect(),
    };
    match asking::ask_loop(state, by.clone(), command).await {
        Err(Refusal::Command(CommandRefusal::OtherTarget(present))) => {
            return Ok(Some(present));
        }
        answer => answer?,
    };
    state
        .events
        .note_options(&proposal.changes, Some(by.clone()), clock::now());
    state
        .backups
        .reconfigure(&proposal.options()?, &proposal.wanted.given_options())
        .await;
    // The new target replaces the options of this start, even refused ones.
    let given = state.started.given.to_json();
    from_store(state, move |store| store.put_start_options(&given)).await?;
    let rollback = find_rollback(state, changed).await;
    state.set_rollback(&rollback.unwrap_or(Rollback::Unknown));
    Ok(None)
}

fn restarts(changes: &[Change]) -> bool {
    changes.iter().any(|change| change.class.restarts_members())
}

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
        from: change.from.to_json(),
        to: change.to.to_json(),
        class: change.class.as_str().to_owned(),
        meaning: change.class.to_string() + &times.unwrap_or_default(),
    }
}

pub(crate) async fn options(
    _: Authorized<GetOptions>,
    State(state): State<ApiState>,
    Extension(scope): Extension<Scope>,
) -> Answer {
    let id = state.published().target_id.clone();
    let stored = stored_target(&state, &id).await?;
    let mut body = ConfigurationOptions {
        target_id: id.0.clone(),
        given: stored.given,
        options: options_in_use::in_full(&stored.options),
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

async fn stored_options(state: &ApiState, id: &TargetId) -> Result<Options, Refused> {
    let stored = stored_target(state, id).await?;
    let options = option_keys::read(&stored.options);
    options.map_err(|error| Refusal::OtherRelease(id.0.clone(), error.to_string()).into())
}

/// The options that the service is brought to.
pub(crate) async fn present_options(state: &ApiState) -> Result<Options, Refused> {
    let id = state.published().target_id.clone();
    stored_options(state, &id).await
}

pub(crate) async fn diff(
    Authorized(DiffConfigurations { id, other }): Authorized<DiffConfigurations>,
    State(state): State<ApiState>,
    Extension(scope): Extension<Scope>,
) -> Answer {
    let target_id = state.published().target_id.clone();
    let named = |word: &str| match word {
        "target" => Ok(target_id.clone()),
        id => super::understood(id),
    };
    let (from, to) = (named(&id)?, named(&other)?);
    let old = stored_options(&state, &from).await?;
    let mut changes = changes(&old, &stored_options(&state, &to).await?);
    if scope < Scope::Write {
        changes = changes.iter().map(Change::redacted).collect();
    }
    Ok(answer::ok(&ConfigurationDiff {
        from: from.0,
        to: to.0,
        restarts_members: restarts(&changes),
        changes: changes.iter().map(option_change).collect(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[tokio::test]
    async fn other_tasks_run_during_a_validation() {
        let (sender, receiver) = std::sync::mpsc::channel();
        tokio::spawn(async move { sender.send(()) });
        let limit = std::time::Duration::from_secs(10);
        run_validation(move || receiver.recv_timeout(limit))
            .await
            .unwrap();
    }
}
