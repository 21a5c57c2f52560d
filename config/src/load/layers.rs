//! Reads the layers: each value becomes a [`Given`], or an error.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use figment::Figment;
use figment::providers::Serialized;
use serde_json::{Value as Json, json};

use super::errors::{LoadError, Origin, did_you_mean};
use super::given_twice::{count_entries, given_twice};
use super::invisible;
use super::limits::{MAX_QUOTED_CHARS, abbreviate};
use super::suggest::{in_unit, nearest_option, nearest_word};
use super::{
    CLI_VARIABLES, ENVIRONMENT_PREFIX, OPTIONS_FILE_VARIABLE, Override, etcd_settings,
    json_text, variable_of, zookeeper,
};
use crate::{
    HIDDEN, Kind, MilliCpus, OptionRow, Options, PlacementConstraints,
    SCHEDULER_CONSTRAINTS, Schedule, Value, find_option, hide_url_secrets, is_redacted,
    text_file,
};

/// The sections of the options file.
const SECTIONS: &[&str] = &["service", "node", "etcd", "backup", "scheduler"];

/// One option with a good value, and who gave it.
pub(crate) struct Given {
    pub(crate) row: &'static OptionRow,
    value: Value,
    pub(crate) origin: Origin,
}

/// The options with these values. Of two for one option, the later counts.
pub(crate) fn merge(given: &[Given]) -> Result<Options, LoadError> {
    let defaults = Figment::from(Serialized::defaults(Options::default()));
    let values = given.iter();
    let values = values.map(|it| Serialized::default(it.row.name, it.value.to_json()));
    let merged = values.fold(defaults, Figment::merge).extract();
    merged.map_err(|error| LoadError::NotMerged(error.to_string()))
}

/// Options by their dotted names, as an options file holds them.
pub(crate) fn as_file<'a>(values: impl Iterator<Item = (&'a str, Json)>) -> Json {
    let mut sections = json!({});
    for (name, value) in values {
        if let Some((section, key)) = name.split_once('.') {
            sections[section][key] = value;
        }
    }
    sections
}

/// Whether a text may stand for a number or a switch.
#[derive(Clone, Copy, PartialEq)]
enum Spelling {
    /// As in JSON: `"3"` is not a number.
    Json,
    /// As in the environment and in flags, where everything is a text.
    Text,
}

/// The largest options document, in bytes.
pub const DOCUMENT_LIMIT_BYTES: usize = 1 << 20;
/// Several times the number of options. Each unknown key costs a search for a similar one.
const KEY_LIMIT: usize = 300;
/// A parser's error may quote the whole value.
const MAX_REASON_CHARS: usize = 1000;

/// Reads just enough for [`read_document`] to accept or refuse it.
///
/// # Errors
///
/// Those of the reader.
pub fn read_limited(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source
        .take(DOCUMENT_LIMIT_BYTES as u64 + 1)
        .read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn count_keys(json: &Json) -> usize {
    json.as_object().map_or(0, |it| {
        it.len() + it.values().map(count_keys).sum::<usize>()
    })
}

/// What `--set OPTION=` means: empty if the option can be empty, and otherwise its default.
#[must_use]
pub fn cleared(option: &str) -> Json {
    let empty = json!("");
    let needs_value = |row: &&OptionRow| {
        !read_value(&row.kind, &empty, Spelling::Json)
            .is_some_and(|it| row.kind.accepts(&it))
    };
    match find_option(option).filter(needs_value) {
        Some(row) => (row.value)(&Options::default()).to_json(),
        None => empty,
    }
}

/// The text of a JSON document that people wrote, without comments and trailing commas, and what it says.
///
/// # Errors
///
/// If it is no text, or no JSON.
pub fn read_document(bytes: &[u8], origin: &Origin) -> Result<(String, Json), LoadError> {
    let too_large = |limit: String| LoadError::Unreadable {
        origin: origin.clone(),
        reason: format!("options may have at most {limit}"),
    };
    if bytes.len() > DOCUMENT_LIMIT_BYTES {
        return Err(too_large(format!("{} MB", DOCUMENT_LIMIT_BYTES >> 20)));
    }
    let text = text_file::decode(bytes).map_err(|why| LoadError::Unreadable {
        origin: origin.clone(),
        reason: why.to_string(),
    })?;
    let text = super::comments::blank_comments_and_trailing_commas(&text);
    match json_text::parse(&text) {
        Ok(json) if count_keys(&json).max(count_entries(&text)) > KEY_LIMIT => {
            Err(too_large(format!("{KEY_LIMIT} keys")))
        }
        Ok(json) => Ok((text, json)),
        Err(why) => Err(LoadError::BrokenJson {
            place: match origin {
                Origin::File(path) => path.display().to_string(),
                origin => origin.to_string(),
            },
            why,
        }),
    }
}

/// What was read so far: the good values, and all that is wrong.
#[derive(Default)]
pub(crate) struct Reading {
    pub(crate) given: Vec<Given>,
    pub(crate) errors: Vec<LoadError>,
}

impl Reading {
    /// Reads the options file.
    pub(super) fn file(&mut self, path: &Path) {
        let origin = Origin::File(path.to_owned());
        match File::open(path).and_then(read_limited) {
            Ok(text) => self.json(&text, &origin),
            Err(error) => {
                let reason = error.to_string();
                self.errors.push(LoadError::Unreadable { origin, reason });
            }
        }
    }

    /// Reads a JSON document in the form of an options file.
    pub(crate) fn json(&mut self, text: &[u8], origin: &Origin) {
        let (text, json) = match read_document(text, origin) {
            Ok(read) => read,
            Err(error) => return self.errors.push(error),
        };
        let Json::Object(sections) = json else {
            return self.errors.push(LoadError::NotASection {
                section: "the whole file".to_owned(),
                value: shown(&json),
                origin: origin.clone(),
            });
        };
        let twice = given_twice(text.as_bytes()).into_iter();
        self.errors
            .extend(twice.map(|option| LoadError::GivenTwice {
                option,
                origin: origin.clone(),
            }));
        for (section, options) in sections {
            let origin = origin.clone();
            if !SECTIONS.contains(&section.as_str()) {
                let meant = nearest_word(&section, SECTIONS);
                let meant = meant.or_else(|| nearest_option(&section)).map(did_you_mean);
                let nested = find_option(&section)
                    .and_then(|row| Some((row, row.name.split_once('.')?)))
                    .map(|(row, (section, key))| {
                        format!(
                            "a file nests it: {{\"{section}\": {{\"{key}\": {}}}}}",
                            shown_as(row, &options)
                        )
                    });
                let of_etcd = etcd_settings::suggest_replacement(&section, &options);
                self.errors.push(LoadError::Unknown {
                    option: abbreviate(&section, MAX_QUOTED_CHARS),
                    origin,
                    suggestion: invisible::hint(&section)
                        .or(nested)
                        .or(of_etcd)
                        .or(meant),
                });
            } else if let Json::Object(options) = options {
                for (key, value) in options {
                    let name = format!("{section}.{key}");
                    self.take(&name, &value, origin.clone(), Spelling::Json);
                }
            } else {
                self.errors.push(LoadError::NotASection {
                    section,
                    value: shown(&options),
                    origin,
                });
            }
        }
    }

    /// Reads the variables that begin with our prefix: `ETCDFW_NODE__COUNT`.
    pub(super) fn environment(&mut self, environment: &[(String, String)]) {
        for (variable, text) in environment {
            let Some(rest) = variable.strip_prefix(ENVIRONMENT_PREFIX) else {
                continue;
            };
            if variable == OPTIONS_FILE_VARIABLE || CLI_VARIABLES.contains(&&**variable) {
                continue;
            }
            let name = rest.to_ascii_lowercase().replacen("__", ".", 1);
            // The DC/OS package renders a missing switch or number so.
            let may_be_missing = find_option(&name).is_some_and(|row| {
                !row.has_package_default()
                    && matches!(row.kind, Kind::Switch | Kind::Whole { .. })
            });
            if text.is_empty() && may_be_missing {
                continue;
            }
            let value = Json::String(text.clone());
            let origin = Origin::Environment(variable.clone());
            self.take(&name, &value, origin, Spelling::Text);
        }
    }

    /// Reads options given as flags.
    pub(super) fn overrides(&mut self, overrides: &[Override]) {
        for given in overrides {
            let origin = Origin::Flag(given.flag.clone());
            let value = match given.value.as_str() {
                Some("") => &cleared(&given.option),
                _ => &given.value,
            };
            self.take(&given.option, value, origin, Spelling::Text);
        }
    }

    /// Takes one value: finds its option, reads it as the option's kind, judges it.
    fn take(&mut self, name: &str, json: &Json, origin: Origin, spelling: Spelling) {
        let Some(row) = find_option(name) else {
            let near = || Some(did_you_mean(&spell_like(&origin, nearest_option(name)?)));
            return self.errors.push(LoadError::Unknown {
                option: abbreviate(name, MAX_QUOTED_CHARS),
                suggestion: invisible::hint(name)
                    .or_else(|| etcd_settings::suggest_replacement(name, json))
                    .or_else(|| of_backup_tools(name))
                    .or_else(near),
                origin,
            });
        };
        // What an earlier release has stored must still be readable.
        if origin != Origin::Stored && has_redacted_text(json) {
            return self.errors.push(LoadError::Refused {
                option: row.name,
                value: shown_as(row, json),
                origin,
                reason: "it was copied from output that hides the value. Give the real value, which `describe` shows \
                         to a client with write access"
                    .to_owned(),
            });
        }
        let (url, mistake) = (
            zookeeper::normalize_url(name, json),
            zookeeper::diagnose_url(name, json),
        );
        let read = |spelling| {
            read_value(&row.kind, url.as_ref().unwrap_or(json), spelling)
                .filter(|value| mistake.is_none() && row.kind.accepts(value))
        };
        if let Some(value) = read(spelling) {
            return self.given.push(Given { row, value, origin });
        }
        let hint = match in_unit(&row.kind, json) {
            _ if read(Spelling::Text).is_some() => ", without quotes".to_owned(),
            Some(number) => format!("; did you mean {number}?"),
            None if name == "node.count" && text_of(json).as_deref() == Some("0") => {
                ". To stop all members, run `stop`".to_owned()
            }
            None => {
                let hint = json.as_str().and_then(invisible::hint);
                hint.map(|hint| format!("; {hint}")).unwrap_or_default()
            }
        };
        let allowed = || format!("allowed: {}{hint}", row.kind.allowed());
        self.errors.push(LoadError::Refused {
            option: row.name,
            value: shown_as(row, json),
            origin,
            reason: mistake
                .map(str::to_owned)
                .or_else(|| why_not(row.name, json))
                .map(|reason| abbreviate(&reason, MAX_REASON_CHARS))
                .or_else(|| small_disk(row.name, json))
                .unwrap_or_else(allowed),
        });
    }
}

/// What other tools for backups call an option.
fn of_backup_tools(name: &str) -> Option<String> {
    let here = match name.strip_prefix("backup.")? {
        "retention" => "set backup.keep_last, and the other options backup.keep_* to 0",
        "interval" | "interval_hours" => {
            "set backup.schedule, in seconds or as a cron pattern"
        }
        _ => return None,
    };
    Some(here.to_owned())
}

/// What is wrong with a value, for options whose parser knows that.
fn why_not(option: &str, json: &Json) -> Option<String> {
    let text = text_of(json).or_else(|| json.is_array().then(|| json.to_string()))?;
    match option {
        "node.placement_constraint" | SCHEDULER_CONSTRAINTS => {
            PlacementConstraints::describe_parse_error(&text)
        }
        "backup.schedule" | "etcd.defragment_schedule" => Schedule::new(&text).err(),
        _ => None,
    }
}

/// The name of an option as its source would spell it.
fn spell_like(origin: &Origin, option: &str) -> String {
    match origin {
        Origin::Environment(_) => variable_of(option),
        _ => option.to_owned(),
    }
}

/// Reads a value as an option's kind, or nothing if it has another shape.
fn read_value(kind: &Kind, json: &Json, spelling: Spelling) -> Option<Value> {
    let text = json.as_str();
    let spelled = text.filter(|_| spelling == Spelling::Text).map(str::trim);
    match kind {
        Kind::Switch => json
            .as_bool()
            .or_else(|| spelled?.to_ascii_lowercase().parse().ok())
            .map(Value::Switch),
        Kind::Whole { .. } | Kind::OneOf(_) => json
            .as_u64()
            .or_else(|| spelled?.parse().ok())
            .or_else(|| whole(json.as_f64().or_else(|| spelled?.parse().ok())?))
            .map(Value::Whole),
        Kind::Cpus { .. } => json
            .as_f64()
            .or_else(|| spelled?.parse().ok())
            .and_then(|cpus| MilliCpus::try_from(cpus).ok())
            .map(Value::Cpus),
        Kind::Word(words) => words
            .iter()
            .find(|word| text.is_some_and(|text| word.eq_ignore_ascii_case(text)))
            .map(|word| Value::Text((*word).to_owned())),
        Kind::Text(_) => text_of(json).map(Value::Text),
        Kind::JsonText(_) => match json {
            Json::String(text) => Some(Value::Text(text.clone())),
            Json::Array(_) => Some(Value::Text(json.to_string())),
            _ => None,
        },
        Kind::OptionalText(_) => match json {
            Json::Null => Some(Value::Unset),
            _ => text_of(json).map(|text| match text.is_empty() {
                true => Value::Unset,
                false => Value::Text(text),
            }),
        },
        Kind::List(_) => read_list(json).map(Value::List),
    }
}

/// A text, or a number in the place of one: its digits are meant.
pub(super) fn text_of(json: &Json) -> Option<String> {
    match json {
        Json::String(text) => Some(text.clone()),
        Json::Number(number) => Some(match json.as_f64().and_then(whole) {
            Some(whole) if !number.is_u64() => whole.to_string(),
            _ => number.to_string(),
        }),
        _ => None,
    }
}

/// A whole number that was written as a real one. DC/OS accepts `512.0`, and old versions write
/// large numbers as `8.589934592E9`.
fn whole(number: f64) -> Option<u64> {
    /// Above it, a real number does not have every whole one.
    const LARGEST: f64 = 9_007_199_254_740_992.0;
    let is_whole = number.fract() == 0.0 && (0.0..=LARGEST).contains(&number);
    is_whole.then_some(number as u64)
}

/// Reads a list of texts, or one text with commas. The last one may have a comma, too.
pub(super) fn read_list(json: &Json) -> Option<Vec<String>> {
    match json {
        Json::Array(items) => items.iter().map(text_of).collect(),
        Json::String(text) if text.trim().is_empty() => Some(Vec::new()),
        Json::String(text) => {
            let text = text.strip_suffix(',').unwrap_or(text);
            // The servers of ZooKeeper have commas between them.
            if text.starts_with("zk://") {
                return Some(vec![text.to_owned()]);
            }
            Some(split_items(text))
        }
        _ => None,
    }
}

/// Splits at the commas outside of braces and brackets, so that an item with JSON stays whole.
fn split_items(text: &str) -> Vec<String> {
    let mut depth = 0_usize;
    let items = text.split(|letter| {
        match letter {
            '{' | '[' => depth += 1,
            '}' | ']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        letter == ',' && depth == 0
    });
    items.map(|item| item.trim().to_owned()).collect()
}

fn has_redacted_text(json: &Json) -> bool {
    match json {
        Json::String(text) => is_redacted(text),
        Json::Array(items) => items.iter().any(has_redacted_text),
        _ => false,
    }
}

/// An option's value as a message shows it. A refused one may even be the secret itself.
fn shown_as(row: &OptionRow, json: &Json) -> String {
    if row.leads_to_secret {
        shown(&json!(HIDDEN))
    } else {
        shown(json)
    }
}

/// A value as a message shows it, cut where it gets long.
pub(super) fn shown(json: &Json) -> String {
    let text = hide_url_secrets(&json.to_string());
    if text.chars().count() <= MAX_QUOTED_CHARS {
        return text;
    }
    text.chars()
        .take(MAX_QUOTED_CHARS)
        .chain("...".chars())
        .collect()
}

/// The lower bound of `node.disk` alone would name a value that the default quota refuses.
fn small_disk(option: &str, json: &Json) -> Option<String> {
    let disk = json.as_u64().or_else(|| json.as_str()?.parse().ok())?;
    let default_quota = crate::Options::default().etcd.quota;
    (option == "node.disk" && disk < crate::check::MIN_DISK.0)
        .then(|| crate::check::small_disk_advice(crate::Megabytes(disk), default_quota))
        .map(|advice| format!("{advice}. The first figure assumes the default quota"))
}
