//! The errors of calls to a member, separated as callers need them.

use std::error::Error as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, iter};

use tonic::Code;

/// Every error of this crate.
///
/// The messages say what to do if that is known. After a failed change (add, remove,
/// promote, move) check [`EtcdError::may_have_happened`]: without an answer, the change
/// may still have been made.
#[derive(Debug, thiserror::Error)]
pub enum EtcdError {
    /// No connection: nothing listens, the TLS handshake failed, or the
    /// connection broke.
    #[error("no connection to etcd at {endpoint}: {detail}")]
    Unreachable {
        /// The client URL that was called.
        endpoint: String,
        /// Every cause from the transport, outermost first.
        detail: String,
    },

    /// The member did not answer within the client's time limit.
    #[error("etcd at {endpoint} did not answer {call} within {} ms", limit.as_millis())]
    TimedOut {
        /// The client URL that was called.
        endpoint: String,
        /// The call.
        call: &'static str,
        /// The time limit.
        limit: Duration,
    },

    /// The member answers, but the cluster has no quorum now: it has no leader, or the
    /// leader has lost its followers.
    #[error(
        "etcd at {endpoint} answers but has no quorum behind it: {message}; \
         bring back members until more than half of the voters run"
    )]
    NoQuorum {
        /// The client URL that was called.
        endpoint: String,
        /// etcd's message.
        message: String,
    },

    /// etcd refuses a membership change. Too few voters are running, or they have been
    /// connected for less than five seconds.
    #[error(
        "etcd refuses to change the membership: {message}; \
         wait until all voters have been connected for five seconds"
    )]
    UnhealthyCluster {
        /// etcd's message.
        message: String,
    },

    /// The learner is behind the leader, or has not started yet.
    #[error("the learner has not caught up with the leader yet; promote it later")]
    LearnerNotReady,

    /// The member to promote is a voter already.
    #[error("the member is a voter already; there is nothing to promote")]
    NotALearner,

    /// The cluster already has the highest number of learners.
    #[error("the cluster has a learner already; promote or remove it first")]
    TooManyLearners,

    /// The called member is a learner. Learners answer only status calls and serializable
    /// reads.
    #[error("the member at {endpoint} is a learner and cannot answer this; ask a voter")]
    LearnerCannotServe {
        /// The client URL that was called.
        endpoint: String,
    },

    /// Only the leader can do this, and the called member does not lead.
    #[error("the member at {endpoint} is not the leader; send this to the leader")]
    NotLeader {
        /// The client URL that was called.
        endpoint: String,
    },

    /// This member cannot become leader: it is a learner, or unknown.
    #[error("the target cannot become leader: it must be a voter of this cluster")]
    BadTransferTarget,

    /// No member has this id. It may have been removed before.
    #[error("the cluster has no member with this id; list the members again")]
    MemberNotFound,

    /// A member with this peer URL or id exists already.
    #[error("a member with this peer url or id exists already; list the members")]
    MemberExists,

    /// The revision was compacted already.
    #[error("the revision is compacted already; ask for the newest one")]
    Compacted,

    /// The member does not have this revision yet.
    #[error("the member has not come to this revision yet; ask for the newest one")]
    FutureRevision,

    /// A snapshot ended too early, or differs from what the member sent.
    #[error(
        "the snapshot from etcd at {endpoint} is incomplete: {problem}; take it again"
    )]
    BadSnapshot {
        /// The client URL of the member.
        endpoint: String,
        /// The problem.
        problem: String,
    },

    /// etcd needs other credentials.
    #[error("etcd refuses the credentials: {message}; check certificate, user and role")]
    Permission {
        /// etcd's message.
        message: String,
    },

    /// This version of etcd does not know the call.
    #[error("this version of etcd does not know the call {call}")]
    NotSupported {
        /// The call.
        call: &'static str,
    },

    /// A TLS file cannot be read.
    #[error("cannot read the tls file {}: {source}", path.display())]
    TlsFile {
        /// The file.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },

    /// The client URL or the TLS files cannot be used.
    #[error("cannot make a client for etcd at {endpoint}: {detail}")]
    BadEndpoint {
        /// The client URL.
        endpoint: String,
        /// The problem.
        detail: String,
    },

    /// A data directory cannot be read. Its content is unknown.
    #[error("cannot look into {}: {source}", path.display())]
    DataDirUnreadable {
        /// The file or directory.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },

    /// Any other answer of etcd.
    #[error("etcd at {endpoint} answered {call} with: {message}")]
    Other {
        /// The client URL that was called.
        endpoint: String,
        /// The call.
        call: &'static str,
        /// etcd's message.
        message: String,
    },

    /// The answer came from another cluster than the client is [bound to](crate::MemberClient::bound_to).
    #[error(
        "member {member_id:x} of another cluster ({cluster_id:x}) answers at {endpoint}"
    )]
    OtherCluster {
        /// The client URL that was called.
        endpoint: String,
        /// The cluster that has answered.
        cluster_id: u64,
        /// The member that has answered.
        member_id: u64,
    },

    /// A safeguard of the caller has kept the request back.
    #[error("{reason}")]
    NotSent {
        /// Why.
        reason: String,
    },
}

impl EtcdError {
    /// Whether the change may have been made in spite of this error, or may still be
    /// made. The request can be committed although its answer was lost. Check the members
    /// before you try again.
    pub fn may_have_happened(&self) -> bool {
        matches!(
            self,
            EtcdError::Unreachable { .. }
                | EtcdError::TimedOut { .. }
                | EtcdError::NoQuorum { .. }
                | EtcdError::Other { .. }
        )
    }

    /// Whether this client's own TLS files are unusable or were rejected. Other clients may be served.
    pub fn is_client_tls_failure(&self) -> bool {
        match self {
            EtcdError::TlsFile { .. } | EtcdError::BadEndpoint { .. } => true,
            EtcdError::Unreachable { detail, .. } => detail
                .split_once("fatal alert: ")
                .is_some_and(|(_, alert)| {
                    alert.contains("Certificate") || alert.contains("UnknownCA")
                }),
            _ => false,
        }
    }

    /// For errors with this file or directory.
    pub(crate) fn unreadable(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| EtcdError::DataDirUnreadable {
            path: path.to_owned(),
            source,
        }
    }

    /// Converts an error of the client library.
    pub(crate) fn from_client(
        endpoint: &str,
        call: &'static str,
        error: etcd_client::Error,
    ) -> Self {
        let endpoint = endpoint.to_owned();
        match error {
            etcd_client::Error::GRpcStatus(status) => match status.source() {
                // Only a status from the client side has a cause. The server's answer is
                // text.
                Some(cause) => {
                    let detail = with_causes(status.message(), cause);
                    EtcdError::Unreachable { endpoint, detail }
                }
                None => sort_answer(
                    endpoint,
                    call,
                    status.code() as i32,
                    status.message().to_owned(),
                ),
            },
            etcd_client::Error::TransportError(error) => {
                let detail = with_causes("transport", &error);
                EtcdError::Unreachable { endpoint, detail }
            }
            etcd_client::Error::IoError(error) => {
                let detail = with_causes("connection", &error);
                EtcdError::Unreachable { endpoint, detail }
            }
            other => EtcdError::Other {
                endpoint,
                call,
                message: other.to_string(),
            },
        }
    }
}

/// Converts an answer by etcd's message, since several answers share one gRPC code. The
/// texts are from etcd's `rpctypes` package, and are the same in 3.4 to 3.7.
fn sort_answer(
    endpoint: String,
    call: &'static str,
    code: i32,
    message: String,
) -> EtcdError {
    let Some(words) = message.strip_prefix("etcdserver: ") else {
        return sort_by_code(endpoint, call, code, message);
    };
    match words {
        "unhealthy cluster"
        | "re-configuration failed due to not enough started members" => {
            EtcdError::UnhealthyCluster { message }
        }
        "can only promote a learner member which is in sync with leader" => {
            EtcdError::LearnerNotReady
        }
        "can only promote a learner member" => EtcdError::NotALearner,
        "too many learner members in cluster" => EtcdError::TooManyLearners,
        "rpc not supported for learner" => EtcdError::LearnerCannotServe { endpoint },
        "not leader" => EtcdError::NotLeader { endpoint },
        "bad leader transferee" => EtcdError::BadTransferTarget,
        "member not found" => EtcdError::MemberNotFound,
        "member ID already exist" | "Peer URLs already exists" => EtcdError::MemberExists,
        "mvcc: required revision has been compacted" => EtcdError::Compacted,
        "mvcc: required revision is a future revision" => EtcdError::FutureRevision,
        "no leader" | "leader changed" => EtcdError::NoQuorum { endpoint, message },
        // The message continues with a reason: "possibly due to previous leader failure",
        // ...
        _ if words.starts_with("request timed out") => {
            EtcdError::NoQuorum { endpoint, message }
        }
        "server stopped" => EtcdError::Unreachable {
            endpoint,
            detail: message,
        },
        "permission denied"
        | "invalid auth token"
        | "user name is empty"
        | "authentication failed, invalid user ID or password" => {
            EtcdError::Permission { message }
        }
        _ => EtcdError::Other {
            endpoint,
            call,
            message,
        },
    }
}

fn sort_by_code(
    endpoint: String,
    call: &'static str,
    code: i32,
    message: String,
) -> EtcdError {
    match Code::from_i32(code) {
        Code::PermissionDenied | Code::Unauthenticated => {
            EtcdError::Permission { message }
        }
        Code::Unimplemented => EtcdError::NotSupported { call },
        // etcd 3.4 and 3.5 return Go's own message if their internal time limit passes
        // while they wait for a quorum.
        Code::DeadlineExceeded => EtcdError::NoQuorum { endpoint, message },
        _ if message.contains("context deadline exceeded") => {
            EtcdError::NoQuorum { endpoint, message }
        }
        Code::Unavailable => EtcdError::Unreachable {
            endpoint,
            detail: message,
        },
        _ => EtcdError::Other {
            endpoint,
            call,
            message,
        },
    }
}

/// The error and its causes in one line, each once.
fn with_causes(what: &str, cause: &(dyn std::error::Error + 'static)) -> String {
    let causes = iter::successors(Some(cause), |error| (*error).source());
    let said = causes.map(ToString::to_string);
    said.fold(what.to_owned(), |text, said| match text.contains(&said) {
        true => text,
        false => format!("{text}: {said}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted(code: i32, message: &str) -> String {
        let error = sort_answer(
            "http://x:1".to_owned(),
            "member add",
            code,
            message.to_owned(),
        );
        let kind = format!("{error:?}");
        kind.split([' ', '{']).next().unwrap().to_owned()
    }

    /// Codes and texts as etcd sends them.
    #[test]
    fn etcds_answers_are_sorted() {
        #[track_caller]
        fn check(code: i32, message: &str, expected: &str) {
            assert_eq!(sorted(code, message), expected, "{message}");
        }
        check(14, "etcdserver: unhealthy cluster", "UnhealthyCluster");
        check(
            9,
            "etcdserver: re-configuration failed due to not enough started members",
            "UnhealthyCluster",
        );
        check(
            9,
            "etcdserver: can only promote a learner member which is in sync with leader",
            "LearnerNotReady",
        );
        check(
            9,
            "etcdserver: can only promote a learner member",
            "NotALearner",
        );
        check(
            9,
            "etcdserver: too many learner members in cluster",
            "TooManyLearners",
        );
        check(
            14,
            "etcdserver: rpc not supported for learner",
            "LearnerCannotServe",
        );
        check(
            9,
            "etcdserver: rpc not supported for learner",
            "LearnerCannotServe",
        );
        check(9, "etcdserver: not leader", "NotLeader");
        check(9, "etcdserver: bad leader transferee", "BadTransferTarget");
        check(5, "etcdserver: member not found", "MemberNotFound");
        check(9, "etcdserver: member ID already exist", "MemberExists");
        check(9, "etcdserver: Peer URLs already exists", "MemberExists");
        check(14, "etcdserver: no leader", "NoQuorum");
        check(14, "etcdserver: leader changed", "NoQuorum");
        check(14, "etcdserver: request timed out", "NoQuorum");
        check(
            14,
            "etcdserver: request timed out, possibly due to previous leader failure",
            "NoQuorum",
        );
        check(4, "context deadline exceeded", "NoQuorum");
        check(2, "context deadline exceeded", "NoQuorum");
        check(14, "etcdserver: server stopped", "Unreachable");
        check(14, "connection closed", "Unreachable");
        check(7, "etcdserver: permission denied", "Permission");
        check(16, "etcdserver: invalid auth token", "Permission");
        check(3, "etcdserver: user name is empty", "Permission");
        check(16, "whatever", "Permission");
        check(12, "unknown method Downgrade", "NotSupported");
        check(8, "etcdserver: mvcc: database space exceeded", "Other");
        check(15, "etcdserver: corrupt cluster", "Other");
        check(13, "boom", "Other");
    }

    #[test]
    fn causes_are_told_once() {
        #[derive(Debug, thiserror::Error)]
        #[error("outer")]
        struct Outer(#[source] Middle);
        #[derive(Debug, thiserror::Error)]
        #[error("same words")]
        struct Middle(#[source] io::Error);
        let error = Outer(Middle(io::Error::other("same words")));
        assert_eq!(
            with_causes("transport", &error),
            "transport: outer: same words"
        );
    }
}
