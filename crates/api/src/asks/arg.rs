//! The arguments that code reads, as typed constants. A misspelt one does not compile.

use std::ffi::OsString;
use std::fmt;
use std::marker::PhantomData;
use std::path::Path;

use super::{Argument, Given};

/// The name of an argument whose values are of kind `K`.
#[derive(Clone, Copy, Debug)]
pub struct Arg<K> {
    name: &'static str,
    kind: PhantomData<K>,
}

/// On or off.
#[derive(Clone, Copy, Debug)]
pub enum Switch {}

/// A whole number.
#[derive(Clone, Copy, Debug)]
pub enum Count {}

/// A file or a directory.
#[derive(Clone, Copy, Debug)]
pub enum File {}

/// Any other value.
#[derive(Clone, Copy, Debug)]
pub enum Text {}

/// A request lacks an argument that its command needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingArgument {
    /// As a client of the API writes it.
    name: String,
}

impl fmt::Display for MissingArgument {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} must be given", self.name)
    }
}

impl std::error::Error for MissingArgument {}

impl Given {
    /// Whether a switch is on.
    #[must_use]
    pub fn is_set(&self, arg: Arg<Switch>) -> bool {
        self.is(arg.name)
    }

    /// The value as it was given, or the default.
    #[must_use]
    pub fn optional<K>(&self, arg: Arg<K>) -> Option<&str> {
        self.get(arg.name)
    }

    /// The value of an argument that a client of the API has to send.
    ///
    /// # Errors
    ///
    /// If it is missing, or empty as from an unset variable of a script.
    pub fn try_required<K>(&self, arg: Arg<K>) -> Result<&str, MissingArgument> {
        match self.get(arg.name) {
            Some(value) if !value.is_empty() => Ok(value),
            _ => {
                let declared = self.ask.argument(arg.name);
                let name =
                    declared.map_or_else(|| arg.name.to_owned(), Argument::sent_name);
                Err(MissingArgument { name })
            }
        }
    }

    /// The value of an argument that the CLI's grammar insists on. Empty if it is missing.
    #[must_use]
    pub fn required<K>(&self, arg: Arg<K>) -> &str {
        self.text(arg.name)
    }

    /// All values.
    #[must_use]
    pub fn repeated(&self, arg: Arg<Text>) -> Vec<&str> {
        self.all(arg.name)
    }

    /// The value, or the default.
    #[must_use]
    pub fn number(&self, arg: Arg<Count>) -> Option<u64> {
        self.count(arg.name)
    }

    /// Empty if it is not given.
    #[must_use]
    pub fn path(&self, arg: Arg<File>) -> &Path {
        self.file(arg.name)
    }

    /// With this value, in place of the one so far.
    #[must_use]
    pub fn with_value<K>(self, arg: Arg<K>, value: impl Into<OsString>) -> Self {
        self.with(arg.name, value)
    }
}

macro_rules! args {
    ($($constant:ident: $kind:ident = $name:literal,)+) => {
        $(
            #[doc = concat!("`", $name, "`")]
            pub const $constant: Arg<$kind> = Arg { name: $name, kind: PhantomData };
        )+

        #[cfg(test)]
        const DECLARED: &[(&str, &str)] = &[$(($name, stringify!($kind))),+];
    };
}

args! {
    ALL: Switch = "all",
    ALL_KEYS: Switch = "all-keys",
    AT: Text = "at",
    AT_REVISION: Count = "at-revision",
    BACKUP: Text = "backup",
    BY_PREFIX: Switch = "prefix",
    CACERT: File = "cacert",
    CERT: File = "cert",
    CLIENT_KEY: File = "key",
    CLUSTER_ID: Text = "cluster-id",
    CN: Text = "cn",
    DELETE_NEW: Switch = "delete-new",
    DELETE_OLD_DATA: Switch = "delete-old-data",
    DEPTH: Count = "depth",
    DIRECTORY: File = "directory",
    DROP_ENDED_LEASES: Switch = "drop-ended-leases",
    DROP_LEASED_KEYS: Switch = "drop-leased-keys",
    DRY_RUN: Switch = "dry-run",
    EXECUTOR: Switch = "executor",
    FENCED: Text = "fenced",
    FILE: File = "file",
    FOLLOW: Switch = "follow",
    FOR: Text = "for",
    FORCE: Switch = "force",
    FREE_SPACE: Switch = "free-space",
    FROM: Text = "from",
    HOST: Text = "host",
    ID: Text = "id",
    IDS: Text = "ids",
    IF_MATCH: Text = "if-match",
    INSECURE_SKIP_TLS_VERIFY: Switch = "insecure-skip-tls-verify",
    JSON_GATEWAY: Switch = "json-gateway",
    KEEP_REVISIONS: Count = "keep-revisions",
    KEY: Text = "key",
    KEY_FILE: File = "key-file",
    LABEL: Text = "label",
    LIMIT: Count = "limit",
    LINES: Count = "lines",
    NAME: Text = "name",
    ONLY_MISSING: Switch = "only-missing",
    OPTIONS: File = "options",
    OTHER: Text = "other",
    OUT: File = "out",
    OVERWRITE_LEASED: Switch = "overwrite-leased",
    PACKAGE_VERSION: Text = "package-version",
    PASSWORD: Text = "password",
    PLACE: Text = "place",
    RETAINED: Text = "retained",
    PLAIN_COPY: Switch = "plain-copy",
    PLAN: Text = "plan",
    POD: Text = "pod",
    PREFIX: Text = "prefix",
    PREVIOUS: Switch = "previous",
    RELEASE: Switch = "release",
    REPLACE: Switch = "replace",
    REVISION: Count = "revision",
    SERVICE: Text = "service",
    SET: Text = "set",
    SHELL: Text = "shell",
    SINCE: Text = "since",
    SINCE_MS: Count = "since-ms",
    SKIP_LEASED: Switch = "skip-leased",
    SKIP_LOST_AGENTS: Switch = "skip-lost-agents",
    SKIP_MEMBERS: Text = "skip-members",
    SKIP_V2: Switch = "skip-v2",
    TAIL: Count = "tail",
    UNCHANGED_SINCE: Count = "unchanged-since",
    USER: Text = "user",
    USERS: Text = "users",
    V2_PREFIX: Text = "v2-prefix",
    VALUES: Switch = "values",
    VERIFY: Switch = "verify",
    WAIT: Switch = "wait",
    WATCH: Switch = "watch",
    WITH_LEASED: Switch = "with-leased",
    WITHOUT_SAVING_PRESENT_DATA: Switch = "without-saving-present-data",
    YES: Switch = "yes",
}

#[cfg(test)]
mod tests {
    use super::DECLARED;
    use crate::asks::{ASKS, Kind};

    #[test]
    fn the_table_has_each_with_its_kind() {
        let kind_name = |kind| match kind {
            Kind::Switch => "Switch",
            Kind::Count | Kind::Range(..) => "Count",
            Kind::File => "File",
            _ => "Text",
        };
        for constant in DECLARED {
            let mut arguments = ASKS.iter().flat_map(|ask| ask.arguments);
            assert!(
                arguments.any(
                    |argument| (argument.name, kind_name(argument.kind)) == *constant
                ),
                "{constant:?}"
            );
        }
    }
}
