//! Advances the raft index of a data directory that `etcdutl snapshot restore` has just written.
//!
//! An auth token ends with the raft index at which it was issued, and etcd waits until it has applied
//! that index before it looks the token up. A restored cluster counts from 1, so a client with an old
//! token would hang. Above the old index, the token is rejected at once and the client logs in again.
//!
//! The result is what a follower has after it received a raft snapshot with that index.

use std::fs::{self, File};
use std::io::{self, Write};

use std::path::Path;

use crc_fast::{CrcAlgorithm, checksum};
use etcd_keys::pages::{APPLIED_INDEX_KEY, Pages};
use etcd_keys::positioned::FileExt;
use prost::Message;

use super::committing::{frame, numbers};
use super::read_records;
use crate::wal::records::{RECORD_SNAPSHOT, RECORD_STATE, Records};

/// How many bytes of bbolt's root page are searched for the applied index. The page is shorter than
/// this, even with the small buckets that are stored inline.
const MAX_SEARCH_BYTES: usize = 64 << 10;

#[derive(Message)]
struct SnapshotFile {
    #[prost(uint64, tag = 1)]
    crc: u64,
    #[prost(message, required, tag = 2)]
    snapshot: RaftSnapshot,
}

#[derive(Message)]
struct RaftSnapshot {
    #[prost(bytes, tag = 1)]
    data: Vec<u8>,
    #[prost(message, required, tag = 2)]
    metadata: Metadata,
}

#[derive(Message)]
struct Metadata {
    #[prost(bytes, tag = 1)]
    conf_state: Vec<u8>,
    #[prost(uint64, tag = 2)]
    index: u64,
    #[prost(uint64, tag = 3)]
    term: u64,
}

#[derive(Message)]
struct WalSnapshot {
    #[prost(uint64, tag = 1)]
    index: u64,
    #[prost(uint64, tag = 2)]
    term: u64,
    #[prost(bytes, tag = 3)]
    conf_state: Vec<u8>,
}

/// Rewrites a freshly restored data directory so that its Raft log begins at `index`. All initial
/// members of the cluster must get the same index.
///
/// # Errors
///
/// If the directory is not as `etcdutl` leaves it. After an error, the directory must not be used.
pub fn advance_raft_index(data_dir: &Path, index: u64) -> io::Result<()> {
    let wal = data_dir.join("member/wal/0000000000000000-0000000000000000.wal");
    let mut records = Records::open(&wal, true)?;
    let state = read_records(&mut records)?.state;
    let state = state.ok_or_else(|| io::Error::other("the WAL has no hard state"))?;
    let term = state.term;
    let path =
        |index: u64| data_dir.join(format!("member/snap/{term:016x}-{index:016x}.snap"));

    let mut snapshot = SnapshotFile::decode(&*fs::read(path(state.commit))?)?.snapshot;
    snapshot.metadata.index = index;
    let conf_state = snapshot.metadata.conf_state.clone();
    let crc = checksum(CrcAlgorithm::Crc32Iscsi, &snapshot.encode_to_vec());
    let mut file = File::create_new(path(index))?;
    file.write_all(&SnapshotFile { crc, snapshot }.encode_to_vec())?;
    file.sync_all()?;
    File::open(data_dir.join("member/snap"))?.sync_all()?;

    let marker = WalSnapshot {
        index,
        term,
        conf_state,
    }
    .encode_to_vec();
    let frames = [
        frame(RECORD_SNAPSHOT, &marker, &mut records.crc),
        frame(
            RECORD_STATE,
            &numbers(&[term, state.vote, index]),
            &mut records.crc,
        ),
    ];
    overwrite(&wal, records.offset, &frames.concat())?;

    let database = data_dir.join("member/snap/db");
    overwrite(
        &database,
        applied_index_offset(&database)?,
        &index.to_be_bytes(),
    )
}

/// Returns the file offset at which the database stores its applied Raft index.
fn applied_index_offset(database: &Path) -> io::Result<u64> {
    let file = File::open(database)?;
    let contents = Pages::read(&file)?.finish().map_err(io::Error::other)?;
    let mut page = vec![0; MAX_SEARCH_BYTES];
    let length = file.read_at(&mut page, contents.applied_page_offset)?;
    let entry = [APPLIED_INDEX_KEY, &contents.applied_index.to_be_bytes()].concat();
    let found = page[..length]
        .windows(entry.len())
        .position(|it| it == entry);
    match found {
        Some(position) if contents.applied_index > 0 => Ok(
            contents.applied_page_offset + (position + APPLIED_INDEX_KEY.len()) as u64
        ),
        _ => Err(io::Error::other("the database has no applied index")),
    }
}

fn overwrite(path: &Path, offset: u64, data: &[u8]) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    file.write_all_at(data, offset)?;
    file.sync_all()
}
