//! Chooses the data that a cluster starts from. An adoption, a rollback, the advice after a lost quorum and
//! `service.reseed_after` all ask [`choose`], so they cannot disagree.
//!
//! | The service | Starts by itself | Otherwise |
//! |---|---|---|
//! | is adopted | the volumes of the newest cluster, if [nothing is in doubt](super::selection) | as without a quorum |
//! | is reseeded or rolled back | the source, or the next former member if that one is lost or away | waits for a source |
//! | has no quorum | nothing | waits while a copy that may be newer is being read, and then recovers the newest |

use etcd_launch::{ClusterId, SlotName};

use super::backup_comparison::{self, Uncertainty};
use super::selection::{self, Doubt, Selection};
use crate::changes::restore::saving;
use crate::changes::volumes::save;
use crate::copies::{Access, KnownCopy, Ranking, Volume, idle};
use crate::health::quorum_loss;
use crate::model::Model;
use crate::model::state::{MemberData, PersistedState, Restore, Slot, SwitchStep};

/// What to do about the data, and what an operator should know first.
pub(crate) struct Choice<'r> {
    pub(crate) step: Step<'r>,
    /// Why an adoption holds volumes back.
    pub(crate) doubt: Option<Doubt>,
    /// A volume that may have newer data than the step's, and whose host is away.
    pub(crate) absent: Option<&'r Volume>,
}

pub(crate) enum Step<'r> {
    /// The members on these volumes start as they were.
    Start {
        cluster: ClusterId,
        /// How many pods may have a member of the cluster.
        pod_count: u16,
        volumes: Vec<Volume>,
    },
    /// The next cluster starts from this former member's data.
    StartFrom(MemberData),
    /// More evidence is on its way.
    Wait,
    /// Only a reseed or a restore brings a quorum back. `newest` is `None` if no copy can be read.
    Recover {
        newest: Option<&'r KnownCopy>,
        /// Why a backup may still turn out newer.
        uncertainty: Option<Uncertainty<'r>>,
    },
}

/// `state` is the model's, with the changes of the current pass.
pub(crate) fn choose<'r>(
    model: &'r Model,
    state: &PersistedState,
    ranking: &'r Ranking,
) -> Choice<'r> {
    let without_doubt = |step| Choice {
        step,
        doubt: None,
        absent: None,
    };
    if !state.cluster().is_formed()
        && let Some(source) = state
            .restore()
            .and_then(|restore| source(model, state, restore))
    {
        return without_doubt(Step::StartFrom(source));
    }
    if !state.is_adopting() {
        return recovery(model, ranking);
    }
    let doubt = match selection::select(model, ranking) {
        Selection::Pending => return without_doubt(Step::Wait),
        Selection::Start {
            cluster,
            pod_count,
            volumes,
            held_back,
        } if has_work(state, cluster, &volumes) => {
            return Choice {
                doubt: held_back,
                ..without_doubt(Step::Start {
                    cluster,
                    pod_count,
                    volumes,
                })
            };
        }
        Selection::Start { held_back, .. } => held_back,
        Selection::Doubt(doubt) => Some(doubt),
    };
    Choice {
        doubt,
        ..recovery(model, ranking)
    }
}

/// Whether an adoption has yet to start one of the selected volumes, or to take another cluster's out of its slot.
fn has_work(state: &PersistedState, cluster: ClusterId, volumes: &[Volume]) -> bool {
    let slot = |name: SlotName| state.slots().get(name);
    let has_started = |name| {
        slot(name)
            .is_some_and(|slot| slot.volume().is_some() && !slot.is_being_compared())
    };
    let can_start = |volume: &Volume| {
        let pod = volume.pod.current();
        let is_waiting = volume.is_retained || !has_started(volume.pod);
        is_waiting && !(has_started(pod) && has_started(pod.leaving()))
    };
    let is_foreign = |slot: &Slot| {
        slot.is_being_compared() && slot.noted_cluster().is_some_and(|it| it != cluster)
    };
    let has_work = state.cluster().selected().is_none()
        || volumes.iter().any(can_start)
        || state.slots().values().any(is_foreign);
    // An operator has chosen, and no other etcd may start meanwhile.
    has_work && !state.is_restoring()
}

/// The source of a reseed or rollback, or another former member's data if that has lost its volume or a rollback would wait
/// for its host. `None` for a backup, and if no such data is left.
fn source(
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
    // With fewer, the absent hosts may have the only copies of a write.
    let mut replaced = state
        .replaced()
        .iter()
        .filter(|replaced| saving::is_source(state, replaced));
    let has_all_writes =
        replaced.any(|replaced| reachable.len() >= state.copies_of(replaced).to_read());

    let slot = state
        .slots()
        .values()
        .find(|slot| slot.id() == current.slot);
    let may_have_served = state.lifecycle().step() == Some(SwitchStep::Starting)
        && slot.and_then(Slot::launch).is_some();
    let is_passed_over =
        restore.is_rollback() && !is_up(&&current) && has_all_writes && !may_have_served;
    if slot.and_then(Slot::volume).is_some() && !is_passed_over {
        return Some(current);
    }
    let next = reachable.first().copied().filter(|_| has_all_writes);
    next.or(restore.rollback_sources.first()).copied()
}

fn recovery<'r>(model: &'r Model, ranking: &'r Ranking) -> Choice<'r> {
    if idle::are_some_unknown(model) {
        return Choice {
            step: Step::Wait,
            doubt: None,
            absent: None,
        };
    }
    let newest = ranking
        .readable()
        .find(|copy| !copy.is_empty() && !is_spent(model, copy));
    let may_be_newer = |copy: &&KnownCopy| {
        Some(*copy) != newest
            && newest.is_none_or(|newest| ranking.may_be_newer(copy, newest))
    };
    let rivals = || ranking.iter().filter(may_be_newer);

    // A scheduler that has its state knows that a pod's former volumes have nothing that its member lacks.
    let counts_retained = model.state.known_cluster().is_none();
    let unreachable = rivals().filter(|copy| copy.access == Access::Unreachable);
    let absent = unreachable
        .filter_map(KnownCopy::volume)
        .find(|volume| counts_retained || !volume.is_retained);

    let is_unranked = |copy: &KnownCopy| match copy.access {
        Access::Reading => true,
        Access::Readable => copy.volume().is_some() && copy.position.is_none(),
        _ => false,
    };
    let has_rival =
        rivals().any(|copy| copy.access == Access::Readable && copy.volume().is_some());
    let is_open = rivals().any(is_unranked)
        || newest.is_some_and(|newest| {
            has_rival && is_unranked(newest) || awaits_end_of_wal(model, ranking, newest)
        });
    let step = if is_open {
        Step::Wait
    } else {
        Step::Recover {
            newest,
            uncertainty: backup_comparison::validate(model, newest).err(),
        }
    };
    Choice {
        step,
        doubt: None,
        absent,
    }
}

/// Whether a retained copy has no command left while a voter has data: it can then only be saved, and that has been tried.
fn is_spent(model: &Model, copy: &KnownCopy) -> bool {
    let volume = copy.volume().filter(|volume| volume.is_retained);
    let row = volume.and_then(|volume| model.state.volume(&volume.reservation));
    let has_result = row.is_some_and(|row| {
        let state = save::state(model, row);
        state.has_succeeded() || state.failure().is_some()
    });
    has_result && !idle::are_candidates(model)
}

/// Whether a member has to report its WAL before it can be ranked with a backup. etcd's own answer names the commit
/// index with the current term, and only the WAL tells the last entry.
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
        .disk_room
        .is_some_and(|report| report.log_end.is_some());
    has_backup && is_member && !knows_wal
}
