//! Faults that need an operator although the members may all answer.

use etcd_launch::SlotName;

use super::{links, tolerance};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::state::{MembersPhase, UnmanagedMember};
use crate::waiting::ServiceFault;

/// The most urgent of these faults.
pub(crate) fn first(model: &Assessment<'_>) -> Option<ServiceFault> {
    if !has_members(model) {
        None
    } else if unmanaged_down(model).next().is_some() {
        Some(ServiceFault::UnmanagedMemberDown)
    } else if links::failed(model).next().is_some() {
        Some(ServiceFault::PeerLinkDown)
    } else if on_deleted_files(model).next().is_some() {
        Some(ServiceFault::DataDeleted)
    } else {
        None
    }
}

/// Whether members are meant to run. While they all stop, none of these faults matters.
pub(crate) fn has_members(model: &Model) -> bool {
    matches!(
        model.state.cluster().phase(),
        MembersPhase::Forming | MembersPhase::Formed
    )
}

/// The members that were added manually, and to which the others have no connection.
pub(crate) fn unmanaged_down<'m>(
    model: &'m Assessment<'_>,
) -> impl Iterator<Item = &'m UnmanagedMember> {
    let unmanaged = model.state.unmanaged().iter();
    unmanaged.filter(|member| {
        !tolerance::is_linked(model, member) && !is_for_paused_pod(model, member)
    })
}

/// The pods whose data would be gone with their etcd's process.
pub(crate) fn on_deleted_files(model: &Model) -> impl Iterator<Item = SlotName> {
    model
        .pods()
        .filter(|pod| links::is_data_deleted(model, *pod))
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
