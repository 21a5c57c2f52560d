//! `migrate`: an import of another cluster's snapshot, its restore, and a comparison of both clusters.

mod preview;
mod source;
mod v2;

use etcd_api::asks::{CommandId, Given, arg};
use etcd_api::backups::RESTORE_IMPACT;
use etcd_api::status::ServiceStatus;
use etcd_keys::Wanted;
use etcd_keys::migration::{self, Comparison, Findings};
use serde::Serialize;
use serde_json::Value;

use self::source::Source;
use super::wait::{self, Waiting};
use super::{backup, keys, restore};
use crate::client::Client;
use crate::client::request::{Request, status_request};
use crate::failure::Failure;
use crate::output::Output;
use crate::output::terminal::confirm;

#[derive(Serialize)]
struct Migrated {
    /// The ID of the imported snapshot.
    backup: String,
    revision: i64,
    #[serde(flatten)]
    comparison: Comparison,
    v2: String,
    endpoints: Vec<String>,
}

pub(crate) async fn run(
    client: &Client,
    given: &Given,
    mut waiting: Waiting,
    output: &Output,
) -> Result<(), Failure> {
    let source = Source::new(given)?;
    let service: ServiceStatus = client.read(&status_request()).await?;
    let options: Value = client
        .read(&Request::get(&[
            "v1",
            "configurations",
            "target",
            "options",
        ]))
        .await?;
    let options = &options["options"]["etcd"];
    let member = source.connect().await?;
    let status = member.status().await?;
    if service
        .cluster
        .cluster_id
        .as_deref()
        .and_then(|id| u64::from_str_radix(id, 16).ok())
        == Some(status.cluster_id)
    {
        return Err(Failure::Usage(
            "--from names a member of this service".to_owned(),
        ));
    }
    let v2 = v2::Keys::read(&source, given).await?;
    let obstacle = v2.obstacle(&member, options["enable_v2"] == true).await?;
    if given.is_set(arg::DRY_RUN) || !given.is_set(arg::YES) {
        let mut preview = preview::of(
            &source.read().await?,
            status.version,
            &v2,
            &service,
            options,
        )?;
        preview.required.extend(obstacle.clone());
        if given.is_set(arg::DRY_RUN) || !preview.required.is_empty() {
            output.data(&preview, |preview| {
                format!("{preview}\nNothing was changed.")
            })?;
            return if preview.required.is_empty() {
                Ok(())
            } else {
                Err(Failure::NotDone(
                    "the migration would be refused".to_owned(),
                ))
            };
        }
        confirm(
            &format!(
                "{preview}\nThis service's data is replaced, and its v3 data is saved as a backup.\n{RESTORE_IMPACT}"
            ),
            "Migrate?",
        )?;
    }
    if let Some(obstacle) = obstacle {
        return Err(Failure::NotDone(obstacle));
    }

    let grants = source.connect().await?.grants().await?;
    let imported = backup::upload(
        client,
        reqwest::Body::wrap_stream(source.snapshot().await?),
        None,
        false,
    )
    .await?;
    restore::start(
        client,
        &Given::to(CommandId::Restore.ask()).with_value(arg::BACKUP, &imported.id),
        &mut waiting,
        output,
    )
    .await?;
    wait::until_complete(client, &waiting).await?;

    let copy = keys::read(|| Ok(client.clone()), "now", &Wanted::default()).await?;
    v2.copy(client).await?;
    let revision = imported.content.map_or(0, |content| content.revision);
    let original = source.read().await?;
    if original.has_auth() && options["auth_enabled"] != true {
        eprintln!(
            "warning: the source has authentication enabled, and this service does not. Set etcd.auth_enabled"
        );
    }
    let mut comparison = migration::compare(&copy, &original, revision)?;
    v2.add_changes(&v2::Keys::read(&source, given).await?, &mut comparison.late);
    let mut changed: Vec<_> = (&grants ^ &source.connect().await?.grants().await?)
        .into_iter()
        .map(|(name, _)| name)
        .collect();
    changed.dedup();
    changed.iter().for_each(|name| comparison.late.add(name));

    let service: ServiceStatus = client.read(&status_request()).await?;
    let endpoints = service
        .pods
        .into_iter()
        .filter_map(|pod| pod.client_url)
        .collect();
    let migrated = Migrated {
        backup: imported.id,
        revision,
        comparison,
        v2: v2.to_string(),
        endpoints,
    };
    output.data(&migrated, describe)?;
    if migrated.comparison.late.count + migrated.comparison.different.count > 0 {
        return Err(Failure::NotDone("the copy differs from the source. Stop the clients of both, and repeat the command".to_owned()));
    }
    Ok(())
}

fn describe(
    Migrated {
        backup,
        revision,
        comparison,
        v2,
        endpoints,
    }: &Migrated,
) -> String {
    let list = |title: &str, Findings { count, names }: &Findings| match count {
        0 => String::new(),
        _ => format!("{title} ({count}):\n  {}\n", names.join("\n  ")),
    };
    format!(
        "Restored revision {revision} of the source, from backup {backup}.\nKeys: {} equal, {} expired since\nv2 keys: {v2}\n{}{}Endpoints: {}",
        comparison.equal,
        comparison.expired,
        list("Changed in the source after the snapshot", &comparison.late),
        list("Different", &comparison.different),
        endpoints.join(",")
    )
}
