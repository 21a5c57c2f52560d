//! The etcd process: its binaries, arguments and resource limits.

pub(crate) mod certificate_check;
pub(crate) mod closed_directory;
pub(crate) mod container_limits;
pub(crate) mod etcd_arguments;
pub(crate) mod etcd_process;
pub(crate) mod log_in_memory;
pub(crate) mod notify_socket;
pub(crate) mod process_state;
pub(crate) mod program_check;
pub(crate) mod reuse;
pub(crate) mod run_etcd;
