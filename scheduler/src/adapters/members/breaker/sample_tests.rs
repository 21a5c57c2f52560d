use super::*;
use crate::release_1_7_0::State;

#[test]
fn a_request_of_1_7_0_counts_as_interrupted() {
    let state = State::with_entry("entries/member-requests.running.json");
    let sent = Entry::<Vec<SentRequest>>::read(&state.open(), KEY).unwrap();
    let [sent] = &sent[..] else {
        panic!("{sent:?}");
    };
    assert_eq!(
        (sent.request, sent.pod),
        (Request::Snapshot, SlotName::of(0))
    );
    assert_eq!(sent.url, "https://127.0.0.5:2379");
    assert_eq!(
        (sent.started_ms, sent.at_ms),
        (1_799_161_919_610, 1_799_161_971_247)
    );
    assert_eq!(sent.stage, RequestStage::Interrupted);
}

#[test]
fn no_request_is_left_when_1_7_0_is_idle() {
    let state = State::with_entry("entries/member-requests.json");
    let sent = Entry::<Vec<SentRequest>>::read(&state.open(), KEY).unwrap();
    assert!(sent.is_empty(), "{sent:?}");
}
