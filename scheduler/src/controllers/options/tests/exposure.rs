//! Tests options that would leave a new cluster unprotected, or that would let others bypass its
//! client certificates.

use etcd_config::merged;
use etcd_planner::model::target::MissingProtection::{
    self, BackupEncryption, ClientCertificates, Tls, ZooKeeperCredentials,
};

use super::*;
use crate::adapters::marathon::Marathon;

/// Returns the options of a scheduler that Marathon has started. `keeps_sandbox` simulates the
/// local DC/OS of `make up`, where the scheduler's sandbox survives restarts.
fn on_dcos(options: &Value, keeps_sandbox: bool) -> StartOptions {
    let zookeeper = json!({"scheduler": {"zookeeper": "zk://a:1"}, "etcd": {"tls_ca_key_uri": "https://a/key"}});
    let marathon = Marathon::new(|name| match name {
        "MARATHON_APP_ID" => Some("/etcd".to_owned()),
        "MESOS_SANDBOX" => Some("/".to_owned()),
        "SANDBOX_SURVIVES_RESTARTS" if keeps_sandbox => Some("true".to_owned()),
        _ => None,
    });
    StartOptions {
        marathon,
        ..started(&merged(zookeeper, options))
    }
}

fn with_client_certificates(options: &Value) -> Value {
    merged(
        json!({"etcd": {"tls_enabled": true, "client_cert_auth": true}}),
        options,
    )
}

fn missing_protections_at_first_start(start: &StartOptions) -> Vec<MissingProtection> {
    begin(&Service::new().store, start, &usual())
        .unwrap()
        .model
        .target
        .missing_protections
}

/// Returns the refusals when a service that runs with the options `current` is restarted with the
/// options `next`.
fn refusals(
    current: &StartOptions,
    next: &StartOptions,
    findings: &InspectionFindings,
) -> Vec<String> {
    let service = Service::new();
    let InitialState { model, version, .. } =
        begin(&service.store, current, &usual()).unwrap();
    let mut state = samples::formed_state();
    *state.edit_target() = model.target_id;
    service.store.save(&state, version).unwrap();
    begin(&service.store, next, findings)
        .unwrap()
        .model
        .observed
        .target_errors
}

#[test]
fn on_plain_mesos_a_new_cluster_is_open_only_by_name() {
    for (etcd, expected) in [
        (json!({}), &[Tls][..]),
        (json!({"client_cert_auth": false}), &[Tls]),
        (json!({"tls_enabled": true}), &[ClientCertificates]),
        (json!({"tls_enabled": false}), &[]),
        (json!({"tls_enabled": true, "client_cert_auth": false}), &[]),
        (json!({"tls_enabled": true, "client_cert_auth": true}), &[]),
    ] {
        assert_eq!(
            missing_protections_at_first_start(&started(&json!({"etcd": etcd}))),
            expected,
            "{etcd}"
        );
    }
    assert_eq!(
        missing_protections_at_first_start(&on_dcos(&json!({}), false)),
        []
    );

    let service = Service::new();
    service.start(&json!({}));
    let changed =
        service.put(&json!({}), &json!({"etcd": {"tls_enabled": false}}), false);
    assert_eq!(changed.unwrap(), "etcd.tls_enabled");
    assert_eq!(
        service.start(&json!({})).model.target.missing_protections,
        []
    );
}

#[test]
fn on_dcos_a_first_start_goes_on_but_only_a_rebuild_or_make_up_may_bootstrap() {
    let open = with_client_certificates(&json!({}));
    assert_eq!(
        missing_protections_at_first_start(&on_dcos(&open, false)),
        [ZooKeeperCredentials, BackupEncryption]
    );
    assert_eq!(
        missing_protections_at_first_start(&on_dcos(&open, true)),
        []
    );
    let rebuild = with_client_certificates(
        &json!({"backup": {"restore_from": "latest", "store": "s3://b"}}),
    );
    assert_eq!(
        missing_protections_at_first_start(&on_dcos(&rebuild, false)),
        []
    );
}

#[test]
fn on_dcos_client_certificates_need_a_protected_state_and_protected_backups() {
    let plain = on_dcos(&json!({}), false);
    let state = json!({"scheduler": {"zookeeper_credentials": "secret:zookeeper"}});
    let store = merged(state.clone(), &json!({"backup": {"store": "s3://b"}}));
    let credentials = merged(
        state.clone(),
        &json!({"backup": {"credentials": "secret:backup"}}),
    );
    let without_key = InspectionFindings {
        lacks_backup_key: true,
        ..usual()
    };
    for (options, findings, expected) in [
        (
            &json!({}),
            &usual(),
            &["scheduler.zookeeper_credentials", "backup.store"][..],
        ),
        (&state, &usual(), &["backup.store"]),
        (&credentials, &without_key, &["AGE_SECRET_KEY"]),
        (&credentials, &usual(), &[]),
        (&store, &usual(), &[]),
    ] {
        let refusals = refusals(
            &plain,
            &on_dcos(&with_client_certificates(options), false),
            findings,
        );
        assert_eq!(refusals.len(), expected.len(), "{refusals:?}");
        for (refusal, expected_text) in refusals.iter().zip(expected) {
            assert!(refusal.contains(expected_text), "{refusal}");
        }
    }

    let protected = on_dcos(&with_client_certificates(&store), false);
    let without_store =
        with_client_certificates(&merged(state, &json!({"backup": {"store": ""}})));
    assert_eq!(
        refusals(&protected, &on_dcos(&without_store, false), &usual()).len(),
        1
    );
    let on_local_dcos = |options: &Value| on_dcos(options, true);
    assert_eq!(
        refusals(
            &on_local_dcos(&json!({})),
            &on_local_dcos(&with_client_certificates(&json!({}))),
            &usual()
        ),
        [""; 0]
    );
}

#[test]
fn on_dcos_a_service_that_is_exposed_already_runs_on_but_gets_no_authentication() {
    let exposed = on_dcos(&with_client_certificates(&json!({})), false);
    let other_executor = served("a", "3.5.30", "f");
    for options in [json!({}), file(5, 150)] {
        let next = on_dcos(&with_client_certificates(&options), false);
        assert_eq!(refusals(&exposed, &next, &other_executor), [""; 0]);
    }
    let with_users = on_dcos(
        &with_client_certificates(&json!({"etcd": {"auth_enabled": true}})),
        false,
    );
    assert_eq!(refusals(&exposed, &with_users, &usual()).len(), 2);
}

#[test]
fn on_dcos_a_running_update_can_be_cancelled_back_to_exposed_options() {
    let exposed = on_dcos(
        &with_client_certificates(&json!({"backup": {"store": ""}})),
        false,
    );
    let with_store =
        json!({"backup": {"store": "s3://b"}, "etcd": {"heartbeat_interval": 150}});
    let with_store = on_dcos(&with_client_certificates(&with_store), false);
    let without_certificates = on_dcos(
        &json!({"etcd": {"tls_enabled": true, "client_cert_auth": false}}),
        false,
    );
    for update in [with_store, without_certificates] {
        let service = Service::new();
        let InitialState { model, version, .. } =
            begin(&service.store, &exposed, &usual()).unwrap();
        let mut state = samples::formed_state();
        *state.edit_target() = model.target_id;
        service.store.save(&state, version).unwrap();
        for start in [&update, &exposed] {
            let started = begin(&service.store, start, &usual()).unwrap();
            assert_eq!(started.model.observed.target_errors, [""; 0]);
        }
    }
}
