//! Tests that the commands which `status` advises as the next step recover from each fault of a
//! single member, although the cause of the fault is never repaired.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use etcd_api::ServiceStatus;
use etcd_api::next_step::most_urgent;
use etcd_conditions::{Action, Verdict};
use etcd_tests::etcd;
use etcd_tests::service::task_ids;

use super::faults::Fault;
use super::hosts::Site;
use super::sample;

/// The time limit for the recovery, which allows for a failed restart followed by a replacement.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(420);
/// How long the simulated operator waits after a command before running the next one.
const COMMAND_INTERVAL: Duration = Duration::from_secs(40);

/// Returns the commands that `status` advises as the next step, in order, without those that only
/// display information.
fn advised_commands(status: &ServiceStatus) -> Vec<String> {
    let conditions = &status.conditions;
    let remedies = most_urgent(conditions)
        .into_iter()
        .flat_map(|step| &step.remedies);
    remedies
        .take_while(|remedy| remedy.refused.is_none())
        .flat_map(|remedy| &remedy.actions)
        .filter(|action| !matches!(action, Action::ShowLogs { .. } | Action::Show { .. }))
        .filter_map(|action| action.command_line("dcos-etcd"))
        .collect()
}

async fn run(fault: Fault) {
    let mut site = Site::deploy(fault).await;
    let before = site.service.status().await.unwrap();
    etcd::put(&before, "written", "before the fault")
        .await
        .unwrap();
    fault.inject(&mut site).await;
    let (injected_at, mut commands_run) = (Instant::now(), BTreeSet::new());
    let mut next_command_at = injected_at;
    let after = loop {
        fault.sustain(&mut site);
        let latest = sample(&site, None).await;
        if !commands_run.is_empty()
            && latest.status.verdict == Verdict::Healthy
            && latest.writable_after.len() == 3
        {
            break latest.status;
        }
        assert!(
            injected_at.elapsed() < RECOVERY_TIMEOUT,
            "not ended by {commands_run:?}: {}",
            latest.describe()
        );
        let mut commands = advised_commands(&latest.status);
        // Under these faults the member still serves, and the scheduler cannot tell whether the
        // fault is on its own side. So it must not advise a replacement, and the operator has to
        // decide on one.
        if matches!(fault, Fault::ClientPortRejects | Fault::AgentIsSuspended)
            && commands_run.is_empty()
        {
            assert!(!commands.concat().contains("pod replace"), "{commands:?}");
            commands.clear();
            if injected_at.elapsed() > 2 * COMMAND_INTERVAL {
                commands.push("dcos-etcd pod replace etcd-1".to_owned());
            }
        }
        let mut commands = commands.into_iter();
        if Instant::now() >= next_command_at
            && let Some(command) =
                commands.find(|command| !commands_run.contains(command))
        {
            println!("{}", site.shell.run("dcos-etcd status"));
            site.shell.run(&command);
            commands_run.insert(command);
            next_command_at = Instant::now() + COMMAND_INTERVAL;
        }
    };
    assert_eq!(
        etcd::get(&after, "written").await.unwrap().as_deref(),
        Some("before the fault")
    );
}

matrix! {
    a_peer_port_is_closed: PeerPortIsClosed,
    a_disk_hangs: DiskHangs,
    a_member_keeps_crashing: CrashLoop,
    the_learner_of_the_last_voter_crashes: LearnerCrashes,
    the_database_cannot_be_opened: DatabaseBelongsToRoot,
    a_snapshot_never_arrives: SnapshotNeverArrives,
    a_member_is_suspended: MemberIsSuspended,
    an_executor_is_suspended: ExecutorIsSuspended,
    a_client_port_takes_no_new_connections: ClientPortRejects,
    an_agent_is_suspended: AgentIsSuspended,
}

#[tokio::test]
async fn a_scheduler_that_is_cut_off_restarts_members_with_force() {
    let mut site = Site::deploy(Fault::SchedulerIsCutOff).await;
    let before = task_ids(&site.service.status().await.unwrap());
    Fault::SchedulerIsCutOff.inject(&mut site).await;
    let only_executors_see = |status: &ServiceStatus| {
        status.verdict == Verdict::Degraded
            && status
                .pods
                .iter()
                .all(|pod| !pod.healthy && pod.serves == Some(true))
    };
    site.service
        .wait_for("only executors see the members", only_executors_see)
        .await
        .unwrap();
    let refusal = site.shell.run("! dcos-etcd pod restart etcd-0 2>&1");
    assert!(refusal.contains("--force"), "{refusal}");

    for pod in ["etcd-0", "etcd-1"] {
        site.shell
            .run(&format!("dcos-etcd pod restart {pod} --force --wait"));
        assert_eq!(site.agents_accepting_writes().await.len(), 3);
    }
    let after = task_ids(&site.shell.status());
    assert!(before[0] != after[0] && before[1] != after[1] && before[2] == after[2]);
}
