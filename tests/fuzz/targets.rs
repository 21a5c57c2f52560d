//! Coverage-guided fuzzing of our own parsers. `ETCD_FUZZ_TARGET` chooses one; `make fuzz` runs all.
//! A panic, a hang or an allocation beyond libFuzzer's limit is a finding.

#![no_main]
#![expect(clippy::unwrap_used, reason = "a target fails by panicking")]

use std::io::{self, Read};
use std::sync::LazyLock;

use etcd_backup::unpacking::Unpacked;
use etcd_config::PlacementConstraints;
use etcd_keys::changes::{Batch, ChangeLog};
use etcd_keys::rewriting::{Leases, compact};
use etcd_keys::{Database, ReadFilter, Scratch, key_listing, usage};
use mesos_v1::recordio::RecordDecoder;

static TARGET: LazyLock<fn(&[u8])> =
    LazyLock::new(
        || match std::env::var("ETCD_FUZZ_TARGET").unwrap().as_str() {
            "bbolt" => bbolt,
            "wal" => wal,
            "rewrite" => rewrite,
            "segment" => segment,
            "recordio" => recordio,
            "archive" => archive,
            "constraints" => constraints,
            other => panic!("there is no target {other}"),
        },
    );

libfuzzer_sys::fuzz_target!(|data: &[u8]| TARGET(data));

fn bbolt(mut data: &[u8]) {
    let filter = ReadFilter {
        keeps_values: true,
        skips_checksum: true,
        ..ReadFilter::default()
    };
    let scratch = scratch();
    if let Ok(database) = Database::read(&mut data, &filter, &scratch) {
        key_listing::list_keys(&database, u64::MAX, &mut |_| Ok(())).unwrap();
        usage::by_prefix(&database, b"", usage::DEFAULT_DEPTH).unwrap();
    }
}

fn scratch() -> Scratch {
    Scratch {
        directory: std::env::temp_dir(),
        min_free_bytes: 0,
    }
}

/// Fuzzes the bbolt page reader and writer, which produce compacted copies and recovery points.
fn rewrite(data: &[u8]) {
    let path = std::env::temp_dir().join("fuzzed.db");
    std::fs::write(&path, data).unwrap();
    let _ = compact(
        &std::fs::File::open(path).unwrap(),
        Leases::Keep,
        &scratch(),
    );
}

/// Fuzzes the parser of continuous backup segments, treating the input as a segment that begins at
/// revision 1.
fn segment(data: &[u8]) {
    let Some(batch) = (1..=4).find_map(|last| Batch::read(data, 1, last).ok()) else {
        return;
    };
    let _ = batch.revision_at(1);
    for change in &batch.changes {
        change.leases().for_each(drop);
        change.key_changes(&ReadFilter::default()).for_each(drop);
    }
    let _ = ChangeLog::new(4, &scratch()).unwrap().add(batch);
}

fn wal(data: &[u8]) {
    let directory = std::env::temp_dir().join("fuzzed-member");
    let wal = directory.join("member/wal");
    std::fs::create_dir_all(&wal).unwrap();
    std::fs::write(wal.join("0000000000000000-0000000000000000.wal"), data).unwrap();
    let _ = etcd_admin::data_dir::inspect(&directory);
    let _ = etcd_admin::log_end(&directory);
    let _ = etcd_admin::wal::bytes_per_entry(&directory);
    let _ = etcd_admin::wal::bytes_read_at_start(&directory, 0);
}

/// Fuzzes the RecordIO decoder. The decoded records must not depend on how the stream is split into
/// chunks.
fn recordio(data: &[u8]) {
    let records = |chunk_size| {
        let (mut decoder, mut records) = (RecordDecoder::new(1000), Vec::new());
        for chunk in data.chunks(chunk_size) {
            decoder.feed(chunk);
            while let Some(record) = decoder.next_record().transpose() {
                let Ok(record) = record else { return records };
                records.push(record);
            }
        }
        records
    };
    assert_eq!(records(3), records(usize::MAX));
}

fn archive(data: &[u8]) {
    let _ = io::copy(&mut Unpacked::new(data).take(1 << 22), &mut io::sink());
}

/// Fuzzes the parser of placement constraints. A parsed constraint must survive being printed and
/// parsed again, since the scheduler stores the printed form.
fn constraints(data: &[u8]) {
    match String::from_utf8_lossy(data).parse::<PlacementConstraints>() {
        Ok(parsed) => assert_eq!(parsed.to_string().parse().ok(), Some(parsed)),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}
