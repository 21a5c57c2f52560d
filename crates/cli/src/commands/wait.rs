//! The polling loop of `--wait`, which shows the service's progress on stderr.

pub(crate) mod recovery;

use std::time::{Duration, Instant};

use crate::commands::deployment::explanation_as_one_line;
use crate::failure::Failure;
use crate::output::progress::{Progress, Row};

/// The time between two polls. It can be short, because the scheduler responds from memory.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a wait keeps retrying while the scheduler is unreachable. This is longer than a restart
/// of the scheduler takes.
pub(crate) const RECONNECT_TIMEOUT: Duration = Duration::from_secs(120);

/// The exit code that a shell reports after SIGINT.
const SIGINT_EXIT_CODE: i32 = 130;

/// The settings of a `--wait`: which plan to show, the time limit and the output format.
#[derive(Debug)]
pub(crate) struct WaitSettings {
    /// The name of the plan whose progress is shown.
    pub(crate) plan: String,
    /// The time limit of the wait, or `None` for no limit.
    pub(crate) time_limit: Option<Duration>,
    /// Whether `--json` is set, which suppresses the progress display and the final message, so
    /// that only the exit code reports the result.
    pub(crate) json: bool,
    /// Whether to show all waiting reasons, including routine ones.
    pub(crate) verbose: bool,
}

/// The result of one poll.
pub(crate) enum PollResult<Done> {
    /// The wait has succeeded.
    Done(Done),
    /// The wait continues. The rows show the progress and the waiting reasons.
    Pending(Vec<Row>),
    /// The awaited result will never come, so the wait ends with this error.
    Failed(Failure),
}

/// Polls with `poll` until it reports success or failure, and shows the progress on stderr.
/// `unfinished_message` is the part of the error message that describes the unfinished work after a
/// timeout or Ctrl-C.
///
/// # Errors
///
/// If the awaited work fails, the time limit is reached, the user presses Ctrl-C, or the scheduler
/// stays unreachable.
pub(crate) async fn until<Done>(
    wait_settings: &WaitSettings,
    unfinished_message: &str,
    poll: impl AsyncFnMut() -> Result<PollResult<Done>, Failure>,
) -> Result<Done, Failure> {
    let mut progress = Progress::new(wait_settings.json, wait_settings.verbose);
    let polling = async {
        tokio::select! {
            result = poll_until_done(&mut progress, poll) => result,
            _ = tokio::signal::ctrl_c() => Err(Failure::GaveUp(format!("interrupted; {unfinished_message}"))),
        }
    };
    let result = match wait_settings.time_limit {
        None => polling.await,
        Some(limit) => {
            let result = tokio::time::timeout(limit, polling).await;
            let seconds = limit.as_secs_f64();
            result.unwrap_or_else(|_| {
                Err(Failure::GaveUp(format!(
                    "after {seconds} s, {unfinished_message}"
                )))
            })
        }
    };
    // tokio never removes its SIGINT handler, so without this task Ctrl-C would have no effect for
    // the rest of the command.
    tokio::spawn(async {
        if tokio::signal::ctrl_c().await.is_ok() {
            // Give a command with its own Ctrl-C handler the time to exit first.
            tokio::time::sleep(POLL_INTERVAL).await;
            std::process::exit(SIGINT_EXIT_CODE);
        }
    });
    if matches!(result, Err(Failure::GaveUp(_))) {
        progress.abandon();
    }
    result
}

/// Polls with `poll` until it reports success or failure. Unlike `until`, it has no time limit and
/// installs no handler for Ctrl-C.
pub(crate) async fn poll_until_done<Done>(
    progress: &mut Progress,
    mut poll: impl AsyncFnMut() -> Result<PollResult<Done>, Failure>,
) -> Result<Done, Failure> {
    let mut last_response = Instant::now();
    loop {
        let rows = match poll().await {
            Ok(PollResult::Done(done)) => return Ok(done),
            Ok(PollResult::Failed(failure)) => return Err(failure),
            Ok(PollResult::Pending(rows)) => {
                last_response = Instant::now();
                rows
            }
            Err(why) if why.may_pass() && last_response.elapsed() < RECONNECT_TIMEOUT => {
                vec![Row::scheduler_unreachable(&explanation_as_one_line(
                    &why.to_string(),
                ))]
            }
            Err(why) => return Err(why),
        };
        progress.show(rows);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
