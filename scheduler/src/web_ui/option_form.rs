//! Renders the service's options as a form, with each validation error next to its field.

use etcd_api::configurations::ChangeReason;
use etcd_config::{ChangeClass, Kind, OptionRow, Options, Value, option_table, redact};
use etcd_planner::model::state::TargetId;
use maud::{Html, html};

use super::quantities::with_code;

/// The hidden field with the ID of the target whose options the form shows.
pub(super) const SHOWN_TARGET_FIELD: &str = "shown";

const SECTIONS: [&str; 4] = ["service", "node", "etcd", "backup"];
const STARTUP_ONLY_REASON: &str = "the scheduler reads this option only when it starts";

/// The values of a submitted form that is shown again, with the validation errors in them.
#[derive(Default)]
pub(super) struct SubmittedForm<'a> {
    pub(super) fields: &'a [(String, String)],
    pub(super) errors: Vec<ChangeReason>,
}

impl SubmittedForm<'_> {
    fn text(&self, row: &OptionRow) -> Option<String> {
        let found = self.fields.iter().find(|(name, _)| name == row.name);
        found.map(|(_, text)| text.clone())
    }

    fn errors_of(&self, row: &OptionRow) -> Vec<&str> {
        let all = self.errors.iter();
        let own = all.filter(|it| it.option.as_deref() == Some(row.name));
        own.map(|it| it.detail.as_deref().unwrap_or(&it.reason))
            .collect()
    }
}

/// Returns why the form cannot change this option, or `None` if it can.
fn read_only_reason(row: &OptionRow) -> Option<&'static str> {
    match row.change.class {
        ChangeClass::Refused { reason } => Some(reason),
        _ if row.is_etcd_source() || row.name == "backup.credentials" => {
            Some("change it with the CLI")
        }
        _ => row.change.only_at_start.then_some(STARTUP_ONLY_REASON),
    }
}

/// Returns the options that can be changed with the form.
pub(super) fn changeable_options() -> impl Iterator<Item = &'static OptionRow> {
    option_table().filter(|row| read_only_reason(row).is_none())
}

/// Returns an option's value as the text of its form field, with secrets redacted. A field whose
/// text is unchanged is left out of the update, so a redacted value is never written back.
pub(super) fn field_text(row: &OptionRow, options: &Options) -> String {
    match redact(row.name, &(row.value)(options)) {
        Value::Text(text) => text,
        Value::List(items) => items.join(","),
        Value::Unset => String::new(),
        value => value.to_string(),
    }
}

/// Renders the whole form. The fields have no client-side validation, because browsers would report
/// only one error at a time.
pub(super) fn render(
    target_id: &TargetId,
    current: &Options,
    submitted: &SubmittedForm<'_>,
    may_change: bool,
) -> Html {
    html! {
        (error_summary(&submitted.errors))
        form method="post" action="options" {
            input type="hidden" name=(SHOWN_TARGET_FIELD) value=(target_id.0);
            fieldset disabled[!may_change] {
                legend.skip { "Options" }
                @for name in SECTIONS { (section(name, current, submitted)) }
            }
            @if may_change { button { "Show what would change" } }
        }
    }
}

fn error_summary(errors: &[ChangeReason]) -> Html {
    let has_field = |option: &&str| {
        let (section, _) = option.split_once('.').unwrap_or_default();
        SECTIONS.contains(&section)
    };
    html! {
        @if !errors.is_empty() {
            div.mistakes role="alert" {
                strong { "Nothing was changed. Correct this first:" }
                ul {
                    @for error in errors {
                        li {
                            @match error.option.as_deref().filter(has_field) {
                                Some(option) => a href={ "#" (option) } { (option) },
                                None => (with_code(&error.reason)),
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Renders one collapsible section of options, with the read-only options last. After a refused
/// submission, the sections with changed or invalid fields are expanded.
fn section(name: &str, current: &Options, submitted: &SubmittedForm<'_>) -> Html {
    let rows = option_table().filter(|row| row.name.split('.').next() == Some(name));
    let mut rows: Vec<&OptionRow> = rows.collect();
    rows.sort_by_key(|row| read_only_reason(row).is_some());
    let is_touched = |row: &&OptionRow| {
        let is_new = |text| text != field_text(row, current);
        submitted.text(row).is_some_and(is_new) || !submitted.errors_of(row).is_empty()
    };
    let is_open = match submitted.errors.is_empty() {
        true => name == "node",
        false => rows.iter().any(is_touched),
    };
    html! {
        details.panel open[is_open] {
            summary { (etcd_config::section_title(name)) }
            @for row in rows { (option(row, current, submitted)) }
        }
    }
}

fn option(row: &OptionRow, current: &Options, submitted: &SubmittedForm<'_>) -> Html {
    let description = row.doc.split_whitespace().collect::<Vec<_>>().join(" ");
    let description = description
        .split_once(". ")
        .map_or(&*description, |it| it.0);
    let value = submitted
        .text(row)
        .unwrap_or_else(|| field_text(row, current));
    let errors = submitted.errors_of(row);
    html! {
        div.option {
            label for=(row.name) { (row.name) }
            div.field { (field(row, &value, !errors.is_empty())) }
            @if !errors.is_empty() {
                p.mistake id={ (row.name) "-mistake" } { (with_code(&errors.join(". "))) }
            }
            p.faint { (with_code(description.trim_end_matches('.'))) }
            @if let Some(why) = read_only_reason(row) {
                p.faint.fixed { span.mark.idle { "not here" } " " (why) }
            }
        }
    }
}

fn field(row: &OptionRow, value: &str, is_invalid: bool) -> Html {
    let (name, is_read_only) = (row.name, read_only_reason(row).is_some());
    let invalid = is_invalid.then_some("true");
    let error_id = is_invalid.then(|| format!("{name}-mistake"));
    let choice = |words: Vec<String>| {
        html! {
            select id=(name) name=(name) disabled[is_read_only]
                aria-invalid=[invalid] aria-describedby=[&error_id] {
                @for word in &words {
                    option value=(word) selected[*word == value] { (word) }
                }
            }
        }
    };
    let input = |input_mode: Option<&str>, unit: &str| {
        html! {
            input id=(name) name=(name) value=(value) inputmode=[input_mode] disabled[is_read_only]
                autocapitalize="off" spellcheck="false"
                aria-invalid=[invalid] aria-describedby=[&error_id];
            (unit)
        }
    };
    match row.kind {
        Kind::Switch => choice(vec!["true".to_owned(), "false".to_owned()]),
        Kind::Word(words) => choice(words.iter().map(ToString::to_string).collect()),
        Kind::OneOf(numbers) => choice(numbers.iter().map(ToString::to_string).collect()),
        Kind::Whole { unit, .. } => input(Some("numeric"), unit),
        Kind::Cpus { .. } => input(Some("decimal"), "cpus"),
        _ => input(None, ""),
    }
}
