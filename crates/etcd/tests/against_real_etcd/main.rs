//! This crate against real etcd servers on loopback.
//!
//! One program, so that it is linked once. Which etcd it runs is said in
//! [`servers`]; run it with each version that the product supports.

#![expect(clippy::unwrap_used, reason = "a helper that fails is a failed test")]

mod auth_tokens;
mod backlog;
mod birth;
mod calls;
mod compaction;
mod copies;
mod downgrade;
mod keys;
mod log_ends;
mod lost_quorum;
mod maintenance;
mod received_snapshots;
mod recovery_points;
mod refusals;
mod servers;
mod tls;
mod users;
mod v2_data;
