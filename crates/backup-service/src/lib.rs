//! The backup service of one etcd cluster: full backups, the continuous backup, retention,
//! verification, imports, and reading and restoring keys.
//!
//! Commands are methods of [`BackupService`], and the service reports its whole status as one
//! value, [`BackupFacts`]. It reaches etcd only through [`Cluster`], and the process that runs it
//! only through [`Host`]. It depends on neither Mesos nor the planner. The file formats, the stores
//! and the catalog are in the crate `etcd-backup`.
//!
//! Read `service.rs` for the commands, `state.rs` for the service's state, and `decision.rs` for
//! the choice of which backups to take and delete. ARCHITECTURE.md lists all modules by layer.

#![cfg_attr(
    test,
    expect(
        clippy::disallowed_methods,
        reason = "tests spawn servers and call stores directly"
    )
)]

mod attempt_counter;
mod cluster;
mod config;
mod credentials;
mod decision;
mod disk;
mod environment;
mod error;
mod facts;
mod full;
mod host;
mod jobs;
mod keyed_lock;
mod keyspace;
mod overview;
mod pins;
mod prefix_restore;
mod proof;
mod recorder;
mod repository;
mod restore_check;
mod retention;
mod schedule;
mod service;
mod snapshots;
mod state;
mod verification;

pub use cluster::{
    Cluster, ClusterOrigin, ClusterView, DatabaseUsage, Donors, EtcdSettings, Initiator,
    Member, MemberEndpoint, MemberSnapshot, MembersView, RequestTimeouts, RestoreView,
    VerificationError, VerificationRequest,
};
pub use config::store_url;
pub use credentials::{read as read_credentials, validate_store};
pub use error::{BackupError, KeyspaceError, LockNotHeld};
pub use facts::BackupFacts;
pub use full::{RunningBackup, StoredBackup, Upload, VolumeData, VolumeUpload};
pub use host::{
    BackupEvent, Host, HostSettings, PrefixRestoreResult, SandboxError, SecretSource,
};
pub use jobs::{Job, JobKind, OverdueJob};
pub use keyspace::{MemberHashes, UsageMeasurement, spawn_thread};
pub use proof::{BackupStatus, Durability, ListingProof};
pub use recorder::RecorderStatus;
pub use restore_check::{CheckedBackup, RestoreCandidate, RestoreChoices};
pub use service::{BackgroundTask, BackupService};
pub use state::{MovedStore, PersistedState};

#[cfg(test)]
mod tests;
