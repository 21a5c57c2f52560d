//! The peer URLs of members.
//!
//! A URL begins with `http` or `https`, so it changes when TLS is switched on or off. etcd's
//! member list is changed while the member is down: the others then call it with the new
//! scheme as soon as it is back.
//!
//! A host can return with another address. If only some members have moved, they still reach the others, and
//! etcd's member list is changed. If all have moved, no member reaches another, and an operator has to reseed
//! from the newest data (`changes/lifecycle/reseed.rs`).

use etcd_launch::SlotName;

use crate::health::{member_list, quorum};
use crate::members::launch_config;
use crate::model::effect::Effect;
use crate::model::finding::ProbeResult;
use crate::model::state::EnrolledMember;
use crate::reconcile::draft::Draft;
use crate::waiting::{Cause, WaitingReason};

impl Draft<'_> {
    /// The peer URL of a pod at its present place.
    pub(crate) fn peer_url(&self, index: SlotName) -> Option<String> {
        let slot = self.slot(index);
        let placement = slot.placement()?;
        let own = slot.launch_config().filter(|_| slot.votes());
        let tls = own.map_or_else(
            || launch_config::tls_of_new_members(self.model, &self.state),
            |own| own.tls,
        );
        let scheme = tls.peer_scheme();
        let (address, port) = (&placement.address, placement.needs.peer_port);
        Some(format!("{scheme}://{address}:{port}"))
    }
}

/// Whether two URLs differ in nothing but their scheme.
pub(crate) fn is_same_address(one: &str, other: &str) -> bool {
    one.split("://").nth(1) == other.split("://").nth(1)
}

/// The new peer URL of a member, if etcd's member list must be changed for it.
fn outdated<'d>(
    draft: &'d Draft<'_>,
    index: SlotName,
) -> Option<(&'d EnrolledMember, String)> {
    let slot = draft.slot(index);
    let enrolled = slot.membership().enrolled()?;
    let wanted = draft.peer_url(index)?;
    let differs = wanted != enrolled.peer_url && (slot.votes() || slot.has_moved());
    let is_formed = draft.state.cluster().is_formed();
    (is_formed && differs).then_some((enrolled, wanted))
}

/// Whether the member list must be changed now: while the member is down. An only voter has
/// no peers, and without it there is no quorum, so its URL changes after its restart. Nobody finds a
/// member that has moved, whether it runs or not.
pub(crate) fn is_due(draft: &Draft<'_>, index: SlotName) -> bool {
    let is_alone = quorum::voters(&draft.state).len() == 1;
    let has_moved = draft.slot(index).has_moved();
    outdated(draft, index).is_some() && (has_moved || draft.model.runs(index) == is_alone)
}

/// Has etcd change the URL in its member list.
pub(crate) fn change(draft: &mut Draft<'_>, index: SlotName) {
    let Some((enrolled, peer_url)) = outdated(draft, index) else {
        return;
    };
    let member_id = enrolled.member_id;
    draft.wait(index, changing(&peer_url));
    draft.effects.push(Effect::ChangePeerUrl {
        pod: index,
        member_id,
        peer_url,
    });
}

fn changing(peer_url: &str) -> WaitingReason {
    WaitingReason::MembershipUnsettled {
        why: Cause::ChangingPeerUrl {
            peer_url: peer_url.to_owned(),
        },
    }
}

/// The peer URL of a pod's member, as the others have it.
fn known_to_others(draft: &Draft<'_>, index: SlotName) -> Option<String> {
    let member_id = draft.slot(index).membership().member_id()?;
    let mut members = member_list::unconfirmed(draft)?.iter();
    let member = members.find(|it| it.member_id == member_id)?;
    member.peer_urls.first().cloned()
}

/// Whether a launch has to wait until the member list has the new URL. Without quorum the list
/// cannot change. Then the member is launched in the stage that fits the URL in the list. That may be
/// the new one, if the quorum was lost right after the change.
pub(crate) fn delays_launch(draft: &mut Draft<'_>, index: SlotName) -> bool {
    let goal = draft.model.target.tls;
    let is_switching =
        launch_config::voter_launch_configs(&draft.state).any(|(_, it)| it.tls != goal);
    let others = draft.count_without(index);
    let changes = is_switching || draft.slot(index).has_moved();
    if !changes || others.voters == 1 || !draft.slot(index).votes() {
        return false;
    }
    let was_asked = |voter: &SlotName| {
        let runs = *voter != index && draft.model.runs(*voter);
        !runs || draft.model.finding(*voter).probe != ProbeResult::NotProbed
    };
    let is_known = quorum::voters(&draft.state).iter().all(was_asked);
    let has_quorum = others.is_majority();
    let changes = draft.effects.iter().any(Effect::changes_members)
        || member_list::is_changing(draft.model);
    let outdated = outdated(draft, index).map(|(it, url)| (it.peer_url.clone(), url));
    let known = known_to_others(draft, index);
    let is_stale = known.is_some() && !member_list::last_change_has_shown(draft.model);
    match outdated {
        // The change may be of this very URL.
        _ if !is_known || has_quorum && changes || !has_quorum && is_stale => {
            let why = Cause::MembershipChangeNotListed;
            draft.wait(index, WaitingReason::MembershipUnsettled { why });
            true
        }
        Some((_, new_url)) if has_quorum => {
            draft.wait(index, changing(&new_url));
            true
        }
        Some((old_url, _)) => {
            let url = known.unwrap_or(old_url);
            draft.slot_mut(index).align_tls_with_peer_url(&url);
            false
        }
        // The target has been switched back before the state has recorded the change.
        None if !has_quorum && let Some(url) = known => {
            if draft.model.observed.membership_asked.is_some() {
                draft.slot_mut(index).align_tls_with_peer_url(&url);
            }
            false
        }
        None => false,
    }
}
