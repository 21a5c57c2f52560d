//! Tests a scheduler whose state store hangs on its disk. The delay is simulated, and everything
//! else is real.

use std::fs;
use std::time::{Duration, Instant};

use etcd_api::status::ServiceStatus;
use etcd_tests::Service;
use etcd_tests::scheduler::LOOK_AGAIN;
use etcd_tests::service::{is_healthy, task_ids};

const HANG_DURATION: Duration = Duration::from_secs(20);

/// The time limit for a status request during the hang. The API answers from memory, so it must not
/// wait for the disk.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

#[tokio::test]
async fn the_api_answers_and_nothing_is_begun_before_it_is_stored() {
    let mut service = Service::on_agents(3).await.unwrap();
    let delay = service.root().join("delay");
    service.set_variable("ETCD_SCHEDULER_SLOW_STORE", delay.display().to_string());
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();

    fs::write(&delay, HANG_DURATION.as_millis().to_string()).unwrap();
    let (response, ()) = tokio::join!(
        service.post("/v1/pod/etcd-1/restart"),
        poll_during_hang(&service, &before, || fs::remove_file(&delay).unwrap()),
    );
    let is_confirmed = response.is_ok_and(|(status, _)| status.is_success());
    assert!(!is_confirmed, "a command is confirmed before it is stored");

    let is_over = |status: &ServiceStatus| {
        is_healthy(status) && task_ids(status) != task_ids(&before)
    };
    let restarted = service.wait_for("etcd-1 has restarted", is_over).await;
    restarted.unwrap();
    let log = fs::read_to_string(service.scheduler_log()).unwrap();
    let has_lost_master = log.contains("epoch=2");
    assert!(!has_lost_master, "it had to subscribe again:\n{log}");
}

/// Polls the status until the delayed commit is nearly over, and asserts that the API answers and
/// no member restarts. Calls `on_hang_reported` once the status reports the slow store, so that
/// only one commit is delayed.
async fn poll_during_hang(
    service: &Service,
    before: &ServiceStatus,
    on_hang_reported: impl FnOnce(),
) {
    let mut on_hang_reported = Some(on_hang_reported);
    // No commit was delayed before this point, so the hang lasts for at least `HANG_DURATION` from
    // here.
    let begun = Instant::now();
    while begun.elapsed() < HANG_DURATION * 3 / 4 {
        let request_started = Instant::now();
        let status = service.status().await.unwrap();
        let took = request_started.elapsed();
        assert!(took < RESPONSE_TIMEOUT, "the API needs {took:?}");
        assert_eq!(task_ids(&status), task_ids(before));
        let waiting_reason = format!("{:?}", status.waiting);
        let is_hang_reported =
            waiting_reason.contains("the state store has been writing for");
        match on_hang_reported.take_if(|_| is_hang_reported) {
            Some(on_hang_reported) => on_hang_reported(),
            None => assert!(is_hang_reported || on_hang_reported.is_some(), "{status:?}"),
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    assert!(
        on_hang_reported.is_none(),
        "the state store is not called slow"
    );
}
