//! The DC/OS service account: logs in with its private key, and renews the token for Mesos
//! before it expires.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use etcd_config::load::json_text;
use etcd_config::text_file;
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use mesos_v1::Credential;
use reqwest::StatusCode;
use serde::Deserialize;
use serde_json::json;
use tracing::{info, warn};

/// DC/OS warns about longer ones.
const PROOF_IS_VALID_FOR: Duration = Duration::from_secs(120);
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(5);
/// A token is renewed when half of its time is over, and at least this often.
const RENEW_AT_LEAST_EVERY: Duration = Duration::from_secs(3600);

/// Why the service account cannot be used. No text has a part of the secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServiceAccountError {
    /// The file cannot be read.
    #[error("cannot read the secret of the service account in {}", .path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// It is something else.
    #[error("cannot use the secret of the service account: {0}")]
    NotASecret(String),
    /// The certificates cannot be used.
    #[error("cannot use the CAs of scheduler.mesos_ca: {0}")]
    Certificates(reqwest::Error),
    /// DC/OS does not know the account, or its key is another one.
    #[error("{endpoint} refuses the service account {uid}. Check its secret")]
    Refused {
        /// Where the login was tried.
        endpoint: String,
        /// The account.
        uid: String,
    },
}

/// A service account that can log in.
pub(crate) struct ServiceAccount {
    uid: String,
    endpoint: String,
    key: EncodingKey,
    client: reqwest::Client,
}

/// A service account that has logged in.
#[derive(Clone)]
pub(crate) struct Login {
    account: Arc<ServiceAccount>,
    /// Its clones in the Mesos clients see each new token.
    pub(crate) credential: Credential,
    first_expiry: Instant,
}

impl Login {
    /// Renews the token before it expires. It never returns.
    pub(crate) async fn keep_renewed(self) {
        let mut valid_for = self.first_expiry.saturating_duration_since(Instant::now());
        loop {
            tokio::time::sleep((valid_for / 2).min(RENEW_AT_LEAST_EVERY)).await;
            match self.account.new_token().await {
                Ok((token, time)) => {
                    self.credential.renew(token);
                    valid_for = time;
                }
                Err(error) => {
                    warn!(%error, "the token for Mesos is not renewed");
                    valid_for = TRY_AGAIN_AFTER * 2;
                }
            }
        }
    }
}

/// What a login gives.
#[derive(Deserialize)]
struct Token {
    token: String,
}

#[derive(Deserialize)]
struct Claims {
    exp: Option<f64>,
}

/// A client for DC/OS itself. The certificates are those of its authorities, if they are not
/// the system's.
///
/// # Errors
///
/// When the certificates cannot be used.
pub(crate) fn client(
    certificates: Option<&[u8]>,
) -> Result<reqwest::Client, reqwest::Error> {
    let mut client = etcd_resolver::http_client()
        .timeout(ANSWER_WITHIN)
        .no_proxy();
    if let Some(pem) = certificates {
        client = client.tls_certs_only(reqwest::Certificate::from_pem_bundle(pem)?);
    }
    client.build()
}

impl ServiceAccount {
    /// From the secret that DC/OS hands over: JSON, or the name of a file with it.
    ///
    /// # Errors
    ///
    /// When the secret or the certificates cannot be used.
    pub(crate) fn new(
        given: &str,
        certificates: Option<&[u8]>,
    ) -> Result<Self, ServiceAccountError> {
        let text = match given.trim_start().starts_with('{') {
            true => given.to_owned(),
            false => {
                let path = Path::new(given).to_owned();
                text_file::read(&path)
                    .map_err(|source| ServiceAccountError::File { path, source })?
            }
        };
        let wrong = ServiceAccountError::NotASecret;
        let names = ["uid", "private_key", "login_endpoint"];
        let [uid, key, endpoint] =
            json_text::string_fields(&text, names).map_err(wrong)?;
        let key = EncodingKey::from_rsa_pem(key.as_bytes())
            .map_err(|_| wrong("private_key is no RSA key in PEM format".to_owned()))?;
        Ok(ServiceAccount {
            uid,
            endpoint,
            key,
            client: client(certificates).map_err(ServiceAccountError::Certificates)?,
        })
    }

    /// The address of the cluster where the account logs in.
    pub(crate) fn cluster(&self) -> &str {
        self.endpoint.split("/acs/").next().unwrap_or_default()
    }

    /// Trusts the authorities that it was given.
    pub(crate) fn client(&self) -> &reqwest::Client {
        &self.client
    }

    /// Logs in. Waits for DC/OS if it does not answer, and fails if it refuses the account.
    pub(crate) async fn first_login(self) -> Result<Login, ServiceAccountError> {
        let (token, valid_for) = self.new_token().await?;
        info!(uid = self.uid, "the service account has logged in");
        Ok(Login {
            account: Arc::new(self),
            credential: Credential::new(token),
            first_expiry: Instant::now() + valid_for,
        })
    }

    /// The next value of the header `Authorization`, and how long it is valid.
    pub(crate) async fn new_token(
        &self,
    ) -> Result<(String, Duration), ServiceAccountError> {
        loop {
            match self.ask().await {
                Ok(response) if response.status() == StatusCode::UNAUTHORIZED => {
                    return Err(ServiceAccountError::Refused {
                        endpoint: self.endpoint.clone(),
                        uid: self.uid.clone(),
                    });
                }
                Ok(response) => {
                    let status = response.status();
                    let body = response.bytes().await.unwrap_or_default();
                    if let Ok(Token { token }) = serde_json::from_slice(&body) {
                        let valid_for = valid_for(&token);
                        return Ok((format!("token={token}"), valid_for));
                    }
                    warn!(%status, endpoint = self.endpoint, "no token from DC/OS");
                }
                Err(error) => {
                    let error = error.without_url();
                    warn!(%error, endpoint = self.endpoint, "cannot log in to DC/OS");
                }
            }
            tokio::time::sleep(TRY_AGAIN_AFTER).await;
        }
    }

    async fn ask(&self) -> Result<reqwest::Response, reqwest::Error> {
        let proof = json!({"uid": self.uid, "token": self.proof()});
        let request = self.client.post(&self.endpoint);
        let request = request.header("Content-Type", "application/json");
        request.body(proof.to_string()).send().await
    }

    /// A JSON web token that only the holder of the private key can make.
    fn proof(&self) -> String {
        let expires = (now() + PROOF_IS_VALID_FOR).as_secs();
        let claims = json!({"uid": self.uid, "exp": expires});
        // RSA cannot fail to sign a short text.
        encode(&Header::new(Algorithm::RS256), &claims, &self.key).unwrap_or_default()
    }
}

fn now() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// How long a token is valid. One that does not tell is renewed after an hour.
fn valid_for(token: &str) -> Duration {
    let claims = insecure_decode_claims::<Claims>(token).ok();
    let expires = claims.and_then(|claims| claims.exp);
    let expires = expires.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    expires.map_or(RENEW_AT_LEAST_EVERY * 2, |time| time.saturating_sub(now()))
}

#[cfg(test)]
pub(crate) mod tests;
