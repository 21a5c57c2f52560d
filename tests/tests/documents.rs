//! What `docs/` promises: its commands are run by tests, its links lead somewhere, and its
//! pages are short.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Commands that no test runs, by how they begin, and why.
const NOT_RUN: [(&str, &str); 19] = [
    (
        "delete_host",
        "stands for the command with which an operator deletes a host",
    ),
    (
        "make release",
        "takes ten minutes; releases are built by it",
    ),
    (
        "systemctl",
        "the test of the packages starts what the unit names",
    ),
    ("apt install", "the same test runs apt-get"),
    ("tar -xzf etcd-v", "the same test copies these programs"),
    ("make up", "the test of one machine runs what it calls"),
    ("etcdctl", "etcd's own tests run it; ours ask the same API"),
    ("ETCDCTL_", "the same, with its variables"),
    ("dcos marathon", "nobody plays that part of DC/OS"),
    (
        "dcos package uninstall etcd --app-id",
        "the tests install one service at a time",
    ),
    ("etcd-scheduler --options", "the tests start it with flags"),
    (
        "target/x86_64-unknown-linux-gnu/release/etcd-universe",
        "tests build releases with the library that it calls",
    ),
    ("ask", "an example for curl; tests send the same requests"),
    ("api=", "sets a variable for the examples"),
    ("export", "sets a variable for the examples"),
    (". .local/env", "sets variables for the examples"),
    ("echo", "writes the options that the next command sends"),
    (
        "etcdutl",
        "the test of snapshots restores with more options",
    ),
    ("&& head", "the second line of an example"),
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Files below a directory with this ending.
fn files(directory: &Path, ending: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path, ending));
        } else if path.extension().is_some_and(|it| it == ending) {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn pages() -> Vec<(PathBuf, String)> {
    let mut pages = files(&root().join("docs"), "md");
    pages.extend(
        ["README.md", "ARCHITECTURE.md", "CHANGELOG.md"].map(|name| root().join(name)),
    );
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap();
        (path, text)
    };
    pages.into_iter().map(read).collect()
}

/// The commands of a page: lines of its shell blocks, and `dcos-etcd ...` in its text.
fn commands(page: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut in_shell = false;
    for line in page.lines() {
        if line.trim_start().starts_with("```") {
            in_shell = !in_shell && line.trim() == "```sh";
        } else if in_shell {
            found.insert(line.split('#').next().unwrap().trim().to_owned());
        } else {
            let code = line.split('`').skip(1).step_by(2);
            let typed =
                code.filter(|it| it.starts_with("dcos-etcd ") && !it.contains(".."));
            found.extend(typed.map(str::to_owned));
        }
    }
    found.remove("");
    found
}

/// The verb of a command line, such as `debug pod pause`, and its options.
fn parts(command: &str) -> (String, Vec<&str>) {
    let words: Vec<&str> = command.split_whitespace().skip(1).collect();
    // Options before the verb say where the scheduler is.
    let global = words
        .iter()
        .take_while(|word| word.starts_with('-') || word.contains(['/', ':']))
        .count();
    let words = &words[global..];
    let length = match words {
        ["debug", "pod", ..] => 3,
        [
            "agent" | "tls" | "pod" | "plan" | "update" | "snapshot" | "backup"
            | "member" | "endpoints" | "debug",
            ..,
        ] => 2,
        _ => 1,
    };
    let verb = words.iter().take(length).copied().collect::<Vec<_>>();
    let options = words.iter().filter(|word| word.starts_with("--")).copied();
    (verb.join(" "), options.collect())
}

#[test]
fn every_command_is_run_by_a_test() {
    let mut tests = String::new();
    for directory in ["tests/tests/system", "tests/src", "crates/cli/tests"] {
        for file in files(&root().join(directory), "rs") {
            tests.push_str(&fs::read_to_string(file).unwrap());
        }
    }
    let mut missing = Vec::new();
    for (path, page) in pages() {
        for command in commands(&page) {
            if NOT_RUN.iter().any(|(begin, _)| command.starts_with(begin)) {
                continue;
            }
            let (verb, options) = parts(&command);
            let is_run = tests.contains(&format!("\"{verb}"));
            let is_used = |option: &&str| {
                let name = option.split('=').next().unwrap();
                tests.contains(name)
            };
            if !is_run || !options.iter().all(is_used) {
                missing.push(format!("{}: {command}", path.display()));
            }
        }
    }
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

/// etcdctl refuses a flag whose variable is set, and `connect.md` exports them.
#[test]
fn etcdctl_gets_its_cluster_from_variables() {
    for (path, page) in pages() {
        let typed = page.lines().flat_map(|line| line.split('`'));
        for command in typed.filter(|it| it.contains("etcdctl ")) {
            let flags = ["--endpoints", "--cacert", "--cert", "--key="];
            let has_flag = flags.iter().any(|flag| command.contains(flag));
            assert!(!has_flag, "{}: {command}", path.display());
        }
    }
}

#[test]
fn links_lead_somewhere() {
    let mut broken = Vec::new();
    for (path, page) in pages() {
        for link in page.split("](").skip(1) {
            let target = link.split([')', '#']).next().unwrap();
            let is_ours = !target.is_empty() && !target.contains("://");
            if is_ours && !path.parent().unwrap().join(target).exists() {
                broken.push(format!("{}: {target}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn pages_are_short() {
    for (path, page) in pages() {
        let lines = page.lines().count();
        let is_generated = path.ends_with("docs/options.md");
        assert!(lines <= 200 || is_generated, "{}: {lines}", path.display());
    }
}

#[test]
fn words_of_the_log_lead_to_a_cause_and_a_remedy() {
    let page = fs::read_to_string(root().join("docs/log-lines.md")).unwrap();
    let searched = "slow fdatasync, took too long, heartbeat on time, leader is overloaded, lost leader, \
        unhealthy status, clock drift, clock difference, cluster ID mismatch, rejected connection, \
        certificate has expired, inconsistency, too many open files, no space left, too large, \
        too many operations, compacted, invalid auth token";
    for words in searched.split(", ") {
        let mut rows = page.lines().map(|row| row.split(" | ").collect::<Vec<_>>());
        assert!(
            rows.any(|row| row.len() == 3 && row[0].contains(words)),
            "{words}"
        );
    }
}
