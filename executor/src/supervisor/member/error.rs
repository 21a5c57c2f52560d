//! The errors that prevent a member from running, and how they are reported to the scheduler.

use std::io;

use etcd_admin::EtcdError;
use etcd_launch::Refusal;
use etcd_launch::fault::{self, Fault};
use etcd_launch::volume_jobs::NEW_WAL_BYTES;

use crate::jobs::error::JobError;

#[derive(Debug, thiserror::Error)]
pub(super) enum MemberError {
    #[error("{0}")]
    Refused(#[from] Refusal),
    #[error("{0}")]
    Volume(#[from] io::Error),
    #[error("{0}")]
    DataDirectory(#[from] EtcdError),
    #[error("{0}")]
    Restore(#[source] JobError),
    #[error("its disk has only {} MB free, and the restore needs at least {} MB: {source}", .free >> 20, NEW_WAL_BYTES >> 20)]
    DiskFull { free: u64, source: JobError },
}

impl MemberError {
    pub(super) fn into_report(self) -> (Fault, Refusal) {
        let (why, errno) = (self.to_string(), fault::errno(&self));
        match self {
            Self::Refused(refusal) => (Fault::of_refusal(&refusal), refusal),
            Self::Restore(error) => {
                let why = error.fault().annotate(why);
                (error.fault(), Refusal::NotRestored { why })
            }
            Self::DiskFull { .. } => {
                (Fault::Host, Refusal::VolumeUnusable { why, errno })
            }
            _ => (
                Fault::of_error(&self),
                Refusal::VolumeUnusable { why, errno },
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rustix::io::Errno;

    use super::*;
    use crate::volume::files::PathContext;

    #[test]
    fn the_report_has_the_error_number_as_a_field() {
        let failed =
            Err::<(), _>(Errno::ROFS).with_path("write", Path::new("/volume/db"));
        let (fault, refusal) = MemberError::from(failed.unwrap_err()).into_report();
        assert_eq!(fault, Fault::UnwritableVolume);
        assert!(
            matches!(
                refusal,
                Refusal::VolumeUnusable {
                    errno: Some(30),
                    ..
                }
            ),
            "{refusal:?}"
        );
    }
}
