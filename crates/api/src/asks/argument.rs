//! What can be given with a request: how it is typed, and how it is sent.

/// An argument of a request.
#[derive(Clone, Copy, Debug)]
pub struct Argument {
    /// As the command line writes it: `dry-run`.
    pub name: &'static str,
    /// What stands for its value in the help.
    pub value: &'static str,
    /// What it means.
    pub help: &'static str,
    /// Which values it takes.
    pub kind: Kind,
    /// How it is typed.
    pub typed: Typed,
    /// How it is sent.
    pub sent: Sent,
    /// Whether the command line insists on it.
    pub is_required: bool,
    /// Whether it can have several values.
    pub is_repeated: bool,
    /// Its value if none is given.
    pub default: Option<&'static str>,
    /// An argument that has to come with it.
    pub needs: Option<&'static str>,
    /// An argument that cannot come with it.
    pub excludes: Option<&'static str>,
}

/// Which values an argument takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// On or off.
    Switch,
    /// Any text.
    Text,
    /// A text that can be a part of a path.
    Name,
    /// A whole number.
    Count,
    /// A whole number from the first to the second.
    Range(u64, u64),
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// `NAME=VALUE`.
    Pair,
    /// A file or a directory.
    File,
    /// How long to wait.
    Seconds,
    /// The sequence number of an event, or an age.
    Since,
    /// A time in RFC 3339, or an age.
    Time,
}

/// How an argument is typed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Typed {
    /// Not at all: only the API has it.
    Never,
    /// By its place.
    Word,
    /// As `--name`, or with this letter.
    Option(Option<char>),
}

/// How an argument is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// Not at all: the command line deals with it.
    Never,
    /// In the path if that names it, else in the query: `dry_run`.
    Url,
    /// Its name is the value of this parameter of the query.
    ValueOf(&'static str),
    /// In the body, as plans of the SDK take it: `FREE_SPACE`. A pair brings its own name.
    Variable,
    /// The body is a list of its values.
    List,
}

/// `--name VALUE`.
pub(super) const fn option(
    name: &'static str,
    value: &'static str,
    help: &'static str,
) -> Argument {
    Argument {
        name,
        value,
        help,
        kind: Kind::Name,
        typed: Typed::Option(None),
        sent: Sent::Url,
        is_required: false,
        is_repeated: false,
        default: None,
        needs: None,
        excludes: None,
    }
}

/// `VALUE`.
pub(super) const fn word(
    name: &'static str,
    value: &'static str,
    help: &'static str,
) -> Argument {
    option(name, value, help).typed(Typed::Word).required(true)
}

/// `--name`.
pub(super) const fn flag(name: &'static str, help: &'static str) -> Argument {
    option(name, "", help).of(Kind::Switch)
}

/// What only the API has.
pub(super) const fn parameter(
    name: &'static str,
    kind: Kind,
    help: &'static str,
) -> Argument {
    option(name, "", help).of(kind).typed(Typed::Never)
}

impl Argument {
    /// Its name in the API.
    pub fn sent_name(&self) -> String {
        let name = self.name.replace('-', "_");
        match self.sent {
            Sent::Variable => name.to_uppercase(),
            _ => name,
        }
    }

    pub(super) const fn of(self, kind: Kind) -> Self {
        Argument { kind, ..self }
    }

    pub(super) const fn typed(self, typed: Typed) -> Self {
        Argument { typed, ..self }
    }

    pub(super) const fn short(self, letter: char) -> Self {
        self.typed(Typed::Option(Some(letter)))
    }

    pub(super) const fn sent(self, sent: Sent) -> Self {
        Argument { sent, ..self }
    }

    pub(super) const fn local(self) -> Self {
        self.sent(Sent::Never)
    }

    pub(super) const fn required(mut self, is_required: bool) -> Self {
        self.is_required = is_required;
        self
    }

    pub(super) const fn repeated(mut self) -> Self {
        self.is_repeated = true;
        self.required(false)
    }

    pub(super) const fn or(mut self, default: &'static str) -> Self {
        self.default = Some(default);
        self.required(false)
    }

    pub(super) const fn needs(mut self, other: &'static str) -> Self {
        self.needs = Some(other);
        self
    }

    pub(super) const fn excludes(mut self, other: &'static str) -> Self {
        self.excludes = Some(other);
        self
    }
}
