//! Parses a line of etcd's log into an `Entry`.

use etcd_launch::MemberId;

use super::log_redaction::string_value_range;
use super::messages::{self, Finding};

const MAX_QUOTE_BYTES: usize = 200;

/// The prefixes of plain-text lines that report a fatal error. They come from the Go runtime, from
/// Go's flag parser, and from the executor's `run-etcd` subcommand.
const FATAL_PREFIXES: [&str; 6] = [
    "panic: ",
    "fatal error: ",
    "flag provided but not defined",
    "invalid value ",
    "invalid boolean value ",
    "etcd-executor: ",
];

/// The message with which etcd rejects its flags. It is fatal, although etcd logs it only as a
/// warning before it exits (`startEtcdOrProxyV2` in etcdmain).
const INVALID_FLAGS_MESSAGE: &str = "failed to verify flags";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    Debug,
    Info,
    Warn,
    Error,
    Panic,
    Fatal,
}

impl Level {
    pub(super) fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "debug" => Level::Debug,
            "info" => Level::Info,
            "warn" | "warning" => Level::Warn,
            "error" | "dpanic" => Level::Error,
            "panic" => Level::Panic,
            "fatal" => Level::Fatal,
            _ => return None,
        })
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    pub(crate) line: String,
    pub(crate) level: Option<Level>,
    pub(crate) is_fatal: bool,
    /// The `msg` field of a JSON line, or the whole line if it has no such field.
    pub(crate) message: String,
    pub(crate) error: String,
    pub(crate) finding: Option<Finding>,
    pub(crate) peer: Option<MemberId>,
    /// Whether the line is about an outgoing Raft stream, which this member has opened to a peer.
    pub(crate) is_outgoing: bool,
    /// The source address of a connection, without its port.
    pub(crate) client: Option<String>,
}

impl Entry {
    /// Parses a log line. Fields are found by text search instead of with a JSON parser, because a
    /// truncated line is not valid JSON.
    pub(crate) fn parse(line: &str) -> Self {
        let field = |name| {
            let raw = &line[string_value_range(line.as_bytes(), name)?];
            Some(serde_json::from_str(&format!("\"{raw}\"")).unwrap_or(raw.to_owned()))
        };
        let level = field("level").and_then(|name| Level::parse(&name));
        let message = field("msg").unwrap_or_else(|| line.to_owned());
        let error = without_source_port(&field("error").unwrap_or_default());
        let peer = [
            "remote-peer-id",
            "removed-remote-peer-id",
            "remote-member-id",
        ]
        .into_iter()
        .find_map(field);
        Entry {
            line: line.to_owned(),
            level,
            is_fatal: level >= Some(Level::Panic)
                || message == INVALID_FLAGS_MESSAGE
                || FATAL_PREFIXES.iter().any(|start| line.starts_with(start)),
            finding: messages::classify(&format!("{message}: {error}")),
            message,
            error,
            peer: peer.and_then(|id| id.parse().ok()),
            is_outgoing: field("stream-reader-type").as_deref() == Some("stream Message"),
            client: field("remote-addr")
                .and_then(|address| Some(address.rsplit_once(':')?.0.to_owned())),
        }
    }

    /// Returns the entry's message and error, shortened for use in a report. The other fields are
    /// left out, because they can contain the names of keys.
    pub(crate) fn quote(&self) -> String {
        truncate(format!("{}: {}", self.message, self.error).trim_end_matches(": "))
    }
}

/// Removes the source port from a network error, in which Go prints a connection as
/// `SOURCE:PORT->TARGET:PORT`. The source port changes with each attempt, which would make one
/// fault look like many.
fn without_source_port(error: &str) -> String {
    if let Some((source, target)) = error.split_once("->")
        && let Some((host, port)) = source.rsplit_once(':')
        && port.parse::<u16>().is_ok()
    {
        return format!("{host}->{target}");
    }
    error.to_owned()
}

/// Shortens a text to about `MAX_QUOTE_BYTES` by cutting out its middle. The end is kept, because
/// Go puts the cause of an error last.
pub(super) fn truncate(text: &str) -> String {
    if text.len() <= MAX_QUOTE_BYTES {
        return text.to_owned();
    }
    let head = text.floor_char_boundary(MAX_QUOTE_BYTES / 2);
    let tail = text.ceil_char_boundary(text.len() - MAX_QUOTE_BYTES / 2);
    format!("{} ... {}", &text[..head], &text[tail..])
}
