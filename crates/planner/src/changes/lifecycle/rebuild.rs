//! Implements `backup.restore_from=latest`: a new service starts from the newest backup in its
//! store.
//!
//! No cluster is bootstrapped until that backup has passed the usual check before a restore, so
//! clients never see an empty cluster. After the check, it is an ordinary restore. A failed check
//! is not persisted: the lifecycle stays `Absent` and the check is repeated, so no further command
//! is needed once the store is repaired or the options are changed.

use std::time::Duration;

use etcd_config::LATEST_BACKUP;
use etcd_launch::SlotName;

use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::state::{
    ClusterInput, Initiator, Lifecycle, PersistedState, RestoreRequest, RestoreSource,
};
use crate::model::target::Target;
use crate::reconcile::draft::Draft;
use crate::waiting::WaitingReason;

const CHECK_RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// Whether the first cluster has to wait for a backup.
#[must_use]
pub fn awaits_backup(state: &PersistedState, target: &Target) -> bool {
    target.restores_latest() && state.lifecycle() == Lifecycle::Absent
}

/// Has the scheduler find and check the newest backup, and sets the waiting reason of the initial
/// members in `pods`.
pub(super) fn check_backup(draft: &mut Draft<'_>, pods: &[SlotName]) {
    let model = draft.model;
    let failure = model.observed.rebuild_failure.as_ref();
    let retry_at = failure.map(|(at, _)| at.plus(CHECK_RETRY_INTERVAL));
    let is_checking =
        model.is_in_flight(|effect| matches!(effect, Effect::PrepareRestore { .. }));
    match retry_at {
        _ if is_checking => {}
        Some(at) if at > draft.now() => draft.wake_at(at),
        _ => draft.effects.push(Effect::PrepareRestore {
            backup: LATEST_BACKUP.to_owned(),
            must_save: false,
            without_saving: true,
            since: draft.now(),
        }),
    }
    let reason = match failure {
        Some((_, why)) => WaitingReason::NoBackupToRestore { why: why.clone() },
        None => WaitingReason::CheckingNewestBackup,
    };
    for &pod in pods {
        let has_check_failed = failure.is_some();
        draft.wait(pod, WaitingReason::AwaitingBackup { has_check_failed });
    }
    draft.service_waiting = Some(reason);
}

/// Records the result of checking the newest backup, and starts the restore if it passed. Does
/// nothing if the service is no longer waiting for a backup.
pub(crate) fn record_check(model: &mut Model, result: Result<RestoreSource, String>) {
    if !awaits_backup(&model.state, &model.target) {
        return;
    }
    let source = match result {
        Ok(source) => source,
        Err(why) => {
            model.observed.rebuild_failure = Some((model.clock, why));
            return;
        }
    };
    model.observed.rebuild_failure = None;
    let request = RestoreRequest::new(Initiator::RestoreFrom, model.clock);
    let backup = LATEST_BACKUP.to_owned();
    let cluster = model.state.cluster_mut();
    cluster.apply(ClusterInput::RequestRestore(backup, request));
    cluster.apply(ClusterInput::SourceChecked(source));
}
