//! Waiting for a condition, never longer than told.

use std::future::Future;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

/// Short against what is waited for, long against what a look costs.
const BETWEEN_LOOKS: Duration = Duration::from_millis(25);

/// What one look has shown.
pub enum Look<T> {
    /// It is so; the wait is over.
    Reached(T),
    /// Not yet: what there is instead, for the message if time runs out.
    NotYet(String),
}

/// Looks again and again until the condition holds, a look fails, or `limit` is over.
/// The error of a wait in vain says what was seen last.
pub async fn wait_until<T>(
    condition: &str,
    limit: Duration,
    mut look: impl AsyncFnMut() -> Result<Look<T>>,
) -> Result<T> {
    let start = Instant::now();
    loop {
        let last_seen = match look().await? {
            Look::Reached(found) => return Ok(found),
            Look::NotYet(seen) => seen,
        };
        ensure!(
            start.elapsed() < limit,
            "timed out after {} s, waiting until {condition}. Last seen: {last_seen}",
            limit.as_secs_f64()
        );
        tokio::time::sleep(BETWEEN_LOOKS).await;
    }
}

/// Runs until `work` is done.
pub(crate) fn on_runtime<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    // Fails only if it is installed already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(work)
}
