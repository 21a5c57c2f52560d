//! Adds a signed `Content-MD5` to S3 uploads.
//!
//! Object Lock rejects uploads without a checksum, and older S3 servers reject the
//! `x-amz-checksum-*` headers that `object_store` can send. Amazon requires that
//! `Content-MD5` is signed, but `object_store` signs before we see a request, so the
//! request is signed again.

use std::error::Error;
use std::sync::{Arc, OnceLock, Weak};

use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::TryStreamExt;
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::CredentialProvider;
use object_store::aws::{AwsAuthorizer, AwsCredential, AwsCredentialProvider};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest};
use reqwest::Method;
use reqwest::header::AUTHORIZATION;

type Provider = dyn CredentialProvider<Credential = AwsCredential>;

/// Adds a signed `Content-MD5` header to S3 uploads. It leaves requests unchanged until
/// [`Self::sign_with`] has supplied the credentials.
#[derive(Clone, Debug, Default)]
pub(crate) struct S3Checksum {
    /// The reference is weak to avoid a cycle: a credential provider can own an HTTP client, which
    /// owns this struct.
    credentials: Arc<OnceLock<Weak<Provider>>>,
}

impl S3Checksum {
    /// Sets the credentials for signing. They cannot be passed at construction, because the store
    /// creates them only after its HTTP client.
    pub(crate) fn sign_with(&self, credentials: &AwsCredentialProvider) {
        self.credentials.get_or_init(|| Arc::downgrade(credentials));
    }

    /// Adds the checksum if `request` is a signed upload.
    pub(crate) async fn add_to(
        &self,
        request: &mut HttpRequest,
    ) -> Result<(), HttpError> {
        let Some(provider) = self.credentials.get().and_then(Weak::upgrade) else {
            return Ok(());
        };
        let Some(signature) = Signature::of_upload(request) else {
            return Ok(());
        };
        let mut chunks = request.body().clone().into_data_stream();
        let mut md5 = Md5::new();
        while let Some(chunk) = chunks.try_next().await? {
            md5.update(&chunk);
        }
        let checksum = BASE64_STANDARD.encode(md5.finalize());
        let checksum = checksum.parse().map_err(http_error)?;
        request.headers_mut().insert("content-md5", checksum);

        let credential = provider.get_credential().await.map_err(http_error)?;
        AwsAuthorizer::new(&credential, "s3", &signature.region)
            .with_sign_payload(signature.payload_sha256.is_some())
            .try_authorize(request, signature.payload_sha256.as_deref())
            .map_err(http_error)
    }
}

/// The parameters of a request's AWS Signature Version 4 that must stay the same when the request
/// is signed again.
struct Signature {
    region: String,
    /// `None` for `UNSIGNED-PAYLOAD`.
    payload_sha256: Option<Vec<u8>>,
}

impl Signature {
    fn of_upload(request: &HttpRequest) -> Option<Self> {
        let headers = request.headers();
        // Skip requests to S3 directory buckets, which are signed with session keys and have no
        // Object Lock.
        if request.method() != Method::PUT
            || headers.contains_key("x-amz-s3session-token")
        {
            return None;
        }
        // The header contains `Credential=KEY/DATE/REGION/s3/aws4_request`.
        let authorization = headers.get(AUTHORIZATION)?.to_str().ok()?;
        let (scope, _) = authorization.split_once("/s3/aws4_request")?;
        let (_, region) = scope.rsplit_once('/')?;
        Some(Signature {
            region: region.to_owned(),
            payload_sha256: hex::decode(headers.get("x-amz-content-sha256")?).ok(),
        })
    }
}

fn http_error(error: impl Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, error)
}
