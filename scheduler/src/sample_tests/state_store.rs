//! Reads the samples of release 1.7.0's state store: the persisted state, the targets, and the
//! other entries that the store parses itself.

use std::collections::BTreeSet;

use etcd_api::keys::{KeyRemark, PartialRestore, PartialState};
use etcd_api::sealed;
use etcd_launch::{SlotName, TlsStage};
use etcd_planner::PersistedState;
use etcd_planner::model::state::{
    MembersPhase, Membership, ReplaceCause, ReplaceMethod, Replacement, RestoreSource,
    RestoreStage, TargetId,
};

use crate::release_1_7_0::{
    self as release, BACKUP, FIRST_CLUSTER, FIRST_STORE, NEXT_STORE, RESTORE_SOURCE,
    RESTORED_CLUSTER, State,
};

const FRAMEWORK_ID: &str = "2c073a5e-be5e-4df1-b9bd-2d8ac3143e8a";

/// Returns the IDs of the sample's first target and of the targets after each of its three updates.
fn targets() -> [TargetId; 4] {
    [
        "49eca3f7-19ee-8256-9ce0-e15752549af9",
        "9a5ce07b-5c37-8e27-8e8e-dce7fd91df1c",
        "b7c19063-dd49-84f5-aed7-97699d5f0c95",
        "27c75d9b-3136-85c0-94db-cbc7c5169c1a",
    ]
    .map(|id| TargetId(id.to_owned()))
}

fn persisted_state(name: &str) -> PersistedState {
    let state = State::with_entry(name);
    let stored = state.open().load().unwrap();
    stored.unwrap().state
}

fn cluster_id(state: &PersistedState) -> String {
    state
        .cluster()
        .incarnation()
        .unwrap()
        .cluster_id
        .to_string()
}

fn prefix_restore(name: &str) -> PartialRestore {
    let state = State::with_entry(name);
    let store = state.open();
    store.upgrade().unwrap();
    store.partial_restore().unwrap().unwrap()
}

#[test]
fn the_state_file_opens_as_it_is_and_takes_the_next_write() {
    let state = State::new();
    let store = state.open();
    let stored = store.load().unwrap().unwrap();
    assert_eq!(stored.version, 72);
    assert_eq!(stored.state, persisted_state("entries/current.json"));
    store.save(&stored.state, stored.version).unwrap();
    assert_eq!(store.load().unwrap().unwrap().state, stored.state);
}

#[test]
fn an_idle_service() {
    let state = persisted_state("entries/current.json");
    assert_eq!(state.framework_id().unwrap().0, FRAMEWORK_ID);
    assert_eq!(state.target(), &targets()[3]);
    assert!(state.cluster().is_formed() && state.is_authentication_enabled());
    assert_eq!(cluster_id(&state), RESTORED_CLUSTER);
    assert_eq!(
        state.restore().unwrap().stage.clone(),
        RestoreStage::Complete
    );

    assert!(state.slots().names().eq([SlotName::of(0)]));
    let slot = state.slots().get(SlotName::of(0)).unwrap();
    assert!(matches!(slot.membership(), Membership::Voter(_)) && slot.runs());
    assert_eq!(slot.placement().unwrap().hostname.0, "127.0.0.5");
    assert_eq!(
        slot.wal_high_water_mark().unwrap().index,
        179_916_187_687_497
    );
    assert_eq!(slot.superseded().len(), 2);
    let identity = state.identity_of(SlotName::of(0)).unwrap();
    assert_eq!(identity.member_id.to_string(), "ae49a49a1ac8a214");
}

#[test]
fn the_volumes_of_a_replaced_host_and_of_a_scale_in() {
    let state = persisted_state("entries/current.json");
    let [replaced, second, first] = state.left_volumes() else {
        panic!("{:?}", state.left_volumes());
    };
    assert_eq!(replaced.placement().hostname.0, "127.0.0.4");
    assert_eq!(replaced.former_members().count(), 2);
    // In the sample, 1.7.0 had approved releasing this volume, and was waiting for its host to
    // return.
    assert!(replaced.is_unowned() && !replaced.is_given_up());
    assert_eq!(
        (first.pod(), first.awaits_operator()),
        (etcd_launch::PodIndex(1), true)
    );
    assert_eq!(
        (second.pod(), second.awaits_operator()),
        (etcd_launch::PodIndex(2), true)
    );
}

#[test]
fn a_replacement_in_format_2() {
    let state = persisted_state("entries/current.replacing.json");
    let replacement = |pod| state.slots().get(SlotName::of(pod)).unwrap().replacement();
    let Replacement::MethodChosen(ReplaceMethod::LeaveFirst, Some(replace)) =
        replacement(0)
    else {
        panic!("{:?}", replacement(0));
    };
    assert_eq!(replace.cause, ReplaceCause::Operator);
    assert_eq!(
        (replacement(1), replacement(2)),
        (&Replacement::Idle, &Replacement::Idle)
    );
}

#[test]
fn a_restored_cluster_that_forms_in_format_3() {
    let state = persisted_state("entries/current.forming.json");
    assert_eq!(state.cluster().phase(), MembersPhase::Forming);
    let cluster = state.cluster().incarnation().unwrap();
    assert_eq!(cluster.first_raft_index, Some(179_916_204_875_800));
    // In this sample, an operator has discarded the data that the restore replaced.
    assert_eq!(
        state.replaced_clusters()[0].cluster_id.to_string(),
        RESTORED_CLUSTER
    );
    assert_eq!(state.unsaved_clusters().count(), 0);
}

#[test]
fn a_staged_restore_in_format_4() {
    let state = persisted_state("entries/current.staging.json");
    assert!(state.cluster().is_formed());
    assert_eq!(cluster_id(&state), FIRST_CLUSTER);
    let staging = state.staging().cloned().unwrap();
    assert_eq!(staging.token.0, "dcos-39660be8-2415-42de-a7b1-b2e29de47893");
    assert_eq!(staging.initial_members.len(), 3);
    assert_eq!(staging.first_raft_index, Some(179_916_187_687_400));

    let stage = state.restore().unwrap().stage.clone();
    let RestoreStage::Restoring(RestoreSource::Backup {
        id,
        newer_revisions,
        ..
    }) = &stage
    else {
        panic!("{stage:?}");
    };
    assert_eq!(state.cluster().id().unwrap().to_string(), FIRST_CLUSTER);
    assert_eq!((id.as_str(), *newer_revisions), (RESTORE_SOURCE, 5));
}

#[test]
fn replaced_data_that_is_in_no_backup_in_format_4() {
    let state = persisted_state("entries/current.saving.json");
    assert_eq!(cluster_id(&state), RESTORED_CLUSTER);
    let [data] = state.replaced_clusters() else {
        panic!("{:?}", state.replaced_clusters());
    };
    assert_eq!(data.cluster_id.to_string(), FIRST_CLUSTER);
    assert!(state.unsaved_clusters().eq([data]) && data.successor.is_none());
    let copies = state.copies_of(data);
    assert_eq!((data.read_quorum, copies.unsaved().count()), (2, 3));
    for (_, copy) in copies.iter() {
        let end = copy.found.unwrap().log_end;
        assert_eq!((end.term, end.index), (3, 46));
        assert!(copy.origin.is_voter && !copy.origin.is_expendable);
    }
    // The sample's upload in progress is dropped, because it was addressed to the earlier
    // scheduler.
    assert!(state.export().is_none());
}

#[test]
fn the_targets_and_their_options() {
    let state = State::new();
    let store = state.open();
    let mut ids = targets();
    ids.sort();
    assert_eq!(store.targets().unwrap(), ids);

    let expected = [
        (3, 600_000, FIRST_STORE),
        (3, 300_000, FIRST_STORE),
        (1, 300_000, FIRST_STORE),
        (1, 300_000, NEXT_STORE),
    ];
    for (id, (members, timeout_ms, url)) in targets().iter().zip(expected) {
        let stored = store.target(id).unwrap().unwrap();
        let target = &stored.target;
        assert_eq!(
            (target.members, target.update_timeout_ms),
            (members, timeout_ms)
        );
        assert_eq!(target.tls, TlsStage::On);
        assert!(target.authentication && target.tuning.client_cert_auth);
        assert_eq!(stored.given.unwrap()["backup"]["store"], url);

        let options = store.options(id).unwrap().unwrap();
        assert_eq!(options.backup.store.as_deref(), Some(url));
        assert!(options.etcd.auth_enabled && options.backup.continuous);
    }
}

#[test]
fn the_start_options_lack_later_updates() {
    let state = State::with_entry("entries/start-options.json");
    let options = state.open().start_options().unwrap().unwrap();
    assert_eq!(options["node"]["count"], 3);
    assert_eq!(options["backup"]["store"], FIRST_STORE);
    assert_eq!(options["etcd"]["tls_enabled"], true);
}

#[test]
fn the_last_change_can_be_cancelled() {
    let state = State::with_entry("entries/last-change.json");
    let store = state.open();
    let state = store.load().unwrap().unwrap().state;
    let before = store.options_before_last_change(&state).unwrap().unwrap();
    assert_eq!(before["backup"]["store"], FIRST_STORE);
    assert_eq!(before["node"]["count"], 1);
    let [.., previous, _] = targets();
    assert_eq!(state.previous_targets().before_last_change, Some(previous));
}

#[test]
fn a_last_change_that_is_outdated_or_damaged_is_dropped() {
    let state = State::with_entry("entries/last-change.json");
    let store = state.open();
    for entry in [r#"{"before":{},"after":{"node":{"count":9}}}"#, "7"] {
        store.put_sample("last-change", entry);
        let state = store.load().unwrap().unwrap().state;
        assert_eq!(
            store.options_before_last_change(&state).unwrap(),
            None,
            "{entry}"
        );
    }
}

#[test]
fn the_rollback_point_holds_for_the_current_target() {
    let state = State::with_entry("entries/rollback-point.json");
    let store = state.open();
    let rollback_point = || {
        let state = store.load().unwrap().unwrap().state;
        state.previous_targets().rollback_point.clone()
    };
    let [.., previous, _] = targets();
    assert_eq!(rollback_point(), Some(previous));

    let of_another_target = r#"{"format":1,"value":{"target":"a","valid_for":"b"}}"#;
    for entry in [of_another_target, r#"{"format":2}"#, "[]"] {
        store.put_sample("rollback-point", entry);
        assert_eq!(rollback_point(), None, "{entry}");
    }
}

#[test]
fn a_running_prefix_restore_keeps_its_flags() {
    let restore = prefix_restore("entries/partial-restore.running.json");
    assert_eq!(restore.state, PartialState::Running);
    assert_eq!(restore.saved_as.as_deref(), Some("20270105-151116"));
    let order = restore.order;
    assert_eq!(
        (order.backup.as_str(), order.prefix.as_str()),
        (RESTORE_SOURCE, "/app/")
    );
    assert_eq!(order.cluster_id, FIRST_CLUSTER);
    assert!(order.delete_new && !order.skip_leased && !order.overwrite_leased);
    assert!(order.with_leased);

    let restore = prefix_restore("entries/partial-restore.skipping.json");
    assert_eq!(restore.state, PartialState::Running);
    assert!(restore.order.skip_leased && !restore.order.delete_new);
    assert!(!restore.order.with_leased);
}

#[test]
fn an_ended_prefix_restore_names_its_keys() {
    let restore = prefix_restore("entries/partial-restore.json");
    assert_eq!(restore.state, PartialState::Complete);
    assert_eq!(restore.order.backup, BACKUP);
    assert_eq!((restore.keys.overwritten, restore.keys.same), (1, 1));
    let skipped = &restore.keys.listed[0];
    assert_eq!(skipped.why, KeyRemark::LeaseSkipped);
    assert_eq!(skipped.keys, ["/app/lock"]);
}

#[test]
fn the_key_opens_both_entries_of_the_cas() {
    let key = release::read("throwaway-ca.key");
    let state = State::with_entry("entries/certificate-authorities.json");
    let first = state.open().authorities().unwrap().unwrap();
    let state = State::with_entry("entries/certificate-authorities-by-key.json");
    let by_key = state.open().encrypted_cas().unwrap();
    assert_eq!(by_key, [first]);

    let cas = sealed::open(&by_key[0], &key).unwrap();
    let number = persisted_state("entries/current.json").ca_state().number;
    for ca in &cas[&number] {
        let private_key = rcgen::KeyPair::from_pem(&ca.key).unwrap();
        let der = pem::parse(&ca.certificate).unwrap();
        let (_, certificate) =
            x509_parser::parse_x509_certificate(der.contents()).unwrap();
        assert!(certificate.is_ca());
        let public_key = &certificate.public_key().subject_public_key.data;
        assert_eq!(&public_key[..], private_key.public_key_raw());
    }
}

#[test]
fn a_framework_that_mesos_has_removed() {
    let state = State::with_entry("entries/removed-framework.json");
    assert_eq!(
        state.open().removed_framework().unwrap().unwrap().0,
        FRAMEWORK_ID
    );
}

/// Parses the data of the ZooKeeper lock node as `own_users` does. The test cannot call that
/// function, because it needs a ZooKeeper server.
#[test]
fn the_users_of_the_lock() {
    let users: BTreeSet<String> =
        serde_json::from_slice(&release::read("zookeeper/lock.json")).unwrap();
    assert!(users.iter().eq(["throwaway-user"]));
}
