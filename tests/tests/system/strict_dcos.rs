//! Tests of the DC/OS package with a real Mesos, ZooKeeper and `dcos` client, and with stand-ins
//! for Cosmos, Marathon and Admin Router that are as strict as the real ones.

mod chores;
mod faults;
mod refused_upgrade;
mod sandboxes;
mod wrong_files;

use std::fs;
use std::process::Command;

use etcd_tests::zookeeper::Release;
use etcd_tests::{Machine, ZooKeeper, programs};
use serde_json::Value;

use crate::shell::Shell;

/// A local cluster with strict DC/OS stand-ins, on which no service is installed yet.
pub(crate) struct StrictDcos {
    pub(crate) machine: Machine,
    zookeeper: ZooKeeper,
    _data: tempfile::TempDir,
}

impl StrictDcos {
    pub(crate) fn start(name: &str, agents: u8) -> Self {
        Self::start_with(name, agents, &[])
    }

    /// Starts the cluster, and passes `flags` as additional flags to `etcd-local up`.
    fn start_with(name: &str, agents: u8, flags: &[&str]) -> Self {
        let machine = Machine::new(name).unwrap();
        let data = tempfile::tempdir().unwrap();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let zookeeper = runtime
            .block_on(ZooKeeper::start(Release::Dcos, data.path()))
            .unwrap();
        // Restrict the root node as on DC/OS Enterprise, where a service cannot delete its own
        // ZooKeeper node.
        let restrict = "client.set_acls('/', [kazoo.security.make_acl('world', 'anyone', read=True, create=True)])";
        assert!(zookeeper.evaluate(restrict).unwrap());
        let url = zookeeper.url("");
        let address = url.trim_start_matches("zk://").trim_end_matches('/');
        let agents = agents.to_string();
        let own_flags = ["--no-install", "--strict", address, "--agents", &agents];
        machine.up(&[&own_flags, flags].concat()).unwrap();
        StrictDcos {
            machine,
            zookeeper,
            _data: data,
        }
    }

    fn has_state_of_any_service(&self) -> bool {
        let expression = "any(client.get_children(name) for name in client.get_children('/') if name.startswith('dcos-service-'))";
        self.zookeeper.evaluate(expression).unwrap()
    }
}

impl Shell {
    /// Installs only the package's Marathon app and not its CLI, so that this returns before the
    /// scheduler is running.
    fn install(&self, options: &Value) {
        fs::write(self.0.join("options.json"), options.to_string()).unwrap();
        self.run("dcos package install etcd --yes --app --options=options.json");
    }
}

#[test]
fn the_suite_for_the_package_passes_and_leaves_nothing() {
    let cluster = StrictDcos::start("etcd-strict-suite", 5);
    let variables = ["DCOS_URL", "DCOS_ACS_TOKEN"]
        .map(|name| (name, cluster.machine.variable(name).unwrap()));
    let output = Command::new(programs::own_program("etcd-test-cluster").unwrap())
        .arg("--package")
        .envs(variables)
        .output()
        .unwrap();
    let table = String::from_utf8_lossy(&output.stdout);
    println!("{table}");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert_eq!(table.matches("| passed |").count(), 12, "{table}");
    assert!(!cluster.has_state_of_any_service());
}
