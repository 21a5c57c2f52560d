//! `pod replace` where no fourth agent is: each member in its own place.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use etcd_tests::service::{PATIENCE, member_ids, pod};
use rustix::process::Signal;

use super::desk::Desk;

/// Its executor and its etcd are killed just before. It is watched as an operator does.
pub(super) async fn a_dead_member(desk: &mut Desk) -> Result<()> {
    let before = desk.service.status().await?;
    let mut pods = before.pods.iter();
    let dead = pods.find(|pod| !pod.leader).context("no follower")?;
    let agent = desk.service.agent_of(&before, &dead.name)?;
    for program in ["etcd-executor", "etcd"] {
        if let Ok(pid) = desk.service.process_on(program, agent) {
            desk.service.signal(pid, Signal::KILL)?;
        }
    }
    let said = desk.types(&format!("pod replace {}", dead.name)).await?;
    ensure!(said.contains("replaced in place"), "{said}");
    desk.types("plan watch recovery --for 300").await?;
    let members = desk.types("member list").await?;
    let old = dead.member_id.as_ref().context("no member")?;
    ensure!(!members.contains(old), "complete before {old} has left");
    ensure!(members.matches("  yes  ").count() == 3, "{members}");
    Ok(())
}

/// The leader is one of them.
pub(super) async fn all_at_once(desk: &mut Desk) -> Result<()> {
    let before = member_ids(&desk.service.status().await?);
    desk.types("pod replace etcd-0").await?;
    desk.types("pod reset etcd-1").await?;
    desk.types("pod replace etcd-2 --in-place").await?;
    desk.types("plan watch recovery --for 300").await?;
    let after = member_ids(&desk.service.status().await?);
    ensure!(after.iter().all(|member| !before.contains(member)));
    Ok(())
}

pub(super) async fn cancelled(desk: &mut Desk) -> Result<()> {
    let before = member_ids(&desk.service.status().await?);
    desk.types("pod replace etcd-1").await?;
    desk.types("pod replace etcd-1 --cancel").await?;
    desk.types("plan watch recovery --for 300").await?;
    let after = desk.at_rest().await?;
    ensure!(member_ids(&after) == before, "{before:?} {after:?}");
    let refused = desk.tries("pod replace etcd-1 --cancel").await?;
    ensure!(refused.code == 1 && refused.error.contains("the pod is not being replaced"));
    Ok(())
}

/// The executor of the pod is killed while it is replaced, and then the scheduler. An
/// election would take a second.
pub(super) async fn amid_crashes(desk: &mut Desk) -> Result<()> {
    desk.service.give_lead_to("etcd-2").await?;
    let before = desk.service.status().await?;
    let agent = desk.service.agent_of(&before, "etcd-0")?;
    desk.types("pod replace etcd-0").await?;
    let executor = desk.service.process_on("etcd-executor", agent)?;
    desk.service.signal(executor, Signal::KILL)?;
    desk.service.kill_scheduler()?;
    desk.service.start_scheduler(None)?;
    let started = Instant::now();
    // 69: it is starting.
    while desk.tries("pod replace etcd-1").await?.code != 0 {
        ensure!(started.elapsed() < PATIENCE, "etcd-1 is not replaced");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    desk.types("plan watch recovery --for 300").await?;
    let after = desk.service.status().await?;
    for name in ["etcd-0", "etcd-1"] {
        let [old, new] = [&before, &after].map(|status| pod(status, name));
        ensure!(old?.member_id != new?.member_id, "{name} is the same");
    }
    Ok(())
}
