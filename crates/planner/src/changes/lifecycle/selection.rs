//! Decides which volumes may start while a service is adopted without a quorum.
//!
//! Restores and reseeds leave the volumes of replaced clusters behind, and there may be enough of
//! them for a quorum of their own. If they were started, they would serve old data and fork the
//! history. So no etcd starts on a volume before an executor has read it, and none starts at all
//! while there is evidence of a newer cluster. The members that do start provide the full member
//! list as soon as they have a quorum.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_launch::{ClusterId, SlotName};

use crate::copies::{self, Access, CopyVolume, KnownCopy, Ranking};
use crate::health::{other_clusters, quorum};
use crate::model::Model;
use crate::model::inventory::StoredBackups;
use crate::model::offer::ReservationId;
use crate::model::state::VolumeFault;

/// How long the selection waits for volumes and backups to be read.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Which volumes an adoption without a quorum starts, or why it starts none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Selection {
    /// Volumes, tasks or backups are still being read.
    Pending,
    Start {
        cluster: ClusterId,
        /// How many pods may have a member of the cluster.
        pod_count: u16,
        /// The cluster's volumes that may start, the most recently used one first.
        volumes: Vec<CopyVolume>,
        /// Why another volume of the cluster may not start, if there is one.
        held_back: Option<SelectionUncertainty>,
    },
    /// The scheduler cannot tell which copy of the data is current. An operator has to bring hosts
    /// back, or choose the data.
    Uncertain(SelectionUncertainty),
}

/// Why an adoption cannot tell that a volume holds the current data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SelectionUncertainty {
    /// The readable volumes belong to the cluster `found`, but a task, volume or backup shows that
    /// the cluster `newer` came later.
    NewerCluster {
        found: ClusterId,
        newer: ClusterId,
    },
    /// A volume of this pod is held back, because the pod's last task ran on another volume whose
    /// cluster is unknown.
    TaskElsewhere {
        found: ClusterId,
        pod: SlotName,
    },
    /// The cluster `found` has too few volumes for a quorum, so they could be leftovers of an
    /// earlier cluster.
    Minority {
        found: ClusterId,
    },
    NoReadableVolume,
}

pub(super) fn select(model: &Model, ranking: &Ranking) -> Selection {
    let selected = model.state.cluster().selected_for_adoption();
    let may_wait = model.clock < deadline(model);
    let is_pending = |copy: &KnownCopy| {
        let is_of_other_cluster = selected
            .zip(copy.cluster)
            .is_some_and(|(selected, cluster)| selected != cluster);
        copy.access == Access::Reading && !is_of_other_cluster
            || copy.access == Access::Readable && copy.cluster.is_none()
    };
    let lacks_backups = model.inventory.backups == StoredBackups::Pending;
    let is_reading = || lacks_backups || ranking.iter().any(is_pending);
    if other_clusters::awaits_task_list(model) || may_wait && is_reading() {
        return Selection::Pending;
    }

    let startable = || {
        ranking
            .readable()
            .filter(|copy| copy.live_data_volume().is_some())
    };
    let mut clusters = startable().filter_map(|copy| copy.cluster);
    let newest = clusters.clone().next();
    let newest_formed = clusters.find(|cluster| !has_never_formed(ranking, *cluster));
    let Some(found) = selected.or(newest_formed).or(newest) else {
        return Selection::Uncertain(SelectionUncertainty::NoReadableVolume);
    };

    if let Some(newer) = later_cluster(ranking, found) {
        return Selection::Uncertain(SelectionUncertainty::NewerCluster { found, newer });
    }

    let pod_count = pod_count(model, ranking, found);
    let mut cluster_copies: Vec<&KnownCopy> = startable()
        .filter(|copy| copy.cluster == Some(found))
        .filter(|copy| {
            copy.live_data_volume()
                .is_some_and(|volume| volume.pod.pod().0 < pod_count)
        })
        .collect();
    cluster_copies.sort_by_key(|copy| std::cmp::Reverse(copy.used_at_ms));
    let cluster_size = cluster_copies.first().and_then(|copy| copy.member_count);
    let (contested, volumes): (Vec<&CopyVolume>, Vec<&CopyVolume>) = cluster_copies
        .iter()
        .filter_map(|copy| copy.live_data_volume())
        .partition(|volume| has_task_elsewhere(model, ranking, volume));

    let held_back = contested
        .first()
        .map(|volume| SelectionUncertainty::TaskElsewhere {
            found,
            pod: volume.pod.current(),
        });
    // The selection is final, so do not select a minority. It could not serve, and it would shut
    // out a majority that returns later.
    if selected.is_none()
        && !is_majority(model, ranking, &volumes, cluster_size, pod_count)
    {
        return Selection::Uncertain(
            held_back.unwrap_or(SelectionUncertainty::Minority { found }),
        );
    }
    Selection::Start {
        cluster: found,
        pod_count,
        volumes: volumes.into_iter().cloned().collect(),
        held_back,
    }
}

/// Returns how many pods may have a member of this cluster. The volumes of pods with a higher index
/// are leftovers of a scale-in.
///
/// The result is `node.count`, unless the newest data among the pods within that count lists more
/// members. A removed member may never have learned of its removal, so the data of the higher pods
/// is used only if there is no other.
fn pod_count(model: &Model, ranking: &Ranking, cluster: ClusterId) -> u16 {
    let (mut member_lists, mut higher_pod_lists) = (Vec::new(), Vec::new());
    for copy in ranking
        .readable()
        .filter(|copy| copy.cluster == Some(cluster))
    {
        let Some(volume) = copy.live_data_volume() else {
            continue;
        };
        let reader = model.inventory.readers.get(&volume.reservation);
        let list = (
            copy.last_entry_key(),
            reader.and_then(|reader| reader.last_pod),
        );
        if model.target.wants(volume.pod) {
            member_lists.push(list);
        } else {
            higher_pod_lists.push(list);
        }
    }
    if member_lists.is_empty() && model.state.cluster().selected_for_adoption().is_none()
    {
        member_lists = higher_pod_lists;
    }
    // Of two copies with the same last entry, only one may have applied a member's removal, so use
    // the shorter member list.
    let newest = member_lists.iter().map(|(entry, _)| *entry).max();
    let last_listed_pod = member_lists
        .iter()
        .filter(|(entry, _)| Some(*entry) == newest)
        .filter_map(|(_, last_pod)| *last_pod)
        .min();
    // Include the pods that already have a slot. The slots preserve an earlier result, because a
    // volume's reader task ends when its member starts.
    let with_slot = model.state.slots().names().map(SlotName::pod);
    with_slot
        .chain(last_listed_pod)
        .map(|pod| pod.0 + 1)
        .fold(model.target.members, u16::max)
}

/// Returns a cluster that came after `cluster` and may have served clients, if there is one.
fn later_cluster(ranking: &Ranking, cluster: ClusterId) -> Option<ClusterId> {
    let mut clusters = ranking.iter().filter_map(|copy| copy.cluster);
    clusters.find(|other| {
        ranking.is_later(*other, cluster) && !has_never_formed(ranking, *other)
    })
}

/// Whether an unfinished adoption may still start a member on a volume, now or when more hosts are back.
pub(crate) fn may_start(model: &Model, reservation: &ReservationId) -> bool {
    if !model.state.is_adopting() {
        return false;
    }
    let ranking = copies::rank(model);
    let selected = model.state.cluster().selected_for_adoption();
    let may_be_selected = |cluster: ClusterId| {
        selected.is_none_or(|selected| selected == cluster)
            && later_cluster(&ranking, cluster).is_none()
    };
    ranking.iter().any(|copy| {
        let Some(volume) = copy.live_data_volume() else {
            return false;
        };
        let is_damaged =
            copy.position.is_some() && matches!(copy.access, Access::Unreadable(_));
        volume.reservation == *reservation
            && model.state.slots().has(volume.pod)
            && !is_damaged
            && copy.cluster.is_none_or(may_be_selected)
    })
}

/// Returns when the selection stops waiting for volumes and backups to be read. The wait restarts
/// whenever another agent or volume appears.
pub(super) fn deadline(model: &Model) -> crate::model::time::Timestamp {
    let adopted = model.state.adopted_at().unwrap_or_default();
    adopted
        .max(model.inventory.last_discovery_at)
        .plus(READ_TIMEOUT)
}

/// Whether a cluster provably never served, because its restore was interrupted. The proof needs
/// the cluster of every copy to be known. This cluster's copies must be too few for a quorum, and
/// must never have seen a leader.
fn has_never_formed(ranking: &Ranking, cluster: ClusterId) -> bool {
    let is_unknown = |copy: &KnownCopy| copy.cluster.is_none();
    let cluster_copies = || ranking.iter().filter(|copy| copy.cluster == Some(cluster));
    let size = cluster_copies().filter_map(|copy| copy.member_count).max();
    !ranking.iter().any(is_unknown)
        && cluster_copies().all(KnownCopy::has_had_no_leader)
        && size.is_some_and(|size| cluster_copies().count() < quorum::majority(size))
}

/// Whether Mesos knows a task of this volume's pod on another volume, whose cluster is unknown and
/// may be a later one.
///
/// A task whose cluster is known does not count here. If its cluster is a later one, the ranking
/// holds back all volumes, even after that cluster's hosts were declared gone. If it is the same
/// cluster, the task only belongs to a member that was replaced.
fn has_task_elsewhere(model: &Model, ranking: &Ranking, volume: &CopyVolume) -> bool {
    let state = &model.state;
    let has_had_task = |other: &CopyVolume| {
        if other.is_retained {
            // The volume in a slot is that of the pod's last task, so only a retained volume can be
            // older than another retained one. An empty volume ID shows that there was a task: the
            // master knows a volume on an unreachable agent only through its task.
            volume.is_retained
                && state.left_volumes().iter().any(|former| {
                    *former.id() == other.reservation
                        && former.placement().volume_id.0.is_empty()
                })
        } else {
            state.slots()[other.pod].launch().is_some()
        }
    };
    ranking.iter().any(|copy| {
        let may_be_later = copy.cluster.is_none() && copy.access != Access::Gone;
        copy.live_data_volume().is_some_and(|other| {
            other.pod.current() == volume.pod.current()
                && other != volume
                && may_be_later
                && has_had_task(other)
        })
    })
}

/// Whether these volumes can form a quorum, and most pods of the service are accounted for.
fn is_majority(
    model: &Model,
    ranking: &Ranking,
    volumes: &[&CopyVolume],
    cluster_size: Option<usize>,
    pod_count: u16,
) -> bool {
    let expected_size = usize::from(pod_count);
    let read_pods = ranking
        .readable()
        .filter_map(|copy| Some(copy.live_data_volume()?.pod));
    let empty_pods = model
        .pods()
        .filter(|pod| model.state.volume_fault(*pod) == Some(VolumeFault::Missing));
    let accounted_pods: BTreeSet<SlotName> = read_pods
        .chain(empty_pods)
        .filter(|pod| pod.pod().0 < pod_count)
        .map(SlotName::current)
        .collect();

    let cluster_size = if pod_count > model.target.members {
        expected_size
    } else {
        // The guard file records the cluster size at the last start. An even size means that a
        // member was leaving, so round down to an odd number.
        cluster_size.map_or(expected_size, |size| {
            size.min(expected_size).saturating_sub(1) | 1
        })
    };
    let unidentified = ranking.readable().filter(|copy| copy.cluster.is_none());
    accounted_pods.len() >= quorum::majority(expected_size)
        && volumes.len() + unidentified.count() >= quorum::majority(cluster_size)
}
