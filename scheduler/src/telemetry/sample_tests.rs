use etcd_api::events::What;
use etcd_planner::Timestamp;

use super::persisted_history::PersistedHistory;
use crate::release_1_7_0::{self as release, State};

#[tokio::test]
async fn no_event_or_sample_of_1_7_0_is_lost() {
    let state = State::new();
    let sample = release::read("state/scheduler.past");
    std::fs::write(state.directory().join("scheduler.past"), sample).unwrap();
    let persisted = PersistedHistory::read(&state.open()).await.unwrap();
    let (events, history) =
        persisted.into_event_log_and_history("next", Timestamp(1_799_162_000_000));

    // Count the events, because an event of an unknown kind would be dropped silently.
    let (mut events, _) = events.all();
    let start = events.pop().unwrap();
    assert_eq!(start.why, None, "1.7.0 has shut down cleanly");
    assert_eq!(events.len(), 142);
    let version = "1.7.0".to_owned();
    assert_eq!(events[0].what, What::SchedulerStarted { version });
    let option = "scheduler.token_file".to_owned();
    let rotation = What::SecretChanged { option };
    assert!(events.iter().any(|event| event.what == rotation));
    assert!(
        events
            .iter()
            .any(|event| event.asked_by.as_deref() == Some("token-on-line-1"))
    );

    let samples = history.all();
    let healthy: Vec<u32> = samples.iter().map(|sample| sample.healthy).collect();
    assert_eq!(healthy, [0, 2, 2, 1]);
    assert_eq!(samples.last().unwrap().database_bytes, 10_039_296);
}
