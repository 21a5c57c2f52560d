//! Errors as Cosmos answers them. Clients know them by their types.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use etcd_config::load::LoadErrors;
use serde_json::{Value, json};

const CONTENT_TYPE: &str =
    "application/vnd.dcos.package.error+json;charset=utf-8;version=v1";

/// An error.
#[derive(Debug)]
pub(super) struct Problem {
    status: StatusCode,
    kind: &'static str,
    message: String,
    data: Value,
}

const MISMATCH: &str = "Options JSON failed validation";

impl Problem {
    pub(super) fn new(kind: &'static str, message: impl Into<String>) -> Self {
        Problem {
            status: StatusCode::BAD_REQUEST,
            kind,
            message: message.into(),
            data: Value::Null,
        }
    }

    pub(super) fn with_status(self, status: StatusCode) -> Self {
        Problem { status, ..self }
    }

    pub(super) fn with(self, data: Value) -> Self {
        Problem { data, ..self }
    }

    /// Cosmos' message names no reason. It lists a warning before the errors of a schema, since it does not
    /// know the keyword `media`.
    pub(super) fn into_strict(mut self) -> Self {
        if let Some(Value::Array(reports)) = self.data.get_mut("errors") {
            MISMATCH.clone_into(&mut self.message);
            reports.insert(
                0,
                json!({"level": "warning", "message": "the keyword media is ignored"}),
            );
        }
        self
    }

    /// Options that are refused, each with its place in the options file.
    pub(super) fn of_options(errors: &LoadErrors) -> Self {
        let errors = errors.0.iter();
        let errors =
            errors.map(|error| (error.about().unwrap_or_default(), error.to_string()));
        Self::mismatch(errors.collect())
    }

    /// Pairs of an option and what is wrong with it. The `dcos` client prints only the message.
    pub(super) fn mismatch(errors: Vec<(&str, String)>) -> Self {
        let mut message = format!("{MISMATCH}:");
        let reports = errors.into_iter().map(|(option, error)| {
            message.push('\n');
            message.push_str(&error);
            let pointer = match option {
                "" => String::new(),
                option => format!("/{}", option.replace('.', "/")),
            };
            json!({"level": "error", "instance": {"pointer": pointer}, "message": error})
        });
        let reports: Vec<Value> = reports.collect();
        Problem::new("JsonSchemaMismatch", message).with(json!({"errors": reports}))
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut body = json!({"type": self.kind, "message": self.message});
        if !self.data.is_null() {
            body["data"] = self.data;
        }
        let headers = [(header::CONTENT_TYPE, CONTENT_TYPE)];
        (self.status, headers, body.to_string()).into_response()
    }
}
