//! The command line.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use etcd_config::load::{self, LoadErrors, Loaded, Override, Sources};
use serde_json::Value;

use super::init::{Init, NewSecret};

/// Runs etcd clusters on Apache Mesos.
///
/// Options come from built-in defaults, the options file, environment
/// variables such as ETCDFW_NODE__COUNT, and flags. Later sources win.
#[derive(Debug, Parser)]
#[command(name = "etcd-scheduler", version)]
pub(crate) struct CommandLine {
    /// A JSON file with options, as given to `dcos package install --options`.
    #[arg(long, global = true, value_name = "FILE", env = load::OPTIONS_FILE_VARIABLE)]
    pub(crate) options: Option<PathBuf>,
    /// Mesos masters, separated by commas: sets scheduler.masters.
    #[arg(long, value_name = "HOST:PORT,...")]
    pub(crate) masters: Option<String>,
    /// Where the HTTP API listens: sets scheduler.listen.
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub(crate) listen: Option<String>,
    /// The directory of the state store: sets scheduler.state_dir.
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) state_dir: Option<String>,
    /// The file with the tokens of the HTTP API: sets scheduler.token_file.
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<String>,
    /// The executor binary for agents: sets scheduler.executor.
    #[arg(long, value_name = "FILE")]
    pub(crate) executor: Option<String>,
    /// The directory with etcd and etcdctl for agents: sets scheduler.etcd_dir.
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) etcd_dir: Option<String>,
    /// Sets any other option, for example `--set node.count=5`.
    #[arg(long, value_name = "OPTION=VALUE")]
    pub(crate) set: Vec<String>,
    /// Prints every option with its value and its source, and exits.
    #[arg(long)]
    pub(crate) print_config: bool,
    /// Prints the names of all failpoints, and exits.
    #[arg(long)]
    pub(crate) list_failpoints: bool,
    /// What to do instead of running the scheduler.
    #[command(subcommand)]
    pub(crate) task: Option<Task>,
}

/// Commands that do not run the scheduler.
#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// Shows what new options would change. Changes nothing.
    PlanUpdate(PlanUpdate),
    Init(Box<Init>),
    Secret(NewSecret),
}

/// `plan-update`: compares options with the state store of a stopped scheduler, or with a
/// running scheduler.
#[derive(Debug, Args)]
pub(crate) struct PlanUpdate {
    /// The API of a running scheduler: shows what it would change with these options.
    #[arg(long, value_name = "URL")]
    pub(crate) url: Option<String>,
    /// A file with a token for that API, such as the scheduler's own token file.
    #[arg(long, value_name = "FILE")]
    pub(crate) api_token_file: Option<PathBuf>,
}

impl CommandLine {
    /// Loads the options from all sources, with all errors at once.
    pub(crate) fn load(&self) -> Result<Loaded, LoadErrors> {
        load::load(&self.sources())
    }

    pub(crate) fn sources(&self) -> Sources {
        Sources {
            file: self.options.clone(),
            environment: load::process_environment(),
            overrides: self.overrides(),
        }
    }

    fn overrides(&self) -> Vec<Override> {
        let named = [
            ("scheduler.masters", "--masters", &self.masters),
            ("scheduler.listen", "--listen", &self.listen),
            ("scheduler.state_dir", "--state-dir", &self.state_dir),
            ("scheduler.token_file", "--token-file", &self.token_file),
            ("scheduler.executor", "--executor", &self.executor),
            ("scheduler.etcd_dir", "--etcd-dir", &self.etcd_dir),
        ];
        let named = named.into_iter().filter_map(|(option, flag, value)| {
            Some(Override {
                option: option.to_owned(),
                flag: flag.to_owned(),
                value: Value::String(value.clone()?),
            })
        });
        named
            .chain(self.set.iter().map(|text| parse_set(text)))
            .collect()
    }
}

/// The value of `--set`.
pub(super) fn parse_set(text: &str) -> Override {
    let (option, value) = text.split_once('=').unwrap_or((text, ""));
    Override {
        option: option.to_owned(),
        flag: format!("--set {option}"),
        // Numbers and switches as JSON writes them; all else is text, such as 1e5.
        value: serde_json::from_str(value)
            .ok()
            .filter(|json: &Value| json.is_number() || json.is_boolean())
            .filter(|json| {
                let written = json.to_string();
                written == value
            })
            .unwrap_or_else(|| Value::String(value.to_owned())),
    }
}
