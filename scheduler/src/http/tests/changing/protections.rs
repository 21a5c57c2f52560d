//! Tests that a request switches off a protection, such as TLS or the backup store, only if it
//! names the option explicitly.

use super::*;

/// Returns a service to which `options` have been applied through the API.
async fn service_with(options: &Value) -> Changing {
    let service = Changing::new().without_tasks();
    let answer = service.put("", None, options).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    service
}

fn access_control_options() -> Value {
    json!({"etcd": {"tls_enabled": true, "client_cert_auth": true, "auth_enabled": true}})
}

fn backup_options(directory: &TempDir) -> Value {
    let credentials = directory.path().join("credentials");
    std::fs::write(&credentials, "AWS_REGION=a\n").unwrap();
    let store = format!("file://{}", directory.path().display());
    json!({"backup": {"store": store, "credentials": credentials}})
}

#[track_caller]
fn refused_options(answer: &Answer) -> Vec<String> {
    assert_eq!(answer.status, 409, "{}", answer.body);
    let reasons = answer.json()["reasons"].as_array().unwrap().clone();
    let options = reasons
        .iter()
        .map(|reason| reason["option"].as_str().unwrap());
    options.map(str::to_owned).collect()
}

#[tokio::test]
async fn a_replacement_that_omits_a_protection_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let all_protections =
        etcd_config::merged(access_control_options(), &backup_options(&directory));
    let service = service_with(&all_protections).await;
    let target_id = || service.model.lock().unwrap().target_id.clone();
    let before = target_id();
    for query in ["?replace=true&dry_run=true", "?replace=true"] {
        let tuning = json!({"etcd": {"heartbeat_interval": 150}});
        let answer = service.put(query, None, &tuning).await;
        assert_eq!(refused_options(&answer), etcd_config::PROTECTIONS);

        // `backup.credentials` must be named even when the store is cleared, because the
        // credentials may also hold the encryption key for the backups in the state directory.
        let partly_explicit = json!({"etcd": {"tls_enabled": true, "client_cert_auth": false}, "backup": {"store": ""}});
        let answer = service.put(query, None, &partly_explicit).await;
        assert_eq!(refused_options(&answer), ["backup.credentials"]);
    }
    assert_eq!(target_id(), before);

    let all_explicit = json!({"etcd": {"tls_enabled": false}, "backup": {"store": "", "credentials": null}});
    let answer = service.put("?replace=true", None, &all_explicit).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    assert_eq!(answer.json()["changes"].as_array().unwrap().len(), 5);
}

#[tokio::test]
async fn the_preview_for_dcos_is_refused_too() {
    let service = Changing::with_target(Some("/etcd"), |stored| {
        // Release 1.7.0 stored Cosmos' defaults as if the operator had set them.
        let backup = json!({"backup": {"store": "file:///backups", "credentials": null}});
        stored.options = etcd_config::merged(stored.options.clone(), &backup);
        stored.given = Some(backup);
    });
    // The request names `scheduler.etcd_dir`, because the sample service has no package that could
    // supply etcd.
    let only_etcd =
        json!({"scheduler": {"etcd_dir": samples::options().scheduler.etcd_dir}});
    let answer = service
        .put("?replace=true&dry_run=true", None, &only_etcd)
        .await;
    assert_eq!(refused_options(&answer), ["backup.store"]);
}

#[tokio::test]
async fn a_rollback_switches_off_what_its_update_has_switched_on() {
    for has_failed in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let service = Changing::new();
        service.complete_update();
        service
            .set(etcd_config::merged(
                access_control_options(),
                &backup_options(&directory),
            ))
            .await;
        if has_failed {
            service.fail_update();
        }
        let answer = service.cancel().await;
        assert_eq!(answer.status, 200, "{}", answer.body);
        assert_eq!(answer.json()["changes"].as_array().unwrap().len(), 5);
        assert_eq!(answer.json()["undoes"], Value::Null);
    }
}

#[tokio::test]
async fn the_cancel_of_a_completed_update_switches_no_protection_off() {
    let directory = tempfile::tempdir().unwrap();
    let service = Changing::new();
    // The earlier options set `client_cert_auth` to `false` explicitly, but that is not the
    // operator's consent to switching it off with this cancel.
    service
        .set(json!({"etcd": {"tls_enabled": true, "client_cert_auth": false}}))
        .await;
    service.complete_update();
    let certificates = json!({"etcd": {"client_cert_auth": true}});
    service
        .set(etcd_config::merged(
            certificates,
            &backup_options(&directory),
        ))
        .await;
    service.complete_update();
    let refused_update = service.put("", None, &json!({"node": {"count": 2}})).await;
    assert_eq!(refused_update.status, 400);

    let answer = service.cancel().await;
    assert_eq!(answer.status, 409, "{}", answer.body);
    let message = answer.json()["message"].as_str().unwrap().to_owned();
    let lines: Vec<&str> = message.lines().collect();
    assert!(
        lines[0].contains(
            "undoes the completed change of etcd.client_cert_auth, backup.store"
        ),
        "{message}"
    );
    assert!(lines[0].contains("which alice started at"), "{message}");
    for (line, setting) in lines[1..].iter().zip([
        "etcd.client_cert_auth=false",
        "backup.store=",
        "backup.credentials=",
    ]) {
        assert!(
            line.ends_with(&format!("`update start --set {setting}`")),
            "{message}"
        );
    }
    assert_eq!(lines.len(), 4);
}

#[tokio::test]
async fn the_cancel_of_a_completed_update_says_first_what_it_undoes() {
    let service = Changing::new();
    service
        .set(json!({"etcd": {"heartbeat_interval": 150}}))
        .await;
    service.complete_update();
    let undoes = service.cancel().await.json()["undoes"].to_string();
    assert!(
        undoes.contains("completed change of etcd.heartbeat_interval"),
        "{undoes}"
    );
}
