//! Members whose data differs from the others'.
//!
//! etcd raises the alarm CORRUPT for such a member, and no client can write until it is
//! cleared. If the other members have equal hashes and are a majority, the member gets
//! new data on its volume. Its old data is set aside, and its alarm goes with the old
//! member. In two cases an operator has to decide: only the scheduler's own comparison
//! has found the difference, or no majority agrees.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_launch::{MemberId, SlotName};

use crate::changes::replacement;
use crate::health::{alarms, quorum};
use crate::model::Model;
use crate::model::alarm::AlarmKind;
use crate::model::observed::HashRound;
use crate::model::state::{ReplaceCause, ReplaceLocation, ReplaceMethod, ReplaceOptions};
use crate::reconcile::draft::Draft;
use crate::waiting::{Cause, WaitingReason};

/// Older hashes say nothing about an alarm that is raised now.
const HASHES_ARE_FRESH: Duration = Duration::from_secs(60);

/// Replaces members that etcd reports as corrupt.
pub(crate) fn replace_corrupt_members(draft: &mut Draft<'_>) {
    let model = draft.model;
    for member_id in corrupt_members(model) {
        let mut slots = model.state.slots().iter();
        // Alarms of former members are cleared elsewhere.
        if let Some((index, _)) =
            slots.find(|(_, slot)| slot.membership().member_id() == Some(member_id))
        {
            exchange(draft, index);
        }
    }
}

/// The members that the alarms CORRUPT name. ID 0 stands for an unknown one.
pub(crate) fn corrupt_members(model: &Model) -> Vec<MemberId> {
    let alarms = alarms::raised(model);
    let corrupt = alarms
        .iter()
        .filter(|alarm| alarm.kind == AlarmKind::Corrupt);
    corrupt.map(|alarm| alarm.member_id).collect()
}

/// A difference between the members' data that the scheduler does not repair by itself.
pub(crate) enum Difference {
    /// etcd has raised CORRUPT without naming a member.
    UnknownMember,
    /// The hashes of these members differ from those of a majority.
    Minority {
        minority: Vec<SlotName>,
        majority: Vec<SlotName>,
        revision: i64,
    },
    /// The hashes differ, and no majority agrees.
    NoMajority { revision: i64 },
}

pub(crate) fn difference(model: &Model) -> Option<Difference> {
    let named = corrupt_members(model);
    if named.contains(&MemberId(0)) {
        return Some(Difference::UnknownMember);
    }
    named.is_empty().then(|| what_differs(model)).flatten()
}

fn exchange(draft: &mut Draft<'_>, index: SlotName) {
    let slot = draft.slot(index);
    if slot.is_to_be_replaced() || slot.membership().enrolled().is_none() {
        return;
    }
    let agree = others_agree(draft.model, index);
    let how = ReplaceOptions {
        place: ReplaceLocation::InPlace,
        force: false,
    };
    let refusal =
        replacement::validate(draft.model, index, how, ReplaceCause::Policy).err();
    let why = if !agree {
        Cause::CorruptUntilOthersAgree
    } else if let Some(refusal) = refusal {
        Cause::CorruptAndNotRebuilt {
            refusal: refusal.to_string(),
        }
    } else {
        return replacement::start_repair(draft.slot_mut(index), ReplaceMethod::InPlace);
    };
    let why = why.into();
    draft.wait(index, WaitingReason::DataDamaged { why, failures: 0 });
}

/// Whether the other members have equal data and are a majority of the voters.
fn others_agree(model: &Model, index: SlotName) -> bool {
    let Some(round) = &model.observed.hashes else {
        return false;
    };
    if model.clock.since(round.at) > HASHES_ARE_FRESH {
        return false;
    }
    let majority = quorum::majority(quorum::voters(&model.state).len());
    groups(model, round)
        .values()
        .any(|group| group.iter().filter(|other| **other != index).count() >= majority)
}

/// Present voters, grouped by equal data.
fn groups(model: &Model, round: &HashRound) -> BTreeMap<(i64, u32), Vec<SlotName>> {
    let mut groups: BTreeMap<(i64, u32), Vec<SlotName>> = BTreeMap::new();
    for (index, seen) in &round.hashes {
        let slot = model.state.slots().get(*index);
        let is_its_own = slot.is_some_and(|slot| {
            slot.membership().has_vote()
                && slot.membership().member_id() == Some(seen.member_id)
        });
        if is_its_own {
            let group = groups
                .entry((seen.compact_revision, seen.hash))
                .or_default();
            group.push(*index);
        }
    }
    groups
}

/// The difference that the scheduler's own comparison has found. Only hashes of the same
/// compaction can be compared.
fn what_differs(model: &Model) -> Option<Difference> {
    let round = model.observed.hashes.as_ref()?;
    let groups = groups(model, round);
    let compactions = groups.keys().map(|(compacted, _)| *compacted);
    let different = compactions.into_iter().find(|compacted| {
        groups
            .keys()
            .filter(|(other, _)| other == compacted)
            .count()
            > 1
    })?;
    let mut parties: Vec<&Vec<SlotName>> = groups
        .iter()
        .filter(|((compacted, _), _)| *compacted == different)
        .map(|(_, group)| group)
        .collect();
    parties.sort_by_key(|group| group.len());
    let revision = round.revision;
    let majority = quorum::majority(quorum::voters(&model.state).len());
    let (largest, others) = parties.split_last()?;
    let fewer: Vec<SlotName> = others
        .iter()
        .flat_map(|group| group.iter().copied())
        .collect();
    if largest.len() < majority {
        return Some(Difference::NoMajority { revision });
    }
    Some(Difference::Minority {
        minority: fewer,
        majority: largest.to_vec(),
        revision,
    })
}
