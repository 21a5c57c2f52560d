//! The executor: runs and watches one etcd process on an agent. `ARCHITECTURE.md` has its layers.

mod jobs;
mod log;
mod process;
#[cfg(test)]
mod sample_tests;
mod supervisor;
mod task;
pub mod volume;

// The released paths.
pub use jobs::{restoring, trial, verification};
pub use log::{data_signs, log_tail, refused_connections};
pub use process::{
    container_limits, etcd_arguments, etcd_process, log_in_memory, program_check,
    run_etcd,
};
pub use supervisor::{
    backoff, certificates, member, peer_comparison, progress, reporter, task_health,
    volume_room,
};
pub use task::{mesos_task, spec_reading};
pub use volume::{aside_removal, data_gate};
