//! `migrate`: imports a snapshot of another etcd cluster (the source), restores it into this
//! service, and compares both clusters.

mod arguments;
mod members;
mod preview;
mod source;
mod v2;

use std::collections::BTreeSet;
use std::time::Instant;

use etcd_api::backups::{Backup, BackupList, RESTORE_IMPACT};
use etcd_api::keys::NOW;
use etcd_api::requests::backups::{CreateBackup, DeleteBackup, ListBackups};
use etcd_api::requests::configurations::GetOptions;
use etcd_api::requests::plan_starts::Restore;
use etcd_api::requests::restores::{
    BeginMigration, DismissMigration, EndMigrationHeartbeat, SendMigrationHeartbeat,
};
use etcd_api::requests::service::GetDiagnostic;
use etcd_api::status::ServiceStatus;
use etcd_conditions::Code;
use etcd_keys::migration::{self, Comparison, Findings, MemberReport};
use etcd_keys::{Database, ReadFilter, key_listing};
use serde::Serialize;
use serde_json::Value;

pub(crate) use self::arguments::MigrateArgs;
use self::members::Members;
use self::preview::{Contents, Destination};
use super::wait::WaitSettings;
use super::{keys, restore};
use crate::client::Client;
use crate::client::request::{Request, status_request};
use crate::failure::Failure;
use crate::output::Output;
use crate::output::terminal::confirm;

/// The preview counts this service's keys only if its database is at most this large. Counting
/// requires a snapshot, and the source's clients would have to wait while a large one is read.
const MAX_COUNTED_BYTES: u64 = 64 << 20;

const INTERRUPTED_MESSAGE: &str = "interrupted. The restore continues and replaces this service's data, unless `plan stop restore` \
    is in time. v2 keys are not copied and nothing is compared, so repeat the command before clients move";

/// The result of a migration, which is printed at the end.
#[derive(Serialize)]
struct Migrated {
    /// The ID of the imported snapshot.
    backup: String,
    revision: i64,
    #[serde(flatten)]
    comparison: Comparison,
    v2: String,
    members: MemberReport,
    /// The ID of the backup that holds this service's data from before the migration.
    safety_backup: Option<String>,
    endpoints: Vec<String>,
}

/// The state of the source cluster at the time when its snapshot was imported.
struct Snapshot {
    import: Backup,
    database: Database,
    v2: v2::Keys,
    /// The source's users and roles, each with a description of its roles or permissions.
    grants: BTreeSet<(String, String)>,
    /// The revision at which the source's members were found to have equal data.
    equal_revision: i64,
    started_at: Instant,
}

pub(crate) async fn run(
    client: &Client,
    args: &MigrateArgs,
    wait_settings: WaitSettings,
    output: &Output,
) -> Result<(), Failure> {
    let members = Members::find(args).await?;
    let service: ServiceStatus = client.read(&status_request()).await?;
    let cluster_id = service.cluster.cluster_id.as_deref();
    if cluster_id.and_then(|id| u64::from_str_radix(id, 16).ok())
        == Some(members.cluster_id)
    {
        return Err(Failure::Usage(
            "--from names a member of this service".to_owned(),
        ));
    }
    let options: Value = client.read(&Request::of(&GetOptions {})).await?;
    let destination = Destination {
        service,
        options: options["options"]["etcd"].clone(),
        contents: summarize_service_data(client).await,
    };
    if args.yes.is_set && !args.dry_run {
        eprintln!(
            "{}",
            preview::describe_replaced(destination.contents.as_ref())
        );
    } else if !Box::pin(show_preview(&members, &destination, args, output)).await? {
        return Ok(());
    }
    let snapshot = import(client, &members, &destination, args).await?;
    let migrated = tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => Err(Failure::GaveUp(INTERRUPTED_MESSAGE.to_owned())),
        never = send_heartbeats(client) => match never {},
        migrated = async {
            restore(client, &snapshot.import.id, &destination.service, &wait_settings).await?;
            Box::pin(compare(client, &members, &destination, snapshot, args)).await
        } => migrated,
    };
    end_heartbeats(client).await;
    let migrated = migrated?;
    output.data(&migrated, describe)?;
    if !migrated.comparison.is_equal(&migrated.members) {
        return Err(Failure::NotDone(preview::member_obstacle(&migrated.members).unwrap_or_else(|| {
            "the copy differs from the source. Stop the clients of both, and repeat the command".to_owned()
        })));
    }
    client
        .ask(&Request::of(&DismissMigration { dry_run: false }))
        .await?;
    Ok(())
}

async fn read_service_database(client: &Client) -> Result<Database, Failure> {
    keys::read_database(|| Ok(client.clone()), NOW, &ReadFilter::default()).await
}

/// Returns the revision, size and key count of this service's current data, or `None` if no member
/// responds.
async fn summarize_service_data(client: &Client) -> Option<Contents> {
    let diagnostic = client.call(&GetDiagnostic {}).await.ok()?;
    let members = diagnostic.status.into_iter().map(|member| member.status);
    let newest = members.max_by_key(|member| member.header.revision)?;
    let count = async || {
        Some(
            key_listing::counts(&read_service_database(client).await.ok()?)
                .ok()?
                .keys,
        )
    };
    Some(Contents {
        revision: newest.header.revision,
        database_bytes: newest.db_size,
        keys: if newest.db_size <= MAX_COUNTED_BYTES {
            count().await
        } else {
            None
        },
    })
}

/// Shows the preview and, unless this is a dry run, asks for confirmation. Returns whether the
/// migration should proceed.
async fn show_preview(
    members: &Members,
    destination: &Destination,
    args: &MigrateArgs,
    output: &Output,
) -> Result<bool, Failure> {
    let source = &members.reference;
    let v2 = v2::Keys::read(source, args).await?;
    let report = members.compare(args, None).await?;
    let mut preview = preview::build(
        &source.read_database().await?,
        members.version.clone(),
        &v2,
        report,
        destination,
    )?;
    preview.required.extend(
        v2.obstacle(&source.connect().await?, destination.has_v2())
            .await?,
    );
    if args.dry_run || !preview.required.is_empty() {
        let text = format!("{preview}\nNothing was changed.");
        if args.dry_run {
            output.dry_run(&preview, |_| text)?;
        } else {
            output.data(&preview, |_| text)?;
        }
        return if preview.required.is_empty() {
            Ok(false)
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
    Ok(true)
}

/// Imports a snapshot of the source into the backup store. It repeats the checks of the preview,
/// because `--yes` skips the preview, and the source may have changed while the confirmation prompt
/// was waiting.
async fn import(
    client: &Client,
    members: &Members,
    destination: &Destination,
    args: &MigrateArgs,
) -> Result<Snapshot, Failure> {
    let source = &members.reference;
    let equal_at = source.connect().await?.linearizable_read().await?;
    let report = members.compare(args, None).await?;
    let (v2, member) = (v2::Keys::read(source, args).await?, source.connect().await?);
    let v2_obstacle = v2.obstacle(&member, destination.has_v2()).await?;
    if let Some(obstacle) = preview::member_obstacle(&report).or(v2_obstacle) {
        return Err(Failure::NotDone(obstacle));
    }
    let grants = member.grants().await?;
    let begun = Instant::now();
    let (import, database) = source.import(client).await?;
    let required =
        preview::build(&database, members.version.clone(), &v2, report, destination)?
            .required;
    if !required.is_empty() {
        let delete = DeleteBackup {
            id: import.id.clone(),
        };
        if let Err(error) = client.ask(&Request::of(&delete)).await {
            eprintln!(
                "warning: the import {} stays in the store: {error}",
                import.id
            );
        }
        return Err(Failure::NotDone(format!(
            "{}. This service's data is unchanged",
            required.join(". ")
        )));
    }
    Ok(Snapshot {
        import,
        database,
        v2,
        grants,
        equal_revision: equal_at,
        started_at: begun,
    })
}

/// Keeps reporting to the scheduler that the migration is running, so that `debug
/// dismiss-migration` cannot clear the warning about an incomplete migration. Errors are ignored,
/// because the migration does not depend on the heartbeats.
async fn send_heartbeats(client: &Client) -> ! {
    loop {
        let _ = client.ask(&Request::of(&SendMigrationHeartbeat {})).await;
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    }
}

async fn end_heartbeats(client: &Client) {
    let _ = client.ask(&Request::of(&EndMigrationHeartbeat {})).await;
}

async fn restore(
    client: &Client,
    import_id: &str,
    status_before: &ServiceStatus,
    wait_settings: &WaitSettings,
) -> Result<(), Failure> {
    client.ask(&Request::of(&BeginMigration {})).await?;
    let command = Restore {
        backup: import_id.to_owned(),
        ..Restore::default()
    };
    let started = restore::start(client, &command, false, wait_settings).await;
    let was_incomplete = status_before
        .conditions
        .iter()
        .any(|condition| condition.code == Code::MigrationIncomplete);
    if !was_incomplete
        && matches!(started, Err(Failure::Refused(_) | Failure::NotRestored(_)))
    {
        // The restore failed before it changed any data, so clear the warning about an incomplete
        // migration.
        end_heartbeats(client).await;
        client
            .ask(&Request::of(&DismissMigration { dry_run: false }))
            .await?;
    }
    let (_, operation) = started?;
    restore::print_restored_users(client).await;
    super::operations::wait_until_succeeded(client, &operation, wait_settings).await
}

/// Compares the restored cluster with the source. It also copies the v2 keys, but only after it has
/// read the restored data, so that they do not show up as differences.
async fn compare(
    client: &Client,
    members: &Members,
    destination: &Destination,
    snapshot: Snapshot,
    args: &MigrateArgs,
) -> Result<Migrated, Failure> {
    let Snapshot {
        import,
        mut database,
        v2,
        grants,
        equal_revision: equal_at,
        started_at: begun,
    } = snapshot;
    let source = &members.reference;
    let copy = read_service_database(client).await?;
    v2.copy(client).await?;
    let revision = database.revision;
    let member = source.connect().await?;
    let changed_grants = &grants ^ &member.grants().await?;
    let is_unchanged = changed_grants.is_empty()
        && member
            .lease_ids()
            .await?
            .iter()
            .eq(database.leases.iter().map(|(id, _)| id))
        && member.linearizable_read().await? == revision;
    if !is_unchanged {
        database = source.read_database().await?;
    }
    let mut comparison = migration::compare(&copy, &database, revision)?;
    v2.add_changes(&v2::Keys::read(source, args).await?, &mut comparison.late);
    let changed: BTreeSet<_> = changed_grants.into_iter().map(|(name, _)| name).collect();
    changed.iter().for_each(|name| comparison.late.add(name));
    let member = source.connect().await?;
    for (id, _) in database
        .leases
        .iter()
        .filter(|(id, _)| copy.lease_ttl(*id).is_some())
    {
        let elapsed = begun.elapsed().as_secs().cast_signed();
        let (granted, remaining) = member.lease_ttls(*id).await?;
        if remaining > 0 && remaining + elapsed > granted {
            comparison.late.add(format!("lease {id:x}"));
        }
    }
    let report = members.compare(args, Some(equal_at)).await?;

    if v2.v3_sizes().next().is_some()
        && let Err(error) = client
            .ask(&Request::of(&CreateBackup {
                label: None,
                dry_run: false,
            }))
            .await
    {
        eprintln!("warning: no backup has the v2 keys yet: {error}. Run `backup create`");
    }
    let service: ServiceStatus = client.read(&status_request()).await?;
    let list: Option<BackupList> = client.read(&Request::of(&ListBackups {})).await.ok();
    let mut backups = list.into_iter().flat_map(|list| list.backups);
    let safety_backup = backups
        .find(|backup| backup.content.is_some() && backup.by.ends_with(&import.id));
    Ok(Migrated {
        backup: import.id,
        revision,
        comparison,
        v2: v2.describe(destination.has_v2()),
        members: report,
        safety_backup: safety_backup.map(|backup| backup.id),
        endpoints: service
            .pods
            .into_iter()
            .filter_map(|pod| pod.client_url)
            .collect(),
    })
}

fn describe(
    Migrated {
        backup,
        revision,
        comparison,
        v2,
        members,
        safety_backup,
        endpoints,
    }: &Migrated,
) -> String {
    let list = |title: &str, Findings { count, names }: &Findings| match count {
        0 => String::new(),
        _ => format!("{title} ({count}):\n  {}\n", names.join("\n  ")),
    };
    format!(
        "Restored revision {revision} of the source, from backup {backup}.\nKeys: {} equal, {} expired since\nv2 keys: {v2}\n{}\n{}{}Safety backup with this service's former data: {}\nEndpoints: {}",
        comparison.equal,
        comparison.expired,
        preview::describe_members(members),
        list(
            "Changed or renewed in the source after the snapshot",
            &comparison.late
        ),
        list("Different", &comparison.different),
        safety_backup
            .as_deref()
            .unwrap_or("none yet. `status` says why"),
        endpoints.join(",")
    )
}
