//! Builds the condition of a failing member: its symptom, the best explanation from its task,
//! executor or probe, and the remedies.

use std::time::Duration;

use etcd_conditions::{Action, Code, Condition, Pod, Precondition, Remedy};
use etcd_launch::health::{Diagnostics, ProcessState};
use etcd_launch::{Phase, SlotName};

use super::members;
use crate::health::{history, links, planned, quorum, serving};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::finding::Reason;
use crate::model::member_status::{MemberStatus, ObservationGap, PlannedWork, Symptom};
use crate::model::observed::TaskState;
use crate::model::state::{EndKind, Slot};
use crate::model::time::Timestamp;
use crate::status::remedies::hosts;

/// How long a member has to be failing before remedies are shown. A normal start or election takes
/// less time.
pub(super) const ADVICE_DELAY: Duration = Duration::from_secs(30);

/// How many crashes in a series are reported as repeated crashes. Fewer can be a coincidence.
const MIN_REPEATED_CRASHES: u32 = 3;

fn diagnostics(model: &Model, pod: SlotName) -> Option<&Diagnostics> {
    links::health_report(model, pod).map(|(_, report)| &report.diagnostics)
}

pub(super) fn condition(model: &Assessment<'_>, pod: SlotName) -> Condition {
    let status = model.status(pod);
    let condition = Condition::new(Code::Degraded, pod, describe(model, pod));
    if status.has_failed_for(ADVICE_DELAY, model.clock) {
        condition.with_remedies(remedies(model, pod))
    } else {
        // Advise at once if the executor is silent. Nothing would restart etcd in that case, so
        // waiting would not help.
        condition.with_remedies(silent_executor_remedy(model, pod))
    }
}

/// Whether the pod's executor has stopped reporting, although Mesos lists its task as running and
/// delivers the reports of other executors.
fn is_executor_silent(model: &Model, pod: SlotName) -> bool {
    let is_running = model
        .task(pod)
        .is_some_and(|task| task.state == TaskState::Running);
    let mut others = model.pods().filter(|other| *other != pod);
    is_running
        && model.seen(pod).health_report.is_some()
        && !links::is_reporting(model, pod)
        && others.any(|other| links::is_reporting(model, other))
}

fn silent_executor_remedy(model: &Assessment<'_>, pod: SlotName) -> Option<Remedy> {
    let host = model.state.slots()[pod].hostname()?;
    // Without confirmation from its executor, a member that does not respond is `Unobserved`
    // instead of `Failing`, so both are matched.
    let has_no_answer = matches!(
        model.status(pod),
        MemberStatus::Unobserved {
            gap: ObservationGap::NoAnswer,
            ..
        } | MemberStatus::Failing {
            symptom: Symptom::NoAnswer,
            ..
        }
    );
    (has_no_answer && is_executor_silent(model, pod)).then(|| {
        Remedy::manual(format!(
            "Check that agent {host} is up, and that its process etcd-executor runs"
        ))
    })
}

/// Describes the member's status, followed by the best available explanation.
pub(super) fn describe(model: &Assessment<'_>, pod: SlotName) -> String {
    let (slot, status) = (&model.state.slots()[pod], model.status(pod));
    let text = match explanation(model, pod, slot) {
        Some(explanation) => format!("{status}: {explanation}"),
        None => status.to_string(),
    };
    if silent_executor_remedy(model, pod).is_some() {
        format!("{text}; its executor is silent too")
    } else {
        text
    }
}

fn explanation(model: &Assessment<'_>, pod: SlotName, slot: &Slot) -> Option<String> {
    if let Some(end) = slot.last_end() {
        return (end.kind != EndKind::Asked).then(|| end.why.clone());
    }
    if let Some(state) = serving::process_state(model, pod) {
        return Some(state.to_owned());
    }
    if has_not_served_since_crash(model, pod) {
        // An error that the running etcd logs takes precedence over the exit reason of the previous
        // process.
        let is_running = model.phase(pod) == Some(&Phase::EtcdStarted);
        return match logged_error(model, pod, model.restarts(pod).last_at) {
            Some(error) if is_running => Some(error),
            _ => Some(describe_last_crash(model, pod)),
        };
    }
    let is_silent = model.status(pod).gap() == Some(ObservationGap::NoAnswer);
    let probe_error = if is_silent {
        serving::probe_error(model, pod)
    } else {
        None
    };
    if model.finding(pod).reason == Reason::ServesExecutor {
        let quoted = probe_error.map(|error| format!("{error}; "));
        return Some(quoted.unwrap_or_default() + "its executor sees it serve");
    }
    // A new member logs errors until its peers know it, so its log explains nothing. If the join
    // gets stuck, the member gets a different symptom.
    if model.status(pod).symptom() == Some(Symptom::Recovering(PlannedWork::Join)) {
        return None;
    }
    // Ignore errors that etcd logged before the fault began, since they are not its cause.
    logged_error(model, pod, model.history(pod).unavailable_since())
        .or(probe_error.map(str::to_owned))
}

/// Returns the error that etcd keeps logging, if the executor reported it after `since`.
fn logged_error(
    model: &Model,
    pod: SlotName,
    since: Option<Timestamp>,
) -> Option<String> {
    let (reported_at, report) = links::health_report(model, pod)?;
    let error = report.diagnostics.repeated_error.as_ref()?;
    (Some(reported_at) > since).then(|| format!("etcd logs \"{error}\""))
}

/// Returns the remedy for an etcd that waits for the lock on its database file. No restart is
/// advised, because the next etcd would wait for the same lock.
fn database_lock_remedy(model: &Model, pod: SlotName) -> Option<Remedy> {
    let host = model.state.slots()[pod].hostname()?;
    // etcd logs the same line if the disk hangs, so the lock is blamed only if the process state is
    // normal.
    let diagnostics = diagnostics(model, pod).filter(|found| found.process.is_none())?;
    diagnostics.awaits_database_lock.then(|| {
        Remedy::manual(format!(
            "End the program on agent {host} that locks the file member/snap/db of {pod}; `lslocks` names it. \
             If there is none, etcd is still opening a large database"
        ))
    })
}

/// Whether etcd has crashed during the member's current outage and has not responded since. An etcd
/// that responds has got past the cause of its crash.
fn has_not_served_since_crash(model: &Model, pod: SlotName) -> bool {
    let phase = model.phase(pod);
    let crash_and_outage_times = model
        .restarts(pod)
        .last_at
        .zip(model.history(pod).unavailable_since());
    match phase {
        Some(Phase::Crashed { .. }) => true,
        Some(Phase::Answering { .. }) | None => false,
        Some(_) => crash_and_outage_times.is_some_and(|(crash, since)| crash >= since),
    }
}

/// Describes the last crash with etcd's fatal log message or, if there is none, with how etcd or
/// its task exited.
fn describe_last_crash(model: &Model, pod: SlotName) -> String {
    match diagnostics(model, pod).and_then(|diagnostics| diagnostics.exit_reason.as_ref())
    {
        Some(reason) => format!("etcd exited with \"{reason}\""),
        None => model.restarts(pod).last_reason.clone(),
    }
}

/// Reports a member whose etcd keeps crashing. The condition stays for a while after the last
/// crash, because the member looks healthy between crashes.
pub(super) fn repeated_crashes(model: &Model, pod: SlotName) -> Option<Condition> {
    let restarts = model.restarts(pod);
    let is_recent = model.clock.since(restarts.last_at?) < history::CRASH_SERIES_TIMEOUT;
    // A volume fault is not reported as a crash, because etcd was never started.
    if !is_recent
        || restarts.crashes_in_series < MIN_REPEATED_CRASHES
        || model.state.volume_fault(pod).is_some()
    {
        return None;
    }
    let cause = format!(
        "has crashed {} times in the last minutes: {}",
        restarts.crashes_in_series,
        describe_last_crash(model, pod)
    );
    let remedy =
        Remedy::command(format!("Find out why {pod} crashes:"), Action::logs(pod));
    Some(Condition::new(Code::RepeatedCrashes, pod, cause).with_remedies([remedy]))
}

/// Returns generic advice for a fault that no other remedy addresses, and for a start that may be
/// slow or stuck.
pub(crate) fn generic_remedy(model: &Assessment<'_>, pod: SlotName) -> Option<Remedy> {
    // Use the duration of the retry streak, because each new reservation attempt resets the start
    // time of the fault.
    let streak = model.retries.streaks.get(&pod);
    if !model.runs(pod)
        && streak.is_some_and(|streak| streak.last_at.since(streak.since) >= ADVICE_DELAY)
    {
        return Some(super::refusals::mesos_remedy(None));
    }
    let status = model.status(pod);
    let launch = model.running(pod);
    let is_slow_start = status
        == MemberStatus::OutOfService {
            operation: PlannedWork::Start,
        }
        && launch.is_some_and(|launch| {
            let since = launch.issued.max(model.started.unwrap_or_default());
            model.clock.since(since) >= ADVICE_DELAY
        });
    let is_slow_defragmentation = status
        == MemberStatus::OutOfService {
            operation: PlannedWork::Defragmentation,
        }
        && model.clock.since(model.finding(pod).since) >= ADVICE_DELAY;
    let is_long_unobserved = matches!(status, MemberStatus::Unobserved { since, .. } if model.clock.since(since) >= ADVICE_DELAY);
    let logs = Action::logs(pod);
    let text = if is_slow_start {
        format!("Read {logs} to see how far {pod} has started")
    } else if is_slow_defragmentation {
        format!("Read {logs} to see whether etcd still defragments {pod}")
    } else if status.has_failed_for(ADVICE_DELAY, model.clock) || is_long_unobserved {
        format!(
            "Follow the recovery of {pod} in `events`, and read {logs} if it does not advance"
        )
    } else {
        return None;
    };
    Some(Remedy::new(text, [logs]))
}

/// Returns the remedies for a member that has been out of service for longer than a normal start
/// takes.
pub(super) fn remedies(model: &Assessment<'_>, pod: SlotName) -> Vec<Remedy> {
    let (slot, status) = (&model.state.slots()[pod], model.status(pod));
    let symptom = status.symptom();
    let is_joining_or_leaving = matches!(
        symptom,
        Some(Symptom::Recovering(
            PlannedWork::Join | PlannedWork::Removal
        ))
    );
    if model.is_unreachable(pod) || is_joining_or_leaving || slot.paused().is_some() {
        return Vec::new();
    }
    let Some(launch) = slot.running() else {
        let awaits_offer =
            slot.failures().in_a_row == 0 && slot.membership().enrolled().is_some();
        let is_overdue =
            symptom == Some(Symptom::NotRunning) || !slot.is_stop_requested();
        return if awaits_offer && is_overdue {
            members::missing_host_remedies(model, pod, slot)
        } else {
            Vec::new()
        };
    };
    if slot.is_stop_requested() {
        return Vec::from_iter(host_remedy(model, pod));
    }
    let attempt = slot.update_attempt();
    if let Some(attempt) =
        attempt.filter(|attempt| launch.generation > attempt.generation)
    {
        // The fault may be older than the update. The first start after the update still gets the
        // usual time before it is blamed.
        let is_first_start = launch.generation.0 == attempt.generation.0 + 1
            && !has_not_served_since_crash(model, pod);
        if is_first_start && model.clock.since(launch.issued) < ADVICE_DELAY {
            return Vec::new();
        }
        let launch_configs = attempt.previous_config.as_ref().zip(slot.launch_config());
        let change = launch_configs.and_then(|(old, new)| {
            crate::members::launch_config::describe_change(old, new)
        });
        let change = change.as_deref().unwrap_or("the new options");
        return vec![
            Remedy::command(
                format!("{pod} has not served since it was started with {change}. Read"),
                Action::logs(pod),
            ),
            Remedy::command("If that is the cause, roll back with", Action::CancelUpdate),
        ];
    }
    if let Some(remedy) = database_lock_remedy(model, pod) {
        return vec![remedy];
    }
    if waits_for_majority(model, pod) {
        return Vec::new();
    }
    let mut remedies = Vec::from_iter(extra_flags_remedy(model, pod));
    remedies.extend(host_remedy(model, pod));
    if model.finding(pod).is_only_cut_off() {
        return remedies;
    }
    if matches!(model.phase(pod), None | Some(Phase::Answering { .. })) {
        remedies.push(hosts::hanging_member_remedy(pod));
        return remedies;
    }
    let executor_logs = Action::executor_logs(pod);
    let logs = Action::logs(pod);
    // If a restart has already led to this state, advise a replacement instead of another restart.
    let was_restarted = launch.follows_stop
        && model.clock.since(launch.issued) >= planned::MEMBER_START_TIMEOUT;
    let repair = if was_restarted && model.has_quorum() {
        Action::replace(pod)
    } else {
        Action::RestartPod { pod: Pod(pod) }
    };
    let text = format!("If {executor_logs} and {logs} show no progress, run {repair}");
    remedies.push(
        Remedy::new(text, [executor_logs, logs, repair])
            .only_if(Precondition::NoProgress { pod: Pod(pod) }),
    );
    remedies
}

/// Advises correcting `etcd.extra_flags` if etcd crashes during the first installation. An
/// installation has no trial run of its options, so a bad flag first shows up as a crash.
fn extra_flags_remedy(model: &Model, pod: SlotName) -> Option<Remedy> {
    let state = &model.state;
    let is_installation = !state.cluster().is_formed() && !state.is_restoring();
    let flags = &state.slots()[pod].launch_config()?.tuning.extra_flags;
    if !is_installation || flags.is_empty() || !has_not_served_since_crash(model, pod) {
        return None;
    }
    let text = format!(
        "{pod} does not start: {}. If etcd.extra_flags is the cause, correct it with",
        describe_last_crash(model, pod)
    );
    Some(Remedy::command(
        text,
        Action::set_options(&[("etcd.extra_flags", "FLAGS")]),
    ))
}

/// Whether the member has no leader only because most voters are down. It needs no remedy of its
/// own then, since the missing voters get the advice.
fn waits_for_majority(model: &Assessment<'_>, pod: SlotName) -> bool {
    let voters = quorum::voters(&model.state);
    let present = voters
        .iter()
        .filter(|voter| model.responds(**voter) || model.is_seen_serving(**voter));
    model.status(pod).symptom() == Some(Symptom::NoLeader)
        && present.count() < quorum::majority(voters.len())
}

/// Returns advice on what to check on the member's host, if the symptom points to a particular
/// cause.
fn host_remedy(model: &Assessment<'_>, pod: SlotName) -> Option<Remedy> {
    let (slot, status) = (&model.state.slots()[pod], model.status(pod));
    let placement = slot.placement()?;
    let (host, needs) = (&placement.hostname, &placement.needs);
    let network_remedy = |text: String| Some(Remedy::new(text, [Action::CheckNetwork]));
    let diagnostics = diagnostics(model, pod);
    if diagnostics
        .is_some_and(|diagnostics| diagnostics.process == Some(ProcessState::BlockedOnIo))
    {
        return Some(Remedy::manual(format!(
            "Repair the disk under {pod} on agent {host}"
        )));
    }
    if has_not_served_since_crash(model, pod)
        && diagnostics.is_some_and(|found| found.exit_reason.is_some())
    {
        let text = format!(
            "Correct the fatal error in {} on agent {host}; etcd then starts again within 20 s",
            Action::logs(pod)
        );
        return Some(Remedy::new(text, [Action::logs(pod)]));
    }
    let is_cut_off = model.finding(pod).is_only_cut_off()
        && status.symptom() != Some(Symptom::WrongIdentity);
    if is_cut_off || status.gap() == Some(ObservationGap::NoAnswer) {
        return network_remedy(format!(
            "Check that agent {host} is up, and that the scheduler reaches its port {}",
            needs.client_port
        ));
    }
    match status.symptom()? {
        Symptom::DoesNotStop => Some(Remedy::manual(format!(
            "Check the Mesos agent and the disk on {host}, and end the processes of {pod} there"
        ))),
        Symptom::ReceivesNoData => {
            let mut slots = model.state.slots().iter();
            let (_, leader) =
                slots.find(|(other, _)| quorum::leads(model, &model.state, *other))?;
            network_remedy(format!(
                "Check that large packets (MTU) get from agent {} to port {} of agent {host}",
                leader.hostname()?,
                needs.peer_port
            ))
        }
        Symptom::WrongIdentity if model.history(pod).other_cluster_answers => {
            network_remedy(format!(
                "Stop the other etcd that answers at port {} of agent {host}, or correct the route or NAT rule that leads to it",
                needs.client_port
            ))
        }
        Symptom::WrongIdentity => network_remedy(format!(
            "Correct the route, NAT rule or proxy that leads port {} of agent {host} to another member",
            needs.client_port
        )),
        Symptom::NoLeader | Symptom::AppliesNothing | Symptom::NoReads => {
            network_remedy(format!(
                "Check the disk of agent {host}, and port {} between it and the other members",
                needs.peer_port
            ))
        }
        _ => None,
    }
}
