//! Why a command failed: sentences for people, codes for programs.

use std::io;

use serde_json::json;

/// Exit codes, as in `sysexits.h` where it has one.
pub(crate) mod exit {
    /// Refused, or not healthy. The SDK's CLI uses this code for all errors.
    pub(crate) const REFUSED: u8 = 1;
    /// The arguments are wrong.
    pub(crate) const USAGE: u8 = 64;
    /// The scheduler was not reached, or did not answer in time.
    pub(crate) const NOT_REACHED: u8 = 69;
    /// The output, or a file, could not be written.
    pub(crate) const OUTPUT: u8 = 74;
    /// The time to wait is over.
    pub(crate) const GAVE_UP: u8 = 75;
    /// The answer has an unknown format, is not from a scheduler, or is from one that is too old.
    pub(crate) const NOT_UNDERSTOOD: u8 = 76;
    /// The token is missing, wrong, or may only read.
    pub(crate) const NOT_PERMITTED: u8 = 77;
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The arguments, or what they name, are wrong.
    #[error("{0}")]
    Usage(String),
    /// No address is given.
    #[error(
        "no scheduler address. Set --url or ETCDFW_URL, for example http://10.0.0.1:8080. \
         On DC/OS, set DCOS_URL and DCOS_ACS_TOKEN."
    )]
    NoAddress,
    /// No connection, or no answer in time.
    #[error("cannot reach {url}: {why}")]
    NotReached {
        /// The URL of the request.
        url: String,
        /// What the system says.
        why: String,
        /// Nothing listens there, so the request did not arrive.
        is_refused: bool,
    },
    /// The server of a snapshot's URL has answered with an error.
    #[error(
        "the server refused the link {url} with {status}. If the link has expired, create a new one"
    )]
    LinkRefused {
        /// Without its password and its query, which may have a signature.
        url: String,
        status: reqwest::StatusCode,
    },
    /// The answer is an error.
    #[error("{}", .0.text)]
    Refused(Refusal),
    /// An answer that cannot be read.
    #[error("unexpected answer from {url}: {why}")]
    NotUnderstood {
        /// The URL of the request.
        url: String,
        /// What is wrong with it.
        why: String,
    },
    /// The scheduler could misread a changing request.
    #[error(
        "the scheduler is release {version}, and this CLI is release {cli}, which sends no commands or dry runs to a \
         scheduler before 2.0.0. Nothing was changed. Use the CLI of {version} until the scheduler is upgraded",
        cli = env!("CARGO_PKG_VERSION")
    )]
    SchedulerTooOld {
        /// The scheduler's version.
        version: String,
    },
    /// The time to wait is over.
    #[error("{0}")]
    GaveUp(String),
    /// `health` has printed the reasons already.
    #[error("not healthy")]
    NotHealthy,
    /// A plan has errors.
    #[error("{}", .0.join("; "))]
    PlanHasErrors(Vec<String>),
    /// The scheduler has ended its work, and what was asked for is not so.
    #[error("{0}")]
    NotDone(String),
    /// The plan has paused as planned, and waits for an operator.
    #[error("{0}")]
    Paused(String),
    /// There is no complete backup.
    #[error("backup {id} {why}")]
    NoBackup {
        /// Its id.
        id: String,
        /// What became of it.
        why: String,
    },
    /// A restore has ended before it changed anything.
    #[error("{0}")]
    NotRestored(String),
    /// A file cannot be written.
    #[error("cannot write {file}: {why}")]
    File {
        /// The file.
        file: String,
        /// What the system says.
        why: io::Error,
    },
    /// The output cannot be written.
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
}

/// An error that the scheduler, or a proxy, answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// The HTTP status.
    pub(crate) status: u16,
    /// The scheduler's error code, if it gave one.
    pub(crate) code: Option<String>,
    /// For people.
    pub(crate) text: String,
    /// Another server has answered, or DC/OS has no such service.
    pub(crate) is_wrong_address: bool,
    /// Admin Router has no route for the service.
    pub(crate) has_no_route: bool,
}

impl Refusal {
    /// Whether the scheduler did not handle the request: it is starting, stopping or
    /// busy, or a proxy answered instead.
    pub(crate) fn is_no_answer(&self) -> bool {
        matches!(self.status, 502..=504)
            || (self.status == 500 && self.code.is_none())
            || self.awaits_route()
    }

    /// Whether Admin Router has found no scheduler, as it does for a while after each restart.
    pub(crate) fn is_scheduler_away(&self) -> bool {
        self.status == 502 || self.awaits_route()
    }

    /// Whether the service exists, and Admin Router has yet to learn of its scheduler: for this
    /// request, or for the scheduler's check of its token. The request has had no effect.
    pub(crate) fn awaits_route(&self) -> bool {
        (self.has_no_route && !self.is_wrong_address)
            || self.code.as_deref() == Some("not_checked")
    }
}

impl Failure {
    /// The code that the process ends with.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Failure::Usage(_) | Failure::NoAddress => exit::USAGE,
            Failure::NotReached { .. } | Failure::LinkRefused { .. } => exit::NOT_REACHED,
            Failure::Refused(refusal) if refusal.is_no_answer() => exit::NOT_REACHED,
            Failure::Refused(refusal) if matches!(refusal.status, 401 | 403) => {
                exit::NOT_PERMITTED
            }
            Failure::Refused(refusal) if refusal.is_wrong_address => exit::NOT_UNDERSTOOD,
            Failure::Refused(_)
            | Failure::NotHealthy
            | Failure::PlanHasErrors(_)
            | Failure::NotDone(_)
            | Failure::Paused(_)
            | Failure::NotRestored(_)
            | Failure::NoBackup { .. } => exit::REFUSED,
            Failure::NotUnderstood { .. } | Failure::SchedulerTooOld { .. } => {
                exit::NOT_UNDERSTOOD
            }
            Failure::GaveUp(_) => exit::GAVE_UP,
            Failure::Output(error) if error.kind() == io::ErrorKind::BrokenPipe => 0,
            Failure::File { .. } | Failure::Output(_) => exit::OUTPUT,
        }
    }

    /// The word before the message.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Failure::Paused(_) => "paused",
            _ => "error",
        }
    }

    /// Whether to print no error: the reasons were printed already, or the reader
    /// closed the pipe, as `head` does.
    pub(crate) fn is_silent(&self) -> bool {
        match self {
            Failure::NotHealthy => true,
            Failure::Output(error) => error.kind() == io::ErrorKind::BrokenPipe,
            _ => false,
        }
    }

    /// Whether asking again may help: the scheduler is away, starting or busy.
    pub(crate) fn may_pass(&self) -> bool {
        match self {
            Failure::NotReached { .. } => true,
            Failure::Refused(refusal) => refusal.is_no_answer(),
            _ => false,
        }
    }

    /// Whether the scheduler did not get the request: nothing listened, or a proxy found no
    /// scheduler. The scheduler's own errors have a code. A proxy says the same of a scheduler
    /// that ends just while it has the request, so with `surely` its word does not count.
    pub(crate) fn has_not_arrived(&self, surely: bool) -> bool {
        match self {
            Failure::NotReached { is_refused, .. } => *is_refused,
            Failure::Refused(refusal) if refusal.awaits_route() => true,
            Failure::Refused(refusal) => {
                !surely && matches!(refusal.status, 502 | 503) && refusal.code.is_none()
            }
            _ => false,
        }
    }

    /// The error code for programs.
    fn code(&self) -> &str {
        match self {
            Failure::Usage(_) | Failure::NoAddress => "usage",
            Failure::NotReached { .. } | Failure::LinkRefused { .. } => "not_reached",
            Failure::Refused(refusal) => match &refusal.code {
                Some(code) => code,
                None if refusal.is_wrong_address => "not_understood",
                None => "refused",
            },
            Failure::NotUnderstood { .. } => "not_understood",
            Failure::SchedulerTooOld { .. } => "scheduler_too_old",
            Failure::GaveUp(_) => "gave_up",
            Failure::NotHealthy => "not_healthy",
            Failure::PlanHasErrors(_) => "plan_has_errors",
            Failure::NotDone(_) | Failure::Paused(_) => "not_done",
            Failure::NoBackup { .. } | Failure::NotRestored(_) => "no_backup",
            Failure::File { .. } => "file",
            Failure::Output(_) => "output",
        }
    }

    /// The error as JSON.
    pub(crate) fn to_json(&self) -> String {
        let status = match self {
            Failure::Refused(refusal) => Some(refusal.status),
            _ => None,
        };
        json!({
            "code": self.code(),
            "message": self.to_string(),
            "http_status": status,
            "exit_code": self.exit_code(),
        })
        .to_string()
    }
}
