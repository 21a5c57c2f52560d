//! The arguments of `restore`, which restores the whole cluster or, with `--prefix` or `--all-keys`, only keys.

use clap::{ArgGroup, Args};
use etcd_api::backup_id;
use etcd_api::requests::parse_name;
use etcd_api::requests::plan_starts::Restore;
use etcd_api::requests::restores::RestoreKeys;

use crate::arguments::flags::{Wait, Yes};
use crate::arguments::recovery_point::{self, At};
use crate::commands::{Context, partial_restore};
use crate::failure::Failure;

/// The arguments that apply only to a partial restore (`--prefix` or `--all-keys`).
const PARTIAL_RESTORE_ARGS: [&str; 8] = [
    "prefix",
    "all_keys",
    "only_missing",
    "skip_leased",
    "overwrite_leased",
    "delete_new",
    "drop_ended_leases",
    "unchanged_since",
];

/// The arguments that apply only to a restore of the whole cluster.
const FULL_RESTORE_ARGS: [&str; 5] = [
    "delete_old_data",
    "without_saving_present_data",
    "drop_leased_keys",
    "users",
    "fenced",
];

/// Restore the cluster from a backup.
///
/// The backup is checked and staged while the members serve. Then all members restart on it, and clients cannot connect
/// meanwhile. The previous data stays on the volumes until it is saved as another backup.
///
/// With --prefix, only some keys are restored, and the cluster serves meanwhile.
///
/// All current data is replaced by that of the backup. Later writes are lost.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("keys").args(["prefix", "all_keys"]),
    // Arguments for a partial restore conflict with those for a full restore. Otherwise one set
    // would be silently ignored.
    mut_args = |arg| match arg.get_id().as_str() {
        "prefix" => arg.conflicts_with_all(FULL_RESTORE_ARGS),
        "with_leased" => arg.conflicts_with("drop_leased_keys"),
        id if PARTIAL_RESTORE_ARGS.contains(&id) => arg.conflicts_with_all(FULL_RESTORE_ARGS).requires("keys"),
        _ => arg,
    },
)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    pub(super) request: Restore,
    #[command(flatten)]
    at: At,
    /// Restore the data as of this revision, from the continuous backup.
    #[arg(long, value_name = "REVISION", conflicts_with = "at")]
    at_revision: Option<u64>,
    /// The same as --at-revision. But with --prefix and a backup or --at, the same as --unchanged-since.
    #[arg(long, conflicts_with = "at_revision")]
    revision: Option<u64>,
    /// Pods whose hosts are off and never come back, for example etcd-1,etcd-2. If one comes back, its member is stopped.
    #[arg(long, value_name = "PODS", value_parser = parse_name)]
    fenced: Option<String>,
    /// Show what would be done, and change nothing.
    #[arg(long, conflicts_with = "wait")]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) yes: Yes,
    #[command(flatten)]
    pub(super) wait: Wait,
    #[command(flatten)]
    keys: RestoreKeys,
    /// Leave alone the keys that have changed after this revision, which a dry run prints.
    #[arg(long, value_name = "REVISION", conflicts_with = "revision")]
    unchanged_since: Option<u64>,
    /// Whether the backup was omitted on the command line, and defaults to `latest`.
    #[arg(skip)]
    pub(crate) is_backup_implied: bool,
}

pub(crate) async fn run(
    mut args: RestoreArgs,
    context: &Context<'_>,
) -> Result<(), Failure> {
    if args.keys.all_keys || !args.keys.prefix.is_empty() {
        let request = args.partial_restore_request()?;
        return partial_restore::restore(
            &context.client()?,
            request,
            args.yes,
            context.output,
        )
        .await;
    }
    let time = args.at.time.as_ref();
    if time.is_some() && args.revision.is_some() {
        return Err(Failure::Usage(
            "--at cannot be used with --revision".to_owned(),
        ));
    }
    recovery_point::add_to_id(
        &mut args.request.backup,
        time,
        args.at_revision.or(args.revision),
    )?;
    args.request.fenced = args.fenced.take();
    args.request.with_leased = args.keys.with_leased;
    super::restore(
        &context.client()?,
        &args,
        context.wait_settings(super::PLAN),
        context.output,
    )
    .await
}

impl RestoreArgs {
    /// Builds the request for a partial restore.
    ///
    /// `--revision` is ambiguous. It selects the revision to restore if neither a backup nor `--at`
    /// is given. Otherwise it means `--unchanged-since`, the revision that a dry run has printed.
    fn partial_restore_request(&self) -> Result<RestoreKeys, Failure> {
        let time = self.at.time.as_ref();
        let (data_revision, preview_revision) =
            if time.is_none() && self.is_backup_implied {
                (self.at_revision.or(self.revision), self.unchanged_since)
            } else {
                (self.at_revision, self.unchanged_since.or(self.revision))
            };
        let mut backup = self.request.backup.clone();
        recovery_point::add_to_id(&mut backup, time, data_revision)?;
        if let Some(revision) = self.revision
            && !backup_id::is_recovery_point(&backup)
        {
            eprintln!(
                "warning: here --revision means --unchanged-since, and the full backup is restored. For the data of revision {revision}, use --at-revision"
            );
        }
        Ok(RestoreKeys {
            backup,
            revision: preview_revision,
            dry_run: self.dry_run,
            ..self.keys.clone()
        })
    }
}
