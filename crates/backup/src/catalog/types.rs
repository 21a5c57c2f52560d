//! The catalog's vocabulary. Stored and typed text is converted here.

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
            /// From its text.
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

/// Why a backup exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupKind {
    /// Taken on request, on schedule, before an upgrade or for the continuous backup.
    Regular,
    /// Has the data that a restore replaced.
    Safety,
    /// A snapshot from elsewhere.
    Import,
}

impl BackupKind {
    /// How `by` starts in a safety backup. Releases before 1.2.0 recorded the kind only there.
    pub const SAFETY_PREFIX: &str = "the restore of";

    /// What follows [`Self::SAFETY_PREFIX`] in the safety backup of a prefix restore.
    pub const OF_A_PREFIX: &str = "a prefix of";

    /// The folder of imports, in place of a cluster ID.
    pub const IMPORT_FOLDER: &str = "import";

    /// Whether it is the safety backup of a full restore, a reseed or a rollback. Only `by` tells it from that of a prefix
    /// restore or a retained volume.
    #[must_use]
    pub fn has_replaced_data(manifest: &Manifest) -> bool {
        let restored = manifest.by.strip_prefix(Self::SAFETY_PREFIX);
        Self::of(manifest) == BackupKind::Safety
            && restored.is_some_and(|it| !it.trim_start().starts_with(Self::OF_A_PREFIX))
    }

    /// Also for a manifest of an earlier release.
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

/// Whether somebody has asked for a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Trigger {
    /// A command, or a procedure that a command has started.
    Request,
    /// A `backup.schedule` that an operator has set, or the continuous backup.
    Schedule,
    /// The default of `backup.schedule`, or the loss of a sandbox. Nobody has asked for such a backup, so it displaces only
    /// its own kind, and gives way to all others.
    DefaultSchedule,
}

impl Trigger {
    /// Also for a manifest without the field, which has the trigger only in `by`.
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

/// Which store has a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// `backup.store`.
    Current,
    /// An earlier value of it.
    Earlier(String),
}

/// A full backup.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// Its ID.
    pub id: BackupId,
    /// Its kind.
    pub kind: BackupKind,
    /// `None` for an import.
    pub timeline: Option<TimelineId>,
    /// Its store.
    pub location: Location,
    /// The rest.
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
    /// Whether the schedule and the continuous backup count on it.
    pub(super) fn is_base(&self) -> bool {
        self.kind == BackupKind::Regular && self.location == Location::Current
    }

    pub(super) fn is_intact(&self) -> bool {
        self.manifest.verification_error().is_none()
    }

    /// Whether it is a regular backup, and not of an empty cluster that took the place of a lost one.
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
    /// Reading or restoring it has failed.
    #[error("{0}")]
    Damaged(String),
    /// Its archive is missing or short. The store may still be being copied.
    #[error("{0}")]
    Incomplete(String),
    /// No configured key decrypts it.
    #[error("it is encrypted with a key that is not set as AGE_SECRET_KEY")]
    MissingKey,
    /// etcd cannot read the data of a later minor version.
    #[error("it is from etcd {backup}, and the service has etcd {service}")]
    NewerEtcd {
        /// The backup's version.
        backup: String,
        /// The members' version.
        service: String,
    },
}

impl Defect {
    /// Whether the data may still exist.
    #[must_use]
    pub fn is_repairable(&self) -> bool {
        !matches!(self, Defect::Damaged(_))
    }
}

/// What an operator asks to read or restore.
#[derive(Clone, Debug)]
pub struct Target {
    /// `None` for `latest`.
    pub backup: Option<BackupId>,
    /// A time or revision on that backup's timeline.
    pub point: Option<Point>,
    /// Whether leased keys are kept.
    pub leases: Leases,
    /// When the users were saved that replace the backup's, in milliseconds since 1970.
    pub users_saved_at_ms: Option<u64>,
}

impl Target {
    /// `None` if the text has an unknown suffix.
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

/// The files that give the data of one revision. It is displayed as its ID.
#[derive(Clone, Debug, PartialEq)]
pub struct RecoveryPoint {
    /// The full backup.
    pub base: Manifest,
    /// The changes to apply to it, in order.
    pub segments: Vec<Segment>,
    /// Where to stop.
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
