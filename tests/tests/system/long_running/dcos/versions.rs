//! Upgrades and downgrades of a service between two versions of the DC/OS package.

use std::fs;
use std::path::PathBuf;

use etcd_api::ServiceStatus;
use etcd_tests::service::{member_ids, task_ids};
use etcd_tests::witness::Witness;
use etcd_tests::{etcd, programs};
use etcd_universe::release::release_version;
use serde_json::json;

use super::Operator;
use crate::previous_release::{self, VERSIONS, is_well};

impl Operator {
    fn repository(&self) -> PathBuf {
        self.machine.root().join("release")
    }

    async fn status(&self) -> ServiceStatus {
        let status = self.dcos.succeed("etcd status --json").await.unwrap();
        serde_json::from_str(&status).unwrap()
    }

    /// Moves the service to a package version, and checks that its members and options are
    /// unchanged. `direction` is "upgraded" or "downgraded", as `update package-versions` must offer it.
    async fn change_package_version(
        &self,
        version: &str,
        direction: &str,
        before: &ServiceStatus,
    ) -> ServiceStatus {
        let options = self.dcos.succeed("etcd describe").await.unwrap();
        let offered = format!("Package can be {direction} to:\n- {version}\n");
        self.says("etcd update package-versions", &[&offered]).await;
        let start = format!("etcd update start --package-version={version} --wait");
        self.says(&start, &["Update started", "is complete"]).await;
        self.says("etcd describe", &[&options]).await;
        let after = self.status().await;
        assert!(is_well(&after), "{after:?}");
        assert_eq!(member_ids(&after), member_ids(before));
        after
    }
}

/// Upgrades to a made-up later package version that allows a downgrade, and downgrades again. Both
/// versions have the binaries of this build, so no member restarts.
pub(super) async fn upgrade_and_downgrade(operator: &Operator) {
    let (current_version, later_version) = (VERSIONS[1], "99.0.0");
    let releases = operator.repository().join("packages/E/etcd");
    let [from, to] = [current_version, later_version]
        .map(|it| releases.join(release_version(it).to_string()));
    fs::rename(from, &to).unwrap();
    let package = fs::read_to_string(to.join("package.json")).unwrap();
    let mut package: serde_json::Value = serde_json::from_str(&package).unwrap();
    package["version"] = json!(later_version);
    (package["upgradesFrom"], package["downgradesTo"]) =
        (json!([current_version]), json!([current_version]));
    fs::write(to.join("package.json"), package.to_string()).unwrap();
    previous_release::build_package(
        &operator.machine,
        &programs::own_directory().unwrap(),
    );

    let before = operator.status().await;
    for (version, direction) in
        [(later_version, "upgraded"), (current_version, "downgraded")]
    {
        let after = operator
            .change_package_version(version, direction, &before)
            .await;
        assert_eq!(task_ids(&after), task_ids(&before));
    }
    fs::remove_dir_all(to).unwrap();
    previous_release::build_package(
        &operator.machine,
        &programs::own_directory().unwrap(),
    );
}

/// The CLI of the previous release starts the upgrade and waits for it. The CLI itself is upgraded
/// last.
#[tokio::test]
async fn from_the_previous_release() {
    let [previous_version, current_version] = VERSIONS;
    let operator = Operator::new("etcd-dcos-versions", &json!({"node": {"count": 1}}));
    operator.says("package uninstall etcd --yes", &[]).await;
    operator.wait_until_gone().await;
    for binaries in previous_release::programs() {
        previous_release::build_package(&operator.machine, &binaries);
    }
    operator
        .says("package describe etcd --package-versions", &VERSIONS)
        .await;
    let options =
        operator.file("set.json", &json!({"etcd": {"heartbeat_interval": 120}}));
    let install =
        format!("package install etcd --yes --package-version={previous_version}");
    operator
        .says(&format!("{install} --options={options}"), &[])
        .await;
    operator
        .says("etcd plan watch deploy --for 300", &["COMPLETE"])
        .await;
    let before = operator.status().await;
    assert_eq!(before.version, previous_version);
    etcd::put(&before, "key", "value").await.unwrap();

    let witness = Witness::start(&before).await.unwrap();
    let after = operator
        .change_package_version(current_version, "upgraded", &before)
        .await;
    let tasks = task_ids(&before);
    assert!(task_ids(&after).iter().all(|it| !tasks.contains(it)));
    let mixed = format!("dcos-etcd {previous_version}\nscheduler {current_version}\n");
    operator.says("etcd version", &[&mixed]).await;
    let cli =
        format!("package install etcd --yes --cli --package-version={current_version}");
    operator.says(&cli, &[]).await;
    let both = format!("dcos-etcd {current_version}\nscheduler {current_version}\n");
    operator.says("etcd version", &[&both]).await;
    // `config target` shows the options that the scheduler uses, as opposed to those that DC/OS has
    // stored.
    let heartbeat = r#""ETCD_HEARTBEAT_INTERVAL": "120""#;
    operator.says("etcd config target", &[heartbeat]).await;

    let downgrade = format!("etcd update start --package-version={previous_version}");
    let refused = operator.dcos.run(&downgrade).await.unwrap();
    assert_ne!(refused.code, 0, "{refused:?}");
    assert_eq!(operator.status().await.version, current_version);
    let observations = witness.finish().await.unwrap();
    println!("{}", observations.summary());
    observations.check().unwrap();
    let kept = etcd::get(&after, "key").await.unwrap();
    assert_eq!(kept.as_deref(), Some("value"));
}

#[tokio::test]
async fn new_defaults_apply_unless_the_upgrade_sets_the_option() {
    let [previous_version, current_version] = ["1.7.0", VERSIONS[1]];
    let one_member = json!({"node": {"count": 1}});
    let operator = Operator::new("etcd-dcos-defaults", &one_member);
    operator.says("package uninstall etcd --yes", &[]).await;
    operator.wait_until_gone().await;
    for binaries in previous_release::programs_from_1_7_0() {
        previous_release::build_package(&operator.machine, &binaries);
    }
    let options = operator.file("set.json", &one_member);
    for line in [
        format!(
            "package install etcd --yes --package-version={previous_version} --options={options}"
        ),
        "etcd plan watch deploy --for 300".to_owned(),
        format!("package install etcd --yes --cli --package-version={current_version}"),
        format!(
            "etcd update start --package-version={current_version} --set etcd.reclaim_history=false --wait"
        ),
    ] {
        operator.says(&line, &[]).await;
    }
    assert_eq!(operator.status().await.version, current_version);
    let url = operator.machine.variable("DCOS_URL").unwrap();
    let token = operator.machine.variable("DCOS_ACS_TOKEN").unwrap();
    let get = async |path: &str| {
        let request = reqwest::Client::new().get(format!("{url}/service/etcd/v1/{path}"));
        let answer = request
            .header("Authorization", format!("token={token}"))
            .send()
            .await;
        answer.unwrap().text().await.unwrap()
    };
    let master = operator.machine.variable("MESOS_MASTER").unwrap();
    previous_release::assert_new_defaults(&master, &get("events").await).await;
    let target_options: serde_json::Value =
        serde_json::from_str(&get("configurations/target/options").await).unwrap();
    assert_eq!(target_options["options"]["etcd"]["reclaim_history"], false);
}
