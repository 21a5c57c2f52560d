//! Takes a restore back, as long as its cluster has not formed.
//!
//! | The members | The rollback |
//! |---|---|
//! | still run | forgets the restore |
//! | are stopping | starts them again on their untouched data |
//! | have all stopped | reseeds from the newest former data on a host that is up |

use std::cmp::Reverse;

use etcd_conditions::{Action, PlanCommand, Remedy};
use etcd_launch::{ClusterId, PodIndex};

use super::fencing;
use super::transition::{self, Input};
use crate::changes::restore::saving;
use crate::copies;
use crate::health::{quorum, quorum_loss};
use crate::model::Model;
use crate::model::overrides::PlanName;
use crate::model::record::{
    Cluster, Membership, Record, Restore, RestoreSource, RestoreStage, Seat, SwitchStep,
};
use crate::turn::draft::Draft;

/// Returns whether there was anything to roll back. `why` becomes the plan's error.
pub(crate) fn begin(record: &mut Record, why: &str) -> bool {
    let Some(restore) = &record.restore else {
        return false;
    };
    if restore.stage == RestoreStage::Complete {
        return false;
    }
    if record.cluster.is_formed() {
        return transition::apply(record, Input::Cancel);
    }
    if can_resume(record) {
        resume(record, why);
        return true;
    }
    match next_source(record, restore) {
        Some(source) => {
            transition::apply(record, Input::RollBack(source, why.to_owned()))
        }
        None => false,
    }
}

/// Whether a cluster that has served is stopping. No executor touches its data until all members have stopped.
pub(super) fn can_resume(record: &Record) -> bool {
    let (Cluster::Abandoning { incarnation, .. }, Some(restore)) =
        (&record.cluster, &record.restore)
    else {
        return false;
    };
    let id = incarnation.cluster_id;
    record
        .replaced
        .iter()
        .any(|data| data.cluster_id == id && data.replaced_by.is_some())
        || restore
            .before
            .iter()
            .any(|source| cluster_of(source) == Some(id))
}

fn resume(record: &mut Record, why: &str) {
    let stopping = record
        .cluster
        .incarnation()
        .map(|cluster| cluster.cluster_id);
    record
        .replaced
        .pop_if(|data| Some(data.cluster_id) == stopping);
    transition::apply(record, Input::Resume(record.current(), why.to_owned()));
    for seat in record.seats.values_mut() {
        if seat.placement.is_none()
            && let Some(member) = seat.membership.enrolled()
        {
            seat.membership = Membership::lost(member.member_id, "its agent is gone");
        }
    }
}

/// The best former data. If the members already begin with former data and fail, it is the turn of another member's.
fn next_source(record: &Record, restore: &Restore) -> Option<RestoreSource> {
    let current = restore.source();
    let has_former_data = current.is_some_and(|source| restore.before.contains(source));
    let has_failed = record.seats.values().any(|seat| seat.failures.in_a_row > 0);
    if has_former_data && !has_failed {
        return None;
    }
    let mut former = restore.before.iter();
    former.find(|source| current != Some(source)).cloned()
}

/// Orders the sources of a rollback by where their WALs end, as far as executors have reported that since the stop.
///
/// Enough reports include every acknowledged write, so an absent member then comes last. With fewer, it keeps the
/// place that it had before the stop.
pub(crate) fn rank_sources(model: &mut Model) {
    let Some(restore) = model
        .record
        .restore
        .as_ref()
        .filter(|restore| restore.is_under_way())
    else {
        return;
    };
    let ranking = copies::rank(model);
    let end_of = |source: &RestoreSource| {
        let RestoreSource::Member { identity, .. } = source else {
            return None;
        };
        let mut copies = ranking.iter().filter(|copy| copy.in_place().is_none());
        let end = copies
            .find(|copy| copy.owner() == Some(*identity))?
            .position?;
        Some((end.term, end.index))
    };
    let sources = [restore.before.clone(), late_sources(&model.record, restore)].concat();
    let (mut reported, unreported): (Vec<_>, Vec<_>) = sources
        .iter()
        .cloned()
        .partition(|source| end_of(source).is_some());
    reported.sort_by_key(|source| Reverse(end_of(source)));

    let has_all_writes = model.record.replaced.iter().any(|entry| {
        let is_of_entry =
            |source: &RestoreSource| cluster_of(source) == Some(entry.cluster_id);
        reported.iter().any(is_of_entry) && reported.len() >= entry.copies_to_read()
    });
    let ranked = if has_all_writes {
        [reported, unreported].concat()
    } else {
        let mut newest = reported.into_iter();
        let in_turn = |source: &RestoreSource| match end_of(source) {
            Some(_) => newest.next(),
            None => Some(source.clone()),
        };
        sources.iter().filter_map(in_turn).collect()
    };
    if let Some(restore) = &mut model.record.restore {
        restore.before = ranked;
    }
}

/// The voters that were silent at the stop, and whose executors have since reported an intact copy.
fn late_sources(record: &Record, restore: &Restore) -> Vec<RestoreSource> {
    let mut sources = Vec::new();
    for entry in &record.replaced {
        if restore
            .before
            .iter()
            .all(|source| cluster_of(source) != Some(entry.cluster_id))
        {
            continue;
        }
        for copy in entry
            .copies
            .iter()
            .filter(|copy| copy.is_voter && !copy.is_corrupt)
        {
            let kept = entry
                .kept(copy)
                .filter(|kept| !kept.lacks_wal && kept.log_end.index >= copy.reached);
            let mut pods = record.seats.names();
            let pod = pods
                .find(|pod| record.reservation_of(*pod) == Some(&copy.reservation_id));
            if let Some((pod, kept)) = pod.zip(kept) {
                sources.push(RestoreSource::Member {
                    pod,
                    identity: kept.owner,
                });
            }
        }
    }
    sources.retain(|source| !restore.before.contains(source));
    sources
}

fn cluster_of(source: &RestoreSource) -> Option<ClusterId> {
    match source {
        RestoreSource::Member { identity, .. } => Some(identity.cluster_id),
        RestoreSource::Backup { .. } => None,
    }
}

fn pod_of(source: &RestoreSource) -> Option<PodIndex> {
    match source {
        RestoreSource::Member { pod, .. } => Some(*pod),
        RestoreSource::Backup { .. } => None,
    }
}

/// Chooses another member's data if the source has lost its volume, or a rollback would wait for its host.
pub(super) fn keep_source_usable(draft: &mut Draft<'_>) {
    if draft.record.cluster.is_formed() {
        return;
    }
    // The next volume of a pod that has lost its own will be empty.
    let seats = draft.record.seats.values();
    let placed: Vec<PodIndex> = seats
        .filter(|seat| seat.placement.is_some())
        .map(Seat::name)
        .collect();
    if let Some(restore) = &mut draft.record.restore {
        let has_volume = |pod| placed.contains(&pod);
        restore
            .before
            .retain(|source| pod_of(source).is_some_and(has_volume));
    }
    if let Some(input) = better_source(draft) {
        transition::apply(&mut draft.record, input);
    }
}

fn better_source(draft: &Draft<'_>) -> Option<Input> {
    let (model, record) = (draft.model, &draft.record);
    let restore = record.restore.as_ref()?;
    let pod = pod_of(restore.source()?)?;
    let is_up = |pod| !quorum_loss::is_host_away(model, pod);
    let reachable: Vec<&RestoreSource> = restore
        .before
        .iter()
        .filter(|source| pod_of(source).is_some_and(is_up))
        .collect();
    // With fewer, the absent hosts may have the only copies of a write.
    let has_all_writes = record.replaced.iter().any(|data| {
        saving::is_source(record, data) && reachable.len() >= data.copies_to_read()
    });
    let may_have_served = record.lifecycle().step() == Some(SwitchStep::Starting)
        && record
            .seats
            .get(pod)
            .is_some_and(|seat| seat.launch.is_some());
    let is_awaited =
        restore.is_rollback() && !is_up(pod) && has_all_writes && !may_have_served;
    if record.reservation_of(pod).is_some() && !is_awaited {
        return None;
    }
    let next = reachable.first().copied().filter(|_| has_all_writes);
    Some(match next.or(restore.before.first()) {
        Some(source) => Input::ChangeSource(source.clone()),
        None => Input::Fail(format!("{pod} has lost its volume")),
    })
}

/// For a restore that waits for a member's stop, if the other members can serve without that one.
pub(crate) fn remedy(model: &Model, seat: &Seat) -> Option<Remedy> {
    let record = &model.record;
    let is_awaited =
        seat.runs() && !fencing::is_fenced(&record.restore.as_ref()?.fenced, seat);
    let usable = quorum::voters(record).into_iter().filter(|pod| {
        record.may_have_data(*pod) && !quorum_loss::is_host_away(model, *pod)
    });
    let has_majority = usable.count() >= quorum::majority(quorum::voter_count(record));
    (is_awaited && can_resume(record) && has_majority).then(|| {
        Remedy::command(
            "The restore waits for this member to stop. To serve the previous data without it, run",
            Action::plan(PlanCommand::Stop, PlanName::Restore),
        )
    })
}
