//! The workers behind backups. They do the I/O, and `decision` says what to take, verify and delete, from
//! `etcd_backup::catalog` and the `pins`. Each worker keeps its state private, and uses only those above it.
//!
//! | worker | job |
//! |---|---|
//! | `repository` | opens and lists the stores, keeps the `inventory` of them, builds the catalog, writes pins, and fetches earlier `sandboxes` |
//! | `recorder` | turns a watch into segments |
//! | `snapshots` | resolves an ID, and builds the snapshot of a recovery point |
//! | `verification` | restores backups into a temporary etcd |
//! | `retention` | deletes what the decision permits |
//! | `full` | takes and imports full backups, one at a time |
//! | `schedule` | starts the backups and verifications that are due, and keeps the listing current |
//! | `restored_users` | compares the users of a backup with those of the cluster |
//! | `restoring`, `newest` | check data before a restore, and find the newest after a quorum loss |
//! | `proof` | tells the planner whether the backups of volumes can be restored, and lists the store before it deletes data |
//! | `monitor` | reports lists, warnings and metrics |

mod attempts;
pub(crate) mod config;
pub(crate) mod decision;
pub(crate) mod full;
mod inventory;
mod keyed_lock;
mod missing;
pub(crate) mod monitor;
pub(crate) mod newest;
pub(crate) mod pins;
mod proof;
pub(crate) mod recorder;
mod released_keys;
pub(crate) mod repository;

pub(crate) mod restored_users;
pub(crate) mod restoring;
pub(crate) mod retention;
pub(crate) mod sandboxes;
pub(crate) mod schedule;
pub(crate) mod settings;
pub(crate) mod snapshots;
pub(crate) mod stores;
pub(crate) mod verification;
