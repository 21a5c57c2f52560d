//! The options `--at` and `--revision`, which select a recovery point. The CLI appends them to the
//! backup ID as a suffix, so every command accepts a recovery point like any other backup.

use std::ffi::OsString;

use clap::{Args, Command};
use etcd_api::backup_id::{self, LATEST, Point, is_id};

use crate::failure::Failure;
use crate::output::utc;

/// A time from the command line, with a warning if the input may be a typing mistake.
#[derive(Clone, Debug)]
pub(crate) struct Time {
    millis: u64,
    warning: Option<String>,
}

impl Time {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        Ok(Time {
            millis: utc::parse(text)?,
            warning: utc::months_warning(text),
        })
    }

    /// Returns the time in milliseconds since the Unix epoch. Prints a warning if the input was an
    /// age in months, such as `10M`, which may have been meant as minutes.
    pub(crate) fn resolve(&self) -> u64 {
        if let Some(warning) = &self.warning {
            eprintln!("warning: {warning}");
        }
        self.millis
    }
}

#[derive(Clone, Debug, Args)]
pub(crate) struct At {
    /// Use the continuous backup's data of this time: RFC 3339, or an age such as 10m. The backup can then be left out.
    #[arg(id = "at", long = "at", value_name = "TIME", value_parser = Time::parse)]
    pub(crate) time: Option<Time>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct RecoveryPointArgs {
    #[command(flatten)]
    at: At,
    /// Use the continuous backup's data of this revision. The backup can then be left out.
    #[arg(long, conflicts_with = "at")]
    revision: Option<u64>,
}

impl RecoveryPointArgs {
    /// Appends the time or revision, if one was given, to a backup ID.
    pub(crate) fn add_to(&self, id: &mut String) -> Result<(), Failure> {
        add_to_id(id, self.at.time.as_ref(), self.revision)
    }
}

/// Appends `time` to a backup ID, or `revision` if there is no time. Without either, the ID is
/// unchanged.
///
/// # Errors
///
/// Fails if there is a time or revision, but `id` names a file or already has a suffix.
pub(crate) fn add_to_id(
    id: &mut String,
    time: Option<&Time>,
    revision: Option<u64>,
) -> Result<(), Failure> {
    let point = match (time, revision) {
        (Some(time), _) => Point::Time(time.resolve()),
        (None, Some(revision)) => {
            let too_large =
                |_| Failure::Usage(format!("--revision {revision} is no revision"));
            Point::Revision(revision.try_into().map_err(too_large)?)
        }
        (None, None) => return Ok(()),
    };
    if !is_id(id) || !backup_id::split(id).1.is_empty() {
        let why =
            "--at and --revision need the id of a full backup in the store, or none";
        return Err(Failure::Usage(why.to_owned()));
    }
    *id = point.id(id);
    Ok(())
}

/// Returns the arguments with `latest` inserted as the backup, if they give a time or revision but
/// name no backup. Otherwise returns `None`.
pub(crate) fn with_implied_latest(
    grammar: &Command,
    arguments: &[OsString],
) -> Option<Vec<OsString>> {
    let lenient = grammar.clone().ignore_errors(true);
    let root_matches = lenient.try_get_matches_from(arguments).ok()?;
    let (mut subcommand_name, mut matches) = ("", &root_matches);
    while let Some(subcommand) = matches.subcommand() {
        (subcommand_name, matches) = subcommand;
    }
    let value = |name: &str| matches.try_get_raw(name).ok()??.next()?.to_str();
    ["at", "at_revision", "revision"]
        .into_iter()
        .find_map(value)?;
    // `backup` is the only positional argument of `restore`, so any value names the backup, even a
    // file name.
    if value("id").is_some_and(is_id) || value("backup").is_some() {
        return None;
    }
    let mut arguments = arguments.to_vec();
    let position = arguments.iter().position(|it| it == subcommand_name)?;
    arguments.insert(position + 1, LATEST.into());
    Some(arguments)
}
