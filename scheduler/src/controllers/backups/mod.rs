//! Connects the backup service, `crates/backup-service`, to the rest of the scheduler. The service knows none of this.
//!
//! | Direction | Files |
//! |---|---|
//! | What the service needs | `cluster.rs` with `view.rs` and `verification.rs`; `host.rs`; `options.rs` |
//! | What the planner needs of it | `proofs.rs`, `newest.rs`, `revisions.rs`, `comparison.rs`, `restore_source.rs`, `uploads.rs` |
//! | What operators see of it | `reports.rs` |

pub(crate) mod cluster;
pub(crate) mod comparison;
pub(crate) mod host;
pub(crate) mod newest;
pub(crate) mod options;
pub(crate) mod proofs;
pub(crate) mod reports;
pub(crate) mod restore_source;
pub(crate) mod revisions;
pub(crate) mod status_facts;
pub(crate) mod uploads;
pub(crate) mod verification;
mod view;

#[cfg(test)]
mod sample_tests;
#[cfg(test)]
mod tests;
