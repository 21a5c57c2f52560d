//! Downloads files, without the limits of Mesos' fetcher. An agent kills an executor that has not
//! registered within a minute, and that includes what the fetcher does.

use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::Context;
use etcd_admin::SnapshotSum;
use etcd_backup::unpacking::Unpacker;
use etcd_launch::sealed_snapshot::{
    ARCHIVE_TYPE, ExecutorKey, PROOF_HEADER, STREAM_KEY_HEADER, SealError,
    SnapshotDecryptor,
};
use etcd_launch::status_labels::SNAPSHOT_KEY;
use mesos_v1::v1;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use tokio::fs::File;
use tokio::io::{AsyncWriteExt, BufWriter};

use super::error::JobError;
use crate::volume::files::PathContext;

/// How long the other side may say nothing.
const SILENT_AT_MOST: Duration = Duration::from_secs(60);

/// Each write to a file goes to another thread, so only large ones are worth it.
const WRITTEN_AT_ONCE: usize = 1 << 20;

/// Empty pages unpack to a hundred times their size, and the executor has little memory.
const UNPACKED_AT_ONCE: usize = 32 << 10;

const NO_AUTHORITIES: &str =
    "the agent has no CA certificates for HTTPS. Install ca-certificates there";

static KEY: LazyLock<Result<ExecutorKey, SealError>> = LazyLock::new(ExecutorKey::new);

pub(crate) fn public_key() -> String {
    KEY.as_ref().map(ExecutorKey::public).unwrap_or_default()
}

/// Announces the key in a status update. The scheduler encrypts snapshots for no other.
pub(crate) fn key_label() -> v1::Labels {
    let value = Some(public_key());
    v1::Labels {
        labels: vec![v1::Label {
            key: SNAPSHOT_KEY.to_owned(),
            value,
        }],
    }
}

/// Downloads a snapshot of etcd. Its checksum is compared while it comes, unless the scheduler has proven it, so nobody
/// has to read the file again for that.
pub(crate) async fn download_snapshot(
    url: &str,
    into: &Path,
    progress: impl Fn(u64),
) -> Result<(), JobError> {
    let attempt = async || {
        let download = Download::begin(url).await?;
        let mut sum = (!download.is_proven).then(SnapshotSum::default);
        let mut received = 0;
        let look_at = |piece: &[u8]| {
            if let Some(sum) = &mut sum {
                sum.feed(piece);
            }
            received += piece.len() as u64;
            progress(received);
        };
        download.save(into, look_at).await?;
        sum.map_or(Ok(()), SnapshotSum::finish)
            .map_err(anyhow::Error::msg)
    };
    let mut result = attempt().await;
    // The scheduler ends the stream of an executor that holds up the others.
    if result.as_ref().is_err_and(anyhow::Error::is::<SealError>) {
        tracing::warn!("the download has ended early; trying once more");
        result = attempt().await;
    }
    result.map_err(JobError::Download)
}

/// An agent may have no certificate authorities, and plain HTTP must still work there. Where it has
/// some, such a URL may redirect to HTTPS.
pub(crate) fn client_for(
    url: &str,
    read_timeout: Option<Duration>,
) -> anyhow::Result<reqwest::Client> {
    let builder = || {
        let builder = etcd_resolver::http_client().connect_timeout(SILENT_AT_MOST);
        read_timeout
            .into_iter()
            .fold(builder, reqwest::ClientBuilder::read_timeout)
    };
    match builder().build() {
        Err(_) if url.starts_with("http:") => Ok(builder().tls_certs_only([]).build()?),
        client => client.context(NO_AUTHORITIES),
    }
}

pub(crate) async fn download(url: &str, into: &Path) -> anyhow::Result<()> {
    Download::begin(url).await?.save(into, |_| {}).await
}

/// A response whose body is still to come. A scheduler with a key in its URL encrypts what it sends, and its archives are
/// unpacked. Errors never have the URL, which can be secret.
struct Download {
    response: reqwest::Response,
    opening: Option<SnapshotDecryptor>,
    unpacker: Option<Unpacker>,
    /// Whether the scheduler vouches for the checksum of the snapshot in its archive.
    is_proven: bool,
}

impl Download {
    async fn begin(url: &str) -> anyhow::Result<Self> {
        let client = client_for(url, Some(SILENT_AT_MOST))?;
        let (url, mut opening) =
            match SnapshotDecryptor::prepare_download_with(url, KEY.as_ref()?)? {
                Some((url, opening)) => (url, Some(opening)),
                None => (url.to_owned(), None),
            };
        let mut request = client.get(url);
        if opening.is_some() {
            request = request.header(ACCEPT, format!("{ARCHIVE_TYPE}, */*"));
        }
        let response = request.send().await;
        let response = response.and_then(reqwest::Response::error_for_status);
        let response = response.map_err(reqwest::Error::without_url)?;

        let headers = response.headers();
        let is_proven = match (&opening, headers.get(PROOF_HEADER)) {
            (Some(opening), Some(proof)) => opening.is_valid_proof(proof.as_bytes()),
            _ => false,
        };
        if let Some(key) = headers.get(STREAM_KEY_HEADER) {
            opening = opening
                .map(|opening| opening.with_stream_key(key.as_bytes()))
                .transpose()?;
        }
        let is_archive = headers
            .get(CONTENT_TYPE)
            .is_some_and(|media_type| media_type == ARCHIVE_TYPE);
        Ok(Download {
            unpacker: (is_archive && opening.is_some()).then(Unpacker::for_agents),
            response,
            opening,
            is_proven,
        })
    }

    async fn save(
        mut self,
        into: &Path,
        mut look_at: impl FnMut(&[u8]),
    ) -> anyhow::Result<()> {
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(into)
            .await
            .with_path("create", into)?;
        let mut file = BufWriter::with_capacity(WRITTEN_AT_ONCE, file);
        while let Some(piece) = self
            .response
            .chunk()
            .await
            .map_err(reqwest::Error::without_url)?
        {
            let opened = self
                .opening
                .as_mut()
                .map(|it| it.open(&piece))
                .transpose()?;
            let piece = opened.as_deref().unwrap_or(&piece);
            for part in piece.chunks(UNPACKED_AT_ONCE) {
                let unpacked = self
                    .unpacker
                    .as_mut()
                    .map(|unpacker| unpacker.unpack(part))
                    .transpose()?;
                let part = unpacked.as_deref().unwrap_or(part);
                look_at(part);
                file.write_all(part).await.with_path("write", into)?;
            }
        }
        self.opening.map_or(Ok(()), SnapshotDecryptor::finish)?;
        if let Some(mut unpacker) = self.unpacker {
            let last = unpacker.finish()?;
            look_at(&last);
            file.write_all(&last).await.with_path("write", into)?;
        }
        Ok(file.flush().await.with_path("write", into)?)
    }
}

#[cfg(test)]
mod tests {
    use etcd_launch::sealed_snapshot::{SchedulerKey, SnapshotRequest};
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;

    const PATH: &str = "secret/etcd_snapshot.db";
    const DATA: &[u8] = b"what clients have written";

    /// Answers one request as the scheduler does, and leaves out so many bytes at the end. Gives what was
    /// said on the wire.
    async fn answer(
        listener: TcpListener,
        key: SchedulerKey,
        missing: usize,
        as_archive: bool,
        proof: fn(&SnapshotRequest) -> String,
    ) -> Vec<u8> {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut heard = Vec::new();
        while !heard.ends_with(b"\r\n\r\n") {
            stream.read_buf(&mut heard).await.unwrap();
        }
        let request = String::from_utf8(heard.clone()).unwrap();
        let url = request.split(' ').nth(1).unwrap();
        let (begin, hidden) = url[11..].split_once('/').unwrap();
        let request = key.decrypt_request(begin, hidden).unwrap();
        assert_eq!(request.path, PATH);
        let (mut body, mut sealing) = request.start_response().unwrap();
        let mut packer = etcd_backup::archive::Packer::new(DATA.len() as u64, 1).unwrap();
        let archive = [packer.pack(DATA).unwrap(), packer.finish().unwrap()].concat();
        let (data, media_type) = if as_archive {
            (&archive[..], ARCHIVE_TYPE)
        } else {
            (DATA, "*/*")
        };
        assert!(String::from_utf8_lossy(&heard).contains(media_type));
        body.extend(sealing.seal(data).unwrap());
        body.extend(sealing.finish().unwrap());
        body.truncate(body.len() - missing);
        let head = format!(
            "HTTP/1.1 200 OK\r\ncontent-type: {media_type}\r\n{}content-length: {}\r\n\r\n",
            proof(&request),
            body.len()
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(&body).await.unwrap();
        [heard, body].concat()
    }

    #[tokio::test]
    async fn snapshots_come_encrypted() {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("etcd_snapshot.db");
        for (missing, as_archive) in
            [(0, false), (1, false), (20, false), (0, true), (20, true)]
        {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url =
                format!("http://{}/artifacts/{PATH}", listener.local_addr().unwrap());
            let key = SchedulerKey::new().unwrap();
            let url = key.add_to(&url);
            let heard = answer(listener, key, missing, as_archive, |_| String::new());
            let (downloaded, heard) = tokio::join!(download(&url, &file), heard);
            for secret in [&b"secret"[..], DATA] {
                assert!(!heard.windows(secret.len()).any(|it| it == secret));
            }
            if missing == 0 {
                downloaded.unwrap();
                assert_eq!(std::fs::read(&file).unwrap(), DATA);
            } else {
                assert!(downloaded.unwrap_err().to_string().contains("is truncated"));
            }
        }
    }

    /// [`DATA`] has no checksum, so its download succeeds only if that is not compared.
    #[tokio::test]
    async fn only_a_sealed_proof_replaces_the_checksum() {
        type Header = fn(&SnapshotRequest) -> String;
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("etcd_snapshot.db");
        let sealed: Header =
            |request| format!("{PROOF_HEADER}: {}\r\n", request.seal_proof().unwrap());
        let cases: [(Header, usize, bool); 4] = [
            (sealed, 0, true),
            (sealed, 20, false),
            (|_| format!("{PROOF_HEADER}: true\r\n"), 0, false),
            (|_| String::new(), 0, false),
        ];
        for (case, (proof, missing, succeeds)) in cases.into_iter().enumerate() {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let key = SchedulerKey::new().unwrap();
            let address = listener.local_addr().unwrap();
            let url = key.add_to(&format!("http://{address}/artifacts/{PATH}"));
            let (downloaded, _) = tokio::join!(
                download_snapshot(&url, &file, |_| {}),
                answer(listener, key, missing, true, proof)
            );
            assert_eq!(downloaded.is_ok(), succeeds, "{case}: {downloaded:?}");
        }
    }
}
