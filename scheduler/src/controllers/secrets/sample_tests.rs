use super::digests::TOKEN_FILE_OPTION;
use super::*;
use crate::release_1_7_0::{self as release, State};

fn history() -> History {
    let state = State::with_entry("entries/secret-digests.json");
    let store = state.open();
    store.upgrade().unwrap();
    Entry::<History>::read(&store, ENTRY_KEY).unwrap()
}

#[test]
fn unchanged_files_have_the_digests_of_1_7_0() {
    let history = history();
    let mut files = DigestSnapshot::default();
    for (option, content) in [
        (
            TOKEN_FILE_OPTION,
            b"throwaway-second-token-of-the-samples-0123456789".to_vec(),
        ),
        (ROOT_PASSWORD_OPTION, b"throwaway-root-password".to_vec()),
        ("scheduler.ca_key_file", release::read("throwaway-ca.key")),
        (
            "backup.credentials",
            release::read("throwaway-backup-credentials"),
        ),
    ] {
        files.add_file(option, &content, &history.key);
    }
    assert_eq!(history.current, files.digests);
}

#[test]
fn a_token_that_1_7_0_has_revoked_stays_revoked() {
    let history = history();
    let mut earlier = DigestSnapshot::default();
    let token = b"throwaway-first-token-of-the-samples-0123456789";
    earlier.add_file(TOKEN_FILE_OPTION, token, &history.key);
    assert_eq!(earlier.token_ids.len(), 1);
    assert!(
        history
            .retired_ids(TOKEN_FILE_OPTION)
            .iter()
            .eq(earlier.token_ids.values())
    );
    assert!(
        history
            .changed_since_safe_copy()
            .into_iter()
            .eq([TOKEN_FILE_OPTION])
    );
}

#[test]
fn the_entry_of_2_0_0_opens_whole() {
    crate::release_2_0_0::assert_entry_round_trips::<History>(ENTRY_KEY);
}
