//! What operators see when the cluster has lost its quorum, or when the scheduler cannot tell.
//!
//! The scheduler keeps the remaining members running. As soon as enough others are back,
//! etcd continues by itself.

use std::time::Duration;

use etcd_conditions::{Action, Code, Condition, Pod, Precondition, Remedy, Verdict};
use etcd_launch::SlotName;

use crate::health::{answers, certificates, links, member_status, quorum, serving};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::finding::{Doubt, Finding, ProbeResult, Reason, Standing};
use crate::model::member_status::{Gap, Symptom};
use crate::model::offer::{AgentId, Hostname};
use crate::model::overrides::{PlanName, PlanPart};
use crate::model::state::{PersistedState, Placement, Slot, VolumeFault};
use crate::model::time::Timestamp;
use crate::waiting::WaitingReason;

/// Members with the largest databases start and elect a leader within this time.
const DEADLOCKED_AFTER: Duration = Duration::from_secs(300);

/// After a task has ended, its agent's first offers may still lack the volume.
const VOLUME_IS_OFFERED_WITHIN: Duration = Duration::from_secs(10);

/// Operators are told of a volume that offers have lacked for this long.
const VOLUME_IS_MISSED_AFTER: Duration = Duration::from_secs(30);

/// Advises what to do if too few voters can come back.
type Recovery = fn(&Model) -> Vec<Remedy>;

/// Why the scheduler sees no member serve.
pub(crate) enum Outage {
    /// Too few voters are left, or they do not meet.
    NoQuorum {
        cause: String,
        remedies: Vec<Remedy>,
    },
    /// They may serve, but give the scheduler no answer.
    ShutOut {
        is_served: bool,
        members: String,
        /// What the members and executors that can be heard say, if they see an outage.
        seen_failing: Option<String>,
    },
    /// The same with a known cause.
    Rejected(Condition),
}

impl Outage {
    pub(crate) fn condition(self) -> Condition {
        let (code, (cause, remedies)) = match self {
            Outage::Rejected(condition) => return condition,
            Outage::NoQuorum { cause, remedies } => {
                (Code::NoQuorum, (format!("no quorum: {cause}"), remedies))
            }
            Outage::ShutOut {
                seen_failing: Some(ref failing),
                ref members,
                ..
            } => {
                let cause =
                    format!("{failing}, and the scheduler gets no answer from {members}");
                let (_, remedies) = self.reason().cause_and_remedies();
                let mut condition =
                    Condition::of_service(Code::ShutOut, cause).with(remedies);
                // The silent ones could have a quorum behind a firewall, but all that can be seen is an outage.
                condition.impact = Verdict::Down;
                return condition;
            }
            Outage::ShutOut { .. } => (Code::ShutOut, self.reason().cause_and_remedies()),
        };
        Condition::of_service(code, cause).with(remedies)
    }

    pub(crate) fn reason(self) -> WaitingReason {
        match self {
            Outage::NoQuorum { cause, remedies } => WaitingReason::NoQuorum {
                what: etcd_conditions::explanation(&cause, &remedies),
            },
            Outage::ShutOut {
                is_served, members, ..
            } => WaitingReason::ShutOut { is_served, members },
            Outage::Rejected(condition) if condition.code != Code::UsersAreOn => {
                waits!(ShutOut, "{condition}")
            }
            Outage::Rejected(condition) => condition.into(),
        }
    }
}

/// As [`outage`], unless the members only start or restart as planned.
pub(crate) fn unplanned_outage(
    model: &Assessment<'_>,
    recovery: Recovery,
) -> Option<Outage> {
    let outage = outage(model, recovery)?;
    let is_planned = |(pod, slot): (SlotName, &Slot)| {
        slot.paused().is_none() && !model.status(pod).is_fault()
    };
    let mut voters = model
        .state
        .slots()
        .iter()
        .filter(|(_, slot)| slot.membership().has_vote());
    let has_cause = matches!(outage, Outage::Rejected(_))
        || is_deadlocked(model)
        || model.state.unmanaged_voters().next().is_some()
        || model.state.slots().values().any(Slot::has_moved)
        || links::failed(model).next().is_some();
    (has_cause || !voters.all(is_planned)).then_some(outage)
}

/// No host has to be brought back if no member has data there.
pub(crate) fn total_loss(model: &Assessment<'_>, recovery: Recovery) -> Option<Outage> {
    let state = &model.state;
    let has_lost_all = state
        .slots()
        .values()
        .any(|slot| slot.membership().is_lost())
        && !state.slots().values().any(Slot::votes);
    (has_lost_all && !state.is_restoring() && state.cluster().is_formed()).then(|| {
        no_quorum(
            "the data of all members is lost".to_owned(),
            recovery(model),
        )
    })
}

/// Why the service cannot continue, if too few voters are left or the scheduler is shut out. Only
/// members that are known to be down count as such, since a scheduler that has just started knows
/// nothing about any member.
pub(crate) fn outage(model: &Assessment<'_>, recovery: Recovery) -> Option<Outage> {
    let state = &model.state;
    let has = |reason| move |pod| model.finding(pod).reason == reason;
    if !state.cluster().is_formed()
        || state.slots().names().any(has(Reason::ServesScheduler))
    {
        return None;
    }
    if let Some(expired) = certificates::outage(model) {
        return Some(Outage::Rejected(expired));
    }
    let voters = quorum::voters(state);
    let (mut down, mut left, mut silent) = (Vec::new(), Vec::new(), Vec::new());
    for pod in voters.iter().copied() {
        let (status, why) = (
            model.status(pod),
            serving::describe(model, pod, model.finding(pod)),
        );
        match model.finding(pod).reason {
            _ if let Some(fault) = volume_fault(model, pod) => {
                down.push((pod, fault.as_str().to_owned()))
            }
            Reason::RejectsScheduler => {
                return Some(Outage::Rejected(authentication_rejects()));
            }
            Reason::AnswersWithoutQuorum => left.push(pod),
            Reason::Stopped(_) | Reason::AgentUnreachable => down.push((pod, why)),
            Reason::Silent if is_unregistered_and_silent(model.finding(pod)) => {
                down.push((pod, why))
            }
            // The advice must not vanish at each attempt.
            Reason::Silent
                if status
                    .symptom()
                    .is_some_and(|symptom| symptom != Symptom::WrongIdentity)
                    || model.is_retrying_launch(pod) =>
            {
                down.push((pod, "starts again after a failure".to_owned()))
            }
            _ if status.gap().is_some_and(Gap::is_transient) => left.push(pod),
            Reason::NotStarted | Reason::Unresponsive => down.push((pod, why)),
            _ if status.is_fault() => silent.push((pod, why)),
            _ => left.push(pod),
        }
    }
    let count = quorum::voter_count(state);
    let needed = quorum::majority(count);
    let is_served = voters.iter().copied().any(has(Reason::ServesExecutor));
    if is_served || left.len() < needed && left.len() + silent.len() >= needed {
        // Without a silent member, the scheduler has only not asked yet.
        return (!silent.is_empty()).then(|| Outage::ShutOut {
            is_served,
            members: grouped(&silent),
            seen_failing: seen_failing(model, &voters).filter(|_| !is_served),
        });
    }
    if do_not_meet(model, &voters) {
        let cause = "the hosts have other addresses than before, so the members do not find each other";
        return Some(no_quorum(cause.to_owned(), recovery(model)));
    }
    let with_data = voters_with_data(state);
    if with_data.len() >= needed
        && let Some(link) = links::conditions(model).into_iter().next()
    {
        return Some(no_quorum(link.cause, link.remedies));
    }
    let is_deadlocked = is_deadlocked(model);
    if left.len() >= needed && !is_deadlocked {
        return without_leader(model, &left, needed);
    }
    down.extend(silent);
    let mut remedies = repairs(model, model.pods());
    if with_data.len() >= needed && !is_deadlocked || is_being_restored(model) {
        remedies.push(Remedy::manual(format!(
            "Bring back {} of: {}. The cluster then continues by itself",
            needed.saturating_sub(left.len()),
            listed(model, down.iter())
        )));
        remedies.extend(
            with_data
                .iter()
                .filter_map(|pod| if_host_is_lost(model, *pod)),
        );
        remedies.extend(
            down.iter()
                .find_map(|(pod, _)| if_port_is_blocked(model, *pod)),
        );
        // With fewer, the silent ones only wait for a quorum.
        let running = with_data
            .iter()
            .copied()
            .filter(|pod| runs_within_reach(model, *pod));
        remedies.extend(
            links::restart_remedy(model, running.clone())
                .filter(|_| running.count() >= needed),
        );
    } else if remedies.is_empty() {
        let gone = down.iter().filter(|(pod, _)| !with_data.contains(pod));
        remedies.push(Remedy::manual(if with_data.len() >= needed {
            "All members with data have run for minutes without electing a leader"
                .to_owned()
        } else {
            format!("Too many are permanently gone: {}", listed(model, gone))
        }));
        remedies.extend(recovery(model));
    } else {
        remedies.extend(as_last_resort(recovery(model)));
    }
    let cause = format!(
        "{} of {count} voters are up, and {needed} are needed",
        left.len()
    );
    Some(no_quorum(cause, remedies))
}

/// The voters whose data is not known to be gone or unusable.
pub(crate) fn voters_with_data(state: &PersistedState) -> Vec<SlotName> {
    let mut voters = quorum::voters(state);
    voters.retain(|pod| state.may_have_data(*pod));
    voters
}

fn is_unregistered_and_silent(finding: Finding) -> bool {
    finding.standing == Standing::Unconfirmed(Doubt::AgentUnregistered)
        && finding.probe == ProbeResult::NoAnswer
}

/// An etcd that runs unhindered and answers nobody may only be cut off from its clients.
fn if_port_is_blocked(model: &Assessment<'_>, pod: SlotName) -> Option<Remedy> {
    let (_, report) = links::report(model, pod)?;
    let is_silent = model.status(pod).symptom() == Some(Symptom::NoAnswer);
    let port = model.placement(pod)?.needs.client_port;
    (is_silent && report.diagnostics.process.is_none()).then(|| {
        let text =
            format!("If their etcd runs, check that no firewall blocks port {port}");
        Remedy::new(text, [Action::CheckNetwork])
    })
}

/// What the first voter that is heard of, or its executor, says against a quorum.
fn seen_failing(model: &Assessment<'_>, voters: &[SlotName]) -> Option<String> {
    let answering = voters
        .iter()
        .find_map(|pod| match model.finding(*pod).probe {
            ProbeResult::Faulty(symptom) => Some((pod, symptom)),
            _ => None,
        });
    let witnessed = || {
        let pod = voters
            .iter()
            .find(|pod| model.finding(**pod).fails_executor)?;
        Some(format!("{pod} does not serve its own executor"))
    };
    answering
        .map(|(pod, symptom)| format!("{pod} {symptom}"))
        .or_else(witnessed)
}

/// Enough voters answer. It is an outage once they have had no quorum for longer than an election takes.
fn without_leader(
    model: &Assessment<'_>,
    answering: &[SlotName],
    needed: usize,
) -> Option<Outage> {
    let failing: Vec<(SlotName, Symptom)> = answering
        .iter()
        .filter_map(|pod| Some((*pod, model.status(*pod).symptom()?)))
        .collect();
    let (pod, symptom) = *failing
        .first()
        .filter(|_| answering.len() - failing.len() < needed)?;
    let port = model.placement(pod)?.needs.peer_port;
    let logs = Action::logs(pod);
    let check = format!(
        "Check port {port} between the members' hosts, and their disks. Then read {logs}"
    );
    let mut remedies = vec![Remedy::new(check, [Action::CheckNetwork, logs])];
    remedies.extend(repairs(model, model.pods()));
    let running = model.pods().filter(|pod| runs_within_reach(model, *pod));
    remedies.extend(links::restart_remedy(model, running));
    let cause = format!(
        "{} voters answer, but {pod} {symptom}, and none serves",
        answering.len()
    );
    Some(no_quorum(cause, remedies))
}

fn no_quorum(cause: String, remedies: Vec<Remedy>) -> Outage {
    Outage::NoQuorum { cause, remedies }
}

fn listed<'b>(
    model: &Assessment<'_>,
    pods: impl Iterator<Item = &'b (SlotName, String)>,
) -> String {
    let unmanaged = model.state.unmanaged_voters();
    let entries: Vec<String> = pods
        .map(|(pod, why)| format!("{pod} ({why})"))
        .chain(unmanaged.map(|member| format!("{member} (added manually)")))
        .collect();
    entries.join(", ")
}

/// A restore that has not replaced this cluster yet is the remedy already.
fn is_being_restored(model: &Assessment<'_>) -> bool {
    let since = model.state.cluster().since();
    model.state.restore().is_some_and(|restore| {
        restore.is_under_way() && since.is_some_and(|since| since < restore.since)
    })
}

/// The fault of a pod's volume, for operators. The state has a missing volume only later, since the member may then be given up.
pub(crate) fn volume_fault(model: &Model, pod: SlotName) -> Option<VolumeFault> {
    let slot = model.state.slots().get(pod)?;
    let is_missed = !slot.runs()
        && slot.votes()
        && is_not_offered(model, pod, VOLUME_IS_MISSED_AFTER);
    model
        .state
        .volume_fault(pod)
        .or(is_missed.then_some(VolumeFault::Missing))
}

/// Whether the offers of a pod's agent have lacked its volume for so long.
fn is_not_offered(model: &Model, pod: SlotName, duration: Duration) -> bool {
    let reservation = model.state.reservation_of(pod);
    let offered = reservation.and_then(|id| model.observed.volumes_seen.get(id));
    offered.is_some_and(|volume| {
        !volume.present && volume.newest.since(volume.since) >= duration
    })
}

/// How the data on the volumes of these pods may become usable again.
pub(crate) fn repairs(
    model: &Assessment<'_>,
    pods: impl IntoIterator<Item = SlotName>,
) -> Vec<Remedy> {
    let (mut remedies, mut forgotten) = (Vec::new(), Vec::new());
    for pod in pods {
        let Some(placement) = placement_with_data(model, pod) else {
            continue;
        };
        let task = match volume_fault(model, pod) {
            None | Some(VolumeFault::Damaged) => continue,
            Some(VolumeFault::Unwritable | VolumeFault::Unusable) => "Repair the volume",
            Some(VolumeFault::Missing) if is_being_restored(model) => {
                remedies
                    .push(Remedy::manual(format!("The restore gives {pod} new data")));
                continue;
            }
            Some(VolumeFault::Missing)
                if is_not_offered(model, pod, VOLUME_IS_OFFERED_WITHIN) =>
            {
                forgotten.push((pod, placement));
                "If only a disk is missing, mount it"
            }
            Some(VolumeFault::Missing) => "Mount the disk with the missing data",
        };
        remedies.push(repair(model, pod, &placement.hostname, task));
    }
    // A cluster with a quorum has every write, and a restore would lose the newest ones.
    let salvage = salvage(&forgotten).filter(|_| !model.has_quorum());
    salvage.into_iter().chain(remedies).collect()
}

/// The placement of a member that may have voted, unless its host is given up.
fn placement_with_data(model: &Model, pod: SlotName) -> Option<&Placement> {
    let may_vote = |slot: &&Slot| {
        let has_started = slot
            .membership()
            .enrolled()
            .is_some_and(|member| member.started);
        !slot.notes().host_gone && (slot.votes() || has_started)
    };
    let slot = model.state.slots().get(pod).filter(may_vote);
    slot?.placement()
}

fn repair(model: &Model, pod: SlotName, host: &Hostname, task: &str) -> Remedy {
    // The refusal of a restart would hide the remedies that follow.
    if model.is_unreachable(pod) {
        return Remedy::manual(format!(
            "{task} on agent {host}, and bring the agent back"
        ));
    }
    let restart = Action::RestartPod { pod: Pod(pod) };
    let text = format!("{task} on agent {host}, then run {restart}");
    let host = host.0.clone();
    Remedy::new(text, [Action::RepairHost { host }, restart])
}

/// How to get at the data of reservations that their agents have forgotten.
fn salvage(forgotten: &[(SlotName, &Placement)]) -> Option<Remedy> {
    let directory = |placement: &Placement| {
        // Mesos writes the slashes of a role as spaces.
        let role = placement
            .role
            .as_deref()
            .unwrap_or("ROLE")
            .replace('/', " ");
        format!("{role}/{}", placement.volume_id)
    };
    let whereabouts = match forgotten {
        [] => return None,
        [(pod, placement)] => format!(
            "Agent {} no longer knows the reservation of {pod}. The data may still be in WORK_DIR/volumes/roles/{} there",
            placement.hostname,
            directory(placement)
        ),
        several => {
            let directories: Vec<String> = several
                .iter()
                .map(|(_, placement)| {
                    format!("{} on {}", directory(placement), placement.hostname)
                })
                .collect();
            format!(
                "The agents no longer know the reservations. The data may still be under WORK_DIR/volumes/roles: {}",
                directories.join(", ")
            )
        }
    };
    Some(Remedy::manual(format!(
        "{whereabouts}. Start etcd with `--force-new-cluster` on a copy of each member's, and restore the snapshot with \
         the highest revision. Keep the originals, since that drops the last writes that a member did not know as committed"
    )))
}

fn runs_within_reach(model: &Assessment<'_>, pod: SlotName) -> bool {
    !model.is_unreachable(pod) && model.runs(pod)
}

/// Whether enough members run for a quorum, and do not find each other.
fn do_not_meet(model: &Assessment<'_>, voters: &[SlotName]) -> bool {
    let runs = |voter: &&SlotName| {
        model.task(**voter).is_some() && runs_within_reach(model, **voter)
    };
    let running: Vec<&SlotName> = voters.iter().filter(runs).collect();
    if let ([only], [_]) = (voters, running.as_slice()) {
        // Its learner may have become a voter unseen.
        let mut slots = model.state.slots().values();
        return model.state.slots()[*only].has_moved()
            && slots.any(|slot| slot.membership().is_learner() && slot.has_moved())
            && model
                .status(*only)
                .has_failed_for(member_status::DOWN_AFTER, model.clock)
            && answers::current(model, *only).is_none();
    }
    running.len() >= quorum::majority(voters.len())
        && are_scattered(&model.state, &running)
}

/// The members with their errors, and an error that they all have only once.
fn grouped(silent: &[(SlotName, String)]) -> String {
    let groups = silent
        .chunk_by(|(_, one), (_, other)| one == other)
        .map(|group| {
            let pods: Vec<String> =
                group.iter().map(|(pod, _)| pod.to_string()).collect();
            format!("{} ({})", pods.join(", "), group[0].1)
        });
    groups.collect::<Vec<_>>().join(", ")
}

fn authentication_rejects() -> Condition {
    let cause = "clients are served, but etcd authentication is enabled and rejects the scheduler. It \
                 repairs, changes and saves nothing";
    Condition::of_service(Code::UsersAreOn, cause).with([
        Remedy::command("Run", Action::DisableAuthentication),
        Remedy::manual(
            "If clients need authentication, set etcd.auth_enabled after that",
        ),
    ])
}

/// A recovery gives up the data that a repair could bring back.
pub(crate) fn as_last_resort(mut remedies: Vec<Remedy>) -> Vec<Remedy> {
    for remedy in &mut remedies {
        remedy.only_if.get_or_insert(Precondition::NothingElseHelps);
    }
    if let Some(first) = remedies.first_mut() {
        first
            .text
            .insert_str(0, "Only if that data is permanently lost: ");
    }
    remedies
}

/// Whether the master has listed its agents, and this one is not among them.
pub(crate) fn is_agent_lost(model: &Model, agent_id: &AgentId) -> bool {
    let agents = model.observed.agents.as_ref();
    agents.is_some_and(|agents| !agents.contains_key(agent_id))
}

/// Whether Mesos does not reach the pod's task, or does not list its agent.
pub(crate) fn is_host_away(model: &Model, pod: SlotName) -> bool {
    let placement = model.placement(pod);
    placement.is_some_and(|placement| is_agent_lost(model, &placement.agent_id))
        || model.is_unreachable(pod)
}

/// Applies if Mesos does not reach the agent of a pod.
pub(crate) fn if_host_is_lost(model: &Model, pod: SlotName) -> Option<Remedy> {
    let placement = model.placement(pod)?;
    let answers = answers::current(model, pod).is_some();
    (is_host_away(model, pod)
        && !answers
        && !placement.notes.host_gone
        && !is_recovery_paused(model))
    .then(|| declare_gone(&placement.hostname))
}

/// An operator pauses the whole plan before switching hosts off, so their absence is no reason to give them up.
pub(crate) fn is_recovery_paused(model: &Model) -> bool {
    let recovery = PlanPart::plan(PlanName::Recovery);
    model.state.overrides().interruption(&recovery).is_some()
}

/// The advice for a host that may never return.
pub(crate) fn declare_gone(host: &Hostname) -> Remedy {
    let gone = Action::AgentGone {
        host: host.0.clone(),
    };
    Remedy::command(format!("If host {host} is permanently lost, run"), gone).only_if(
        Precondition::HostLost {
            host: host.0.clone(),
        },
    )
}

/// Whether all voters with data run and reach each other, and still elect no leader. Then etcd has other
/// voters than the scheduler knows: the last change of the members came just before the quorum was lost.
pub(crate) fn is_deadlocked(model: &Assessment<'_>) -> bool {
    let is_long_ago = |since: Timestamp| model.clock.since(since) >= DEADLOCKED_AFTER;
    let cluster = model.state.cluster().incarnation();
    let since = model.observed.without_quorum_since;
    let Some(since) = since.filter(|since| {
        is_long_ago(*since) && cluster.is_none_or(|cluster| is_long_ago(cluster.since))
    }) else {
        return false;
    };
    let takes_part = |pod: SlotName| {
        let is_reachable = model.task(pod).is_some() && !model.is_unreachable(pod);
        // A member that has come back needs time. Restarts that an operator tries must not put off the advice.
        let launch = model.running(pod).filter(|launch| {
            !launch.paused && (launch.follows_stop || is_long_ago(launch.issued))
        });
        // One that has been silent since before may hang.
        is_reachable
            && launch.is_some_and(|launch| {
                launch.issued > since || answers::current(model, pod).is_some()
            })
    };
    voters_with_data(&model.state).into_iter().all(takes_part)
        && links::failed(model).next().is_none()
        && quorum::possible_quorum(model, &[]).is_empty()
}

/// Whether so many of these voters have moved that they may elect no leader. Two members talk only if one
/// of them is where it was, and those may have the oldest logs.
pub(crate) fn are_scattered(state: &PersistedState, running: &[&SlotName]) -> bool {
    let found = running
        .iter()
        .filter(|it| !state.slots()[***it].has_moved());
    found.count() + 1 < quorum::majority(quorum::voters(state).len())
}
