//! The commands that leave members as they are.

use anyhow::{Result, ensure};
use etcd_tests::service::{member_ids, task_ids};

use super::desk::Desk;

/// For `rolling-restart` see `rolling.rs`.
pub(super) async fn plans(desk: &mut Desk) -> Result<()> {
    let before = desk.service.status().await?;
    let step = "deploy agents etcd-2:[node]";
    desk.types(&format!("plan force-restart {step}")).await?;
    desk.types("plan pause deploy").await?;
    desk.types("plan resume deploy").await?;
    desk.types("plan watch deploy --for 300").await?;
    let after = desk.at_rest().await?;
    ensure!(task_ids(&after)[2] != task_ids(&before)[2]);
    ensure!(member_ids(&after) == member_ids(&before));
    Ok(())
}

/// For all members, and for databases that are full, see `maintenance.rs`.
pub(super) async fn defragment(desk: &mut Desk) -> Result<()> {
    desk.types("defragment etcd-0").await?;
    desk.types("plan watch maintenance --for 300").await?;
    desk.types("defragment --free-space --keep-revisions 100")
        .await?;
    desk.types("plan watch maintenance --for 300").await?;
    Ok(())
}

pub(super) async fn snapshot(desk: &mut Desk) -> Result<()> {
    let file = desk.service.root().join("all.snapshot");
    let save = format!("snapshot save {}", file.display());
    desk.types(&save).await?;
    ensure!(std::fs::metadata(&file)?.len() > 0);
    let refused = desk.tries(&save).await?;
    ensure!(refused.code != 0, "it was replaced without --force");
    desk.types(&format!("{save} --force")).await?;
    Ok(())
}
