//! Tests of snapshot downloads through a proxy that speaks HTTP/1.0 to the scheduler, as nginx does
//! by default. Without a `Content-Length`, a connection that closes early looks like the end of the
//! file.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Output, Stdio};

use etcd_tests::scheduler::{PATIENCE, TOKEN};
use etcd_tests::{Service, etcd};
use rustix::process::Signal;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::time::timeout;

use crate::shell::Shell;

const MANUAL: &str = include_str!("../../../docs/operations/backup.md");

/// The size of the test database, which is more than the buffers between the member and the proxy
/// can hold.
const DATABASE_MB: u32 = 48;

/// How many bytes of the response the proxy reads before it injects its fault.
const FAULT_OFFSET_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    FlippedByte,
    LostConnection,
    MemberKilled,
}

/// Forwards one request to the scheduler as HTTP/1.0, and injects `fault` while it forwards the
/// response.
async fn proxy(listener: &TcpListener, service: &Service, fault: Fault) {
    let mut client = BufReader::new(listener.accept().await.unwrap().0);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(client.read_line(&mut head).await.unwrap(), 0, "{head}");
    }
    let address = service.address().trim_start_matches("http://");
    let mut backend = TcpStream::connect(address).await.unwrap();
    let head = head.replacen("HTTP/1.1", "HTTP/1.0", 1);
    backend.write_all(head.as_bytes()).await.unwrap();

    let mut first_bytes = vec![0; FAULT_OFFSET_BYTES];
    backend.read_exact(&mut first_bytes).await.unwrap();
    match fault {
        Fault::FlippedByte => first_bytes[FAULT_OFFSET_BYTES - 1] ^= 1,
        Fault::MemberKilled => {
            let member = service.process_on("etcd", 0).unwrap();
            service.signal(member, Signal::KILL).unwrap();
        }
        Fault::None | Fault::LostConnection => {}
    }
    client.write_all(&first_bytes).await.unwrap();
    if !matches!(fault, Fault::LostConnection) {
        // Ignore errors, so that the client's connection is closed cleanly even if the scheduler's
        // connection breaks.
        let _ = tokio::io::copy(&mut backend, &mut client).await;
    }
    client.shutdown().await.unwrap();
}

/// Runs a shell command with an environment as minimal as cron's, in which `$api` is the URL of the
/// proxy.
async fn through_proxy(service: &Service, fault: Fault, line: &str) -> Output {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let output = Command::new("/bin/sh")
        .args(["-c", line])
        .current_dir(service.root())
        .env_clear()
        .env("PATH", "/usr/bin:/bin")
        .env("api", format!("http://{}", listener.local_addr().unwrap()))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let both = async { tokio::join!(output, proxy(&listener, service, fault)) };
    let (output, ()) = timeout(PATIENCE, both).await.unwrap();
    output.unwrap()
}

async fn service_with_data() -> Service {
    let mut service = Service::on_agents(1).await.unwrap();
    service.set_option("node", "count", json!(1));
    service.set_option("etcd", "quota", json!(128));
    service.set_option("node", "disk", json!(1024));
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let value = "x".repeat(1 << 20);
    for number in 0..DATABASE_MB {
        etcd::put(&status, &format!("key-{number}"), &value)
            .await
            .unwrap();
    }
    service.wait_until_healthy().await.unwrap();
    service
}

#[tokio::test]
async fn curl_fails_if_the_member_dies_during_a_snapshot() {
    let service = service_with_data().await;
    let curl = format!(
        "curl --fail -H 'Authorization: Bearer {TOKEN}' -o etcd.db $api/v1/snapshot"
    );
    let output = through_proxy(&service, Fault::MemberKilled, &curl).await;
    let length = fs::metadata(service.root().join("etcd.db")).unwrap().len();
    assert!(
        length < u64::from(DATABASE_MB) << 20,
        "the download was not cut"
    );
    assert_eq!(output.status.code(), Some(18), "{output:?}");
}

#[tokio::test]
async fn the_manuals_cron_job_keeps_only_a_complete_snapshot() {
    let service = service_with_data().await;
    let mut blocks = MANUAL.split("```sh\n");
    let block = blocks.find(|block| block.starts_with("#!/bin/sh")).unwrap();
    let (script, _) = block.split_once("```").unwrap();
    fs::write(service.root().join("etcd-snapshot"), script).unwrap();
    fs::write(service.root().join("cron-token"), format!("{TOKEN}\n")).unwrap();
    let directory = service.root().join("cron-backups");
    fs::create_dir(&directory).unwrap();
    let job = "sh etcd-snapshot $api cron-token cron-backups/etcd.db";

    let output = through_proxy(&service, Fault::None, job).await;
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{output:?}"
    );
    let file = fs::read_dir(&directory)
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    assert_eq!(
        fs::metadata(&file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    let keys = Shell::for_service(&service, "")
        .run(&format!("dcos-etcd backup keys {}", file.display()));
    assert!(keys.contains(&format!("key-{}", DATABASE_MB - 1)), "{keys}");

    fs::write(&file, "the previous snapshot").unwrap();
    for fault in [
        Fault::FlippedByte,
        Fault::LostConnection,
        Fault::MemberKilled,
    ] {
        let output = through_proxy(&service, fault, job).await;
        assert!(
            !output.status.success() && !output.stderr.is_empty(),
            "{fault:?}: {output:?}"
        );
        assert!(
            fs::read(&file).unwrap() == b"the previous snapshot",
            "{fault:?}"
        );
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1, "{fault:?}");
        if matches!(fault, Fault::LostConnection) {
            // Check that a successful run keeps the previous snapshot too. This has to happen
            // before the next fault kills the member. File names have a resolution of one second,
            // hence the sleep.
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            let output = through_proxy(&service, Fault::None, job).await;
            assert!(output.status.success(), "{output:?}");
            assert!(fs::read(&file).unwrap() == b"the previous snapshot");
            let files = fs::read_dir(&directory)
                .unwrap()
                .map(|entry| entry.unwrap().path());
            fs::remove_file(files.max().filter(|newest| *newest != file).unwrap())
                .unwrap();
        }
    }
}
