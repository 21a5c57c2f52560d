//! Tests an etcd upgrade across several minor versions, from the request through the options gate
//! to the restart of the last member.

use std::collections::BTreeSet;

use etcd_planner::model::state::OperationResult;

use super::assert_preview_matches_rollout;
use super::installation::{Installation, Platform};

/// Returns the settings that request an upgrade to etcd 3.7. On plain Mesos, `ROOT` stands for a
/// directory with a subdirectory for each release.
fn upgrade_settings(platform: Platform) -> &'static str {
    match platform {
        Platform::Mesos => "scheduler.etcd_dir=ROOT etcd.version=3.7",
        Platform::Dcos => "etcd.version=3.7",
    }
}

/// Returns the etcd versions that the members are launched with, oldest first.
fn member_versions(installation: &Installation) -> Vec<String> {
    let configs = installation.simulation.stored.launch_configs_in_use();
    let mut versions =
        Vec::from_iter(configs.map(|config| config.program.version.unwrap().to_string()));
    versions.sort();
    versions
}

/// Runs the simulation until the members have the `expected` etcd versions. Returns the versions
/// for which a pre-upgrade backup was seen along the way.
fn run_until(installation: &mut Installation, expected: [&str; 3]) -> BTreeSet<String> {
    let mut backups = BTreeSet::new();
    for _ in 0..3000 {
        if member_versions(installation) == expected {
            return backups;
        }
        installation.simulation.step().unwrap();
        let snapshot = installation.simulation.stored.pre_upgrade_snapshot();
        backups.extend(
            snapshot
                .and_then(|snapshot| snapshot.precedes)
                .map(|version| version.to_string()),
        );
    }
    panic!(
        "the members have {:?}, and not {expected:?}",
        member_versions(installation)
    );
}

#[tokio::test]
async fn the_preview_has_the_path_and_all_restarts() {
    for platform in Platform::ALL {
        let mut installation = Installation::deploy(platform, "").await;
        let preview = installation
            .preview(upgrade_settings(platform))
            .await
            .unwrap();
        assert_eq!(preview.upgrade_path, ["3.5.32", "3.6.17", "3.7.5"]);
        assert_eq!(preview.restart_rounds, 2);
        assert_preview_matches_rollout(&mut installation, upgrade_settings(platform))
            .await;
        assert_eq!(member_versions(&installation), ["3.7.5"; 3]);
        let refusal = installation.preview("etcd.version=3.8").await.unwrap_err();
        assert!(
            refusal.contains("carries etcd 3.5.32, 3.6.17, 3.7.5"),
            "{refusal}"
        );
    }
}

#[tokio::test]
async fn each_step_has_its_backup_and_one_operation_outlasts_all_restarts_of_the_scheduler()
 {
    for platform in Platform::ALL {
        let mut installation = Installation::deploy(platform, "").await;
        installation.apply(upgrade_settings(platform)).await;
        let mut backups = BTreeSet::new();
        for stage in [
            ["3.5.32", "3.5.32", "3.6.17"],
            ["3.6.17"; 3],
            ["3.6.17", "3.6.17", "3.7.5"],
            ["3.7.5"; 3],
        ] {
            backups.extend(run_until(&mut installation, stage));
            let running = Vec::from_iter(
                installation
                    .simulation
                    .stored
                    .operations()
                    .running()
                    .filter_map(|operation| operation.update()),
            );
            assert_eq!(running.len(), 1, "{platform:?} {stage:?}: {running:?}");
            installation.restart_scheduler().await;
        }
        installation.simulation.roll_out().unwrap();
        assert_eq!(Vec::from_iter(backups), ["3.6.17", "3.7.5"]);
        let update = installation
            .simulation
            .stored
            .operations()
            .all()
            .iter()
            .rfind(|operation| operation.update().is_some())
            .unwrap();
        assert!(
            matches!(update.end, Some((_, OperationResult::Succeeded))),
            "{update:?}"
        );
    }
}

#[tokio::test]
async fn a_cancel_stays_at_the_oldest_etcd_that_a_member_has() {
    for platform in Platform::ALL {
        for stage in [
            ["3.5.32", "3.5.32", "3.6.17"],
            ["3.6.17"; 3],
            ["3.6.17", "3.6.17", "3.7.5"],
        ] {
            let mut installation = Installation::deploy(platform, "").await;
            installation.apply(upgrade_settings(platform)).await;
            run_until(&mut installation, stage);
            installation.cancel().await;
            installation.simulation.roll_out().unwrap();
            installation.restart_scheduler().await;
            installation.simulation.roll_out().unwrap();
            assert_eq!(
                member_versions(&installation),
                [stage[0]; 3],
                "{platform:?}: {stage:?}"
            );
        }
    }
}
