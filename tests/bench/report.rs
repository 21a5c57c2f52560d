//! Stores the latest samples of each benchmark group in `benchmarks.jsonl`, and generates the
//! tables in the documentation from that file.
//!
//! Each table follows a line `<!-- benchmarks: SELECTOR; SELECTOR -->`, where a selector is the
//! name of a group or of a single result.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::measurement::Measurement;

const SAMPLES_FILE: &str = "docs/reference/benchmarks.jsonl";
const DOCUMENTS: [&str; 2] = ["docs/reference/benchmarks.md", "README.md"];
const TABLE_HEADER: &str =
    "| Figure | Measured | Baseline | Ratio |\n|---|---|---|---|\n";

/// A line of `benchmarks.jsonl`.
#[derive(Serialize, Deserialize)]
struct Entry {
    group: String,
    release: String,
    /// Whether the CPU had SHA instructions, which affect every benchmark that computes a checksum.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    sha_ni: bool,
    #[serde(flatten)]
    measurement: Measurement,
}

fn repository_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Replaces the samples of a group, and rewrites the tables.
pub(crate) fn publish(group: &str, measurements: Vec<Measurement>) -> Result<()> {
    let mut entries = read_samples()?;
    entries.retain(|entry| entry.group != group);
    let sha_ni = fs::read_to_string("/proc/cpuinfo")?.contains(" sha_ni");
    entries.extend(measurements.into_iter().map(|measurement| Entry {
        group: group.to_owned(),
        release: env!("CARGO_PKG_VERSION").to_owned(),
        sha_ni,
        measurement,
    }));
    entries.sort_by(|one, other| one.group.cmp(&other.group));
    let mut lines = String::new();
    for entry in &entries {
        lines += &(serde_json::to_string(entry)? + "\n");
    }
    fs::write(repository_path(SAMPLES_FILE), lines)?;

    let entries = read_samples()?;
    for path in DOCUMENTS.map(repository_path) {
        fs::write(&path, with_tables(&fs::read_to_string(&path)?, &entries))?;
    }
    Ok(())
}

fn read_samples() -> Result<Vec<Entry>> {
    let text = fs::read_to_string(repository_path(SAMPLES_FILE)).context(SAMPLES_FILE)?;
    let entries = text.lines().map(serde_json::from_str);
    entries.collect::<Result<_, _>>().context(SAMPLES_FILE)
}

fn with_tables(document: &str, entries: &[Entry]) -> String {
    let mut rewritten = String::new();
    let mut lines = document.split_inclusive('\n').peekable();
    while let Some(line) = lines.next() {
        rewritten += line;
        let marker = line.trim_end().strip_prefix("<!-- benchmarks: ");
        let selectors = marker.and_then(|marker| marker.strip_suffix(" -->"));
        if let Some(table) = selectors.and_then(|selectors| table(selectors, entries)) {
            while lines.next_if(|line| line.starts_with('|')).is_some() {}
            rewritten += &table;
        }
    }
    rewritten
}

/// Renders the Markdown table for the selectors, or returns `None` if one of them has no samples
/// yet.
fn table(selectors: &str, entries: &[Entry]) -> Option<String> {
    let mut table = TABLE_HEADER.to_owned();
    for selector in selectors.split("; ") {
        let mut selected = entries
            .iter()
            .filter(|entry| {
                entry.group == selector || entry.measurement.figure == selector
            })
            .peekable();
        selected.peek()?;
        for Entry {
            measurement,
            sha_ni,
            ..
        } in selected
        {
            table += &format!(
                "| {}{} | {} |\n",
                measurement.figure,
                if *sha_ni { " (SHA-NI)" } else { "" },
                measurement.cells().join(" | ")
            );
        }
    }
    Some(table)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measurement::Unit;

    #[test]
    fn the_documents_show_the_samples() {
        let entries = read_samples().unwrap();
        for path in DOCUMENTS {
            let document = fs::read_to_string(repository_path(path)).unwrap();
            assert!(document.contains("<!-- benchmarks: "), "{path}");
            assert!(
                with_tables(&document, &entries) == document,
                "a table of {path} was edited by hand"
            );
        }
    }

    #[test]
    fn a_table_is_replaced_once_all_its_samples_are_there() {
        let entries = [Entry {
            group: "restore".to_owned(),
            release: String::new(),
            sha_ni: false,
            measurement: Measurement::new("Outage", Unit::Seconds, [4.0, 6.0, 4.5])
                .with_baseline("by hand", [18.0]),
        }];
        let document = |selectors: &str, table: &str| {
            format!("Text\n<!-- benchmarks: {selectors} -->\n{table}\nMore\n")
        };
        let new = format!(
            "{TABLE_HEADER}| Outage | 4.5 s (4.0 to 6.0, n = 3) | by hand: 18.0 s | 0.25 |\n"
        );
        for (selectors, expected) in [
            ("restore", &*new),
            ("Outage", &new),
            ("restore; soak", "| old |\n"),
        ] {
            assert_eq!(
                with_tables(&document(selectors, "| old |\n"), &entries),
                document(selectors, expected)
            );
        }
    }
}
