//! The public keys with which DC/OS signs tokens.

use std::time::{Duration, Instant};

use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use serde::de::IgnoredAny;
use tokio::sync::Mutex;

const ANSWERS_WITHIN: Duration = Duration::from_secs(5);
/// DC/OS may have new keys. They are asked for at most so often.
const FETCH_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// Knows the keys.
#[derive(Debug)]
pub(crate) struct TokenKeys {
    url: String,
    client: reqwest::Client,
    /// When they were fetched, and what came.
    known: Mutex<Option<(Instant, Vec<DecodingKey>)>>,
}

impl TokenKeys {
    /// `url` is the address of the cluster.
    pub(crate) fn new(url: &str, client: reqwest::Client) -> Self {
        TokenKeys {
            url: format!("{url}/acs/api/v1/auth/jwks"),
            client,
            known: Mutex::default(),
        }
    }

    /// Whether DC/OS has certainly not signed this token, or it has expired. Open DC/OS before
    /// 1.13 publishes no keys, so nothing is certain there.
    pub(crate) async fn refuse(&self, token: Option<&str>) -> bool {
        let header = token.and_then(|token| decode_header(token).ok());
        let (Some(token), Some(Algorithm::RS256)) = (token, header.map(|it| it.alg))
        else {
            return false;
        };
        let is_good =
            |keys: &[DecodingKey]| keys.iter().any(|key| is_signed_with(key, token));
        let mut known = self.known.lock().await;
        if let Some((at, keys)) = known.as_ref()
            && (is_good(keys) || at.elapsed() < FETCH_AGAIN_AFTER)
        {
            return !keys.is_empty() && !is_good(keys);
        }
        let keys = self.fetch().await.unwrap_or_default();
        let refuses = !keys.is_empty() && !is_good(&keys);
        *known = Some((Instant::now(), keys));
        refuses
    }

    async fn fetch(&self) -> Result<Vec<DecodingKey>, reqwest::Error> {
        let request = self.client.get(&self.url).timeout(ANSWERS_WITHIN);
        let answer = request.send().await?.error_for_status()?;
        let set = serde_json::from_slice::<JwkSet>(&answer.bytes().await?);
        let keys = set.unwrap_or_default().keys;
        Ok(keys
            .iter()
            .filter_map(|key| DecodingKey::from_jwk(key).ok())
            .collect())
    }
}

fn is_signed_with(key: &DecodingKey, token: &str) -> bool {
    let mut rules = Validation::new(Algorithm::RS256);
    // Some tokens of services never expire.
    rules.required_spec_claims.clear();
    rules.validate_aud = false;
    decode::<IgnoredAny>(token, key, &rules).is_ok()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use axum::Json;
    use axum::http::StatusCode;
    use axum::routing::get;
    use jsonwebtoken::jwk::Jwk;
    use jsonwebtoken::{EncodingKey, Header, encode};
    use serde_json::json;

    use super::*;
    use crate::adapters::service_account::tests::new_key;

    /// DC/OS is a stand-in with real keys.
    #[tokio::test]
    async fn invented_and_old_tokens_are_refused() {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        static HAS_KEYS: AtomicBool = AtomicBool::new(true);
        let [ours, invented] =
            [0; 2].map(|_| EncodingKey::from_rsa_pem(new_key().as_bytes()).unwrap());
        let set = JwkSet {
            keys: vec![Jwk::from_encoding_key(&ours, Algorithm::RS256).unwrap()],
        };
        let answer = async move || match HAS_KEYS.load(Ordering::SeqCst) {
            true => Ok(Json(set)),
            false => Err(StatusCode::NOT_FOUND),
        };
        let router = axum::Router::new().route("/acs/api/v1/auth/jwks", get(answer));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, router).await });
        let token = |key: &EncodingKey, expires: u64| {
            let claims = json!({"uid": "alice", "exp": expires});
            encode(&Header::new(Algorithm::RS256), &claims, key).unwrap()
        };
        let keys = || TokenKeys::new(&url, reqwest::Client::new());
        let (later, before) = (u64::from(u32::MAX), 1);
        let known = keys();
        for (key, expires, refused) in [
            (&ours, later, false),
            (&ours, before, true),
            (&invented, later, true),
        ] {
            let refuses = known.refuse(Some(&token(key, expires))).await;
            assert_eq!(refuses, refused, "until {expires}");
        }
        // Admin Router decides about everything else.
        assert!(!known.refuse(Some("h.e.y")).await);
        assert!(!known.refuse(None).await);
        HAS_KEYS.store(false, Ordering::SeqCst);
        assert!(!keys().refuse(Some(&token(&invented, later))).await);
    }
}
