//! Keeps one member running: checks before each start, restarts, certificates and reports.

pub mod backoff;
pub(crate) mod certificate_check;
pub mod certificates;
pub mod member;
pub mod peer_comparison;
pub mod progress;
pub mod reporter;
pub mod task_health;
pub mod volume_room;
