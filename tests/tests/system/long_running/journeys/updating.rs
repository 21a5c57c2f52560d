//! Options that do not work, and the right ones again; options that take other volumes.

use anyhow::{Result, ensure};
use etcd_api::{Event, What};
use etcd_tests::service::{member_ids, task_ids};
use serde_json::json;

use super::desk::Desk;

pub(super) async fn no_such_user(desk: &mut Desk) -> Result<()> {
    let wrong = desk.update(&json!({"service": {"user": "no-such-user"}}))?;
    desk.types(&wrong).await?;
    desk.types_until("update status", "no-such-user").await?;
    let tried = desk.types("update cancel --dry-run").await?;
    // The others still have the old options.
    let names_all = tried.contains("etcd-2");
    ensure!(tried.contains("service.user") && !names_all, "{tried}");
    desk.types("update cancel").await?;
    desk.types_until("update status", "(COMPLETE)\n└─").await?;
    let again = desk.tries("update cancel").await?;
    ensure!(again.error.contains("already rolled back"), "{again:?}");
    Ok(())
}

/// That is found out beside the first member, and nobody is touched.
pub(super) async fn refused_by_etcd(desk: &mut Desk) -> Result<()> {
    let before = desk.service.status().await?;
    let wrong = desk.update(&json!({"etcd": {"heartbeat_interval": 14}}))?;
    desk.types(&wrong).await?;
    let why = "refused the new options before the member was changed: etcd exited with code 3: no such heartbeat";
    desk.types_until("update status", why).await?;
    let after = desk.service.status().await?;
    ensure!(task_ids(&after) == task_ids(&before), "it was touched");
    let right = desk.update(&json!({"etcd": {"heartbeat_interval": 110}}))?;
    desk.types(&right).await?;
    desk.types_until("update status", "(COMPLETE)\n└─").await?;
    Ok(())
}

/// Volumes and members stay what they are, and each member is launched once.
pub(super) async fn other_disks(desk: &mut Desk) -> Result<()> {
    // Volumes of members that were replaced before have to go first.
    desk.tidy().await?;
    for disk in [6000, 5120] {
        let (before, volumes) = (desk.service.status().await?, desk.volumes()?);
        let since = desk.events(0).await?.newest.unwrap_or(0);
        let update = desk.update(&json!({"node": {"disk": disk}}))?;
        desk.types(&update).await?;
        desk.types("plan watch update --for 300").await?;
        let after = desk.at_rest().await?;
        ensure!(member_ids(&after) == member_ids(&before), "new members");
        ensure!(desk.volumes()? == volumes, "new volumes");
        let events = desk.events(since).await?.events;
        let launched = |event: &&Event| matches!(event.what, What::Launched { .. });
        let launches = events.iter().filter(launched).count();
        ensure!(launches == after.pods.len(), "{launches} launches");
    }
    Ok(())
}

/// An update waits for as long as the operator likes, and goes on.
pub(super) async fn paused(desk: &mut Desk) -> Result<()> {
    let update = desk.update(&json!({"etcd": {"heartbeat_interval": 120}}))?;
    desk.types(&update).await?;
    desk.types("update pause").await?;
    desk.types_until("update status", "Resume the plan with")
        .await?;
    desk.types("update resume").await?;
    desk.types("plan watch update --for 300").await?;
    Ok(())
}

/// What is not waited for any more is not forgotten: the old options are still shown.
pub(super) async fn stopped_and_forced(desk: &mut Desk) -> Result<()> {
    let update = desk.update(&json!({"etcd": {"heartbeat_interval": 150}}))?;
    desk.types(&update).await?;
    desk.types("plan stop update").await?;
    desk.types("plan start update").await?;
    desk.types("plan force-complete update").await?;
    desk.types("plan force-restart update").await?;
    desk.types("plan watch update --for 300").await?;
    Ok(())
}
