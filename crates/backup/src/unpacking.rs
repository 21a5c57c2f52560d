//! Unpacks snapshots, also as other tools pack them: as they are, with gzip, and in a tar file with any
//! name. Only the content counts, not what the file is called.

use std::io::{self, BufRead, BufReader, Cursor, Read, Write};
use std::path::Path;

use etcd_launch::SNAPSHOT_FILE;
use flate2::write::GzDecoder;
use tar::{EntryType, Header};

use crate::archive::BLOCK;

/// Programs that write tar files fill them up to a round length. More is an attack.
const FILLED_AT_MOST: u64 = 1 << 20;

const GZIP: [u8; 2] = [0x1f, 0x8b];

/// What is not unpacked: how it begins, what it is, and the command that unpacks it.
const OTHERS: [(&[u8], &str, &str); 5] = [
    (b"PK\x03\x04", "a zip archive", "unzip -p FILE > etcd.db"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd", "zstd -d FILE"),
    (b"\xfd7zXZ", "compressed with xz", "xz -d FILE"),
    (b"BZh", "compressed with bzip2", "bzip2 -d FILE"),
    (
        b"age-encryption.org/",
        "encrypted",
        "age -d -i KEY FILE > etcd.tar.gz",
    ),
];

/// The longest of these beginnings, and the end of the names of zip's first file.
const RECOGNISED_BY: usize = 300;

/// Where the name of the first file is in a zip archive, and its length.
const ZIP_NAME: usize = 30;
const ZIP_NAME_LENGTH: usize = 26;

/// Gives the snapshot out of such data, piece by piece.
#[derive(Default)]
pub struct Unpacker {
    /// What was not looked at yet.
    waiting: Vec<u8>,
    gzip: Option<GzDecoder<Vec<u8>>>,
    is_recognised: bool,
    part: Part,
    /// Whether only an archive of ours will do.
    is_ours: bool,
    length: Option<u64>,
    /// What came after the last file.
    filled: u64,
}

/// What the next bytes are.
#[derive(Default)]
enum Part {
    /// The first ones.
    #[default]
    Beginning,
    /// The snapshot is not in a tar file.
    Bare,
    /// The header of a file in a tar file.
    Header,
    /// So many bytes of the snapshot, or of something else, and what fills the last block.
    File {
        left: u64,
        filling: u64,
        is_snapshot: bool,
    },
}

impl Unpacker {
    /// For archives that agents unpack: they look for the snapshot by its name.
    #[must_use]
    pub fn for_agents() -> Self {
        Unpacker {
            part: Part::Header,
            is_ours: true,
            ..Unpacker::default()
        }
    }

    /// Takes the next piece, and gives what it has of the snapshot.
    ///
    /// # Errors
    ///
    /// If it is packed in another way, or damaged.
    pub fn unpack(&mut self, piece: &[u8]) -> io::Result<Vec<u8>> {
        self.waiting.extend_from_slice(piece);
        if !self.is_recognised {
            let is_gzip = self.waiting.starts_with(&GZIP);
            if self.waiting.len() < RECOGNISED_BY && !is_gzip {
                return Ok(Vec::new());
            }
            self.recognise()?;
        }
        self.decompress()?;
        self.next_parts()
    }

    /// How long the snapshot is, if that was said before its data.
    #[must_use]
    pub fn length(&self) -> Option<u64> {
        self.length
    }

    /// Gives the last piece.
    ///
    /// # Errors
    ///
    /// If something is missing.
    pub fn finish(&mut self) -> io::Result<Vec<u8>> {
        if !self.is_recognised {
            self.recognise()?;
        }
        self.decompress()?;
        if let Some(gzip) = &mut self.gzip {
            gzip.try_finish().map_err(|error| {
                let why = format!("the archive is incomplete or damaged: {error}");
                io::Error::new(error.kind(), why)
            })?;
        }
        if matches!(self.part, Part::Beginning) && self.unpacked().len() < BLOCK {
            self.part = Part::Bare;
        }
        let last = self.next_parts()?;
        match self.part {
            Part::Bare | Part::Beginning => Ok(last),
            Part::Header if self.length.is_some() => Ok(last),
            _ => Err(io::Error::other("the archive is incomplete")),
        }
    }

    /// A gzip file is a series of members (RFC 1952, 2.2). Tapes and `dd` pad it with zeros.
    fn decompress(&mut self) -> io::Result<()> {
        let Some(gzip) = &mut self.gzip else {
            return Ok(());
        };
        let mut rest = &self.waiting[..];
        while !rest.is_empty() {
            let mut taken = gzip.write(rest)?;
            if taken == 0 {
                // Compares the checksum of the member that has ended.
                gzip.try_finish()?;
                taken = rest.iter().take_while(|byte| **byte == 0).count();
                if taken == 0 {
                    *gzip = GzDecoder::new(std::mem::take(gzip.get_mut()));
                }
            }
            rest = &rest[taken..];
        }
        self.waiting.clear();
        gzip.flush()
    }

    fn recognise(&mut self) -> io::Result<()> {
        self.is_recognised = true;
        if self.waiting.starts_with(&GZIP) {
            self.gzip = Some(GzDecoder::new(Vec::new()));
        }
        let other = OTHERS.iter().find(|it| self.waiting.starts_with(it.0));
        let Some((_, what, command)) = other else {
            return Ok(());
        };
        let file =
            name_in_zip(&self.waiting).map(|name| format!(" with the file {name}"));
        let file = file.filter(|_| self.waiting.starts_with(OTHERS[0].0));
        let file = file.unwrap_or_default();
        let why = format!("it is {what}{file}. Unpack it first: {command}");
        Err(io::Error::other(why))
    }

    fn unpacked(&mut self) -> &mut Vec<u8> {
        match &mut self.gzip {
            Some(gzip) => gzip.get_mut(),
            None => &mut self.waiting,
        }
    }

    fn next_parts(&mut self) -> io::Result<Vec<u8>> {
        let mut data = std::mem::take(self.unpacked());
        let (mut snapshot, mut at) = (Vec::new(), 0);
        loop {
            let next = &data[at..];
            match &mut self.part {
                Part::Beginning | Part::Header if next.len() < BLOCK => {
                    data.drain(..at);
                    *self.unpacked() = data;
                    return Ok(snapshot);
                }
                Part::Beginning => {
                    let is_tar = is_header(&next[..BLOCK]);
                    self.part = if is_tar { Part::Header } else { Part::Bare };
                }
                Part::Bare => return Ok(data),
                Part::File {
                    left,
                    is_snapshot: true,
                    ..
                } if at == 0 && *left > next.len() as u64 => {
                    *left -= next.len() as u64;
                    return Ok(data);
                }
                Part::Header => {
                    self.read_header(&next[..BLOCK])?;
                    at += BLOCK;
                }
                Part::File {
                    left,
                    filling,
                    is_snapshot,
                } => {
                    let file = &next[..at_most(*left, next.len())];
                    if *is_snapshot {
                        snapshot.extend_from_slice(file);
                    }
                    let fills = at_most(*filling, next.len() - file.len());
                    *left -= file.len() as u64;
                    *filling -= fills as u64;
                    at += file.len() + fills;
                    if *left > 0 || *filling > 0 {
                        return Ok(snapshot);
                    }
                    self.part = Part::Header;
                }
            }
        }
    }

    fn read_header(&mut self, block: &[u8]) -> io::Result<()> {
        if block.iter().all(|byte| *byte == 0) {
            self.filled += BLOCK as u64;
            return match self.filled > FILLED_AT_MOST {
                true => Err(io::Error::other(format!(
                    "the archive has more than the snapshot: over {} MB of padding",
                    FILLED_AT_MOST >> 20
                ))),
                false => Ok(()),
            };
        }
        let header = Header::from_byte_slice(block);
        if self.is_ours && header.path_bytes().as_ref() != SNAPSHOT_FILE.as_bytes() {
            let name = header.path()?.display().to_string();
            let why =
                format!("the archive begins with {name} instead of {SNAPSHOT_FILE}");
            return Err(io::Error::other(why));
        }
        let size = header.size()?;
        let kind = header.entry_type();
        let is_snapshot = matches!(kind, EntryType::Regular | EntryType::Continuous);
        if !self.is_ours && is_data_directory(&header.path()?) {
            return Err(io::Error::other(DATA_DIRECTORY));
        }
        let is_about_others = kind.is_dir()
            || kind.is_pax_global_extensions()
            || kind.is_pax_local_extensions()
            || kind.is_gnu_longname();
        if !is_snapshot && !is_about_others {
            let name = header.path()?.display().to_string();
            return Err(io::Error::other(format!("{name} in it is no file")));
        }
        if is_snapshot && self.length.replace(size).is_some() {
            let why = "the archive has several files. Unpack it, and name the snapshot";
            return Err(io::Error::other(why));
        }
        let over = size % BLOCK as u64;
        self.part = Part::File {
            left: size,
            filling: if over == 0 { 0 } else { BLOCK as u64 - over },
            is_snapshot,
        };
        Ok(())
    }
}

/// The same for a reader.
pub struct Unpacked<R> {
    packed: BufReader<R>,
    unpacker: Option<Unpacker>,
    ready: Cursor<Vec<u8>>,
}

impl<R: Read> Unpacked<R> {
    /// Reads small pieces, because each can become a thousand times as large.
    pub fn new(packed: R) -> Self {
        Unpacked {
            packed: BufReader::with_capacity(8 << 10, packed),
            unpacker: Some(Unpacker::default()),
            ready: Cursor::default(),
        }
    }
}

impl<R: Read> Read for Unpacked<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.ready.fill_buf()?.is_empty()
            && let Some(unpacker) = &mut self.unpacker
        {
            let piece = self.packed.fill_buf()?;
            let length = piece.len();
            self.ready = Cursor::new(match length {
                0 => unpacker.finish()?,
                _ => unpacker.unpack(piece)?,
            });
            self.packed.consume(length);
            self.unpacker.take_if(|_| length == 0);
        }
        self.ready.read(into)
    }
}

/// A log beside a database has newer writes than that.
const DATA_DIRECTORY: &str = "the archive has a data directory of etcd, whose WAL may have newer writes than its \
                              database. Unpack it, and start an etcd on it: `etcd --data-dir=DIRECTORY \
                              --force-new-cluster`. Then import what `etcdctl snapshot save` gives";

/// Whether an entry belongs to a data directory, or to a part of one.
fn is_data_directory(path: &Path) -> bool {
    let mut names = path.components().map(|it| it.as_os_str());
    names.any(|name| ["member", "snap", "wal"].iter().any(|it| name == *it))
}

fn at_most(wanted: u64, there: usize) -> usize {
    usize::try_from(wanted).unwrap_or(usize::MAX).min(there)
}

/// Whether a tar file begins with this block.
fn is_header(block: &[u8]) -> bool {
    // The checksum counts as spaces.
    let sum = |at: usize| {
        if (148..156).contains(&at) {
            32
        } else {
            u32::from(block[at])
        }
    };
    let header = Header::from_byte_slice(block);
    let is_ours = header.path_bytes().as_ref() == SNAPSHOT_FILE.as_bytes();
    is_ours
        || header
            .cksum()
            .is_ok_and(|it| it == (0..BLOCK).map(sum).sum::<u32>())
}

fn name_in_zip(archive: &[u8]) -> Option<String> {
    let length = archive.get(ZIP_NAME_LENGTH..ZIP_NAME_LENGTH + 2)?;
    let length = usize::from(u16::from_le_bytes(length.try_into().ok()?));
    let name = archive.get(ZIP_NAME..ZIP_NAME + length)?;
    // It is shown to people.
    let name = String::from_utf8_lossy(name);
    (!name.contains(char::is_control)).then(|| name.into_owned())
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;
    use tar::Builder;

    use super::*;

    fn gzip(data: &[u8]) -> Vec<u8> {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(data).unwrap();
        gzip.finish().unwrap()
    }

    fn tar(files: &[(&str, &[u8])]) -> Vec<u8> {
        let mut tar = Builder::new(Vec::new());
        for (name, data) in files {
            let mut header = Header::new_gnu();
            header.set_size(data.len() as u64);
            if name.ends_with('/') {
                header.set_entry_type(EntryType::Directory);
            }
            tar.append_data(&mut header, name, *data).unwrap();
        }
        tar.into_inner().unwrap()
    }

    fn unpacked(packed: &[u8], size: usize) -> Result<Vec<u8>, String> {
        let mut unpacker = Unpacker::default();
        let mut data = Vec::new();
        for piece in packed.chunks(size) {
            data.extend(unpacker.unpack(piece).map_err(|why| why.to_string())?);
        }
        data.extend(unpacker.finish().map_err(|why| why.to_string())?);
        Ok(data)
    }

    #[test]
    fn however_it_is_packed() {
        let long = format!("backup/{}", "x".repeat(150));
        for length in [0, 100, 511, 512, 100_000] {
            let data: Vec<u8> =
                (0..length).map(|at: u32| (at * 31 % 251) as u8).collect();
            let forms = [
                data.clone(),
                gzip(&data),
                tar(&[("etcd_snapshot.db", &data)]),
                gzip(&tar(&[("./", b""), ("./etcd_snapshot.db", &data)])),
                gzip(&tar(&[("data/db", &data)])),
                tar(&[(&long, &data)]),
            ];
            for (form, packed) in forms.iter().enumerate() {
                for size in [1, 700, 1 << 20] {
                    let found = unpacked(packed, size);
                    assert_eq!(found.as_ref(), Ok(&data), "{form} {length} {size}");
                }
                let mut read = Vec::new();
                Unpacked::new(&packed[..]).read_to_end(&mut read).unwrap();
                assert_eq!(read, data, "{form} {length}");
                if form > 0 && length > 600 {
                    let cut = &packed[..packed.len() / 2];
                    assert!(unpacked(cut, 700).is_err(), "{form}");
                }
            }
        }
    }

    #[test]
    fn gzip_members_and_padding_are_read_as_tar_reads_them() {
        let data = vec![7; 5000];
        let archive = tar(&[("etcd.db", &data)]);
        let (first, second) = (gzip(&archive[..2000]), gzip(&archive[2000..]));
        let mut damaged = first.clone();
        damaged[first.len() - 6] ^= 1;
        for size in [1, 7, first.len(), 1 << 20] {
            let read = |parts: &[&[u8]]| unpacked(&parts.concat(), size);
            assert_eq!(read(&[&first, &second]).unwrap(), data);
            assert_eq!(
                read(&[&first, &gzip(b""), &second, &[0; 700]]).unwrap(),
                data
            );
            assert!(read(&[&first, &[0; 700]]).is_err());
            assert!(read(&[&damaged, &second]).is_err());
            assert!(read(&[&first, &second, b"something else"]).is_err());
        }
    }

    #[test]
    fn what_it_is_instead() {
        let check = |packed: &[u8], expected: &str| {
            let why = unpacked(packed, 64).unwrap_err();
            assert!(why.contains(expected), "{why}");
        };
        let mut zip = b"PK\x03\x04".to_vec();
        zip.resize(ZIP_NAME, 0);
        zip[ZIP_NAME_LENGTH] = 14;
        zip.extend(b"backup/now_etcd and its data");
        let expected =
            "it is a zip archive with the file backup/now_etc. Unpack it first: unzip -p";
        check(&zip, expected);
        check(b"\x28\xb5\x2f\xfd...", "zstd -d FILE");
        check(&tar(&[("a", b"1"), ("b", b"2")]), "several files");
        check(&tar(&[("member/snap/db", b"1")]), "--force-new-cluster");
        check(&tar(&[("./snap/db", b"1")]), "--force-new-cluster");
    }
}
