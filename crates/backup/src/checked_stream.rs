//! Verifies an archive while it is streamed. The stream ends without an error only if the archive
//! matches its manifest.

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use crate::{Manifest, StoreError};

type ChunkStream<Chunk> = BoxStream<'static, Result<Chunk, StoreError>>;

/// Wraps the stream of an archive so that it fails if the size or the SHA-256 checksum differs from
/// the manifest. The last chunk is yielded only after both checks have passed.
pub(crate) fn verified_stream(
    archive: ChunkStream<Bytes>,
    manifest: &Manifest,
) -> ChunkStream<Bytes> {
    let start = (
        archive,
        Context::new(&SHA256),
        manifest.archive_bytes,
        manifest.archive_sha256.clone(),
    );
    let chunks = stream::try_unfold(
        start,
        async |(mut archive, mut digest, bytes_left, expected)| {
            let mismatch = || {
                StoreError::Damaged(
                    "the archive has another checksum than its manifest".to_owned(),
                )
            };
            let Some(chunk) = archive.try_next().await? else {
                if bytes_left > 0 {
                    return Err(StoreError::Damaged("the archive is incomplete, or not the one with its manifest's checksum".to_owned()));
                }
                let is_intact = hex::encode(digest.finish()) == expected;
                return if is_intact { Ok(None) } else { Err(mismatch()) };
            };
            let bytes_left = bytes_left
                .checked_sub(chunk.len() as u64)
                .ok_or_else(mismatch)?;
            digest.update(&chunk);
            Ok(Some((chunk, (archive, digest, bytes_left, expected))))
        },
    );
    hold_back_last_chunk(chunks.boxed())
}

/// Delays each chunk until the next chunk or the end of the stream has arrived without an error. So
/// a reader that knows the total length never receives all bytes of a stream that fails, and cannot
/// mistake it for a success.
pub fn hold_back_last_chunk<Chunk: AsRef<[u8]> + Send + 'static>(
    chunks: ChunkStream<Chunk>,
) -> ChunkStream<Chunk> {
    let chunks = chunks
        .try_filter(|chunk| std::future::ready(!chunk.as_ref().is_empty()))
        .fuse();
    stream::try_unfold(
        (chunks, None),
        |(mut chunks, held): (_, Option<Chunk>)| async move {
            let chunk = match held {
                None => chunks.try_next().await?,
                held => held,
            };
            let next = chunks.try_next().await?;
            Ok(chunk.map(|chunk| (chunk, (chunks, next))))
        },
    )
    .boxed()
}
