//! Collects options from defaults, an options file, the environment and flags.
//!
//! Later sources win: defaults, then the file, then the environment, then flags.
//! An operator wants to hear all errors at once. So every value is first judged by
//! the option table, and figment merges only good ones.

mod comments;
mod environment_limit;
mod errors;
pub(crate) mod etcd_settings;
mod given_twice;
mod invisible;
pub mod json_text;
pub(crate) mod layers;
mod limits;
mod suggest;
mod zookeeper;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

pub use comments::options_file_warnings;
pub use environment_limit::validate_environment;
pub use errors::{LoadError, LoadErrors, Origin};
pub use etcd_settings::{ETCD_FLAG_ADVICE, EtcdFlagAdvice};
pub use given_twice::duplicate_warnings;
use layers::Reading;
pub use layers::{DOCUMENT_LIMIT_BYTES, cleared, read_document, read_limited};
pub use limits::{abbreviate, validate_limits};
pub use suggest::nearest_word;
pub(crate) use suggest::seconds_in;

use crate::{Options, Warning, option_table};

/// What the names of environment variables with options begin with. Not `ETCD_`:
/// etcd and etcdctl read those themselves.
pub const ENVIRONMENT_PREFIX: &str = "ETCDFW_";

/// The variable for an option: `ETCDFW_NODE__COUNT` for `node.count`.
#[must_use]
pub fn variable_of(option: &str) -> String {
    let name = option.replace('.', "__").to_ascii_uppercase();
    format!("{ENVIRONMENT_PREFIX}{name}")
}

/// A variable with our prefix that is not an option but names the options file.
pub const OPTIONS_FILE_VARIABLE: &str = "ETCDFW_OPTIONS_FILE";

/// Variables with our prefix that are for the command line. Operators have them in the shell where
/// they start a scheduler, too.
pub const CLI_VARIABLES: [&str; 4] = [
    "ETCDFW_URL",
    "ETCDFW_TOKEN",
    "ETCDFW_CA_FILE",
    "ETCDFW_CERT_FILE",
];

/// Where options may come from.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The options file, JSON, if there is one.
    pub file: Option<PathBuf>,
    /// Environment variables. Those without [`ENVIRONMENT_PREFIX`] are ignored, and
    /// so are [`OPTIONS_FILE_VARIABLE`] and [`CLI_VARIABLES`].
    pub environment: Vec<(String, String)>,
    /// Options given as flags; of two for one option, the later wins.
    pub overrides: Vec<Override>,
}

/// An option given as a flag.
#[derive(Clone, Debug)]
pub struct Override {
    /// The option's dotted name, like `node.count`.
    pub option: String,
    /// The flag as the operator wrote it, for messages: `--count`.
    pub flag: String,
    /// The value. A text is taken for any kind of option, as in the environment.
    pub value: serde_json::Value,
}

/// A configuration that was found good.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The options.
    pub options: Options,
    /// For every option, where its value came from.
    pub provenance: BTreeMap<&'static str, Origin>,
    /// What the operator should know.
    pub warnings: Vec<Warning>,
}

/// The variables of this process that may hold options, and those of etcd. What is not Unicode shows as
/// replacement characters, in messages too, instead of ending the process.
#[must_use]
pub fn process_environment() -> Vec<(String, String)> {
    std::env::vars_os()
        .map(|(name, value)| {
            (
                name.to_string_lossy().into_owned(),
                value.to_string_lossy().into_owned(),
            )
        })
        .filter(|(name, _)| name.starts_with("ETCD"))
        .collect()
}

/// Collects the options and checks them.
///
/// # Errors
///
/// Everything that is wrong, in one [`LoadErrors`].
pub fn load(sources: &Sources) -> Result<Loaded, LoadErrors> {
    let (loaded, errors) = load_despite_errors(sources)?;
    if errors.is_empty() {
        Ok(loaded)
    } else {
        Err(LoadErrors(errors))
    }
}

/// Collects the options, and returns them together with everything that is wrong. A value that is
/// refused by itself is replaced by its default. Options that do not go together stay as they are,
/// so no member may be launched with the result.
///
/// # Errors
///
/// If the values cannot even be merged.
pub fn load_despite_errors(
    sources: &Sources,
) -> Result<(Loaded, Vec<LoadError>), LoadErrors> {
    let mut reading = Reading::default();
    if let Some(path) = &sources.file {
        reading.file(path);
    }
    reading.environment(&sources.environment);
    reading.overrides(&sources.overrides);
    let Reading { given, mut errors } = reading;

    let options = match layers::merge(&given) {
        Ok(options) => options,
        Err(error) => {
            errors.push(error);
            return Err(LoadErrors(errors));
        }
    };
    let defaults = option_table().map(|row| (row.name, Origin::Default));
    let given = given.into_iter().map(|it| (it.row.name, it.origin));
    let provenance: BTreeMap<&'static str, Origin> = defaults.chain(given).collect();

    let refused: BTreeSet<&str> = errors.iter().filter_map(LoadError::option).collect();
    let (problems, mut warnings) = options.check_except(&refused);
    let variables = sources.environment.iter();
    warnings.extend(variables.filter_map(|(name, value)| {
        let message = etcd_settings::ignored_variable_message(name, value)?;
        Some(Warning {
            option: "etcd",
            message,
        })
    }));
    warnings.extend(keeps_more(&options, &provenance));
    errors.extend(problems.into_iter().map(|problem| {
        let origins = std::iter::once(problem.option)
            .chain(problem.beside.iter().copied())
            .filter_map(|option| Some((option, provenance.get(option)?.clone())))
            .collect();
        LoadError::Problem { problem, origins }
    }));
    let loaded = Loaded {
        options,
        provenance,
        warnings,
    };
    Ok((loaded, errors))
}

/// Whoever sets only the number of backups may want no others.
fn keeps_more(
    options: &Options,
    provenance: &BTreeMap<&'static str, Origin>,
) -> Option<Warning> {
    const NUMBER: &str = "backup.keep_last";
    let is_given = |name: &str| provenance.get(name) != Some(&Origin::Default);
    let keep = options.backup.keep_counts(is_given);
    let others = [
        ("backup.keep_hourly", keep.hourly),
        ("backup.keep_daily", keep.daily),
        ("backup.keep_weekly", keep.weekly),
        ("backup.keep_monthly", keep.monthly),
    ];
    let counted = others.iter().filter(|(_, kept)| *kept > 0);
    let counted: Vec<&str> = counted.map(|(name, _)| *name).collect();
    let is_only = is_given(NUMBER)
        && !counted.is_empty()
        && others.iter().all(|(name, _)| !is_given(name));
    let kept = format!("the store keeps {keep}");
    let message = match (keep.last, counted.join(", ").as_str()) {
        (0, "") => kept,
        (0, _) if is_only => kept,
        (last, counted) if is_only => {
            format!("{kept}. To keep only {last}, set these to 0: {counted}")
        }
        _ => return None,
    };
    Some(Warning {
        option: NUMBER,
        message,
    })
}

impl Loaded {
    /// Every option with its value and where it came from, one a line, for
    /// `--print-config`. Whoever runs that can read the options anyway, so they are not redacted.
    #[must_use]
    pub fn print_config(&self) -> String {
        /// Values longer than this push their origin to the right.
        const WIDEST_COLUMN: usize = 48;
        let lines: Vec<(String, &Origin)> = option_table()
            .filter_map(|row| {
                let value = (row.value)(&self.options);
                Some((
                    format!("{} = {value}", row.name),
                    self.provenance.get(row.name)?,
                ))
            })
            .collect();
        let longest = lines
            .iter()
            .map(|(setting, _)| setting.chars().count())
            .max();
        let width = longest.unwrap_or(0).min(WIDEST_COLUMN);
        let lines = lines.iter();
        lines
            .map(|(setting, origin)| format!("{setting:width$}  # {origin}\n"))
            .collect()
    }
}
