//! Options that somebody gave, apart from the defaults: what a later change is
//! merged onto.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use crate::load::layers::{self, Reading};
use crate::load::{LoadErrors, Loaded, Origin};
use crate::{OptionRow, Options, Value, option_table};

/// Some options with their values. Each value is good by itself; whether they go
/// together is judged on the whole configuration.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GivenOptions {
    /// The values of those that were given; all others are at their defaults.
    options: Options,
    /// The names of those that were given.
    names: BTreeSet<&'static str>,
}

impl GivenOptions {
    /// Reads options from the text of a JSON document in the form of an options
    /// file.
    ///
    /// # Errors
    ///
    /// Everything that is wrong in it.
    pub fn parse(text: &[u8], origin: &Origin) -> Result<Self, LoadErrors> {
        let mut reading = Reading::default();
        reading.json(text, origin);
        let Reading { given, errors } = reading;
        if !errors.is_empty() {
            return Err(LoadErrors(errors));
        }
        let options = layers::merge(&given).map_err(|error| LoadErrors(vec![error]))?;
        let names = given.iter().map(|it| it.row.name).collect();
        Ok(GivenOptions { options, names })
    }

    /// What was given for a configuration, wherever.
    #[must_use]
    pub fn of(loaded: &Loaded) -> Self {
        let given = loaded
            .provenance
            .iter()
            .filter(|(_, origin)| **origin != Origin::Default);
        GivenOptions {
            options: loaded.options.clone(),
            names: given.map(|(name, _)| *name).collect(),
        }
        .only(|_| true)
    }

    /// What must have been given for a configuration, where nobody has noted it:
    /// whatever is not at its default.
    #[must_use]
    pub fn beside_defaults(options: &Options) -> Self {
        let defaults = Options::default();
        let names = option_table()
            .filter(|row| (row.value)(options) != (row.value)(&defaults))
            .map(|row| row.name)
            .collect();
        let options = options.clone();
        GivenOptions { options, names }
    }

    /// Those of the given options that are wanted.
    #[must_use]
    pub fn only(&self, which: impl Fn(&OptionRow) -> bool) -> Self {
        let names: BTreeSet<&'static str> = self
            .rows()
            .filter(|row| which(row))
            .map(|row| row.name)
            .collect();
        let taken = |row: &OptionRow| names.contains(row.name);
        let options = Options::default().with(&self.options, taken);
        GivenOptions { options, names }
    }

    /// Merged onto others: where both give an option, these count.
    #[must_use]
    pub fn onto(&self, base: &GivenOptions) -> Self {
        GivenOptions {
            options: self.applied_to(&base.options),
            names: base.names.union(&self.names).copied().collect(),
        }
    }

    /// These options, changed as a later file differs from an earlier one. What both files say alike stays
    /// as it was set since.
    #[must_use]
    pub fn changed_by(&self, earlier: &GivenOptions, later: &GivenOptions) -> Self {
        let differs = |row: &OptionRow| {
            let was_given = earlier.names.contains(row.name);
            was_given != later.names.contains(row.name)
                || (row.value)(&earlier.options) != (row.value)(&later.options)
        };
        let has_other_etcd =
            option_table().any(|row| row.is_etcd_source() && differs(row));
        let differs =
            |row: &OptionRow| differs(row) || has_other_etcd && row.is_etcd_source();
        later.only(differs).onto(&self.only(|row| !differs(row)))
    }

    /// A configuration with these options changed.
    #[must_use]
    pub fn applied_to(&self, options: &Options) -> Options {
        options.with(&self.options, |row| self.names.contains(row.name))
    }

    /// Whether the option with this dotted name was given.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// The rows of the options that were given.
    pub fn rows(&self) -> impl Iterator<Item = &'static OptionRow> {
        option_table().filter(|row| self.names.contains(row.name))
    }

    /// As an options file holds them.
    #[must_use]
    pub fn to_json(&self) -> Json {
        let value = |row: &OptionRow| (row.value)(&self.options).to_json();
        layers::as_file(self.rows().map(|row| (row.name, value(row))))
    }
}

/// Merges JSON objects. All else is replaced, lists too.
#[must_use]
pub fn merged(mut base: Json, over: &Json) -> Json {
    let (Json::Object(fields), Json::Object(others)) = (&mut base, over) else {
        return over.clone();
    };
    for (name, value) in others {
        let present = fields.remove(name).unwrap_or_default();
        fields.insert(name.clone(), merged(present, value));
    }
    base
}

/// Not generic, so that each crate that stores options need not compile their serde code again.
impl Options {
    /// Reads all options as [`Options::to_json`] wrote them, without validation.
    ///
    /// # Errors
    ///
    /// If an option is unknown, or has another type.
    pub fn from_json(json: Json) -> serde_json::Result<Self> {
        serde_json::from_value(json)
    }

    /// All options by section, defaults included.
    #[must_use]
    pub fn to_json(&self) -> Json {
        // Plain data with string keys.
        serde_json::to_value(self).unwrap_or_default()
    }
}

impl Value {
    /// The value as an options file holds it.
    #[must_use]
    pub fn to_json(&self) -> Json {
        match self {
            Self::Unset => Json::Null,
            Self::Switch(value) => (*value).into(),
            Self::Whole(value) => (*value).into(),
            Self::Cpus(value) => value.cpus().into(),
            Self::Text(value) => value.as_str().into(),
            Self::List(value) => value.as_slice().into(),
        }
    }
}
