//! Lists and downloads the files of a sandbox through its agent's HTTP API.
//!
//! The following is taken from `src/files/files.cpp` and `src/slave/slave.cpp` of Mesos 1.11. An
//! agent serves each sandbox under its real path until the sandbox is garbage-collected, even after
//! the agent restarts. `/files/browse` returns a whole directory, without pagination.
//! `/files/download` has no size limit and supports no ranges, whereas `/files/read` returns 16
//! memory pages at a time. Both need the action `ACCESS_SANDBOX`. A path that is not attached gives
//! 404, without a permission check.

use std::time::Duration;

use bytes::Bytes;
use reqwest::{Response, Url};

use crate::OperatorError;
use crate::http::{CALL_TIMEOUT, HttpClient, error_body, explain};

const BROWSE: &str = "/files/browse";
const DOWNLOAD: &str = "/files/download";

/// The timeout for a whole download, in place of the usual call timeout. The caller has to detect a
/// stalled download itself.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// A client for the files of one agent.
#[derive(Clone, Debug)]
pub struct AgentFiles {
    pub(crate) http: HttpClient,
    /// The agent's base URL, as `scheme://host:port`.
    pub(crate) agent: String,
}

impl AgentFiles {
    /// Returns a client that sends no credential.
    #[must_use]
    pub fn anonymous(self) -> Self {
        AgentFiles {
            http: self.http.without_credential(),
            ..self
        }
    }

    /// The entries of a directory, as a JSON array. Each has its `path`, its `size`, and a `mode` as `ls -l` prints it.
    pub async fn browse(&self, directory: &str) -> Result<Bytes, OperatorError> {
        let response = self.get(BROWSE, directory, CALL_TIMEOUT).await?;
        response
            .bytes()
            .await
            .map_err(|error| self.unreachable_error(BROWSE, explain(&error)))
    }

    /// Starts downloading a file. The response body is the file's content.
    pub async fn download(&self, file: &str) -> Result<Response, OperatorError> {
        self.get(DOWNLOAD, file, DOWNLOAD_TIMEOUT).await
    }

    async fn get(
        &self,
        call: &'static str,
        path: &str,
        timeout: Duration,
    ) -> Result<Response, OperatorError> {
        let url =
            Url::parse_with_params(&format!("{}{call}", self.agent), [("path", path)])
                .map_err(|error| self.unreachable_error(call, error.to_string()))?;
        let request = self.http.get(url.as_str()).timeout(timeout);
        let response = request
            .send()
            .await
            .map_err(|error| self.unreachable_error(call, explain(&error)))?;
        if response.status().is_success() {
            return Ok(response);
        }
        Err(OperatorError::Refused {
            server: self.agent.clone(),
            call,
            status: response.status().as_u16(),
            body: error_body(response).await,
        })
    }

    fn unreachable_error(&self, call: &'static str, reason: String) -> OperatorError {
        OperatorError::Unreachable {
            call,
            reasons: format!("{}: {reason}", self.agent),
        }
    }
}
