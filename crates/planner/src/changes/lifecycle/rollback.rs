//! Takes a restore back, as long as its cluster has not formed.
//!
//! | The members | The rollback |
//! |---|---|
//! | still run | forgets the restore |
//! | are stopping | starts them again on their untouched data |
//! | have all stopped | reseeds from the newest former data on a host that is up |

use etcd_conditions::Remedy;
use etcd_launch::PodIndex;

use super::fencing;
use crate::changes::restore::{not_restored, saving};
use crate::health::{quorum, quorum_loss};
use crate::model::Model;
use crate::model::record::{
    Cluster, Membership, Record, RestorePhase, RestoreSource, RestoreStage, Seat,
};
use crate::turn::draft::Draft;

/// Returns whether there was anything to roll back. `why` becomes the plan's error.
pub(crate) fn begin(record: &mut Record, why: &str) -> bool {
    match record.restore_phase() {
        None | Some(RestorePhase::Joining | RestorePhase::Complete) => false,
        _ if record.cluster.is_formed() => {
            record.restore = None;
            true
        }
        _ if can_resume(record) => {
            resume(record, why);
            true
        }
        _ => reseed(record, why),
    }
}

/// Whether a cluster that has served is stopping. No executor touches its data until all members have stopped.
pub(crate) fn can_resume(record: &Record) -> bool {
    let (Cluster::Abandoning { incarnation, .. }, Some(restore)) =
        (&record.cluster, &record.restore)
    else {
        return false;
    };
    let id = incarnation.cluster_id;
    record.replaced.iter().any(|data| data.cluster_id == id && data.replaced_by.is_some())
        || restore.before.iter().any(|source| matches!(source, RestoreSource::Member { identity, .. } if identity.cluster_id == id))
}

fn resume(record: &mut Record, why: &str) {
    let (Some(cluster), Some(restore)) =
        (record.cluster.incarnation().cloned(), &mut record.restore)
    else {
        return;
    };
    restore.stage = RestoreStage::Failed {
        why: why.to_owned(),
    };
    restore.before.clear();
    restore.otherwise = None;
    record
        .replaced
        .pop_if(|data| data.cluster_id == cluster.cluster_id);
    record.cluster = Cluster::Formed(cluster);
    for seat in record
        .seats
        .values_mut()
        .filter(|seat| seat.placement.is_none())
    {
        if let Some(member) = seat.membership.enrolled() {
            seat.membership = Membership::lost(member.member_id, "its agent is gone");
        }
    }
}

fn reseed(record: &mut Record, why: &str) -> bool {
    let Some(restore) = &mut record.restore else {
        return false;
    };
    // The data from before may not be usable, either. Then it is the turn of another member's.
    let is_final = restore
        .source()
        .is_some_and(|source| restore.before.contains(source))
        && record
            .seats
            .values()
            .all(|seat| seat.failures.in_a_row == 0);
    let next = restore
        .before
        .iter()
        .find(|source| restore.source() != Some(source));
    let Some(from) = next.filter(|_| !is_final).cloned() else {
        return false;
    };
    if !restore.is_rollback() {
        restore.refused = Some(not_restored(&restore.what, why));
        restore.what = "the data from before".to_owned();
    }
    let replaces = record
        .cluster
        .incarnation()
        .map(|cluster| cluster.cluster_id);
    restore.stage = RestoreStage::Restoring { replaces, from };
    restore.otherwise = None;
    true
}

fn pod_of(source: &RestoreSource) -> Option<PodIndex> {
    match source {
        RestoreSource::Member { pod, .. } => Some(*pod),
        RestoreSource::Backup { .. } => None,
    }
}

/// Chooses another member's data if the source has lost its volume, or a rollback would wait for its host.
pub(crate) fn keep_source_usable(draft: &mut Draft<'_>) {
    let (model, record) = (draft.model, &mut draft.record);
    let Some(mut restore) = record
        .restore
        .as_ref()
        .filter(|_| !record.cluster.is_formed())
        .cloned()
    else {
        return;
    };
    // The next volume of such a pod will be empty.
    let has_volume = |pod| record.reservation_of(pod).is_some();
    restore
        .before
        .retain(|source| pod_of(source).is_some_and(has_volume));

    if let Some(pod) = restore.source().and_then(pod_of) {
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
        let may_have_served = record.restore_phase() == Some(RestorePhase::Bootstrapping)
            && record
                .seats
                .get(pod)
                .is_some_and(|seat| seat.launch.is_some());
        if !has_volume(pod)
            || restore.is_rollback() && !is_up(pod) && has_all_writes && !may_have_served
        {
            let next = reachable
                .first()
                .copied()
                .filter(|_| has_all_writes)
                .or(restore.before.first());
            restore.stage = match next.cloned() {
                Some(from) => RestoreStage::Restoring {
                    replaces: record
                        .cluster
                        .incarnation()
                        .map(|cluster| cluster.cluster_id),
                    from,
                },
                None => RestoreStage::Failed {
                    why: format!("{pod} has lost its volume"),
                },
            };
        }
    }
    record.restore = Some(restore);
}

/// For a restore that waits for a member's stop, if the other members can serve without that one.
pub(crate) fn remedy(model: &Model, seat: &Seat) -> Option<Remedy> {
    let record = &model.record;
    let is_awaited =
        seat.runs() && !fencing::is_fenced(&record.restore.as_ref()?.fenced, seat);
    let usable = quorum::voters(record).into_iter().filter(|pod| {
        record.may_have_data(*pod) && !quorum_loss::is_host_away(model, *pod)
    });
    (is_awaited && can_resume(record) && usable.count() >= quorum::majority(quorum::voter_count(record))).then(|| {
        // It has no action: the CLI of 1.3.0 could not parse a new plan command.
        Remedy::manual("The restore waits for this member to stop. To serve the previous data without it, run `plan stop restore`")
    })
}
