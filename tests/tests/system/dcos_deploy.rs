//! Tests in which the real `dcos-deploy` tool installs and updates the package through the gateway
//! that `make up` starts.

use std::fs;

use etcd_api::ServiceStatus;
use etcd_tests::Machine;
use etcd_tests::service::{is_healthy, task_ids};
use serde_json::{Value, json};

use crate::shell::Shell;

/// The exit code of `timeout` when it had to end a command that was still running.
const TIMEOUT_EXIT_CODE: i32 = 124;

struct Pipeline {
    shell: Shell,
    apply_command: String,
}

impl Pipeline {
    fn new(machine: &Machine) -> Self {
        let cache = etcd_local::cache_directory().unwrap();
        let tool =
            etcd_local::setup::python::dcos_deploy(&cache, &|step| eprintln!("{step}"))
                .unwrap();
        let shell = Shell::new(machine);
        let package = json!({"name": "etcd", "version": env!("CARGO_PKG_VERSION"), "options": "options.json"});
        let entities = json!({"etcd": {"type": "framework", "path": "etcd", "wait_on_update": true, "package": package}});
        fs::write(shell.0.join("dcos.yml"), entities.to_string()).unwrap();
        let apply = format!(
            "env PYTHONUNBUFFERED=1 DCOS_BASE_URL=$DCOS_URL DCOS_AUTH_TOKEN=$DCOS_ACS_TOKEN '{}' apply --yes",
            tool.display()
        );
        Pipeline {
            shell,
            apply_command: apply,
        }
    }

    fn set_options(&self, options: &Value) {
        fs::write(self.shell.0.join("options.json"), options.to_string()).unwrap();
    }

    /// Runs `dcos-deploy apply` with `options`, and returns the service's status right after the
    /// tool exits. Asserts that the rollout has finished by that time.
    fn apply(&self, options: &Value) -> ServiceStatus {
        self.set_options(options);
        let text = self.shell.run(&format!(
            "{} >&2; dcos-etcd status --json",
            self.apply_command
        ));
        let status: ServiceStatus = serde_json::from_str(&text).unwrap();
        assert!(is_healthy(&status), "{text}");
        assert!(status.plans.iter().all(|plan| !plan.has_work()), "{text}");
        status
    }

    /// Runs `dcos-deploy apply` with options that fail, and asserts that the deploy plan shows
    /// `error`. The tool cannot report an error and would poll for ten minutes, so a timeout ends
    /// it.
    fn apply_without_success(&self, options: &Value, error: &str) {
        self.set_options(options);
        let output = self
            .shell
            .output(&format!("timeout 40 {}", self.apply_command));
        assert_eq!(output.status.code(), Some(TIMEOUT_EXIT_CODE), "{output:?}");
        let plan = self.shell.wait_for(
            r#"curl -s -w %{http_code} -H "Authorization: token=$DCOS_ACS_TOKEN" $DCOS_URL/service/etcd/v1/plans/deploy"#,
            |response| response.ends_with("417"),
        );
        assert!(plan.contains(error), "{plan}");
    }
}

#[test]
fn each_run_ends_when_the_members_run_its_target() {
    let machine = Machine::new("etcd-dcos-deploy").unwrap();
    machine.up(&["--no-install"]).unwrap();
    let pipeline = Pipeline::new(&machine);

    let mut options = json!({"node": {"count": 1}});
    let installed = pipeline.apply(&options);
    assert_eq!(task_ids(&pipeline.apply(&options)), task_ids(&installed));

    options["node"]["count"] = json!(3);
    let grown = pipeline.apply(&options);
    assert_eq!(grown.pods.len(), 3);

    options["etcd"] = json!({"heartbeat_interval": 120});
    let updated = task_ids(&pipeline.apply(&options));
    assert!(updated.iter().all(|task| !task_ids(&grown).contains(task)));
}

#[test]
fn a_refused_or_failed_update_is_no_success() {
    let machine = Machine::new("etcd-dcos-deploy-fails").unwrap();
    machine.up(&[]).unwrap();
    let pipeline = Pipeline::new(&machine);
    pipeline.apply_without_success(&json!({"node": {"count": 1}}), "node.count");
    let unknown_flag = json!({"etcd": {"extra_flags": "--no-such-flag=1"}});
    pipeline.apply_without_success(&unknown_flag, "the update failed");
}
