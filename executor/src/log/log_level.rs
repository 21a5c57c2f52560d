//! Decides whether etcd or the executor applies `--log-level`.
//!
//! The executor needs etcd's `info` lines to track the connections to peers. A level above `info`
//! is therefore not passed to etcd, and the executor filters the log itself.

use super::entry::Level;

fn parse_level_flag(argument: &str) -> Option<Level> {
    Level::parse(&argument.strip_prefix("--log-level=")?.to_ascii_lowercase())
}

pub(crate) fn is_passed_to_etcd(argument: &str) -> bool {
    parse_level_flag(argument) <= Some(Level::Info)
}

/// Returns the lowest level that the executor copies from the log, which the last `--log-level`
/// sets.
pub(crate) fn minimum(arguments: &[String]) -> Level {
    let last = arguments
        .iter()
        .rev()
        .find_map(|argument| parse_level_flag(argument));
    last.unwrap_or(Level::Debug)
}
