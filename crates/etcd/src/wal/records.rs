//! The records of a log file, in pieces: memory does not depend on their size.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use crc_fast::Digest;

use super::checksum_from;

pub(crate) const RECORD_METADATA: u64 = 1;
pub(crate) const RECORD_ENTRY: u64 = 2;
pub(crate) const RECORD_STATE: u64 = 3;
pub(crate) const RECORD_CRC: u64 = 4;
pub(crate) const RECORD_SNAPSHOT: u64 = 5;

/// How many bytes are read at a time.
const PIECE: usize = 64 * 1024;

/// Enough of a record for its own fields and the first numbers of its data: six fields of
/// at most eleven bytes.
const HEAD: usize = 96;

/// Disks write sectors of this size completely or not at all.
pub(crate) const SECTOR: u64 = 512;

/// Reads a log file record by record.
pub(crate) struct Records<R> {
    reader: R,
    /// The position of the next record.
    pub(crate) offset: u64,
    length: u64,
    is_newest: bool,
    pub(crate) crc: Digest,
    piece: Vec<u8>,
}

/// What comes next in a log file.
pub(crate) enum Next {
    Record {
        kind: u64,
        /// The numbers at the start of the data, by field. Field 0 is never used.
        numbers: [u64; 4],
        /// Whether it is an entry that a client has sent through the v2 API.
        is_v2: bool,
    },
    End,
    Damaged(String),
}

impl Records<BufReader<File>> {
    /// Opens a log file. `is_newest`: whether it may end anywhere, as after a crash.
    pub(crate) fn open(path: &Path, is_newest: bool) -> io::Result<Self> {
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        let reader = BufReader::with_capacity(PIECE, file);
        Ok(Records::new(reader, length, is_newest))
    }
}

impl<R: Read> Records<R> {
    pub(crate) fn new(reader: R, length: u64, is_newest: bool) -> Self {
        Records {
            reader,
            offset: 0,
            length,
            is_newest,
            crc: checksum_from(0),
            piece: vec![0; PIECE],
        }
    }

    /// Reads the next record.
    pub(crate) fn next(&mut self) -> io::Result<Next> {
        let mut length_field = [0_u8; 8];
        let left = self.length - self.offset;
        if left == 0 {
            return Ok(Next::End);
        }
        if left < 8 {
            return Ok(self.torn_or("ends in the middle of a record"));
        }
        self.reader.read_exact(&mut length_field)?;
        let length_field = u64::from_le_bytes(length_field);
        if length_field == 0 {
            return Ok(Next::End);
        }
        let record = length_field & 0x00ff_ffff_ffff_ffff;
        let padding = if length_field >> 63 == 1 {
            (length_field >> 56) & 0x7
        } else {
            0
        };
        if record > (left - 8).saturating_sub(padding) {
            return Ok(self.torn_or("ends in the middle of a record"));
        }
        self.read_body(record, padding)
    }

    /// Reads a record. The file must be long enough for it.
    fn read_body(&mut self, record: u64, padding: u64) -> io::Result<Next> {
        let mut sectors = Sectors::from(self.offset + 8);
        let mut head = [0_u8; HEAD];
        let head = &mut head[..usize::try_from(record).map_or(HEAD, |all| all.min(HEAD))];
        self.reader.read_exact(head)?;
        sectors.feed(head);
        let parsed = RecordHead::parse(head, record);
        let mut crc = self.crc;
        if let Some(parsed) = &parsed {
            crc.update(&head[parsed.data_at..]);
        }
        let mut unread = record - head.len() as u64;
        while unread > 0 {
            let size = usize::try_from(unread).map_or(PIECE, |all| all.min(PIECE));
            let piece = &mut self.piece[..size];
            self.reader.read_exact(piece)?;
            sectors.feed(piece);
            crc.update(piece);
            unread -= size as u64;
        }
        let mut pad = [0_u8; 8];
        let pad = &mut pad[..usize::try_from(padding).unwrap_or(0)];
        self.reader.read_exact(pad)?;
        sectors.feed(pad);
        let torn = self.is_newest && sectors.found_zeroed();
        let wrong = |problem: &str| {
            if torn {
                Next::End
            } else {
                Next::Damaged(problem.to_owned())
            }
        };
        let Some(parsed) = parsed else {
            return Ok(wrong("a record is not a protobuf message"));
        };
        if parsed.kind == RECORD_CRC {
            // The first checksum record of a file continues from the file before, which
            // was not read.
            if self.offset != 0 && self.crc.finalize() != u64::from(parsed.crc) {
                let problem = "its checksums do not follow one another".to_owned();
                return Ok(Next::Damaged(problem));
            }
            crc = checksum_from(parsed.crc);
        } else if crc.finalize() != u64::from(parsed.crc) {
            return Ok(wrong("a record's checksum does not match its data"));
        }
        self.crc = crc;
        self.offset += 8 + record + padding;
        Ok(Next::Record {
            kind: parsed.kind,
            numbers: leading_numbers(&head[parsed.data_at..]),
            is_v2: parsed.kind == RECORD_ENTRY
                && is_of_v2_client(&head[parsed.data_at..]),
        })
    }

    /// After a crash the newest file may end anywhere. Older files are complete.
    fn torn_or(&self, problem: &str) -> Next {
        if self.is_newest {
            Next::End
        } else {
            Next::Damaged(problem.to_owned())
        }
    }
}

/// A record's own fields. etcd writes them in order, with the data last.
struct RecordHead {
    kind: u64,
    crc: u32,
    /// The start of the data, which ends with the record.
    data_at: usize,
}

impl RecordHead {
    fn parse(head: &[u8], record: u64) -> Option<Self> {
        let mut parsed = RecordHead {
            kind: 0,
            crc: 0,
            data_at: head.len(),
        };
        let mut fields = Fields { rest: head };
        while !fields.rest.is_empty() {
            match fields.varint()? {
                0x08 => parsed.kind = fields.varint()?,
                0x10 => parsed.crc = u32::try_from(fields.varint()?).ok()?,
                0x1a => {
                    let data = fields.varint()?;
                    parsed.data_at = head.len() - fields.rest.len();
                    let end = (parsed.data_at as u64).checked_add(data)?;
                    return (end == record).then_some(parsed);
                }
                _ => return None,
            }
        }
        Some(parsed)
    }
}

/// The numbers at the start of a message. The rest may be missing.
fn leading_numbers(data: &[u8]) -> [u64; 4] {
    let mut numbers = [0; 4];
    let mut fields = Fields { rest: data };
    while let Some(Some((field, Value::Number(number)))) = fields.next() {
        let Some(place) = usize::try_from(field)
            .ok()
            .and_then(|field| numbers.get_mut(field))
        else {
            break;
        };
        *place = number;
    }
    numbers
}

fn is_of_v2_client(entry: &[u8]) -> bool {
    let request = v2_request(entry);
    // etcd 3.5 itself writes its members and its version in this way.
    request.is_some_and(|(method, path)| method != b"PUT" || !path.starts_with(b"/0/"))
}

/// Method and path of a request of the v2 API, whose end may be missing. A request of the v3 API has
/// no word in its second field.
fn v2_request(entry: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut fields = Fields { rest: entry };
    loop {
        match (fields.varint()?, fields.varint()?) {
            // The type 0 is a request, and 1 a change of members.
            (0x08, 0) | (0x10 | 0x18, _) => {}
            (0x22, _length) => break,
            _ => return None,
        }
    }
    let Some((1, Value::Number(_))) = fields.next()? else {
        return None;
    };
    let Some((2, Value::Bytes(method))) = fields.next()? else {
        return None;
    };
    let is_word = !method.is_empty() && method.iter().all(u8::is_ascii_uppercase);
    match (fields.varint()?, fields.varint()?) {
        (0x1a, _length) if is_word => Some((method, fields.rest)),
        _ => None,
    }
}

/// Looks for sectors, or parts of sectors within a record, that are all zero. Those were
/// never written. If a bad record has one, etcd treats it as incomplete, otherwise as
/// damaged.
struct Sectors {
    offset: u64,
    all_zero: bool,
    found: bool,
}

impl Sectors {
    fn from(offset: u64) -> Self {
        Sectors {
            offset,
            all_zero: true,
            found: false,
        }
    }

    fn feed(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let to_boundary = SECTOR - self.offset % SECTOR;
            let here =
                usize::try_from(to_boundary).map_or(bytes.len(), |n| n.min(bytes.len()));
            let (part, rest) = bytes.split_at(here);
            self.all_zero &= part.iter().all(|byte| *byte == 0);
            self.offset += here as u64;
            if self.offset.is_multiple_of(SECTOR) {
                self.found |= self.all_zero;
                self.all_zero = true;
            }
            bytes = rest;
        }
    }

    fn found_zeroed(&self) -> bool {
        let ends_within = !self.offset.is_multiple_of(SECTOR);
        self.found || (ends_within && self.all_zero)
    }
}

/// The fields of a Protobuf message, as far as they are needed here.
struct Fields<'a> {
    rest: &'a [u8],
}

enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Fields<'a> {
    /// The next field and its number. The inner `None` means the end, the outer one an
    /// invalid message.
    fn next(&mut self) -> Option<Option<(u64, Value<'a>)>> {
        if self.rest.is_empty() {
            return Some(None);
        }
        let key = self.varint()?;
        let value = match key & 0x7 {
            0 => Value::Number(self.varint()?),
            1 => Value::Bytes(self.take(8)?),
            2 => {
                let length = usize::try_from(self.varint()?).ok()?;
                Value::Bytes(self.take(length)?)
            }
            5 => Value::Bytes(self.take(4)?),
            _ => return None,
        };
        Some(Some((key >> 3, value)))
    }

    fn varint(&mut self) -> Option<u64> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let (first, rest) = self.rest.split_first()?;
            self.rest = rest;
            value |= u64::from(first & 0x7f) << shift;
            if first & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(count)?;
        self.rest = rest;
        Some(taken)
    }
}
