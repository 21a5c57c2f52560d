//! Faults that need an operator although the members may all answer.

use crate::changes::replace;
use crate::health::{links, tolerance};
use crate::model::Model;
use crate::model::record::{Cluster, HowToReplace, NewPlace};
use crate::words::WaitingReason;

pub(super) fn most_urgent(model: &Model) -> Option<WaitingReason> {
    if !matches!(
        model.record.cluster,
        Cluster::Forming(_) | Cluster::Formed(_)
    ) {
        return None;
    }
    unmanaged_member(model)
        .or_else(|| links::advice(model).map(|advice| waits!(peer_link_down, "{advice}")))
        .or_else(|| deleted_data(model))
}

fn unmanaged_member(model: &Model) -> Option<WaitingReason> {
    let mut members = model.record.unmanaged.iter();
    let member = members.find(|member| !tolerance::is_connected(model, member))?;
    let effect = if member.is_voter {
        "counts for the quorum"
    } else {
        "blocks other additions"
    };
    Some(waits!(
        unmanaged_member,
        "{member} was added manually, is down, and {effect}. Start it, or run `etcdctl member remove {}`",
        member.member_id
    ))
}

fn deleted_data(model: &Model) -> Option<WaitingReason> {
    let mut pods = model.record.seats.names();
    let pod = pods.find(|pod| links::is_data_deleted(model, *pod))?;
    let validate = |place| {
        replace::judge(
            model,
            pod,
            HowToReplace {
                place,
                force: false,
            },
        )
    };
    let advice = match (validate(NewPlace::InPlace), validate(NewPlace::Any)) {
        _ if pod.is_leaving() || model.record.seats[pod].is_to_be_replaced() => {
            String::new()
        }
        (Ok(_), _) => {
            format!(". Run `pod reset {pod}` while its data can still be copied")
        }
        (_, Ok(_)) => {
            format!(". Run `pod replace {pod}` while its data can still be copied")
        }
        (_, Err(refusal)) => {
            format!(". Run `backup create` now. {pod} cannot be replaced yet: {refusal}")
        }
    };
    Some(waits!(
        data_deleted,
        "{pod} runs on deleted data files, and would not survive a restart{advice}"
    ))
}
