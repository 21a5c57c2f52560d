//! `usage`: shows how much of the database each key prefix takes.

use etcd_api::keys::{KeyLine, PrefixUsage, Usage, format_size};
use etcd_api::requests::keys::GetUsage;

use crate::client::Client;
use crate::client::request::Request;
use crate::commands::key_lines;
use crate::failure::Failure;
use crate::output::table::{self, Cell};
use crate::output::{Output, Paint};

/// The width, in terminal columns, of a bar that represents 100 %.
const BAR_WIDTH: f64 = 20.0;

pub(crate) async fn show(
    client: &Client,
    request: &GetUsage,
    output: &Output,
) -> Result<(), Failure> {
    let pick = |line| match line {
        KeyLine::Usage(usage) => Some(usage),
        _ => None,
    };
    let usage = key_lines::pick_line(client, &Request::of(request), pick).await?;
    output.data(&usage, |it| format_usage(it, output.is_terminal))
}

/// Draws a bar for a prefix's share of the database: dark for current values, and light for old
/// revisions.
fn bar(usage: &PrefixUsage) -> String {
    let total_width = (usage.share * BAR_WIDTH).round();
    let current_width =
        (total_width * usage.bytes as f64 / usage.all_bytes().max(1) as f64).round();
    "█".repeat(current_width as usize)
        + &"░".repeat((total_width - current_width) as usize)
}

fn format_usage(usage: &Usage, has_bars: bool) -> String {
    let prefixes = usage
        .prefixes
        .iter()
        .map(|prefix_usage| (prefix_usage.prefix.as_str(), prefix_usage, has_bars));
    let others = usage
        .others
        .iter()
        .map(|prefix_usage| ("(others)", prefix_usage, has_bars));
    let rows = prefixes
        .chain(others)
        .chain([("(all)", &usage.total, false)]);
    let rows = rows.map(|(name, prefix_usage, has_bar)| {
        [
            name.to_owned(),
            prefix_usage.keys.to_string(),
            format_size(prefix_usage.bytes),
            format_size(prefix_usage.old_bytes),
            format!("{:5.1} %", prefix_usage.share * 100.0),
            if has_bar {
                bar(prefix_usage)
            } else {
                String::new()
            },
        ]
        .map(|text| Cell::shortened(&text, table::LONGEST_CELL))
    });
    let heads = ["PREFIX", "KEYS", "NOW", "OLD REVISIONS", "SHARE", ""];
    format!(
        "{}\nThe file has {} at revision {}. `defragment` frees {} of it.\n\
         `defragment --free-space` also deletes the old revisions.",
        table::drawn(heads, rows, Paint::Plain),
        format_size(usage.file_bytes),
        usage.revision,
        format_size(usage.free_bytes),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_bars() {
        let row = |prefix: &str, keys, bytes, old_bytes, share| PrefixUsage {
            prefix: prefix.into(),
            keys,
            bytes,
            old_bytes,
            share,
        };
        let usage = Usage {
            total: row("", 12, 30 << 20, 10 << 20, 1.0),
            prefixes: vec![row("/app/logs/", 9, 20 << 20, 10 << 20, 0.75)],
            others: Some(row("", 3, 10 << 20, 0, 0.25)),
            ..Usage::default()
        };
        let expected = "\
            PREFIX      KEYS  NOW    OLD REVISIONS  SHARE\n\
            /app/logs/  9     20 MB  10 MB           75.0 %  ██████████░░░░░\n\
            (others)    3     10 MB  0 B             25.0 %  █████\n\
            (all)       12    30 MB  10 MB          100.0 %\n\n";
        let text = format_usage(&usage, true);
        assert!(text.starts_with(expected), "{text}");
        assert!(!format_usage(&usage, false).contains('█'));
    }
}
