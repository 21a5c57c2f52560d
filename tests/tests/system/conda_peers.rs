//! Tests with conda-forge's builds of etcd 3.4 and MinIO.

use std::fs;
use std::path::PathBuf;

use etcd_tests::machine::Machine;
use etcd_tests::{Service, etcd, tls};
use rcgen::{CertificateParams, KeyPair};
use serde_json::json;

use crate::shell::Shell;
use crate::stores::Server;

pub(crate) fn binaries(package: &str, version: &str) -> PathBuf {
    let cache = etcd_local::cache_directory().unwrap();
    etcd_local::setup::conda::ensure(&cache, package, version, &|step| {
        eprintln!("{step}")
    })
    .unwrap()
    .join("bin")
}

#[test]
fn the_mission_on_etcd_3_4() {
    crate::mission::run_on(
        &Machine::new("etcd-3.4")
            .unwrap()
            .with_etcd(binaries("etcd", "3.4.16")),
    );
}

#[tokio::test]
async fn etcd_3_4_refuses_a_continuous_backup_and_has_the_other_features() {
    let mut service = Service::on_agents(3).await.unwrap();
    service.set_option("scheduler", "etcd_dir", json!(binaries("etcd", "3.4.16")));
    service.start_scheduler(None).unwrap();
    let shell = Shell::for_service(&service, "");
    let status = shell.healthy(3);
    let refusal = shell.run("! dcos-etcd update start --set backup.continuous=true 2>&1");
    assert!(refusal.contains("needs etcd 3.5"), "{refusal}");

    etcd::put(&status, "/app/key", "saved").await.unwrap();
    shell.run("dcos-etcd backup create --verify");
    assert_eq!(shell.run("dcos-etcd backup get latest /app/key"), "saved");
    etcd::put(&status, "/app/key", "replaced").await.unwrap();
    shell.run("dcos-etcd restore latest --prefix /app/ --yes");
    assert_eq!(
        etcd::get(&status, "/app/key").await.unwrap().unwrap(),
        "saved"
    );
    shell.wait_for("dcos-etcd status --json | tr -d ' '", |status| {
        status.contains(r#""verdict":"healthy""#)
    });
    shell.run("dcos-etcd defragment");
    shell.wait_for("dcos-etcd plan status maintenance --json", |plan| {
        plan.contains("fixed in 3.4.38")
    });
}

#[tokio::test]
async fn minio_over_https_with_object_lock() {
    let mut service = Service::on_agents(1).await.unwrap();
    let shell = Shell::for_service(&service, "");
    let address = service.cluster.lease().address(1, 9000);
    let (ca, issuer) = tls::authority().unwrap();
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new([address.ip().to_string()])
        .unwrap()
        .signed_by(&key, &issuer)
        .unwrap();
    let credentials = format!(
        "AWS_ENDPOINT=https://{address}\nAWS_REGION=us-east-1\nAWS_ACCESS_KEY_ID=tester\nAWS_SECRET_ACCESS_KEY=test-secret\n"
    );
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
        <Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
    for (name, content) in [
        ("ca.crt", &*ca),
        ("public.crt", &certificate.pem()),
        ("private.key", &key.serialize_pem()),
        ("credentials", &credentials),
        ("lock.xml", lock),
    ] {
        fs::write(shell.0.join(name), content).unwrap();
    }
    let minio = binaries("minio-server", "2025.01.20.14.49.07").join("minio");
    let script = format!(
        "cd \"$1\" && MINIO_ROOT_USER=tester MINIO_ROOT_PASSWORD=test-secret MINIO_UPDATE=off MINIO_BROWSER=off \
         HOME=$1 exec \"$0\" server --quiet --certs-dir . --address {address} ../minio"
    );
    let _minio = Server::start(
        "sh",
        &[
            "-c",
            &script,
            minio.to_str().unwrap(),
            shell.0.to_str().unwrap(),
        ],
        address.into(),
    )
    .await;
    let bucket = format!(
        "curl -fsS --retry 9 --cacert ca.crt --aws-sigv4 aws:amz:us-east-1:s3 -u tester:test-secret \
         -H x-amz-content-sha256:UNSIGNED-PAYLOAD https://{address}/bucket"
    );
    shell.run(&format!(
        "{bucket} -X PUT -H x-amz-bucket-object-lock-enabled:true"
    ));
    shell.run(&format!(
        "{bucket}?object-lock= -X PUT --data-binary @lock.xml -H content-type:text/xml"
    ));

    service.set_variable(
        "SSL_CERT_FILE",
        shell.0.join("ca.crt").display().to_string(),
    );
    service.set_option("node", "count", json!(1));
    service.set_option("backup", "store", json!("s3://bucket/team"));
    service.set_option("backup", "credentials", json!(shell.0.join("credentials")));
    service.set_option("backup", "continuous", json!(true));
    service.start_scheduler(None).unwrap();
    let mut client = etcd::client_at(etcd_tests::witness::client_urls(&shell.healthy(1)))
        .await
        .unwrap();
    // Write enough data for the backup archive to need a multipart upload.
    for (number, value) in crate::stores::noise(12 << 20).chunks(1 << 20).enumerate() {
        client.put(number.to_string(), value, None).await.unwrap();
    }
    shell.wait_for("dcos-etcd backup create --verify && echo DONE", |output| {
        output.ends_with("DONE\n")
    });
    let archive = shell.run("cd ../minio/bucket; find team -name '*.tar.gz' | head -n 1");
    assert!(
        shell
            .run(&format!("{bucket}/{} --head", archive.trim()))
            .contains("COMPLIANCE")
    );

    let revision = client
        .put("key", "recorded", None)
        .await
        .unwrap()
        .header()
        .unwrap()
        .revision();
    client.put("key", "replaced", None).await.unwrap();
    shell.wait_for(
        &format!("dcos-etcd backup show --revision {revision}"),
        |output| !output.is_empty(),
    );
    shell.run(&format!(
        "dcos-etcd restore --revision {revision} --yes --wait"
    ));
    assert_eq!(
        etcd::get(&shell.healthy(1), "key").await.unwrap().unwrap(),
        "recorded"
    );
}
