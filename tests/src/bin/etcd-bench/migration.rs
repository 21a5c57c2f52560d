//! A migration of 1 GB, beside `snapshot save`, `etcdutl` and a start by hand.

use std::time::{Duration, Instant};

use anyhow::Result;
use etcd_tests::Service;

use crate::Row;
use crate::backups::save_by_hand;
use crate::by_hand::ByHand;
use crate::data::Values;
use crate::replacement::LARGE_QUOTA_MB;

pub(crate) async fn row(
    service: &mut Service,
    follower: &str,
    values: Values,
) -> Result<Row> {
    let file = service.root().join("snapshot.db");
    let mut bare = ByHand::founded(service, LARGE_QUOTA_MB).await?;
    let started = Instant::now();
    save_by_hand(follower, &file)?;
    bare.restore(&file).await?;
    let by_hand = started.elapsed();

    let before = service.status().await?.cluster.cluster_id;
    let operator = service.command_line()?;
    let command = format!("migrate --yes --from {}", bare.urls()[0]);
    let started = Instant::now();
    let serves = async {
        service
            .wait_for("the new cluster serves", |status| {
                status.cluster.cluster_id != before
                    && status.pods.iter().all(|pod| pod.healthy)
            })
            .await?;
        Ok::<Duration, _>(started.elapsed())
    };
    let (_, ours) = tokio::try_join!(operator.succeed(&command), serves)?;
    let mut row = Row::ratio(
        format!("migration of 1 GB until the new cluster serves, {values:?}"),
        ours,
        by_hand,
        2.1,
    );
    row.measured += &format!(
        ". With the comparison and a safety backup of 1 GB: {:.1?}",
        started.elapsed()
    );
    Ok(row)
}
