//! The errors of restore, export and verification jobs.

use std::io;

use etcd_admin::EtcdError;
use etcd_launch::Refusal;
use etcd_launch::fault::Fault;

use crate::log::entry::Entry;
use crate::log::messages::Finding;

#[derive(Debug, thiserror::Error)]
pub(crate) enum JobError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Etcd(#[from] EtcdError),
    /// The etcd binaries have failed their check.
    #[error("{0}")]
    Binary(#[from] Refusal),
    /// `etcdutl` is needed but missing. From etcd 3.6 on, `etcdctl` cannot restore a snapshot: it
    /// either reports an error or silently does nothing.
    #[error("etcdutl is missing. Add it to scheduler.etcd_dir")]
    MissingEtcdutl,
    #[error("cannot download the snapshot: {0}")]
    Download(#[source] anyhow::Error),
    /// A child process has failed. The fields are the binary's name, a description of its exit, and
    /// the log entry with the cause.
    #[error("{} {}: {}", .0, .1, .2.quote())]
    Exited(&'static str, String, Box<Entry>),
    #[error("{0}")]
    Other(#[from] anyhow::Error),
}

impl JobError {
    /// Whether etcd has refused to start because the data belongs to a member that was removed from
    /// its cluster.
    pub(crate) fn is_removed_member_error(&self) -> bool {
        matches!(self, JobError::Exited(.., cause) if cause.finding == Some(Finding::MemberRemoved))
    }

    /// Classifies the error as a fault of the data, of the host, or unknown. The data is blamed
    /// only if the error proves it to be invalid. A wrong checksum is no proof, since the host's
    /// memory or disk may have caused it.
    pub(crate) fn fault(&self) -> Fault {
        match self {
            JobError::Exited(.., cause) => match cause.finding {
                Some(Finding::WrongDatabase) => Fault::Data,
                Some(Finding::HostError) => Fault::Host,
                _ => Fault::Unknown,
            },
            JobError::Binary(_) | JobError::MissingEtcdutl => Fault::Host,
            _ => Fault::of_error(self),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wrong_content_is_the_fault_of_the_data() {
        for (line, fault) in [
            ("Error: invalid database", Fault::Data),
            (
                "panic: freepages: failed to get all reachable pages (page 7: out of bounds: 5)",
                Fault::Data,
            ),
            (
                "Error: open member/snap/db: too many open files in system",
                Fault::Host,
            ),
            ("Error: invalid database: input/output error", Fault::Host),
            ("Error: expected sha256 [1 2], got [3 4]", Fault::Unknown),
            ("runtime: failed to create new OS thread", Fault::Unknown),
            (
                "listen tcp 127.0.0.1:4711: bind: address already in use",
                Fault::Unknown,
            ),
            ("fatal error: fault", Fault::Unknown),
            ("", Fault::Unknown),
        ] {
            assert_eq!(
                JobError::Exited("etcdutl", String::new(), Entry::parse(line).into())
                    .fault(),
                fault,
                "{line}"
            );
        }
    }

    #[test]
    fn an_error_of_the_system_is_found_among_the_sources() {
        let full = || io::Error::from_raw_os_error(28);
        let unreadable = || EtcdError::DataDirUnreadable {
            path: "wal".into(),
            source: full(),
        };
        for error in [
            full().into(),
            unreadable().into(),
            io::Error::other(unreadable()).into(),
            JobError::Download(full().into()),
        ] {
            assert_eq!(error.fault(), Fault::Host, "{error:?}");
        }
    }
}
