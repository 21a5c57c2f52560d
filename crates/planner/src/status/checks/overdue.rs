//! Reports waits that have passed their deadlines. An overdue wait is only reported, and never
//! aborted.

use etcd_conditions::{Action, Code, Condition, Remedy, Report, Subject};

use super::{refusals, role};
use crate::model::assessment::Assessment;
use crate::model::state::Slot;
use crate::status::input::Input;

/// Whether the fault's remedy neither helps a member to start nor ends a wait. Such a fault must
/// not suppress advice that does.
pub(crate) fn is_side_issue(condition: &Condition) -> bool {
    matches!(
        condition.code,
        Code::SlowDisk | Code::TaskCrashed | Code::StateDeleted | Code::SchedulerStalled
    )
}

/// Returns a condition for each overdue wait. A subject is skipped if one of its faults in
/// `other_conditions` already has an actionable remedy, unless the subject is a pod that is being
/// replaced.
pub(crate) fn conditions(
    input: &Input<'_>,
    other_conditions: &[Condition],
) -> Vec<Condition> {
    let model = input.model;
    let has_next_step = |subject: &Subject| {
        let mut faults = other_conditions
            .iter()
            .filter(|fault| fault.is_fault() && !is_side_issue(fault));
        faults.any(|fault| fault.subject == *subject && fault.has_next_step())
    };
    // If a restore has no data source for the next cluster, all pods wait for the operator, so none
    // is overdue.
    if model.state.lifecycle().lacks_source() {
        return Vec::new();
    }
    let waits = model.waits.iter();
    waits
        .filter_map(|(subject, wait)| {
            let overdue = wait.overdue.as_ref()?;
            let slot = match subject {
                Subject::Pod(pod) => model.state.slots().get(pod.0),
                _ => None,
            };
            let is_replaced = slot.is_some_and(Slot::is_to_be_replaced);
            if has_next_step(subject) && !is_replaced {
                return None;
            }
            let cause = format!(
                "no progress for over {} s: {}",
                overdue.deadline.as_secs(),
                overdue.cause
            );
            let wait_condition = other_conditions.iter().find(|wait| {
                (wait.code, &wait.subject) == (overdue.code, subject)
                    && wait.needs_operator()
            });
            let remedies = wait_condition.map_or_else(
                || vec![remedy(model, subject, overdue.code)],
                |wait| wait.remedies.clone(),
            );
            let overdue = Condition::new(Code::Overdue, subject.clone(), cause)
                .with_remedies(remedies);
            Some(role::with_quota(input, overdue))
        })
        .collect()
}

fn remedy(model: &Assessment<'_>, subject: &Subject, code: Code) -> Remedy {
    let pod = match subject {
        Subject::Pod(pod) => Some(*pod),
        _ => None,
    };
    let host = pod.and_then(|pod| model.state.slots().get(pod.0)?.hostname());
    let offers = Action::Show {
        report: Report::Offers,
    };
    match (code, pod.zip(host)) {
        (
            Code::NoOffer
            | Code::NoSuitableOffer
            | Code::CollectingOffers
            | Code::LookingElsewhere,
            _,
        ) => Remedy::new(
            format!(
                "Read {offers}. Add an agent, or check the role's quota and whether another framework holds the offers"
            ),
            [offers, Action::AddAgent],
        ),
        (
            Code::OwnResourcesNotOffered
            | Code::PlacementUnconfirmed
            | Code::Growing
            | Code::RoomUnknown
            | Code::ResizingVolume,
            Some((_, host)),
        ) => Remedy::new(
            format!(
                "Check that agent {host} is active in Mesos and that no other framework holds its offers, and read {offers}"
            ),
            [offers],
        ),
        (
            Code::Reconciling | Code::Stopping | Code::AbandoningBirth,
            Some((pod, host)),
        ) => Remedy::manual(format!(
            "Check the Mesos agent and the disk on {host}, and the processes of {pod} there"
        )),
        (Code::Retrying | Code::Uninstalling, _) => refusals::mesos_remedy(None),
        (Code::StopWouldCostQuorum | Code::RemovalBlocked | Code::OthersNotWell, _) => {
            let missing = model.state.slots().iter().find(|(other, slot)| {
                Some(*other) != pod.map(|pod| pod.0)
                    && (slot.is_stop_requested() || !model.status(*other).is_serving())
            });
            let missing = missing
                .map_or("the member that is named".to_owned(), |(other, _)| {
                    other.to_string()
                });
            Remedy::manual(format!(
                "Repair or replace {missing} first. The request then continues"
            ))
        }
        (Code::SwitchingAuth, _)
            if let Some(pod) =
                model.pods().find(|pod| !model.status(*pod).is_serving()) =>
        {
            Remedy::manual(format!(
                "Resume, repair or replace {pod} first. Authentication is enabled once all members serve"
            ))
        }
        (
            Code::MembershipUnsettled
            | Code::RemovingLostMember
            | Code::MovingLeader
            | Code::SwitchingAuth,
            _,
        ) => refusals::etcd_remedy(model),
        (
            Code::PreparingRestore | Code::SavingReplacedData | Code::BeforeAnotherEtcd,
            _,
        ) => Remedy::manual(
            "Check the backup store, and that the agents reach the scheduler. The scheduler's log has the details",
        ),
        (_, Some((pod, host))) => {
            let logs = [true, false].map(|executor| Action::ShowLogs { pod, executor });
            Remedy::new(
                format!(
                    "Read {} and {}, and check the disk and the network of agent {host}",
                    logs[0], logs[1]
                ),
                logs,
            )
        }
        _ => Remedy::manual("Read `events` and the scheduler's log"),
    }
}
