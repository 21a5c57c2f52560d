//! Recognizes request errors that are caused by the scheduler's own host, and so say nothing about
//! the member that was called.

use etcd_admin::EtcdError;
use etcd_planner::model::observation::Observation;
use futures_util::FutureExt;
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use super::client::Client;
use crate::state::clock;

/// Reports to the planner that a request has failed for lack of a local resource, if that is the
/// cause of `error`.
pub(super) fn report(client: &Client, error: &EtcdError) {
    if let Some(cause) = describe(error) {
        // If the event loop's queue is full, this report is dropped, and the next failure reports
        // the problem.
        let _ = client
            .report(clock::monotonic_time(), Observation::HostError(cause))
            .now_or_never();
    }
}

/// Describes the local resource that has run out, or returns `None` for any other error. The
/// recognized error codes are those of socket(2) and connect(2).
fn describe(error: &EtcdError) -> Option<String> {
    let has_errno = |errno: Errno| match error {
        EtcdError::TlsFile { source, .. } => Errno::from_io_error(source) == Some(errno),
        // The transport keeps its causes only as text, so match Rust's wording of the error code.
        // An error from etcd's own host does not match, since it has Go's wording without the
        // number.
        EtcdError::Unreachable { detail, .. } => detail.contains(&errno.to_string()),
        _ => false,
    };
    if has_errno(Errno::MFILE) {
        let limit = getrlimit(Resource::Nofile).current?;
        Some(format!(
            "it has reached its limit of {limit} open files (LimitNOFILE)"
        ))
    } else if has_errno(Errno::NFILE) {
        Some("its host has reached the limit of open files (fs.file-max)".to_owned())
    } else if has_errno(Errno::ADDRNOTAVAIL) {
        Some(
            "its host has no local port or address left (net.ipv4.ip_local_port_range)"
                .to_owned(),
        )
    } else if has_errno(Errno::NOMEM) || has_errno(Errno::NOBUFS) {
        Some("it has reached a memory limit".to_owned())
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn only_local_errors_are_the_schedulers() {
        let unreachable = |detail: String| {
            describe(&EtcdError::Unreachable {
                endpoint: String::new(),
                detail,
            })
        };
        let failed =
            |errno| unreachable(format!("tcp open error: {}", io::Error::from(errno)));
        assert!(failed(Errno::MFILE).unwrap().contains("LimitNOFILE"));
        assert!(failed(Errno::ADDRNOTAVAIL).unwrap().contains("port"));
        assert_eq!(failed(Errno::CONNREFUSED), None);
        assert_eq!(unreachable("accept4: too many open files".to_owned()), None);
    }
}
