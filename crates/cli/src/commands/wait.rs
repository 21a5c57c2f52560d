//! The loop of `--wait`, which shows on the error output how the service is meanwhile.

pub(crate) mod recovery;

use std::time::{Duration, Instant};

use crate::commands::deployment::in_one_line;
use crate::failure::Failure;
use crate::output::progress::{Progress, Row};

/// Time between two requests. The scheduler answers from memory.
pub(crate) const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// A restart of the scheduler takes less time.
pub(crate) const AWAY_FOR: Duration = Duration::from_secs(120);

/// The exit code that a shell reports after SIGINT.
const INTERRUPTED: i32 = 130;

/// How to wait.
#[derive(Debug)]
pub(crate) struct Waiting {
    /// The plan that shows the progress.
    pub(crate) plan: String,
    /// For how long, if there is a limit.
    pub(crate) at_most: Option<Duration>,
    /// Only the exit code tells how it ended.
    pub(crate) json: bool,
    /// All reasons are shown.
    pub(crate) verbose: bool,
}

/// What was found at one look.
pub(crate) enum Look<Done> {
    /// What was waited for.
    Done(Done),
    /// It takes longer. The rows say why.
    Waits(Vec<Row>),
    /// It will not come.
    Failed(Failure),
}

/// Looks again and again, and says on the error output what is waited for. `late` says what is left
/// if the time is over.
///
/// # Errors
///
/// When it will not come, the time is over, or the scheduler stays away.
pub(crate) async fn until<Done>(
    waiting: &Waiting,
    late: &str,
    look: impl AsyncFnMut() -> Result<Look<Done>, Failure>,
) -> Result<Done, Failure> {
    let mut progress = Progress::new(waiting.json, waiting.verbose);
    let looking = async {
        tokio::select! {
            ended = look_again(&mut progress, look) => ended,
            _ = tokio::signal::ctrl_c() => Err(Failure::GaveUp(format!("interrupted; {late}"))),
        }
    };
    let ended = match waiting.at_most {
        None => looking.await,
        Some(limit) => {
            let ended = tokio::time::timeout(limit, looking).await;
            let seconds = limit.as_secs_f64();
            ended.unwrap_or_else(|_| {
                Err(Failure::GaveUp(format!("after {seconds} s, {late}")))
            })
        }
    };
    // The handler stays installed, so Ctrl-C would do nothing from here on.
    tokio::spawn(async {
        if tokio::signal::ctrl_c().await.is_ok() {
            // A command with a handler of its own ends first.
            tokio::time::sleep(LOOK_AGAIN).await;
            std::process::exit(INTERRUPTED);
        }
    });
    if matches!(ended, Err(Failure::GaveUp(_))) {
        progress.abandon();
    }
    ended
}

/// Polls until `look` is done or fails. It sets no time limit, and no handler for Ctrl-C.
pub(crate) async fn look_again<Done>(
    progress: &mut Progress,
    mut look: impl AsyncFnMut() -> Result<Look<Done>, Failure>,
) -> Result<Done, Failure> {
    let mut heard = Instant::now();
    loop {
        let rows = match look().await {
            Ok(Look::Done(done)) => return Ok(done),
            Ok(Look::Failed(failure)) => return Err(failure),
            Ok(Look::Waits(rows)) => {
                heard = Instant::now();
                rows
            }
            Err(why) if why.may_pass() && heard.elapsed() < AWAY_FOR => {
                vec![Row::scheduler_away(&in_one_line(&why.to_string()))]
            }
            Err(why) => return Err(why),
        };
        progress.show(rows);
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}
