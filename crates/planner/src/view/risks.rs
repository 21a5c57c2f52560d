//! Faults that need an operator although the members may all answer.

use etcd_conditions::{Action, Code, Condition, Pod, Remedy, Subject};
use etcd_launch::SlotName;

use crate::changes::replacement;
use crate::health::{links, quorum, tolerance};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::state::{
    MembersPhase, NewPlace, ReplaceCause, ReplaceOptions, UnmanagedMember,
};

/// All that hold, the most urgent first.
pub(crate) fn conditions(model: &Assessment<'_>) -> Vec<Condition> {
    let state = &model.state;
    if !matches!(
        state.cluster().phase(),
        MembersPhase::Forming | MembersPhase::Formed
    ) {
        return Vec::new();
    }
    let unmanaged = state.unmanaged().iter().filter(|member| {
        !tolerance::is_linked(model, member) && !is_for_paused_pod(model, member)
    });
    let deleted = state
        .slots()
        .names()
        .filter(|pod| links::is_data_deleted(model, *pod));
    unmanaged
        .map(unmanaged_member)
        .chain(links::conditions(model))
        .chain(deleted.map(|pod| deleted_data(model, pod)))
        .collect()
}

/// A learner of the manual repair. It becomes the pod's member with the next member list.
fn is_for_paused_pod(model: &Model, member: &UnmanagedMember) -> bool {
    let paused = model
        .state
        .slots()
        .values()
        .filter(|slot| slot.paused().is_some());
    let mut places = paused.filter_map(|slot| slot.placement());
    !member.is_voter
        && places.any(|place| {
            let authority = format!("//{}:{}", place.address, place.needs.peer_port);
            member.peer_urls.iter().any(|url| url.ends_with(&authority))
        })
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
    .with([Remedy::command(
        format!("Start member {member_id}, or run"),
        Action::RemoveMember { member_id },
    )])
}

fn deleted_data(model: &Assessment<'_>, pod: SlotName) -> Condition {
    let cause =
        format!("{pod} runs on deleted data files, and would not survive a restart");
    let condition = Condition::new(Code::DataDeleted, pod, cause);
    // The data has gone with a process that has ended.
    let answers = model.responds(pod);
    if !answers || pod.is_leaving() || model.state.slots()[pod].is_to_be_replaced() {
        return condition;
    }
    let validate = |place| {
        replacement::validate(
            model,
            pod,
            ReplaceOptions {
                place,
                force: false,
            },
            ReplaceCause::Operator,
        )
    };
    let copy = |action: Action| {
        Remedy::new(
            format!("Run {action} while its data can still be copied"),
            [action],
        )
    };
    let remedy = match (validate(NewPlace::InPlace), validate(NewPlace::Any)) {
        (Ok(_), _) => copy(Action::ResetPod { pod: Pod(pod) }),
        (_, Ok(_)) => copy(Action::replace(pod)),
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
    condition.with([remedy])
}
