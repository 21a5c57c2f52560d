//! Builds the error responses for a refused change of options.

use axum::http::StatusCode;
use etcd_api::configurations::{ChangeReason, ChangeRefused};
use etcd_config::load::{LoadError, LoadErrors, abbreviate};

use crate::api::answer;
use crate::api::refusal::Refused;
use crate::options_gate::{OptionRefusals, Rule};

/// The length to which an error response shortens a refused value, and also the reason for refusing
/// it.
const MAX_REFUSAL_CHARS: usize = 1000;

/// Builds a 409 response whose reason does not concern a particular option.
pub(super) fn conflict(code: &str, reason: impl Into<String>) -> Refused {
    let reason = ChangeReason {
        option: None,
        reason: reason.into(),
        detail: None,
    };
    response(StatusCode::CONFLICT, code, vec![reason])
}

pub(super) fn invalid_options_error(errors: LoadErrors) -> Refused {
    let reasons = errors.0.into_iter().map(|error| match &error {
        LoadError::Refused {
            option,
            value,
            reason,
            ..
        } => refused_value(option, value, reason),
        _ => ChangeReason {
            option: error.about().map(str::to_owned),
            reason: error.to_string(),
            detail: None,
        },
    });
    response(StatusCode::BAD_REQUEST, "not_understood", reasons.collect())
}

/// Builds the error response for the refusals of the options gate, which validates changes of
/// options. `introduction` is listed before them.
pub(super) fn refused_by_gate(
    introduction: Option<String>,
    refusals: &OptionRefusals,
) -> Refused {
    let mut reasons = Vec::from_iter(introduction.map(|reason| ChangeReason {
        option: None,
        reason,
        detail: None,
    }));
    let (mut status, mut code) = (StatusCode::CONFLICT, "unusable");
    // A refusal without a previous value (`from`) applies regardless of the service's current
    // options. The request itself is then invalid, which is a 400 and not a 409.
    let mut depends_on_service = false;
    for (rule, refusal) in &refusals.0 {
        let option = refusal.option;
        if matches!(rule, Rule::Secrets | Rule::BackupKey | Rule::BackupStore) {
            let reason = format!("{option} cannot be used: {}", refusal.reason);
            reasons.push(ChangeReason {
                option: Some(option.to_owned()),
                reason,
                detail: None,
            });
        } else {
            reasons.push(refused_value(option, &refusal.to, &refusal.reason));
            depends_on_service |= refusal.from.is_some();
            status = if depends_on_service {
                StatusCode::CONFLICT
            } else {
                StatusCode::BAD_REQUEST
            };
            code = "refused";
        }
    }
    response(status, code, reasons)
}

fn refused_value(
    option: &str,
    value: &impl std::fmt::Display,
    reason: &str,
) -> ChangeReason {
    let value = abbreviate(&value.to_string(), MAX_REFUSAL_CHARS);
    let reason = abbreviate(reason, MAX_REFUSAL_CHARS);
    ChangeReason {
        option: Some(option.to_owned()),
        reason: format!("{option} = {value} is refused; {reason}"),
        detail: Some(reason),
    }
}

fn response(status: StatusCode, code: &str, reasons: Vec<ChangeReason>) -> Refused {
    let lines: Vec<&str> = reasons.iter().map(|it| it.reason.as_str()).collect();
    let body = ChangeRefused {
        code: code.to_owned(),
        message: lines.join("\n"),
        reasons,
    };
    answer::json(status, &body).into()
}
