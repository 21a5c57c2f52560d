//! Mustache, as Cosmos uses it for Marathon apps.
//!
//! Cosmos runs mustache.java with its own rules for values: text is escaped for JSON, and
//! numbers look as in Java. No library for Rust has these rules. They differ between versions
//! of Cosmos, and what these really print is in the tests.

use serde_json::{Number, Value};

/// Which rules hold for values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cosmos {
    /// Until 0.5: DC/OS 1.11 and before.
    V0_5,
    /// From 0.6.1 on: DC/OS 1.12 and later.
    V0_6,
}

impl Cosmos {
    /// All, the oldest first.
    pub const ALL: [Cosmos; 2] = [Cosmos::V0_5, Cosmos::V0_6];
}

/// Why a template cannot be rendered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} of the template: {why}")]
pub struct TemplateError {
    /// The line, from 1.
    pub line: usize,
    /// What is wrong with it.
    pub why: String,
}

/// A part of a template.
enum Part<'t> {
    Text(&'t str),
    Variable(&'t str),
    Section {
        name: &'t str,
        /// Whether it is shown if there is no value: `{{^name}}`.
        inverted: bool,
        parts: Vec<Part<'t>>,
    },
}

/// Renders a template. Names that the context does not have are empty.
///
/// # Errors
///
/// When a tag is not closed, or is of a kind that packages do not use.
pub fn render(
    template: &str,
    context: &Value,
    cosmos: Cosmos,
) -> Result<String, TemplateError> {
    let mut parser = Parser { template, at: 0 };
    let parts = parser.parts(None)?;
    let mut writer = Writer {
        cosmos,
        scopes: vec![Scope {
            value: context,
            is_item: false,
        }],
        rendered: String::new(),
    };
    writer.write(&parts);
    Ok(writer.rendered)
}

struct Parser<'t> {
    template: &'t str,
    at: usize,
}

impl<'t> Parser<'t> {
    /// Reads until the end of the section, or of the template.
    fn parts(&mut self, section: Option<&str>) -> Result<Vec<Part<'t>>, TemplateError> {
        let mut parts = Vec::new();
        loop {
            let rest = &self.template[self.at..];
            let Some(open) = rest.find("{{").map(|found| self.at + found) else {
                parts.push(Part::Text(rest));
                self.at = self.template.len();
                return match section {
                    None => Ok(parts),
                    Some(name) => Err(self.error(format!("section {name} has no end"))),
                };
            };
            let text = self.at..open;
            let inner = &self.template[open + 2..];
            let (inner, closing) = match inner.strip_prefix('{') {
                Some(inner) => (inner, "}}}"),
                None => (inner, "}}"),
            };
            let Some(length) = inner.find(closing) else {
                self.at = open;
                return Err(self.error(format!("a tag has no {closing}")));
            };
            let tag = inner[..length].trim();
            let start = open + closing.len();
            let end = start + length + closing.len();
            let kind = tag.chars().next().unwrap_or_default();
            let name = tag.trim_start_matches(['#', '^', '/', '!', '&']).trim();
            if !matches!(kind, '#' | '^' | '/' | '!') {
                self.at = end;
                if matches!(kind, '=' | '>') {
                    return Err(self.error(format!("{kind} is not supported")));
                }
                parts.extend([Part::Text(&self.template[text]), Part::Variable(name)]);
                continue;
            }
            let (text_end, next) = match kind {
                // The line of a comment stays.
                '!' => (open, end),
                _ => self.without_own_line(open, end),
            };
            parts.push(Part::Text(
                &self.template[text.start..text_end.max(text.start)],
            ));
            self.at = next;
            match kind {
                '!' => {}
                '/' if section == Some(name) => return Ok(parts),
                '/' => return Err(self.error(format!("{name} ends and has not begun"))),
                _ => parts.push(Part::Section {
                    name,
                    inverted: kind == '^',
                    parts: self.parts(Some(name))?,
                }),
            }
        }
    }

    /// A line that has only the tag of a section vanishes. Returns where the text before the tag ends,
    /// and where the template goes on.
    fn without_own_line(&self, open: usize, end: usize) -> (usize, usize) {
        let line = self.template[..open]
            .rfind('\n')
            .map_or(0, |found| found + 1);
        let after = &self.template[end..];
        let rest = after.find('\n').map_or(after.len(), |found| found + 1);
        let is_alone = self.template[line..open].trim().is_empty()
            && after[..rest].trim().is_empty();
        match is_alone {
            true => (line, end + rest),
            false => (open, end),
        }
    }

    fn error(&self, why: String) -> TemplateError {
        let line = self.template[..self.at].matches('\n').count() + 1;
        TemplateError { line, why }
    }
}

/// What names are looked up in.
#[derive(Clone, Copy)]
struct Scope<'v> {
    value: &'v Value,
    /// Whether it is from a list.
    is_item: bool,
}

struct Writer<'v> {
    cosmos: Cosmos,
    /// The innermost one last.
    scopes: Vec<Scope<'v>>,
    rendered: String,
}

impl<'v> Writer<'v> {
    fn write(&mut self, parts: &[Part<'_>]) {
        for part in parts {
            match part {
                Part::Text(text) => self.rendered.push_str(text),
                Part::Variable(name) => {
                    let shown = self.cosmos.shown(self.find(name));
                    self.rendered.push_str(&shown);
                }
                Part::Section {
                    name,
                    inverted,
                    parts,
                } => match (self.find(name).value, inverted) {
                    (Value::Array(items), false) => {
                        for value in items {
                            let is_item = true;
                            self.write_within(Scope { value, is_item }, parts);
                        }
                    }
                    (value, inverted) if is_shown(value) != *inverted => {
                        let is_item = false;
                        self.write_within(Scope { value, is_item }, parts);
                    }
                    _ => {}
                },
            }
        }
    }

    fn write_within(&mut self, scope: Scope<'v>, parts: &[Part<'_>]) {
        self.scopes.push(scope);
        self.write(parts);
        self.scopes.pop();
    }

    /// The value of a dotted name in the innermost scope that has it.
    fn find(&self, name: &str) -> Scope<'v> {
        let mut scopes = self.scopes.iter().rev();
        let found = if name == "." {
            scopes.next().copied()
        } else {
            scopes.find_map(|scope| {
                let mut keys = name.split('.');
                let value = keys.try_fold(scope.value, member)?;
                let is_item = false;
                Some(Scope { value, is_item })
            })
        };
        found.unwrap_or(Scope {
            value: &Value::Null,
            is_item: false,
        })
    }
}

/// mustache.java also calls a value's Java methods. `isEmpty` is how a template tells an empty string from a missing one.
fn member<'v>(value: &'v Value, key: &str) -> Option<&'v Value> {
    match (value, key) {
        (Value::String(text), "isEmpty") if text.is_empty() => Some(&Value::Bool(true)),
        (Value::String(_), "isEmpty") => Some(&Value::Bool(false)),
        _ => value.get(key),
    }
}

/// Whether a section with this value is shown. 0 counts as a value.
fn is_shown(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        _ => true,
    }
}

impl Cosmos {
    fn shown(self, Scope { value, is_item }: Scope<'_>) -> String {
        match value {
            Value::Null => String::new(),
            Value::String(_) => {
                let quoted = value.to_string();
                // Since 0.6 the items of a list keep their quotes.
                match is_item && self == Cosmos::V0_6 {
                    true => quoted,
                    false => quoted[1..quoted.len() - 1].to_owned(),
                }
            }
            Value::Number(number) => self.number(number),
            Value::Array(items) => {
                let is_item = true;
                let items = items.iter().map(|value| Scope { value, is_item });
                let items: Vec<String> = items.map(|item| self.shown(item)).collect();
                format!("[{}]", items.join(", "))
            }
            Value::Bool(_) | Value::Object(_) => value.to_string(),
        }
    }

    /// Whole numbers have no point. 0.5 knows them only up to 32 bits.
    fn number(self, number: &Number) -> String {
        let double = number.as_f64().unwrap_or_default();
        let fits = double.abs() <= f64::from(i32::MAX) || self == Cosmos::V0_6;
        match double.fract() == 0.0 && fits {
            true if number.is_f64() => double.to_string(),
            true => number.to_string(),
            false => java_double(double),
        }
    }
}

/// Very small and very large numbers have an exponent.
fn java_double(number: f64) -> String {
    if (1e-3..1e7).contains(&number.abs()) {
        return number.to_string();
    }
    let text = format!("{number:E}");
    match text.split_once('E') {
        Some((digits, exponent)) if !digits.contains('.') => {
            format!("{digits}.0E{exponent}")
        }
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// What Cosmos 0.5.3 and 0.6.3 really print. One text stands for both.
    #[test]
    fn values_look_as_in_both_versions() {
        #[track_caller]
        fn check(template: &str, expected: &[&str]) {
            let context = json!({
                "a": {"b": "x\"y<&>'`=\\", "lines": "1\n\t2", "far": "Gr\u{fc}n \u{1f642}"},
                "none": null, "empty": "", "zero": 0, "yes": true, "no": false,
                "list": ["p", "q\""], "numbers": [7, 8], "nothing": [], "deep": [["h"], [1]],
                "whole": 512.0, "long": 8_589_934_592_u64, "longer": 1e21,
                "part": 0.25, "tiny": 1e-5,
            });
            for (cosmos, expected) in Cosmos::ALL.into_iter().zip(expected.iter().cycle())
            {
                let found = render(template, &context, cosmos);
                assert_eq!(found.as_deref(), Ok(*expected), "{cosmos:?}: {template}");
            }
        }
        let text = r#"x\"y<&>'`=\\"#;
        check("{{a.b}}", &[text]);
        check("{{{a.b}}}", &[text]);
        check("{{& a.b}}", &[text]);
        check("{{a.lines}} {{a.far}}", &["1\\n\\t2 Gr\u{fc}n \u{1f642}"]);
        check("[{{none}}{{missing}}{{a.c}}{{empty}}]", &["[]"]);
        check("{{yes}} {{no}} {{zero}}", &["true false 0"]);
        check("{{whole}} {{part}} {{tiny}}", &["512 0.25 1.0E-5"]);
        check("{{long}}", &["8.589934592E9", "8589934592"]);
        check("{{longer}}", &["1.0E21", "1000000000000000000000"]);
        check("{{list}}", &[r#"[p, q\"]"#, r#"["p", "q\""]"#]);
        check("{{deep}}", &["[[h], [1]]", r#"[["h"], [1]]"#]);
        check("{{#list}}{{.}},{{/list}}", &[r#"p,q\","#, r#""p","q\"","#]);
        check("{{#numbers}}{{.}},{{/numbers}}", &["7,8,"]);
    }

    #[test]
    fn sections() {
        #[track_caller]
        fn check(template: &str, expected: &str) {
            let context = json!({
                "a": {"b": "x"}, "none": null, "empty": "", "zero": 0, "yes": true,
                "no": false, "nothing": [],
            });
            for cosmos in Cosmos::ALL {
                let found = render(template, &context, cosmos);
                assert_eq!(found.as_deref(), Ok(expected), "{template}");
            }
        }
        check("{{#yes}}1{{/yes}}{{#no}}2{{/no}}{{#zero}}3{{/zero}}", "13");
        check(
            "{{#empty}}1{{/empty}}{{#none}}2{{/none}}{{#gone}}3{{/gone}}",
            "",
        );
        check(
            "{{^yes}}1{{/yes}}{{^no}}2{{/no}}{{^nothing}}3{{/nothing}}{{^none}}4{{/none}}",
            "234",
        );
        check(
            "{{^zero}}1{{/zero}}{{^empty}}2{{/empty}}{{^gone}}3{{/gone}}",
            "23",
        );
        // As mustache.java 0.9.1 and 0.9.5 print it.
        check(
            "{{#empty.isEmpty}}1{{/empty.isEmpty}}{{#a.b.isEmpty}}2{{/a.b.isEmpty}}{{#a.c.isEmpty}}3{{/a.c.isEmpty}}",
            "1",
        );
        check("{{#a}}{{b}}{{/a}} {{#a.b}}{{.}}{{/a.b}}", "x x");
        check("a\n  {{#yes}}\n  b\n  {{/yes}}\nc\n", "a\n  b\nc\n");
        check("a\n{{! a comment }}\nb {{! one more }}\n", "a\n\nb \n");
    }

    #[test]
    fn mistakes_name_their_line() {
        #[track_caller]
        fn check(template: &str, expected: &str) {
            let error = render(template, &json!({}), Cosmos::V0_6)
                .unwrap_err()
                .to_string();
            assert_eq!(error, format!("line {expected}"));
        }
        check("a\n{{b", "2 of the template: a tag has no }}");
        check("{{#a}}\n", "2 of the template: section a has no end");
        check("\n{{/a}}", "2 of the template: a ends and has not begun");
        check("{{> part}}", "1 of the template: > is not supported");
    }
}
