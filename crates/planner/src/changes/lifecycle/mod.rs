//! The cluster lifecycle: which data a cluster starts from, and when. One state machine owns that
//! decision.
//!
//! The states are in `model/state/cluster.rs`, and their transitions in
//! `model/state/transition.rs`.
//!
//! # Guarantees
//!
//! * **A cluster forms once.** Its IDs are persisted before its first launch, and a formed cluster
//!   is abandoned only for a restore, a reseed or `service.reseed_after`.
//! * **Nothing changes before the members stop.** A restore that fails or is cancelled before then
//!   leaves no trace.
//! * **Replaced data stays** on its volumes until a backup or the new cluster has its writes, or an
//!   operator discards it.
//! * **A replaced cluster never starts automatically** while a task, a volume or a backup shows
//!   that a newer one exists.
//! * **[One function](choice) chooses the data, by [one ranking](crate::copies).** If a copy may be
//!   newer but cannot be read, the scheduler waits until its host returns or is declared gone.
//! * **Every outage is recoverable** as long as one copy can be read, and `status` says how.
//!
//! These guarantees assume that a fenced host is really off, and that Mesos lists the tasks of
//! unreachable agents. If the persisted state, the framework and all hosts of the newest cluster
//! are lost together, only a backup can show that this cluster existed.
//!
//! # Flow
//!
//! 1. **Absent.** A scheduler without state first looks for an earlier service. If there is none,
//!    [`bootstrap`] chooses the initial members, and the service is **bootstrapping** until one of
//!    them proves a quorum. With `backup.restore_from=latest`, [`rebuild`] begins a restore
//!    instead.
//! 2. **Adopting.** If there is an earlier service, [`adoption`] rebuilds its state. If no quorum
//!    answers, [`comparison`] and [reader tasks](crate::changes::volumes::readers) read the
//!    volumes, and [`selection`] decides which may start. In case of doubt, an operator chooses.
//! 3. **Running.** Other modules add, replace and remove members. If the quorum is permanently
//!    lost, [`choice`] finds the newest copy, which `status` then recommends.
//! 4. **Staging.** An operator has requested a restore or a [`reseed`]. [`switching`] has the
//!    source checked and staged while the members still serve.
//! 5. **Switching.** All members stop, [`fencing`] abandons the unreachable ones, and [`bootstrap`]
//!    forms a new cluster from the source. Once it has a quorum, the remaining members are
//!    **joining**, and the replaced data is saved.
//! 6. **Rolling back.** Until the new cluster has a quorum, [`rollback`] can bring the former data
//!    back. If neither the source nor the former data is usable, the service is **awaiting a
//!    source**: reader tasks report the idle volumes, and an operator chooses again.

pub(crate) mod adoption;
pub(crate) mod backup_comparison;
pub(crate) mod bootstrap;
pub(crate) mod choice;
pub(crate) mod comparison;
pub(crate) mod fencing;

pub(crate) mod rebuild;
pub(crate) mod reseed;
mod reseed_policy;
pub(crate) mod rollback;
pub(crate) mod selection;
mod slots;
pub(crate) mod switching;

use crate::changes::restore::{jobs, saving, staging};
use crate::changes::volumes::export;
use crate::model::state::{Lifecycle, SwitchStep};
use crate::reconcile::draft::Draft;

/// Takes the next step of a restore, a reseed or a rollback.
pub(crate) fn advance(draft: &mut Draft<'_>) {
    reseed_policy::request_if_due(draft);
    staging::forget_unneeded(draft);
    saving::record_reseed(&mut draft.state);
    take_step(draft);
    // Run this after the step: the step may have begun stopping the members, and if no task is
    // running, the stop completes in this same pass.
    fencing::abandon_unreachable_hosts(draft);
    rollback::replace_unusable_source(draft);
    staging::forget_unneeded(draft);
    saving::forget_deleted(draft);
    export::advance(draft);
    jobs::send_job_requests(draft);
}

fn take_step(draft: &mut Draft<'_>) {
    let Some(restore) = draft.state.restore().cloned() else {
        return;
    };
    match draft.state.lifecycle() {
        Lifecycle::Staging | Lifecycle::CheckingSource(_) if restore.awaits_check() => {
            switching::check_backup(draft, &restore)
        }
        Lifecycle::Staging
        | Lifecycle::Switching(SwitchStep::Outdated)
        | Lifecycle::RollingBack(SwitchStep::Outdated) => {
            switching::stop_members(draft, &restore)
        }
        Lifecycle::Switching(SwitchStep::Starting) => {
            switching::roll_back_if_majority_fails(draft, &restore)
        }
        Lifecycle::Joining => switching::complete_if_joined(draft),
        // `bootstrap` stops and starts the members in these states.
        Lifecycle::Switching(SwitchStep::Stopping | SwitchStep::Stopped)
        | Lifecycle::RollingBack(
            SwitchStep::Stopping | SwitchStep::Stopped | SwitchStep::Starting,
        )
        | Lifecycle::Absent
        | Lifecycle::Bootstrapping
        | Lifecycle::AbandoningBootstrap => {}
        Lifecycle::Adopting
        | Lifecycle::Running
        | Lifecycle::Stopped
        | Lifecycle::AwaitingSource(_)
        | Lifecycle::CheckingSource(_) => {}
    }
}
