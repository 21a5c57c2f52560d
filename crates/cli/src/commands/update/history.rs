//! `update history`: formats the past changes of options.

use etcd_api::operations::OptionsUpdate;

use crate::output::{one_line, utc};

pub(super) fn format(updates: &[OptionsUpdate]) -> String {
    if updates.is_empty() {
        return "No change of options is recorded.".to_owned();
    }
    let entries: Vec<String> = updates.iter().map(format_entry).collect();
    entries.join("\n\n")
}

fn format_entry(update: &OptionsUpdate) -> String {
    let operation = &update.operation;
    let (time, state) = (utc::text(operation.started_at_ms), operation.state.as_str());
    let mut text = format!("{time}  {}  {state}", operation.author);
    if let Some(cause) = &operation.cause {
        text += &format!(": {}", one_line(cause));
    }
    for change in &update.changes {
        text += &format!("\n  {}: {} -> {}", change.option, change.from, change.to);
    }
    if update.changes.is_empty() {
        text += "\n  No difference of options is known. The binaries may have changed.";
    }
    text
}
