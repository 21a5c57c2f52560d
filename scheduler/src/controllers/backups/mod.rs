//! The workers behind backups. They do the I/O, and `etcd_backup::catalog` decides. Each one keeps its state
//! private, and uses only those above it.
//!
//! | worker | job |
//! |---|---|
//! | `repository` | opens and lists the stores, and builds the catalog |
//! | `recorder` | turns a watch into segments |
//! | `snapshots` | resolves an ID, and builds the snapshot of a recovery point |
//! | `verification` | restores backups into a temporary etcd |
//! | `retention` | deletes, except what `restore_sources` keeps |
//! | `full` | takes and imports full backups, one at a time |
//! | `schedule` | starts those that are due |
//! | `restoring`, `newest` | check data before a restore, and find the newest after a quorum loss |
//! | `monitor` | reports lists, warnings and metrics |

pub(crate) mod config;
pub(crate) mod full;
pub(crate) mod monitor;
pub(crate) mod newest;
pub(crate) mod recorder;
pub(crate) mod repository;
pub(crate) mod restore_sources;
pub(crate) mod restoring;
pub(crate) mod retention;
pub(crate) mod schedule;
pub(crate) mod settings;
pub(crate) mod snapshots;
pub(crate) mod stores;
pub(crate) mod verification;
