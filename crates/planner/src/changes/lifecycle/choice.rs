//! Chooses the data that a cluster starts from. An adoption, a rollback, the advice after a lost quorum and
//! `service.reseed_after` all ask [`choose`], so they cannot disagree.
//!
//! | The service | Starts by itself | Otherwise |
//! |---|---|---|
//! | is adopted | the volumes of the newest cluster, if [nothing is in doubt](super::selection) | as without a quorum |
//! | is reseeded or rolled back | the source, or the next former member if that one is lost or away | waits for a source |
//! | has no quorum | nothing | waits while a copy that may be newer is being read, and then recovers the newest |

use etcd_launch::{ClusterId, SlotName};

use super::backup_comparison::{self, BackupUncertainty};
use super::selection::{self, Selection, SelectionUncertainty};
use crate::changes::restore::saving;
use crate::changes::volumes::save;
use crate::copies::{Access, CopyVolume, KnownCopy, Ranking, idle};
use crate::health::quorum_loss;
use crate::model::Model;
use crate::model::state::{MemberData, PersistedState, Restore, Slot, SwitchStep};

/// The decision about which data a cluster starts from, with the caveats that an operator should
/// know.
pub(crate) struct Choice<'r> {
    pub(crate) step: ChoiceStep<'r>,
    /// Why an adoption does not start some or all volumes.
    pub(crate) adoption_uncertainty: Option<SelectionUncertainty>,
    /// A volume on an unreachable host that may have newer data than the chosen copy.
    pub(crate) unreachable_volume: Option<&'r CopyVolume>,
}

pub(crate) enum ChoiceStep<'r> {
    /// Start etcd on these volumes, each as the member whose data it holds.
    Start {
        cluster: ClusterId,
        /// How many pods may have a member of the cluster.
        pod_count: u16,
        volumes: Vec<CopyVolume>,
    },
    /// The next cluster starts from this former member's data.
    StartFrom(MemberData),
    /// Wait, because volumes, tasks or backups are still being read.
    Wait,
    /// Only a reseed or a restore brings a quorum back. `newest` is `None` if no copy can be read.
    Recover {
        newest: Option<&'r KnownCopy>,
        /// Why a backup may still turn out newer.
        uncertainty: Option<BackupUncertainty<'r>>,
    },
}

/// Chooses the data that the cluster starts from. `state` is the model's persisted state, including
/// the changes of the current planner pass.
pub(crate) fn choose<'r>(
    model: &'r Model,
    state: &PersistedState,
    ranking: &'r Ranking,
) -> Choice<'r> {
    let without_doubt = |step| Choice {
        step,
        adoption_uncertainty: None,
        unreachable_volume: None,
    };
    if !state.cluster().is_formed()
        && let Some(source) = state
            .restore()
            .and_then(|restore| member_data_source(model, state, restore))
    {
        return without_doubt(ChoiceStep::StartFrom(source));
    }
    if !state.is_adopting() {
        return choose_recovery(model, ranking);
    }
    let doubt = match selection::select(model, ranking) {
        Selection::Pending => return without_doubt(ChoiceStep::Wait),
        Selection::Start {
            cluster,
            pod_count,
            volumes,
            held_back,
        } if has_adoption_work(state, cluster, &volumes) => {
            return Choice {
                adoption_uncertainty: held_back,
                ..without_doubt(ChoiceStep::Start {
                    cluster,
                    pod_count,
                    volumes,
                })
            };
        }
        Selection::Start { held_back, .. } => held_back,
        Selection::Uncertain(doubt) => Some(doubt),
    };
    Choice {
        adoption_uncertainty: doubt,
        ..choose_recovery(model, ranking)
    }
}

/// Whether an adoption still has to select the cluster, start one of the selected volumes, or
/// remove another cluster's volume from a slot.
fn has_adoption_work(
    state: &PersistedState,
    cluster: ClusterId,
    volumes: &[CopyVolume],
) -> bool {
    let slot = |name: SlotName| state.slots().get(name);
    let has_started = |name| {
        slot(name)
            .is_some_and(|slot| slot.volume().is_some() && !slot.is_being_compared())
    };
    let can_start = |volume: &CopyVolume| {
        let pod = volume.pod.current();
        let is_waiting = volume.is_retained || !has_started(volume.pod);
        is_waiting && !(has_started(pod) && has_started(pod.leaving()))
    };
    let is_foreign = |slot: &Slot| {
        slot.is_being_compared()
            && slot.found_cluster_id().is_some_and(|it| it != cluster)
    };
    let has_work = state.cluster().selected_for_adoption().is_none()
        || volumes.iter().any(can_start)
        || state.slots().values().any(is_foreign);
    // Once an operator has requested a restore or reseed, the adoption must not start any other
    // etcd.
    has_work && !state.is_restoring()
}

/// Returns the member data that a reseed or rollback starts from.
///
/// This is the current source, unless that has lost its volume or a rollback would have to wait for
/// its host. Another former member's data is then used instead. Returns `None` if the restore is
/// from a backup, or if no member data is left.
fn member_data_source(
    model: &Model,
    state: &PersistedState,
    restore: &Restore,
) -> Option<MemberData> {
    let current = restore.member()?;
    let is_up = |source: &&MemberData| {
        state
            .slots()
            .name_of(source.slot)
            .is_some_and(|pod| !quorum_loss::is_host_away(model, pod))
    };
    let reachable: Vec<&MemberData> =
        restore.rollback_sources.iter().filter(is_up).collect();
    // Check that enough sources are reachable. With too few, the unreachable hosts may have the
    // only copies of an acknowledged write.
    let mut replaced = state
        .replaced_clusters()
        .iter()
        .filter(|replaced| saving::is_source(state, replaced));
    let has_all_writes = replaced.any(|replaced| {
        reachable.len() >= state.copies_of(replaced).required_volume_count()
    });

    let slot = state
        .slots()
        .values()
        .find(|slot| slot.id() == current.slot);
    let may_have_served = state.lifecycle().step() == Some(SwitchStep::Starting)
        && slot.and_then(Slot::launch).is_some();
    let should_skip_current =
        restore.is_rollback() && !is_up(&&current) && has_all_writes && !may_have_served;
    if slot.and_then(Slot::volume).is_some() && !should_skip_current {
        return Some(current);
    }
    match reachable.first() {
        Some(next) if has_all_writes => Some(**next),
        _ => restore.rollback_sources.first().copied(),
    }
}

/// Chooses the newest readable copy for a cluster without a quorum, or waits while a copy that may
/// be newer is being read.
fn choose_recovery<'r>(model: &'r Model, ranking: &'r Ranking) -> Choice<'r> {
    if idle::has_untracked_volumes(model) {
        return Choice {
            step: ChoiceStep::Wait,
            adoption_uncertainty: None,
            unreachable_volume: None,
        };
    }
    let newest = ranking
        .readable()
        .find(|copy| !copy.is_empty() && !is_save_already_attempted(model, copy));
    let may_be_newer = |copy: &&KnownCopy| {
        Some(*copy) != newest
            && newest.is_none_or(|newest| ranking.may_be_newer(copy, newest))
    };
    let possibly_newer = || ranking.iter().filter(may_be_newer);

    // Retained volumes matter only if the cluster is unknown. With its state intact, the scheduler
    // knows that a pod's former volumes have no write that its member lacks.
    let counts_retained = model.state.formed_cluster_id().is_none();
    let unreachable = possibly_newer().filter(|copy| copy.access == Access::Unreachable);
    let absent = unreachable
        .filter_map(KnownCopy::volume)
        .find(|volume| counts_retained || !volume.is_retained);

    let is_unranked = |copy: &KnownCopy| match copy.access {
        Access::Reading => true,
        Access::Readable => copy.volume().is_some() && copy.position.is_none(),
        _ => false,
    };
    let has_possibly_newer_volume = possibly_newer()
        .any(|copy| copy.access == Access::Readable && copy.volume().is_some());
    let is_undecided = possibly_newer().any(is_unranked)
        || newest.is_some_and(|newest| {
            has_possibly_newer_volume && is_unranked(newest)
                || awaits_end_of_wal(model, ranking, newest)
        });
    let step = if is_undecided {
        ChoiceStep::Wait
    } else {
        ChoiceStep::Recover {
            newest,
            uncertainty: backup_comparison::validate(model, newest).err(),
        }
    };
    Choice {
        step,
        adoption_uncertainty: None,
        unreachable_volume: absent,
    }
}

/// Whether a copy on a retained volume is no longer a candidate for recovery. While a voter still
/// has data, such a copy can only be saved as a backup, and that has already succeeded or failed.
fn is_save_already_attempted(model: &Model, copy: &KnownCopy) -> bool {
    let volume = copy.volume().filter(|volume| volume.is_retained);
    let persisted_volume =
        volume.and_then(|volume| model.state.volume(&volume.reservation));
    let has_result = persisted_volume.is_some_and(|volume| {
        let state = save::state(model, volume);
        state.has_succeeded() || state.failure().is_some()
    });
    has_result && !idle::may_be_recovery_source(model)
}

/// Whether a running member has to report the end of its WAL before it can be compared with a
/// backup. etcd's status pairs the commit index with the current term, so only the WAL shows the
/// real last entry.
fn awaits_end_of_wal(model: &Model, ranking: &Ranking, copy: &KnownCopy) -> bool {
    let Some(volume) = copy.volume() else {
        return false;
    };
    let has_backup = ranking
        .iter()
        .any(|backup| backup.volume().is_none() && backup.cluster == copy.cluster);
    let is_member = !volume.is_retained && model.runs(volume.pod);
    let knows_wal = model
        .seen(volume.pod)
        .disk_space_report
        .is_some_and(|report| report.log_end.is_some());
    has_backup && is_member && !knows_wal
}
