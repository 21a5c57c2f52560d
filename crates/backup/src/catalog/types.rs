//! The basic types of the catalog, and their conversion from stored manifests and from the text
//! that operators type.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;

use etcd_api::backup_id::{self, LATEST, Point};
use etcd_keys::rewriting::Leases;
use serde::{Deserialize, Serialize};

use crate::Manifest;
use crate::store::Segment;

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub struct $name(String);

        impl $name {
            pub fn new(id: impl ToString) -> Self {
                $name(id.to_string())
            }
        }

        impl Deref for $name {
            type Target = str;

            fn deref(&self) -> &str {
                &self.0
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(formatter)
            }
        }
    };
}

text_id! {
    /// The ID of a full backup, such as `20261218-014000`.
    BackupId
}

text_id! {
    /// The ID of an etcd cluster. Each restore and reseed starts a new timeline.
    TimelineId
}

/// The fingerprint of an encryption key's public half.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyId(pub u32);

/// The purpose of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupKind {
    /// Taken on request, on schedule, before an upgrade or for the continuous backup.
    Regular,
    /// Holds the data that a restore replaced, or the data of a retained volume.
    Safety,
    /// A snapshot that was imported from outside the service.
    Import,
}

impl BackupKind {
    /// The prefix of the manifest field `by` in a safety backup. Releases before 1.2.0 recorded the
    /// kind of a backup only in this way.
    pub const SAFETY_PREFIX: &str = "the restore of";

    /// The text that follows [`Self::SAFETY_PREFIX`] in the safety backup of a prefix restore.
    pub const PARTIAL_RESTORE_MARKER: &str = "a prefix of";

    /// The name of the store's folder for imports. Other backups are in a folder named after their
    /// cluster ID.
    pub const IMPORT_FOLDER: &str = "import";

    /// Whether a backup is the safety backup of a full restore, a reseed or a rollback. Only the
    /// manifest field `by` distinguishes these from the safety backup of a prefix restore or of a
    /// retained volume.
    #[must_use]
    pub fn holds_replaced_cluster_data(manifest: &Manifest) -> bool {
        let restored = manifest.by.strip_prefix(Self::SAFETY_PREFIX);
        Self::of(manifest) == BackupKind::Safety
            && restored.is_some_and(|it| {
                !it.trim_start().starts_with(Self::PARTIAL_RESTORE_MARKER)
            })
    }

    /// Returns the kind of a backup. For a manifest of an earlier release, which has no `kind`
    /// field, the kind is inferred from the folder and the `by` field.
    #[must_use]
    pub fn of(manifest: &Manifest) -> Self {
        match manifest.kind {
            Some(kind) => kind,
            None if manifest.cluster_id == Self::IMPORT_FOLDER => BackupKind::Import,
            None if manifest.by.starts_with(Self::SAFETY_PREFIX) => BackupKind::Safety,
            None => BackupKind::Regular,
        }
    }
}

/// What caused a backup to be taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Trigger {
    /// An operator's command, or a procedure that a command has started.
    Request,
    /// A `backup.schedule` that an operator has set, or the continuous backup.
    Schedule,
    /// The default value of `backup.schedule`, or the loss of the backups in an earlier sandbox. No
    /// operator has asked for such a backup, so it pushes only other backups with this trigger out
    /// of retention, and it yields to all other backups.
    DefaultSchedule,
}

impl Trigger {
    /// Returns the trigger of a backup. For a manifest without the `trigger` field, the trigger is
    /// inferred from the `by` field.
    #[must_use]
    pub fn of(manifest: &Manifest) -> Self {
        match (manifest.trigger, manifest.by.as_str()) {
            (Some(trigger), _) => trigger,
            (None, "the schedule" | "the continuous backup") => Trigger::Schedule,
            (None, _) => Trigger::Request,
        }
    }

    /// Whether the scheduler took the backup by itself.
    #[must_use]
    pub fn is_scheduled(self) -> bool {
        self != Trigger::Request
    }
}

/// The store that holds a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// The store that `backup.store` currently names.
    Current,
    /// A store that was used earlier, with its URL.
    Earlier(String),
}

/// A full backup in the catalog.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    pub id: BackupId,
    pub kind: BackupKind,
    /// The timeline of the cluster that the backup was taken from. `None` for an import.
    pub timeline: Option<TimelineId>,
    pub location: Location,
    pub manifest: Manifest,
}

impl From<Manifest> for Entry {
    fn from(manifest: Manifest) -> Self {
        let kind = BackupKind::of(&manifest);
        Entry {
            id: BackupId::new(&manifest.id),
            kind,
            timeline: (kind != BackupKind::Import)
                .then(|| TimelineId::new(&manifest.cluster_id)),
            location: manifest
                .earlier_store
                .clone()
                .map_or(Location::Current, Location::Earlier),
            manifest,
        }
    }
}

impl Entry {
    /// Whether this is a regular backup in the current store. Only such backups satisfy the
    /// schedule, and serve as a base for the segments of the continuous backup.
    pub(super) fn is_base(&self) -> bool {
        self.kind == BackupKind::Regular && self.location == Location::Current
    }

    pub(super) fn is_intact(&self) -> bool {
        self.manifest.verification_error().is_none()
    }

    /// Whether this is a regular backup that carries on the service's data, as opposed to a backup
    /// of an empty cluster that replaced a lost cluster.
    pub(super) fn continues_data(&self) -> bool {
        self.kind == BackupKind::Regular
            && self
                .manifest
                .doubt
                .as_ref()
                .is_none_or(|doubt| !doubt.begins_anew)
    }
}

/// Why a backup or recovery point cannot be restored now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Defect {
    /// An attempt to read or restore the backup has failed.
    #[error("{0}")]
    Damaged(String),
    /// The archive is missing or truncated. This may be temporary, if somebody is still copying
    /// files into the store.
    #[error("{0}")]
    Incomplete(String),
    /// No configured key can decrypt the data.
    #[error("it is encrypted with a key that is not set as AGE_SECRET_KEY")]
    MissingKey,
    /// The backup is from a later minor version of etcd, whose data the members cannot read.
    #[error("it is from etcd {backup}, and the service has etcd {service}")]
    NewerEtcd {
        /// The etcd version that wrote the backup.
        backup: String,
        /// The etcd version of the members.
        service: String,
    },
}

impl Defect {
    /// Whether the data may still be intact, so that it could become restorable once the cause is
    /// fixed.
    #[must_use]
    pub fn is_repairable(&self) -> bool {
        !matches!(self, Defect::Damaged(_))
    }
}

/// The backup or recovery point that an operator asks to read or restore.
#[derive(Clone, Debug)]
pub struct Target {
    /// The full backup that the operator has named, or `None` for `latest`.
    pub backup: Option<BackupId>,
    /// A time or revision on the backup's timeline. `None` selects the backup itself.
    pub point: Option<Point>,
    /// Whether keys that are attached to a lease are kept.
    pub leases: Leases,
    /// Selects saved users and roles to replace those in the backup, by the time at which they were
    /// saved, in milliseconds since 1970.
    pub users_saved_at_ms: Option<u64>,
}

impl Target {
    /// Parses a backup ID or `latest`, with optional suffixes. Returns `None` if the text has an
    /// unknown suffix.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (backup, point, leases) = backup_id::parse(text)?;
        Some(Target {
            backup: (backup != LATEST).then(|| BackupId::new(backup)),
            point,
            leases,
            users_saved_at_ms: backup_id::split_saved_users(text).1,
        })
    }
}

/// The full backup and the segments that together restore the data of one revision. `Display`
/// prints the ID of the recovery point.
#[derive(Clone, Debug, PartialEq)]
pub struct RecoveryPoint {
    /// The full backup to start from.
    pub base: Manifest,
    /// The segments whose changes are applied to the full backup, in order.
    pub segments: Vec<Segment>,
    /// The last revision to apply.
    pub revision: i64,
}

impl From<Manifest> for RecoveryPoint {
    fn from(base: Manifest) -> Self {
        RecoveryPoint {
            revision: base.revision,
            segments: Vec::new(),
            base,
        }
    }
}

impl fmt::Display for RecoveryPoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.segments.is_empty() {
            formatter.write_str(&self.base.id)
        } else {
            formatter.write_str(&Point::Revision(self.revision).id(&self.base.id))
        }
    }
}
