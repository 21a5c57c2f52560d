//! The operations of an ACCEPT, and what becomes of them.

use etcd_launch::SlotName;
use etcd_planner::model::effect;
use etcd_planner::model::event::{OperationStatus, OperationVerdict};
use etcd_planner::model::offer::{Bundle, Megabytes, OperationId};
use etcd_planner::model::state::Placement;
use mesos_v1::v1;
use mesos_v1::v1::offer::Operation;

use super::reservations::Reserver;

/// Ends the name of an operation that a resource provider is asked for, where
/// the agent itself is asked for the same.
const OF_PROVIDER: &str = "__of_provider";

/// Whether an agent tells what becomes of operations: only then may they have
/// names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feedback {
    /// It does.
    Available,
    /// It does not, or that is not known: the next offers show what became of
    /// an operation.
    Unavailable,
}

/// An operation as Mesos wants it. None for a launch, which is a task.
pub(crate) fn messages(
    reserver: &Reserver,
    pod: SlotName,
    operation: &effect::OfferOperation,
    feedback: Feedback,
) -> Vec<Operation> {
    use effect::OfferOperation as O;
    match operation {
        O::Reserve(placement) => {
            let resources = reserver.reserved(pod, placement);
            let id = placement.reserve_operation();
            named(resources, Operation::reserve, &id, feedback)
        }
        O::CreateVolume(placement) => {
            let volume = reserver.volume(pod, placement);
            let id = placement.create_operation();
            named(vec![volume], Operation::create, &id, feedback)
        }
        O::ReserveMore {
            id,
            placement,
            amount,
        } => {
            let resources = reserver.amounts(pod, placement, amount);
            named(resources, Operation::reserve, id, feedback)
        }
        O::UnreserveSurplus {
            id,
            placement,
            amount,
        } => {
            let resources = reserver.amounts(pod, placement, amount);
            named(resources, Operation::unreserve, id, feedback)
        }
        O::ResizeVolume { id, placement, to } => {
            let operation = resize_volume(reserver, pod, placement, *to);
            vec![with_id(operation, id.0.clone(), feedback)]
        }
        O::Launch(_) => Vec::new(),
    }
}

fn resize_volume(
    reserver: &Reserver,
    pod: SlotName,
    placement: &Placement,
    to: Megabytes,
) -> Operation {
    let volume = reserver.volume(pod, placement);
    let size = placement.needs.volume;
    if to > size {
        let addition = placement.of_volumes_disk(Megabytes(to.0 - size.0));
        let mut addition = reserver.amounts(pod, placement, &addition);
        Operation::grow_volume(volume, addition.remove(0))
    } else {
        Operation::shrink_volume(volume, (size.0 - to.0) as f64)
    }
}

/// The operations that give a place back: its volume, and what else of it is shown.
pub(crate) fn release(
    reserver: &Reserver,
    pod: SlotName,
    placement: &Placement,
    (has_volume, shown): (bool, &Bundle),
    feedback: Feedback,
) -> Vec<Operation> {
    let mut operations = Vec::new();
    if has_volume {
        let id = placement.destroy_operation();
        let volume = reserver.volume(pod, placement);
        operations.extend(named(vec![volume], Operation::destroy, &id, feedback));
    }
    let id = placement.unreserve_operation();
    // Of a volume that was never made, its share of the disk is shown.
    let resources = if has_volume {
        reserver.with_volume(pod, placement, shown)
    } else {
        reserver.amounts(pod, placement, shown)
    };
    operations.extend(named(resources, Operation::unreserve, &id, feedback));
    operations
}

/// Mesos takes no operation on resources of an agent and of a provider of disks
/// together: one for each.
fn named(
    resources: Vec<v1::Resource>,
    operation: fn(Vec<v1::Resource>) -> Operation,
    id: &OperationId,
    feedback: Feedback,
) -> Vec<Operation> {
    let (of_agent, of_provider): (Vec<_>, Vec<_>) = resources
        .into_iter()
        .partition(|resource| resource.provider_id.is_none());
    [
        (of_agent, id.0.clone()),
        (of_provider, format!("{id}{OF_PROVIDER}")),
    ]
    .into_iter()
    .filter(|(resources, _)| !resources.is_empty())
    .map(|(resources, id)| with_id(operation(resources), id, feedback))
    .collect()
}

fn with_id(operation: Operation, value: String, feedback: Feedback) -> Operation {
    match feedback {
        Feedback::Available => operation.with_id(v1::OperationId { value }),
        Feedback::Unavailable => operation,
    }
}

/// Translates a status; none for one of an operation that has no name, or in
/// a state that this release does not know.
pub(crate) fn status(status: &v1::OperationStatus) -> Option<OperationStatus> {
    let state = v1::OperationState::try_from(status.state).ok()?;
    let id = &status.operation_id.as_ref()?.value;
    Some(OperationStatus {
        id: OperationId(id.strip_suffix(OF_PROVIDER).unwrap_or(id).to_owned()),
        verdict: verdict(state),
        words: words(status, state),
    })
}

fn verdict(state: v1::OperationState) -> OperationVerdict {
    use v1::OperationState as S;
    match state {
        S::OperationFinished => OperationVerdict::Done,
        S::OperationFailed
        | S::OperationError
        | S::OperationDropped
        | S::OperationGoneByOperator => OperationVerdict::Failed,
        S::OperationUnsupported
        | S::OperationPending
        | S::OperationUnreachable
        | S::OperationRecovering
        // Asked about an operation whose end was acknowledged long ago, the
        // master says the same as about one that never reached it.
        | S::OperationUnknown => OperationVerdict::Open,
    }
}

/// `OPERATION_ERROR: the master's words`.
fn words(status: &v1::OperationStatus, state: v1::OperationState) -> String {
    let name = state.as_str_name();
    // A refusal ends with all its resources as JSON.
    let message = status
        .message
        .as_deref()
        .and_then(|message| message.split("{\"").next());
    match message.map(str::trim_end) {
        None | Some("") => name.to_owned(),
        Some(message) => format!("{name}: {message}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts() {
        use v1::OperationState as S;
        let check = |state: S, id: &str, message: &str, expected: &str| {
            let message = v1::OperationStatus {
                operation_id: Some(v1::OperationId { value: id.into() }),
                state: state.into(),
                message: Some(message.into()),
                ..Default::default()
            };
            let status = status(&message).unwrap();
            let found = format!("{}: {:?}, {}", status.id, status.verdict, status.words);
            assert_eq!(found, expected);
        };
        check(
            S::OperationFinished,
            "reserve__1",
            "",
            "reserve__1: Done, OPERATION_FINISHED",
        );
        check(
            S::OperationFailed,
            "create__1__of_provider",
            "no space",
            "create__1: Failed, OPERATION_FAILED: no space",
        );
        check(S::OperationError, "r", "", "r: Failed, OPERATION_ERROR");
        check(S::OperationDropped, "r", "", "r: Failed, OPERATION_DROPPED");
        check(
            S::OperationGoneByOperator,
            "r",
            "",
            "r: Failed, OPERATION_GONE_BY_OPERATOR",
        );
        for state in [
            S::OperationUnsupported,
            S::OperationPending,
            S::OperationUnreachable,
            S::OperationRecovering,
            S::OperationUnknown,
        ] {
            check(state, "r", "", &format!("r: Open, {}", state.as_str_name()));
        }
    }

    #[test]
    fn what_cannot_be_told() {
        let nameless = v1::OperationStatus {
            state: v1::OperationState::OperationFailed.into(),
            ..Default::default()
        };
        assert_eq!(status(&nameless), None);
        let unknown = v1::OperationStatus {
            operation_id: Some(v1::OperationId { value: "r".into() }),
            state: 77,
            ..Default::default()
        };
        assert_eq!(status(&unknown), None);
    }
}
