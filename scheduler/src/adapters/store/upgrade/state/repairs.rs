//! Repairs an old state before its conversion: adds the fields that the first releases did not
//! store, and corrects values that they could store wrongly.

use etcd_launch::{MemberId, SupersededIdentity, TlsStage};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Targets;
use super::format4::{
    Cluster, Enrolled, LEAVING_KEY_OFFSET, Membership, OldReplacement, OldSlot, OldState,
};

pub(super) fn apply(
    old_state: &mut OldState,
    targets: &Targets,
    role: Option<&str>,
) -> serde_json::Result<()> {
    for (number, old_slot) in &mut old_state.pods {
        convert_format_1(old_slot, *number >= LEAVING_KEY_OFFSET)?;
        add_launch_config(old_slot, targets)?;
    }
    add_roles_and_networks(old_state, targets, role);
    reinstate_members(old_state, targets)
}

/// Fills in the role and the network of each reservation that lacks them. The first releases stored
/// neither, since neither could be changed, so the values of the current target apply.
fn add_roles_and_networks(
    old_state: &mut OldState,
    targets: &Targets,
    role: Option<&str>,
) {
    let Some(target) = targets.get(&old_state.target) else {
        return;
    };
    let in_use = old_state
        .pods
        .values_mut()
        .filter_map(|old_slot| old_slot.placement.as_mut());
    let former = old_state
        .abandoned
        .iter_mut()
        .map(|former| &mut former.placement);
    for placement in in_use.chain(former) {
        for (key, default) in [("role", json!(role)), ("network", json!(target.network))]
        {
            if placement.get(key).is_none_or(Value::is_null) {
                placement.insert(key.to_owned(), default);
            }
        }
    }
}

fn convert_format_1(old_slot: &mut OldSlot, is_leaving: bool) -> serde_json::Result<()> {
    if let Membership::Lost { may_return, .. } = &mut old_slot.membership
        && may_return.is_none()
    {
        *may_return = old_slot.may_return.take();
    }
    if old_slot.duty != OldReplacement::Serve {
        return Ok(());
    }
    let since = old_slot.leaving_since.unwrap_or_default();
    let mut request = old_slot.replace.take();
    if is_leaving && request.is_none() {
        let how = json!({"place": "Any", "force": false});
        request = serde_json::from_value(
            json!({"since": since, "how": how, "cause": "Operator"}),
        )?;
    }
    old_slot.duty = match (request, old_slot.exchange_asked.take()) {
        (Some(request), _) if is_leaving && old_slot.stays => {
            OldReplacement::Stay(request)
        }
        (Some(request), _) if is_leaving => OldReplacement::HandOver(request, since),
        (request, Some(method)) => OldReplacement::Leave(method, request),
        (Some(request), None) => OldReplacement::Replace(request),
        (None, None) => old_slot
            .not_replaced
            .take()
            .map_or(OldReplacement::Serve, OldReplacement::ServeOn),
    };
    Ok(())
}

/// Derives a missing launch configuration from the target that the member was launched with.
/// Without one, the member would be restarted although nothing has changed.
fn add_launch_config(
    old_slot: &mut OldSlot,
    targets: &Targets,
) -> serde_json::Result<()> {
    let launched_with = old_slot
        .launch
        .as_ref()
        .and_then(|launch| launch.get("target")?.as_str());
    if old_slot.recipe.is_none()
        && let Some(target) = launched_with.and_then(|id| targets.get(id))
    {
        old_slot.recipe =
            serde_json::from_value(json!(target.launch_config(target.tls)))?;
    }
    Ok(())
}

/// Restores the membership of all members if the state of a formed cluster has no voter. Releases
/// before 1.5.0 could drop all members after receiving the member list of a different etcd.
///
/// etcd never removes its last voter, so such a state must be wrong. The members start again with
/// their own data, as after a power failure. A member that really was removed can neither vote nor
/// become leader, and the cluster's member list then shows its removal.
fn reinstate_members(
    old_state: &mut OldState,
    targets: &Targets,
) -> serde_json::Result<()> {
    let has_voter = old_state.pods.values().any(|old_slot| {
        matches!(
            old_slot.membership,
            Membership::Founder(_) | Membership::Voter(_) | Membership::Lost { .. }
        )
    });
    let Cluster::Formed(cluster) = &old_state.cluster else {
        return Ok(());
    };
    if has_voter {
        return Ok(());
    }
    let tls_of_target = targets.get(&old_state.target).map(|target| target.tls);
    for old_slot in old_state.pods.values_mut() {
        // `reached` is recorded only for voters, so it identifies a former voter.
        let voter_id = old_slot.reached.as_ref().map(|reached| reached.member_id);
        let launched_id = match old_slot
            .launch
            .as_ref()
            .and_then(|launch| launch.get("member_id"))
        {
            Some(id) => Option::<MemberId>::deserialize(id)?,
            None => None,
        };
        let tls = match old_slot
            .recipe
            .as_ref()
            .and_then(|recipe| recipe.get("scheme"))
        {
            Some(tls) => Some(TlsStage::deserialize(tls)?),
            None => tls_of_target,
        };
        let (Some(member_id), Some(tls), Some(placement), Membership::Absent) = (
            launched_id.or(voter_id),
            tls,
            &old_slot.placement,
            &old_slot.membership,
        ) else {
            continue;
        };
        let identity = SupersededIdentity {
            cluster_id: cluster.cluster_id,
            member_id,
        };
        if !old_slot.superseded.remove(&identity) {
            continue;
        }
        let placement = json!(placement);
        let address = String::deserialize(&placement["address"])?;
        let port = u16::deserialize(&placement["needs"]["peer_port"])?;
        let is_voter = voter_id == Some(member_id);
        let enrolled = Enrolled {
            member_id,
            peer_url: format!("{}://{address}:{port}", tls.peer_scheme()),
            launched: true,
            started: is_voter,
        };
        old_slot.membership = if is_voter {
            Membership::Voter(enrolled)
        } else {
            Membership::Learner(enrolled)
        };
        old_state.unchanged.remove("unmanaged");
    }
    Ok(())
}
