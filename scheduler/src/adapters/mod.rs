//! Clients of the systems around the scheduler: Mesos, etcd, DC/OS and the state store.

pub(crate) mod artifacts;
pub(crate) mod credential_file;
pub(crate) mod marathon;
pub(crate) mod members;
pub(crate) mod mesos;
pub(crate) mod retired_secrets;
pub(crate) mod secrets;
pub(crate) mod service_account;
pub(crate) mod start_files;
pub(crate) mod store;
