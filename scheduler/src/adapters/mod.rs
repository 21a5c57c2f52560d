//! Clients of the systems around the scheduler: Mesos, etcd, DC/OS and the state store.

pub mod artifacts;
pub(crate) mod credential_file;
pub mod members;
pub mod mesos;
pub(crate) mod retired_secrets;
pub mod secrets;
pub mod service_account;
pub(crate) mod start_files;
pub mod store;
