//! Stands in for DC/OS Enterprise: service accounts log in, and its authority signs for them. The
//! certificates are real.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::routing::post;
use jsonwebtoken::{
    Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, encode,
    get_current_timestamp,
};
use rcgen::{
    CertificateParams, CertificateSigningRequestParams, DnType, ExtendedKeyUsagePurpose,
    Issuer, KeyPair, PKCS_RSA_SHA256, RsaKeySize,
};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::tls;

const UID: &str = "etcd-principal";
/// Scaled down from days, so that a test outlives its first token.
const SCALED_TOKEN_LIFETIME_SECONDS: u64 = 30;

/// The IAM, with one service account.
struct Iam {
    account: DecodingKey,
    /// Signs authentication tokens.
    secret: Vec<u8>,
}

impl Iam {
    fn new(account: &KeyPair) -> Result<Self> {
        Ok(Iam {
            account: DecodingKey::from_rsa_der(account.public_key_raw()),
            secret: KeyPair::generate()?.serialize_der(),
        })
    }

    /// Exchanges a login token of the service account for an authentication token.
    fn log_in(&self, request: &Value) -> Option<String> {
        let token = request["token"].as_str()?;
        if request["uid"] != UID || !is_valid(token, &self.account, Algorithm::RS256) {
            return None;
        }
        let expiry = get_current_timestamp() + SCALED_TOKEN_LIFETIME_SECONDS;
        let claims = json!({"uid": UID, "exp": expiry});
        let key = EncodingKey::from_secret(&self.secret).ok()?;
        encode(&Header::new(Algorithm::HS256), &claims, &key).ok()
    }

    fn authenticate(&self, headers: &HeaderMap) -> Result<(), StatusCode> {
        let value = headers.get(header::AUTHORIZATION);
        let token = value.and_then(|it| it.to_str().ok()?.strip_prefix("token="));
        let key = DecodingKey::from_secret(&self.secret);
        match token.zip(key.ok()) {
            Some((token, key)) if is_valid(token, &key, Algorithm::HS256) => Ok(()),
            _ => Err(StatusCode::UNAUTHORIZED),
        }
    }
}

fn is_valid(token: &str, key: &DecodingKey, algorithm: Algorithm) -> bool {
    let mut rules = Validation::new(algorithm);
    rules.leeway = 0;
    decode::<Value>(token, key, &rules).is_ok_and(|it| it.claims["uid"] == UID)
}

/// Starts it. Certificates are valid for so long. Gives what DC/OS has in
/// `DCOS_SERVICE_ACCOUNT_CREDENTIAL`.
///
/// # Errors
///
/// When there is no port or no certificate.
pub async fn start(valid_for: Duration) -> Result<String> {
    let (certificate, issuer) = tls::authority()?;
    let issuer = Arc::new(issuer);
    let account = KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048)?;
    let sign = move |iam: State<Arc<Iam>>, headers: HeaderMap, asked: Json<Value>| async move {
        iam.authenticate(&headers)?;
        sign(&issuer, &asked, valid_for)
            .map(|signed| Json(json!({"result": {"certificate": signed}})))
            .map_err(|_| StatusCode::BAD_REQUEST)
    };
    let bundle = move |iam: State<Arc<Iam>>, headers: HeaderMap, asked: Json<Value>| async move {
        let result = json!({"bundle": asked["certificate"], "root": certificate});
        iam.authenticate(&headers)
            .map(|()| Json(json!({"result": result})))
    };
    let log_in = |iam: State<Arc<Iam>>, asked: Json<Value>| async move {
        let token = iam.log_in(&asked).ok_or(StatusCode::UNAUTHORIZED);
        token.map(|token| Json(json!({"token": token})))
    };
    let router = axum::Router::new()
        .route("/acs/api/v1/auth/login", post(log_in))
        .route("/ca/api/v2/sign", post(sign))
        .route("/ca/api/v2/bundle", post(bundle))
        .with_state(Arc::new(Iam::new(&account)?));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let login = format!("http://{}/acs/api/v1/auth/login", listener.local_addr()?);
    tokio::spawn(async move { axum::serve(listener, router).await });
    let secret = json!({
        "scheme": "RS256", "uid": UID, "login_endpoint": login,
        "private_key": account.serialize_pem(),
    });
    Ok(secret.to_string())
}

fn sign(
    issuer: &Issuer<'static, KeyPair>,
    asked: &Value,
    valid_for: Duration,
) -> Result<String> {
    let hosts: Vec<String> = serde_json::from_value(asked["hosts"].clone())?;
    let mut params = CertificateParams::new(hosts)?;
    let request = asked["certificate_request"].as_str().unwrap_or_default();
    let request = CertificateSigningRequestParams::from_pem(request)?;
    match asked["subject"]["CN"]
        .as_str()
        .filter(|name| !name.is_empty())
    {
        Some(name) => params.distinguished_name.push(DnType::CommonName, name),
        // As CFSSL does.
        None => params.distinguished_name = request.params.distinguished_name.clone(),
    }
    params.not_after = (SystemTime::now() + valid_for).into();
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let request = CertificateSigningRequestParams {
        params,
        public_key: request.public_key,
    };
    Ok(request.signed_by(issuer)?.pem())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_login_gives_access() {
        let account =
            KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048).unwrap();
        let iam = Iam::new(&account).unwrap();
        let key = EncodingKey::from_rsa_pem(account.serialize_pem().as_bytes()).unwrap();
        let log_in = |uid: &str, expiry: u64| {
            let claims = json!({"uid": uid, "exp": expiry});
            let token = encode(&Header::new(Algorithm::RS256), &claims, &key).unwrap();
            iam.log_in(&json!({"uid": UID, "token": token}))
        };
        let now = get_current_timestamp();
        assert_eq!(log_in("other", now + 60), None);
        assert_eq!(log_in(UID, now - 5), None);

        let mut headers = HeaderMap::new();
        assert!(iam.authenticate(&headers).is_err());
        let value = format!("token={}", log_in(UID, now + 60).unwrap());
        headers.insert(header::AUTHORIZATION, value.parse().unwrap());
        assert!(iam.authenticate(&headers).is_ok());
    }
}
