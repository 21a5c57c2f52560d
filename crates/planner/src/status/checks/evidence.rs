//! Checks the evidence that the verdict `healthy` needs in addition to a member's participation in
//! Raft: a passed client check, a report from its executor, and contact with the Mesos master.
//!
//! Each piece of evidence expires, and is then reported as a condition. None of them affects the
//! quorum guard or the replacement of a member.

use std::time::Duration;

use etcd_conditions::{
    Action, Code, Condition, PlanCommand, Pod, Precondition, Remedy, Subject, Verdict,
};
use etcd_launch::SlotName;

use super::scheduler_host::HostTrouble;
use crate::changes;
use crate::health::expiry::ObservationKind;
use crate::health::{answers, links};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::evidence::ClientCheckError;
use crate::model::member_status::ObservationGap;
use crate::model::overrides::PlanName;
use crate::model::time::Timestamp;
use crate::status::remedies::hosts;
use crate::waiting::WaitingReason;

/// How long a passed client check stays valid. A member is checked every 5 s, so two checks in a
/// row have failed when this time is up.
const CLIENT_CHECK_TTL: Duration = Duration::from_secs(15);

/// How long the Mesos master may be silent before that is reported. The master sends a heartbeat
/// every 15 s. It also forwards the executors' reports, which expire later.
const MASTER_SILENCE_TIMEOUT: Duration = Duration::from_secs(20);

/// Reports failed or missing client checks, silent executors and a silent Mesos master. `serving`
/// lists the members that take part in Raft.
pub(super) fn conditions(
    model: &Assessment<'_>,
    serving: &[SlotName],
    trouble: Option<&HostTrouble>,
) -> Vec<Condition> {
    let unexplained_check = |pod| match trouble {
        Some(trouble)
            if trouble.affects(pod) && failed_client_check(model, pod).is_some() =>
        {
            None
        }
        _ => client_check_condition(model, pod),
    };
    let mut conditions: Vec<Condition> = serving
        .iter()
        .filter_map(|pod| unexplained_check(*pod))
        .collect();
    // If the client checks of all serving members fail, report one outage. Trouble on the
    // scheduler's host explains those failures only if it affects a majority.
    let fails = |pod: &SlotName| {
        self::client_check_condition(model, *pod).is_some_and(|check| check.is_fault())
    };
    if serving.iter().all(fails) && !trouble.is_some_and(HostTrouble::affects_majority) {
        conditions.truncate(1);
        for outage in &mut conditions {
            outage.cause =
                format!("no member serves new clients: {}", outage.labelled_cause());
            (outage.subject, outage.impact) = (Subject::Service, Verdict::Down);
        }
    }
    // A member that has missed a probe is not in `serving`, but its failed client check is still a
    // fault.
    let unprobed = model
        .pods()
        .filter(|pod| model.status(*pod).gap() == Some(ObservationGap::MissedProbe));
    conditions.extend(
        unprobed
            .filter_map(unexplained_check)
            .filter(Condition::is_fault),
    );
    match silent_master_condition(model) {
        Some(master) => conditions.push(master),
        None => conditions.extend(
            serving
                .iter()
                .filter_map(|pod| silent_executor_condition(model, *pod)),
        ),
    }
    conditions
}

/// Returns the condition for a failed client check, if the member takes part in Raft or has only
/// missed a probe.
pub(super) fn failed_client_check(
    model: &Assessment<'_>,
    pod: SlotName,
) -> Option<Condition> {
    let status = model.status(pod);
    if !status.is_serving() && status.gap() != Some(ObservationGap::MissedProbe) {
        return None;
    }
    client_check_condition(model, pod)
        .filter(|condition| condition.code == Code::ClientCheckFailed)
}

fn is_not_older_than(model: &Model, at: Timestamp, duration: Duration) -> bool {
    model.clock.since(at) <= duration
}

pub(super) fn disputed_member_list(model: &Assessment<'_>) -> Option<Condition> {
    let (source, disputed) = answers::disputed_majority(model)?;
    let names: Vec<String> = disputed.iter().map(SlotName::to_string).collect();
    let cause = format!(
        "the member list of {source} lacks most voters, but {} may still serve. No member is stopped on its word",
        names.join(", ")
    );
    let compare = Remedy::manual(format!(
        "Compare `etcdctl member list` on each member, and check that nothing else answers at the address of {source}"
    ));
    let hosts = disputed
        .iter()
        .filter_map(|pod| hosts::lost_host_remedy(model, *pod));
    Some(
        Condition::of_service(Code::MemberListDisputed, cause)
            .with_remedies([compare].into_iter().chain(hosts)),
    )
}

/// The condition of a member whose first client check or executor report is not due yet.
fn not_checked_yet(pod: SlotName) -> Condition {
    Condition::new(Code::MemberChanging, pod, "has not been checked yet")
}

/// Returns the condition of a member whose client check has failed or is not due yet, or `None` if
/// it has passed recently.
fn client_check_condition(model: &Assessment<'_>, pod: SlotName) -> Option<Condition> {
    let history = model.history(pod);
    let error = match &history.client_check_error {
        Some(ClientCheckError::CaExpired) => return Some(expired_ca(model, pod)),
        Some(ClientCheckError::Failed(error)) => error,
        _ => "the check has not ended",
    };
    let is_current = |at| is_not_older_than(model, at, CLIENT_CHECK_TTL);
    if history.client_check_passed_at.is_some_and(is_current) {
        return None;
    }
    let is_new = model.seen(pod).healthy_since().is_none_or(is_current);
    let was_discarded = history.client_check_error.is_none()
        && model.observed.host.overloaded_at.is_some_and(is_current);
    if is_new || was_discarded || is_current(model.observed.host.resumed_at()) {
        return Some(not_checked_yet(pod));
    }
    let placement = model.placement(pod)?;
    let logs = Action::logs(pod);
    let check = format!(
        "Read {logs}, and check the client port {}, the peer port {} and the disk of agent {}",
        placement.needs.client_port, placement.needs.peer_port, placement.hostname
    );
    let cause = format!("a new client cannot connect and commit a request ({error})");
    Some(
        Condition::new(Code::ClientCheckFailed, pod, cause)
            .with_remedies([Remedy::new(check, [logs, Action::CheckNetwork])]),
    )
}

fn expired_ca(model: &Assessment<'_>, pod: SlotName) -> Condition {
    Condition::new(
        Code::CaExpired,
        pod,
        "the CA of its certificate has expired",
    )
    .with_remedies(remedies_for_expired_ca(model))
}

fn silent_master_condition(model: &Model) -> Option<Condition> {
    let subscribed_at = model.session()?.since;
    let last_heard_at = model.observed.master_heard_at.unwrap_or(subscribed_at);
    let last_heard_at = last_heard_at.max(model.observed.host.resumed_at());
    if is_not_older_than(model, last_heard_at, MASTER_SILENCE_TIMEOUT) {
        return None;
    }
    let cause = format!(
        "the Mesos master has sent nothing for over {} s",
        MASTER_SILENCE_TIMEOUT.as_secs()
    );
    let remedy = Remedy::manual(
        "Check the leading Mesos master, and the network between it and the scheduler",
    );
    Some(Condition::of_service(Code::MasterSilent, cause).with_remedies([remedy]))
}

/// Reports a serving member whose executor sends no health reports. A lost Mesos subscription or an
/// unreachable agent is not reported as a fault here, because each has a condition of its own.
fn silent_executor_condition(model: &Model, pod: SlotName) -> Option<Condition> {
    let Some(session) = model.session() else {
        let cause = "serves, but its executor cannot report without a Mesos master";
        return links::health_report(model, pod)
            .is_none()
            .then(|| Condition::new(Code::MemberChanging, pod, cause));
    };
    let task = model.task(pod);
    let missing = match task {
        Some(task) if task.state.is_out_of_reach() => return None,
        Some(_) if links::health_report(model, pod).is_some() => return None,
        Some(_) => "its executor reports nothing",
        None => "Mesos does not report its task",
    };
    let launch = model.running(pod)?;
    let expected_since = session
        .since
        .max(launch.issued)
        .max(model.history(pod).unreachable_at.unwrap_or_default())
        .max(model.observed.host.resumed_at());
    if is_not_older_than(
        model,
        expected_since,
        ObservationKind::HealthReport.lifetime(),
    ) {
        return Some(not_checked_yet(pod));
    }
    let host = model.state.slots()[pod].hostname()?;
    let condition =
        Condition::new(Code::ExecutorSilent, pod, format!("serves, but {missing}"));
    if task.is_none() {
        let check =
            format!("Check the Mesos agent on {host}, and its connection to the master");
        return Some(
            condition.with_remedies([Remedy::new(check, [Action::CheckNetwork])]),
        );
    }
    let restart = Action::RestartPod { pod: Pod(pod) };
    Some(
        condition.with_remedies([
            Remedy::manual(format!(
                "Check the Mesos agent and the process etcd-executor on {host}"
            )),
            Remedy::command("If both run, run", restart)
                .only_if(Precondition::NothingElseHelps),
        ]),
    )
}

/// Returns the remedies for an expired CA, depending on how far the CA rotation is. Clients can
/// connect again only in its last stage, when the client port gets a certificate from the new CA.
fn remedies_for_expired_ca(model: &Assessment<'_>) -> Vec<Remedy> {
    if model.state.ca_state().rotation.is_none() {
        let rotate = Action::plan(PlanCommand::Start, PlanName::RotateCa);
        return vec![Remedy::command("Replace the expired CA with", rotate)];
    }
    if changes::of(PlanName::RotateCa)
        .awaited_approval(model, &model.state)
        .is_none()
    {
        return vec![Remedy::manual(
            "Wait for the plan rotate-ca, which replaces the expired CA",
        )];
    }
    let (_, mut remedies) = WaitingReason::ClientsRenew.cause_and_remedies();
    remedies.push(Remedy::manual("Clients can connect again only after that"));
    remedies
}
