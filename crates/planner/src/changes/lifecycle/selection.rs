//! Decides which volumes may start while a service is adopted without a quorum.
//!
//! Restores and reseeds leave the volumes of replaced clusters behind, and those may be enough for a quorum of their
//! own. Started, they would serve old data and fork the history. So no etcd starts on a volume before an executor has
//! read it, and none at all while there is evidence of a newer cluster. The members that do start tell who the others
//! are as soon as they have a quorum.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_launch::{ClusterId, SlotName};

use crate::copies::{self, Access, KnownCopy, Ranking, Volume};
use crate::health::{other_clusters, quorum};
use crate::model::Model;
use crate::model::inventory::StoredBackups;
use crate::model::offer::ReservationId;
use crate::model::state::VolumeFault;

/// Volumes and backups that have not been read after this time are no longer waited for.
pub(super) const ALL_WITHIN: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Selection {
    /// More evidence is on its way.
    Pending,
    Start {
        cluster: ClusterId,
        /// How many pods may have a member of it.
        pod_count: u16,
        /// Its volumes that may start, the most recently used one first.
        volumes: Vec<Volume>,
        /// Why another one of them may not.
        held_back: Option<Doubt>,
    },
    /// An operator has to bring hosts back, or choose.
    Doubt(Doubt),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// The volumes that can be read are of `found`, and a task, volume or backup shows that `newer` came later.
    NewerCluster {
        found: ClusterId,
        newer: ClusterId,
    },
    /// The majority needs a volume of this pod, whose last task ran on another one.
    TaskElsewhere {
        found: ClusterId,
        pod: SlotName,
    },
    /// So few volumes could be what an earlier cluster has left.
    Minority {
        found: ClusterId,
    },
    NoReadableVolume,
}

pub(super) fn select(model: &Model, ranking: &Ranking) -> Selection {
    let selected = model.state.cluster().selected();
    let may_wait = model.clock < deadline(model);
    let is_pending = |copy: &KnownCopy| {
        let is_of_other = selected
            .zip(copy.cluster)
            .is_some_and(|(own, its)| own != its);
        copy.access == Access::Reading && !is_of_other
            || copy.access == Access::Readable && copy.cluster.is_none()
    };
    let lacks_backups = model.inventory.backups == StoredBackups::Pending;
    if other_clusters::awaits_list(model)
        || may_wait && (lacks_backups || ranking.iter().any(is_pending))
    {
        return Selection::Pending;
    }

    let startable = || ranking.readable().filter(|copy| copy.in_place().is_some());
    let mut clusters = startable().filter_map(|copy| copy.cluster);
    let newest = clusters.clone().next();
    let formed = clusters.find(|cluster| !has_never_formed(ranking, *cluster));
    let Some(found) = selected.or(formed).or(newest) else {
        return Selection::Doubt(Doubt::NoReadableVolume);
    };

    if let Some(newer) = later_cluster(ranking, found) {
        return Selection::Doubt(Doubt::NewerCluster { found, newer });
    }

    let pod_count = pod_count(model, ranking, found);
    let mut own: Vec<&KnownCopy> = startable()
        .filter(|copy| copy.cluster == Some(found))
        .filter(|copy| {
            copy.in_place()
                .is_some_and(|volume| volume.pod.pod().0 < pod_count)
        })
        .collect();
    own.sort_by_key(|copy| std::cmp::Reverse(copy.used_at_ms));
    let size = own.first().and_then(|copy| copy.members);
    let (contested, volumes): (Vec<&Volume>, Vec<&Volume>) = own
        .iter()
        .filter_map(|copy| copy.in_place())
        .partition(|volume| has_task_elsewhere(model, ranking, volume));

    let held_back = contested.first().map(|volume| Doubt::TaskElsewhere {
        found,
        pod: volume.pod.current(),
    });
    // The selection is final. A minority cannot serve, and selecting it would shut out a majority that returns later.
    if selected.is_none() && !is_majority(model, ranking, &volumes, size, pod_count) {
        return Selection::Doubt(held_back.unwrap_or(Doubt::Minority { found }));
    }
    Selection::Start {
        cluster: found,
        pod_count,
        volumes: volumes.into_iter().cloned().collect(),
        held_back,
    }
}

/// How many pods may have a member of this cluster. The volumes of higher pods are those that a scale-in has left.
///
/// That is `node.count`, unless the newest data of those pods lists more members. A removed member may never have
/// learned of its removal, so the higher pods' own data counts only if there is no other.
fn pod_count(model: &Model, ranking: &Ranking, cluster: ClusterId) -> u16 {
    let (mut lists, mut of_higher_pods) = (Vec::new(), Vec::new());
    for copy in ranking
        .readable()
        .filter(|copy| copy.cluster == Some(cluster))
    {
        let Some(volume) = copy.in_place() else {
            continue;
        };
        let reader = model.inventory.readers.get(&volume.reservation);
        let list = (copy.entry(), reader.and_then(|reader| reader.last_pod));
        if model.target.wants(volume.pod) {
            lists.push(list);
        } else {
            of_higher_pods.push(list);
        }
    }
    if lists.is_empty() && model.state.cluster().selected().is_none() {
        lists = of_higher_pods;
    }
    // Of two copies with the same last entry, only one may have applied a removal.
    let newest = lists.iter().map(|(entry, _)| *entry).max();
    let listed = lists
        .iter()
        .filter(|(entry, _)| Some(*entry) == newest)
        .filter_map(|(_, last_pod)| *last_pod)
        .min();
    // The slots keep an earlier result, since a volume's reader ends when its member starts.
    let with_slot = model.state.slots().names().map(SlotName::pod);
    with_slot
        .chain(listed)
        .map(|pod| pod.0 + 1)
        .fold(model.target.members, u16::max)
}

/// A cluster that came after this one, and may have served.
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
    let selected = model.state.cluster().selected();
    let may_be_selected = |cluster: ClusterId| {
        selected.is_none_or(|selected| selected == cluster)
            && later_cluster(&ranking, cluster).is_none()
    };
    ranking.iter().any(|copy| {
        let Some(volume) = copy.in_place() else {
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

/// The end of the wait for evidence. It begins again whenever more may be read.
pub(super) fn deadline(model: &Model) -> crate::model::time::Timestamp {
    let adopted = model.state.adopted().unwrap_or_default();
    adopted.max(model.inventory.grown_at).plus(ALL_WITHIN)
}

/// Whether a restore was interrupted before its cluster could serve. The proof needs every volume: those of this
/// cluster are too few for a quorum and have seen no leader, and no other one could be of it.
fn has_never_formed(ranking: &Ranking, cluster: ClusterId) -> bool {
    let is_unknown = |copy: &KnownCopy| copy.cluster.is_none();
    let own = || ranking.iter().filter(|copy| copy.cluster == Some(cluster));
    let size = own().filter_map(|copy| copy.members).max();
    !ranking.iter().any(is_unknown)
        && own().all(KnownCopy::has_had_no_leader)
        && size.is_some_and(|size| own().count() < quorum::majority(size))
}

/// Whether Mesos knows a task of the volume's pod on another volume, whose cluster is unknown and may be a later one.
///
/// A task that names its cluster is in the ranking, where a later cluster holds back all volumes, also after its hosts
/// were declared gone. One of the same cluster is only that of a member that was replaced.
fn has_task_elsewhere(model: &Model, ranking: &Ranking, volume: &Volume) -> bool {
    let state = &model.state;
    let has_had_task = |other: &Volume| {
        if other.is_retained {
            // A slot has the volume of the pod's last task. The master knows a volume on an unreachable agent only by
            // its task, and not its ID.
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
        copy.in_place().is_some_and(|other| {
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
    volumes: &[&Volume],
    size: Option<usize>,
    pod_count: u16,
) -> bool {
    let wanted = usize::from(pod_count);
    let read = ranking
        .readable()
        .filter_map(|copy| Some(copy.in_place()?.pod));
    let empty = model
        .pods()
        .filter(|pod| model.state.volume_fault(*pod) == Some(VolumeFault::Missing));
    let accounted: BTreeSet<SlotName> = read
        .chain(empty)
        .filter(|pod| pod.pod().0 < pod_count)
        .map(SlotName::current)
        .collect();

    let size = if pod_count > model.target.members {
        wanted
    } else {
        // The guard file has the size at the last start. One of an even number was leaving.
        size.map_or(wanted, |size| size.min(wanted).saturating_sub(1) | 1)
    };
    let unidentified = ranking.readable().filter(|copy| copy.cluster.is_none());
    accounted.len() >= quorum::majority(wanted)
        && volumes.len() + unidentified.count() >= quorum::majority(size)
}
