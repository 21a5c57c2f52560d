//! Prevents the CLI from sending mutating requests to a scheduler older than 2.0.0.
//!
//! Those schedulers ignore parameters that they do not know. So they might execute a dry run for
//! real, or restore more than was asked for.

use reqwest::Url;
use reqwest::header::CACHE_CONTROL;
use serde::Deserialize;

use super::Client;
use super::request::status_request;
use crate::failure::Failure;

/// The first major version whose scheduler refuses unknown parameters.
const MIN_MAJOR_VERSION: u32 = 2;

/// The part of `/v1/status` that every release sends.
#[derive(Deserialize)]
struct Release {
    version: String,
}

impl Client {
    /// Fails unless the scheduler at `base` is new enough to be sent mutating requests.
    ///
    /// A successful check is cached for the address, because a scheduler is never downgraded. If
    /// the status request fails, its error is returned unchanged, so that the caller waits for a
    /// restart or a failover as it would for its own request.
    pub(super) async fn check_release(&self, base: &Url) -> Result<(), Failure> {
        if self.checked_base.get() == Some(base) {
            return Ok(());
        }
        let request = status_request().with_header(CACHE_CONTROL, "no-cache");
        let answer = self.ask_at(base, &request).await?;
        let Release { version } = answer.parse()?;
        let major = version.split('.').next().unwrap_or_default();
        match major.parse::<u32>() {
            Ok(major) if major >= MIN_MAJOR_VERSION => {
                self.checked_base.get_or_init(|| base.clone());
                Ok(())
            }
            Ok(_) => Err(Failure::SchedulerTooOld { version }),
            Err(_) => Err(Failure::NotUnderstood {
                url: answer.url,
                why: format!("{version:?} is not a version"),
            }),
        }
    }
}
