//! An HTTP client for uploading the parts of archives, even over slow connections.
//!
//! The response timeout of `reqwest` includes the time spent sending the request body, so it would
//! abort a slow upload. This client times out only when an upload makes no progress.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpService, ReqwestConnector,
};
use object_store::{ClientConfigKey, ClientOptions, Error};
use reqwest::header::CONTENT_LENGTH;
use reqwest::{Certificate, Client, ClientBuilder, Method, NoProxy, Proxy, Request, Url};
use rustls::ClientConfig;
use tokio::time::timeout;

use crate::s3_checksum::S3Checksum;

/// How long an upload may go without the network accepting more data or the server responding. It
/// is generous because the kernel still has a few megabytes to send after it has accepted the last
/// chunk.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The connect timeout, which is the same as in the default client of `object_store`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The size of the chunks in which a request body is passed to the HTTP client. Each accepted chunk
/// counts as progress.
const UPLOAD_CHUNK_BYTES: usize = 16 << 10;

/// Creates the HTTP clients through which `object_store` reaches a cloud store.
#[derive(Debug)]
pub(crate) struct Connector {
    stall_timeout: Duration,
    pub(crate) checksum: S3Checksum,
    /// The TLS configuration with additional trusted certificates. With `None`, only the host's CAs
    /// are trusted.
    tls: Option<ClientConfig>,
}

impl Connector {
    pub(crate) fn with_tls(tls: Option<ClientConfig>) -> Self {
        Connector {
            stall_timeout: STALL_TIMEOUT,
            checksum: S3Checksum::default(),
            tls,
        }
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let build_error = |why: reqwest::Error| Error::Generic {
            store: "HTTP",
            // Report the underlying cause, because the message of the `reqwest` error is only
            // "builder error".
            source: match std::error::Error::source(&why) {
                Some(cause) => format!("{cause}. Is ca-certificates installed?").into(),
                None => why.into(),
            },
        };
        let builder = || client_builder(options, self.tls.as_ref());
        // The default client of `object_store` does not accept a custom TLS configuration, so build
        // an equivalent client if there is one.
        let default_client = match self.tls {
            Some(_) => {
                let default_client = builder().and_then(|builder| {
                    builder
                        .connect_timeout(CONNECT_TIMEOUT)
                        .read_timeout(crate::connecting::READ_TIMEOUT)
                        .build()
                });
                HttpClient::new(default_client.map_err(build_error)?)
            }
            None => ReqwestConnector::default().connect(options)?,
        };
        Ok(HttpClient::new(UploadService {
            upload_client: builder()
                .and_then(ClientBuilder::build)
                .map_err(build_error)?,
            default_client,
            stall_timeout: self.stall_timeout,
            checksum: self.checksum.clone(),
        }))
    }
}

/// Returns an HTTP client builder with the operator's proxy and TLS settings, and without a
/// response timeout.
fn client_builder(
    options: &ClientOptions,
    tls: Option<&ClientConfig>,
) -> reqwest::Result<ClientBuilder> {
    let value = |key| options.get_config_value(&key);
    let is_on = |key| value(key).is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let mut client = etcd_resolver::http_client()
        .https_only(!is_on(ClientConfigKey::AllowHttp))
        .tls_danger_accept_invalid_certs(is_on(
            ClientConfigKey::AllowInvalidCertificates,
        ));
    if let Some(url) = value(ClientConfigKey::ProxyUrl) {
        let excludes = value(ClientConfigKey::ProxyExcludes).unwrap_or_default();
        let proxy = Proxy::all(url)?.no_proxy(NoProxy::from_string(&excludes));
        client = client.proxy(proxy);
    }
    if let Some(text) = value(ClientConfigKey::ProxyCaCertificate) {
        client = client.tls_certs_merge([Certificate::from_pem(text.as_bytes())?]);
    }
    if let Some(tls) = tls
        && !is_on(ClientConfigKey::AllowInvalidCertificates)
    {
        client = client.tls_backend_preconfigured(tls.clone());
    }
    Ok(client)
}

#[derive(Debug)]
struct UploadService {
    default_client: HttpClient,
    upload_client: Client,
    stall_timeout: Duration,
    checksum: S3Checksum,
}

#[async_trait]
impl HttpService for UploadService {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.checksum.add_to(&mut request).await?;
        let length = request.body().content_length();
        if request.method() != Method::PUT || length <= UPLOAD_CHUNK_BYTES {
            return self.default_client.execute(request).await;
        }
        let (head, body) = request.into_parts();
        let url: Result<Url, _> = head.uri.to_string().parse();
        let url = url.map_err(|why| HttpError::new(HttpErrorKind::Unknown, why))?;
        let mut request = Request::new(head.method, url);
        *request.headers_mut() = head.headers;
        request.headers_mut().insert(CONTENT_LENGTH, length.into());
        let chunks_sent = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&chunks_sent);
        let pieces = body.into_data_stream().map_ok(|mut data| {
            let pieces = std::iter::from_fn(move || {
                let piece = data.split_to(data.len().min(UPLOAD_CHUNK_BYTES));
                (!piece.is_empty()).then_some(Ok::<_, HttpError>(piece))
            });
            stream::iter(pieces)
        });
        let pieces = pieces.try_flatten().inspect(move |_| {
            counter.fetch_add(1, Ordering::Relaxed);
        });
        *request.body_mut() = Some(reqwest::Body::wrap_stream(pieces));
        let response = async {
            let answer = self.upload_client.execute(request).await?;
            let (status, headers) = (answer.status(), answer.headers().clone());
            let mut buffered = HttpResponse::new(answer.bytes().await?.into());
            (*buffered.status_mut(), *buffered.headers_mut()) = (status, headers);
            Ok(buffered)
        };
        let mut response = pin!(response);
        loop {
            let before = chunks_sent.load(Ordering::Relaxed);
            match timeout(self.stall_timeout, &mut response).await {
                Ok(answer) => return answer.map_err(retryable_error),
                Err(_) if chunks_sent.load(Ordering::Relaxed) > before => {}
                Err(why) => return Err(HttpError::new(HttpErrorKind::Timeout, why)),
            }
        }
    }
}

/// Converts a failed upload into an error that `object_store` retries. Sending a part twice is
/// safe.
fn retryable_error(why: reqwest::Error) -> HttpError {
    let kind = match why.is_connect() {
        true => HttpErrorKind::Connect,
        false => HttpErrorKind::Interrupted,
    };
    HttpError::new(kind, why.without_url())
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use object_store::PutPayload;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    const UPLOAD_BYTES: usize = 24 << 20;
    const STALL_TIMEOUT: Duration = Duration::from_secs(2);

    /// Uploads a part of `UPLOAD_BYTES` bytes to a server that slowly reads `bytes_to_read` bytes of it.
    /// The server responds only if that is the whole part.
    async fn send(bytes_to_read: usize) -> Result<u16, HttpErrorKind> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/part", listener.local_addr().unwrap());
        let serving = tokio::spawn(async move {
            let (mut client, _) = listener.accept().await.unwrap();
            let (mut piece, mut left) = (vec![0; 256 << 10], bytes_to_read);
            while left > 0 {
                tokio::time::sleep(Duration::from_millis(30)).await;
                left = left.saturating_sub(client.read(&mut piece).await.unwrap());
            }
            if bytes_to_read == UPLOAD_BYTES {
                let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
                client.write_all(answer).await.unwrap();
            }
            // Keep the connection open.
            std::future::pending::<()>().await;
        });
        let connector = Connector {
            stall_timeout: STALL_TIMEOUT,
            ..Connector::with_tls(None)
        };
        let options = ClientOptions::new().with_allow_http(true);
        let client = connector.connect(&options).unwrap();
        let mut request =
            HttpRequest::new(PutPayload::from(vec![7; UPLOAD_BYTES]).into());
        *request.method_mut() = Method::PUT;
        *request.uri_mut() = url.parse().unwrap();
        let answer = client.execute(request).await;
        serving.abort();
        let answer = answer.map(|it| it.status().as_u16());
        answer.map_err(|why| why.kind())
    }

    #[tokio::test]
    async fn an_upload_to_s3_has_a_signed_checksum() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let settings = [
            ("AWS_ENDPOINT", &*endpoint),
            ("AWS_REGION", "r"),
            ("AWS_ACCESS_KEY_ID", "a"),
            ("AWS_SECRET_ACCESS_KEY", "b"),
        ];
        let store = crate::Store::open(
            "s3://locked",
            settings.map(|(name, value)| (name.to_owned(), value.to_owned())),
            "etcd",
        )
        .unwrap();
        tokio::spawn(async move { store.try_writing().await });
        let (mut client, _) = timeout(10 * STALL_TIMEOUT, listener.accept())
            .await
            .unwrap()
            .unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(client.read_u8().await.unwrap().into());
        }
        // The expected value is the MD5 of "test", the content that `try_writing` uploads.
        assert!(
            head.contains("content-md5: CY9rzUYh03PK3k6DJie09g=="),
            "{head}"
        );
        assert!(head.contains("SignedHeaders=content-md5;"), "{head}");
    }

    #[tokio::test]
    async fn only_silence_ends_an_upload() {
        let started = Instant::now();
        assert_eq!(send(UPLOAD_BYTES).await, Ok(200));
        assert!(started.elapsed() > STALL_TIMEOUT);
        assert_eq!(send(1 << 20).await, Err(HttpErrorKind::Timeout));
    }
}
