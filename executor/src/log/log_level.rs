//! The executor needs etcd's `info` lines to follow its peer links. So it applies a higher `--log-level` itself.

const FLAG: &str = "--log-level=";
const LEVELS: [&str; 6] = ["info", "warn", "error", "dpanic", "panic", "fatal"];

/// The levels from `info` on that an argument of etcd would hide.
fn hidden_by(argument: &str) -> &'static [&'static str] {
    // The logger of etcd 3.7 accepts both.
    let argument = argument.to_ascii_lowercase().replace("=warning", "=warn");
    let position = LEVELS
        .iter()
        .position(|level| argument.strip_prefix(FLAG) == Some(level));
    &LEVELS[..position.unwrap_or_default()]
}

pub(crate) fn is_for_etcd(argument: &str) -> bool {
    hidden_by(argument).is_empty()
}

#[derive(Default)]
pub(crate) struct LogFilter(&'static [&'static str]);

impl LogFilter {
    pub(crate) fn new(arguments: &[String]) -> Self {
        LogFilter(
            arguments
                .iter()
                .rfind(|argument| argument.starts_with(FLAG))
                .map_or(&[], |argument| hidden_by(argument)),
        )
    }

    pub(crate) fn hides(&self, line: &[u8]) -> bool {
        line.strip_prefix(br#"{"level":""#).is_some_and(|rest| {
            self.0
                .iter()
                .any(|level| rest.starts_with(level.as_bytes()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_levels_above_info_are_applied_here() {
        for (level, for_etcd, hidden) in [
            ("debug", true, 0),
            ("info", true, 0),
            ("warn", false, 1),
            ("warning", false, 1),
            ("error", false, 2),
            ("wrong", true, 0),
        ] {
            let argument = format!("{FLAG}{level}");
            assert_eq!(is_for_etcd(&argument), for_etcd);
            let filter = LogFilter::new(&[argument]);
            let lines = [r#"{"level":"info"}"#, r#"{"level":"warn"}"#, "panic: x"];
            assert_eq!(
                lines
                    .iter()
                    .filter(|line| filter.hides(line.as_bytes()))
                    .count(),
                hidden,
                "{level}"
            );
        }
    }
}
