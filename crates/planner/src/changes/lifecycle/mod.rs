//! The life of the cluster: which data it starts from, and when.

pub(crate) mod adoption;
pub(crate) mod bootstrap;
pub(crate) mod fencing;
pub(crate) mod newest_data;
mod reseed_policy;
pub(crate) mod rollback;
pub(crate) mod switching;
mod third_volumes;
pub(crate) mod transition;

use crate::changes::restore::{jobs, saving, sources, staging};
use crate::health::quorum_loss;
use crate::model::record::{Lifecycle, Source, SwitchStep};
use crate::turn::draft::Draft;

/// Takes the next step of a restore, a reseed or a rollback.
pub(crate) fn advance(draft: &mut Draft<'_>) {
    reseed_policy::request_if_due(draft);
    if let Some(outage) = quorum_loss::total_loss(draft.model, sources::remedies) {
        draft.service_waiting = Some(outage.reason());
    }
    staging::forget_unneeded(draft);
    saving::record_reseed(&mut draft.record);
    take_step(draft);
    // The step may have begun the stop, and without running tasks that ends in this pass.
    fencing::leave_absent_hosts(draft);
    rollback::keep_source_usable(draft);
    staging::forget_unneeded(draft);
    saving::go_on(draft);
    jobs::ask(draft);
}

fn take_step(draft: &mut Draft<'_>) {
    let Some(restore) = draft.record.restore.clone() else {
        return;
    };
    match draft.record.lifecycle() {
        Lifecycle::Staging(_, Source::Unchecked) | Lifecycle::CheckingSource(_) => {
            switching::check_backup(draft, &restore)
        }
        Lifecycle::Staging(_, Source::Checked | Source::Previous)
        | Lifecycle::Switching(SwitchStep::Outdated)
        | Lifecycle::RollingBack(SwitchStep::Outdated) => {
            switching::stop_members(draft, &restore)
        }
        Lifecycle::Switching(SwitchStep::Starting) => {
            switching::give_up_if_hopeless(draft, &restore)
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
        Lifecycle::Adopting | Lifecycle::Running | Lifecycle::AwaitingSource(_) => {}
    }
}
