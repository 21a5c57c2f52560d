//! The command line's grammar, made from the table of requests.

pub(crate) mod guesses;
pub(crate) mod help;
mod moment;

use std::ffi::OsStr;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgGroup, Args, Command, FromArgMatches, value_parser};
use clap_complete::Shell;
use etcd_api::asks::{self, ASKS, Argument, Ask, Given, Kind, Sent, Typed};

use crate::called_as::Call;
use crate::failure::Failure;
use crate::output::utc;

const WHERE_TO_FIND_IT: &str = "\
Environment: ETCDFW_URL, ETCDFW_TOKEN, ETCDFW_CA_FILE and ETCDFW_CERT_FILE, or SCHEDULER_URL and SCHEDULER_TOKEN. The dcos \
command line sets its own variables.
Exit codes: 0 done, 1 refused or not healthy, 64 wrong arguments, 69 scheduler not reached, \
74 output or file not written, 75 timed out, 76 answer not understood, 77 not permitted. \
Through the dcos command line, every error exits with 1.";

/// Options of all commands.
#[derive(Clone, Debug, Args)]
pub(crate) struct Common {
    /// The scheduler's API, for example http://10.0.0.1:8080. Separate those of standbys with commas.
    #[arg(long, global = true, value_name = "URL")]
    pub(crate) url: Option<String>,
    /// Token for the API. Other users of this machine can see it, so prefer --token-file.
    #[arg(
        long,
        global = true,
        value_name = "TOKEN",
        conflicts_with = "token_file"
    )]
    pub(crate) token: Option<String>,
    /// File with the token. The scheduler's own token file works, too.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// The service's name on DC/OS.
    #[arg(id = "app", long = "name", global = true, value_name = "SERVICE")]
    pub(crate) name: Option<String>,
    /// Print answers and errors as JSON.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Format of answers and errors. `json` is the same as `--json`.
    #[arg(long, short, global = true, value_name = "FORMAT", value_parser = ["json", "text"])]
    pub(crate) output: Option<String>,
    /// Print each request to stderr. `status` shows all plans and warnings, and `--wait` all reasons.
    #[arg(long, short, global = true)]
    pub(crate) verbose: bool,
    /// Seconds to wait for one answer, or a time such as 5m: 30 if not given. With `--wait`, it also limits the
    /// whole wait.
    #[arg(long, global = true, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) timeout: Option<Duration>,
}

/// The whole grammar.
pub(crate) fn grammar() -> Command {
    let program = Command::new("dcos-etcd").next_help_heading("Options of all commands");
    help::with_groups(with_commands(Common::augment_args(program), ""))
        .about("Operates an etcd service on Mesos: plans, pods, members, events")
        .version(env!("CARGO_PKG_VERSION"))
        .after_help(WHERE_TO_FIND_IT)
}

/// The script with which a shell completes commands.
///
/// # Errors
///
/// When the shell is not known.
pub(crate) fn completion(shell: &str) -> Result<String, Failure> {
    let shell: Shell = shell.parse().map_err(Failure::Usage)?;
    // With a hyphen in the name, the script for bash finds nothing after the first word.
    let name = match shell {
        Shell::Bash => "dcos_etcd",
        _ => "dcos-etcd",
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut grammar(), name, &mut script);
    let script = String::from_utf8_lossy(&script);
    let script = script.replace("-o default dcos_etcd", "-o default dcos-etcd");
    Ok(script.replacen("_dcos_etcd() {\n", BASH_FUNCTION_START, 1))
}

/// The Go client's completion calls this function for `dcos etcd`, without the arguments that bash gives.
const BASH_FUNCTION_START: &str = r#"_dcos_etcd() {
    if (( $# == 0 )); then
        local COMP_WORDS=("${COMP_WORDS[@]:1}") COMP_CWORD=$((COMP_CWORD - 1))
        set -- "${COMP_WORDS[0]}" "${COMP_WORDS[COMP_CWORD]}" "${COMP_WORDS[COMP_CWORD - 1]}"
    fi
"#;

/// What was typed.
///
/// # Errors
///
/// What is wrong with it. The help comes this way, too.
pub(crate) fn understand(call: &Call) -> Result<(Common, Given), clap::Error> {
    let grammar = grammar().no_binary_name(true).bin_name(call.typed());
    let implied = moment::with_backup(&grammar, &call.arguments);
    let all =
        grammar.try_get_matches_from(implied.as_ref().unwrap_or(&call.arguments))?;
    let (mut words, mut typed) = (Vec::new(), &all);
    while let Some((word, below)) = typed.subcommand() {
        words.push(word);
        typed = below;
    }
    let plain = asks::named(&in_table(&words.join(" ")));
    let is_typed = |name| typed.value_source(name) == Some(ValueSource::CommandLine);
    let variant =
        variants(plain).find(|(ask, selector)| selectors(ask, selector).any(is_typed));
    let mut given = Given::to(variant.map_or(plain, |(ask, _)| ask));
    for argument in typed_for(given.ask) {
        let values = typed.get_raw(argument.name).into_iter().flatten();
        given.set(argument.name, values.map(OsStr::to_owned).collect());
        if argument.kind == Kind::Time
            && let Some(warning) = given.get(argument.name).and_then(utc::months_warning)
        {
            eprintln!("warning: {warning}");
        }
    }
    let given = moment::in_id(given, implied.is_some())
        .map_err(|why| clap::Error::raw(ErrorKind::ArgumentConflict, why))?;
    Ok((Common::from_arg_matches(&all)?, given))
}

/// The SDK has `config` below `debug`.
fn in_table(words: &str) -> String {
    words.replace("debug config", "config")
}

/// The rows that count in place of this one, each with the argument that selects it.
fn variants(plain: &Ask) -> impl Iterator<Item = (&'static Ask, &'static str)> {
    let same = ASKS.iter().filter(|it| it.command().0 == plain.words);
    same.filter_map(|it| Some((it, it.command().1?)))
}

/// The argument that selects a row, and its alternatives: those that exclude it.
fn selectors(
    ask: &Ask,
    selector: &'static str,
) -> impl Iterator<Item = &'static str> + use<> {
    let selects =
        move |it: &&Argument| it.name == selector || it.excludes == Some(selector);
    typed_for(ask).filter(selects).map(|it| it.name)
}

fn typed_for(ask: &Ask) -> impl Iterator<Item = &'static Argument> + use<> {
    ask.arguments.iter().filter(|it| it.typed != Typed::Never)
}

/// Adds the rows that have one word more.
fn with_commands(mut group: Command, words: &str) -> Command {
    for ask in ASKS.iter().filter(|it| it.command().1.is_none()) {
        let (before, last) = ask.words.rsplit_once(' ').unwrap_or(("", ask.words));
        if before == words && !last.is_empty() {
            group = group.subcommand_required(true).arg_required_else_help(true);
            group =
                group.subcommand(with_commands(command(last, ask), &in_table(ask.words)));
        }
    }
    group
}

fn command(word: &'static str, ask: &Ask) -> Command {
    let mut command = Command::new(word)
        .about(ask.summary().trim_end_matches('.'))
        .args(typed_for(ask).map(argument));
    if let Some(examples) = help::examples(ask.words) {
        command = command.after_help(examples);
    }
    if ask.description() != ask.summary() {
        command = command.long_about(ask.description());
    }
    for (variant, selector) in variants(ask) {
        command = command
            .group(ArgGroup::new(variant.words).args(selectors(variant, selector)));
        // Arguments of two rows never mix: one of them would be dropped in silence.
        for own in typed_for(variant).filter(|it| ask.argument(it.name).is_none()) {
            let others = typed_for(ask).filter(|it| variant.argument(it.name).is_none());
            let arg = argument(own).required(false);
            let arg = arg.requires_all((own.name != selector).then_some(variant.words));
            command = command.arg(arg.conflicts_with_all(others.map(|it| it.name)));
        }
    }
    match ask.alias {
        Some((alias, true)) => command.visible_alias(alias),
        Some((alias, false)) => command.alias(alias),
        None => command,
    }
}

fn argument(argument: &Argument) -> Arg {
    let mut arg = Arg::new(argument.name)
        .help(argument.help.trim_end_matches('.'))
        .required(argument.is_required)
        .default_values(argument.default)
        .requires_all(argument.needs)
        .conflicts_with_all(argument.excludes);
    if let Typed::Option(letter) = argument.typed {
        arg = arg.long(argument.name).short(letter);
    }
    // As with docker and kubectl.
    if argument.name == "lines" {
        arg = arg.alias("tail");
    }
    if argument.is_repeated {
        arg = arg.action(ArgAction::Append);
    }
    let arg = match argument.kind {
        Kind::Switch => return arg.action(ArgAction::SetTrue),
        Kind::Text => arg,
        Kind::Name => arg.value_parser(name),
        Kind::Count | Kind::Range(..) => arg.value_parser(value_parser!(u64)),
        Kind::OneOf(words) => arg.value_parser(PossibleValuesParser::new(words)),
        Kind::Pair if argument.sent == Sent::Variable => arg.value_parser(pair),
        Kind::Pair => arg.value_parser(setting),
        Kind::File => arg.value_parser(value_parser!(PathBuf)),
        Kind::Seconds => arg.value_parser(seconds),
        Kind::Since => arg.value_parser(since),
        Kind::Time => arg.value_parser(utc::parse),
    };
    arg.value_name(argument.value)
}

/// From where on events are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Since {
    /// After this one.
    Sequence(u64),
    /// Of the last so many seconds.
    Seconds(u64),
}

pub(crate) fn since(text: &str) -> Result<Since, String> {
    if let Ok(sequence) = text.parse() {
        return Ok(Since::Sequence(sequence));
    }
    let time = humantime::parse_duration(text);
    time.map(|it| Since::Seconds(it.as_secs())).map_err(|_| {
        "must be a sequence number, or a time such as 5m, 2h or 1d".to_owned()
    })
}

/// A name that can stand in a path.
fn name(text: &str) -> Result<String, String> {
    match text {
        "" => Err("a name cannot be empty".to_owned()),
        // URLs take these for directories, however they are written.
        "." | ".." => Err("this cannot be used as a name".to_owned()),
        _ => Ok(text.to_owned()),
    }
}

fn pair(text: &str) -> Result<(), &'static str> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() && !value.is_empty() => Ok(()),
        _ => Err("Must have one variable name and one variable value per definition"),
    }
}

/// Unlike a plan's variable, an option may get an empty value.
fn setting(text: &str) -> Result<(), &'static str> {
    match text.split_once('=') {
        Some((name, "")) if !name.is_empty() => Ok(()),
        _ => pair(text),
    }
}

/// Longer than a day is a typing error for all that we wait for.
const LONGEST_WAIT_SECONDS: f64 = 86_400.0;

pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    let with_unit = || Some(humantime::parse_duration(text).ok()?.as_secs_f64());
    text.parse()
        .ok()
        .or_else(with_unit)
        .filter(|seconds| *seconds > 0.0 && *seconds <= LONGEST_WAIT_SECONDS)
        .map(Duration::from_secs_f64)
        .ok_or_else(|| {
            "must be more than 0 and at most 86400 seconds, or a time such as 5m"
                .to_owned()
        })
}

#[cfg(test)]
mod manual_tests;
#[cfg(test)]
pub(crate) mod tests;
