//! Access to etcd members and clusters from outside: through etcd's API, and through a
//! member's data directory.
//!
//! * [`identity`]: the ids of a new cluster's members, before any of them starts.
//! * [`member`]: a client for exactly one member, with a time limit for every call.
//! * [`maintenance`] and [`snapshot`]: what that client can do for a member's database,
//!   including a copy of it.
//! * [`watching`]: every change of its keys, as etcd stores it.
//! * [`external`]: access to a cluster that this project does not run.
//! * [`pages`]: what such a copy says about itself.
//! * [`program`]: the version of a program, and its checksum.
//! * [`known_bugs`]: which bugs of a version can lose data.
//! * [`data_dir`], [`wal`], [`wal_end`] and [`v2_data`]: what is in a data directory,
//!   which member owns it, how far its log goes, and whether it has data that only old
//!   versions read. They need no etcd. Only [`commit_all`] and [`advance_raft_index`] change something.
//!
//! This crate makes no decisions. Ids are etcd's plain 64-bit numbers.

mod channel;
mod cluster_check;
pub mod counters;
pub mod data_dir;
mod error;
pub mod external;

pub mod binary;
pub mod identity;
pub mod known_bugs;
pub mod maintenance;
pub mod member;
pub mod snapshot;
pub mod trust;
mod users;
pub mod v2_data;
pub mod wal;
pub mod wal_end;
pub mod watching;
mod writing;

pub use data_dir::DataDir;
pub use error::EtcdError;
pub use etcd_keys::pages;
pub use identity::static_birth;
pub use known_bugs::{DataBug, known_data_bugs, not_to_be_chosen, update_against_bugs};
pub use member::{CallLimits, Member, MemberClient, MemberStatus, TlsFiles};
pub use snapshot::{SnapshotStream, SnapshotSum};
pub use v2_data::has_v2_data;
pub use wal::WalIdentity;
pub use wal_end::committing::commit_all;
pub use wal_end::raft_index::advance_raft_index;
pub use wal_end::{LogEnd, log_end};
