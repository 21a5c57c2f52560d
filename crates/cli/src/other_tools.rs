//! Advice for users who come from other etcd tools: about the backup files of these tools, and
//! about their command names.

use std::path::Path;

use crate::failure::Failure;

/// Files that cannot be imported as a snapshot. Each entry has a substring of the file name, and
/// the advice to print.
const NON_SNAPSHOT_FILES: [(&str, &str); 2] = [
    (
        "Incr-",
        "it has only changes since a full backup. Join them with `etcdbrctl compact`, and import the full \
         backup that this makes",
    ),
    (
        ".zlib",
        "it is packed with zlib. Unpack it first: python3 -c 'import sys, zlib; \
         sys.stdout.buffer.write(zlib.decompress(sys.stdin.buffer.read()))' <FILE >etcd.db",
    ),
];

const DATA_DIRECTORY_ADVICE: &str = "it is from a data directory, whose WAL may have newer writes than its database. \
                              Start an etcd on a copy of it: `etcd --data-dir=COPY --force-new-cluster`. Then \
                              import what `etcdctl snapshot save` gives";

/// Returns why `path` cannot be imported if it is a directory, or a database file inside an etcd
/// data directory that also has a WAL.
fn location_error(path: &Path, is_plain_copy: bool) -> Option<&'static str> {
    let path = path.canonicalize().ok()?;
    let is_member_database = is_plain_copy && path.ends_with("snap/db");
    let member = path.ancestors().nth(2);
    let has_wal = is_member_database && member.is_some_and(|it| it.join("wal").is_dir());
    if has_wal || ["member", "wal"].iter().any(|it| path.join(it).is_dir()) {
        return Some(DATA_DIRECTORY_ADVICE);
    }
    path.is_dir().then_some(
        "it is a directory. Name one snapshot in it. If it has files `Incr-...`, join them first with \
         `etcdbrctl compact`",
    )
}

/// Checks by its name and location whether a file can be imported. Returns a warning if the file
/// may lack the newest writes. `is_plain_copy` means that the file is a copy of `member/snap/db`.
///
/// # Errors
///
/// If the file is not a snapshot. The message says what to do instead.
pub(crate) fn validate_import_file(
    path: &str,
    is_plain_copy: bool,
) -> Result<Option<&'static str>, Failure> {
    let name = Path::new(path).file_name().unwrap_or_default();
    let name = name.to_string_lossy();
    let mut entries = NON_SNAPSHOT_FILES.iter();
    let name_error = entries.find(|(part, _)| name.contains(part)).map(|it| it.1);
    if let Some(why) =
        name_error.or_else(|| location_error(Path::new(path), is_plain_copy))
    {
        return Err(Failure::Usage(format!("cannot import {path}: {why}")));
    }
    Ok(match name.starts_with("Full-") {
        true => Some(
            "newer changes may be in files `Incr-...` beside it. `etcdbrctl compact` joins them",
        ),
        false => is_plain_copy.then_some(
            "the newest writes may be only in etcd's WAL (member/wal), and not in this copy",
        ),
    })
}

/// Command names of other tools, each with advice on the equivalent in this CLI.
const COMMAND_ADVICE: [(&str, &str); 9] = [
    (
        "ui",
        "For the web UI, open the scheduler's URL in a browser. On DC/OS, that is /service/NAME/.",
    ),
    (
        "upgrade",
        "To upgrade, run `update start` with --package-version, or with the options of another etcd.",
    ),
    (
        "rollback",
        "To undo the last change of options, run `update cancel`.",
    ),
    ("scale", "To scale, run `update start --set node.count=5`."),
    (
        "compact",
        "The scheduler compacts history by itself. To compact all of it now, run `defragment --free-space`.",
    ),
    ("defrag", "To defragment, run `defragment`."),
    (
        "alarm",
        "`status` shows alarms, and `defragment --free-space` clears NOSPACE.",
    ),
    ("install", "To install, run `dcos package install etcd`."),
    (
        "get",
        "For pods, run `status` or `pod list`. For keys and values, use `etcdctl`.",
    ),
];

/// Subcommand names of other tools that users type after `member` or `pod`, each with advice on the
/// equivalent in this CLI.
const MEMBER_COMMAND_ADVICE: [(&str, &str); 3] = [
    (
        "remove",
        "Run `pod replace POD`, or for fewer members `update start`.",
    ),
    (
        "add",
        "To add members, run `update start --set node.count=5`.",
    ),
    ("promote", "The scheduler promotes learners by itself."),
];

/// Returns advice on this CLI's equivalent if `word` is a command name of another tool.
/// `preceding_words` are the arguments that precede `word`.
pub(crate) fn advice_for(
    preceding_words: &[impl AsRef<str>],
    word: &str,
) -> Option<&'static str> {
    let member_groups = ["member", "members", "pod", "pods"];
    let advice_table: &[_] = match preceding_words.last() {
        Some(last) if member_groups.contains(&last.as_ref()) => &MEMBER_COMMAND_ADVICE,
        _ => &COMMAND_ADVICE,
    };
    advice_table
        .iter()
        .find(|(name, _)| *name == word)
        .map(|(_, advice)| *advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_of_other_tools() {
        let check = |before: &[&str], word: &str, expected: Option<&str>| {
            let found = advice_for(before, word);
            assert_eq!(found, expected, "{word}");
        };
        check(
            &["member"],
            "promote",
            Some("The scheduler promotes learners by itself."),
        );
        check(&["backup"], "remove", None);
        check(&["-v"], "defrag", Some("To defragment, run `defragment`."));
    }

    #[test]
    fn files_of_other_tools() {
        #[track_caller]
        fn check(name: &str, is_plain_copy: bool, expected: &str) {
            let found = match validate_import_file(name, is_plain_copy) {
                Ok(warning) => warning.unwrap_or_default().to_owned(),
                Err(why) => why.to_string(),
            };
            assert!(found.contains(expected), "{name}: {found}");
            assert_eq!(found.is_empty(), expected.is_empty(), "{name}: {found}");
        }
        check(
            "v2/Full-00000000-00000100-1790000000",
            false,
            "newer changes",
        );
        check("v2/Full-00000000-00000100-1790000000.gz", false, "Incr-");
        check("Full-00000000-00000100-1790000000.zlib", false, "Unpack it");
        check(
            "v2/Incr-00000101-00000150-1790000101",
            false,
            "only changes",
        );
        check("db", true, "member/wal");
        check("etcd.db", false, "");
        let data = tempfile::tempdir().unwrap();
        std::fs::create_dir(data.path().join("member")).unwrap();
        let name = data.path().to_str().unwrap();
        check(name, false, "--force-new-cluster");
        let (snap, database) = (
            format!("{name}/member/snap"),
            format!("{name}/member/snap/db"),
        );
        std::fs::create_dir(&snap).unwrap();
        std::fs::write(&database, "").unwrap();
        check(&snap, false, "it is a directory");
        assert!(validate_import_file(&database, true).is_ok());
        std::fs::create_dir(data.path().join("member/wal")).unwrap();
        check(&database, true, "cannot import");
    }
}
