//! Options that are tried beside the member.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use etcd_launch::{
    FORMAT, LaunchSpec, TrialAnswer, TrialConfig, TrialProgram, TrialRequest,
    TrialVerdict,
};

use crate::etcd_program::{etcd_directory, sha256_of};
use crate::executor::NO_AUTHORITIES;
use crate::sandbox::Sandbox;

/// Has an executor try a launch configuration.
fn run_trial(
    sandbox: &Sandbox,
    spec: &LaunchSpec,
    launch_config: TrialConfig,
) -> TrialVerdict {
    let request = TrialRequest {
        has_spare_agent: false,
        trusted_cas: None,
        format: FORMAT,
        id: "t2/7".into(),
        launch_config,
    };
    let count = || fs::read_dir(sandbox.data()).unwrap().count();
    let before = count();
    let files = tempfile::tempdir().unwrap();
    let (spec_file, request_file) =
        (files.path().join("spec"), files.path().join("request"));
    fs::write(&spec_file, serde_json::to_vec(spec).unwrap()).unwrap();
    fs::write(&request_file, serde_json::to_vec(&request).unwrap()).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_etcd-executor"))
        .arg("try-options")
        .arg("--spec")
        .arg(spec_file)
        .arg("--request")
        .arg(request_file)
        .envs(NO_AUTHORITIES)
        .current_dir(sandbox.path())
        .output()
        .unwrap();
    let answer: TrialAnswer =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|error| {
            panic!("{error}: {}", String::from_utf8_lossy(&output.stderr))
        });
    assert_eq!((answer.id.as_str(), answer.pod), ("t2/7", spec.pod));
    assert!(!sandbox.path().join("trial").exists(), "it is cleared away");
    assert_eq!(count(), before, "the member's volume is not touched");
    answer.verdict
}

fn words(verdict: &TrialVerdict) -> String {
    match verdict {
        TrialVerdict::Taken => "taken".to_owned(),
        TrialVerdict::Refused { why } => format!("refused: {why}"),
        TrialVerdict::NotHad { why } => format!("not had: {why}"),
        TrialVerdict::NotTried { why } => format!("not tried: {why}"),
    }
}

#[track_caller]
fn check_tuning(change: impl FnOnce(&mut LaunchSpec), expected: &str) {
    let sandbox = Sandbox::new();
    let spec = sandbox.spec("trial-of-options");
    let mut wanted = spec.clone();
    change(&mut wanted);
    let launch_config = TrialConfig {
        program: None,
        tuning: wanted.tuning,
        user: None,
    };
    let found = words(&run_trial(&sandbox, &spec, launch_config));
    assert!(found.contains(expected), "{found}");
}

#[test]
fn an_agent_may_lack_the_user() {
    let sandbox = Sandbox::new();
    let spec = sandbox.spec("trial-of-user");
    for (user, expected) in [
        ("root", "taken"),
        (
            "nobody-here",
            "refused: user nobody-here does not exist on agent ",
        ),
    ] {
        let launch_config = TrialConfig {
            program: None,
            tuning: spec.tuning.clone(),
            user: Some(user.to_owned()),
        };
        let found = words(&run_trial(&sandbox, &spec, launch_config));
        assert!(found.starts_with(expected), "{found}");
    }
}

#[test]
fn a_cleaned_sandbox_says_nothing_about_the_options() {
    let sandbox = Sandbox::new();
    let mut spec = sandbox.spec("trial-without-etcd");
    spec.etcd.directory = "deleted".into();
    let launch_config = TrialConfig {
        program: None,
        tuning: spec.tuning.clone(),
        user: None,
    };
    let verdict = run_trial(&sandbox, &spec, launch_config);
    assert!(
        matches!(verdict, TrialVerdict::NotTried { .. }),
        "{verdict:?}"
    );
}

#[test]
fn etcd_takes_other_options() {
    check_tuning(|spec| spec.tuning.heartbeat_interval_ms = 150, "taken");
}

#[test]
fn etcd_refuses_other_options() {
    check_tuning(
        |spec| spec.tuning.heartbeat_interval_ms = 900,
        "--election-timeout[1000ms] should be at least as 5 times as \
         --heartbeat-interval[900ms]",
    );
}

/// With the files as they are on the agent.
#[test]
fn etcd_refuses_a_certificate_that_it_cannot_use() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name).display().to_string();
    let key = rcgen::KeyPair::generate().unwrap();
    fs::write(file("key"), key.serialize_pem()).unwrap();
    let other = rcgen::KeyPair::generate().unwrap();
    fs::write(file("other"), other.serialize_pem()).unwrap();
    for (key_file, other_host, expected) in [
        ("key", None, "taken"),
        ("key", Some("db.example.test"), "is not valid for"),
        ("other", None, "does not match"),
        ("none", None, "cannot be read"),
    ] {
        let change = |spec: &mut LaunchSpec| {
            let host = other_host.unwrap_or(&spec.advertise_host).to_owned();
            let params = rcgen::CertificateParams::new([host]).unwrap();
            fs::write(file("crt"), params.self_signed(&key).unwrap().pem()).unwrap();
            spec.tuning.certificate = Some([file("crt"), file(key_file)]);
        };
        check_tuning(change, expected);
    }
}

/// Serves one file once, over HTTP on the loopback.
fn serve(contents: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let uri = format!("http://{}/etcd", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let _ = stream.read(&mut [0; 4096]);
        let length = contents.len();
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n");
        stream.write_all(head.as_bytes()).unwrap();
        stream.write_all(&contents).unwrap();
    });
    uri
}

#[track_caller]
fn check_program(program: TrialProgram, expected: &str) {
    let sandbox = Sandbox::new();
    let spec = sandbox.spec("trial-of-programs");
    let uri = program.uri.clone();
    let launch_config = TrialConfig {
        program: Some(program),
        tuning: spec.tuning.clone(),
        user: None,
    };
    let found = words(&run_trial(&sandbox, &spec, launch_config));
    assert!(found.contains(expected), "{found}");
    assert!(!found.contains(&uri), "the URL may have a secret: {found}");
}

#[test]
fn another_etcd_is_fetched_and_tried() {
    let etcd = fs::read(etcd_directory().join("etcd")).unwrap();
    let program = TrialProgram {
        sha256: sha256_of(&etcd),
        uri: serve(etcd),
        archived_in: None,
    };
    check_program(program, "taken");
}

#[test]
fn another_etcd_from_an_archive() {
    let directory = tempfile::tempdir().unwrap();
    let inside = directory.path().join("etcd-v3");
    fs::create_dir(&inside).unwrap();
    // The executor's disk has no room for the archive and the tools beside the trial's WAL.
    let etcd = format!(
        "#!/bin/sh\n(cd \"$(dirname \"$0\")\"; [ -e etcdctl ] || [ -e ../archive ]) && exit 1\nexec {} \"$@\"\n",
        etcd_directory().join("etcd").display()
    );
    etcd_launch::write_executable(&inside.join("etcd"), etcd).unwrap();
    fs::write(inside.join("etcdctl"), "a tool").unwrap();
    let archive = directory.path().join("etcd-v3.tar.gz");
    let packed = Command::new("tar")
        .args([Path::new("-czf"), &archive, Path::new("etcd-v3")])
        .current_dir(directory.path())
        .status()
        .unwrap();
    assert!(packed.success());
    let archive = fs::read(archive).unwrap();
    let program = TrialProgram {
        sha256: sha256_of(&archive),
        uri: serve(archive),
        archived_in: Some("etcd-v3".into()),
    };
    check_program(program, "taken");
}

#[test]
fn a_program_that_cannot_run_here_is_refused() {
    let script =
        b"#!/bin/sh\necho 'etcd Version: 3.5.99'\n[ \"$1\" = --version ] && exit 0
echo 'it lacks something' >&2\nexit 3\n"
            .to_vec();
    let program = TrialProgram {
        sha256: sha256_of(&script),
        uri: serve(script),
        archived_in: None,
    };
    check_program(
        program,
        "refused: etcd exited with code 3: it lacks something",
    );
}

/// etcd 3.6 does not start with it.
#[test]
fn data_of_the_v2_api_is_found_before_an_upgrade() {
    let script =
        b"#!/bin/sh\necho 'etcd Version: 3.6.1'\n[ \"$1\" = --version ] && exit 0
echo 'serving client traffic' >&2\nexec sleep 60\n";
    for (state, expected) in [
        (r#"{"Path":"/0/members"}"#, "taken"),
        (
            r#"{"Path":"/1/hello"}"#,
            "refused: the member has data of the v2 API",
        ),
    ] {
        let sandbox = Sandbox::new();
        let states = sandbox.data().join("member/snap");
        fs::create_dir_all(&states).unwrap();
        fs::write(states.join("0000000000000002-000000000000000a.snap"), state).unwrap();
        let spec = sandbox.spec("trial-of-data");
        let program = TrialProgram {
            sha256: sha256_of(script),
            uri: serve(script.to_vec()),
            archived_in: None,
        };
        let launch_config = TrialConfig {
            program: Some(program),
            tuning: spec.tuning.clone(),
            user: None,
        };
        let found = words(&run_trial(&sandbox, &spec, launch_config));
        assert!(found.starts_with(expected), "{found}");
    }
}

#[test]
fn what_cannot_be_had_is_said() {
    let program = |uri: String| TrialProgram {
        uri,
        sha256: sha256_of(b"another one"),
        archived_in: None,
    };
    check_program(program(serve(b"not that".to_vec())), "not had: ");
    let nobody = TcpListener::bind("127.0.0.1:0").unwrap();
    let uri = format!("http://{}/etcd", nobody.local_addr().unwrap());
    drop(nobody);
    let secure = uri.replace("http", "https");
    check_program(program(uri), "not had: ");
    let advice = "not had: the agent has no CA certificates for HTTPS. Install";
    check_program(program(secure), advice);
}
