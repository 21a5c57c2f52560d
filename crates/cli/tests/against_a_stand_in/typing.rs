//! Tests of shell completion, proxy variables, and mistakes that users make out of habit, such as
//! wrong addresses and the commands of other tools.

use std::process::Command;

use crate::stand_in::{StandIn, response, run};
use crate::{JSON, TEXT, against};

#[test]
fn bash_completes_each_word() {
    let script = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&script, run("completion bash", &[]).out).unwrap();
    // Simulate the Tab key as bash handles it, by calling the completion function that is
    // registered for the binary.
    let tab = r#". "$0"; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1))
        registered=$(complete -p "$1"); registered=${registered#*-F }
        ${registered%% *} "$1" "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[@]}""#;
    for (typed, expected) in [
        ("backu", "backup"),
        ("pod repl", "replace"),
        ("pod replace etcd-1 --dry", "--dry-run"),
        ("debug pod pau", "pause"),
        ("agent may-delete --token-", "--token-file"),
        ("status --output j", "json"),
    ] {
        let mut bash = Command::new("bash");
        bash.args(["-c", tab]).arg(script.path()).arg("dcos-etcd");
        let output = bash.args(typed.split(' ')).output().unwrap();
        let offered = String::from_utf8_lossy(&output.stdout);
        assert_eq!(offered.trim(), expected, "{typed}: {output:?}");
    }
}

#[test]
fn a_star_in_no_proxy_counts_for_addresses_too() {
    let answer = |who: &str| response("200 OK", JSON, &format!("[\"{who}\"]"));
    let scheduler = StandIn::answering(&[answer("scheduler"), answer("scheduler")]);
    let proxy = StandIn::answering(&[answer("proxy")]);
    let (url, proxy_url) = (scheduler.url(), proxy.url());
    for (no_proxy, expected) in [
        (("NO_PROXY", "*"), "scheduler"),
        (("no_proxy", "example.org, *"), "scheduler"),
        (("NO_PROXY", "example.org"), "proxy"),
    ] {
        let variables = [("ETCDFW_URL", &*url), ("HTTP_PROXY", &proxy_url), no_proxy];
        let outcome = run("pod list", &variables);
        assert!(
            outcome.out.contains(expected),
            "{no_proxy:?}: {}",
            outcome.error
        );
    }
}

/// An address that is not a scheduler's needs its own exit code: 1 from `health` would mean "not
/// healthy", and 0 from `pod replace` that the member is being replaced.
#[test]
fn a_wrong_address_ends_with_76() {
    let redirect =
        "HTTP/1.1 302 Found\r\nlocation: https://else/\r\ncontent-length: 0\r\n\r\n";
    for answer in [
        // The responses of an etcd member, a Mesos master, and ordinary web servers.
        &response("404 Not Found", TEXT, "404 page not found\n"),
        &response("404 Not Found", TEXT, ""),
        &response("404 Not Found", "text/html", "<html>"),
        &response("200 OK", "text/html; charset=utf-8", "<html>"),
        redirect,
    ] {
        for command_line in ["health", "plan show deploy", "pod replace etcd-1"] {
            let (outcome, _) = against(command_line, answer);
            assert_eq!(
                (outcome.code, &*outcome.out),
                (76, ""),
                "{command_line}: {answer}"
            );
            assert!(
                outcome.error.contains("scheduler.listen"),
                "{}",
                outcome.error
            );
        }
    }
    let https_required = response("400 Bad Request", TEXT, "this port wants HTTPS");
    let (outcome, _) = against("health -o json", &https_required);
    let error: serde_json::Value = serde_json::from_str(&outcome.error).unwrap();
    assert_eq!(
        (outcome.code, &error["code"]),
        (76, &"not_understood".into())
    );

    let unknown = response("404 Not Found", TEXT, "404 Not Found: service not found.");
    let router = StandIn::answering(&[unknown]);
    let outcome = run("health --name=other", &[("DCOS_URL", &router.url())]);
    assert!(
        outcome.error.contains("knows no service"),
        "{}",
        outcome.error
    );
    assert_eq!(outcome.code, 76);

    let unknown = response("404 Not Found", TEXT, "404 Not Found: service not found.");
    let outcome = crate::stand_in::with_handler(
        |_| unknown.clone().into_bytes(),
        |url| {
            run(
                "backup create --name=old --timeout 1",
                &[("DCOS_URL", &url)],
            )
        },
    );
    assert!(outcome.error.contains("--label old"), "{}", outcome.error);
}

#[test]
fn words_of_other_tools_lead_to_ours() {
    for (command_line, expected) in [
        ("member remove 8e9e05c52164694d", "`pod replace POD`"),
        ("scale 5", "`update start --set node.count=5`"),
    ] {
        let outcome = run(command_line, &[]);
        assert!(
            outcome.error.contains(expected),
            "{command_line}: {}",
            outcome.error
        );
        assert_eq!(outcome.code, 64);
    }
    let (_, asked) = against("endpoint health", &response("200 OK", JSON, "{}"));
    assert!(asked.starts_with("GET /v1/status "), "{asked}");
    let agents = response("200 OK", JSON, "[]");
    for command_line in ["agent list -o json", "--output json agent list"] {
        assert_eq!(
            against(command_line, &agents).0.out,
            "[]\n",
            "{command_line}"
        );
    }
}

#[test]
fn a_dry_run_of_another_version_starts_nothing() {
    let command_line = "etcd update start --package-version=9 --dry-run";
    let cluster = StandIn::answering(&[""; 0]);
    let outcome = run(command_line, &[("DCOS_URL", &cluster.url())]);
    assert!(
        outcome.out.starts_with("Dry run: nothing"),
        "{}",
        outcome.out
    );
}

/// The files are refused before anything is uploaded, so no partial import can be left behind.
#[test]
fn files_that_are_no_snapshots_are_refused_by_both_commands() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().display().to_string();
    for part in ["member/snap", "member/wal"] {
        std::fs::create_dir_all(directory.path().join(part)).unwrap();
    }
    std::fs::write(directory.path().join("member/snap/db"), "data").unwrap();
    let scheduler = StandIn::answering(&[""; 0]);
    let check = |command_line: &str, expected: &str| {
        let outcome = run(command_line, &[("ETCDFW_URL", &scheduler.url())]);
        assert!(
            outcome.error.contains(expected),
            "{command_line}: {}",
            outcome.error
        );
        assert_eq!(outcome.code, 64);
    };
    for command in ["backup import", "restore --yes"] {
        check(&format!("{command} {data}"), "--force-new-cluster");
        check(
            &format!("{command} v2/Incr-101-150-179"),
            "`etcdbrctl compact`",
        );
        check(
            &format!("{command} v2/Full-0-100-179.zlib"),
            "zlib.decompress",
        );
    }
    let copy = format!("backup import {data}/member/snap/db --plain-copy");
    check(&copy, "WAL may have newer writes");
}
