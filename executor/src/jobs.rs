//! Work with a temporary etcd or `etcdutl`: restore, export, verification and the trial of options.

pub(crate) mod download;
pub(crate) mod error;
pub(crate) mod headroom;
pub(crate) mod lone_etcd;
pub(crate) mod restoring;
mod skeleton;
pub(crate) mod trial;
pub(crate) mod upload;
pub(crate) mod user_check;
pub(crate) mod verification;
pub(crate) mod volume_jobs;
