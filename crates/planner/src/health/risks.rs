//! Faults that need an operator although the members may all answer.

use etcd_launch::SlotName;

use super::{links, tolerance};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::state::{MembersPhase, UnmanagedMember};
use crate::waiting::ServiceFault;

/// Returns the most urgent fault that needs an operator even if all members answer: an unmanaged
/// member that is down, a failed peer link, or deleted data files.
pub(crate) fn most_urgent_fault(model: &Assessment<'_>) -> Option<ServiceFault> {
    if !is_forming_or_formed(model) {
        None
    } else if disconnected_unmanaged_members(model).next().is_some() {
        Some(ServiceFault::UnmanagedMemberDown)
    } else if links::failed_links(model).next().is_some() {
        Some(ServiceFault::PeerLinkDown)
    } else if pods_with_deleted_data(model).next().is_some() {
        Some(ServiceFault::DataDeleted)
    } else {
        None
    }
}

/// Whether members are meant to be running, because the cluster is forming or has formed. Otherwise
/// the faults of this module do not matter.
pub(crate) fn is_forming_or_formed(model: &Model) -> bool {
    matches!(
        model.state.cluster().phase(),
        MembersPhase::Forming | MembersPhase::Formed
    )
}

/// Returns the members that were added to etcd manually, and to which not all healthy voters are
/// connected.
pub(crate) fn disconnected_unmanaged_members<'m>(
    model: &'m Assessment<'_>,
) -> impl Iterator<Item = &'m UnmanagedMember> {
    let unmanaged = model.state.unmanaged_members().iter();
    unmanaged.filter(|member| {
        !tolerance::is_connected_to_all_healthy_voters(model, member)
            && !is_for_paused_pod(model, member)
    })
}

/// Returns the pods whose etcd runs on deleted data files, and would lose its data when it exits.
pub(crate) fn pods_with_deleted_data(model: &Model) -> impl Iterator<Item = SlotName> {
    model
        .pods()
        .filter(|pod| links::is_data_deleted(model, *pod))
}

/// Whether an unmanaged member is a learner with the peer address of a paused pod. An operator adds
/// such a learner during a manual repair, and it becomes the pod's member when the member list is
/// next read.
fn is_for_paused_pod(model: &Model, member: &UnmanagedMember) -> bool {
    let paused = model
        .state
        .slots()
        .values()
        .filter(|slot| slot.paused().is_some());
    let mut placements = paused.filter_map(|slot| slot.placement());
    !member.is_voter
        && placements.any(|placement| {
            let url_suffix =
                format!("//{}:{}", placement.address, placement.needs.peer_port);
            member
                .peer_urls
                .iter()
                .any(|url| url.ends_with(&url_suffix))
        })
}
