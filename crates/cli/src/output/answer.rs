//! The body of a successful response, to be printed or parsed.

use serde::de::DeserializeOwned;

use crate::failure::Failure;

#[derive(Debug)]
pub(crate) struct Answer {
    /// The URL of the request, for error messages.
    pub(crate) url: String,
    pub(crate) body: String,
    /// The ID of the operation that the request has started.
    pub(crate) operation: Option<String>,
}

impl Answer {
    /// Returns the ID of the operation that the request has started, or an error if the response
    /// has none.
    pub(crate) fn operation_id(&self) -> Result<&str, Failure> {
        self.operation.as_deref().ok_or_else(|| Failure::NotUnderstood {
            url: self.url.clone(),
            why: "the command was accepted, but the answer has no header Operation-Id to wait for. See `operation list`".to_owned(),
        })
    }

    /// Parses the body as JSON.
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        serde_json::from_str(&self.body).map_err(|error| Failure::NotUnderstood {
            url: self.url.clone(),
            why: error.to_string(),
        })
    }
}
