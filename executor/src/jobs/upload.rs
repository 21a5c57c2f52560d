//! Uploads a database to the scheduler, encrypted with the scheduler's key.

use std::path::Path;

use anyhow::Context;
use etcd_launch::sealed_snapshot::SnapshotEncryptor;
use futures_util::{StreamExt, stream};
use tokio::fs::File;
use tokio::io::AsyncReadExt;

use crate::jobs::download::client_for;
use crate::volume::files::PathContext;

const CHUNK_BYTES: usize = 1 << 20;

/// Encrypts and uploads the file at `path`. `progress` is called with the bytes sent so far and the
/// size of the file.
///
/// There is no timeout here, since the scheduler cancels a stalled upload. Errors never contain the
/// URL, which is secret.
pub(crate) async fn upload(
    url: &str,
    path: &Path,
    progress: impl Fn(u64, u64) + Send + 'static,
) -> anyhow::Result<()> {
    let (url, header, encryptor) =
        SnapshotEncryptor::start_upload(url)?.context("the scheduler has sent no key")?;
    let file = File::open(path).await.with_path("open", path)?;
    let metadata = file.metadata().await.with_path("stat", path)?;
    let (length, mut sent) = (metadata.len(), 0);
    let chunks = stream::try_unfold(
        (file, path.to_owned(), Some(encryptor)),
        async |(mut file, path, encryptor)| {
            let Some(mut encryptor) = encryptor else {
                return anyhow::Ok(None);
            };
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            Ok(Some(
                match file.read_buf(&mut chunk).await.with_path("read", &path)? {
                    0 => (encryptor.finish()?, (file, path, None)),
                    _ => (encryptor.seal(&chunk)?, (file, path, Some(encryptor))),
                },
            ))
        },
    );
    let body = stream::iter([Ok(header)])
        .chain(chunks)
        .inspect(move |chunk| {
            sent += chunk.as_ref().map_or(0, Vec::len) as u64;
            progress(sent, length);
        });
    let request = client_for(&url, None)?
        .post(url)
        .body(reqwest::Body::wrap_stream(body));
    let response = request
        .send()
        .await
        .and_then(reqwest::Response::error_for_status);
    response.map_err(reqwest::Error::without_url)?;
    Ok(())
}
