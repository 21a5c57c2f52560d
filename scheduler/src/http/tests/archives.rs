//! Tests downloads of backups. A download that is truncated, or that is resumed with a different
//! backup, must never look complete.

use axum::http::{HeaderMap, HeaderName, Version};
use etcd_backup::Manifest;

use super::*;

struct Download {
    status: u16,
    headers: HeaderMap,
    body: Vec<u8>,
}

impl Download {
    fn header(&self, name: HeaderName) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }
}

/// Returns 1 MiB of fake database content, which spans several chunks of a download and several
/// zstd blocks.
fn database() -> Vec<u8> {
    (0..1_u64 << 20)
        .map(|offset| ((offset * offset) >> 9) as u8)
        .collect()
}

async fn service_with_backup() -> (Service, Manifest) {
    let service = healthy();
    let backups = &service.state.backups;
    let database = database();
    let manifest = Manifest {
        id: etcd_backup::store::id(samples::NOW.0),
        cluster_id: service.state.published().cluster_id(),
        begun_at_ms: samples::NOW.0,
        database_bytes: database.len() as u64,
        ..Manifest::default()
    };
    let store = backups.open_store().await.unwrap();
    let mut writer = store.begin_for(&manifest).unwrap();
    writer.put(&database).await.unwrap();
    let manifest = writer.finish(manifest).await.unwrap();
    (service, manifest)
}

/// Sends a GET request over HTTP/1.0, which nginx uses by default when it proxies.
async fn download(
    service: &Service,
    path: &str,
    headers: &[(HeaderName, &str)],
) -> Download {
    let mut request = Request::get(path)
        .version(Version::HTTP_10)
        .header(header::AUTHORIZATION, WRITE);
    for (name, value) in headers {
        request = request.header(name, *value);
    }
    let request = request.body(Body::empty()).unwrap();
    let response = router(service.state.clone())
        .oneshot(request)
        .await
        .unwrap();
    let (parts, body) = response.into_parts();
    Download {
        status: parts.status.as_u16(),
        headers: parts.headers,
        body: to_bytes(body, usize::MAX).await.unwrap().to_vec(),
    }
}

#[tokio::test]
async fn every_format_has_a_length_over_http_1_0() {
    let (service, backup) = service_with_backup().await;
    for format in ["tar.gz", "db", "db.zst"] {
        let path = format!("/v1/backups/{}/archive?format={format}", backup.id);
        let full_download = download(&service, &path, &[]).await;
        assert_eq!(full_download.status, 200);
        let length = full_download.body.len().to_string();
        assert_eq!(
            full_download.header(header::CONTENT_LENGTH),
            Some(&*length),
            "{format}"
        );
        if format == "db.zst" {
            assert!(zstd::decode_all(&*full_download.body).unwrap() == database());
        }
    }
}

#[tokio::test]
async fn a_download_is_resumed_only_with_the_same_archive() {
    let (service, backup) = service_with_backup().await;
    let by_id = format!("/v1/backups/{}/archive", backup.id);
    let latest = "/v1/backups/latest/archive";
    let full_download = download(&service, &by_id, &[]).await;
    let etag = full_download.header(header::ETAG).unwrap();
    let weak = format!("W/{etag}");
    for (path, if_range, is_resumed) in [
        (&*by_id, None, true),
        (&by_id, Some(etag), true),
        (&by_id, Some("\"another\""), false),
        (&by_id, Some(&weak), false),
        (&by_id, Some("Fri, 18 Dec 2026 01:40:00 GMT"), false),
        (latest, None, false),
        (latest, Some(etag), false),
    ] {
        let mut headers = vec![(header::RANGE, "bytes=500-")];
        headers.extend(if_range.map(|value| (header::IF_RANGE, value)));
        let resumed = download(&service, path, &headers).await;
        let (status, from) = if is_resumed { (206, 500) } else { (200, 0) };
        assert_eq!(resumed.status, status, "{path} {if_range:?}");
        assert!(
            resumed.body == full_download.body[from..],
            "{path} {if_range:?}"
        );
    }
}

#[tokio::test]
async fn a_range_must_begin_within_the_archive() {
    let (service, backup) = service_with_backup().await;
    let path = format!("/v1/backups/{}/archive", backup.id);
    let length = backup.archive_bytes;
    let last = length - 1;
    for (from, status, range) in [
        (last, 206, format!("bytes {last}-{last}/{length}")),
        (length, 416, format!("bytes */{length}")),
        (u64::MAX, 416, format!("bytes */{length}")),
    ] {
        let requested = format!("bytes={from}-");
        let rest = download(&service, &path, &[(header::RANGE, &requested)]).await;
        assert_eq!(rest.status, status, "{from}");
        assert_eq!(rest.header(header::CONTENT_RANGE), Some(&*range));
    }
}
