//! The state machine of a retained volume: what is known of its data, and whether a backup has it.
//!
//! [`VolumeState::next`] has all transitions. `changes/restore/retained.rs` gives it its inputs.

use std::collections::BTreeMap;

use etcd_launch::volume_jobs::{Export, KeptData};
use serde::{Deserialize, Serialize};

use super::state::Failures;
use super::time::Timestamp;

/// A save fails after so many failed exports in a row.
const EXPORT_ATTEMPTS: u32 = 3;

/// A backup of one copy of the data on a retained volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeBackup {
    /// Its ID in the catalog.
    pub id: String,
    /// Whether the WAL could not be applied, so that the backup may lack the member's last writes.
    pub is_database_only: bool,
}

impl VolumeBackup {
    /// A backup that has been stored and read back.
    #[must_use]
    pub fn new(id: String, is_database_only: bool) -> Self {
        VolumeBackup {
            id,
            is_database_only,
        }
    }
}

/// For each backup ID, whether the catalog can restore it now, or why not.
pub type BackupChecks = BTreeMap<String, Result<(), String>>;

/// Where a retained volume stands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum VolumeState {
    /// No save was requested, so its contents are not known.
    #[default]
    Unread,
    /// A save was requested, and waits for a reader task to list the contents.
    Reading,
    /// A reader has found no data that a client could have written.
    Empty,
    /// Its copies of the data are exported, one after the other.
    Saving(Saving),
    /// The catalog has these backups, one for each copy.
    Saved(Vec<VolumeBackup>),
    /// A save was requested, and the data is in no usable backup.
    Failed(Failure),
    /// The volume is being deleted, or will be without a backup.
    Released,
}

/// The progress of a save.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Saving {
    /// The copies without a backup. With none left, the backups of an earlier scheduler have yet to be found.
    pub(crate) pending: Vec<KeptData>,
    pub(crate) done: Vec<VolumeBackup>,
    /// The current attempt. Its URL is the secret that the upload has to present.
    pub(crate) export: Option<Export>,
    pub(crate) failures: Failures,
}

/// Why a volume is not saved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub(crate) cause: String,
    /// The backups of a save that had succeeded. They count again if the catalog can restore them again.
    pub(crate) unusable: Vec<VolumeBackup>,
}

#[derive(Clone, Debug)]
pub(crate) enum Input<'a> {
    /// `backup create --retained`.
    Requested,
    /// A reader has listed all copies on the volume.
    Listed(&'a [KeptData]),
    ExportBegan(&'a Export),
    /// The export with this secret has become a backup, or has failed at this time.
    ExportEnded {
        secret: &'a str,
        result: Result<VolumeBackup, String>,
        at: Timestamp,
    },
    /// No reader can be had, for this reason.
    ReaderFailed(&'a str),
    BackupsChecked(&'a BackupChecks),
    /// An operator gives up the volume. A save in progress ends first.
    Released,
    /// Mesos has been told to delete the volume.
    Destroyed,
    /// A restore has replaced a cluster whose data the volume may have after all.
    Doubted,
}

impl VolumeState {
    pub(crate) fn next(self, input: Input<'_>) -> Self {
        use VolumeState::{Empty, Failed, Reading, Released, Saved, Unread};
        match (self, input) {
            (Unread | Empty | Failed(_), Input::Requested) => Reading,
            (Unread | Failed(_), Input::Released) => Released,
            (Empty | Saved(_), Input::Destroyed) => Released,
            (Empty | Released, Input::Doubted) => Unread,

            (Reading, Input::Listed([])) => Empty,
            (Reading, Input::Listed(copies)) => VolumeState::Saving(Saving {
                pending: copies.to_vec(),
                ..Saving::default()
            }),
            (Reading, Input::ReaderFailed(cause)) => VolumeState::failed(cause),
            (VolumeState::Saving(saving), input) => saving.next(input),

            (Saved(backups), Input::BackupsChecked(checks)) => {
                VolumeState::checked(&backups, checks).unwrap_or(Saved(backups))
            }
            (Failed(failure), Input::BackupsChecked(checks)) => {
                VolumeState::checked(&failure.unusable, checks).unwrap_or(Failed(failure))
            }
            (unchanged, _) => unchanged,
        }
    }

    pub(crate) fn failed(cause: &str) -> Self {
        VolumeState::Failed(Failure {
            cause: cause.to_owned(),
            unusable: Vec::new(),
        })
    }

    /// The state of a volume whose copies are all in these backups. `None` if the checks are about other ones.
    fn checked(backups: &[VolumeBackup], checks: &BackupChecks) -> Option<Self> {
        if let Some(cause) = first_defect(backups, checks) {
            let unusable = backups.to_vec();
            return Some(VolumeState::Failed(Failure { cause, unusable }));
        }
        let are_all_checked =
            backups.iter().all(|backup| checks.contains_key(&backup.id));
        if backups.is_empty() || !are_all_checked {
            return None;
        }
        Some(VolumeState::Saved(backups.to_vec()))
    }

    /// Whether a save has been requested, and has no result yet.
    #[must_use]
    pub fn is_in_progress(&self) -> bool {
        matches!(self, VolumeState::Reading | VolumeState::Saving(_))
    }

    /// Whether the volume may have data that is in no backup, and still counts.
    pub(crate) fn is_unsaved(&self) -> bool {
        !matches!(
            self,
            VolumeState::Empty | VolumeState::Saved(_) | VolumeState::Released
        )
    }

    pub(crate) fn needs_reader(&self) -> bool {
        match self {
            VolumeState::Reading => true,
            VolumeState::Saving(saving) => !saving.pending.is_empty(),
            _ => false,
        }
    }

    /// The backups that have been made of the volume. Retention must not delete them.
    #[must_use]
    pub fn backups(&self) -> &[VolumeBackup] {
        match self {
            VolumeState::Saving(saving) => &saving.done,
            VolumeState::Saved(backups) => backups,
            VolumeState::Failed(failure) => &failure.unusable,
            _ => &[],
        }
    }

    /// The export whose upload is awaited.
    #[must_use]
    pub fn export(&self) -> Option<&Export> {
        match self {
            VolumeState::Saving(saving) => saving.export.as_ref(),
            _ => None,
        }
    }
}

impl Saving {
    fn next(mut self, input: Input<'_>) -> VolumeState {
        match input {
            Input::ExportBegan(export) => self.export = Some(export.clone()),
            Input::ExportEnded { secret, result, at } => {
                if let Some(export) = self.export.take_if(|export| export.url == secret) {
                    return self.after_export(&export, result, at);
                }
            }
            Input::ReaderFailed(cause) if !self.pending.is_empty() => {
                return VolumeState::failed(cause);
            }
            Input::BackupsChecked(checks) if self.pending.is_empty() => {
                if let Some(state) = VolumeState::checked(&self.done, checks) {
                    return state;
                }
            }
            Input::BackupsChecked(checks) => {
                if let Some(cause) = first_defect(&self.done, checks) {
                    return VolumeState::failed(&cause);
                }
            }
            _ => {}
        }
        VolumeState::Saving(self)
    }

    fn after_export(
        mut self,
        export: &Export,
        result: Result<VolumeBackup, String>,
        at: Timestamp,
    ) -> VolumeState {
        match result {
            Ok(backup) => {
                self.pending.retain(|copy| Some(*copy) != export.copy);
                self.done.push(backup);
                self.failures = Failures::default();
                if self.pending.is_empty() {
                    return VolumeState::Saved(self.done);
                }
            }
            Err(cause) => {
                self.failures.note(&cause, at);
                if self.failures.in_a_row >= EXPORT_ATTEMPTS {
                    return VolumeState::failed(&cause);
                }
            }
        }
        VolumeState::Saving(self)
    }
}

fn first_defect(backups: &[VolumeBackup], checks: &BackupChecks) -> Option<String> {
    backups.iter().find_map(|backup| {
        let defect = checks.get(&backup.id)?.as_ref().err()?;
        Some(format!(
            "its backup {} cannot be restored: {defect}",
            backup.id
        ))
    })
}

#[cfg(test)]
mod tests;
