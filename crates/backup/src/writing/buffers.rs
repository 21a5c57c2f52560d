//! Splits an archive into fixed-size chunks for the upload, and reuses the memory of a chunk once
//! the store has dropped it.

use bytes::{Bytes, BytesMut};

/// The size of a chunk. It is above 512 KiB because mimalloc keeps freed blocks up to that size for
/// the thread that allocated them, whereas any thread can reuse larger blocks.
const UPLOAD_CHUNK_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Buffers {
    current_chunk: BytesMut,
    /// A second handle to each chunk that was handed out. Once the handle is unique, the chunk's
    /// memory can be reused.
    lent_chunks: Vec<Bytes>,
}

impl Buffers {
    /// Moves bytes from the start of `data` into the current chunk, and returns the chunk if it is
    /// now full.
    pub(super) fn fill(&mut self, data: &mut &[u8]) -> Option<Bytes> {
        if self.current_chunk.is_empty() && !data.is_empty() {
            self.current_chunk = self.empty_buffer();
        }
        let (head, rest) = data.split_at(
            data.len()
                .min(UPLOAD_CHUNK_BYTES - self.current_chunk.len()),
        );
        self.current_chunk.extend_from_slice(head);
        *data = rest;
        if self.current_chunk.len() < UPLOAD_CHUNK_BYTES {
            return None;
        }
        let piece = self.take_rest();
        self.lent_chunks.push(piece.clone());
        Some(piece)
    }

    /// Takes the current chunk, even if it is not full.
    pub(super) fn take_rest(&mut self) -> Bytes {
        std::mem::take(&mut self.current_chunk).freeze()
    }

    fn empty_buffer(&mut self) -> BytesMut {
        let Some(returned) = self.lent_chunks.iter().position(Bytes::is_unique) else {
            return BytesMut::with_capacity(UPLOAD_CHUNK_BYTES);
        };
        let mut buffer = BytesMut::from(self.lent_chunks.swap_remove(returned));
        buffer.clear();
        buffer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_memory_that_the_store_has_dropped_is_used_again() {
        let mut buffers = Buffers::default();
        let mut piece = |byte| {
            buffers
                .fill(&mut &vec![byte; UPLOAD_CHUNK_BYTES][..])
                .unwrap()
        };
        let held = piece(0);
        let address = piece(1).as_ptr();
        for byte in 2..10 {
            let next = piece(byte);
            assert!(next.as_ptr() == address && next == vec![byte; UPLOAD_CHUNK_BYTES]);
        }
        assert!(held == vec![0; UPLOAD_CHUNK_BYTES]);
        assert_eq!(buffers.lent_chunks.len(), 2);
    }
}
