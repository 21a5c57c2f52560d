//! Size limits for new placement constraints. A short regular expression with nested repetitions
//! can compile to many megabytes.

use regex_lite::RegexBuilder;

use super::parse::{self, Row};
use super::{PlacementConstraints, Rule};

const MAX_CONSTRAINTS: usize = 100;

/// The total compiled size that is allowed for the new regular expressions of one constraint list.
/// Each gets an equal share.
const MAX_COMPILED_BYTES: usize = 1 << 20;

/// Returns an error message if the constraints in `text` exceed a limit. What the `current`
/// constraints already have is not refused, and syntax errors are left to the parser.
pub(crate) fn exceeded_limit(
    text: &str,
    current: &PlacementConstraints,
) -> Option<String> {
    let rows = parse::rows(text).ok()?;
    if rows.len() > MAX_CONSTRAINTS.max(current.0.len()) {
        return Some(format!(
            "it has {} constraints, and may have at most {MAX_CONSTRAINTS}",
            rows.len()
        ));
    }
    let mut patterns: Vec<&str> = rows.iter().filter_map(pattern_of).collect();
    for constraint in &current.0 {
        if let Rule::Like(current_pattern) | Rule::Unlike(current_pattern) =
            &constraint.rule
        {
            let current_pattern = current_pattern.to_string();
            if let Some(index) = patterns
                .iter()
                .position(|pattern| *pattern == current_pattern)
            {
                patterns.swap_remove(index);
            }
        }
    }
    let bytes_per_pattern = MAX_COMPILED_BYTES.checked_div(patterns.len())?;
    for pattern in patterns {
        let compiled = RegexBuilder::new(pattern)
            .size_limit(bytes_per_pattern)
            .build();
        // regex-lite has no error kinds, so the message has to be matched.
        if compiled.is_err_and(|error| error.to_string().contains("size limit")) {
            return Some(format!(
                "each of its patterns may compile to at most {} kB. Use fewer patterns or smaller repetition counts",
                bytes_per_pattern >> 10
            ));
        }
    }
    None
}

fn pattern_of(row: &Row) -> Option<&str> {
    let [_, operator, parameter, ..] = row.words.as_slice() else {
        return None;
    };
    match operator.text.trim().to_ascii_uppercase().as_str() {
        "LIKE" | "UNLIKE" => Some(&parameter.text),
        _ => None,
    }
}
