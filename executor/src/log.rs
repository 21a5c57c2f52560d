//! etcd's log.

pub mod data_signs;
pub(crate) mod log_findings;
pub(crate) mod log_level;
pub(crate) mod log_redaction;
pub(crate) mod log_rotation;
pub mod log_tail;
pub(crate) mod peer_links;
pub mod refused_connections;
