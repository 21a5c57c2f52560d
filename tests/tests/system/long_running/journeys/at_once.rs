//! Two operators at the same moment. Never are fewer than two voters healthy.

use anyhow::{Result, ensure};
use etcd_api::ServiceStatus;
use etcd_tests::service::{is_healthy, member_ids, pod, task_ids};
use serde_json::json;

use super::desk::Desk;

pub(super) async fn two_pauses(desk: &mut Desk) -> Result<()> {
    let (zero, two) = tokio::join!(
        desk.tries("debug pod pause etcd-0"),
        desk.tries("debug pod pause etcd-2")
    );
    let (zero, two) = (zero?, two?);
    let (paused, other, refused) = match (zero.code, two.code) {
        (0, _) => ("etcd-0", "etcd-2", two),
        (_, 0) => ("etcd-2", "etcd-0", zero),
        _ => anyhow::bail!("both are refused"),
    };
    let why = format!(
        "Cannot pause {other}: the cluster would lose quorum (1 of 3 voters left, 2 \
         needed). Resume {paused} first"
    );
    ensure!(
        refused.code == 1 && refused.error.contains(&why),
        "{refused:?}"
    );
    let is_paused = |status: &ServiceStatus| {
        let waiting = pod(status, paused).ok().and_then(|pod| pod.waiting.clone());
        waiting.is_some_and(|why| why.code == "paused")
    };
    let at_first = desk.wait_with_quorum("one is paused", is_paused).await?;
    for command in ["pod restart", "pod replace", "pod reset"] {
        let refused = desk.tries(&format!("{command} {other}")).await?;
        let help = format!("Resume {paused} first");
        ensure!(refused.code == 1 && refused.error.contains(&help));
    }
    let refused = desk.tries(&format!("pod replace {paused}")).await?;
    let help = format!("debug pod resume {paused}");
    ensure!(refused.code == 1 && refused.error.contains(&help));
    desk.types(&help).await?;
    let after = desk.at_rest().await?;
    ensure!(member_ids(&after) == member_ids(&at_first));
    Ok(())
}

/// Both are taken, and done one after the other.
pub(super) async fn restart_and_replace(desk: &mut Desk) -> Result<()> {
    let before = desk.service.status().await?;
    let (restart, replace) = tokio::join!(
        desk.types("pod restart etcd-0"),
        desk.types("pod replace etcd-2 --force")
    );
    restart?;
    replace?;
    let are_done = |status: &ServiceStatus| {
        let is_old = |name: &str| {
            let (Ok(new), Ok(old)) = (pod(status, name), pod(&before, name)) else {
                return true;
            };
            let is_restarted = new.task_id != old.task_id;
            let is_replaced = new.member_id != old.member_id;
            !is_restarted || is_replaced != (name == "etcd-2")
        };
        is_healthy(status) && !is_old("etcd-0") && !is_old("etcd-2")
    };
    desk.wait_with_quorum("both are done", are_done).await?;
    Ok(())
}

pub(super) async fn update_and_pause(desk: &mut Desk) -> Result<()> {
    let before = desk.service.status().await?;
    let update = desk.update(&json!({"etcd": {"heartbeat_interval": 110}}))?;
    let (update, pause) =
        tokio::join!(desk.types(&update), desk.types("debug pod pause etcd-1"));
    update?;
    pause?;
    let is_paused = |status: &ServiceStatus| {
        let pod = pod(status, "etcd-1").ok();
        let waiting = pod.and_then(|pod| pod.waiting.clone());
        waiting.is_some_and(|why| why.code == "paused")
    };
    desk.wait_with_quorum("etcd-1 is paused", is_paused).await?;
    desk.types("update status").await?;
    desk.types("debug pod resume etcd-1").await?;
    let old = task_ids(&before);
    let rolled = |status: &ServiceStatus| {
        let new = task_ids(status);
        is_healthy(status) && new.iter().all(|task| !old.contains(task))
    };
    desk.wait_with_quorum("all are updated", rolled).await?;
    Ok(())
}
