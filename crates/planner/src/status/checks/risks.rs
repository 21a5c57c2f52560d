//! Checks for faults that need an operator even though all members may be responding.

use etcd_conditions::{Action, Code, Condition, Pod, Remedy, Subject};
use etcd_launch::SlotName;

use crate::changes::corruption::{self, Difference};
use crate::changes::replacement;
use crate::health::{links, quorum, risks};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::state::{
    ReplaceCause, ReplaceLocation, ReplaceOptions, UnmanagedMember,
};
use crate::status::remedies::hosts;

pub(super) fn conditions(model: &Assessment<'_>) -> Vec<Condition> {
    if !risks::is_forming_or_formed(model) {
        return Vec::new();
    }
    risks::disconnected_unmanaged_members(model)
        .map(unmanaged_member)
        .chain(failed_links(model))
        .chain(risks::pods_with_deleted_data(model).map(|pod| deleted_data(model, pod)))
        .collect()
}

/// Reports inconsistent data among the members, as detected by etcd's CORRUPT alarm or by the
/// scheduler's own comparison of hashes.
pub(super) fn inconsistent_data(model: &Model) -> Vec<Condition> {
    let mut conditions = Vec::from_iter(corruption::difference(model).map(data_differs));
    if !corruption::corrupt_members(model).is_empty() {
        let cause = "etcd has raised the alarm CORRUPT, and refuses writes";
        conditions.push(Condition::of_service(Code::CorruptAlarm, cause));
    }
    conditions
}

fn data_differs(difference: Difference) -> Condition {
    let names = |pods: &[SlotName]| {
        let names: Vec<String> = pods.iter().map(SlotName::to_string).collect();
        names.join(" and ")
    };
    let (cause, remedy) = match difference {
        Difference::UnknownMember => (
            "etcd cannot say which member's data is wrong".to_owned(),
            None,
        ),
        Difference::Minority {
            minority,
            majority,
            revision,
        } => (
            format!(
                "the data of {} differs from that of {} at revision {revision}",
                names(&minority),
                names(&majority)
            ),
            minority.first().map(|pod| {
                Remedy::command("Reset it:", Action::ResetPod { pod: Pod(*pod) })
            }),
        ),
        Difference::NoMajority { revision } => (
            format!(
                "the members' data differs at revision {revision}, and no majority agrees"
            ),
            Some(Remedy::manual(
                "Stop writing, and decide whose data is right",
            )),
        ),
    };
    Condition::of_service(Code::DataDiffers, cause).with_remedies(remedy)
}

/// Returns one condition for each pod whose peer port cannot be reached, describing the first link
/// to it that fails.
pub(super) fn failed_links(model: &Assessment<'_>) -> Vec<Condition> {
    let mut conditions: Vec<Condition> = Vec::new();
    for link in links::failed_links(model) {
        let (from, to) = (link.from, link.to);
        let placement = |pod| model.placement(pod);
        let (Some(source), Some(target)) = (placement(from), placement(to)) else {
            continue;
        };
        if conditions.iter().any(|known| known.pod() == Some(to)) {
            continue;
        }
        let text = format!(
            "Allow connections from agent {} to port {} of agent {}",
            source.hostname, target.needs.peer_port, target.hostname
        );
        let open = Action::OpenPeerPort {
            from: source.hostname.0.clone(),
            to: target.hostname.0.clone(),
        };
        // Also advise a restart if either member may hang, because a hanging member's report of its
        // links is outdated.
        let restart = hosts::restart_remedy(model, [from, to].into_iter());
        conditions.push(
            Condition::new(Code::PeerLinkDown, to, link.to_string())
                .with_remedies([Remedy::new(text, [open])])
                .with_remedies(restart),
        );
    }
    conditions
}

fn unmanaged_member(member: &UnmanagedMember) -> Condition {
    let effect = if member.is_voter {
        "counts for the quorum"
    } else {
        "blocks other additions"
    };
    let member_id = member.member_id.to_string();
    let cause = format!("{member} was added manually, is down, and {effect}");
    Condition::new(
        Code::UnmanagedMember,
        Subject::Member(member_id.clone()),
        cause,
    )
    .with_remedies([Remedy::command(
        format!("Start member {member_id}, or run"),
        Action::RemoveMember { member_id },
    )])
}

fn deleted_data(model: &Assessment<'_>, pod: SlotName) -> Condition {
    let cause =
        format!("{pod} runs on deleted data files, and would not survive a restart");
    let condition = Condition::new(Code::DataDeleted, pod, cause);
    // If etcd has exited, the deleted files are gone with it, and there is nothing left to copy.
    let responds = model.responds(pod);
    if !responds || pod.is_leaving() || model.state.slots()[pod].is_to_be_replaced() {
        return condition;
    }
    let validate = |location| {
        replacement::validate(
            model,
            pod,
            ReplaceOptions {
                place: location,
                force: false,
            },
            ReplaceCause::Operator,
        )
    };
    let copy_remedy = |action: Action| {
        Remedy::new(
            format!("Run {action} while its data can still be copied"),
            [action],
        )
    };
    let remedy = match (
        validate(ReplaceLocation::InPlace),
        validate(ReplaceLocation::Any),
    ) {
        (Ok(_), _) => copy_remedy(Action::ResetPod { pod: Pod(pod) }),
        (_, Ok(_)) => copy_remedy(Action::replace(pod)),
        (_, Err(refusal)) => {
            let (backup, is_alone) =
                (Action::CreateBackup, quorum::voters(&model.state) == [pod]);
            Remedy::new(
                format!("Run {backup} now. {pod} cannot be replaced yet: {refusal}"),
                [backup]
                    .into_iter()
                    .chain(is_alone.then_some(Action::AddAgent)),
            )
        }
    };
    condition.with_remedies([remedy])
}
