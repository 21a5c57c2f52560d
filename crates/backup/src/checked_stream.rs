//! An archive's stream ends well only if it is the one that its manifest describes.

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use crate::{Manifest, StoreError};

type Pieces<Piece> = BoxStream<'static, Result<Piece, StoreError>>;

/// Compares size and checksum, and passes on the last piece only after that.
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

/// Passes on each piece only when another one, or the end, has followed it without an error. A reader that knows the
/// length can then never have all of a stream that fails.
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
