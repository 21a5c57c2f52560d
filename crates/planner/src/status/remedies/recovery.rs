//! The advice for a cluster whose quorum cannot return by itself: the command that recovers the
//! newest data copy in the [ranking](crate::copies), or what has to happen before the newest copy
//! is known.

use etcd_conditions::{Action, Pod, Precondition, Remedy};
use etcd_launch::SlotName;

use super::hosts;
use crate::changes::lifecycle::backup_comparison::{
    self, BACKUP_READ_DEADLINE, BackupUncertainty,
};
use crate::changes::lifecycle::choice::{self, ChoiceStep};
use crate::changes::lifecycle::reseed;
use crate::changes::restore::{
    RestoreRefusal, validate_backup_restore, validate_reseed,
    validate_restore_without_saving,
};
use crate::changes::volumes::save;
use crate::copies::{self, Access, CopyVolume, KnownCopy, Location, Ranking};
use crate::health::{links, quorum};
use crate::model::Model;
use crate::model::state::VolumeFault;

pub(crate) const WAITING_FOR_MEMBERS_MESSAGE: &str =
    "Waiting up to 1 min to see which member has the newest data";

/// The placeholder for a backup that the operator has to choose.
const BACKUP_PLACEHOLDER: &str = "BACKUP";

/// Returns the remedies for a permanently lost quorum: the command that recovers the newest data,
/// or what has to happen first.
pub(crate) fn remedies(model: &Model) -> Vec<Remedy> {
    let ranking = copies::rank(model);
    let choice = choice::choose(model, &model.state, &ranking);
    let recovery = match (choice.unreachable_volume, choice.step) {
        (Some(volume), _) => absent_volume_remedies(model, volume),
        (
            None,
            ChoiceStep::Start { .. } | ChoiceStep::StartFrom(_) | ChoiceStep::Wait,
        ) => {
            vec![Remedy::manual(WAITING_FOR_MEMBERS_MESSAGE)]
        }
        (
            None,
            ChoiceStep::Recover {
                newest,
                uncertainty,
            },
        ) => match uncertainty {
            None => best_copy_remedies(model, &ranking, newest),
            // With no other copy, go straight to the restore advice, which itself says that the
            // backup store has to be repaired.
            Some(BackupUncertainty::Unreadable(_)) if newest.is_none() => {
                best_copy_remedies(model, &ranking, None)
            }
            Some(
                why @ (BackupUncertainty::Reading | BackupUncertainty::Unreadable(_)),
            ) => {
                vec![uncertain_backups_remedy(why, newest)]
            }
            Some(
                why
                @ (BackupUncertainty::Overdue | BackupUncertainty::UnstoredChanges(_)),
            ) => {
                let recovery = best_copy_remedies(model, &ranking, newest);
                let mut remedies = vec![uncertain_backups_remedy(why, newest)];
                remedies.extend(hosts::as_last_resort(recovery));
                remedies
            }
        },
    };
    deleted_files_remedy(model)
        .into_iter()
        .chain(recovery)
        .chain(reinstall_remedy(model, &ranking))
        .collect()
}

/// Advises uninstalling and starting again if an adoption finds no sign that the cluster ever had a
/// leader. The persisted state may have been lost before the initial members had met.
fn reinstall_remedy(model: &Model, ranking: &Ranking) -> Option<Remedy> {
    // Hosts that are gone can be ignored if they are a minority, because a minority cannot have
    // committed anything by itself.
    let (gone, others): (Vec<_>, Vec<_>) =
        ranking.iter().partition(|copy| copy.access == Access::Gone);
    let is_unused = others.into_iter().all(KnownCopy::has_had_no_leader)
        && gone.len() < quorum::majority(quorum::voter_count(&model.state));
    if !model.state.is_adopting() || !is_unused {
        return None;
    }
    let uninstall = Action::Uninstall {
        skip_lost_agents: false,
    };
    let text =
        format!("If the service never had data, {uninstall} it and start it again");
    Some(Remedy::new(text, [uninstall]).only_if(Precondition::NeverHadData))
}

fn absent_volume_remedies(model: &Model, volume: &CopyVolume) -> Vec<Remedy> {
    let (pod, host) = (volume.pod, &volume.host);
    if !volume.is_retained {
        let first =
            format!("Bring back the host of {pod} first, which may have the newest data");
        let mut remedies = vec![Remedy::manual(first)];
        remedies.extend(hosts::lost_host_remedy(model, pod));
        return remedies;
    }
    vec![
        Remedy::manual(format!(
            "Bring back host {host} first, whose volume of {pod} may have the newest data"
        )),
        hosts::declare_gone_remedy(host),
    ]
}

/// Returns the command that recovers the cluster from `copy`, or why that command would be refused
/// now.
pub(crate) fn command(
    model: &Model,
    ranking: &Ranking,
    copy: &KnownCopy,
) -> Result<Action, RestoreRefusal> {
    match &copy.location {
        Location::Backup(id) => {
            let restore = |without_saving| Action::Restore {
                backup: id.clone(),
                without_saving,
            };
            // If members remain, advise restoring without saving their data, because they may be
            // too few for a complete safety backup.
            let mut volumes = ranking.readable().filter_map(KnownCopy::live_data_volume);
            let has_member = model.state.cluster().is_formed()
                && volumes.any(|volume| !volume.is_retained);
            if has_member {
                validate_restore_without_saving(model, &[]).map(|()| restore(true))
            } else {
                validate_backup_restore(model, &[]).map(|()| restore(false))
            }
        }
        Location::InPlace(volume) | Location::SetAside(volume) => {
            let pod = Pod(volume.pod);
            let is_source = match reseed::source(model, ranking, volume.pod) {
                Some(source) => source == copy,
                None => copy.live_data_volume().is_some() && !volume.is_retained,
            };
            if is_source {
                validate_reseed(model, volume.pod, &[]).map(|()| Action::Reseed { pod })
            } else if save::can_be_saved(model, &volume.reservation) {
                Ok(Action::SaveVolume { pod })
            } else {
                Err(RestoreRefusal::DataUnusable(volume.pod))
            }
        }
    }
}

fn best_copy_remedies(
    model: &Model,
    ranking: &Ranking,
    best: Option<&KnownCopy>,
) -> Vec<Remedy> {
    let is_current = |copy: &KnownCopy| {
        let current = model.state.formed_cluster_id();
        current.is_none() || copy.cluster == current
    };
    let has_volume = ranking.readable().any(|copy| copy.volume().is_some());
    // Never advise restoring a backup of a cluster that an operator has replaced, or repeating a
    // restore that has failed.
    let is_repetition = model.state.lifecycle().lacks_source() && !has_volume;
    let best = match best {
        Some(copy) if copy.volume().is_some() => Some(copy),
        Some(backup) if is_current(backup) && !is_repetition => Some(backup),
        _ => None,
    };

    let remedy = match best {
        None => manual_restore_remedy(model),
        Some(copy) => command(model, ranking, copy).map(|action| {
            let introduction = match action {
                Action::SaveVolume { .. } => "Save the remaining data as a backup, to restore that afterwards:",
                Action::Reseed { .. } if !is_current(copy) => "Only data from before a restore is left. To re-bootstrap from it, run",
                Action::Reseed { .. } => "Re-bootstrap from the remaining data:",
                _ if has_volume => "A backup is newer than the remaining data:",
                _ => "Restore the newest backup:",
            };
            Remedy::command(introduction, action)
        }),
    };
    let mut remedies = match remedy {
        Ok(remedy) => vec![remedy],
        Err(RestoreRefusal::DataUnusable(_))
            if let Ok(remedy) = manual_restore_remedy(model) =>
        {
            vec![remedy]
        }
        Err(refusal) => {
            let text = format!("The cluster cannot be recovered yet: {refusal}");
            let lost_host_remedies = model
                .pods()
                .filter_map(|pod| hosts::lost_host_remedy(model, pod));
            return [Remedy::manual(text)]
                .into_iter()
                .chain(lost_host_remedies)
                .collect();
        }
    };
    if ranking.relies_on_host_clocks() && best.is_some() {
        remedies.push(Remedy::manual(
            "The copies of different clusters cannot be compared, so their order follows the hosts' clocks",
        ));
    }
    remedies.extend(damaged_volume_remedy(model));
    remedies
}

/// Advises restoring a backup that the operator chooses, because no known copy can be recommended.
fn manual_restore_remedy(model: &Model) -> Result<Remedy, RestoreRefusal> {
    // If all volumes are empty, advise restoring without a safety backup when the normal restore is
    // refused. A pod whose volume no new member reads would block the safety backup, although it
    // has nothing to save.
    let without_saving = validate_backup_restore(model, &[]).is_err()
        && copies::rank(model).iter().all(KnownCopy::is_empty);
    if without_saving {
        validate_restore_without_saving(model, &[])?;
    } else {
        validate_backup_restore(model, &[])?;
    }
    let restore = |backup: &str| Action::Restore {
        backup: backup.to_owned(),
        without_saving,
    };
    Ok(match backup_comparison::validate(model, None) {
        _ if model.state.lifecycle().lacks_source() => {
            Remedy::command("It waits for a backup. Start", restore(BACKUP_PLACEHOLDER))
        }
        Err(BackupUncertainty::Unreadable(why)) => Remedy::command(
            format!("The newest backup cannot be read: {why}. Repair that, then run"),
            restore("latest"),
        ),
        Err(_) => Remedy::command(
            "Choose a backup or a snapshot file:",
            restore(BACKUP_PLACEHOLDER),
        ),
        Ok(()) => Remedy::command(
            "The store has no usable backup of this cluster, so choose another one or a snapshot file:",
            restore(BACKUP_PLACEHOLDER),
        ),
    })
}

/// Advises taking a backup first if a member runs on deleted files, because its etcd process is the
/// only holder of that data.
fn deleted_files_remedy(model: &Model) -> Option<Remedy> {
    let is_only_in_memory =
        |pod: &SlotName| links::is_data_deleted(model, *pod) && model.responds(*pod);
    let pod = model.pods().find(is_only_in_memory)?;
    let backup = Action::CreateBackup;
    let text = format!("Run {backup} first, since {pod} runs on deleted files");
    Some(Remedy::new(text, [backup]))
}

/// Points out that a damaged volume may hold newer data. A damaged WAL leaves the database
/// readable, but it is read only by the next executor on that volume.
fn damaged_volume_remedy(model: &Model) -> Option<Remedy> {
    let is_damaged =
        |pod: &SlotName| model.state.volume_fault(*pod) == Some(VolumeFault::Damaged);
    let pod = model.pods().find(is_damaged)?;
    Some(Remedy::manual(format!(
        "The damaged volume of {pod} may have newer data. What is readable becomes a safety backup, which `status` then names"
    )))
}

/// Returns the advice while it is unknown whether a backup has the newest data: what the scheduler
/// is waiting for, or what an operator has to do first.
fn uncertain_backups_remedy(
    uncertainty: BackupUncertainty<'_>,
    best: Option<&KnownCopy>,
) -> Remedy {
    let pod = best.and_then(KnownCopy::volume).map(|volume| volume.pod);
    Remedy::manual(match (uncertainty, pod) {
        (BackupUncertainty::Reading, None) => "Looking for the newest backup".to_owned(),
        (BackupUncertainty::Reading, Some(pod)) => {
            format!("Reading the newest backup, to compare it with the data of {pod}")
        }
        (BackupUncertainty::Overdue, _) => format!(
            "The newest backup may have the newest data, and has not been read within {} s. The scheduler keeps \
                 reading it. If `backup list` does not answer, repair the backup store",
            BACKUP_READ_DEADLINE.as_secs()
        ),
        (BackupUncertainty::Unreadable(why), None) => {
            format!("Bring back the backup store first: {why}")
        }
        (BackupUncertainty::Unreadable(why), Some(pod)) => format!(
            "Bring back the backup store first, which may have newer data than {pod}: {why}"
        ),
        (BackupUncertainty::UnstoredChanges(why), _) => format!(
            "Free space in the backup store, or repair it, and do not restart the scheduler. It has recorded \
                 changes that may be the newest data, and cannot store them: {why}"
        ),
    })
}
