//! Tokens of DC/OS.
//!
//! DC/OS decides at its Admin Router who may use a service. The port of the scheduler can be
//! reached past Admin Router, so the scheduler asks there whether a token is good for this
//! service. It needs no permissions of its own for that. Tokens that DC/OS has not signed are
//! refused without a question.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use etcd_config::hide_url_passwords;
use jsonwebtoken::dangerous::insecure_decode_claims;
use reqwest::{Response, Url};
use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::refusal::Refusal;
use super::token_keys::TokenKeys;
use crate::adapters::service_account;
use crate::state::commands::Actor;

/// So long an answer of Admin Router counts. A permission that is taken away ends then.
const COUNTS_FOR: Duration = Duration::from_secs(60);
/// Nobody has more tokens than this at work within a minute.
const REMEMBERED: usize = 1000;
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// Admin Router renews its routes every 25 s.
const ROUTED_WITHIN: Duration = Duration::from_secs(30);

const NO_LOGINS: &str = "DC/OS demands no login. So anyone who can connect to the API can read \
    and destroy all data. Switch on logins in DC/OS.";

/// While the service is removed, DC/OS asks these without a token.
const OPEN_WHILE_REMOVED: [&str; 2] = ["/v1/plans/deploy", "/v1/state/frameworkId"];

/// Marks the requests by which this scheduler checks a token. If Admin Router strips too little of
/// the path, such a request arrives at a path that needs a token, and checking that one would never end.
pub(crate) const PROBE_HEADER: &str = "etcd-token-check";

/// Asks Admin Router about tokens.
#[derive(Debug)]
pub(crate) struct AdminRouter {
    client: reqwest::Client,
    /// A path of this service that needs no token here, as Admin Router offers it.
    probe: String,
    keys: TokenKeys,
    removes_service: bool,
    /// Whether DC/OS lets in everyone.
    is_open: AtomicBool,
    /// By the checksums of the tokens: when Admin Router answered, and what.
    answers: Mutex<BTreeMap<[u8; 32], (Instant, bool)>>,
}

#[derive(Deserialize)]
struct Claims {
    uid: String,
}

impl AdminRouter {
    /// `url` is the address of the cluster, `service` the name of this service there.
    ///
    /// # Errors
    ///
    /// When the certificates cannot be used.
    pub(crate) fn new(
        url: &str,
        service: &str,
        certificates: Option<&[u8]>,
        removes_service: bool,
    ) -> Result<Self, reqwest::Error> {
        let (url, service) = (url.trim_end_matches('/'), service.trim_matches('/'));
        let client = service_account::client(certificates)?;
        Ok(AdminRouter {
            keys: TokenKeys::new(url, client.clone()),
            client,
            probe: format!("{url}/service/{service}/v1/livez"),
            removes_service,
            is_open: AtomicBool::default(),
            answers: Mutex::default(),
        })
    }

    /// Who asks, or why they may not.
    pub(crate) async fn judge(
        &self,
        path: &str,
        token: Option<&str>,
    ) -> Result<Actor, Refusal> {
        if self.removes_service && OPEN_WHILE_REMOVED.contains(&path) {
            return Ok(Actor::anonymous());
        }
        // A cluster without logins lets everyone in, so no token can be good, too.
        let digest: [u8; 32] = Sha256::digest(token.unwrap_or_default()).into();
        let is_good = match self.remembered(&digest) {
            Some(is_good) => is_good,
            None => {
                let is_good = !self.keys.refuse(token).await && self.ask(token).await?;
                self.remember(digest, is_good);
                is_good
            }
        };
        match (is_good, token) {
            (true, token) => Ok(name_in(token.unwrap_or_default())),
            (false, None) => Err(Refusal::NoToken),
            (false, Some(_)) => Err(Refusal::WrongToken),
        }
    }

    async fn ask(&self, token: Option<&str>) -> Result<bool, Refusal> {
        let mut answer = self.send(&self.probe, token).await?;
        let url = answer.url().clone();
        // Strict clusters redirect to HTTPS. reqwest leaves out the token there.
        if adds_tls(&self.probe, &url) {
            answer = self.send(url.as_str(), token).await?;
        }
        let is_good = match answer.status().as_u16() {
            200 => true,
            401 | 403 => false,
            // It learns of a scheduler that has just started after some seconds.
            status => return Err(self.not_checked(&format!("it answered with {status}"))),
        };
        if token.is_none() {
            let was_open = self.is_open.swap(is_good, Ordering::Relaxed);
            if is_good && !was_open {
                tracing::warn!("{NO_LOGINS}");
            }
        }
        Ok(is_good)
    }

    async fn send(&self, url: &str, token: Option<&str>) -> Result<Response, Refusal> {
        let mut request = self.client.get(url).header(PROBE_HEADER, "1");
        if let Some(token) = token {
            request = request.header("Authorization", format!("token={token}"));
        }
        let answer = request.send().await;
        answer.map_err(|error| {
            let causes = std::iter::successors(error.source(), |cause| (*cause).source());
            let cause = causes
                .last()
                .map_or("no answer".to_owned(), ToString::to_string);
            self.not_checked(&cause)
        })
    }

    fn not_checked(&self, cause: &str) -> Refusal {
        Refusal::TokenNotChecked(format!("{}: {cause}", hide_url_passwords(&self.probe)))
    }

    /// Finds out whether DC/OS lets in everyone.
    pub(crate) async fn look_for_logins(&self) {
        let (started, mut logged) = (Instant::now(), String::new());
        while let Err(Refusal::TokenNotChecked(why)) = self.judge("", None).await {
            if started.elapsed() > ROUTED_WITHIN && why != logged {
                tracing::warn!(
                    "cannot check tokens with DC/OS. Is scheduler.dcos_url right? {why}"
                );
                logged = why;
            }
            tokio::time::sleep(ASK_AGAIN_AFTER).await;
        }
    }

    pub(crate) fn warning(&self) -> Option<&'static str> {
        self.is_open.load(Ordering::Relaxed).then_some(NO_LOGINS)
    }

    fn remembered(&self, digest: &[u8; 32]) -> Option<bool> {
        let answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        let (at, is_good) = answers.get(digest)?;
        (at.elapsed() < COUNTS_FOR).then_some(*is_good)
    }

    fn remember(&self, digest: [u8; 32], is_good: bool) {
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        answers.retain(|_, (at, _)| at.elapsed() < COUNTS_FOR);
        if answers.len() < REMEMBERED {
            answers.insert(digest, (Instant::now(), is_good));
        }
    }
}

/// Whether the second URL is on the same host as the first one, and only the second has TLS.
fn adds_tls(first: &str, second: &Url) -> bool {
    Url::parse(first).is_ok_and(|first| {
        first.host_str() == second.host_str()
            && (first.scheme(), second.scheme()) == ("http", "https")
    })
}

/// The user whom a token names. Admin Router has checked the token.
fn name_in(token: &str) -> Actor {
    match insecure_decode_claims::<Claims>(token) {
        Ok(Claims { uid }) if super::access::is_name(&uid) => Actor::named(&uid),
        _ => Actor::named("dcos-user"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::Router;
    use axum::http::{HeaderMap, StatusCode};
    use axum::response::Redirect;
    use axum::routing::get;
    use jsonwebtoken::{EncodingKey, Header, encode};
    use tokio::net::TcpListener;

    use super::*;
    use crate::api::access::Access;
    use crate::controllers::certificates::api_tls::Tls;
    use crate::http::server;

    /// Stands in for Admin Router.
    async fn answer(headers: HeaderMap) -> StatusCode {
        match headers.get("Authorization").map(|value| value.as_bytes()) {
            Some(b"token=good") => StatusCode::OK,
            Some(b"token=late") => StatusCode::NOT_FOUND,
            _ => StatusCode::UNAUTHORIZED,
        }
    }

    /// The URL of a stand-in.
    async fn serve(router: Router) -> String {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move { axum::serve(listener, router).await });
        format!("http://localhost:{port}/")
    }

    #[tokio::test]
    async fn a_cluster_without_logins_is_noticed() {
        for (status, is_open) in
            [(StatusCode::OK, true), (StatusCode::UNAUTHORIZED, false)]
        {
            let url = serve(Router::new().fallback(async move || status)).await;
            let asked = AdminRouter::new(&url, "etcd", None, false).unwrap();
            let access = Access::Dcos(asked);
            access.announce().await;
            assert_eq!(access.warning().is_some(), is_open, "{status}");
        }
    }

    /// Stands in for the Admin Router of a strict cluster, with a real certificate.
    #[tokio::test]
    async fn a_token_goes_along_to_https_on_the_same_host() {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let directory = tempfile::tempdir().unwrap();
        let [certificate, key] =
            ["cert.pem", "key.pem"].map(|name| directory.path().join(name));
        let names = ["localhost", "127.0.0.1"].map(str::to_owned);
        let own = rcgen::generate_simple_self_signed(names).unwrap();
        let pem = own.cert.pem();
        std::fs::write(&certificate, &pem).unwrap();
        std::fs::write(&key, own.signing_key.serialize_pem()).unwrap();
        let tls = Some(Arc::new(Tls::new(&certificate, &key, None).unwrap()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (router, forever) = (Router::new().fallback(answer), std::future::pending());
        tokio::spawn(server::serve(listener, router, tls, forever));
        for (host, expected) in [("localhost", "dcos-user"), ("127.0.0.1", "WrongToken")]
        {
            let https = format!("https://{host}:{port}/");
            let redirect = async move || Redirect::permanent(&https);
            let url = serve(Router::new().fallback(redirect)).await;
            let asked = AdminRouter::new(&url, "etcd", Some(pem.as_bytes()), false);
            let judged = asked.unwrap().judge("/v1/pod", Some("good")).await;
            let judged =
                judged.map_or_else(|why| format!("{why:?}"), |it| it.to_string());
            assert_eq!(judged, expected, "{host}");
        }
    }

    #[tokio::test]
    async fn admin_router_decides() {
        let router = Router::new().route("/service/team/etcd/v1/livez", get(answer));
        let url = serve(router).await;
        let check =
            async |removes: bool, path: &str, token: Option<&str>, expected: &str| {
                let admin_router =
                    AdminRouter::new(&url, "/team/etcd", None, removes).unwrap();
                for _ in 0..2 {
                    let judged = admin_router.judge(path, token).await;
                    let judged =
                        judged.map_or_else(|why| format!("{why:?}"), |it| it.to_string());
                    assert_eq!(judged, expected, "{path} {token:?}");
                }
            };
        check(false, "/v1/plans/deploy", Some("good"), "dcos-user").await;
        check(false, "/v1/plans/deploy", Some("bad"), "WrongToken").await;
        let late = format!(
            "TokenNotChecked(\"{url}service/team/etcd/v1/livez: it answered with 404\")"
        );
        check(false, "/v1/plans/deploy", Some("late"), &late).await;
        check(false, "/v1/plans/deploy", None, "NoToken").await;
        check(true, "/v1/plans/deploy", None, "anonymous").await;
        check(true, "/v1/pod", None, "NoToken").await;
    }

    #[test]
    fn names_of_users() {
        let claims = serde_json::json!({"uid": "alice@example.org", "exp": 1});
        let key = EncodingKey::from_secret(b"any").unwrap();
        let token = encode(&Header::default(), &claims, &key).unwrap();
        assert_eq!(name_in(&token).to_string(), "alice@example.org");
        assert_eq!(name_in("nothing").to_string(), "dcos-user");
    }
}
