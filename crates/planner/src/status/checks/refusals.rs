//! Reports calls that Mesos or etcd keeps refusing, with the reasons.

use etcd_conditions::{Action, Code, Condition, Remedy, Subject};

use crate::health::quorum;
use crate::model::Model;
use crate::model::retries::{Attempts, Call, OperationKind};

/// If Mesos gives no feedback, an operation counts as refused once it has been sent this many
/// times.
const MAX_UNANSWERED_ATTEMPTS: u32 = 5;

/// The prefix of the Mesos master's error message when an ACL denies an operation
/// (`Master::_accept`).
const NOT_AUTHORIZED_PREFIX: &str = "Not authorized";

pub(super) fn conditions(model: &Model) -> impl Iterator<Item = Condition> {
    let calls = model.retries.calls.iter();
    calls.filter_map(|(call, attempts)| condition(model, *call, attempts))
}

fn condition(model: &Model, call: Call, attempts: &Attempts) -> Option<Condition> {
    // An ACL denial is reported at once. Any other refusal has to repeat, because its offer may
    // just have been rescinded.
    let refusal = attempts.refusal.as_ref();
    let is_denied =
        refusal.is_some_and(|refusal| refusal.reason.contains(NOT_AUTHORIZED_PREFIX));
    let refusal = refusal.filter(|refusal| is_denied || refusal.count > 1);
    let reason = match (call, refusal) {
        _ if !is_denied && !attempts.exceeds_normal_attempts(call) => return None,
        (_, Some(refusal)) => &refusal.reason,
        // A failed launch has its reason in the task status, which the condition `back_off` shows.
        (Call::Operation(_, OperationKind::Launch), None) => return None,
        _ if attempts.count >= MAX_UNANSWERED_ATTEMPTS => "it gives no reason",
        _ => return None,
    };
    let permission = match refusal {
        Some(refusal) => refusal.permission,
        None => attempts
            .operations
            .first()
            .map(|(_, permission)| *permission),
    };
    let (subject, introduction, remedy) = match call {
        Call::Operation(pod, _) => {
            (pod.into(), "Mesos refuses to", mesos_remedy(permission))
        }
        Call::Decline | Call::TearDown => {
            (Subject::Service, "Mesos refuses to", mesos_remedy(None))
        }
        Call::Snapshot => (
            Subject::Service,
            "the upgrade fails to",
            Remedy::command("Check the backup store with", Action::CreateBackup),
        ),
        Call::ChangeMembership
        | Call::DisarmAlarm
        | Call::Downgrade
        | Call::SwitchAuthentication => {
            (Subject::Service, "etcd refuses to", etcd_remedy(model))
        }
    };
    let cause = format!("{introduction} {}: {reason}", attempts.purpose);
    Some(Condition::new(Code::OperationRefused, subject, cause).with_remedies([remedy]))
}

pub(super) fn mesos_remedy(permission: Option<&str>) -> Remedy {
    let check = permission.map_or_else(
        || "Read".to_owned(),
        |permission| format!("Check that the service's principal has the Mesos permission {permission}, and read"),
    );
    Remedy::manual(format!(
        "{check} the Mesos master's log. The scheduler keeps trying"
    ))
}

pub(super) fn etcd_remedy(model: &Model) -> Remedy {
    let mut pods = model.pods();
    match pods.find(|pod| quorum::leads(model, &model.state, *pod)) {
        Some(leader) => Remedy::command(
            "Check that all members reach each other, and read the leader's log with",
            Action::logs(leader),
        ),
        None => Remedy::manual("Bring back a majority of the members"),
    }
}
