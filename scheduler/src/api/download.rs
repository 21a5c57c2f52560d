//! Keeps a download that is cut or mixed from looking complete.
//!
//! HTTP/1.0 has no chunks, and nginx uses it for its backends by default. There, only a `Content-Length` tells a lost
//! connection from the end of the file. So a stream that fails must not have sent that many bytes.

use std::future::ready;
use std::io;

use axum::BoxError;
use axum::http::{HeaderMap, header};
use futures_util::{Stream, TryStreamExt};

/// Fails instead of passing on more than the announced length, at which a client would stop reading.
pub(super) fn at_most<E: Into<BoxError>>(
    length: u64,
    pieces: impl Stream<Item = Result<Vec<u8>, E>>,
) -> impl Stream<Item = Result<Vec<u8>, io::Error>> {
    let mut received = 0;
    pieces.map_err(io::Error::other).and_then(move |piece| {
        received += piece.len() as u64;
        if received > length {
            let why = format!("the download has more than the announced {length} bytes");
            tracing::warn!("{why}");
            return ready(Err(io::Error::other(why)));
        }
        ready(Ok(piece))
    })
}

/// The byte at which a client wants to resume the file with this entity tag. 0 if it gets the whole file.
pub(super) fn resume_offset(headers: &HeaderMap, etag: &str) -> u64 {
    let is_other_file = headers
        .get(header::IF_RANGE)
        .is_some_and(|known| known != etag);
    if is_other_file {
        return 0;
    }
    open_range_start(headers).unwrap_or(0)
}

/// A range with an end is for readers that want the middle of a file, which is useless for an archive.
fn open_range_start(headers: &HeaderMap) -> Option<u64> {
    let range = headers.get(header::RANGE)?.to_str().ok()?;
    range
        .strip_prefix("bytes=")?
        .strip_suffix('-')?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt, stream};

    use super::*;

    #[tokio::test]
    async fn the_piece_that_exceeds_the_length_is_an_error() {
        for (length, expected) in
            [(6, [true, true]), (5, [true, false]), (3, [true, false])]
        {
            let pieces = stream::iter([vec![0; 3], vec![0; 3]]).map(io::Result::Ok);
            let passed: Vec<bool> = at_most(length, pieces)
                .map(|piece| piece.is_ok())
                .collect()
                .await;
            assert_eq!(passed, expected, "{length}");
        }
    }
}
