//! Tests hazardous options that earlier releases accepted. They are refused when a change
//! introduces them, but a service that has them already keeps running.

use etcd_config::merged;

use super::*;

const RSA_ONLY: &str = "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
const CORRUPT_CHECK: &str = "--experimental-initial-corrupt-check=true";

fn with_tls(etcd: &Value) -> Value {
    json!({"etcd": merged(json!({"tls_enabled": true, "client_cert_auth": true}), etcd)})
}

#[test]
fn a_hazard_is_refused_unless_the_service_has_it_already() {
    for (version, etcd, reason) in [
        (
            "3.6.17",
            json!({"extra_flags": CORRUPT_CHECK}),
            "Remove the flag",
        ),
        ("3.5.30", json!({"extra_flags": RSA_ONLY}), "ECDSA keys"),
        ("3.4.7", json!({"auth_enabled": true}), "etcd#11651"),
    ] {
        let (safe, hazardous) = (with_tls(&json!({})), with_tls(&etcd));
        let (served, start) = (served("a", version, "e"), started(&hazardous));
        let service = Service::new();
        let installation = begin(&service.store, &start, &served).err().unwrap();
        service.start_with(&safe, &served);
        let request = service.put(&safe, &hazardous, false).unwrap_err();
        let restart = service
            .start_with(&hazardous, &served)
            .model
            .observed
            .target_errors;
        for refusal in [installation.to_string(), request, restart.concat()] {
            assert!(refusal.contains(reason), "{refusal}");
        }

        let earlier_service = Service::new();
        let stored = stored_target(
            &start.options,
            &start.given,
            served.binaries.programs.clone(),
        );
        earlier_service
            .store
            .put_sample_target(&stored.id(), &stored)
            .unwrap();
        earlier_service
            .store
            .save(&PersistedState::new(stored.id()), 0)
            .unwrap();
        let changed = merged(file(3, 150), &hazardous);
        check(
            &earlier_service.start_with(&changed, &served),
            (3, 150),
            &[],
        );
        earlier_service.put(&changed, &file(5, 150), false).unwrap();
    }
}

#[test]
fn similar_options_are_accepted() {
    let both_key_types = format!("{RSA_ONLY},TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256");
    for (version, etcd) in [
        ("3.5.30", json!({"extra_flags": CORRUPT_CHECK})),
        ("3.5.30", json!({"extra_flags": both_key_types})),
        ("3.4.8", json!({"auth_enabled": true})),
    ] {
        Service::new().start_with(&with_tls(&etcd), &served("a", version, "e"));
    }
}

#[test]
fn cipher_suites_for_a_pre_issued_key_get_a_warning() {
    let etcd = json!({"extra_flags": RSA_ONLY, "tls_certificate": "/a", "tls_key": "/b", "tls_ca_certificate": "/c"});
    let (_, warnings) = Service::new().start(&with_tls(&etcd)).options.check();
    assert!(
        warnings
            .iter()
            .any(|warning| warning.message.contains("no ECDSA suite"))
    );
}
