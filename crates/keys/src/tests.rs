//! Tests with synthetic databases that etcd cannot be made to write on demand. `etcd/tests` covers
//! the databases of real servers.

use prost::Message;
use sha2::{Digest, Sha256};

use crate::pages::sample::{PAGE, with_leaves};
use crate::reading::StoredKey;
use crate::report::{KeyLine, PrefixOrder};
use crate::restoring::Restore;
use crate::{Database, KeysError, ReadFilter, Scratch, key_listing, text, usage};

/// Builds a database file with one leaf page for each put. Each put is a key and the length of its
/// value; length 0 deletes the key.
fn database_file(history: &[(&str, usize)]) -> Vec<u8> {
    let pairs = (2_i64..).zip(history).map(|(revision, (key, length))| {
        let mark: &[u8] = if *length == 0 { b"t" } else { b"" };
        let stored = StoredKey {
            key: text::unescape(key),
            mod_revision: revision,
            version: (*length > 0).into(),
            value: vec![b'v'; *length],
            ..StoredKey::default()
        };
        let name = [&revision.to_be_bytes()[..], b"_", &[0; 8], mark].concat();
        (name, stored.encode_to_vec())
    });
    with_leaves(&pairs.collect::<Vec<_>>())
}

fn read_with(
    mut file: &[u8],
    prefix: &str,
    min_free_bytes: u64,
) -> Result<Database, KeysError> {
    let filter = ReadFilter {
        prefix: prefix.into(),
        keeps_values: true,
        ..ReadFilter::default()
    };
    let directory = std::env::temp_dir();
    Database::read(
        &mut file,
        &filter,
        &Scratch {
            directory,
            min_free_bytes,
        },
    )
}

fn key_names(file: &[u8]) -> Result<String, String> {
    let database = read_with(file, "", 0).map_err(|why| why.to_string())?;
    let mut names = Vec::new();
    let mut on_line = |line| {
        if let KeyLine::Key(it) = line {
            names.push(it.key);
        }
        Ok(())
    };
    key_listing::list_keys(&database, u64::MAX, &mut on_line).unwrap();
    Ok(names.join(" "))
}

#[test]
fn damage_is_named_with_its_place() {
    let intact = database_file(&[("b", 9), ("a", 9)]);
    assert_eq!(key_names(&intact).unwrap(), "a b");
    let second_leaf_offset = 5 * PAGE;
    for (at, what) in [
        (0, "is missing"),
        (29, "has an entry that does not fit into it"),
        (39, "has a damaged key"),
        (49, "has a damaged key"),
    ] {
        let mut damaged = intact.clone();
        damaged[second_leaf_offset + at] ^= 0x7f;
        assert_eq!(
            key_names(&damaged).unwrap_err(),
            format!("page 5 of its database, at byte 20480, {what}")
        );
    }
    assert!(
        key_names(&intact[..second_leaf_offset])
            .unwrap_err()
            .starts_with("page 5")
    );
    let mut snapshot = [&intact[..], &Sha256::digest(&intact)].concat();
    assert_eq!(key_names(&snapshot).unwrap(), "a b");
    snapshot[second_leaf_offset + 60] ^= 1;
    assert!(key_names(&snapshot).unwrap_err().contains("checksum"));
}

#[test]
fn no_changed_byte_of_a_snapshot_goes_unnoticed() {
    let whole = database_file(&[("a", 5000), ("b", 9), ("a", 0)]);
    let mut snapshot = [&whole[..], &Sha256::digest(&whole)].concat();
    for at in (0..snapshot.len()).filter(|at| at % PAGE < 100) {
        for bits in [1, 0x80, 0xff] {
            snapshot[at] ^= bits;
            assert!(key_names(&snapshot).is_err(), "{at} {bits}");
            snapshot[at] ^= bits;
        }
    }
}

#[test]
fn a_free_page_and_a_value_that_looks_like_a_page_hide_nothing() {
    let mut file = database_file(&[("free", 9), ("long", 3 * PAGE), ("short", 9)]);
    // Free the first leaf by removing it from its branch, and make its header claim the following
    // pages as overflow.
    file[3 * PAGE + 10] = 2;
    file.copy_within(3 * PAGE + 32..3 * PAGE + 64, 3 * PAGE + 16);
    file[4 * PAGE + 12] = 3;
    file.copy_within(4 * PAGE..5 * PAGE, 6 * PAGE);
    file[6 * PAGE] = 6;
    assert_eq!(key_names(&file).unwrap(), "long short");
}

#[test]
fn temporary_files_leave_room() {
    let why = read_with(&database_file(&[("a", 300_000)]), "", u64::MAX)
        .err()
        .unwrap();
    assert!(why.to_string().contains("MB are free"), "{why}");
}

#[test]
fn usage_by_prefix() {
    let file = database_file(&[
        ("/a/1", 1000),
        ("/a/m/x/1", 9000),
        ("/a/z", 2000),
        ("/gone/1", 5000),
        ("/gone/1", 0),
        ("/a/m/x/1", 1000),
        ("plain", 1000),
    ]);
    for (prefix, depth, expected) in [
        ("", 1, "/a/ 3 4+9, /gone/ 0 0+5, plain 1 1+0"),
        ("", 2, "/a/m/ 1 1+9, /gone/ 0 0+5, /a/ 2 3+0, plain 1 1+0"),
        ("/a/", 2, "/a/m/x/ 1 1+9, /a/z 1 2+0, /a/1 1 1+0"),
        ("/none", 2, ""),
    ] {
        let database = read_with(&file, prefix, 0).unwrap();
        let usage = usage::by_prefix(&database, prefix.as_bytes(), depth).unwrap();
        let rows = usage.prefixes.iter().map(|it| {
            let (now, old) = (it.bytes / 1000, it.old_bytes / 1000);
            format!("{} {} {now}+{old}", it.prefix, it.keys)
        });
        assert_eq!(rows.collect::<Vec<_>>().join(", "), expected);
    }
}

#[test]
fn many_runs_are_merged_and_small_prefixes_summed_up() {
    let keys: Vec<_> = (0..200).map(|it| format!("{:02}", it * 37 % 100)).collect();
    let file = database_file(&keys.iter().map(|it| (&it[..], 9)).collect::<Vec<_>>());
    let sorted: Vec<_> = (0..100).map(|it| format!("{it:02}")).collect();
    assert_eq!(key_names(&file).unwrap(), sorted.join(" "));
    let usage = usage::by_prefix(&read_with(&file, "", 0).unwrap(), b"", 1).unwrap();
    let others = usage.others.unwrap();
    assert_eq!(
        (usage.prefixes.len(), others.keys, usage.total.keys),
        (usage::MAX_LISTED_PREFIXES, 50, 100)
    );
    assert!((0.49..=0.5).contains(&others.share), "{others:?}");
}

#[test]
fn text_loses_nothing() {
    for (bytes, written) in [
        ("/grün \\n".as_bytes(), r"/grün \n"),
        (b"\x1b[2J\n\xff\xc2\x9b", r"\x1b[2J\x0a\xff\xc2\x9b"),
        (b"\\x41\\\0", r"\x5cx41\\x00"),
    ] {
        assert_eq!(text::escape_bytes(bytes), written);
        assert_eq!(text::unescape(written), bytes);
    }
}

#[test]
fn usage_groups_keys_with_other_separators() {
    let file = database_file(&[
        ("session:1-1", 900),
        ("session:2-1", 900),
        ("job17", 500),
        ("job18", 500),
        ("a.json", 9),
    ]);
    let usage = usage::by_prefix(&read_with(&file, "", 0).unwrap(), b"", 2).unwrap();
    let rows: Vec<_> = usage
        .prefixes
        .iter()
        .map(|it| (&*it.prefix, it.keys))
        .collect();
    assert_eq!(rows, [("session:", 2), ("job", 2), ("a.json", 1)]);
}

#[test]
fn the_empty_record_of_a_bumped_revision_is_no_key_and_no_damage() {
    let name = [&1_000_000_007_i64.to_be_bytes()[..], b"_", &[0; 8]].concat();
    let file = with_leaves(&[(name, Vec::new())]);
    assert_eq!(key_names(&file).unwrap(), "");
    assert_eq!(read_with(&file, "", 0).unwrap().revision, 1_000_000_007);
}

#[test]
fn a_prefix_that_matches_nothing_is_found() {
    let order = PrefixOrder {
        prefix: "/a/".into(),
        more_prefixes: vec!["/b/".into(), "/c/*".into()],
        revision: 9,
        ..PrefixOrder::default()
    };
    let scratch = Scratch {
        directory: std::env::temp_dir(),
        min_free_bytes: 0,
    };
    let read = |history| {
        Database::read(
            &mut &database_file(history)[..],
            &order.read_filter(false),
            &scratch,
        )
        .unwrap()
    };
    let (backup, cluster) = (
        read(&[("/a/1", 9), ("/b/1", 9), ("/c/1", 9)]),
        read(&[("/d/1", 9)]),
    );
    let restore = Restore {
        order: &order,
        backup: &backup,
        cluster: &cluster,
        deletions: None,
    };
    assert_eq!(restore.unmatched_prefix().unwrap().unwrap(), "/c/*");
    assert_eq!(
        restore.preview().unwrap().0.listed[0].keys,
        ["/a/1", "/b/1"]
    );
}

#[test]
fn digests_differ_only_where_the_keys_at_that_revision_do() {
    let digest = |history: &[_]| {
        read_with(&database_file(history), "", 0)
            .unwrap()
            .digest(3)
            .unwrap()
    };
    let expected = digest(&[("a", 1), ("b", 2)]);
    assert_eq!(digest(&[("a", 1), ("b", 2), ("a", 0), ("c", 1)]), expected);
    assert_ne!(digest(&[("a", 1), ("b", 3)]), expected);
    assert_ne!(digest(&[("a", 1), ("c", 2)]), expected);
    assert_eq!(digest(&[("a", 1)]), None);
}
