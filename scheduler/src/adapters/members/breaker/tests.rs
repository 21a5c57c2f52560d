use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use axum::Router;
use etcd_planner::model::state::StopCause;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::*;
use crate::samples;
use crate::state::clock;

const LARGE_REQUEST_BYTES: u64 = 1 << 30;
const FORMAT_1_ENTRY: &str = r#"{"format": 1, "value": [{"request": "snapshot", "pod": 1, "url": "URL", "started_ms": 5, "at_ms": TIME}]}"#;

/// The test fixture: a state store, and a fake `/metrics` endpoint of a member.
struct Fixture {
    store: Arc<Store>,
    published: watch::Sender<Arc<Published>>,
    url: String,
    start_time_seconds: Arc<AtomicU64>,
    stalls_next_response: Arc<AtomicBool>,
    _directory: TempDir,
}

impl Fixture {
    async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let starts = Arc::new(AtomicU64::new(1));
        let fixture = Fixture {
            store: Arc::new(Store::open(directory.path()).unwrap()),
            published: watch::Sender::new(Arc::new(samples::published(
                &samples::healthy_model(),
            ))),
            url: format!("http://{}", listener.local_addr().unwrap()),
            start_time_seconds: Arc::clone(&starts),
            stalls_next_response: Arc::default(),
            _directory: directory,
        };
        let delays = Arc::clone(&fixture.stalls_next_response);
        let metrics_handler = move || async move {
            if delays.swap(false, Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
            format!("process_start_time_seconds {starts:?}\n")
        };
        tokio::spawn(
            axum::serve(listener, Router::new().fallback(metrics_handler)).into_future(),
        );
        fixture
    }

    fn open_breaker(&self) -> Breaker {
        Breaker::open(
            &self.store,
            self.published.subscribe(),
            MemberTls::default(),
            Clock::system(),
        )
        .unwrap()
    }

    fn restart_member(&self) {
        self.start_time_seconds.fetch_add(1, Ordering::Relaxed);
    }

    async fn request_snapshot(
        &self,
        breaker: &Breaker,
        pod: u16,
    ) -> Result<RequestPermit, Suspended> {
        breaker
            .admit(
                Request::Snapshot,
                SlotName::of(pod),
                &self.url,
                LARGE_REQUEST_BYTES,
                Initiator::Scheduler,
            )
            .await
    }
}

#[tokio::test]
async fn a_fatal_request_is_not_repeated_by_this_scheduler_or_the_next() {
    let fixture = Fixture::new().await;
    let first = fixture.open_breaker();
    let permit = fixture.request_snapshot(&first, 1).await.unwrap();
    let next = fixture.open_breaker();
    fixture.restart_member();
    drop(permit);
    for breaker in [first, next] {
        assert_eq!(
            fixture
                .request_snapshot(&breaker, 2)
                .await
                .err()
                .unwrap()
                .pod,
            SlotName::of(1)
        );
        for (request, bytes) in [
            (Request::Hash, LARGE_REQUEST_BYTES),
            (Request::Snapshot, 1 << 20),
        ] {
            assert!(
                breaker
                    .admit(
                        request,
                        SlotName::of(2),
                        &fixture.url,
                        bytes,
                        Initiator::Scheduler
                    )
                    .await
                    .is_ok()
            );
        }
        breaker.reset();
        assert!(fixture.request_snapshot(&breaker, 2).await.is_ok());
    }
}

#[tokio::test]
async fn a_cancelled_request_a_later_restart_and_a_planned_stop_suspend_nothing() {
    let fixture = Fixture::new().await;
    let breaker = fixture.open_breaker();
    drop(fixture.request_snapshot(&breaker, 1).await.unwrap());
    fixture
        .request_snapshot(&breaker, 1)
        .await
        .unwrap()
        .succeeded()
        .await;
    fixture.restart_member();
    let breaker = fixture.open_breaker();
    let permit = fixture.request_snapshot(&breaker, 1).await.unwrap();
    fixture.published.send_modify(|published| {
        let slot = Arc::make_mut(published)
            .state
            .edit_slots()
            .get_mut(SlotName::of(1))
            .unwrap();
        slot.edit_launch().as_mut().unwrap().stop_asked = Some(StopCause::Roll);
    });
    fixture.restart_member();
    drop(permit);
    assert!(fixture.request_snapshot(&breaker, 2).await.is_ok());
}

#[tokio::test]
async fn a_planned_stop_just_after_a_failed_request_suspends_nothing() {
    let fixture = Fixture::new().await;
    let breaker = fixture.open_breaker();
    drop(fixture.request_snapshot(&breaker, 1).await.unwrap());
    fixture.published.send_modify(|published| {
        let slot = Arc::make_mut(published)
            .state
            .edit_slots()
            .get_mut(SlotName::of(1))
            .unwrap();
        slot.edit_launch().as_mut().unwrap().stop_asked = Some(StopCause::AbandonedBirth);
    });
    fixture.restart_member();
    assert!(fixture.request_snapshot(&breaker, 2).await.is_ok());
}

#[tokio::test]
async fn a_request_to_a_slow_member_is_tracked() {
    let fixture = Fixture::new().await;
    let breaker = fixture.open_breaker();
    fixture.stalls_next_response.store(true, Ordering::Relaxed);
    drop(fixture.request_snapshot(&breaker, 1).await.unwrap());
    fixture
        .request_snapshot(&breaker, 1)
        .await
        .unwrap()
        .succeeded()
        .await;

    fixture.stalls_next_response.store(true, Ordering::Relaxed);
    let permit = fixture.request_snapshot(&breaker, 1).await.unwrap();
    fixture.restart_member();
    drop(permit);
    assert!(fixture.request_snapshot(&breaker, 2).await.is_err());
}

#[tokio::test]
async fn a_suspension_of_format_1_lasts_an_hour() {
    let fixture = Fixture::new().await;
    for (minutes, is_suspended) in [(55, true), (61, false)] {
        let at_ms = clock::now().0 - minutes * 60_000;
        fixture.store.put_sample(
            KEY,
            &FORMAT_1_ENTRY
                .replace("URL", &fixture.url)
                .replace("TIME", &at_ms.to_string()),
        );
        assert_eq!(
            fixture
                .request_snapshot(&fixture.open_breaker(), 2)
                .await
                .is_err(),
            is_suspended
        );
    }
}

#[tokio::test]
async fn an_operators_repair_gets_one_attempt_on_one_member() {
    let fixture = Fixture::new().await;
    let breaker = fixture.open_breaker();
    drop(fixture.request_snapshot(&breaker, 1).await.unwrap());
    fixture.restart_member();
    let repair = async |breaker: &Breaker, operator| {
        breaker
            .admit(
                Request::Snapshot,
                SlotName::of(2),
                &fixture.url,
                LARGE_REQUEST_BYTES,
                operator,
            )
            .await
    };
    let command = async || {
        // Sleep before and after the command, because timestamps have a resolution of one
        // millisecond.
        tokio::time::sleep(Duration::from_millis(5)).await;
        let asked_at = clock::monotonic();
        tokio::time::sleep(Duration::from_millis(5)).await;
        Initiator::Operator { asked_at }
    };

    let first = command().await;
    let attempt = repair(&breaker, first).await.unwrap();
    assert!(fixture.request_snapshot(&breaker, 0).await.is_err());
    drop(attempt);
    fixture.restart_member();
    for breaker in [&breaker, &fixture.open_breaker()] {
        assert_eq!(
            repair(breaker, first).await.err().unwrap().pod,
            SlotName::of(2)
        );
    }

    let second = command().await;
    repair(&breaker, second).await.unwrap().succeeded().await;
    assert_eq!(breaker.suspensions(), []);
}

#[tokio::test]
async fn a_dry_run_that_has_cost_a_member_is_not_repeated() {
    let fixture = Fixture::new().await;
    let breaker = fixture.open_breaker();
    drop(fixture.request_snapshot(&breaker, 1).await.unwrap());
    for is_admitted in [true, false] {
        fixture.restart_member();
        let dry_run = breaker.admit(
            Request::Snapshot,
            SlotName::of(2),
            &fixture.url,
            LARGE_REQUEST_BYTES,
            Initiator::DryRun,
        );
        assert_eq!(dry_run.await.is_ok(), is_admitted);
    }
}
