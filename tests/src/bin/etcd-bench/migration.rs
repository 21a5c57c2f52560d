//! A migration of 1 GB, beside `snapshot save`, `etcdutl` and a start by hand.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::backups::{large_service, save_by_hand};
use crate::by_hand::ByHand;
use crate::replacement::LARGE_QUOTA_MB;
use crate::{Build, Goal, Row};

pub(crate) async fn rows(build: &Build) -> Result<Vec<Row>> {
    let (mut service, _, follower) = large_service(build).await?;
    let file = service.root().join("snapshot.db");
    let mut bare = ByHand::founded(&service, LARGE_QUOTA_MB).await?;
    let started = Instant::now();
    save_by_hand(&follower, &file)?;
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
    let ratio = ours.div_duration_f64(by_hand);
    Ok(vec![Row {
        figure: format!(
            "migration of 1 GB until the new cluster serves, {}",
            build.name
        ),
        measured: format!(
            "{ours:.1?}; by hand {by_hand:.1?}: {ratio:.2} times. With the comparison and a safety backup of 1 GB: {:.1?}",
            started.elapsed()
        ),
        goal: Some(Goal {
            text: "at most 1.5 times",
            met: ratio <= 1.5,
        }),
    }])
}
