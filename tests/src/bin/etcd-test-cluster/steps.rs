//! Runs operations while a client writes, and keeps the table of their results.

use std::time::Instant;

use anyhow::Result;

use crate::keys::KeyWriter;

pub(crate) struct Steps {
    pub(crate) keys: KeyWriter,
    table: Vec<String>,
}

impl Steps {
    pub(crate) fn new(keys: KeyWriter) -> Self {
        Steps {
            keys,
            table: Vec::new(),
        }
    }

    /// Runs `operation` while the client writes, and checks that no acknowledged write is lost.
    pub(crate) fn step(
        &mut self,
        name: &str,
        operation: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        self.step_with_check(name, operation, KeyWriter::validate)
    }

    /// Runs `operation` while the client writes, then runs `check`, and adds the result to the
    /// table.
    pub(crate) fn step_with_check(
        &mut self,
        name: &str,
        operation: impl FnOnce() -> Result<()>,
        check: impl FnOnce(&mut KeyWriter) -> Result<()>,
    ) -> Result<()> {
        let started = Instant::now();
        let gap = self
            .keys
            .write_during(operation)
            .and_then(|gap| check(&mut self.keys).map(|()| gap));
        let seconds = started.elapsed().as_secs();
        self.table.push(match &gap {
            Ok(gap) => format!(
                "| {name} | passed | {seconds} s | {:.2} s |",
                gap.as_secs_f64()
            ),
            Err(_) => format!("| {name} | FAILED | {seconds} s | |"),
        });
        gap.map(drop)
    }

    /// Adds a result without a write gap to the table, for an operation during which no client can
    /// write.
    pub(crate) fn record<T>(&mut self, name: &str, started: Instant, result: &Result<T>) {
        let result = if result.is_ok() { "passed" } else { "FAILED" };
        self.table.push(format!(
            "| {name} | {result} | {} s | |",
            started.elapsed().as_secs()
        ));
    }

    pub(crate) fn skip(&mut self, name: &str, reason: &str) {
        self.table
            .push(format!("| {name} | skipped: {reason} | | |"));
    }

    /// Returns the results as a Markdown table.
    pub(crate) fn table(&self) -> String {
        format!(
            "| Operation | Result | Time | Longest write gap |\n|---|---|---|---|\n{}",
            self.table.join("\n")
        )
    }
}
