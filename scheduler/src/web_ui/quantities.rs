//! Formatting of times, sizes and commands for the web UI.

pub(super) use etcd_api::summary::bytes;
use etcd_api::summary::format_duration;
use jiff::Timestamp;
use maud::{Html, html};

const SECONDS_A_DAY: u64 = 24 * 3600;

/// Renders a timestamp in UTC. The date is left out if it is the same as that of `now_ms`.
pub(super) fn timestamp(at_ms: u64, now_ms: u64) -> Html {
    let seconds = at_ms / 1000;
    let at = i64::try_from(seconds).unwrap_or_default();
    let at = Timestamp::from_second(at).unwrap_or_default();
    let (day, clock) = (at.strftime("%F"), at.strftime("%T"));
    let is_today = seconds / SECONDS_A_DAY == now_ms / 1000 / SECONDS_A_DAY;
    html! {
        time datetime={ (day) "T" (clock) "Z" } {
            @if !is_today { (day) " " }
            (clock)
        }
    }
}

/// Formats the time from `at_ms` to `now_ms` in a single unit, such as "2 min".
pub(super) fn format_elapsed(at_ms: u64, now_ms: u64) -> String {
    format_duration(now_ms.saturating_sub(at_ms))
}

/// A command or an address with a button that copies it.
pub(super) fn copyable(text: &str) -> Html {
    html! { span.copy { code tabindex="0" { (text) } button.plain type="button" { "Copy" } } }
}

/// Renders `text`, with the parts between backticks as code.
pub(super) fn with_code(text: &str) -> Html {
    with_commands(text, |_| None)
}

/// Renders `text`, with the parts between backticks as code. If `command_line` returns a complete
/// command for a part, that command is shown instead, with a copy button.
pub(super) fn with_commands(
    text: &str,
    command_line: impl Fn(&str) -> Option<String>,
) -> Html {
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 0 { (part) }
            @else if let Some(line) = command_line(part) { (copyable(&line)) }
            @else { code { (part) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments() {
        let now = 1_763_700_000_000;
        let check = |at: u64, expected: &str| {
            assert_eq!(timestamp(at, now).into_string(), expected);
        };
        check(
            now,
            "<time datetime=\"2025-11-21T04:40:00Z\">04:40:00</time>",
        );
        check(
            now - 5 * 3_600_000,
            "<time datetime=\"2025-11-20T23:40:00Z\">2025-11-20 23:40:00</time>",
        );
    }

    #[test]
    fn amounts() {
        assert_eq!(format_elapsed(0, 119_000), "119 s");
        assert_eq!(format_elapsed(0, 120_000), "2 min");
        assert_eq!(format_elapsed(0, 7_200_000), "2 h");
        assert_eq!(format_elapsed(0, 172_800_000), "2 days");
        assert_eq!(format_elapsed(9000, 1000), "0 s");
    }
}
