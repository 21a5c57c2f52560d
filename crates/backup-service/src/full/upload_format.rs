//! Recognizes uploads that are neither a plain snapshot nor an archive: a `db.zst` file from the
//! API, or a file that was saved by mistake, such as an error page.

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use zstd::stream::raw::{Decoder, Operation};

type ByteStream = BoxStream<'static, Result<Bytes, String>>;

/// The first bytes of a zstd frame (RFC 8878, section 3.1.1).
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The maximum size of a decompressed chunk. It bounds memory use, because a few bytes of input can
/// expand to megabytes.
const MAX_CHUNK_BYTES: usize = 128 << 10;

/// Decompresses a stream that starts with a zstd frame, and passes any other stream through
/// unchanged. A truncated frame is not detected here, but by the snapshot's checksum.
pub(super) async fn decompress_zstd(mut data: ByteStream) -> Result<ByteStream, String> {
    let mut head = Vec::new();
    while head.len() < ZSTD_MAGIC.len() {
        let Some(chunk) = data.try_next().await? else {
            return Ok(stream::iter([Ok(head.into())]).boxed());
        };
        head.extend_from_slice(&chunk);
    }
    if !head.starts_with(&ZSTD_MAGIC) {
        return Ok(stream::iter([Ok(head.into())]).chain(data).boxed());
    }
    let reader = ZstdReader {
        decoder: Decoder::new().map_err(|error| error.to_string())?,
        input: head.into(),
        unread_input: data,
    };
    let chunks = stream::try_unfold(reader, async |mut reader| {
        Ok(reader.next().await?.map(|chunk| (chunk, reader)))
    });
    Ok(chunks.boxed())
}

struct ZstdReader {
    decoder: Decoder<'static>,
    input: Bytes,
    unread_input: ByteStream,
}

impl ZstdReader {
    async fn next(&mut self) -> Result<Option<Bytes>, String> {
        let mut output = vec![0; MAX_CHUNK_BYTES];
        loop {
            let status = self
                .decoder
                .run_on_buffers(&self.input, &mut output)
                .map_err(|error| format!("its zstd compression is damaged: {error}"))?;
            self.input = self.input.slice(status.bytes_read..);
            if status.bytes_written > 0 {
                output.truncate(status.bytes_written);
                return Ok(Some(output.into()));
            }
            if self.input.is_empty() {
                match self.unread_input.try_next().await? {
                    Some(chunk) => self.input = chunk,
                    None => return Ok(None),
                }
            }
        }
    }
}

/// Explains, from its first bytes, what an upload is if it was obviously saved by mistake instead
/// of a snapshot, such as a server's error page. Returns `None` for any other data.
pub(super) fn describe_mistake(head: &[u8]) -> Option<&'static str> {
    let is_text = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    Some(match head.trim_ascii_start() {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            "it is UTF-16 text, as PowerShell's `>` writes it. Download the snapshot again without a redirection"
        }
        [b'<', ..] => {
            "it is an HTML or XML page, perhaps an error or a login page of the server that it came from"
        }
        [b'{', ..] => {
            "it is JSON, perhaps an error of the server that it came from. `curl -f` saves no error"
        }
        text if !text.is_empty() && text.iter().all(is_text) => {
            "it is text, perhaps an error of the server that it came from. `curl -f` saves no error"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(data: &[u8], chunk_bytes: usize) -> Result<Vec<Bytes>, String> {
        let chunks: Vec<_> = data
            .chunks(chunk_bytes)
            .map(|chunk| Ok(Bytes::copy_from_slice(chunk)))
            .collect();
        decompress_zstd(stream::iter(chunks).boxed())
            .await?
            .try_collect()
            .await
    }

    #[tokio::test]
    async fn zstd_is_decompressed_in_small_pieces_and_other_data_is_unchanged() {
        let data = vec![7; 3 * MAX_CHUNK_BYTES + 5];
        let compressed = zstd::bulk::compress(&data, 0).unwrap();
        for chunk_bytes in [1, 3, 1 << 20] {
            let chunks = read(&compressed, chunk_bytes).await.unwrap();
            assert!(chunks.iter().all(|chunk| chunk.len() <= MAX_CHUNK_BYTES));
            assert!(chunks.concat() == data);
            for plain in [&b""[..], b"ab", b"a snapshot"] {
                assert_eq!(read(plain, chunk_bytes).await.unwrap().concat(), plain);
            }
        }
        let damaged = [&ZSTD_MAGIC[..], &[0xff; 30]].concat();
        assert!(read(&damaged, 7).await.unwrap_err().contains("damaged"));
    }
}
