//! Log lines: to standard error, as text for people or JSON for machines.

use std::io::IsTerminal;

use etcd_config::{LogFormat, LogLevel};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::layer;
use tracing_subscriber::prelude::*;

/// Libraries whose every request would drown what we have to say. At `TRACE`
/// even they are heard.
const QUIET_LIBRARIES: [&str; 6] =
    ["hyper", "hyper_util", "reqwest", "h2", "tower", "rustls"];

/// Starts logging for the whole process, which can be done only once.
pub(crate) fn start(level: LogLevel, format: LogFormat) {
    let lines = layer().with_writer(std::io::stderr);
    let lines = match format {
        LogFormat::Text => lines
            .with_ansi(std::io::stderr().is_terminal())
            .with_target(false)
            .boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    tracing_subscriber::registry()
        .with(lines.with_filter(filter(level)))
        .init();
}

fn filter(level: LogLevel) -> Targets {
    let least = match level {
        LogLevel::Off => LevelFilter::OFF,
        LogLevel::Fatal | LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace | LogLevel::All => LevelFilter::TRACE,
    };
    let filter = Targets::new().with_default(least);
    match level {
        LogLevel::Info | LogLevel::Debug => {
            let quiet = QUIET_LIBRARIES.map(|library| (library, LevelFilter::WARN));
            filter.with_targets(quiet)
        }
        _ => filter,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters() {
        #[track_caller]
        fn check(level: LogLevel, expected: &str) {
            let text = filter(level).to_string();
            assert!(text.contains(expected), "{level:?}: {text}");
        }
        check(LogLevel::Off, "off");
        check(LogLevel::Fatal, "error");
        check(LogLevel::Info, "hyper=warn");
        check(LogLevel::All, "trace");
    }
}
