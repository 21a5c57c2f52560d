//! Informational conditions about members, which block no work.

use etcd_conditions::{Action, Code, Condition, Pod, Remedy, Subject};

use super::replaced_data;
use crate::health::quorum;
use crate::model::Model;
use crate::model::state::Slot;
use crate::placement::placing;

pub(super) fn conditions(model: &Model) -> Vec<Condition> {
    let mut notes: Vec<Condition> =
        replaced_data::unsaved_data_conditions(model).collect();
    notes.extend(model.state.unmanaged_members().iter().map(|member| {
        let cause =
            format!("The cluster has {member}, which the scheduler does not manage");
        Condition::new(
            Code::MemberNote,
            Subject::Member(member.member_id.to_string()),
            cause,
        )
    }));
    for (name, slot) in model.state.slots().iter() {
        notes.extend(lost_zone(model, slot));
        let Some(placement) = slot.placement() else {
            continue;
        };
        if let Some(launch) = slot.running().filter(|it| it.lent_mem.0 > 0) {
            let (lent, host) = (launch.lent_mem, &placement.hostname);
            let cause =
                format!("{name} got {lent} more memory from agent {host} for this start");
            let restart = Remedy::command(
                "To release it, run",
                Action::RestartPod { pod: Pod(name) },
            );
            notes.push(
                Condition::new(Code::MemberNote, name, cause).with_remedies([restart]),
            );
        }
        if let Some(member) = slot.membership().enrolled()
            && slot.has_moved()
        {
            let (address, url) = (&placement.address, &member.peer_url);
            let cause = format!(
                "The host of {name} has moved to {address}. Other members still call it at {url}"
            );
            notes.push(Condition::new(Code::MemberNote, name, cause));
        }
    }
    notes
}

/// Reports a pod that is down together with its whole zone, and what prevents it from moving to
/// another zone.
fn lost_zone(model: &Model, slot: &Slot) -> Option<Condition> {
    let (name, state, target) = (slot.name(), &model.state, &model.target);
    let last_volume = state
        .left_volumes()
        .iter()
        .rfind(|old| old.pod().slot() == name);
    let domain = slot
        .placement()
        .or(last_volume.map(|old| old.placement()))?
        .domain
        .as_ref()?;
    let mut agents = model.observed.agents.as_ref()?.values();
    if model.responds(name) || agents.any(|agent| agent.domain.as_ref() == Some(domain)) {
        return None;
    }
    let (outlook, remedy) = if quorum::may_stop(model, state, name).is_err() {
        (
            format!("{name} cannot move without a quorum"),
            Some(Remedy::manual("Bring back the zone")),
        )
    } else if !placing::may_be_elsewhere(model, state, name, true) {
        (
            format!(
                "node.placement_constraint {} allows {name} on no other agent",
                target.placement
            ),
            Some(Remedy::new(
                "Bring back the zone, add an agent, or change that option",
                [Action::AddAgent],
            )),
        )
    } else if slot.placement().is_some() && target.replace_after_ms.is_none() {
        let replace = Action::replace(name);
        (
            format!("{name} waits for it, since service.replace_after is not set"),
            Some(Remedy::command("To move the pod, run", replace)),
        )
    } else {
        (format!("{name} will move to another zone"), None)
    };
    let cause = format!(
        "Zone {} is lost: Mesos lists no agent there. {outlook}",
        domain.zone
    );
    Some(Condition::new(Code::ZoneLost, name, cause).with_remedies(remedy))
}
