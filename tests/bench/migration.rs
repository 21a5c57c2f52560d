//! Measures the migration of a 1 GB database, compared with a manual `snapshot save`, `etcdutl`
//! restore and start.

use std::time::{Duration, Instant};

use anyhow::Result;
use etcd_tests::Service;

use crate::Build;
use crate::backups::{large_service, save_by_hand};
use crate::by_hand::{ByHand, Source};
use crate::data::FillValueKind;
use crate::measurement::Measurement;
use crate::pairs::{self, Pairs};
use crate::replacement::LARGE_QUOTA_MB;

pub(crate) async fn rows(build: &Build) -> Result<Vec<Measurement>> {
    let mut rows = Vec::new();
    for values in FillValueKind::ALL {
        let (mut service, _, follower) = large_service(build, values).await?;
        // Disable backup verification, which would still be running during the next measurement.
        service
            .command_line()?
            .succeed("update start --set backup.verify=false")
            .await?;
        rows.extend(Box::pin(measure(&mut service, &follower, values)).await?);
    }
    Ok(rows)
}

async fn measure(
    service: &mut Service,
    follower: &str,
    values: FillValueKind,
) -> Result<[Measurement; 2]> {
    let (mut until_serving, mut totals) = (Pairs::default(), Vec::new());
    for _ in 0..pairs::LONG_OPERATION_RUNS {
        let [ours, by_hand, total] = Box::pin(migrate(service, follower)).await?;
        until_serving.push(ours, by_hand);
        totals.push(total);
    }
    let values = values.name();
    Ok([
        until_serving
            .measurement(
                format!("Migration until the new cluster serves, {values}"),
                "by hand",
            )
            .with_goal_near(2.1),
        Measurement::from_durations(
            format!("Migration with the comparison and a safety backup, {values}"),
            &totals,
        ),
    ])
}

/// Runs one migration and one manual migration. Returns the time until our new cluster serves, the
/// time until the manually restored cluster serves, and the time until the `migrate` command exits.
async fn migrate(service: &mut Service, follower: &str) -> Result<[Duration; 3]> {
    let file = service.root().join("snapshot.db");
    let mut baseline_cluster = ByHand::founded(service, LARGE_QUOTA_MB).await?;
    let started = Instant::now();
    save_by_hand(follower, &file)?;
    baseline_cluster.restore(Source::Snapshot(&file)).await?;
    let by_hand = started.elapsed();

    let old_cluster_id = service.status().await?.cluster.cluster_id;
    let operator = service.command_line()?;
    let command = format!("migrate --yes --from {}", baseline_cluster.urls()[0]);
    let started = Instant::now();
    let serves = async {
        service
            .wait_for("the new cluster serves", |status| {
                status.cluster.cluster_id != old_cluster_id
                    && status.pods.iter().all(|pod| pod.healthy)
            })
            .await?;
        Ok::<Duration, _>(started.elapsed())
    };
    let (_, ours) = tokio::try_join!(operator.succeed(&command), serves)?;
    Ok([ours, by_hand, started.elapsed()])
}
