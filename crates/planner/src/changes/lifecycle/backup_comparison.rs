//! Decides whether enough is known about the backups to compare their age with the data on a
//! volume.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_launch::ClusterId;

use super::choice::{self, ChoiceStep};
use crate::copies::{self, Access, KnownCopy};
use crate::health::{assess, other_clusters, quorum_loss};
use crate::model::Model;
use crate::model::inventory::StoredBackups;
use crate::model::state::Lifecycle;

/// If the task that reads the backups has reported nothing for this long, the operator is advised
/// what to do next. The task keeps running.
pub(crate) const BACKUP_READ_DEADLINE: Duration = Duration::from_secs(120);

/// Why a backup may have newer data than the ranking shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BackupUncertainty<'m> {
    /// The backup store has not been listed yet, or an archive has not been read yet.
    Reading,
    /// Reading the backups has passed its deadline.
    Overdue,
    /// The store or the archive cannot be read, for this reason.
    Unreadable(&'m str),
    /// The store refuses to accept changes that the continuous backup has recorded, for this
    /// reason.
    UnstoredChanges(&'m str),
}

/// Checks that no backup can turn out newer than `best`, the newest readable copy, if there is one.
pub(crate) fn validate<'m>(
    model: &'m Model,
    best: Option<&KnownCopy>,
) -> Result<(), BackupUncertainty<'m>> {
    let backups = match &model.inventory.backups {
        StoredBackups::Pending => return Err(reading_or_overdue(model)),
        StoredBackups::Unreadable(why) => return Err(BackupUncertainty::Unreadable(why)),
        StoredBackups::Listed(backups) => backups,
    };
    let current = model.state.formed_cluster_id();
    let volume = best.filter(|copy| copy.volume().is_some());
    let compared_clusters = [current, volume.and_then(|copy| copy.cluster)];
    for backup in backups {
        if !compared_clusters.contains(&Some(backup.cluster_id)) {
            continue;
        }
        if let Some(why) = &backup.read_error {
            return Err(BackupUncertainty::Unreadable(why));
        }
        if backup.position.is_none() {
            return Err(reading_or_overdue(model));
        }
        if let Some(why) = &backup.unstored_changes {
            return Err(BackupUncertainty::UnstoredChanges(why));
        }
    }
    Ok(())
}

fn reading_or_overdue(model: &Model) -> BackupUncertainty<'static> {
    let since = model
        .inventory
        .backups_reported_at
        .max(model.observed.without_quorum_since.unwrap_or_default())
        .max(model.started.unwrap_or(model.clock));
    if model.clock.since(since) < BACKUP_READ_DEADLINE {
        BackupUncertainty::Reading
    } else {
        BackupUncertainty::Overdue
    }
}

/// Returns the clusters whose newest backups have to be read, so that they can be ranked against
/// the volumes. Returns `None` while the cluster has a quorum, or may have one.
///
/// Normally this is only the cluster of the newest volume. If an operator has to choose the data,
/// it is the clusters of all readable volumes.
#[must_use]
pub fn clusters_to_compare(model: &Model) -> Option<BTreeSet<ClusterId>> {
    let model = &assess(model);
    let lifecycle = model.state.lifecycle();
    let lacks_quorum =
        quorum_loss::unplanned_outage(model).is_some_and(|outage| outage.lacks_quorum());
    let awaits_source = matches!(lifecycle, Lifecycle::AwaitingSource(_));
    if !lacks_quorum && !awaits_source || other_clusters::is_state_outdated(model) {
        return None;
    }
    let ranking = copies::rank(model);
    let has_choice = awaits_source || {
        let choice = choice::choose(model, &model.state, &ranking);
        choice.adoption_uncertainty.is_some()
            || matches!(choice.step, ChoiceStep::Recover { .. })
    };
    let volumes = ranking.iter().filter(|copy| {
        let has_known_position =
            copy.access == Access::NotRead && copy.position.is_some();
        let is_read = copy.access == Access::Readable || has_known_position;
        is_read && copy.volume().is_some() && !copy.is_empty()
    });
    let relevant = volumes.take(if has_choice { usize::MAX } else { 1 });
    Some(relevant.filter_map(|copy| copy.cluster).collect())
}
