//! The scheduler's interface to Mesos and DC/OS: its framework, agents, offers, tasks and
//! authentication.

pub(crate) mod adoption;
pub(crate) mod agents;
pub(crate) mod credential;
pub(crate) mod executor_messages;
pub(crate) mod executor_tls;
pub(crate) mod fetch_errors;
pub(crate) mod framework;
pub(crate) mod log_lines;
pub(crate) mod logs;
pub(crate) mod role;
pub(crate) mod sandbox_files;
pub(crate) mod task_list;
pub(crate) mod translate;
pub(crate) mod unused;
pub(crate) mod witness;
