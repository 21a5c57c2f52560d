//! Declines offers that no pod uses, since held offers block other frameworks. Stops
//! offers while none are needed.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::changes::verification;
use crate::changes::volumes::readers;
use crate::members::{launching, reconciling};
use crate::model::effect::Effect;
use crate::model::observed::OfferStream;
use crate::model::offer::OfferId;
use crate::model::retries::Call;
use crate::model::state::PlacementStage;
use crate::placement::{giving_back, placing, reserving, surplus};
use crate::reconcile::draft::Draft;

/// How long Mesos must not offer declined resources again while other resources are
/// needed. The SDK uses the same value.
const REFUSE_WHILE_LOOKING: Duration = Duration::from_secs(5);

/// The same while offers may soon be needed, for example during a back-off.
const REFUSE_WHILE_BUSY: Duration = Duration::from_secs(1);

/// The same while no offers are needed, as in the SDK. REVIVE ends the filter.
const REFUSE_WHEN_IDLE: Duration = Duration::from_secs(3600);

/// Delay between two REVIVEs. Each one makes the master's allocator run, so many of them
/// slow down every framework.
const REVIVE_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// If no offer has come for this long, REVIVE is sent again, since the first one may have
/// been lost.
const REVIVE_IF_NOTHING_CAME_FOR: Duration = Duration::from_secs(30);

/// The same while offers are needed only to give back resources, which is not urgent.
const REVIVE_WHILE_CLEANING_AFTER: Duration = Duration::from_secs(120);

/// A REVIVE must not overtake the DECLINE whose filter it is to end.
const AFTER_DECLINE: Duration = Duration::from_millis(50);

/// How urgently offers are needed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Appetite {
    Nothing,
    EmptyPlaces,
    Soon,
    AnyAgent,
    OwnResources,
}

/// Declines unused offers, and stops or restarts offers as needed.
pub(crate) fn settle(draft: &mut Draft<'_>) {
    let appetite = appetite(draft);
    let untaken = draft.untaken_offers();
    let nothing_at_hand = untaken.is_empty();
    let declined: Vec<OfferId> = if draft.keeps_offers {
        Vec::new()
    } else {
        untaken.into_iter().map(|offer| offer.id.clone()).collect()
    };
    let declined: Vec<OfferId> = declined
        .into_iter()
        .chain(draft.model.observed.offers_in_doubt.iter().cloned())
        .collect();
    let is_repetition = declined.len() == draft.model.observed.offers_in_doubt.len();
    if !(declined.is_empty() || is_repetition && draft.backs_off(Call::Decline).is_some())
    {
        let refuse = match appetite {
            Appetite::Nothing => REFUSE_WHEN_IDLE,
            Appetite::EmptyPlaces if draft.model.retries.needs_offers() => {
                REFUSE_WHILE_LOOKING
            }
            Appetite::EmptyPlaces => giving_back::look_again_after(draft),
            Appetite::Soon => REFUSE_WHILE_BUSY,
            Appetite::AnyAgent | Appetite::OwnResources => REFUSE_WHILE_LOOKING,
        };
        draft.effects.push(Effect::Decline {
            offers: declined,
            refuse,
        });
    }
    let Some(session) = draft.model.session() else {
        return;
    };
    let OfferStream::Flowing { since, .. } = session.offers else {
        if appetite != Appetite::Nothing {
            draft.effects.push(Effect::Revive);
        }
        return;
    };
    if draft.model.has_unoffered_resources && awaits_own_resources(draft) {
        if nothing_at_hand {
            return draft.effects.push(Effect::Revive);
        }
        draft.wake_in(AFTER_DECLINE);
    }
    let pause = match appetite {
        Appetite::Nothing => return draft.effects.push(Effect::Suppress),
        Appetite::Soon => return,
        Appetite::EmptyPlaces if draft.wants_declined_offers => {
            return draft.effects.push(Effect::Revive);
        }
        Appetite::EmptyPlaces => REVIVE_WHILE_CLEANING_AFTER,
        Appetite::AnyAgent => REVIVE_IF_NOTHING_CAME_FOR,
        Appetite::OwnResources => REVIVE_AGAIN_AFTER,
    };
    let again = since.plus(pause);
    let wants_declined = appetite != Appetite::EmptyPlaces
        && (draft.wants_declined_offers || were_declined_for_other_needs(draft));
    if wants_declined && nothing_at_hand {
        draft.effects.push(Effect::Revive);
    } else if wants_declined {
        draft.wake_in(AFTER_DECLINE);
    } else if again > draft.now() {
        draft.wake_at(again);
    } else if nothing_at_hand {
        draft.effects.push(Effect::Revive);
    }
}

/// Whether a pod's next step needs an offer of its reservation: to launch its member, or to confirm a new reservation.
fn awaits_own_resources(draft: &Draft<'_>) -> bool {
    draft.slot_names().into_iter().any(|pod| {
        let placement = draft.slot(pod).placement();
        let is_unconfirmed = placement.is_some_and(|placement| {
            matches!(placement.stage, PlacementStage::Requested(_))
        });
        is_unconfirmed || appetite_of_pod(draft, pod) == Appetite::OwnResources
    })
}

/// Whether an offer that Mesos still filters out may be useful now. Each REVIVE on these grounds needs a change
/// of the target or a pod, so a pod that finds no agent does not cause one after the other.
fn were_declined_for_other_needs(draft: &Draft<'_>) -> bool {
    let declined_for = draft.model.declined_for.as_ref();
    declined_for.is_some_and(|(target, slots)| {
        *target != draft.model.target_id || *slots != draft.state.slots().without_data()
    })
}

fn appetite(draft: &Draft<'_>) -> Appetite {
    if draft.state.is_stopped() {
        return if verification::wants_offers(draft) {
            Appetite::AnyAgent
        } else {
            Appetite::Nothing
        };
    }
    let mut appetite = Appetite::Nothing;
    for index in draft.slot_names() {
        appetite = appetite.max(appetite_of_pod(draft, index));
    }
    if giving_back::are_looked_for(draft) {
        appetite = appetite.max(Appetite::EmptyPlaces);
    }
    if verification::wants_offers(draft) {
        appetite = appetite.max(Appetite::AnyAgent);
    }
    if readers::wants_offers(draft) {
        appetite = appetite.max(Appetite::OwnResources);
    }
    if draft.keeps_offers {
        appetite = appetite.max(Appetite::Soon);
    }
    appetite
}

fn appetite_of_pod(draft: &Draft<'_>, index: SlotName) -> Appetite {
    if draft.accepts.contains_key(&index) || draft.accept_in_flight(index) {
        Appetite::Soon
    } else if placing::wants_place(draft, index)
        || reserving::needs_capacity_offers(draft, index)
    {
        Appetite::AnyAgent
    } else if launching::is_to_be_launched(draft, index) {
        let failures = draft.slot(index).failures();
        match failures.retry_at {
            Some(retry_at) if retry_at > draft.now() => Appetite::Soon,
            _ => Appetite::OwnResources,
        }
    } else if will_want_offers(draft, index) {
        Appetite::Soon
    } else if surplus::needs_surplus_offers(draft, index)
        || reconciling::is_out_of_sight(draft, index)
    {
        Appetite::EmptyPlaces
    } else {
        Appetite::Nothing
    }
}

/// Whether the pod will need offers soon: it has no running task, or its task is being
/// stopped.
fn will_want_offers(draft: &Draft<'_>, index: SlotName) -> bool {
    let slot = draft.slot(index);
    !slot.runs() || slot.is_stop_requested()
}
