//! How the API refuses, and its own sentences for it. Those of the DC/OS SDK stay with their
//! routes, since clients compare them.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use etcd_backup::StoreError;
use etcd_planner::changes::agents::AgentRefusal;
use etcd_planner::commands::plan_commands::PlanRefusal;

use etcd_api::agents::RETRYABLE_REFUSAL_CODE;

use super::answer;
use crate::adapters::mesos::logs::LogError;
use crate::controllers::certificates::CertificateError;
use crate::state::commands::CommandRefusal;
use etcd_backup_service::{BackupError, KeyspaceError};

/// Bytes of a refusal. It can have a reason for each option.
const LONGEST: usize = 1 << 20;

/// What a route answers.
pub(crate) type Answer = Result<Response, Refused>;

/// A refusal in its final form. Responses are large and refusals rare, so it is boxed.
pub(crate) struct Refused(Box<Response>);

impl Refused {
    /// Plain text, as the SDK refuses.
    pub(crate) fn in_words(status: StatusCode, text: impl Into<String>) -> Self {
        answer::text(status, text).into()
    }

    /// The same for a query or a body that is wrong.
    pub(crate) fn bad_request(text: impl Into<String>) -> Self {
        Refused::in_words(StatusCode::BAD_REQUEST, text)
    }

    /// The status, and the words for people.
    pub(crate) async fn in_text(self) -> (StatusCode, String) {
        let (parts, body) = self.0.into_parts();
        let body = axum::body::to_bytes(body, LONGEST)
            .await
            .unwrap_or_default();
        let message = serde_json::from_slice(&body)
            .ok()
            .and_then(|it: serde_json::Value| Some(it["message"].as_str()?.to_owned()));
        let words =
            message.unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned());
        (parts.status, words)
    }

    /// The SDK's sentence.
    pub(crate) fn not_found(kind: &str, name: &str) -> Self {
        Refused::in_words(StatusCode::NOT_FOUND, format!("{kind} {name} not found"))
    }
}

impl From<Response> for Refused {
    fn from(response: Response) -> Self {
        Refused(Box::new(response))
    }
}

impl<T: Into<Refusal>> From<T> for Refused {
    fn from(why: T) -> Self {
        let refusal: Refusal = why.into();
        refusal.into_response().into()
    }
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        *self.0
    }
}

/// A refusal, with the sentence that operators read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("This request needs a token. Send the header `Authorization: Bearer TOKEN`.")]
    NoToken,
    #[error(
        "This token may not change options, and not read or delete all data. Use a token that \
         may write."
    )]
    NotForData,
    #[error("etcd has no TLS. Set etcd.tls_enabled.")]
    NoTls,
    #[error("The scheduler cannot use its CAs: {0}")]
    NoCertificate(String),
    #[error("The scheduler does not know this token.")]
    WrongToken,
    #[error(
        "DC/OS cannot check this token yet. It learns of a scheduler about half a minute after \
         its start. If this lasts, correct scheduler.dcos_url. The scheduler has asked {0}"
    )]
    TokenNotChecked(String),
    #[error("This token may only read. Use a token that may write.")]
    ReadOnlyToken,
    #[error(
        "Without tokens, the scheduler accepts no commands from web pages. Set \
         scheduler.token_file."
    )]
    WebPage,
    #[error("Another web page sent this request, so nothing was done.")]
    OtherSite,

    #[error("{0} does not exist. /v1/openapi.json lists all paths.")]
    NoSuchPath(String),
    #[error("This path does not support this method. See /v1/openapi.json.")]
    NoSuchMethod,
    #[error("`{0}` is not a plan command. Use one of: {1}.")]
    NoSuchPlanCommand(String, String),

    #[error("The header Last-Event-ID must be the sequence number of an event.")]
    BadLastEventId,
    #[error("{0}")]
    BadRequest(String),
    #[error("Invalid request body: {0}")]
    BadBody(String),
    #[error("The request body is larger than the limit of {0} bytes.")]
    LargeBody(usize),
    #[error("The request body did not arrive within {0} s.")]
    SlowBody(u64),
    #[error("The upload has stalled: no data arrived for a minute. Send it again.")]
    StalledBody,
    #[error("Too many clients follow the events. Use GET /v1/events?since=SEQUENCE.")]
    TooManyFollowers,

    #[error("The scheduler is stopping. Try again in a minute.")]
    Stopping,
    #[error("Too many commands are waiting for the scheduler. Try again later.")]
    TooManyCommands,
    #[error(
        "The scheduler did not confirm the command within {0} s. The command may still be \
         carried out. Check with `events`."
    )]
    Unconfirmed(u64),
    #[error("The scheduler did not answer within {0} s. See the scheduler's log.")]
    Timeout(u64),
    #[error("The scheduler cannot read its state store. See the scheduler's log.")]
    Store,

    #[error(transparent)]
    Command(#[from] CommandRefusal),
    #[error("Others are changing the target at the same time. Try again.")]
    TargetContested,
    #[error("Another release stored the options of configuration {0}: {1}")]
    OtherRelease(String, String),

    #[error("{0} snapshots are already being read. Try again when one is complete.")]
    SnapshotsBusy(usize),
    #[error("The cluster has not formed yet, so there is no data to save.")]
    NoData,
    #[error("No member can provide a snapshot now: {0}")]
    NoSnapshot(String),

    #[error("The request to the Mesos master failed: {0}")]
    NoMaster(String),
    #[error("Reservation {0} does not exist, or a service may need it.")]
    NotUnused(String),
    #[error(
        "There is no operation {0}. Only the last 50 are kept, and a loss of the scheduler's state ends all. See `status`."
    )]
    UnknownOperation(String),

    #[error(transparent)]
    Log(#[from] LogError),

    #[error("{subject}{0}.", subject = name_backup_store(.0))]
    Backup(#[from] BackupError),
    #[error("{0}.")]
    Keys(#[from] KeyspaceError),
    #[error("The range starts after the end of the archive, which has {0} bytes.")]
    RangeBeyondEnd(u64),

    #[error("{0}")]
    NotNow(String),
    #[error("This path is unknown or has expired. Each launch gets a new path.")]
    NoSuchProgram,
    #[error("The binary was changed on disk. Restart the scheduler.")]
    ProgramChanged,
}

impl From<CertificateError> for Refusal {
    fn from(why: CertificateError) -> Self {
        match why {
            CertificateError::NoAuthority => Refusal::NoTls,
            why => Refusal::NoCertificate(why.to_string()),
        }
    }
}

impl Refusal {
    /// The HTTP status of what the SDK refuses, too. It does so in plain text.
    fn status_of_sdk(&self) -> Option<StatusCode> {
        let Self::Command(refusal) = self else {
            return None;
        };
        Some(match refusal {
            CommandRefusal::UnknownPod(_) => StatusCode::NOT_FOUND,
            CommandRefusal::Plan(refusal) => match refusal {
                PlanRefusal::NoTls | PlanRefusal::NeedsAll | PlanRefusal::NeedsBackup => {
                    StatusCode::CONFLICT
                }
                PlanRefusal::NothingToDo => StatusCode::ALREADY_REPORTED,
                PlanRefusal::UnknownPhase(_) | PlanRefusal::UnknownStep(_) => {
                    StatusCode::NOT_FOUND
                }
            },
            _ => return None,
        })
    }

    /// The HTTP status, and the code for programs.
    fn status_and_code(&self) -> (StatusCode, &'static str) {
        match self {
            Self::NoToken | Self::WrongToken => {
                (StatusCode::UNAUTHORIZED, "unauthorized")
            }
            Self::TokenNotChecked(_) => (StatusCode::SERVICE_UNAVAILABLE, "not_checked"),
            Self::ReadOnlyToken | Self::NotForData | Self::WebPage | Self::OtherSite => {
                (StatusCode::FORBIDDEN, "forbidden")
            }
            Self::NoTls
            | Self::NoSuchPath(_)
            | Self::NoSuchPlanCommand(..)
            | Self::NotUnused(_)
            | Self::UnknownOperation(_)
            | Self::NoSuchProgram => (StatusCode::NOT_FOUND, "not_found"),
            Self::NoMaster(_) => (StatusCode::SERVICE_UNAVAILABLE, "no_master"),
            Self::NoSuchMethod => (StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed"),
            Self::BadLastEventId | Self::BadRequest(_) | Self::BadBody(_) => {
                (StatusCode::BAD_REQUEST, "bad_query")
            }
            Self::LargeBody(_) => (StatusCode::PAYLOAD_TOO_LARGE, "body_too_large"),
            Self::SlowBody(_) | Self::StalledBody => {
                (StatusCode::REQUEST_TIMEOUT, "body_timeout")
            }
            Self::NoCertificate(_) => (StatusCode::CONFLICT, "no_certificate"),
            Self::TooManyFollowers => {
                (StatusCode::SERVICE_UNAVAILABLE, "too_many_followers")
            }
            Self::Stopping | Self::TooManyCommands | Self::Unconfirmed(_) => {
                (StatusCode::SERVICE_UNAVAILABLE, "unavailable")
            }
            Self::Timeout(_) => (StatusCode::SERVICE_UNAVAILABLE, "timeout"),
            Self::Store => (StatusCode::INTERNAL_SERVER_ERROR, "store"),
            Self::Command(CommandRefusal::TargetChanged(_)) => {
                (StatusCode::PRECONDITION_FAILED, "other_target")
            }
            Self::Command(refusal)
                if matches!(
                    refusal.inner(),
                    CommandRefusal::Agent(AgentRefusal::OtherChangeInProgress(_))
                ) =>
            {
                (StatusCode::CONFLICT, RETRYABLE_REFUSAL_CODE)
            }
            Self::Command(CommandRefusal::HostNeeded(why))
                if why.may_clear_by_itself() =>
            {
                (StatusCode::CONFLICT, RETRYABLE_REFUSAL_CODE)
            }
            Self::Command(CommandRefusal::Stopped(_)) => {
                (StatusCode::CONFLICT, etcd_api::status::STOPPED)
            }
            Self::Command(_) | Self::TargetContested | Self::NotNow(_) => {
                (StatusCode::CONFLICT, "not_now")
            }
            Self::OtherRelease(..) => (StatusCode::CONFLICT, "other_release"),
            Self::SnapshotsBusy(_) => (StatusCode::TOO_MANY_REQUESTS, "busy"),
            Self::NoData | Self::NoSnapshot(_) => {
                (StatusCode::SERVICE_UNAVAILABLE, "no_source")
            }
            Self::RangeBeyondEnd(_) => (StatusCode::RANGE_NOT_SATISFIABLE, "bad_range"),
            Self::Log(LogError::BadCursor) => (StatusCode::BAD_REQUEST, "bad_query"),
            Self::Log(LogError::NotLaunched(_)) => (StatusCode::CONFLICT, "not_now"),
            Self::Log(LogError::Deleted(..)) => (StatusCode::NOT_FOUND, "not_found"),
            Self::Log(_) => (StatusCode::SERVICE_UNAVAILABLE, "no_agent"),
            Self::Backup(BackupError::Unknown(_) | BackupError::NotCovered(_)) => {
                (StatusCode::NOT_FOUND, "not_found")
            }
            Self::Backup(
                BackupError::Busy(_)
                | BackupError::BeingVerified(_)
                | BackupError::Damaged { .. }
                | BackupError::DamagedSegment { .. }
                | BackupError::GivesAccess(_)
                | BackupError::UsersUnknown(..)
                | BackupError::ReleasedKeys(_)
                | BackupError::LeasesUnknown(_)
                | BackupError::NotImported(_)
                | BackupError::NoSpaceForSafetyBackup { .. }
                | BackupError::InUse(_),
            ) => (StatusCode::CONFLICT, "not_now"),
            Self::Backup(_) => (StatusCode::SERVICE_UNAVAILABLE, "no_store"),
            Self::Keys(KeyspaceError::NoRestore) => (StatusCode::NOT_FOUND, "not_found"),
            Self::Keys(KeyspaceError::NotPersisted(_)) => {
                (StatusCode::SERVICE_UNAVAILABLE, "store")
            }
            Self::Keys(_) => (StatusCode::CONFLICT, "not_now"),
            Self::ProgramChanged => (StatusCode::INTERNAL_SERVER_ERROR, "changed"),
        }
    }
}

/// These errors name only a path or URL.
fn name_backup_store(error: &BackupError) -> &'static str {
    match error {
        BackupError::Store(StoreError::Store(_) | StoreError::Silent(..)) => {
            "The backup store has failed: "
        }
        BackupError::Disk { .. } => "The scheduler cannot use a directory for backups: ",
        _ => "",
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        if let Some(status) = self.status_of_sdk() {
            return answer::text(status, self.to_string());
        }
        let (status, code) = self.status_and_code();
        let problem = etcd_api::Problem {
            code: code.to_owned(),
            message: self.to_string(),
        };
        answer::json(status, &problem)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_of_the_backup_store_names_it() {
        let error = StoreError::Store("/backups: Not a directory".to_owned());
        assert_eq!(
            Refusal::Backup(error.into()).to_string(),
            "The backup store has failed: /backups: Not a directory."
        );
        let error = BackupError::Disk {
            directory: "/backups".into(),
            source: std::io::ErrorKind::NotADirectory.into(),
        };
        assert_eq!(
            Refusal::Backup(error).to_string(),
            "The scheduler cannot use a directory for backups: /backups: not a directory."
        );
    }
}
