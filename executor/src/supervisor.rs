//! Keeps one etcd member running: checks its data before each start, restarts etcd, maintains its
//! certificates, and reports to the scheduler.

pub(crate) mod backoff;
pub(crate) mod certificates;
pub(crate) mod member;
pub(crate) mod peer_comparison;
pub(crate) mod progress;
pub(crate) mod reporter;
mod silent_peers;
pub(crate) mod task_health;
pub(crate) mod volume_room;
