//! What operators see when the cluster has lost its quorum, or when the scheduler cannot tell.
//!
//! The scheduler keeps the remaining members running. As soon as enough others are back,
//! etcd continues by itself.

use std::time::Duration;

use etcd_launch::PodIndex;

use crate::health::serving::{self, Serving, Witness};
use crate::health::{links, quorum};
use crate::model::Model;
use crate::model::observed::TaskState;
use crate::model::record::{Record, VolumeFault};
use crate::turn::draft::Draft;
use crate::words::WaitingReason;

/// Members with the largest databases start and elect a leader within this time.
const DEADLOCKED_AFTER: Duration = Duration::from_secs(300);

/// Why the service cannot continue, if too few voters are left or the scheduler is shut out. Only
/// members that are known to be down count as such, since a scheduler that has just started knows
/// nothing about any member.
///
/// `recovery` advises what to do if too few voters can come back.
pub(crate) fn reason(
    draft: &Draft<'_>,
    recovery: fn(&Model) -> String,
) -> Option<WaitingReason> {
    if !draft.record.cluster.is_formed() {
        return None;
    }
    let model = draft.model;
    let mut seats = draft.record.seats.names();
    if seats
        .any(|seat| serving::of_member(model, seat) == Serving::Seen(Witness::Scheduler))
    {
        return None;
    }
    let voters = quorum::voters(&draft.record);
    let (mut down, mut left, mut silent) = (Vec::new(), Vec::new(), Vec::new());
    for index in &voters {
        match standing(draft, *index) {
            Standing::RefusesUs => {
                return Some(waits!(
                    users_are_on,
                    "clients are served, but etcd authentication is enabled and rejects the \
                 scheduler. It repairs, changes and saves nothing. Run `etcdctl --user \
                 root auth disable`. If clients need authentication, set etcd.auth_enabled \
                 after that"
                ));
            }
            Standing::Down(why) => down.push(format!("{index} ({why})")),
            Standing::Up => left.push(*index),
            Standing::Serves(why) | Standing::Silent(why) => {
                silent.push(format!("{index} ({why})"));
            }
        }
    }
    let count = quorum::voter_count(&draft.record);
    let needed = quorum::majority(count);
    let serves =
        |voter| serving::of_member(model, voter) == Serving::Seen(Witness::Executor);
    let is_served = voters.iter().copied().any(serves);
    if is_served || left.len() < needed && left.len() + silent.len() >= needed {
        let members = silent.join(", ");
        return Some(WaitingReason::ShutOut { is_served, members });
    }
    if do_not_meet(draft, &voters) {
        let remedy = recovery(model);
        let what = "the hosts have other addresses than before, so the members do not find each other";
        let what = format!("{what}. {remedy}");
        return Some(WaitingReason::NoQuorum { what });
    }
    let with_data: Vec<PodIndex> = voters
        .iter()
        .copied()
        .filter(|pod| draft.record.may_have_data(*pod))
        .collect();
    if with_data.len() >= needed
        && let Some(advice) = links::advice(model)
    {
        return Some(WaitingReason::NoQuorum { what: advice });
    }
    let is_deadlocked = is_deadlocked(model);
    if left.len() >= needed && !is_deadlocked {
        return None;
    }
    down.extend(silent);
    let unmanaged = draft.record.unmanaged_voters();
    down.extend(unmanaged.map(|member| format!("{member} (added manually)")));
    // A restore that has not replaced this cluster yet is the remedy already.
    let is_restored = draft.record.restore.as_ref().is_some_and(|restore| {
        restore.is_under_way()
            && draft
                .record
                .cluster
                .incarnation()
                .is_some_and(|cluster| cluster.since < restore.since)
    });
    let repairs: String = draft
        .record
        .seats
        .names()
        .filter_map(|pod| repair_advice(&draft.record, pod))
        .collect();
    let remedy = if with_data.len() >= needed && !is_deadlocked || is_restored {
        // With fewer, the silent ones only wait for a quorum.
        let running = with_data
            .iter()
            .copied()
            .filter(|pod| draft.has_task_to_stop(*pod));
        let restart = links::restart_advice(model, running.clone())
            .filter(|_| running.count() >= needed)
            .unwrap_or_default();
        let hosts = with_data
            .iter()
            .filter_map(|pod| if_host_is_lost(model, *pod));
        repairs
            + &bring_back(needed.saturating_sub(left.len()), &down, &left)
            + &hosts.collect::<String>()
            + &restart
    } else if repairs.is_empty() && with_data.len() >= needed {
        format!(
            "All members with data have run for minutes without electing a leader. {}",
            recovery(model)
        )
    } else if repairs.is_empty() {
        down.retain(|entry| {
            !with_data
                .iter()
                .any(|pod| entry.starts_with(&format!("{pod} ")))
        });
        format!(
            "Too many are permanently gone: {}. {}",
            down.join(", "),
            recovery(model)
        )
    } else {
        format!(
            "{repairs}Only if that data is permanently lost: {}",
            recovery(model)
        )
    };
    let what = format!(
        "{} of {count} voters are up, and {needed} are needed. {remedy}",
        left.len()
    );
    Some(WaitingReason::NoQuorum { what })
}

/// How the data on a pod's volume may become usable again, as a sentence that another one follows.
fn repair_advice(record: &Record, pod: PodIndex) -> Option<String> {
    let seat = record
        .seats
        .get(pod)
        .filter(|seat| !seat.notes().host_gone)?;
    if !seat.votes() && !seat.membership.enrolled()?.started {
        return None;
    }
    let repair = match record.volume_fault(pod)? {
        VolumeFault::Missing => "Mount the disk with the missing data",
        VolumeFault::Unwritable | VolumeFault::Unusable => "Repair the volume",
        VolumeFault::Damaged => return None,
    };
    Some(format!(
        "{repair} on agent {}, then run `pod restart {pod}`. ",
        seat.hostname()?
    ))
}

/// A further sentence if Mesos does not reach the agent of a pod.
pub(crate) fn if_host_is_lost(model: &Model, pod: PodIndex) -> Option<String> {
    let placement = model.record.seats.get(pod)?.placement.as_ref()?;
    let agents = model.observed.agents.as_ref();
    let is_away = agents.is_some_and(|agents| !agents.contains_key(&placement.agent_id))
        || model
            .task(pod)
            .is_some_and(|task| task.state.is_out_of_reach());
    let answers = quorum::fresh_answer(model, pod).is_some();
    let host = &placement.hostname;
    (is_away && !answers && !placement.notes.host_gone)
        .then(|| format!(". If host {host} is permanently lost, run `agent gone {host}`"))
}

/// Whether all voters with data run and reach each other, and still elect no leader. Then etcd has other
/// voters than the scheduler knows: the last change of the members came just before the quorum was lost.
pub(crate) fn is_deadlocked(model: &Model) -> bool {
    let since = model.observed.without_quorum_since;
    let Some(since) = since.filter(|since| model.clock.since(*since) >= DEADLOCKED_AFTER)
    else {
        return false;
    };
    let takes_part = |pod: PodIndex| {
        let is_reachable = model
            .task(pod)
            .is_some_and(|task| !task.state.is_out_of_reach());
        let launch = model.record.seats[pod]
            .running()
            .filter(|launch| !launch.paused);
        // One that has been silent since before may hang.
        is_reachable
            && launch.is_some_and(|launch| {
                launch.issued > since || quorum::fresh_answer(model, pod).is_some()
            })
    };
    let mut with_data = quorum::voters(&model.record)
        .into_iter()
        .filter(|pod| model.record.may_have_data(*pod));
    with_data.all(takes_part)
        && links::failed(model).next().is_none()
        && serving::NobodyIsServed::seen(model, &[]).is_ok()
}

/// Whether so many of these voters have moved that they may elect no leader. Two members talk only if one
/// of them is where it was, and those may have the oldest logs.
pub(crate) fn are_scattered(record: &Record, running: &[&PodIndex]) -> bool {
    let found = running.iter().filter(|it| !record.seats[***it].has_moved());
    found.count() + 1 < quorum::majority(quorum::voters(record).len())
}

/// Whether enough members run for a quorum, and do not find each other.
fn do_not_meet(draft: &Draft<'_>, voters: &[PodIndex]) -> bool {
    let runs = |voter: &&PodIndex| {
        let task = draft.model.task(**voter);
        let is_seen = task.is_some_and(|task| !task.state.is_out_of_reach());
        is_seen && draft.seat(**voter).runs()
    };
    let running: Vec<&PodIndex> = voters.iter().filter(runs).collect();
    if let ([only], [_]) = (voters, running.as_slice()) {
        // Its learner may have become a voter unseen.
        let mut seats = draft.record.seats.values();
        return draft.seat(*only).has_moved()
            && seats.any(|it| it.membership.is_learner() && it.has_moved())
            && quorum::is_silent(draft, *only, quorum::SILENT_IS_REPLACED_AFTER);
    }
    running.len() >= quorum::majority(voters.len())
        && are_scattered(&draft.record, &running)
}

fn bring_back(missing: usize, down: &[String], left: &[PodIndex]) -> String {
    let left: Vec<String> = left.iter().map(PodIndex::to_string).collect();
    let save = match left.as_slice() {
        [] => String::new(),
        left => format!(
            ". If the others are permanently lost, save the data of {} first",
            left.join(" or ")
        ),
    };
    let down = down.join(", ");
    format!("Bring back {missing} of: {down}. The cluster then continues by itself{save}")
}

/// A voter, as far as the quorum needs it.
enum Standing {
    /// It answers, or has been silent for a moment only.
    Up,
    /// It serves clients, and asks the scheduler for a user.
    RefusesUs,
    /// Its executor sees that it serves clients. Why the scheduler gets no answer.
    Serves(String),
    /// Mesos reaches its agent, and nobody has seen whether it serves.
    Silent(String),
    /// Why it is down.
    Down(String),
}

fn standing(draft: &Draft<'_>, index: PodIndex) -> Standing {
    let model = draft.model;
    let is_silent = quorum::is_silent(draft, index, quorum::SILENT_IS_SHOWN_AFTER);
    let is_lost = model
        .task(index)
        .is_some_and(|it| it.state.is_out_of_reach());
    let seat = draft.record.seats.get(index);
    if let Some(fault) = draft.record.volume_fault(index) {
        return Standing::Down(fault.as_str().to_owned());
    }
    if let Some(why) = seat.and_then(serving::why_stopped) {
        return Standing::Down(why.to_owned());
    }
    if quorum::fresh_answer(model, index).is_some() {
        return Standing::Up;
    }
    match serving::of_member(model, index) {
        Serving::Seen(Witness::Refused) => Standing::RefusesUs,
        Serving::NotKnown(why) if is_lost => Standing::Down(why),
        Serving::NotKnown(_) if is_tried_again(model, index) => {
            Standing::Down("starts again after a failure".to_owned())
        }
        Serving::Absent(why) if is_tried_again(model, index) => Standing::Down(why),
        _ if !is_silent => Standing::Up,
        Serving::Seen(_) => Standing::Serves(why_silent(model, index)),
        Serving::Absent(why) => Standing::Down(why),
        Serving::NotKnown(why) => Standing::Silent(why),
    }
}

/// Whether a member has failed, and its etcd has not answered since its next launch. The advice
/// for operators must not vanish at each attempt.
fn is_tried_again(model: &Model, index: PodIndex) -> bool {
    let Some(seat) = model.record.seats.get(index) else {
        return false;
    };
    let starts = match model.task(index) {
        Some(task) => matches!(task.state, TaskState::Staging | TaskState::Starting),
        None => seat.running().is_some_and(|launch| !launch.seen),
    };
    seat.failures.in_a_row > 0 && starts
}

fn why_silent(model: &Model, index: PodIndex) -> String {
    let probe = model.seen(index).probe.as_ref();
    let silent = probe.and_then(|probe| probe.answer.as_ref().err());
    silent.map_or_else(String::new, |silent| silent.why.clone())
}
