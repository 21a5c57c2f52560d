//! A request with its values, whether they were typed, clicked or sent.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use super::{Argument, Ask, Kind};

/// A request, and the values of its arguments. An argument that its row lacks is never given.
#[derive(Clone, Debug)]
pub struct Given {
    /// Its row.
    pub ask: &'static Ask,
    /// Names of files need not be Unicode.
    values: BTreeMap<&'static str, Vec<OsString>>,
}

impl Given {
    /// A request without values.
    pub fn to(ask: &'static Ask) -> Self {
        let values = BTreeMap::new();
        Given { ask, values }
    }

    /// With this value for an argument, in place of the one so far.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.set(name, vec![value.into()]);
        self
    }

    /// Sets all values of an argument.
    pub fn set(&mut self, name: &'static str, values: Vec<OsString>) {
        self.values.insert(name, values);
    }

    /// Takes a value that a client of the API has sent.
    ///
    /// # Errors
    ///
    /// What the value has to be.
    pub fn receive(&mut self, argument: &Argument, text: &str) -> Result<(), String> {
        let name = argument.sent_name();
        let wrong = |right: &str| Err(format!("{name} must be {right}, not {text:?}"));
        match argument.kind {
            Kind::Switch if text.parse::<bool>().is_err() => wrong("true or false"),
            Kind::Count if text.parse::<u64>().is_err() => wrong("a whole number"),
            Kind::Range(min, max)
                if !text
                    .parse()
                    .is_ok_and(|number: u64| (min..=max).contains(&number)) =>
            {
                wrong(&format!("from {min} to {max}"))
            }
            Kind::OneOf(words) if !words.contains(&text) => wrong(&words.join(" or ")),
            _ if argument.is_repeated => {
                self.values
                    .entry(argument.name)
                    .or_default()
                    .push(text.into());
                Ok(())
            }
            _ => match self.values.insert(argument.name, vec![text.into()]) {
                Some(_) => Err(format!("{name} is given twice")),
                None => Ok(()),
            },
        }
    }

    /// All values of an argument.
    pub fn all(&self, name: &str) -> Vec<&str> {
        let values = self.values.get(name).into_iter().flatten();
        values.filter_map(|it| it.to_str()).collect()
    }

    /// The value of an argument, or its default.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name)
            .pop()
            .or_else(|| self.ask.argument(name)?.default)
    }

    /// The value of a required argument.
    pub fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }

    /// Whether a switch is on.
    pub fn is(&self, name: &str) -> bool {
        self.get(name) == Some("true")
    }

    /// The value of a [`Kind::Count`].
    pub fn count(&self, name: &str) -> Option<u64> {
        self.get(name)?.parse().ok()
    }

    /// The value of a [`Kind::File`]. Empty if it is not given.
    pub fn file(&self, name: &str) -> &Path {
        let value = self.values.get(name).and_then(|it| it.first());
        value.map_or(Path::new(""), Path::new)
    }

    /// A text with values in place of `{name}`. `{name|other}` has a text for a missing value.
    /// `{part}` is a plan, a phase or a step in the words of the SDK.
    pub fn fill(&self, text: &str) -> String {
        let parts = text.split_once('{');
        let parts =
            parts.and_then(|(before, rest)| Some((before, rest.split_once('}')?)));
        let Some((before, (name, after))) = parts else {
            return text.to_owned();
        };
        let value = match name.split_once('|') {
            Some((name, other)) => self.get(name).unwrap_or(other).to_owned(),
            None if name == "part" => self.fill(match self.get("phase") {
                None => r#""{plan}" plan"#,
                _ if self.get("step").is_none() => r#""{plan}" plan: phase "{phase}""#,
                _ => r#""{plan}" plan: step "{step}" in phase "{phase}""#,
            }),
            None => self.get(name).map_or(format!("{{{name}}}"), str::to_owned),
        };
        format!("{before}{value}{}", self.fill(after))
    }
}
