use etcd_api::sealed;

use super::*;
use crate::release_1_7_0::{self as release, INSTALLATION_ID, State};

#[test]
fn the_installation_of_1_7_0_keeps_its_name() {
    let state = State::with_entry("entries/installation.json");
    let installation = Entry::<Installation>::read(&state.open(), ENTRY_KEY).unwrap();
    assert_eq!(installation.name.as_deref(), Some(INSTALLATION_ID));
    assert!(!installation.has_restored_cas);
}

#[tokio::test]
async fn a_copy_of_1_7_0_has_the_cas_and_options() {
    let keys = [release::read("throwaway-ca.key")];
    let (copies, _) = newest_readable_copies(&release::backup_store(), &keys, None)
        .await
        .unwrap();
    assert_eq!(copies.len(), 1);
    let StateCopy { id, state } = &copies[0];
    assert_eq!(id.installation, INSTALLATION_ID);
    assert_eq!(state.masters, ["127.0.0.1:5050"]);
    assert!(!state.is_uninstalled);
    assert_eq!(state.options["etcd"]["auth_enabled"], true);
    assert_eq!(state.options["service"]["update_timeout"], 300);

    let directory = State::new();
    let encrypted = directory.open().encrypted_cas().unwrap();
    assert!(state.cas.contains_key(&state.authority.number));
    assert!(state.cas == sealed::open(&encrypted[0], &keys[0]).unwrap());
}

#[test]
fn the_entry_of_2_0_0_opens_whole() {
    crate::release_2_0_0::assert_entry_round_trips::<Installation>(ENTRY_KEY);
}
