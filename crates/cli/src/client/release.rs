//! Keeps changing requests from schedulers before 2.0.0.
//!
//! Those ignore a parameter that they do not know, so they might carry out a dry run, or restore more than was asked for.

use reqwest::Url;
use reqwest::header::CACHE_CONTROL;
use serde::Deserialize;

use super::Client;
use super::request::status_request;
use crate::failure::Failure;

/// The first major version whose scheduler refuses unknown parameters.
const OLDEST_MAJOR: u32 = 2;

/// The part of `/v1/status` that every release sends.
#[derive(Deserialize)]
struct Release {
    version: String,
}

impl Client {
    /// Fails unless the scheduler at `base` reports a release that may get changing requests.
    ///
    /// Each address is asked once, since an upgrade is one-way. A failure to ask is returned as it is, so that the
    /// caller waits for a restart or a takeover as it would with its own request.
    pub(super) async fn check_release(&self, base: &Url) -> Result<(), Failure> {
        if self.checked_base.get() == Some(base) {
            return Ok(());
        }
        let request = status_request().with_header(CACHE_CONTROL, "no-cache");
        let answer = self.ask_at(base, &request).await?;
        let Release { version } = answer.parse()?;
        let major = version.split('.').next().unwrap_or_default();
        match major.parse::<u32>() {
            Ok(major) if major >= OLDEST_MAJOR => {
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
