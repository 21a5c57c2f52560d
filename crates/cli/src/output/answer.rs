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
}

impl Answer {
    /// Parses the body.
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        serde_json::from_str(&self.body).map_err(|error| Failure::NotUnderstood {
            url: self.url.clone(),
            why: error.to_string(),
        })
    }
}
