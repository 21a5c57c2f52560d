//! Writes a backup: the archive first, and the manifest last.
//!
//! Four things overlap: the caller fetches and checks the snapshot, one stage compresses it, another one hashes and
//! encrypts the archive, and the store takes its parts. Each waits for the next, so memory does not depend on the size.
//!
//! All buffers are used again. The allocator keeps freed pages for each thread, and this work moves between threads, so
//! new buffers would double the peak.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use object_store::buffered::BufWriter;

use self::buffers::Buffers;
pub(crate) use self::commit::Destination;
use self::stage::{Stage, Transform};
use self::writeback::Writeback;
use crate::archive::Packer;
use crate::encryption::Encrypting;
use crate::manifest::Manifest;
use crate::store::{StoreError, archive_name};

mod buffers;
mod commit;
mod stage;
mod writeback;

/// An archive is sent in parts of so many bytes. S3 takes 10,000 parts.
pub(crate) const PART_BYTES: usize = 8 << 20;
/// Parts that are sent at once. Each is in memory.
const PARTS_AT_ONCE: usize = 2;
/// What a stage takes at once: enough to outweigh the switch of threads, and little enough to stay in the CPU's cache.
const CHUNK_BYTES: usize = 256 << 10;

/// `None` passes on an archive that is being copied.
impl Transform for Option<Packer> {
    fn transform(&mut self, chunk: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Some(packer) => packer.pack_in_place(chunk),
            None => Ok(()),
        }
    }
}

/// Measures and hashes the archive, and then encrypts it if the store has a key.
struct Sealer {
    bytes: u64,
    sum: Context,
    encrypting: Option<Encrypting>,
}

impl Transform for Sealer {
    fn transform(&mut self, chunk: &mut Vec<u8>) -> io::Result<()> {
        self.bytes += chunk.len() as u64;
        self.sum.update(chunk);
        match &mut self.encrypting {
            Some(encrypting) => encrypting.encrypt_in_place(chunk),
            None => Ok(()),
        }
    }
}

/// A backup that is being written. What is dropped before its end is no backup.
pub struct Writing {
    destination: Destination,
    /// The end of the snapshot so far, which does not fill a chunk yet.
    pending: Vec<u8>,
    packer: Stage<Option<Packer>>,
    sealer: Stage<Sealer>,
    buffers: Buffers,
    archive: BufWriter,
    /// What the store was given. Encryption adds to the size of the archive.
    stored_bytes: u64,
    writeback: Option<Writeback>,
    /// False once a `put` has failed or was cancelled, since a chunk may be lost between two stages.
    is_intact: bool,
}

impl Writing {
    /// `directory` is where the destination is, if the store is on a disk.
    pub(crate) fn new(
        destination: Destination,
        directory: Option<PathBuf>,
        packer: Option<Packer>,
        encrypting: Option<Encrypting>,
    ) -> Self {
        let Destination { store, folder, .. } = &destination;
        let path = folder.clone().join(archive_name(encrypting.is_some()));
        let archive = BufWriter::with_capacity(Arc::clone(store), path, PART_BYTES);
        Writing {
            destination,
            pending: Vec::new(),
            packer: Stage::new(packer),
            sealer: Stage::new(Sealer {
                bytes: 0,
                sum: Context::new(&SHA256),
                encrypting,
            }),
            archive: archive.with_max_concurrency(PARTS_AT_ONCE),
            buffers: Buffers::default(),
            stored_bytes: 0,
            writeback: directory.map(Writeback::new),
            is_intact: true,
        }
    }

    /// Writes the next piece of the snapshot.
    ///
    /// # Errors
    ///
    /// If the store refuses this piece or an earlier one, or does not answer.
    pub async fn put(&mut self, mut piece: &[u8]) -> Result<(), StoreError> {
        self.ensure_intact()?;
        self.is_intact = false;
        while let Some((head, rest)) =
            piece.split_at_checked(CHUNK_BYTES - self.pending.len())
        {
            self.pending.extend_from_slice(head);
            piece = rest;
            self.advance().await?;
        }
        self.pending.extend_from_slice(piece);
        self.is_intact = true;
        Ok(())
    }

    fn ensure_intact(&self) -> io::Result<()> {
        if self.is_intact {
            Ok(())
        } else {
            Err(io::Error::other("an earlier write has not succeeded"))
        }
    }

    /// Moves each chunk on by one stage. The buffer that comes out takes the next chunk.
    async fn advance(&mut self) -> Result<(), StoreError> {
        let packed = self.packer.push(std::mem::take(&mut self.pending)).await?;
        let mut sealed = self.sealer.push(packed).await?;
        self.store(&sealed).await?;
        sealed.clear();
        // An output can be larger than its input, and the compressor wants space for two more blocks.
        sealed.reserve_exact(3 * CHUNK_BYTES);
        self.pending = sealed;
        Ok(())
    }

    async fn store(&mut self, mut sealed: &[u8]) -> Result<(), StoreError> {
        while let Some(piece) = self.buffers.fill(&mut sealed) {
            self.upload(piece).await?;
        }
        Ok(())
    }

    async fn upload(&mut self, piece: Bytes) -> Result<(), StoreError> {
        self.stored_bytes += piece.len() as u64;
        let put = self.archive.put(piece).await;
        put.map_err(|why| self.destination.store_location.explain(why))?;
        if let Some(writeback) = &mut self.writeback {
            let flushed = writeback.flush_if_due(self.stored_bytes).await;
            flushed
                .map_err(|why| self.destination.store_location.explain_writing(why))?;
        }
        Ok(())
    }

    /// Writes the end, and then the manifest with the size and the checksum of the archive. The
    /// backup counts once it is found again.
    ///
    /// # Errors
    ///
    /// If the snapshot had another length, or the store refuses it, does not answer or does not
    /// show it.
    pub async fn finish(mut self, manifest: Manifest) -> Result<Manifest, StoreError> {
        let manifest = match self.drain(manifest).await {
            Ok(manifest) => manifest,
            Err(error) => {
                self.abort().await;
                return Err(error);
            }
        };
        self.destination
            .commit(self.archive, manifest, self.stored_bytes)
            .await
    }

    /// Empties the stages in their order, and adds to the manifest what they have found.
    async fn drain(&mut self, manifest: Manifest) -> Result<Manifest, StoreError> {
        self.ensure_intact()?;
        self.advance().await?;
        let (packer, mut packed) = self.packer.finish().await?;
        if let Some(mut packer) = *packer {
            packed.extend(packer.finish()?);
        }
        let before_last = self.sealer.push(packed).await?;
        self.store(&before_last).await?;

        let (sealer, last) = self.sealer.finish().await?;
        self.store(&last).await?;
        let Sealer {
            bytes,
            sum,
            encrypting,
        } = *sealer;
        let key_id = encrypting.as_ref().map(|encrypting| encrypting.key_id);
        if let Some(encrypting) = encrypting {
            self.store(&encrypting.finish()?).await?;
        }
        let rest = self.buffers.take_rest();
        if !rest.is_empty() {
            self.upload(rest).await?;
        }
        if let Some(writeback) = &mut self.writeback {
            let flushed = writeback.finish().await;
            flushed
                .map_err(|why| self.destination.store_location.explain_writing(why))?;
        }
        Ok(Manifest {
            is_encrypted: key_id.is_some(),
            key_id,
            archive_bytes: bytes,
            archive_sha256: hex::encode(sum.finish()),
            ..manifest
        })
    }

    /// Takes back what the store has of it.
    pub async fn abort(mut self) {
        // What is left is deleted later.
        let _ = self.archive.abort().await;
        // A smaller archive has not left its buffer.
        if self.stored_bytes >= PART_BYTES as u64 {
            let Destination {
                folder_layout: folders,
                folder,
                ..
            } = &self.destination;
            folders.remove(folder).await;
        }
    }
}

#[cfg(test)]
mod tests;
