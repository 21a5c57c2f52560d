//! What can be wrong with options that were loaded, and where they came from.

use std::fmt;
use std::path::PathBuf;

use super::json_text::JsonSyntaxError;
use crate::{Problem, Value};

/// Where a value came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The default value.
    Default,
    /// The options file.
    File(PathBuf),
    /// An environment variable, by its name.
    Environment(String),
    /// A flag, as the operator wrote it.
    Flag(String),
    /// The body of a request.
    Request,
    /// The scheduler's store.
    Stored,
}

impl fmt::Display for Origin {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => out.write_str("default"),
            Self::File(path) => write!(out, "options file {}", path.display()),
            Self::Environment(variable) => write!(out, "environment variable {variable}"),
            Self::Flag(flag) => write!(out, "flag {flag}"),
            Self::Request => out.write_str("request"),
            Self::Stored => out.write_str("stored options"),
        }
    }
}

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum LoadError {
    /// The options file cannot be read, or has no text.
    #[error("cannot read the {origin}: {reason}")]
    Unreadable {
        /// The file, or what else it was.
        origin: Origin,
        /// What the system said, or what is in it.
        reason: String,
    },
    /// The options file is not JSON.
    #[error("{place}:{}:{}: invalid JSON: {}", why.line, why.column, why.reason)]
    BrokenJson {
        /// The file, or what else it was.
        place: String,
        /// Where it is wrong, and why.
        why: JsonSyntaxError,
    },
    /// The options file, or a section of it, does not hold options.
    #[error(
        "{section} is {value} ({origin}); expected an object of options, like \
         {{\"node\": {{\"count\": 3}}}}"
    )]
    NotASection {
        /// The section, or `the whole file`.
        section: String,
        /// What is there instead.
        value: String,
        /// Where.
        origin: Origin,
    },
    /// An option stands twice in the options file.
    #[error("{option} is given twice ({origin}); keep one of them")]
    GivenTwice {
        /// The option or section.
        option: String,
        /// Where.
        origin: Origin,
    },
    /// No option has this name.
    #[error("there is no option {option} ({origin}){}", after(suggestion))]
    Unknown {
        /// The name as it was given.
        option: String,
        /// Where.
        origin: Origin,
        /// What was probably meant, as a question or as advice.
        suggestion: Option<String>,
    },
    /// The option does not take this value.
    #[error("{option} = {value} is refused ({origin}); {reason}")]
    Refused {
        /// The option.
        option: &'static str,
        /// The value as it was given.
        value: String,
        /// Where it was given.
        origin: Origin,
        /// What the option takes, or what is wrong.
        reason: String,
    },
    /// The options are good by themselves and not together.
    #[error("{}", describe_problem(problem, origins))]
    Problem {
        /// What is wrong.
        problem: Problem,
        /// Where the values of the options came from.
        origins: Vec<(&'static str, Origin)>,
    },
    /// Good values could not be put together. A fault of this program.
    #[error("the options cannot be merged: {0}. Please report this error")]
    NotMerged(String),
}

impl LoadError {
    /// The option or section that is wrong, if it is one.
    #[must_use]
    pub fn about(&self) -> Option<&str> {
        match self {
            Self::Refused { option, .. } => Some(option),
            Self::Problem { problem, .. } => Some(problem.option),
            Self::NotASection { section: name, .. }
            | Self::GivenTwice { option: name, .. }
            | Self::Unknown { option: name, .. } => Some(name),
            Self::Unreadable { .. } | Self::BrokenJson { .. } | Self::NotMerged(_) => {
                None
            }
        }
    }

    /// The option whose value was refused.
    pub(super) fn option(&self) -> Option<&str> {
        match self {
            Self::Refused { option, .. } => Some(option),
            _ => None,
        }
    }
}

fn after(suggestion: &Option<String>) -> String {
    let suggestion = suggestion.iter();
    suggestion.map(|text| format!("; {text}")).collect()
}

/// The question for a name that is nearly right.
pub(super) fn did_you_mean(name: &str) -> String {
    format!("did you mean {name}?")
}

fn describe_problem(problem: &Problem, origins: &[(&'static str, Origin)]) -> String {
    let Problem {
        option,
        value,
        message,
        ..
    } = problem;
    let origin_of = |name: &str| {
        let found = origins.iter().find(|(option, _)| *option == name);
        found.map_or(&Origin::Default, |(_, origin)| origin)
    };
    let (verdict, own_origin) = match crate::redact(option, value) {
        Value::Unset => (format!("{option} is missing"), None),
        value => (
            format!("{option} = {value} is refused"),
            Some(origin_of(option).to_string()),
        ),
    };
    let beside = problem
        .beside
        .iter()
        .map(|name| format!("{name}: {}", origin_of(name)));
    let origins: Vec<String> = own_origin.into_iter().chain(beside).collect();
    format!("{verdict} ({}); {message}", origins.join("; "))
}

/// Everything that is wrong, one a line.
#[derive(Clone, Debug, PartialEq)]
pub struct LoadErrors(pub Vec<LoadError>);

impl fmt::Display for LoadErrors {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let errors: Vec<String> = self.0.iter().map(LoadError::to_string).collect();
        out.write_str(&errors.join("\n"))
    }
}

impl std::error::Error for LoadErrors {}
