//! Wraps text between words. A terminal would break it anywhere.
//!
//! `textwrap` would replace only `rows`, with as many lines of options. The hanging indent and the rule for commands
//! would stay ours, and its indent is the same for all rows, while a long command needs a smaller one to fit.

use console::{Term, measure_text_width};

/// A hanging indent leaves at least this many columns.
const NARROWEST: usize = 24;

/// The text for a stream. Only a terminal gets it wrapped.
pub(crate) fn to_fit(stream: &Term, text: &str) -> String {
    columns(stream).map_or_else(|| text.to_owned(), |columns| wrap(text, columns, ""))
}

pub(crate) fn columns(stream: &Term) -> Option<usize> {
    stream.size_checked().map(|(_, columns)| columns.into())
}

/// `continuation` ends each row of a line but the last, as a shell needs it.
pub(crate) fn wrap(text: &str, columns: usize, continuation: &str) -> String {
    let lines = text.split('\n').map(|line| {
        if measure_text_width(line) <= columns {
            return line.to_owned();
        }
        rows(line, columns.saturating_sub(continuation.len()))
            .join(&format!("{continuation}\n"))
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Continues below the last column of a table, or the text of a list item.
fn hanging_indent(line: &str, columns: usize) -> usize {
    let indent = match line.rfind("  ") {
        Some(gap) => measure_text_width(&line[..gap]) + 2,
        None if line.starts_with("- ") => 2,
        None => 0,
    };
    if indent + NARROWEST <= columns {
        indent
    } else {
        4
    }
}

fn rows(line: &str, columns: usize) -> Vec<String> {
    let indent = hanging_indent(line, columns);
    let (mut rows, mut row) = (Vec::new(), String::new());
    for word in words(line) {
        let width = measure_text_width(word.trim_end());
        if width > 0 && measure_text_width(&row) + width > columns {
            rows.extend(Some(row.trim_end().to_owned()).filter(|row| !row.is_empty()));
            row = " ".repeat(indent.min(columns.saturating_sub(width)));
        }
        row.push_str(word);
    }
    rows.push(row.trim_end().to_owned());
    rows
}

/// A command in backticks counts as one word, so that nobody copies half of it. One that is wider than the terminal gets a
/// row of its own, which the terminal continues without a line break.
fn words(line: &str) -> impl Iterator<Item = &str> {
    // A backtick without a partner begins no command.
    let mut paired = line.matches('`').count() / 2 * 2;
    line.split_inclusive(move |letter| {
        if letter == '`' {
            paired = paired.saturating_sub(1);
        }
        letter == ' ' && paired.is_multiple_of(2)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_tables_and_commands_stay_readable() {
        let text = "- the member is down, so run `pod replace etcd-2` now\nNAME  a meaning that is longer than the rest of its row";
        expect_test::expect![[r"
            - the member is down, so run
              `pod replace etcd-2` now
            NAME  a meaning that is longer than the
                  rest of its row"]]
        .assert_eq(&wrap(text, 40, ""));
        assert_eq!(
            wrap("dcos-etcd update start --set node.count=5", 30, " \\"),
            "dcos-etcd update start --set \\\nnode.count=5"
        );
    }

    #[test]
    fn every_word_stays_whole_at_any_width() {
        const COMMAND: &str = "`a quoted  command that is long`";
        let text = "\x1b[31mSERIOUS\x1b[0m  größer als `a quoted  command that is long` http://10.0.0.1:2379 and `unbalanced to the end";
        for columns in 0..120 {
            let wrapped = wrap(text, columns, "");
            assert!(
                wrapped.split_whitespace().eq(text.split_whitespace()),
                "{wrapped}"
            );
            assert!(
                wrapped
                    .lines()
                    .filter(|row| row.trim() != COMMAND)
                    .all(|row| measure_text_width(row) <= columns.max(20)),
                "{wrapped}"
            );
            assert!(wrapped.contains(COMMAND), "{wrapped}");
        }
    }
}
