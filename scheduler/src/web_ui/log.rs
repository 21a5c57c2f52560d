//! Renders the last lines of a member's log. etcd logs JSON, which is reformatted so that the time
//! and the message come first.

use maud::{Html, html};
use serde_json::{Map, Value};

/// The JSON fields that are left out of a line's details, because they are shown separately or help
/// only etcd's developers.
const OMITTED_FIELDS: [&str; 6] =
    ["level", "ts", "msg", "caller", "logger", "stacktrace"];

/// Renders the log lines newest first, like the event list.
pub(super) fn last_lines(log: &Result<Vec<String>, String>) -> Html {
    html! {
        @match log {
            Err(why) => p.faint { (why) },
            Ok(lines) if lines.is_empty() => p.faint { "etcd has written nothing yet." },
            Ok(lines) => ol.log { @for line in lines.iter().rev() { li { (render_line(line)) } } },
        }
    }
}

/// Renders one log line. A line that is not JSON, such as the output of a crash, is shown
/// unchanged.
fn render_line(line: &str) -> Html {
    let fields: Map<String, Value> = serde_json::from_str(line).unwrap_or_default();
    let text = |name| fields.get(name).and_then(Value::as_str);
    let (Some(at), Some(message)) = (text("ts"), text("msg")) else {
        return html! { code { (line) } };
    };
    // Shorten the timestamp to the time of day only if it is in UTC, since an agent may use another
    // time zone.
    let time_text = match at.get(11..19) {
        Some(time_of_day) if at.ends_with('Z') => time_of_day,
        _ => at,
    };
    let level = text("level").filter(|it| !["info", "debug"].contains(it));
    let details = fields.iter();
    let details = details.filter(|(name, _)| !OMITTED_FIELDS.contains(&name.as_str()));
    html! {
        time title=(at) { (time_text) }
        span {
            @if let Some(level) = level { span.mark.busy { (level) } " " }
            (message)
            span.faint.below {
                @for (name, value) in details { (name) ": " b { (plain_text(value)) } " " }
            }
        }
    }
}

fn plain_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => {
            items.iter().map(plain_text).collect::<Vec<_>>().join(", ")
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the rendered line as plain text, with tags removed and whitespace collapsed.
    fn rendered_text(line: &str) -> String {
        let shown = render_line(line).into_string();
        let parts = shown
            .split('<')
            .filter_map(|it| Some(it.split_once('>')?.1));
        let words: Vec<&str> = parts.flat_map(str::split_whitespace).collect();
        words.join(" ")
    }

    #[test]
    fn lines_are_text() {
        let slow = r#"{"level":"warn","ts":"2026-01-02T03:04:05.678Z","caller":"wal/wal.go:8",
            "msg":"slow fdatasync","took":"1.2s","urls":["a","<b>"]}"#;
        let expected = "03:04:05 warn slow fdatasync took: 1.2s urls: a, &lt;b&gt;";
        assert_eq!(rendered_text(slow), expected);
        let abroad = r#"{"level":"info","ts":"2026-01-02T03:04:05+0100","msg":"ready"}"#;
        assert_eq!(rendered_text(abroad), "2026-01-02T03:04:05+0100 ready");
        assert_eq!(rendered_text("panic: no space"), "panic: no space");
        assert_eq!(rendered_text("{cut"), "{cut");
    }
}
