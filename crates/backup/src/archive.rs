//! An archive: a tar file with one member, compressed with gzip. `tar -xzf` and Mesos' fetcher
//! unpack it, and etcd's tools restore what is in it.

use std::io;

use etcd_launch::SNAPSHOT_FILE;
use tar::{EntryType, Header};

use crate::gzip::Encoder;

/// tar consists of blocks of so many bytes.
pub(crate) const BLOCK: usize = 512;

/// Two empty blocks end a tar file.
const END: [u8; 2 * BLOCK] = [0; 2 * BLOCK];

/// Packs a snapshot piece by piece, so that memory does not depend on its size.
pub struct Packer {
    gzip: Encoder,
    length: u64,
    packed: u64,
}

impl Packer {
    /// For a snapshot of this length. tar needs to know it before the data.
    ///
    /// # Errors
    ///
    /// Never in practice: it writes to memory.
    pub fn new(length: u64, taken_at_s: u64) -> io::Result<Self> {
        let mut header = Header::new_gnu();
        header.set_path(SNAPSHOT_FILE)?;
        header.set_size(length);
        header.set_mode(0o600);
        header.set_mtime(taken_at_s);
        header.set_entry_type(EntryType::Regular);
        header.set_cksum();
        let mut gzip = Encoder::new();
        gzip.write(header.as_bytes())?;
        Ok(Packer {
            gzip,
            length,
            packed: 0,
        })
    }

    /// Takes the next piece, and gives what is ready of the archive.
    ///
    /// # Errors
    ///
    /// Never in practice.
    pub fn pack(&mut self, piece: &[u8]) -> io::Result<Vec<u8>> {
        self.packed += piece.len() as u64;
        self.gzip.write(piece)?;
        Ok(self.gzip.take_output())
    }

    /// Replaces the next piece with what is ready of the archive, without a new buffer.
    pub(crate) fn pack_in_place(&mut self, piece: &mut Vec<u8>) -> io::Result<()> {
        self.packed += piece.len() as u64;
        self.gzip.write(piece)?;
        self.gzip.take_output_into(piece);
        Ok(())
    }

    /// The end of the archive.
    ///
    /// # Errors
    ///
    /// If the snapshot had another length than expected.
    pub fn finish(&mut self) -> io::Result<Vec<u8>> {
        if self.packed != self.length {
            let (packed, length) = (self.packed, self.length);
            let why = format!("the snapshot has {packed} bytes instead of {length}");
            return Err(io::Error::other(why));
        }
        self.gzip.write(&END[..filling(self.length)])?;
        self.gzip.write(&END)?;
        self.gzip.finish()
    }
}

/// How many bytes are missing to a whole block.
fn filling(length: u64) -> usize {
    let over = usize::try_from(length % BLOCK as u64).unwrap_or_default();
    (BLOCK - over) % BLOCK
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;
    use crate::unpacking::Unpacker;

    fn packed(data: &[u8], size: usize) -> Vec<u8> {
        let mut packer = Packer::new(data.len() as u64, 1).unwrap();
        let mut archive = Vec::new();
        for piece in data.chunks(size) {
            archive.extend(packer.pack(piece).unwrap());
        }
        archive.extend(packer.finish().unwrap());
        archive
    }

    fn unpacked(archive: &[u8], size: usize) -> io::Result<Vec<u8>> {
        let mut unpacker = Unpacker::default();
        let mut data = Vec::new();
        for piece in archive.chunks(size) {
            data.extend(unpacker.unpack(piece)?);
        }
        data.extend(unpacker.finish()?);
        Ok(data)
    }

    #[test]
    fn what_is_packed_comes_out_again() {
        for length in [0, 1, 511, 512, 513, 100_000] {
            let data: Vec<u8> =
                (0..length).map(|at: u64| ((at * at) >> 7) as u8).collect();
            let archive = packed(&data, 700);
            for size in [1, 100, 1 << 20] {
                assert_eq!(unpacked(&archive, size).unwrap(), data, "{length} {size}");
            }
            // Any tar reads it.
            let mut tar = tar::Archive::new(flate2::read::GzDecoder::new(&*archive));
            let mut members = tar.entries().unwrap();
            let mut member = members.next().unwrap().unwrap();
            assert_eq!(member.path().unwrap().as_os_str(), SNAPSHOT_FILE);
            let mut read = Vec::new();
            member.read_to_end(&mut read).unwrap();
            assert_eq!(read, data);
            assert!(members.next().is_none());
        }
    }

    #[test]
    fn damage_is_noticed() {
        let data: Vec<u8> = (0..9000_u32).map(|at| (at * 31 % 251) as u8).collect();
        let archive = packed(&data, 1000);
        for length in 2..archive.len() {
            assert!(unpacked(&archive[..length], 512).is_err(), "{length}");
        }
        for place in (10..archive.len()).step_by(7) {
            let mut other = archive.clone();
            other[place] ^= 4;
            // Some bits mean nothing.
            let is_noticed = unpacked(&other, 512).map_or(true, |read| read == data);
            assert!(is_noticed, "{place}");
        }
        let mut packer = Packer::new(5, 1).unwrap();
        packer.pack(b"four").unwrap();
        assert!(packer.finish().is_err());
    }
}
