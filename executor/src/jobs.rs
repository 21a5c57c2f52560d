//! Jobs that run a temporary etcd or `etcdutl`: restores, exports, backup verification and trials
//! of new options.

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
