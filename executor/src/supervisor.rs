//! Keeps one member running: checks before each start, restarts, certificates and reports.

pub(crate) mod backoff;
pub(crate) mod certificates;
pub(crate) mod member;
pub(crate) mod peer_comparison;
pub(crate) mod progress;
pub(crate) mod reporter;
mod silent_peers;
pub(crate) mod task_health;
pub(crate) mod volume_room;
