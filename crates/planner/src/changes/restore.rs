//! The plan `restore`, the validation of its requests, and the work on volumes around a switch: [`staging`] before
//! it and [`saving`] after it. [`super::lifecycle`] decides when each of them happens.

pub mod disk_space;
pub(crate) mod jobs;
pub mod preview;
pub(crate) mod validation;

pub(crate) mod saving;
pub mod staging;

use etcd_config::DeployStrategy;
use etcd_launch::SlotName;
pub use jobs::latest_report as volume_report;
pub use validation::{
    RestoreRefusal, validate_backup_restore, validate_reseed,
    validate_restore_without_saving,
};

use super::lifecycle::rollback;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::plan_command::{PlanCommand, PlanRefusal, PlanVerb};
use crate::model::state::{Lifecycle, PersistedState, RestoreSource, RestoreStage};
use crate::model::target::Target;
use crate::procedure::Procedure;
use crate::waiting::{RestoreStep, WaitingReason};

pub(crate) struct RestorePlan;

impl Procedure for RestorePlan {
    fn is_idle(&self, state: &PersistedState) -> bool {
        state.restore().is_none()
    }

    fn has_work_left(
        &self,
        model: &Assessment<'_>,
        state: &PersistedState,
        index: SlotName,
    ) -> Option<bool> {
        let saves =
            saving::first_save_progress(model).is_some_and(|(pod, _)| pod == index);
        Some(saves || lacks_data(model, state, index))
    }

    fn validate_plan_command(
        &self,
        model: &Model,
        told: &PlanCommand,
    ) -> Option<Result<(), PlanRefusal>> {
        Some(match told.verb {
            PlanVerb::Stop if rollback::begin(&mut model.state.clone(), "") => Ok(()),
            PlanVerb::Start | PlanVerb::Restart => Err(PlanRefusal::NeedsBackup),
            _ => Err(PlanRefusal::NothingToDo),
        })
    }

    fn execute_plan_command(&self, model: &mut Model, told: &PlanCommand) -> bool {
        rollback::begin(
            &mut model.state,
            &format!("{} stopped the restore", told.by),
        );
        true
    }

    fn strategy(&self, _: &Target) -> DeployStrategy {
        DeployStrategy::Parallel
    }

    fn activity_outside_steps(&self, model: &Model) -> Option<WaitingReason> {
        let restore = model.state.restore()?;
        let stages = model.state.cluster().is_formed();
        let backup = || restore.what.clone();
        let step = match staging::progress(model).filter(|_| stages) {
            Some(staging) if restore.awaits_check() => RestoreStep::CheckingAndStaging {
                backup: backup(),
                staging,
            },
            Some(staging) => RestoreStep::Staging(staging),
            None if restore.awaits_check() => {
                RestoreStep::CheckingBackup { backup: backup() }
            }
            None if matches!(model.state.lifecycle(), Lifecycle::Staging) => {
                match restore.source()? {
                    RestoreSource::Reseed(_) | RestoreSource::Rollback(_) => {
                        RestoreStep::CheckingSource {
                            source_name: restore.what.clone(),
                        }
                    }
                    RestoreSource::Backup { .. } => RestoreStep::CheckingMembers,
                }
            }
            None => return saving::first_save_progress(model).map(|(_, reason)| reason),
        };
        Some(WaitingReason::PreparingRestore { step })
    }

    fn errors(&self, model: &Model) -> Vec<String> {
        let restore = model.state.restore().into_iter();
        let failed = restore.filter_map(|restore| match &restore.stage {
            RestoreStage::Failed(why) => Some(restore.not_restored(why)),
            _ => restore.error.clone(),
        });
        failed.collect()
    }
}

/// Whether a pod does not have the restored data yet.
pub(crate) fn lacks_data(
    model: &Assessment<'_>,
    state: &PersistedState,
    pod: SlotName,
) -> bool {
    if !state.is_restoring() {
        return false;
    }
    // A pod that growth has yet to add belongs to the plan `deploy`.
    let slot = state.slots().get(pod);
    let is_member = slot
        .is_some_and(|slot| slot.is_deployed() || slot.membership().enrolled().is_some());
    state.lifecycle() != Lifecycle::Joining
        || is_member && !model.status(pod).is_serving()
}
