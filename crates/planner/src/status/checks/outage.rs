//! Reports why no member serves, and how to bring the cluster back.

use etcd_conditions::{Action, Code, Condition, Pod, Remedy, Verdict};
use etcd_launch::SlotName;

use super::{certificates, members, risks};
use crate::changes::lifecycle::choice::{self, ChoiceStep};
use crate::changes::lifecycle::selection::SelectionUncertainty;
use crate::copies;
use crate::health::quorum_loss::{self, Outage};
use crate::health::{links, quorum};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::finding::ProbeResult;
use crate::model::member_status::Symptom;
use crate::model::state::Lifecycle;
use crate::quorum_guard::plan_order;
use crate::status::candidates;
use crate::status::input::Input;
use crate::status::remedies::{hosts, recovery};
use crate::waiting::{WaitingReason, group_by_error};

pub(super) fn conditions(input: &Input<'_>) -> Vec<Condition> {
    let outage = condition(input.model).filter(|outage| {
        let trouble = input.host_trouble.as_ref();
        !trouble.is_some_and(|trouble| trouble.explains_outage(outage))
    });
    outage
        .into_iter()
        .chain(no_cluster_condition(input.model))
        .collect()
}

/// Returns the condition of a formed cluster that serves no clients, unless its members are only
/// starting or restarting as planned.
fn condition(model: &Assessment<'_>) -> Option<Condition> {
    let (cause, remedies) = match quorum_loss::unplanned_outage(model)? {
        Outage::CertificatesRejected(pod) => return certificates::outage(model, pod),
        Outage::AuthenticationRejects => return Some(authentication_condition()),
        Outage::ShutOut { is_served, silent } => {
            return Some(shut_out_condition(model, is_served, silent));
        }
        _ if model.state.lifecycle() == Lifecycle::Adopting
            && let Some(advice) = adoption_cause_and_remedies(model) =>
        {
            advice
        }
        Outage::AllDataLost => (
            "the data of all members is lost".to_owned(),
            recovery::remedies(model),
        ),
        Outage::HostsMoved => {
            let cause = "the hosts have other addresses than before, so the members do not find each other";
            (cause.to_owned(), recovery::remedies(model))
        }
        Outage::PeerLinkDown => {
            let link = risks::failed_links(model).into_iter().next()?;
            (link.cause, link.remedies)
        }
        Outage::NoLeader {
            answering,
            pod,
            symptom,
        } => (
            format!("{answering} voters answer, but {pod} {symptom}, and none serves"),
            no_leader_remedies(model, pod)?,
        ),
        Outage::TooFewVoters { up, down } => {
            let voters = quorum::voter_count(&model.state);
            let needed = quorum::majority(voters);
            (
                format!("{up} of {voters} voters are up, and {needed} are needed"),
                lost_quorum_remedies(model, up, &down),
            )
        }
    };
    let outage = Condition::of_service(Code::NoQuorum, format!("no quorum: {cause}"))
        .with_remedies(with_resume_advice(model, remedies));
    Some(candidates::attach(model, outage))
}

/// Returns the condition of a cluster whose members run, but do not respond to the scheduler.
/// `silent` lists those members with their probe errors.
fn shut_out_condition(
    model: &Assessment<'_>,
    is_served: bool,
    silent: Vec<(SlotName, String)>,
) -> Condition {
    let members = group_by_error(&silent);
    let (cause, remedies) =
        WaitingReason::ShutOut { is_served, silent }.cause_and_remedies();
    match evidence_against_quorum(model, &quorum::voters(&model.state)) {
        Some(failing) if !is_served => {
            let cause =
                format!("{failing}, and the scheduler gets no answer from {members}");
            // The silent members could have a quorum behind a firewall, but all available evidence
            // points to an outage.
            Condition {
                impact: Verdict::Down,
                ..Condition::of_service(Code::ShutOut, cause).with_remedies(remedies)
            }
        }
        _ => Condition::of_service(Code::ShutOut, cause).with_remedies(remedies),
    }
}

fn no_leader_remedies(model: &Assessment<'_>, pod: SlotName) -> Option<Vec<Remedy>> {
    let port = model.placement(pod)?.needs.peer_port;
    let logs = Action::logs(pod);
    let check = format!(
        "Check port {port} between the members' hosts, and their disks. Then read {logs}"
    );
    let mut remedies = vec![Remedy::new(check, [Action::CheckNetwork, logs])];
    remedies.extend(hosts::volume_repair_remedies(model, model.pods()));
    let running = model
        .pods()
        .filter(|pod| quorum_loss::runs_within_reach(model, *pod));
    remedies.extend(hosts::restart_remedy(model, running));
    Some(remedies)
}

/// Returns the remedies for a lost quorum. A restore or reseed is advised only if too few voters
/// can come back, since it may lose the newest writes.
fn lost_quorum_remedies(
    model: &Assessment<'_>,
    up: usize,
    down: &[(SlotName, String)],
) -> Vec<Remedy> {
    let needed = quorum::majority(quorum::voter_count(&model.state));
    let voters_with_data = quorum_loss::voters_with_data(&model.state);
    let has_enough_data = voters_with_data.len() >= needed;
    let can_return = has_enough_data && !quorum_loss::is_deadlocked(model);
    let mut remedies = hosts::volume_repair_remedies(model, model.pods());
    if can_return || hosts::is_being_restored(model) {
        remedies.push(Remedy::manual(format!(
            "Bring back {} of: {}. The cluster then continues by itself",
            needed.saturating_sub(up),
            describe_voters(model, down.iter())
        )));
        remedies.extend(
            voters_with_data
                .iter()
                .filter_map(|pod| hosts::lost_host_remedy(model, *pod)),
        );
        remedies.extend(
            down.iter()
                .find_map(|(pod, _)| blocked_port_remedy(model, *pod)),
        );
        let mut running = voters_with_data;
        running.retain(|pod| quorum_loss::runs_within_reach(model, *pod));
        // Advise a restart only if enough voters run for a quorum. With fewer, the silent members
        // are not hanging but waiting for a quorum.
        if running.len() >= needed {
            remedies.extend(hosts::restart_remedy(model, running.into_iter()));
        }
    } else if remedies.is_empty() {
        let gone = down
            .iter()
            .filter(|(pod, _)| !voters_with_data.contains(pod));
        remedies.push(Remedy::manual(if has_enough_data {
            "All members with data have run for minutes without electing a leader"
                .to_owned()
        } else {
            format!(
                "Too many are permanently gone: {}",
                describe_voters(model, gone)
            )
        }));
        remedies.extend(recovery::remedies(model));
    } else {
        remedies.extend(hosts::as_last_resort(recovery::remedies(model)));
    }
    remedies
}

/// Returns why an adoption does not start etcd on any volume, with the remedies. Returns `None` if
/// the members are simply down, which is reported as for any other cluster.
fn adoption_cause_and_remedies(model: &Assessment<'_>) -> Option<(String, Vec<Remedy>)> {
    let ranking = copies::rank(model);
    let is_selected = model.state.cluster().selected_for_adoption().is_some();
    let choice = choice::choose(model, &model.state, &ranking);
    let uncertainty = match choice.adoption_uncertainty {
        Some(uncertainty)
            if is_selected || !matches!(choice.step, ChoiceStep::Start { .. }) =>
        {
            uncertainty
        }
        None if is_selected => return None,
        _ => {
            return Some(("the scheduler has lost its state, and reads the volumes before it starts a member".to_owned(), vec![Remedy::manual(recovery::WAITING_FOR_MEMBERS_MESSAGE)]));
        }
    };
    let why = match uncertainty {
        SelectionUncertainty::NoReadableVolume if ranking.iter().next().is_some() => {
            return None;
        }
        SelectionUncertainty::NoReadableVolume => "no volume has data".to_owned(),
        SelectionUncertainty::NewerCluster { found, newer } => format!(
            "it starts no volume of cluster {found}, because cluster {newer} ran later"
        ),
        SelectionUncertainty::TaskElsewhere { found, pod } => format!(
            "it does not start the volume of {pod} from cluster {found}, because that pod last ran on another one, which may have a newer cluster"
        ),
        SelectionUncertainty::Minority { found } => {
            format!("too few volumes of cluster {found} can be read for a quorum")
        }
    };
    let repairs = hosts::volume_repair_remedies(model, model.pods());
    let mut recovery = recovery::remedies(model);
    if !repairs.is_empty() {
        recovery = hosts::as_last_resort(recovery);
    }
    Some((
        format!("the scheduler has lost its state, and {why}"),
        [repairs, recovery].concat(),
    ))
}

/// Advises checking the firewall if the member's etcd process runs normally but does not respond,
/// since its client port may just be blocked.
fn blocked_port_remedy(model: &Assessment<'_>, pod: SlotName) -> Option<Remedy> {
    let (_, report) = links::health_report(model, pod)?;
    let is_silent = model.status(pod).symptom() == Some(Symptom::NoAnswer);
    let port = model.placement(pod)?.needs.client_port;
    (is_silent && report.diagnostics.process.is_none()).then(|| {
        let text =
            format!("If their etcd runs, check that no firewall blocks port {port}");
        Remedy::new(text, [Action::CheckNetwork])
    })
}

/// Describes the first evidence against a quorum: a voter whose probe shows a fault or, failing
/// that, a voter that does not serve its own executor.
fn evidence_against_quorum(
    model: &Assessment<'_>,
    voters: &[SlotName],
) -> Option<String> {
    let faulty_probe = voters
        .iter()
        .find_map(|pod| match model.finding(*pod).probe {
            ProbeResult::Faulty(symptom) => Some((pod, symptom)),
            _ => None,
        });
    let executor_evidence = || {
        let pod = voters
            .iter()
            .find(|pod| model.finding(**pod).has_executor_read_failed)?;
        Some(format!("{pod} does not serve its own executor"))
    };
    faulty_probe
        .map(|(pod, symptom)| format!("{pod} {symptom}"))
        .or_else(executor_evidence)
}

fn describe_voters<'b>(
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

fn authentication_condition() -> Condition {
    let cause = "clients are served, but etcd authentication is enabled and rejects the scheduler. It \
                 repairs, changes and saves nothing";
    Condition::of_service(Code::UsersAreOn, cause).with_remedies([
        Remedy::command("Run", Action::DisableAuthentication),
        Remedy::manual(
            "If clients need authentication, set etcd.auth_enabled after that",
        ),
    ])
}

/// Returns the condition that explains why the service has no cluster at present, for example
/// during a bootstrap or a restore.
fn no_cluster_condition(model: &Model) -> Option<Condition> {
    let cause = match model.state.lifecycle() {
        Lifecycle::Adopting
        | Lifecycle::Running
        | Lifecycle::Stopped
        | Lifecycle::Staging
        | Lifecycle::Joining => {
            return None;
        }
        Lifecycle::Absent if model.observed.not_adopted.is_some() => {
            "the members of an earlier service are down"
        }
        Lifecycle::Absent if !model.state.has_begun() && model.session().is_none() => {
            "the scheduler has no state, and has yet to look for earlier members"
        }
        Lifecycle::Absent | Lifecycle::Bootstrapping | Lifecycle::AbandoningBootstrap => {
            "no cluster yet"
        }
        Lifecycle::Switching(_) | Lifecycle::CheckingSource(_) => {
            "the members restart for a restore"
        }
        Lifecycle::RollingBack(_) => "the members restart to roll a restore back",
        Lifecycle::AwaitingSource(_) => {
            // Only an operator can end this state, so it is reported as an outage, which ranks
            // above the waits of individual pods.
            let cause = "a restore has failed after the members had stopped for it";
            let failed = Condition::of_service(Code::NoQuorum, cause)
                .with_remedies(recovery::remedies(model));
            return Some(candidates::attach(model, failed));
        }
    };
    Some(Condition::of_service(Code::NoCluster, cause))
}

/// Advises resuming whatever an operator has paused before anything else. A paused member is the
/// easiest vote to bring back, and while the `recovery` plan is paused, no member comes back by
/// itself.
fn with_resume_advice(model: &Assessment<'_>, mut remedies: Vec<Remedy>) -> Vec<Remedy> {
    let mut slots = model.state.slots().iter();
    let paused =
        slots.find(|(_, slot)| slot.paused().is_some() && !slot.is_being_compared());
    if let Some((pod, _)) = paused {
        return vec![Remedy::command("Run", Action::ResumePod { pod: Pod(pod) })];
    }
    let is_away = |pod| members::is_agent_away(model, pod);
    let obstacle = model.pods().find_map(|pod| {
        if is_away(pod) {
            plan_order::obstacle_to_repair(&model.state, pod)
        } else if model.runs(pod) {
            None
        } else {
            plan_order::obstacle_to_launch(&model.state, pod)
        }
    });
    let Some(WaitingReason::Interrupted { part, .. }) = obstacle else {
        return remedies;
    };
    let resume = part.resume_action();
    if model.pods().any(is_away) {
        // Advise resuming only once the agents are back. As soon as there is a quorum,
        // `service.replace_after` would replace a member whose host is merely late.
        let text = format!(
            "Stopped members start only after {resume}. Run that once all agents are back, or if one is permanently lost"
        );
        remedies.insert(remedies.len().min(1), Remedy::manual(text));
    } else {
        remedies.insert(
            0,
            Remedy::command("Let the stopped members start with", resume),
        );
    }
    remedies
}
