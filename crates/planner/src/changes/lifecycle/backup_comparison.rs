//! Whether the backups are known well enough to rank them with a volume, and what to say while they are not.

use std::time::Duration;

use etcd_conditions::Remedy;

use crate::copies::KnownCopy;
use crate::model::Model;
use crate::model::inventory::StoredBackups;

/// If the reader of the backups has reported nothing for this long, an operator gets a next step. The reader continues.
const READ_WITHIN: Duration = Duration::from_secs(120);

/// Why a backup may have newer data than the ranking shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Uncertainty<'m> {
    /// The store has not been listed, or the archive has not been read.
    Reading,
    /// The reading has passed its deadline.
    Overdue,
    /// The store or the archive cannot be read, for this reason.
    Unreadable(&'m str),
    /// The store refuses changes that the continuous backup has recorded, for this reason.
    UnstoredChanges(&'m str),
}

/// Checks that no backup can turn out newer than `best`, the newest readable copy, if there is one.
pub(super) fn validate<'m>(
    model: &'m Model,
    best: Option<&KnownCopy>,
) -> Result<(), Uncertainty<'m>> {
    let backups = match &model.inventory.backups {
        StoredBackups::Pending => return Err(reading(model)),
        StoredBackups::Unreadable(why) => return Err(Uncertainty::Unreadable(why)),
        StoredBackups::Listed(backups) => backups,
    };
    let current = model.state.known_cluster();
    let volume = best.filter(|copy| copy.volume().is_some());
    let compared = [current, volume.and_then(|copy| copy.cluster)];
    for backup in backups {
        if !compared.contains(&Some(backup.cluster_id)) {
            continue;
        }
        if let Some(why) = &backup.read_error {
            return Err(Uncertainty::Unreadable(why));
        }
        if backup.position.is_none() {
            return Err(reading(model));
        }
        if let Some(why) = &backup.unstored_changes {
            return Err(Uncertainty::UnstoredChanges(why));
        }
    }
    Ok(())
}

fn reading(model: &Model) -> Uncertainty<'static> {
    let since = model
        .inventory
        .backups_reported_at
        .max(model.observed.without_quorum_since.unwrap_or_default())
        .max(model.started.unwrap_or(model.clock));
    if model.clock.since(since) < READ_WITHIN {
        Uncertainty::Reading
    } else {
        Uncertainty::Overdue
    }
}

impl Uncertainty<'_> {
    /// What the scheduler waits for, or what an operator has to do first.
    pub(super) fn remedy(self, best: Option<&KnownCopy>) -> Remedy {
        let pod = best.and_then(KnownCopy::volume).map(|volume| volume.pod);
        Remedy::manual(match (self, pod) {
            (Uncertainty::Reading, None) => "Looking for the newest backup".to_owned(),
            (Uncertainty::Reading, Some(pod)) => {
                format!("Reading the newest backup, to compare it with the data of {pod}")
            }
            (Uncertainty::Overdue, _) => format!(
                "The newest backup may have the newest data, and has not been read within {} s. The scheduler keeps \
                 reading it. If `backup list` does not answer, repair the backup store",
                READ_WITHIN.as_secs()
            ),
            (Uncertainty::Unreadable(why), None) => {
                format!("Bring back the backup store first: {why}")
            }
            (Uncertainty::Unreadable(why), Some(pod)) => format!(
                "Bring back the backup store first, which may have newer data than {pod}: {why}"
            ),
            (Uncertainty::UnstoredChanges(why), _) => format!(
                "Free space in the backup store, or repair it, and do not restart the scheduler. It has recorded \
                 changes that may be the newest data, and cannot store them: {why}"
            ),
        })
    }
}
