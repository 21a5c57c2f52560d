//! Reads etcd's write-ahead log without etcd and without changing it.
//!
//! The log's first records name its cluster and member. So its owner is known from the
//! disk alone, while etcd is stopped.
//!
//! The format (etcd's `wal`, `walpb` and `raftpb` packages; the same from 3.0 on): files
//! are named `<sequence>-<first index>.wal`, both as 16 hexadecimal digits. A file is a
//! sequence of frames. Each frame begins with eight bytes, little endian. Their low 56
//! bits are the record's length. If the highest bit is set, bits 56 to 58 are the number
//! of padding bytes after the record. Then comes the record. A length of zero means the
//! unused, zeroed rest of the file. A record is a Protobuf message: type (1), CRC-32C of
//! all data so far (2), data (3). Every file begins with a record that has the CRC from
//! the file before, then the metadata: member id (1) and cluster id (2).

use std::path::{Path, PathBuf};

use crc_fast::{CrcAlgorithm, Digest};

use crate::EtcdError;
use crate::data_dir::wal_files;
use records::{Next, RECORD_ENTRY, RECORD_METADATA, RECORD_SNAPSHOT, Records};

pub(crate) mod records;

/// The checksum of a log (CRC-32C), continued from this value.
pub(crate) fn checksum_from(value: u32) -> Digest {
    Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!value))
}

/// The owner of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalIdentity {
    /// The cluster.
    pub cluster_id: u64,
    /// The member.
    pub member_id: u64,
}

/// Why a log file cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalDamage {
    /// The file.
    pub file: PathBuf,
    /// The problem.
    pub problem: String,
}

/// The parts of a log file's name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WalFileName {
    /// The number of the file.
    pub sequence: u64,
    /// The index of its first entry.
    pub first_index: u64,
}

impl WalFileName {
    /// Parses a file name. `None` if it is not the name of a log file.
    pub fn parse(name: &str) -> Option<Self> {
        let (sequence, first_index) = name.strip_suffix(".wal")?.split_once('-')?;
        Some(WalFileName {
            sequence: sixteen_hex_digits(sequence)?,
            first_index: sixteen_hex_digits(first_index)?,
        })
    }
}

fn sixteen_hex_digits(text: &str) -> Option<u64> {
    let all_hex = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    all_hex
        .then(|| u64::from_str_radix(text, 16).ok())
        .flatten()
}

/// How many records to read. The metadata is the second record of every file. A later
/// version may put something before it.
const HEAD_RECORDS: usize = 4;

/// Reads the owner of a log file from its first records.
pub(crate) fn identity_of_file(
    path: &Path,
) -> Result<Result<WalIdentity, WalDamage>, EtcdError> {
    let damage = |problem: &str| {
        Ok(Err(WalDamage {
            file: path.to_owned(),
            problem: problem.to_owned(),
        }))
    };
    let mut records = Records::open(path, false).map_err(EtcdError::unreadable(path))?;
    for _ in 0..HEAD_RECORDS {
        match records.next().map_err(EtcdError::unreadable(path))? {
            Next::Record { kind, numbers, .. } if kind == RECORD_METADATA => {
                let [_, member_id, cluster_id, _] = numbers;
                if member_id == 0 || cluster_id == 0 {
                    return damage("its metadata names no cluster and member");
                }
                return Ok(Ok(WalIdentity {
                    cluster_id,
                    member_id,
                }));
            }
            Next::Record { .. } => {}
            Next::End => return damage("ends before its metadata record"),
            Next::Damaged(problem) => return damage(&problem),
        }
    }
    damage("its first records contain no metadata")
}

/// How large entries of the log are on average: in the last two files that are full, or in the
/// one with larger entries. `None` if no file is full.
///
/// # Errors
///
/// [`EtcdError::DataDirUnreadable`] if the directory cannot be read.
pub fn bytes_per_entry(data_dir: &Path) -> Result<Option<u64>, EtcdError> {
    let files = wal_files(data_dir)?;
    let sizes = files.windows(2).rev().take(2).filter_map(|pair| {
        let [full, next] = pair else { return None };
        let entries = next.name.first_index.checked_sub(full.name.first_index)?;
        let length = std::fs::metadata(&full.path).ok()?.len();
        length.checked_div(entries)
    });
    Ok(sizes.max())
}

/// About how many bytes the log has ever had, with the files that etcd has deleted. 0 if the
/// directory cannot be read.
pub fn bytes_ever_written(data_dir: &Path) -> u64 {
    /// etcd begins another file after so many bytes.
    const FILE: u64 = 64_000_000;
    let files = wal_files(data_dir).unwrap_or_default();
    files.last().map_or(0, |newest| newest.name.sequence * FILE)
}

/// The size of the entries since the last snapshot, which etcd reads into memory when it starts.
/// `None` if they have at most `harmless` bytes. Usually the sizes of the files show that.
///
/// # Errors
///
/// [`EtcdError::DataDirUnreadable`] if a file cannot be read.
pub fn bytes_read_at_start(
    data_dir: &Path,
    harmless: u64,
) -> Result<Option<u64>, EtcdError> {
    let files = wal_files(data_dir)?;
    let lengths = files.iter().filter_map(|it| it.path.metadata().ok());
    if lengths.map(|it| it.len()).sum::<u64>() <= harmless {
        return Ok(None);
    }
    let (mut snapshot, mut bytes) = (0, 0);
    for (age, file) in files.iter().rev().enumerate() {
        let unreadable = || EtcdError::unreadable(&file.path);
        let mut records = Records::open(&file.path, age == 0).map_err(unreadable())?;
        let (mut entries, mut begin) = (Vec::new(), 0);
        while let Next::Record { kind, numbers, .. } =
            records.next().map_err(unreadable())?
        {
            match (kind, numbers) {
                (RECORD_ENTRY, [.., index]) => {
                    entries.push((index, records.offset - begin))
                }
                (RECORD_SNAPSHOT, [_, index, ..]) => snapshot = index.max(snapshot),
                _ => {}
            }
            begin = records.offset;
        }
        let newer = entries.iter().filter(|(index, _)| *index > snapshot);
        bytes += newer.map(|(_, size)| size).sum::<u64>();
        if file.name.first_index <= snapshot {
            break;
        }
    }
    Ok((bytes > harmless).then_some(bytes))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::fs;

    use super::*;
    use crate::wal_end::committing::put_varint;

    /// The first 104 bytes of a log that etcd 3.5.30 wrote (3.4.23 wrote the
    /// same), as member c88e42e261df2946 of cluster bf4b7445b1c6215d.
    const REAL_HEAD: &str = "\
        040000000000008408041000000000002000000000000000080110ced6edcd01\
        1a1608c6d2fc8ea6dc90c7c80110ddc2988edb88dda5bf010e00000000000082\
        080510d0dab7b4091a040800100000006e000000000000820802108faab1a509\
        1a64080110011801";

    pub(crate) const REAL_IDENTITY: WalIdentity = WalIdentity {
        cluster_id: 0xbf4b_7445_b1c6_215d,
        member_id: 0xc88e_42e2_61df_2946,
    };

    pub(crate) fn real_head() -> Vec<u8> {
        REAL_HEAD
            .as_bytes()
            .chunks(2)
            .map(|pair| {
                u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap()
            })
            .collect()
    }

    /// The start of a log, as etcd writes it for this owner.
    pub(crate) fn head_of(identity: WalIdentity) -> Vec<u8> {
        let mut metadata = vec![0x08];
        put_varint(&mut metadata, identity.member_id);
        metadata.push(0x10);
        put_varint(&mut metadata, identity.cluster_id);
        let mut crc = checksum_from(0);
        crc.update(&metadata);
        let mut record = vec![0x08, RECORD_METADATA as u8, 0x10];
        put_varint(&mut record, crc.finalize());
        record.extend([0x1a, metadata.len() as u8]);
        record.extend(metadata);
        let mut head = real_head()[..16].to_vec();
        head.extend((record.len() as u64).to_le_bytes());
        head.extend(record);
        head
    }

    fn read(bytes: &[u8]) -> Result<WalIdentity, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory
            .path()
            .join("0000000000000000-0000000000000000.wal");
        fs::write(&path, bytes).unwrap();
        identity_of_file(&path)
            .unwrap()
            .map_err(|damage| damage.problem)
    }

    #[test]
    fn a_real_head_names_its_owner() {
        assert_eq!(read(&real_head()), Ok(REAL_IDENTITY));
        assert_eq!(read(&head_of(REAL_IDENTITY)), Ok(REAL_IDENTITY));
    }

    #[test]
    fn zeroed_space_and_cut_files_prove_nothing() {
        assert_eq!(read(&[]).unwrap_err(), "ends before its metadata record");
        assert_eq!(
            read(&[0; 4096]).unwrap_err(),
            "ends before its metadata record"
        );
        // The metadata record ends at byte 56. If anything before it is missing, that is
        // an error.
        for length in 0..56 {
            assert!(read(&real_head()[..length]).is_err(), "{length}");
        }
        assert_eq!(read(&real_head()[..56]), Ok(REAL_IDENTITY));
    }

    #[test]
    fn no_flipped_bit_yields_another_owner() {
        // Bytes 0 to 55 are the two records that are read.
        for position in 0..56 * 8 {
            let mut bytes = real_head();
            bytes[position / 8] ^= 1 << (position % 8);
            if let Ok(identity) = read(&bytes) {
                assert_eq!(identity, REAL_IDENTITY, "bit {position}");
            }
        }
    }

    #[test]
    fn a_huge_length_is_damage_not_memory() {
        let mut bytes = real_head();
        bytes[6] = 0xff;
        assert_eq!(read(&bytes).unwrap_err(), "ends in the middle of a record");
    }

    #[test]
    fn file_names() {
        #[track_caller]
        fn check(name: &str, expected: Option<(u64, u64)>) {
            let read = WalFileName::parse(name);
            assert_eq!(
                read.map(|n| (n.sequence, n.first_index)),
                expected,
                "{name}"
            );
        }
        check("0000000000000000-0000000000000000.wal", Some((0, 0)));
        check(
            "000000000000000a-00000000000f4240.wal",
            Some((10, 1_000_000)),
        );
        check("0.tmp", None);
        check("0000000000000000-0000000000000000.wal.broken", None);
        check("0-0.wal", None);
        check("+000000000000000-0000000000000000.wal", None);
    }
}
