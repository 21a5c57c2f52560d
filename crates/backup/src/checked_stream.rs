//! Verifies an archive while it is streamed. The stream ends without an error only if the archive
//! matches its manifest.

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use crate::{Manifest, StoreError};

type Pieces<Piece> = BoxStream<'static, Result<Piece, StoreError>>;

/// Wraps the stream of an archive so that it fails if the size or the SHA-256 checksum differs from
/// the manifest. The last chunk is yielded only after both checks have passed.
pub(crate) fn checked(archive: Pieces<Bytes>, manifest: &Manifest) -> Pieces<Bytes> {
    let start = (
        archive,
        Context::new(&SHA256),
        manifest.archive_bytes,
        manifest.archive_sha256.clone(),
    );
    let pieces = stream::try_unfold(
        start,
        async |(mut archive, mut sum, bytes_left, expected)| {
            let mismatch = || {
                StoreError::Damaged(
                    "the archive has another checksum than its manifest".to_owned(),
                )
            };
            let Some(piece) = archive.try_next().await? else {
                if bytes_left > 0 {
                    return Err(StoreError::Damaged("the archive is incomplete, or not the one with its manifest's checksum".to_owned()));
                }
                let is_intact = hex::encode(sum.finish()) == expected;
                return if is_intact { Ok(None) } else { Err(mismatch()) };
            };
            let bytes_left = bytes_left
                .checked_sub(piece.len() as u64)
                .ok_or_else(mismatch)?;
            sum.update(&piece);
            Ok(Some((piece, (archive, sum, bytes_left, expected))))
        },
    );
    hold_back_end(pieces.boxed())
}

/// Delays each chunk until the next chunk or the end of the stream has arrived without an error. So
/// a reader that knows the total length never receives all bytes of a stream that fails, and cannot
/// mistake it for a success.
pub fn hold_back_end<Piece: AsRef<[u8]> + Send + 'static>(
    pieces: Pieces<Piece>,
) -> Pieces<Piece> {
    let pieces = pieces
        .try_filter(|piece| std::future::ready(!piece.as_ref().is_empty()))
        .fuse();
    stream::try_unfold(
        (pieces, None),
        |(mut pieces, held): (_, Option<Piece>)| async move {
            let piece = match held {
                None => pieces.try_next().await?,
                held => held,
            };
            let next = pieces.try_next().await?;
            Ok(piece.map(|piece| (piece, (pieces, next))))
        },
    )
    .boxed()
}
