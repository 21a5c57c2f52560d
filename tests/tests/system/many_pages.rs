//! A load test of the web UI: 200 browsers have it open while two operators run commands.

use std::time::{Duration, Instant};

use etcd_api::ServiceStatus;
use etcd_tests::Service;
use etcd_tests::scheduler::{PATIENCE, TOKEN, memory_kb};
use etcd_tests::service::pod;
use futures_util::future::join_all;
use reqwest::redirect::Policy;
use reqwest::{Client, Response, header};

const BROWSERS: usize = 200;
const MAX_MEMORY_GROWTH_KB: u64 = 10_000;
const HEALTHY: &str = "3 of 3 voters healthy; tolerates 1 failure";
/// The text that a paused pod shows until it is resumed.
const PAUSED: &str = "has paused the pod";

/// A simulated browser with its own session, in which the web UI is open.
struct BrowserSession {
    client: Client,
    url: String,
    cookie: String,
    /// The open event stream on which the web UI is notified of changes, or `None` if the scheduler
    /// did not grant this browser a stream.
    _event_stream: Option<Response>,
}

impl BrowserSession {
    async fn open(address: &str) -> Self {
        let client = Client::builder().redirect(Policy::none()).build().unwrap();
        let mut session = BrowserSession {
            client,
            url: format!("http://{address}/page/"),
            cookie: String::new(),
            _event_stream: None,
        };
        let signed_in = session.retry_until_answered(async || {
            let request = session.client.post(format!("{}sign-in", session.url));
            let request = request
                .header(header::ORIGIN, format!("http://{address}"))
                .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
            request.body(format!("token={TOKEN}")).send().await
        });
        let signed_in = signed_in.await;
        let cookie = signed_in.headers()[header::SET_COOKIE].to_str().unwrap();
        session.cookie = cookie.split(';').next().unwrap().to_owned();
        let event_stream = session.get("news").await;
        session._event_stream = event_stream
            .ok()
            .filter(|answer| answer.status().is_success());
        session
    }

    async fn get(&self, path: &str) -> reqwest::Result<Response> {
        let request = self.client.get(format!("{}{path}", self.url));
        request.header(header::COOKIE, &self.cookie).send().await
    }

    /// Repeats a request until it gets a response, as browsers do. All simulated browsers share one
    /// IP address, and the scheduler closes their idle connections to make space for new ones.
    async fn retry_until_answered(
        &self,
        send: impl AsyncFn() -> reqwest::Result<Response>,
    ) -> Response {
        let started = Instant::now();
        loop {
            match send().await {
                Ok(answer) => return answer,
                Err(error) => assert!(started.elapsed() < PATIENCE, "{error:?}"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Returns the part of the overview's HTML that shows the current state, without the history
    /// and events below it.
    async fn text(&self) -> String {
        let answer = self.retry_until_answered(async || self.get("").await).await;
        let text = answer.text().await.unwrap();
        let (current_state, _history) =
            text.split_once("aria-labelledby=\"history\"").unwrap();
        current_state.to_owned()
    }

    async fn wait_for(&self, sentence: &str) {
        let started = Instant::now();
        while !self.text().await.contains(sentence) {
            assert!(started.elapsed() < PATIENCE, "not shown: {sentence}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// A change by an operator appears in every open web UI, and 200 browsers cost the scheduler little
/// memory.
#[tokio::test(flavor = "multi_thread")]
async fn open_pages_show_what_is_so_and_cost_little() {
    let mut service = Service::deployed().await.unwrap();
    let address = service.address().to_owned();
    let first = BrowserSession::open(&address).await;
    first.wait_for(HEALTHY).await;
    let scheduler = service.scheduler_pid().unwrap();
    let before = memory_kb(scheduler, "VmRSS:").unwrap();
    let sessions = join_all((0..BROWSERS).map(|_| BrowserSession::open(&address))).await;
    for (command, sentence) in [
        (
            "pause",
            "2 of 3 voters healthy; cannot tolerate another failure",
        ),
        ("resume", HEALTHY),
    ] {
        let (code, body) = service
            .post(&format!("/v1/pod/etcd-1/{command}"))
            .await
            .unwrap();
        assert!(code.is_success(), "{body}");
        first.wait_for(sentence).await;
        // Compare the pause text and not the health summary, because a member on a busy machine can
        // answer a health check late.
        let is_paused = command == "pause";
        let is_done = |status: &ServiceStatus| {
            let pod = pod(status, "etcd-1").unwrap();
            let runs = pod.task_state.as_deref() == Some("TASK_RUNNING");
            let waits = pod.waiting.as_ref();
            runs && waits.is_some_and(|it| it.text.contains(PAUSED)) == is_paused
        };
        service.wait_for(command, is_done).await.unwrap();
        for _ in 0..3 {
            for text in join_all(sessions.iter().map(BrowserSession::text)).await {
                assert_eq!(text.contains(PAUSED), is_paused, "{command}: {text}");
            }
        }
        if is_paused {
            // A second operator, unaware of the first pause, tries to pause another pod and is
            // refused.
            let (code, body) = service.post("/v1/pod/etcd-0/pause").await.unwrap();
            assert_eq!(code.as_u16(), 409, "{body}");
        }
    }
    let after = memory_kb(scheduler, "VmRSS:").unwrap();
    println!("{before} kB before, {after} kB with {BROWSERS} pages");
    assert!(
        after < before + MAX_MEMORY_GROWTH_KB,
        "{before} kB, then {after} kB"
    );
}
