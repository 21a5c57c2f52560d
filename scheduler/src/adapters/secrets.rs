//! Secrets of operators: in files, behind URLs on clusters without a secret store, or in the
//! secret store of DC/OS Enterprise.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use etcd_config::text_file;
use futures_util::future::BoxFuture;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use tokio::time::timeout;

use crate::adapters::retired_secrets::RevokedSecrets;
use crate::adapters::service_account::ServiceAccount;

const FETCHED_WITHIN: Duration = Duration::from_secs(10);

/// What the place of a secret in the store of DC/OS begins with.
const IN_DCOS: &str = "secret:";
const URLS: [&str; 2] = ["http://", "https://"];

/// What an option names, and why it cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot use {option} ({place}): {why}")]
pub(crate) struct Unusable {
    /// The option.
    pub(crate) option: &'static str,
    /// Its value. URLs may have a password, and are left out.
    pub(crate) place: String,
    /// What is wrong, and what would be right.
    pub(crate) why: String,
}

impl Unusable {
    /// `place` is the value of the option.
    pub(crate) fn new(
        option: &'static str,
        place: impl Display,
        why: impl Display,
    ) -> Self {
        let place = place.to_string();
        let is_url = URLS.iter().any(|it| place.starts_with(it));
        Unusable {
            option,
            place: if is_url { "a URL".to_owned() } else { place },
            why: why.to_string(),
        }
    }
}

/// Reads what an option names: a file, a URL or `secret:PATH`.
#[derive(Clone, Default)]
pub(crate) struct SecretReader {
    /// Who reads the secret store of DC/OS.
    account: Option<Arc<ServiceAccount>>,
    pub(crate) revoked: RevokedSecrets,
}

impl SecretReader {
    pub(crate) fn new(account: Option<ServiceAccount>, revoked: RevokedSecrets) -> Self {
        let account = account.map(Arc::new);
        SecretReader { account, revoked }
    }

    /// Reads only files and URLs, as a standby and `init` do.
    pub(crate) fn without_account() -> Self {
        SecretReader::new(None, RevokedSecrets::default())
    }

    /// The password of etcd's user `root`, if there is one.
    pub(crate) async fn root_password(
        &self,
        place: Option<&str>,
    ) -> Result<Option<String>, Unusable> {
        let Some(place) = place else {
            return Ok(None);
        };
        let text = self.read_text(place).await;
        let text = text.map_err(|why| Unusable::new("etcd.root_password", place, why))?;
        Ok(Some(text.trim().to_owned()))
    }

    /// The password of `root`, unless it is revoked. `root` then keeps its current password.
    pub(crate) async fn root_password_to_set(
        &self,
        source: Option<&str>,
    ) -> Result<Option<String>, Unusable> {
        let password = self.root_password(source).await?;
        Ok(password.filter(|password| {
            !self
                .revoked
                .has_password(source.unwrap_or_default(), password)
        }))
    }

    /// Reads text that people wrote, with any program: see [`text_file`]. An error repeats nothing of the text.
    pub(crate) async fn read_text(&self, place: &str) -> Result<String, String> {
        let bytes = self.read(place).await?;
        text_file::decode(&bytes).map_err(|why| why.to_string())
    }

    /// Reads the exact bytes, which encryption keys need. A URL may have a password, so no error repeats it.
    pub(crate) async fn read(&self, place: &str) -> Result<Vec<u8>, String> {
        if let Some(path) = place.strip_prefix(IN_DCOS) {
            let account = self
                .account
                .as_deref()
                .ok_or("secrets of DC/OS need service.service_account_secret")?;
            let asked = timeout(FETCHED_WITHIN, ask_dcos(account, path)).await;
            return asked.unwrap_or_else(|_| Err("no answer from DC/OS".to_owned()));
        }
        if !URLS.iter().any(|scheme| place.starts_with(scheme)) {
            return tokio::fs::read(place).await.map_err(|why| why.to_string());
        }
        let text = get(place)
            .await
            .map_err(|why| why.without_url().to_string())?;
        if text.trim_ascii_start().starts_with(b"<") {
            return Err("the answer is a web page".to_owned());
        }
        Ok(text)
    }
}

async fn get(url: &str) -> Result<Vec<u8>, reqwest::Error> {
    let client = etcd_resolver::http_client()
        .timeout(FETCHED_WITHIN)
        .build()?;
    let answer = client.get(url).send().await?.error_for_status()?;
    Ok(answer.bytes().await?.to_vec())
}

/// DC/OS gives a secret as the bytes that it is, if asked for them. Without that, it depends on how the
/// secret was made: one that was made from a file never comes as JSON.
const AS_BYTES: &str = "application/octet-stream";

async fn ask_dcos(account: &ServiceAccount, path: &str) -> Result<Vec<u8>, String> {
    let (token, _) = account.new_token().await.map_err(|why| why.to_string())?;
    let path = path.trim_matches('/');
    let url = format!("{}/secrets/v1/secret/default/{path}", account.cluster());
    let request = account.client().get(url).header("Authorization", token);
    let answer = request.header(ACCEPT, AS_BYTES).send().await;
    let answer = answer.map_err(|why| why.without_url().to_string())?;
    let status = answer.status();
    if !status.is_success() {
        return Err(format!("the secret store of DC/OS answers {status}"));
    }
    let kind = answer.headers().get(CONTENT_TYPE);
    if !kind.is_some_and(|kind| kind.as_bytes().starts_with(AS_BYTES.as_bytes())) {
        return Err("DC/OS does not give it as bytes. Version 1.11 is needed".to_owned());
    }
    let secret = answer.bytes().await;
    let secret = secret.map_err(|why| why.without_url().to_string())?;
    Ok(secret.to_vec())
}

impl etcd_backup_service::SecretSource for SecretReader {
    fn read_text<'a>(&'a self, place: &'a str) -> BoxFuture<'a, Result<String, String>> {
        Box::pin(SecretReader::read_text(self, place))
    }
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderMap, StatusCode};
    use axum::response::{IntoResponse, Response};
    use axum::routing::get;
    use serde_json::json;

    use super::*;

    /// Gives a secret as the store of DC/OS does. `None` in place of its text means that it was made
    /// from a file.
    fn given(headers: &HeaderMap, text: Option<&str>, bytes: &[u8]) -> Response {
        let header = |name| headers.get(name).and_then(|it| it.to_str().ok());
        let is_known =
            header("Authorization").is_some_and(|it| it.starts_with("token=h."));
        let as_bytes = ([("Content-Type", AS_BYTES)], bytes.to_vec());
        match (header("Accept").unwrap_or("*/*"), text) {
            _ if !is_known => StatusCode::UNAUTHORIZED.into_response(),
            (AS_BYTES, _) | ("*/*", None) => as_bytes.into_response(),
            ("*/*" | "application/json", Some(text)) => {
                axum::Json(json!({"value": text})).into_response()
            }
            _ => StatusCode::NOT_ACCEPTABLE.into_response(),
        }
    }

    #[tokio::test]
    async fn the_store_of_dcos_has_texts_and_files() {
        const FILE: &[u8] = b"{\"value\": \"\xff\"}\n";
        let text =
            async |headers: HeaderMap| given(&headers, Some("hunter2"), b"hunter2");
        let file = async |headers: HeaderMap| given(&headers, None, FILE);
        let router = axum::Router::new()
            .route("/secrets/v1/secret/default/etcd/root", get(text))
            .route("/secrets/v1/secret/default/etcd/key", get(file))
            .route("/secrets/v1/secret/default/page", get("<html>"));
        let (account, _) =
            crate::adapters::service_account::tests::account("etcd-principal", router)
                .await;
        assert_eq!(ask_dcos(&account, "/etcd/root").await.unwrap(), b"hunter2");
        assert_eq!(ask_dcos(&account, "etcd/key").await.unwrap(), FILE);
        for (path, expected) in [("other", "404"), ("page", "not give it as bytes")] {
            let why = ask_dcos(&account, path).await.unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
    }
}
