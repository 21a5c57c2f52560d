use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::rsa::{KeyPair, KeySize};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD as BASE64};
use serde_json::Value;

use super::*;

/// A new private key in PEM format.
pub(crate) fn new_key() -> String {
    let key = KeyPair::generate(KeySize::Rsa2048).unwrap();
    let der: Pkcs8V1Der<'_> = key.as_der().unwrap();
    let text = STANDARD.encode(der.as_ref());
    format!("-----BEGIN PRIVATE KEY-----\n{text}\n-----END PRIVATE KEY-----\n")
}

/// Logins so far.
pub(crate) type Logins = Arc<AtomicUsize>;

/// Stands in for DC/OS: checks the form of the proof, and gives tokens for two seconds.
async fn log_in(
    State(logins): State<Logins>,
    Json(proof): Json<Value>,
) -> (StatusCode, String) {
    let parts: Vec<&str> = proof["token"].as_str().unwrap().split('.').collect();
    let claims: Value =
        serde_json::from_slice(&BASE64.decode(parts[1]).unwrap()).unwrap();
    assert_eq!(claims["uid"], proof["uid"]);
    assert_eq!(
        BASE64.decode(parts[2]).unwrap().len(),
        256,
        "RSA with 2048 bits"
    );
    if proof["uid"] != "etcd-principal" {
        return (StatusCode::UNAUTHORIZED, "{}".to_owned());
    }
    let number = logins.fetch_add(1, Ordering::SeqCst);
    let claims = json!({"exp": now().as_secs() + 2, "number": number}).to_string();
    let token = format!("h.{}.s", BASE64.encode(claims));
    (StatusCode::OK, json!({"token": token}).to_string())
}

/// An account of this stand-in, which may have more pages.
pub(crate) async fn account(uid: &str, more: axum::Router) -> (ServiceAccount, Logins) {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let logins = Logins::default();
    let login = "/acs/api/v1/auth/login";
    let router = axum::Router::new().route(login, post(log_in));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}{login}", listener.local_addr().unwrap());
    let router = router.with_state(Arc::clone(&logins)).merge(more);
    tokio::spawn(async move { axum::serve(listener, router).await });
    let secret = json!({
        "scheme": "RS256", "uid": uid, "private_key": new_key(), "login_endpoint": endpoint,
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), secret.to_string()).unwrap();
    let by_file = ServiceAccount::new(file.path().to_str().unwrap(), None).unwrap();
    let by_text = ServiceAccount::new(&secret.to_string(), None).unwrap();
    assert_eq!(by_file.uid, by_text.uid);
    (by_file, logins)
}

#[tokio::test]
async fn the_token_is_renewed_before_it_expires_also_after_a_panic() {
    let (account, logins) = account("etcd-principal", axum::Router::new()).await;
    let login = account.first_login().await.unwrap();
    let (supervisor, starts) = (
        crate::start::supervisor::Supervisor::default(),
        Arc::new(AtomicUsize::new(0)),
    );
    supervisor.spawn("dcos-login", &login, move |login| {
        let is_first = starts.fetch_add(1, Ordering::SeqCst) == 0;
        async move {
            assert!(!is_first, "the first run panics");
            login.keep_renewed().await;
        }
    });
    let renewed = async {
        while logins.load(Ordering::SeqCst) < 3 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(30), renewed).await;
    assert!(in_time.is_ok(), "renewed {logins:?} times");
}

#[tokio::test]
async fn an_unknown_account_is_told() {
    let (account, _) = account("nobody", axum::Router::new()).await;
    let error = account.first_login().await.err().unwrap().to_string();
    assert!(
        error.contains("refuses the service account nobody"),
        "{error}"
    );
}

#[test]
fn secrets_that_are_none() {
    let check = |given: &str, expected: &str| {
        let Err(error) = ServiceAccount::new(given, None) else {
            panic!("{given} was taken");
        };
        assert!(error.to_string().contains(expected), "{error}");
    };
    check(
        "/no/such/file",
        "cannot read the secret of the service account",
    );
    check("{}", "uid is missing");
    let no_key = r#"{"uid": "a", "private_key": "b", "login_endpoint": "c"}"#;
    check(no_key, "private_key is no RSA key in PEM format");
}
