//! A migration of 1 GB, beside `snapshot save`, `etcdutl` and a start by hand.

use std::time::{Duration, Instant};

use anyhow::Result;
use etcd_tests::Service;

use crate::Build;
use crate::backups::{large_service, save_by_hand};
use crate::by_hand::{ByHand, Source};
use crate::data::Values;
use crate::measurement::Measurement;
use crate::pairs::{self, Pairs};
use crate::replacement::LARGE_QUOTA_MB;

pub(crate) async fn rows(build: &Build) -> Result<Vec<Measurement>> {
    let mut rows = Vec::new();
    for values in Values::ALL {
        let (mut service, _, follower) = large_service(build, values).await?;
        // A verification of one run's backups would run beside the next.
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
    values: Values,
) -> Result<[Measurement; 2]> {
    let (mut served, mut totals) = (Pairs::default(), Vec::new());
    for _ in 0..pairs::LONG {
        let [ours, by_hand, total] = Box::pin(migrate(service, follower)).await?;
        served.push(ours, by_hand);
        totals.push(total);
    }
    let values = values.name();
    Ok([
        served
            .measurement(
                format!("Migration until the new cluster serves, {values}"),
                "by hand",
            )
            .near(2.1),
        Measurement::times(
            format!("Migration with the comparison and a safety backup, {values}"),
            &totals,
        ),
    ])
}

/// Until our cluster serves, the same by hand, and until the command has ended.
async fn migrate(service: &mut Service, follower: &str) -> Result<[Duration; 3]> {
    let file = service.root().join("snapshot.db");
    let mut bare = ByHand::founded(service, LARGE_QUOTA_MB).await?;
    let started = Instant::now();
    save_by_hand(follower, &file)?;
    bare.restore(Source::Snapshot(&file)).await?;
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
    Ok([ours, by_hand, started.elapsed()])
}
