//! The state of each member and its host, whatever its pod waits for.

use std::time::Duration;

use etcd_conditions::{Action, Code, Condition, Pod, Precondition, Remedy, Verdict};
use etcd_launch::{Phase, PodIndex};

use super::waiting;
use crate::changes::agents;
use crate::health::quorum_loss::Observation;
use crate::health::serving::{self, Serving};
use crate::health::{certificates, defragmenting, links, planned, quorum};
use crate::model::Model;
use crate::model::record::{Cluster, Seat, VolumeFault};
use crate::model::time::Timestamp;

/// A start or an election takes less, so no advice is given earlier.
const ADVISED_AFTER: Duration = Duration::from_secs(30);

/// `known` are the conditions that were found so far. A cause among them hides its symptoms.
pub(super) fn conditions(model: &Model, known: &[Condition]) -> Vec<Condition> {
    let holds = |code| known.iter().any(|condition| condition.code == code);
    let is_shut_out = [Code::ShutOut, Code::UsersAreOn, Code::CertificateExpired]
        .into_iter()
        .any(holds);
    let mut conditions = Vec::new();
    for (pod, seat) in model.record.seats.iter() {
        conditions.extend(unreachable_agent(model, pod, seat));
        let is_new = |fault: &Condition| {
            !known
                .iter()
                .any(|other| (other.code, &other.subject) == (fault.code, &fault.subject))
        };
        conditions.extend(volume_fault(model, pod).filter(is_new));
        if certificates::has_expired(model, pod) && !holds(Code::CertificateExpired) {
            conditions.push(certificates::expired(model, pod));
        }
        if quorum::is_healthy_voter_seen(model, pod) {
            // Its last answer is from before.
            if defragmenting::busy(model, &model.record, model.clock) == Some(pod) {
                conditions.push(Condition::new(
                    Code::MemberChanging,
                    pod,
                    "is being defragmented",
                ));
            }
            continue;
        }
        let is_voter = seat.membership.has_vote() && model.record.cluster.is_formed();
        if !is_voter || planned::explains_unhealthy(model, pod) {
            let cause = if is_voter {
                "does not serve yet"
            } else {
                "is no voter yet"
            };
            let advice = lasting(model, pod, seat);
            conditions
                .push(Condition::new(Code::MemberChanging, pod, cause).with(advice));
        } else if !is_shut_out || !seat.runs() || seat.wish.updating.is_some() {
            // A member that is being updated may have a cause of its own.
            conditions.push(degraded(model, pod, seat));
        }
    }
    let unplaced = (0..model.target.members)
        .map(PodIndex)
        .filter(|pod| !model.record.seats.has(*pod));
    conditions.extend(
        unplaced.map(|pod| Condition::new(Code::MemberChanging, pod, "has no agent yet")),
    );
    conditions
}

fn unreachable_agent(model: &Model, pod: PodIndex, seat: &Seat) -> Option<Condition> {
    let placement = seat.placement.as_ref()?;
    let is_lost = model
        .task(pod)
        .is_some_and(|task| task.state.is_out_of_reach());
    let host = &placement.hostname;
    let cause = if seat.runs() && is_lost {
        format!("agent {host} is unreachable. Its etcd may still run")
    } else if !seat.runs() && is_unlisted(model, seat) {
        format!("Mesos does not list agent {host}")
    } else {
        return None;
    };
    Some(
        Condition::new(Code::AgentUnreachable, pod, cause)
            .with(bring_back_host(model, pod, seat)),
    )
}

fn is_unlisted(model: &Model, seat: &Seat) -> bool {
    // The list may be older than a new agent.
    let offered = seat
        .placement
        .as_ref()
        .and_then(|placement| model.observed.volumes_seen.get(&placement.reservation_id));
    let is_new = seat.launch.is_none()
        && offered.is_none_or(|volume| model.clock.since(volume.newest) < ADVISED_AFTER);
    let agents =
        model.observed.agents.as_ref().filter(|_| {
            !is_new || offered.is_none() && seat.membership.enrolled().is_some()
        });
    agents
        .zip(seat.placement.as_ref())
        .is_some_and(|(agents, placement)| !agents.contains_key(&placement.agent_id))
}

/// No advice if the operator has already given the host up.
fn bring_back_host(model: &Model, pod: PodIndex, seat: &Seat) -> Vec<Remedy> {
    let Some(host) = seat.hostname().filter(|_| !seat.notes().host_gone) else {
        return Vec::new();
    };
    let is_gone = agents::judge_gone(model, &host).is_ok();
    let host = host.0;
    // Without a quorum, any member may have the last copy of a write.
    let give_up = if waiting::has_quorum(model) && !seat.is_to_be_replaced() {
        Action::ReplacePod {
            pod: Pod(pod),
            elsewhere: false,
        }
    } else if is_gone {
        Action::AgentGone { host: host.clone() }
    } else {
        return vec![Remedy::manual(format!("Bring back agent {host}"))];
    };
    vec![
        Remedy::manual(format!("Bring back agent {host}")),
        Remedy::command("If the host is permanently lost, run", give_up)
            .only_if(Precondition::HostLost { host }),
    ]
}

/// It holds also while the pod is launched again, when no waiting reason names it.
fn volume_fault(model: &Model, pod: PodIndex) -> Option<Condition> {
    let fault = model
        .record
        .volume_fault(pod)
        .or_else(|| is_missing_in_offers(model, pod).then_some(VolumeFault::Missing))?;
    let condition = |code| Condition::new(code, pod, fault.as_str());
    let seat = &model.record.seats[pod];
    Some(match fault {
        VolumeFault::Missing => {
            condition(Code::DataMissing).with(Observation::of_model(model).repairs(pod))
        }
        _ if seat.is_to_be_replaced() || seat.membership.enrolled().is_none() => {
            return None;
        }
        VolumeFault::Damaged => {
            waiting::with_remedies(model, pod, condition(Code::DataDamaged))
        }
        VolumeFault::Unwritable | VolumeFault::Unusable => {
            waiting::with_remedies(model, pod, condition(Code::VolumeUnusable))
        }
    })
}

/// The record has the fault only after some minutes, since it may then give the member up.
fn is_missing_in_offers(model: &Model, pod: PodIndex) -> bool {
    let seat = &model.record.seats[pod];
    let offered = model
        .record
        .reservation_of(pod)
        .and_then(|id| model.observed.volumes_seen.get(id));
    !seat.runs()
        && seat.votes()
        && offered.is_some_and(|volume| {
            !volume.present && volume.newest.since(volume.since) >= ADVISED_AFTER
        })
}

fn degraded(model: &Model, pod: PodIndex, seat: &Seat) -> Condition {
    let state = match quorum::fresh_answer(model, pod) {
        _ if seat.membership.is_lost() => "has lost its data".to_owned(),
        _ if !seat.runs() => "does not run".to_owned(),
        Some(answer) if answer.leader.is_none() => "has no leader".to_owned(),
        Some(_) => "does not confirm reads".to_owned(),
        None => "does not answer".to_owned(),
    };
    let mut condition =
        Condition::new(Code::Degraded, pod, state).with(lasting(model, pod, seat));
    // A scheduler that has just started has not asked yet.
    let may_serve = |voter| match serving::of_member(model, voter) {
        Serving::Seen(_) => true,
        Serving::NotKnown(_) => {
            model.seen(voter).probe.is_none() && model.record.seats[voter].runs()
        }
        Serving::Absent(_) => false,
    };
    if !model.record.seats.names().any(may_serve) {
        condition.impact = Verdict::Down;
    }
    condition
}

/// Advice for a member that has not served for longer than a start takes.
fn lasting(model: &Model, index: PodIndex, seat: &Seat) -> Vec<Remedy> {
    let forming_since = match &model.record.cluster {
        Cluster::Forming(incarnation) => Some(incarnation.since),
        _ => None,
    };
    let has_lasted = |since: Timestamp| model.clock.since(since) >= ADVISED_AFTER;
    let is_lost = model
        .task(index)
        .is_some_and(|task| task.state.is_out_of_reach());
    if !seat.down_since.or(forming_since).is_some_and(has_lasted)
        || is_lost
        || seat.wish.paused.is_some()
        || seat.is_told_to_stop()
    {
        return Vec::new();
    }
    let Some(launch) = seat.running() else {
        let awaits_offer =
            seat.failures.in_a_row == 0 && seat.membership.enrolled().is_some();
        return if awaits_offer {
            bring_back_host(model, index, seat)
        } else {
            Vec::new()
        };
    };
    let pod = Pod(index);
    let logs = Action::ShowLogs {
        pod,
        executor: false,
    };
    if let Some(updating) = seat
        .wish
        .updating
        .as_ref()
        .filter(|updating| launch.generation > updating.generation)
    {
        let recipes = updating.from.as_ref().zip(seat.wish.recipe.as_ref());
        let change = recipes
            .and_then(|(old, new)| crate::members::recipe::describe_change(old, new));
        let change = change.as_deref().unwrap_or("the new options");
        return vec![
            Remedy::command(
                format!("{pod} has not served since it was started with {change}. Read"),
                logs,
            ),
            Remedy::command("If that is the cause, roll back with", Action::CancelUpdate),
        ];
    }
    let phase = model
        .task(index)
        .and_then(|task| Some(&task.report.as_ref()?.phase));
    let has_served = matches!(phase, None | Some(Phase::Answering { .. }));
    if has_served {
        return vec![links::restart_if_hanging(index)];
    }
    let executor_logs = Action::ShowLogs {
        pod,
        executor: true,
    };
    // A restart is what has brought it here, so another one is not advised.
    let was_restarted =
        launch.follows_stop && model.clock.since(launch.issued) >= planned::STARTS_WITHIN;
    let repair = if was_restarted && waiting::has_quorum(model) {
        Action::ReplacePod {
            pod,
            elsewhere: false,
        }
    } else {
        Action::RestartPod { pod }
    };
    let text = format!("If {executor_logs} and {logs} show no progress, run {repair}");
    vec![
        Remedy::new(text, [executor_logs, logs, repair])
            .only_if(Precondition::NoProgress { pod }),
    ]
}
