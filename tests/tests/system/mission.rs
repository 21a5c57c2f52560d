//! The end-to-end scenario on the local cluster of `make up`: install, replace, update, enable TLS,
//! scale out, back up and restore.
//!
//! It runs the README's commands and the manual's local examples as printed, through the real
//! `dcos` client, in a directory with a space in its name, while a client writes.

use std::collections::BTreeSet;

use std::sync::mpsc;
use std::time::Duration;

use anyhow::Result;
use etcd_api::ServiceStatus;
use etcd_api::backups::Backup;
use etcd_tests::Machine;
use etcd_tests::mission::Operator;

use crate::shell::Shell;

const README: &str = include_str!("../../../README.md");
const TLS_PAGE: &str = include_str!("../../../docs/security/tls.md");
const BACKUP_PAGE: &str = include_str!("../../../docs/operations/backup.md");
const WRITE_INTERVAL: Duration = Duration::from_millis(200);

impl Shell {
    #[track_caller]
    fn run_from_readme(&self, line: &str) {
        assert!(README.contains(line), "the README does not have {line}");
        self.run(line);
    }

    /// Runs `operation` while a client writes new keys, and returns the keys whose writes were
    /// acknowledged.
    fn write_during(&self, name: &str, operation: impl FnOnce()) -> Vec<String> {
        let acknowledged = std::thread::scope(|scope| {
            let (stop_sender, stop) = mpsc::channel::<()>();
            let writer = scope.spawn(move || {
                let is_running = |_: &u32| {
                    stop.recv_timeout(WRITE_INTERVAL)
                        == Err(mpsc::RecvTimeoutError::Timeout)
                };
                let keys = (0..)
                    .take_while(is_running)
                    .map(|n| format!("/data/{name}/{n}"));
                keys.filter(|key| {
                    self.output(&format!("etcdctl put {key} x"))
                        .status
                        .success()
                })
                .collect::<Vec<_>>()
            });
            operation();
            drop(stop_sender);
            writer.join().unwrap()
        });
        assert!(
            !acknowledged.is_empty(),
            "no write was acknowledged during {name}"
        );
        acknowledged
    }
}

impl Operator for Shell {
    fn operate(&self, arguments: &str) -> Result<String> {
        let line = format!("dcos etcd {arguments}");
        assert!(
            README.contains(&line.replace(" --yes", "")),
            "the README does not have {line}"
        );
        Ok(self.run(&format!("{line} 2>&1 >/dev/null")))
    }

    fn wait_until_healthy(&self, members: usize) -> Result<ServiceStatus> {
        Ok(self.healthy(members))
    }
}

fn replace_and_update(shell: &Shell) {
    shell.replace(3).unwrap();
    let progress = shell
        .roll(
            3,
            "update start --options=config/examples/tuning.json --wait",
        )
        .unwrap();
    assert!((4..=15).contains(&progress.lines().count()), "{progress}");
    assert!(
        !progress.contains("error") && !progress.contains("not healthy"),
        "{progress}"
    );
}

/// Returns the first shell code block below `heading` in a page of the manual.
fn block_below(heading: &str, page: &'static str) -> &'static str {
    let (_, section) = page.split_once(&format!("# {heading}\n")).expect(heading);
    let (_, rest) = section.split_once("```sh\n").unwrap();
    rest.split_once("```").unwrap().0
}

fn enable_tls(machine: &Machine, shell: &Shell) {
    // Replace the manual's `make up` with `machine.up`, because `make up` would use the default
    // addresses and not those of this test.
    let (before, after) = block_below("Try TLS on the local cluster", TLS_PAGE)
        .split_once("make up && ")
        .unwrap();
    for command in [before, after.lines().nth(1).unwrap()] {
        let command = command.split('#').next().unwrap().trim();
        assert!(README.contains(command), "the README lacks {command}");
    }
    shell.run(before);
    machine.up(&[]).unwrap();
    shell.run(after);
    let urls = etcd_tests::witness::client_urls(&shell.status());
    assert!(urls.iter().all(|url| url.starts_with("https:")), "{urls:?}");
    let plain = urls[0].replace("https:", "http:");
    assert!(
        !shell
            .output(&format!("curl --fail {plain}/version"))
            .status
            .success()
    );
}

fn back_up_with_curl(shell: &Shell) {
    shell.run("etcdctl put /curl saved");
    shell.run_from_readme(
        r#"(umask 077; curl -fsS -H "Authorization: token=$DCOS_ACS_TOKEN" -o etcd-$(date -u +%Y%m%d-%H%M%S).db $DCOS_URL/service/etcd/v1/snapshot)"#,
    );
    let check_and_remove = || {
        assert_eq!(shell.run("stat -c %a etcd-20*.db"), "600\n");
        shell.run("dcos-etcd backup get etcd-20*.db /curl | grep saved; rm etcd-20*.db");
    };
    check_and_remove();
    let requests = block_below("Try curl on the local cluster", BACKUP_PAGE);
    let started: Backup = serde_json::from_str(&shell.run(requests)).unwrap();
    check_and_remove();
    shell.wait_for(&format!("dcos-etcd backup show {}", started.id), |text| {
        text.contains("state: complete")
    });
}

pub(crate) fn run_on(machine: &Machine) {
    let cache = etcd_local::cache_directory().unwrap();
    etcd_local::setup::machine::ensure_jq_and_curl(&cache, &|step| eprintln!("{step}"))
        .unwrap();
    machine.up(&["--no-install", "--agents", "5"]).unwrap();
    let shell = Shell::new(machine);
    shell.run_from_readme("dcos package install etcd --yes");
    shell.run_from_readme("dcos etcd plan watch deploy");
    let members = shell.run("dcos task exec etcd-0-node etcdctl member list");
    assert!(members.contains("etcd-2"), "{members}");

    // The endpoints must include only members, although two of the five agents have none.
    shell.run("etcdctl endpoint health");
    shell.run_from_readme("etcdctl put hello world");
    back_up_with_curl(&shell);
    let acknowledged = [
        shell.write_during("update", || replace_and_update(&shell)),
        shell.write_during("tls", || enable_tls(machine, &shell)),
        shell.write_during("scale", || shell.grow().unwrap()),
    ];

    shell.run_from_readme("dcos etcd backup create");
    shell.wait_for("etcdctl del --prefix /data/", |count| !count.is_empty());
    shell.restore(5, "latest").unwrap();
    let keys = shell.wait_for("etcdctl get --prefix --keys-only /data/", |keys| {
        !keys.is_empty()
    });
    let keys: BTreeSet<&str> = keys.lines().collect();
    for key in acknowledged.concat() {
        assert!(
            keys.contains(key.as_str()),
            "{key} was acknowledged and is lost"
        );
    }
    machine.down(&["--clean"]).unwrap();
}
