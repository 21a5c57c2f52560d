//! Mesos and DC/OS as the scheduler meets them: its framework, agents, offers, tasks,
//! logins.

pub mod adoption;
pub mod agents;
pub(crate) mod credential;
pub mod executor_messages;
pub(crate) mod executor_tls;
pub(crate) mod fetch_errors;
pub mod framework;
pub mod log_lines;
pub mod logs;
pub(crate) mod role;
pub(crate) mod sandbox_files;
pub(crate) mod task_list;
pub mod translate;
pub mod unused;
pub mod witness;

pub use super::service_account;
