//! `--at` and `--revision` become part of a backup's id, so each command takes a moment like any backup.

use std::ffi::OsString;

use clap::Command;
use etcd_api::asks::{CommandId, Given, arg};
use etcd_api::backup_id::{self, LATEST, Point, is_id};

use crate::output::utc;

/// The names that commands have for their backup.
const BACKUP: [&str; 2] = ["id", "backup"];

/// The arguments with `latest`, if they have a moment and no backup.
pub(super) fn with_backup(
    grammar: &Command,
    arguments: &[OsString],
) -> Option<Vec<OsString>> {
    let lenient = grammar.clone().ignore_errors(true);
    let all = lenient.try_get_matches_from(arguments).ok()?;
    let (mut last_word, mut typed) = ("", &all);
    while let Some(below) = typed.subcommand() {
        (last_word, typed) = below;
    }
    let value = |name: &str| typed.try_get_raw(name).ok()??.next()?.to_str();
    ["at", "at-revision", "revision"]
        .into_iter()
        .find_map(value)?;
    // The only word of `restore` is its backup, which may be a file.
    if value("id").is_some_and(is_id) || value("backup").is_some() {
        return None;
    }
    let mut arguments = arguments.to_vec();
    let place = arguments.iter().position(|it| it == last_word)?;
    arguments.insert(place + 1, LATEST.into());
    Some(arguments)
}

/// Moves the moment into the id. `is_implied` says that no backup was typed.
pub(super) fn in_id(mut given: Given, is_implied: bool) -> Result<Given, String> {
    let Some(name) = BACKUP.into_iter().find(|it| given.get(it).is_some()) else {
        return Ok(given);
    };
    // There, `--revision` otherwise names a dry run.
    let is_partial = given.is_command(CommandId::RestorePrefix);
    let preview = given.optional(arg::UNCHANGED_SINCE).map(str::to_owned);
    let is_explicit = given.optional(arg::AT_REVISION).is_some();
    let point = match (
        given.optional(arg::AT),
        given
            .optional(arg::AT_REVISION)
            .or(given.optional(arg::REVISION)),
    ) {
        (Some(_), Some(_)) if !is_partial => {
            return Err("--at cannot be used with --revision".to_owned());
        }
        (Some(at), _) => Some(Point::Time(utc::parse(at)?)),
        (None, Some(revision)) if is_explicit || is_implied || !is_partial => {
            let revision = (revision.parse())
                .map_err(|_| format!("--revision {revision} is no revision"))?;
            given.set("revision", Vec::new());
            Some(Point::Revision(revision))
        }
        (None, Some(revision)) if !backup_id::is_moment(given.text(name)) => {
            eprintln!(
                "warning: here --revision means --unchanged-since, and the full backup is restored. For the data of revision {revision}, use --at-revision"
            );
            None
        }
        _ => None,
    };
    if let Some(revision) = preview {
        given = given.with_value(arg::REVISION, revision);
    }
    let Some(point) = point else { return Ok(given) };
    match given.text(name).to_owned() {
        id if is_id(&id) && backup_id::split(&id).1.is_empty() => {
            Ok(given.with(name, point.id(&id)))
        }
        _ => Err(
            "--at and --revision need the id of a full backup in the store, or none"
                .to_owned(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use crate::arguments::tests::given;

    #[test]
    fn a_moment_is_part_of_the_id() {
        let at = "--at 1970-01-01T01:00:07.5+01:00";
        for (typed, id, other) in [
            ("restore AT", "latest_t7500", None),
            ("restore --yes --revision 9", "latest_r9", None),
            (
                "restore 20261218-014000 --revision 9",
                "20261218-014000_r9",
                None,
            ),
            ("restore --prefix /a --revision 9", "latest_r9", None),
            (
                "restore latest --prefix /a --revision 9",
                "latest",
                Some(("revision", "9")),
            ),
            (
                "restore --prefix /a AT --revision 9",
                "latest_t7500",
                Some(("revision", "9")),
            ),
            ("backup get /a AT", "latest_t7500", Some(("key", "/a"))),
            (
                "backup get latest /a AT",
                "latest_t7500",
                Some(("key", "/a")),
            ),
            (
                "backups keys --revision 9 /a",
                "latest_r9",
                Some(("prefix", "/a")),
            ),
            ("backup diff AT", "latest_t7500", Some(("other", "now"))),
            (
                "backup download a.db AT",
                "latest_t7500",
                Some(("file", "a.db")),
            ),
        ] {
            let given = given(&typed.replace("AT", at));
            assert_eq!(given.get("id").or(given.get("backup")), Some(id), "{typed}");
            let (name, value) = other.unzip();
            assert_eq!(given.get(name.unwrap_or("revision")), value, "{typed}");
        }
    }
}
