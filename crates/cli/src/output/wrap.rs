//! Wraps text at word boundaries, whereas a terminal would break lines in the middle of a word.
//!
//! The `textwrap` crate would replace only the function `wrap_line`, and need as many lines for its
//! options. The hanging indent and the rule that commands are never split would remain here.
//! `textwrap` also indents all rows equally, while a long command needs a smaller indent to fit.

use console::{Term, measure_text_width};

/// The fewest columns that a hanging indent must leave for the text.
const MIN_TEXT_COLUMNS: usize = 24;

/// Wraps `text` to the width of `stream` if that is a terminal, and otherwise returns it unchanged.
pub(crate) fn fit_to_terminal(stream: &Term, text: &str) -> String {
    columns(stream).map_or_else(|| text.to_owned(), |columns| wrap(text, columns, ""))
}

pub(crate) fn columns(stream: &Term) -> Option<usize> {
    stream.size_checked().map(|(_, columns)| columns.into())
}

/// Wraps each line of `text` to `columns`. `continuation`, such as a shell's backslash, is appended
/// wherever a line is broken.
pub(crate) fn wrap(text: &str, columns: usize, continuation: &str) -> String {
    let lines = text.split('\n').map(|line| {
        if measure_text_width(line) <= columns {
            return line.to_owned();
        }
        wrap_line(line, columns.saturating_sub(continuation.len()))
            .join(&format!("{continuation}\n"))
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the indent for the continuation rows of `line`, which aligns them with the last column
/// of a table or the text of a list item.
fn hanging_indent(line: &str, columns: usize) -> usize {
    let indent = match line.rfind("  ") {
        Some(gap) => measure_text_width(&line[..gap]) + 2,
        None if line.starts_with("- ") => 2,
        None => 0,
    };
    if indent + MIN_TEXT_COLUMNS <= columns {
        indent
    } else {
        4
    }
}

fn wrap_line(line: &str, columns: usize) -> Vec<String> {
    let indent = hanging_indent(line, columns);
    let (mut rows, mut row) = (Vec::new(), String::new());
    for word in words(line) {
        let width = measure_text_width(word.trim_end());
        if width > 0 && measure_text_width(&row) + width > columns {
            let finished = row.trim_end();
            if !finished.is_empty() {
                rows.push(finished.to_owned());
            }
            row = " ".repeat(indent.min(columns.saturating_sub(width)));
        }
        row.push_str(word);
    }
    rows.push(row.trim_end().to_owned());
    rows
}

/// Splits a line into words. A command in backticks counts as one word, so that nobody copies half
/// of it. A command that is wider than the terminal gets its own row, which the terminal wraps
/// without inserting a line break.
fn words(line: &str) -> impl Iterator<Item = &str> {
    // An unmatched backtick does not begin a command.
    let mut backticks_left = line.matches('`').count() / 2 * 2;
    line.split_inclusive(move |letter| {
        if letter == '`' {
            backticks_left = backticks_left.saturating_sub(1);
        }
        letter == ' ' && backticks_left.is_multiple_of(2)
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
