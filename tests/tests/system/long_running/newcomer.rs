//! A new user's first hour with the cluster that `make up` starts. The commands are run in a shell
//! exactly as the documentation gives them.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use etcd_tests::Machine;
use etcd_tests::service::PATIENCE;

/// A user's shell, whose environment still has variables that point to another cluster.
struct Shell {
    machine: Machine,
    /// The lines that have defined variables or functions so far. They are run again before each
    /// command.
    definitions: String,
}

fn read_doc(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name))
        .unwrap()
}

impl Shell {
    #[track_caller]
    fn define(&mut self, doc_path: &str, line: &str) {
        assert!(
            read_doc(doc_path).contains(line),
            "{doc_path} does not have {line}"
        );
        self.definitions += &format!("{line}\n");
    }

    #[track_caller]
    fn run_documented(&self, doc_path: &str, line: &str, expected: &str) {
        assert!(
            read_doc(doc_path).contains(line),
            "{doc_path} does not have {line}"
        );
        self.run(line, expected);
    }

    /// Runs a command, which need not appear in the documentation, and asserts that it succeeds and
    /// prints `expected`.
    #[track_caller]
    fn run(&self, line: &str, expected: &str) {
        let wrong_url = format!("{}/other", self.machine.variable("DCOS_URL").unwrap());
        let output = Command::new("timeout")
            .arg((3 * PATIENCE).as_secs().to_string())
            .args(["bash", "-ec", &format!("{}{line}", self.definitions)])
            .current_dir(self.machine.root().join("home"))
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
            .env("ETCDFW_URL", wrong_url)
            .env("DCOS_ETCD_SERVICE_NAME", "other")
            .env("ETCDCTL_CACERT", "other.crt")
            .env("ETCDCTL_USER", "other:password")
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let printed = [output.stdout, output.stderr].concat();
        let printed = String::from_utf8_lossy(&printed);
        println!("$ {line}\n{printed}");
        assert!(output.status.success(), "{line}: {}", output.status);
        assert!(
            printed.contains(expected),
            "{line} does not say {expected:?}"
        );
    }
}

#[test]
fn the_first_hour() {
    let cache = etcd_local::cache_directory().unwrap();
    etcd_local::setup::machine::ensure_jq_and_curl(&cache, &|it| eprintln!("{it}"))
        .unwrap();
    let machine = Machine::new("etcd-newcomer").unwrap();
    machine.up(&[]).unwrap();
    let home = machine.root().join("home");
    fs::create_dir_all(home.join(".local")).unwrap();
    fs::copy(machine.root().join("env"), home.join(".local/env")).unwrap();
    let mut shell = Shell {
        machine,
        definitions: String::new(),
    };
    shell.define("README.md", ". .local/env");
    shell.run_documented("README.md", "dcos-etcd status", "of 3 voters healthy");
    let version = env!("CARGO_PKG_VERSION");
    shell.run(
        "dcos-etcd version",
        &format!("dcos-etcd {version}\nscheduler {version}\n"),
    );

    let connect = "docs/operations/connect.md";
    shell.run_documented(connect, "dcos-etcd endpoints api", ":2379");
    shell.define(
        connect,
        r#"export ETCDCTL_ENDPOINTS=$(dcos-etcd endpoints api | jq -r '.address | join(",")')"#,
    );
    shell.run_documented(connect, "etcdctl endpoint health", "is healthy");
    shell.run_documented(connect, "etcdctl put hello world", "OK");

    for (call, expected) in [
        (
            r#"put -d '{"key": "aGVsbG8=", "value": "d29ybGQ="}'"#,
            "revision",
        ),
        (r#"range -d '{"key": "aGVsbG8="}'"#, "d29ybGQ="),
    ] {
        shell.run_documented(
            connect,
            &format!("curl -s ${{ETCDCTL_ENDPOINTS%%,*}}/v3/kv/{call}"),
            expected,
        );
    }

    let api = "docs/reference/api.md";
    shell.define(api, "api=$DCOS_URL/service/etcd TOKEN=$DCOS_ACS_TOKEN");
    shell.define(
        api,
        r#"ask() { curl --silent --show-error -H "Authorization: Bearer $TOKEN" "$@"; }"#,
    );
    shell.run("ask $api/v1/metrics/prometheus", "etcd_scheduler_members 3");
    let scrape_member =
        "curl -s $(ask $api/v1/metrics/targets | jq -r '.[0].targets[0]')/metrics";
    shell.run(
        &format!("{scrape_member} | grep ^etcd_server_has"),
        "has_leader 1",
    );

    let backups = "docs/operations/backup.md";
    shell.run_documented(backups, "dcos-etcd backup create", "");
    shell.run_documented(backups, "dcos-etcd backup list", "complete");
    shell.run_documented(
        backups,
        "dcos-etcd backup download latest etcd.tar.gz",
        "etcd.tar.gz",
    );

    let replace = "dcos-etcd pod replace etcd-2 && dcos-etcd plan watch recovery";
    shell.run_documented("README.md", replace, "recovery: COMPLETE");
    shell.run("dcos-etcd events --since 5m", "replace etcd-2");

    let large_put = "head -c 1600000 /dev/zero | tr '\\0' x | etcdctl put large";
    let large_txn =
        r"{ echo; seq 200 | sed 's/.*/put part& done/'; echo; echo; } | etcdctl txn";
    for (line, refusal) in [
        (large_put, "request is too large"),
        (large_txn, "too many operations"),
    ] {
        shell.run(&format!("! {line}"), refusal);
        assert!(read_doc("docs/recovery/troubleshooting.md").contains(refusal));
    }
    let raise_limits = "dcos-etcd update start --set etcd.max_request_bytes=10485760 \
                  --set etcd.max_txn_ops=10240 --wait";
    shell.run_documented(connect, raise_limits, "is complete");
    shell.run(large_put, "OK");
    shell.run(&format!("{large_txn} | uniq | sed -n 1p"), "SUCCESS");

    shell.run_documented(
        "docs/recovery/troubleshooting.md",
        "dcos-etcd logs etcd-1",
        "\"msg\":",
    );
    shell.run("etcdctl get hello", "world");
}
