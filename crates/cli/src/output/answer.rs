//! The body of a successful response, to be printed or parsed.

use serde::de::DeserializeOwned;

use crate::failure::Failure;

/// A successful answer.
#[derive(Debug)]
pub(crate) struct Answer {
    /// The URL of the request.
    pub(crate) url: String,
    /// The body.
    pub(crate) body: String,
    /// The ID of the operation that the request has started.
    pub(crate) operation: Option<String>,
}

impl Answer {
    /// The ID of the operation, for a request that has to start one.
    pub(crate) fn operation_id(&self) -> Result<&str, Failure> {
        self.operation.as_deref().ok_or_else(|| Failure::NotUnderstood {
            url: self.url.clone(),
            why: "the command was accepted, but the answer has no header Operation-Id to wait for. See `operation list`".to_owned(),
        })
    }

    /// Parses the body.
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        serde_json::from_str(&self.body).map_err(|error| Failure::NotUnderstood {
            url: self.url.clone(),
            why: error.to_string(),
        })
    }
}
