//! Messages from executors: results of tested options, free space on volumes, and requests for
//! certificates.

use etcd_launch::certificates::CertificateRequest;
use etcd_launch::{ExecutorMessage, FORMAT, TrialAnswer};
use etcd_planner::Event;
use serde::Deserialize;
use tracing::{debug, info, warn};

/// What is read first. Answers to trials have no kind.
#[derive(Deserialize)]
struct Head {
    format: u32,
    kind: Option<String>,
}

/// What an executor said.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "released, and never stored")]
pub(crate) enum Told {
    /// For the planner.
    Event(Event),
    /// The planner has no part in this.
    NeedsCertificates(CertificateRequest),
}

/// What an executor said, if this release can read it.
pub(crate) fn read(data: &[u8]) -> Option<Told> {
    match parse(data) {
        Ok(told) => Some(told),
        Err(Unread::Newer { format }) => {
            warn!(
                format,
                "ignored a message from an executor of a newer release"
            );
            None
        }
        Err(Unread::Misread(error)) => {
            warn!(%error, "ignored an unreadable message from an executor");
            None
        }
    }
}

/// Why a message is not understood.
#[derive(Debug, thiserror::Error)]
enum Unread {
    #[error("the message has format {format}")]
    Newer { format: u32 },
    #[error(transparent)]
    Misread(#[from] serde_json::Error),
}

fn parse(data: &[u8]) -> Result<Told, Unread> {
    let Head { format, kind } = serde_json::from_slice(data)?;
    if format > FORMAT {
        return Err(Unread::Newer { format });
    }
    if kind.is_none() {
        let answer: TrialAnswer = serde_json::from_slice(data)?;
        info!(pod = %answer.pod, id = answer.id, verdict = ?answer.verdict, "an executor tested options");
        return Ok(Told::Event(Event::Tried(answer)));
    }
    let report = match serde_json::from_slice(data)? {
        ExecutorMessage::Room(report) => report,
        ExecutorMessage::Health(report) => {
            return Ok(Told::Event(Event::HealthReported(report)));
        }
        ExecutorMessage::Volume(report) => {
            return Ok(Told::Event(Event::VolumeTold(Box::new(report))));
        }
        ExecutorMessage::Certificate(request) => {
            return Ok(Told::NeedsCertificates(request));
        }
    };
    debug!(pod = %report.pod, free = report.volume_free_bytes, "an executor reported free space");
    Ok(Told::Event(Event::RoomTold(report)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_understood() {
        #[track_caller]
        fn check(text: &str, expected: &str) {
            let found = match parse(text.as_bytes()) {
                Ok(Told::Event(Event::Tried(answer))) => {
                    format!("{} tried {}", answer.pod, answer.id)
                }
                Ok(Told::Event(Event::RoomTold(report))) => {
                    format!("{} has {}", report.pod, report.volume_free_bytes)
                }
                Ok(other) => format!("{other:?}"),
                Err(why) => why.to_string(),
            };
            assert!(found.contains(expected), "{found}");
        }
        // As executors of earlier releases write it.
        check(
            r#"{"format":1,"id":"t/3","pod":0,"generation":3,"verdict":"Taken"}"#,
            "etcd-0 tried t/3",
        );
        check(
            r#"{"kind":"room","format":1,"pod":2,"generation":3,"volume_free_bytes":7}"#,
            "etcd-2 has 7",
        );
        check(
            r#"{"kind":"weather","format":1}"#,
            "unknown variant `weather`",
        );
        check(r#"{"kind":"room","format":2}"#, "the message has format 2");
        check("hello", "expected value");
    }
}
