//! Processes etcd's log output.
//!
//! `pipeline` limits the length of each line, redacts it, and parses it once into an `Entry`, which
//! `messages` classifies. The other modules consume these entries.

pub(crate) mod data_signs;
pub(crate) mod entry;
pub(crate) mod log_findings;
pub(crate) mod log_level;
mod log_redaction;
pub(crate) mod log_rotation;
pub(crate) mod log_tail;
pub(crate) mod messages;
mod peer_links;
pub(crate) mod pipeline;
pub(crate) mod refused_connections;
pub(crate) mod snapshot_progress;
