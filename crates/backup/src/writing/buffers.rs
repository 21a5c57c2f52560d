//! Splits an archive into fixed-size chunks for the upload, and reuses the memory of a chunk once
//! the store has dropped it.

use bytes::{Bytes, BytesMut};

/// The size of a chunk. It is above 512 KiB because mimalloc keeps freed blocks up to that size for
/// the thread that allocated them, whereas any thread can reuse larger blocks.
const PIECE_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Buffers {
    filling: BytesMut,
    /// A second handle to each chunk that was handed out. Once the handle is unique, the chunk's
    /// memory can be reused.
    lent: Vec<Bytes>,
}

impl Buffers {
    /// Moves bytes from the start of `data` into the current chunk, and returns the chunk if it is
    /// now full.
    pub(super) fn fill(&mut self, data: &mut &[u8]) -> Option<Bytes> {
        if self.filling.is_empty() && !data.is_empty() {
            self.filling = self.empty_buffer();
        }
        let (head, rest) =
            data.split_at(data.len().min(PIECE_BYTES - self.filling.len()));
        self.filling.extend_from_slice(head);
        *data = rest;
        if self.filling.len() < PIECE_BYTES {
            return None;
        }
        let piece = self.take_rest();
        self.lent.push(piece.clone());
        Some(piece)
    }

    /// Takes the current chunk, even if it is not full.
    pub(super) fn take_rest(&mut self) -> Bytes {
        std::mem::take(&mut self.filling).freeze()
    }

    fn empty_buffer(&mut self) -> BytesMut {
        let Some(returned) = self.lent.iter().position(Bytes::is_unique) else {
            return BytesMut::with_capacity(PIECE_BYTES);
        };
        let mut buffer = BytesMut::from(self.lent.swap_remove(returned));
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
        let mut piece = |byte| buffers.fill(&mut &vec![byte; PIECE_BYTES][..]).unwrap();
        let held = piece(0);
        let address = piece(1).as_ptr();
        for byte in 2..10 {
            let next = piece(byte);
            assert!(next.as_ptr() == address && next == vec![byte; PIECE_BYTES]);
        }
        assert!(held == vec![0; PIECE_BYTES]);
        assert_eq!(buffers.lent.len(), 2);
    }
}
