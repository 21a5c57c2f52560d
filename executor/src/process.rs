//! etcd's process: its binaries, arguments and limits.

pub(crate) mod closed_directory;
pub mod container_limits;
pub mod etcd_arguments;
pub mod etcd_process;
pub mod log_in_memory;
pub(crate) mod notify_socket;
pub(crate) mod process_state;
pub mod program_check;
pub(crate) mod reuse;
pub mod run_etcd;
