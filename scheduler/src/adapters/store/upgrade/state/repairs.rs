//! Repairs an old state before its conversion: adds the fields that the first releases did not
//! store, and corrects values that they could store wrongly.

use etcd_launch::{MemberId, SupersededIdentity, TlsStage};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Targets;
use super::format4::{Cluster, Duty, Enrolled, LEAVING, Membership, Record, Seat};

pub(super) fn apply(
    record: &mut Record,
    targets: &Targets,
    role: Option<&str>,
) -> serde_json::Result<()> {
    for (number, seat) in &mut record.pods {
        convert_format_1(seat, *number >= LEAVING)?;
        add_launch_config(seat, targets)?;
    }
    add_roles_and_networks(record, targets, role);
    reinstate_members(record, targets)
}

/// Fills in the role and the network of each reservation that lacks them. The first releases stored
/// neither, since neither could be changed, so the values of the current target apply.
fn add_roles_and_networks(record: &mut Record, targets: &Targets, role: Option<&str>) {
    let Some(target) = targets.get(&record.target) else {
        return;
    };
    let in_use = record
        .pods
        .values_mut()
        .filter_map(|seat| seat.placement.as_mut());
    let former = record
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

fn convert_format_1(seat: &mut Seat, is_leaving: bool) -> serde_json::Result<()> {
    if let Membership::Lost { may_return, .. } = &mut seat.membership
        && may_return.is_none()
    {
        *may_return = seat.may_return.take();
    }
    if seat.duty != Duty::Serve {
        return Ok(());
    }
    let since = seat.leaving_since.unwrap_or_default();
    let mut request = seat.replace.take();
    if is_leaving && request.is_none() {
        let how = json!({"place": "Any", "force": false});
        request = serde_json::from_value(
            json!({"since": since, "how": how, "cause": "Operator"}),
        )?;
    }
    seat.duty = match (request, seat.exchange_asked.take()) {
        (Some(request), _) if is_leaving && seat.stays => Duty::Stay(request),
        (Some(request), _) if is_leaving => Duty::HandOver(request, since),
        (request, Some(method)) => Duty::Leave(method, request),
        (Some(request), None) => Duty::Replace(request),
        (None, None) => seat.not_replaced.take().map_or(Duty::Serve, Duty::ServeOn),
    };
    Ok(())
}

/// Derives a missing launch configuration from the target that the member was launched with.
/// Without one, the member would be restarted although nothing has changed.
fn add_launch_config(seat: &mut Seat, targets: &Targets) -> serde_json::Result<()> {
    let launched_with = seat
        .launch
        .as_ref()
        .and_then(|launch| launch.get("target")?.as_str());
    if seat.recipe.is_none()
        && let Some(target) = launched_with.and_then(|id| targets.get(id))
    {
        seat.recipe = serde_json::from_value(json!(target.launch_config(target.tls)))?;
    }
    Ok(())
}

/// Restores the membership of all members if the state of a formed cluster has no voter. Releases
/// before 1.5.0 could drop all members after receiving the member list of a different etcd.
///
/// etcd never removes its last voter, so such a state must be wrong. The members start again with
/// their own data, as after a power failure. A member that really was removed can neither vote nor
/// become leader, and the cluster's member list then shows its removal.
fn reinstate_members(record: &mut Record, targets: &Targets) -> serde_json::Result<()> {
    let has_voter = record.pods.values().any(|seat| {
        matches!(
            seat.membership,
            Membership::Founder(_) | Membership::Voter(_) | Membership::Lost { .. }
        )
    });
    let Cluster::Formed(cluster) = &record.cluster else {
        return Ok(());
    };
    if has_voter {
        return Ok(());
    }
    let tls_of_target = targets.get(&record.target).map(|target| target.tls);
    for seat in record.pods.values_mut() {
        // `reached` is recorded only for voters, so it identifies a former voter.
        let voter_id = seat.reached.as_ref().map(|reached| reached.member_id);
        let launched_id = match seat
            .launch
            .as_ref()
            .and_then(|launch| launch.get("member_id"))
        {
            Some(id) => Option::<MemberId>::deserialize(id)?,
            None => None,
        };
        let tls = match seat.recipe.as_ref().and_then(|recipe| recipe.get("scheme")) {
            Some(tls) => Some(TlsStage::deserialize(tls)?),
            None => tls_of_target,
        };
        let (Some(member_id), Some(tls), Some(placement), Membership::Absent) = (
            launched_id.or(voter_id),
            tls,
            &seat.placement,
            &seat.membership,
        ) else {
            continue;
        };
        let identity = SupersededIdentity {
            cluster_id: cluster.cluster_id,
            member_id,
        };
        if !seat.superseded.remove(&identity) {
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
        seat.membership = if is_voter {
            Membership::Voter(enrolled)
        } else {
            Membership::Learner(enrolled)
        };
        record.unchanged.remove("unmanaged");
    }
    Ok(())
}
