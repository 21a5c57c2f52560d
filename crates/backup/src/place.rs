//! Where a store is, and what it says, in words for operators.

use std::error::Error;
use std::{io, iter};

use object_store::client::{HttpError, HttpErrorKind};
use object_store::path::Path;

use crate::StoreError;
use crate::settings::{self, CA_BUNDLE, Settings};

/// Stands for a secret.
const HIDDEN: &str = "***";
/// What TLS says of an answer without TLS.
const NO_TLS: &str = "corrupt message";

/// How `object_store` prints that HTTP status.
const STORE_FULL: &str = "507 Insufficient Storage";

/// How `object_store` begins the text of the HTTP status for a request that is too large.
const TOO_LARGE: &str = "status code: 413 ";

/// How rustls begins each error about a server's certificate.
const INVALID_CERTIFICATE: &str = "invalid peer certificate";
const UNTRUSTED: [&str; 3] = ["UnknownIssuer", "CaUsedAsEndEntity", "BadSignature"];

/// Where a store is.
pub(crate) struct Place {
    /// As operators wrote it.
    pub(crate) url: String,
    /// The server, with the name of its setting if it has one.
    server: String,
    secrets: Vec<String>,
}

impl Place {
    pub(crate) fn new(url: &str, settings: &Settings) -> Self {
        let server = settings::endpoint(settings).filter(|_| url.starts_with("s3"));
        let server = server.map(|(name, at)| format!("{name}={at}"));
        Place {
            server: server.unwrap_or_else(|| url.to_owned()),
            url: url.to_owned(),
            secrets: settings::secrets(settings),
        }
    }

    /// The URL of a file in it.
    pub(crate) fn url_of(&self, path: &Path) -> String {
        format!("{}/{path}", self.url.trim_end_matches('/'))
    }

    /// What the store said, without secrets.
    pub(crate) fn explain(&self, why: object_store::Error) -> StoreError {
        let text = self.in_words(&why);
        let hidden = self.secrets.iter();
        StoreError::Store(hidden.fold(text, |text, it| text.replace(it, HIDDEN)))
    }

    /// The same, of an archive that is being written.
    pub(crate) fn explain_writing(&self, why: io::Error) -> StoreError {
        match why.downcast::<object_store::Error>() {
            Ok(why) => self.explain(why),
            Err(why) => why.into(),
        }
    }

    /// rustls has no text for an unknown issuer or a self-signed certificate, and prints the name of its error.
    fn explain_certificate(&self, error: &str) -> String {
        let server = &self.server;
        let is_untrusted = UNTRUSTED.iter().any(|name| error.contains(name));
        if !is_untrusted {
            return format!("the certificate of {server} is refused: {error}");
        }
        let remedy = if self.url.starts_with("s3") {
            format!(
                "Add its CA, or the certificate itself, to {CA_BUNDLE} in backup.credentials"
            )
        } else {
            "Add its CA to those of the scheduler's host".to_owned()
        };
        format!(
            "the certificate of {server} is not trusted: it is self-signed, or its CA is unknown. {remedy}"
        )
    }

    fn in_words(&self, why: &object_store::Error) -> String {
        let server = &self.server;
        let causes = || iter::successors(Some(why as &dyn Error), |it| (*it).source());
        let mut of_http = causes().filter_map(|it| it.downcast_ref::<HttpError>());
        let deepest = causes().last().map(ToString::to_string).unwrap_or_default();
        match of_http.next().map(HttpError::kind) {
            Some(HttpErrorKind::Connect) if deepest.contains(NO_TLS) => {
                return format!(
                    "the server does not speak TLS: {server}. Write http:// instead of https://"
                );
            }
            Some(HttpErrorKind::Connect) if deepest.contains(INVALID_CERTIFICATE) => {
                return self.explain_certificate(&deepest);
            }
            Some(HttpErrorKind::Connect) => {
                return format!("no server answers at {server}: {deepest}");
            }
            Some(HttpErrorKind::Timeout) => {
                return format!("the server did not answer in time: {server}");
            }
            _ => {}
        }
        let text = why.to_string();
        if text.contains(TOO_LARGE) {
            return format!(
                "{server}, or a proxy before it, refuses requests of {} MiB. Raise its limit",
                crate::writing::PART_BYTES >> 20
            );
        }
        if let Some(message) = element(&text, "Message") {
            let code = element(&text, "Code").unwrap_or_default();
            let hint = if is_archived(code) {
                ". Retrieve the file from its archive storage class"
            } else {
                ""
            };
            // Each server has its own code for a full store.
            let status = if text.contains(STORE_FULL) {
                format!(", {STORE_FULL}")
            } else {
                String::new()
            };
            return format!("{server} answers: {message} ({code}{status}){hint}");
        }
        match why {
            object_store::Error::Generic { source, .. } => source.to_string(),
            _ => text,
        }
    }
}

/// Whether an error has the code of S3 or Azure for a file in an archive storage class.
pub(crate) fn is_archived(error: &str) -> bool {
    ["InvalidObjectState", "BlobArchived"]
        .iter()
        .any(|code| error.contains(code))
}

/// An element of the XML that S3 and others answer.
fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    let (inner, _) = rest.split_once("</")?;
    Some(inner.trim_end_matches('.'))
}
