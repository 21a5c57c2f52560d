//! Prevents a download that is truncated, or mixes two files, from looking complete to the client.
//!
//! HTTP/1.0 has no chunked encoding, and nginx uses it for its backends by default. Only the
//! `Content-Length` then distinguishes a lost connection from the end of the file. So a stream that
//! fails must do so before it has sent that many bytes.

use std::future::ready;
use std::io;

use axum::BoxError;
use axum::http::{HeaderMap, header};
use futures_util::{Stream, TryStreamExt};

/// Makes a stream fail instead of yielding the chunk that exceeds the announced `length`. A client
/// would stop reading at that length, and take the download for complete.
pub(super) fn fail_beyond_length<E: Into<BoxError>>(
    length: u64,
    chunks: impl Stream<Item = Result<Vec<u8>, E>>,
) -> impl Stream<Item = Result<Vec<u8>, io::Error>> {
    let mut received = 0;
    chunks.map_err(io::Error::other).and_then(move |chunk| {
        received += chunk.len() as u64;
        if received > length {
            let why = format!("the download has more than the announced {length} bytes");
            tracing::warn!("{why}");
            return ready(Err(io::Error::other(why)));
        }
        ready(Ok(chunk))
    })
}

/// Returns the byte offset at which the client wants to resume the download of the file with this
/// `etag`, or 0 if it gets the whole file.
pub(super) fn resume_offset(headers: &HeaderMap, etag: &str) -> u64 {
    let is_other_file = headers
        .get(header::IF_RANGE)
        .is_some_and(|client_etag| client_etag != etag);
    if is_other_file {
        return 0;
    }
    open_range_start(headers).unwrap_or(0)
}

/// Parses a `Range` header of the form `bytes=START-`. Ranges with an end are not supported, since
/// the middle of an archive is useless to a client.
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
            let chunks = stream::iter([vec![0; 3], vec![0; 3]]).map(io::Result::Ok);
            let passed: Vec<bool> = fail_beyond_length(length, chunks)
                .map(|chunk| chunk.is_ok())
                .collect()
                .await;
            assert_eq!(passed, expected, "{length}");
        }
    }
}
