//! Predicts whether a restore could take a complete safety backup, and whether the restored members
//! would get options that are known to work.

use etcd_launch::SlotName;

use super::saving;
use crate::health::{assess, quorum};
use crate::members::launch_config;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::target::LaunchConfig;

/// How complete a safety backup would be, given the volumes that are known to hold the current
/// data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SafetyBackup {
    /// The backup would have every acknowledged write. The data stays on the volumes until it is
    /// saved.
    Complete,
    /// Only a minority of the voters' volumes is intact, so the backup may lack the newest writes.
    Partial,
    /// No volume has data to save.
    Impossible,
}

/// Returns how much of the current data would be saved if a backup were restored now.
#[must_use]
pub fn predict_safety_backup(model: &Model, fenced: &[SlotName]) -> SafetyBackup {
    let model = &assess(model);
    let copies = saving::current_data_copies(model, &model.state, fenced, true);
    let intact = copies
        .iter()
        .filter(|(_, origin)| origin.is_voter && origin.reached != u64::MAX)
        .count();
    let voters = quorum::voter_count(&model.state);
    if intact + quorum::majority(voters) > voters {
        SafetyBackup::Complete
    } else if copies.is_empty() {
        SafetyBackup::Impossible
    } else {
        SafetyBackup::Partial
    }
}

/// The launch configurations with which voters have served.
fn working_configs(model: &Model) -> impl Iterator<Item = &LaunchConfig> {
    let voters = model.state.slots().values().filter(|slot| slot.votes());
    voters.filter_map(launch_config::last_working_config)
}

/// Describes the configuration change that restored members would get from the target, if no voter
/// has served with the target's configuration yet. Otherwise returns `None`.
fn untested_change(model: &Model) -> Option<String> {
    let target_config = model.target.launch_config(model.target.tls);
    let mut changes = working_configs(model).map(|launch_config| {
        launch_config::describe_change(launch_config, &target_config)
    });
    let first = changes.next()??;
    changes.all(|change| change.is_some()).then_some(first)
}

/// Returns why a serving cluster must not be restored now: the restored members would get untested
/// options, or a failed update was to bring options that the backup may need.
pub(crate) fn options_obstacle(model: &Assessment<'_>) -> Option<String> {
    let mut pods = model.state.slots().names();
    if !model.state.cluster().is_formed()
        || !pods.any(|pod| model.status(pod).is_serving())
    {
        return None;
    }
    if launch_config::failed_update_pod(model, &model.state).is_none() {
        return untested_change(model).map(|change| {
            format!(
                "all members would start with {change}, and none has served with that yet. Wait until the update has \
                 finished one member, or run `update cancel`"
            )
        });
    }
    // After a failed update, restored members get the previous options, but backups are checked
    // against the target. The previous options must therefore support whatever the target does.
    let target = &model.target;
    let supports_target = |launch_config: &LaunchConfig| {
        launch_config.program.version >= target.program.version
            && launch_config.tuning.quota_backend_bytes
                >= target.tuning.quota_backend_bytes
            && launch_config.tuning.client_cert_auth >= target.tuning.client_cert_auth
    };
    (!working_configs(model).all(supports_target)).then(|| {
        "an update of etcd, its quota or mTLS has failed, and the backup may need it. Repair the update, or run `update cancel`"
            .to_owned()
    })
}

/// Returns the warnings that an operator should read before restoring a backup, or `None` for a
/// routine restore.
pub(crate) fn warnings(
    model: &Model,
    fenced: &[SlotName],
    without_saving: bool,
) -> Option<String> {
    if !model.state.cluster().is_formed() {
        return None;
    }
    let has_update_failed =
        launch_config::failed_update_pod(model, &model.state).is_some();
    let change = if has_update_failed {
        None
    } else {
        untested_change(model)
    };
    let options_warning = change.map(|change| {
        format!("All members start with {change}, and none has served with that yet.")
    });
    let backup_warning = match predict_safety_backup(model, fenced) {
        SafetyBackup::Impossible => Some(
            "NO SAFETY BACKUP IS EXPECTED: no volume was last seen with complete data. What the new members still \
             find there is saved, see `backup list`. If `status` names other directories, save those first.",
        ),
        SafetyBackup::Partial if without_saving => Some(
            "A SAFETY BACKUP MAY LACK THE NEWEST WRITES: most volumes are lost or damaged.",
        ),
        SafetyBackup::Complete if without_saving => None,
        SafetyBackup::Partial => Some(
            "THE SAFETY BACKUP MAY LACK THE NEWEST WRITES: most volumes are lost or damaged. What can still be read \
             stays there until it is saved.",
        ),
        SafetyBackup::Complete => (options_warning.is_some() || !fenced.is_empty())
            .then_some("The current data stays on the volumes until the scheduler has saved it as another backup."),
    };
    let fence_warning = (!fenced.is_empty()).then_some(
        "Fenced pods take no part in staging, and need other agents for their new members. If a fenced host \
         returns, its volume is saved or retained.",
    );
    let sentences: Vec<&str> = backup_warning
        .into_iter()
        .chain(fence_warning)
        .chain(options_warning.as_deref())
        .collect();
    (!sentences.is_empty()).then(|| sentences.join(" "))
}
