//! A gzip encoder (RFC 1952, a single member) that writes incompressible data as uncompressed
//! "stored" blocks. Deflating random or encrypted values takes five times as much CPU as deflating
//! text, and saves nothing.

use std::io;

use flate2::{Compress, Compression, Crc, FlushCompress};

/// The gzip header: no modification time, no file name, fastest compression level, unknown
/// operating system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 4, 0xff];
/// The maximum size of a stored (uncompressed) block (RFC 1951, 3.2.4).
const BLOCK_BYTES: usize = u16::MAX as usize;
/// A block counts as incompressible if deflating leaves more than this percentage of its size.
/// Incompressible values that span a few database pages leave up to a fifth of those pages empty,
/// and saving only that is not worth the CPU.
const MAX_COMPRESSED_PERCENT: usize = 75;
/// After at most this many uncompressed blocks, one block is deflated again, to notice when the
/// data becomes compressible.
const MAX_CONSECUTIVE_STORED_BLOCKS: u32 = 64;

pub(crate) struct Encoder {
    deflate: Compress,
    crc: Crc,
    block: Vec<u8>,
    output: Vec<u8>,
    /// How many blocks to write uncompressed after the next block that turns out to be
    /// incompressible.
    next_stored_run_blocks: u32,
    /// How many blocks of the current uncompressed run remain to be written.
    stored_blocks_left: u32,
}

impl Encoder {
    pub(crate) fn new() -> Self {
        Encoder {
            // The fastest level still outpaces the store or the network, and a higher level saves
            // little space.
            deflate: Compress::new(Compression::fast(), false),
            crc: Crc::new(),
            block: Vec::with_capacity(BLOCK_BYTES),
            output: HEADER.to_vec(),
            next_stored_run_blocks: 1,
            stored_blocks_left: 0,
        }
    }

    pub(crate) fn write(&mut self, mut data: &[u8]) -> io::Result<()> {
        self.crc.update(data);
        while !data.is_empty() {
            let (part, rest) =
                data.split_at(data.len().min(BLOCK_BYTES - self.block.len()));
            self.block.extend_from_slice(part);
            data = rest;
            if self.block.len() == BLOCK_BYTES {
                self.end_block()?;
            }
        }
        Ok(())
    }

    /// Takes the output that has been produced so far. The returned vector has no spare capacity,
    /// because an upload holds thousands of them in memory.
    pub(crate) fn take_output(&mut self) -> Vec<u8> {
        let ready = self.output.clone();
        self.output.clear();
        ready
    }

    /// Swaps the output that has been produced so far into `buffer`, and reuses the old allocation
    /// of `buffer` for further output.
    pub(crate) fn take_output_into(&mut self, buffer: &mut Vec<u8>) {
        buffer.clear();
        std::mem::swap(&mut self.output, buffer);
    }

    pub(crate) fn finish(&mut self) -> io::Result<Vec<u8>> {
        if !self.block.is_empty() {
            self.end_block()?;
        }
        self.write_stored_block(true);
        self.output.extend(self.crc.sum().to_le_bytes());
        self.output.extend(self.crc.amount().to_le_bytes());
        Ok(self.take_output())
    }

    fn end_block(&mut self) -> io::Result<()> {
        if self.stored_blocks_left > 0 {
            self.stored_blocks_left -= 1;
            self.write_stored_block(false);
            return Ok(());
        }
        let (start, consumed) = (self.output.len(), self.deflate.total_in());
        // Twice the block size is enough, since deflate's fixed Huffman codes use at most 9 bits
        // per byte. The sync flush ends on a byte boundary, so a stored block can follow.
        self.output.reserve(2 * BLOCK_BYTES);
        self.deflate
            .compress_vec(&self.block, &mut self.output, FlushCompress::Sync)?;
        if self.deflate.total_in() - consumed != self.block.len() as u64
            || self.output.len() == self.output.capacity()
        {
            return Err(io::Error::other("a block was not deflated completely"));
        }
        if (self.output.len() - start) * 100 > BLOCK_BYTES * MAX_COMPRESSED_PERCENT {
            // The next blocks bypass the compressor. Reset it, or its later back-references would
            // have wrong distances.
            self.deflate.reset();
            self.stored_blocks_left = self.next_stored_run_blocks;
            self.next_stored_run_blocks =
                (2 * self.next_stored_run_blocks).min(MAX_CONSECUTIVE_STORED_BLOCKS);
        } else {
            self.next_stored_run_blocks = 1;
        }
        self.block.clear();
        Ok(())
    }

    fn write_stored_block(&mut self, is_last: bool) {
        let length = u16::try_from(self.block.len()).unwrap_or(u16::MAX);
        self.output.push(is_last.into());
        self.output.extend(length.to_le_bytes());
        self.output.extend((!length).to_le_bytes());
        self.output.append(&mut self.block);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Seek, Write};
    use std::process::Command;

    use super::*;

    fn random(bytes: usize) -> Vec<u8> {
        let mut data = vec![0; bytes];
        fastrand::Rng::with_seed(1).fill(&mut data);
        data
    }

    #[test]
    fn gzip_reads_any_mix_and_only_text_is_deflated() {
        let text = |bytes: usize| b"{\"phase\":\"Running\"}".repeat(bytes / 19);
        let mixed = [
            text(100_000),
            random(900_000),
            text(3_000_000),
            random(7),
            text(70_000),
        ]
        .concat();
        for data in [Vec::new(), random(BLOCK_BYTES), random(3_000_000), mixed] {
            let mut encoder = Encoder::new();
            let mut packed = Vec::new();
            for piece in data.chunks(32 << 10) {
                encoder.write(piece).unwrap();
                let ready = encoder.take_output();
                assert_eq!(ready.capacity(), ready.len());
                packed.extend(ready);
            }
            packed.extend(encoder.finish().unwrap());
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(&packed).unwrap();
            file.rewind().unwrap();
            let unpacked = Command::new("gzip").arg("-d").stdin(file).output().unwrap();
            assert!(
                unpacked.status.success() && unpacked.stdout == data,
                "{} bytes",
                data.len()
            );
            // If random bytes were deflated, they would grow by 5% and exceed this limit.
            let limit = if data.len() > 4_000_000 {
                data.len() / 2
            } else {
                data.len() + data.len() / 100 + 5000
            };
            assert!(
                packed.len() < limit,
                "{} of {} bytes",
                packed.len(),
                data.len()
            );
        }
    }
}
