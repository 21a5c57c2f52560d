//! The options of all commands, and parsers of values that several commands take.

pub(crate) mod flags;
pub(crate) mod recovery_point;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

/// Options of all commands.
#[derive(Clone, Debug, Args)]
pub(crate) struct Common {
    /// The scheduler's API, for example http://10.0.0.1:8080. Separate those of standbys with commas.
    #[arg(long, global = true, value_name = "URL")]
    pub(crate) url: Option<String>,
    /// Token for the API. Other users of this machine can see it, so prefer --token-file.
    #[arg(
        long,
        global = true,
        value_name = "TOKEN",
        conflicts_with = "token_file"
    )]
    pub(crate) token: Option<String>,
    /// File with the token. The scheduler's own token file works, too.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// The service's name on DC/OS.
    #[arg(id = "app", long = "name", global = true, value_name = "SERVICE")]
    pub(crate) name: Option<String>,
    /// Print answers and errors as JSON.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Format of answers and errors. `json` is the same as `--json`.
    #[arg(long, short, global = true, value_name = "FORMAT", value_parser = ["json", "text"])]
    pub(crate) output: Option<String>,
    /// Print each request to stderr. `status` shows all plans and warnings, and `--wait` all reasons.
    #[arg(long, short, global = true)]
    pub(crate) verbose: bool,
    /// Seconds to wait for one answer, or a time such as 5m: 30 if not given. With `--wait`, it also limits the
    /// whole wait.
    #[arg(long, global = true, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) timeout: Option<Duration>,
}

/// From where on events are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Since {
    /// After this one.
    Sequence(u64),
    /// Of the last so many seconds.
    Seconds(u64),
}

pub(crate) fn since(text: &str) -> Result<Since, String> {
    if let Ok(sequence) = text.parse() {
        return Ok(Since::Sequence(sequence));
    }
    let time = humantime::parse_duration(text);
    time.map(|it| Since::Seconds(it.as_secs())).map_err(|_| {
        "must be a sequence number, or a time such as 5m, 2h or 1d".to_owned()
    })
}

const ONE_PAIR: &str =
    "Must have one variable name and one variable value per definition";

/// `NAME=VALUE` for a plan.
pub(crate) fn parse_variable(text: &str) -> Result<(String, String), &'static str> {
    match parse_setting(text)? {
        (_, value) if value.is_empty() => Err(ONE_PAIR),
        pair => Ok(pair),
    }
}

/// `OPTION=VALUE`. Unlike a plan's variable, an option may get an empty value.
pub(crate) fn parse_setting(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err(ONE_PAIR),
    }
}

/// Longer than a day is a typing error for all that we wait for.
const LONGEST_WAIT_SECONDS: f64 = 86_400.0;

pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    let with_unit = || Some(humantime::parse_duration(text).ok()?.as_secs_f64());
    text.parse()
        .ok()
        .or_else(with_unit)
        .filter(|seconds| *seconds > 0.0 && *seconds <= LONGEST_WAIT_SECONDS)
        .map(Duration::from_secs_f64)
        .ok_or_else(|| {
            "must be more than 0 and at most 86400 seconds, or a time such as 5m"
                .to_owned()
        })
}
