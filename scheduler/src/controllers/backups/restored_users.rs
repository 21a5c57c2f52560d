//! Which users a restored cluster gets.
//!
//! A snapshot has etcd's users, passwords and roles, so its restore would undo every lock-out since. Unless the operator
//! has chosen whose users count, such a restore is refused. Only a snapshot shows whether two passwords differ, so the
//! cluster's users are read from one too.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use etcd_admin::EtcdError;
use etcd_api::What;
use etcd_api::backup_id::{self, UserChoice};
use etcd_api::backups::{NAMED_USERS, name_some};
use etcd_backup::Manifest;
use etcd_backup::catalog::BackupKind;
use etcd_keys::Wanted;
use etcd_keys::auth::AuthData;
use etcd_planner::health::serving::Serving;
use tokio::time::{sleep, timeout};

use super::snapshots::Snapshots;
use crate::adapters::members::snapshots::watchable;
use crate::controllers::context::Context;
use crate::controllers::errors::BackupError;
use crate::controllers::jobs::Job;
use crate::state::published::Published;
use crate::state::{clock, freshness};
use crate::told::events::NewEvent;

/// A cluster that only elects a leader must not count as one without quorum.
const ELECTS_WITHIN: Duration = Duration::from_secs(5);

const ASK_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// Three heartbeats of `migrate`.
const MIGRATION_RUNS_FOR_MS: u64 = 15_000;

pub(crate) struct RestoredUsers {
    context: Arc<Context>,
    snapshots: Arc<Snapshots>,
    /// When `migrate` last said that it runs, in milliseconds since 1970. 0 once it has ended.
    migration_heard_at: AtomicU64,
    /// Whether a cluster starts from a snapshot that the scheduler has not read.
    is_source_unread: AtomicBool,
}

/// No key is empty.
fn no_keys() -> Wanted {
    Wanted {
        is_exact: true,
        ..Wanted::default()
    }
}

pub(super) fn is_seen_serving(published: &Published) -> bool {
    let mut voters = published.serving.values();
    voters.any(|serving| matches!(serving, Serving::Seen(_)))
}

/// Whether the cluster serves, now or after the time of an election.
pub(super) async fn serves_after_election(context: &Context) -> bool {
    freshness::wait_for_probes(&context.published).await;
    let mut published = context.published.clone();
    if !published.borrow().state.cluster().is_formed() {
        return false;
    }
    let serves = published.wait_for(|published| is_seen_serving(published));
    matches!(timeout(ELECTS_WITHIN, serves).await, Ok(Ok(_)))
}

impl RestoredUsers {
    pub(crate) fn new(snapshots: Arc<Snapshots>) -> Self {
        RestoredUsers {
            context: Arc::clone(&snapshots.keys.context),
            snapshots,
            migration_heard_at: AtomicU64::default(),
            is_source_unread: AtomicBool::default(),
        }
    }

    pub(crate) fn set_migration_running(&self, is_running: bool) {
        let at_ms = if is_running { clock::now().0 } else { 0 };
        self.migration_heard_at.store(at_ms, Ordering::Relaxed);
    }

    pub(crate) fn is_migration_running(&self) -> bool {
        let heard_at = self.migration_heard_at.load(Ordering::Relaxed);
        clock::now().0.abs_diff(heard_at) < MIGRATION_RUNS_FOR_MS
    }

    /// The users and roles of the cluster, with every change that was acknowledged before.
    pub(crate) async fn read_current(&self, job: &Job) -> Result<AuthData, BackupError> {
        match self.snapshots.keys.keys_now(&no_keys(), job).await {
            Ok((database, _)) => Ok(database.auth),
            Err(why) => Err(BackupError::UsersUnknown("the cluster", why.to_string())),
        }
    }

    /// Checks a stored backup whose own users are to be restored, and returns their names if they can log in.
    pub(crate) async fn check_stored(
        &self,
        manifest: &Manifest,
        has_authentication: bool,
        choice: Option<UserChoice>,
        job: &Job,
    ) -> Result<Vec<String>, BackupError> {
        let is_compared = choice.is_none()
            && !self.is_recovery(manifest)
            && self.serves_with_authentication().await;
        if !is_compared && !has_authentication && !self.wants_authentication() {
            return Ok(Vec::new());
        }
        let backup = self.snapshots.keys_of(&manifest.id, &no_keys(), job).await;
        let backup = backup
            .map(|database| database.auth)
            .map_err(|why| why.to_string());
        if is_compared {
            let is_own = manifest.cluster_id == self.context.cluster_id()
                || self
                    .snapshots
                    .repository
                    .catalog()
                    .is_own(&manifest.cluster_id);
            self.validate(&backup, is_own, job).await?;
        }
        Ok(self.names(backup))
    }

    /// As [`Self::check_stored`], for the users of an uploaded snapshot. `None` if it could not be parsed.
    pub(crate) async fn check_upload(
        &self,
        users: Option<AuthData>,
        choice: Option<UserChoice>,
    ) -> Result<Vec<String>, BackupError> {
        let backup = users.ok_or_else(|| "its database cannot be parsed".to_owned());
        if choice.is_none() && self.serves_with_authentication().await {
            self.validate(&backup, false, &Job::default()).await?;
        }
        Ok(self.names(backup))
    }

    /// A recovery does not fail for the sake of names.
    fn names(&self, backup: Result<AuthData, String>) -> Vec<String> {
        match backup {
            Ok(backup) if backup.is_enabled() || self.wants_authentication() => {
                backup.user_names()
            }
            _ => Vec::new(),
        }
    }

    /// Refuses a backup that gives access which the cluster does not. `is_own` says that this installation has taken it.
    async fn validate(
        &self,
        backup: &Result<AuthData, String>,
        is_own: bool,
        job: &Job,
    ) -> Result<(), BackupError> {
        let unknown = |why| BackupError::UsersUnknown("the backup", why);
        let backup = backup.as_ref().map_err(|why| unknown(why.clone()))?;
        let published = Arc::clone(&self.context.published.borrow());
        if backup.has_only_root() {
            // Most clusters with authentication have no other user either, and then need no snapshot.
            let others = job
                .wait_for(Box::pin(self.context.members.users(&published)))
                .await;
            if others.is_some_and(|others| others.is_empty()) {
                return Ok(());
            }
        }
        let current = self.read_current(job).await?;
        // A service that is being rebuilt has only `root`. So does one whose last client was locked out, which its own
        // backup or a role that is left reveals.
        let may_have_locked_out =
            !backup.has_only_root() && (is_own || current.has_client_roles());
        if current.has_only_root() && !may_have_locked_out {
            return Ok(());
        }
        // The scheduler sets a managed password again as soon as the restored cluster serves.
        let compares_root = published.target.root_password.is_none();
        let extra = backup
            .access_beyond(&current, compares_root)
            .map_err(|why| unknown(why.to_string()))?;
        if extra.is_empty() {
            return Ok(());
        }
        Err(BackupError::GivesAccess(name_some(&extra, extra.len())))
    }

    fn wants_authentication(&self) -> bool {
        self.context.published.borrow().target.authentication
    }

    /// Whether the backup's users are the purpose of the restore: it undoes another one, or is part of `migrate`.
    fn is_recovery(&self, manifest: &Manifest) -> bool {
        if BackupKind::of(manifest) == BackupKind::Import {
            return self.is_migration_running();
        }
        BackupKind::has_replaced_data(manifest) && !backup_id::is_moment(&manifest.id)
    }

    async fn serves_with_authentication(&self) -> bool {
        freshness::wait_for_probes(&self.context.published).await;
        let is_formed = self.context.published.borrow().state.cluster().is_formed();
        is_formed
            && self.has_authentication().await
            && serves_after_election(&self.context).await
    }

    /// Whether the scheduler has enabled authentication, or an operator by hand.
    async fn has_authentication(&self) -> bool {
        let published = Arc::clone(&self.context.published.borrow());
        if published.state.is_authentication_enabled()
            || published.state.is_authentication_in_doubt()
        {
            return true;
        }
        // Without a certificate, the scheduler is locked out by it, and the planner refuses the restore.
        if !published.target.tuning.client_cert_auth {
            return false;
        }
        let members = watchable(&published);
        for member in &members {
            let asked = async {
                let client = self.context.members.connect(&member.url).await?;
                client.authentication().await
            };
            match asked.await {
                Ok(status) => return status.is_enabled,
                Err(EtcdError::Permission { .. }) => return true,
                Err(_) => {}
            }
        }
        // If members serve and none tells, their users decide.
        !members.is_empty()
    }

    /// The ID of the snapshot that has the keys of `id` and the cluster's current users.
    pub(crate) async fn keep_current(
        &self,
        id: &str,
        job: &Job,
    ) -> Result<String, BackupError> {
        let current = self.read_current(job).await?;
        let saved_at_ms = job.wait_for(self.snapshots.save_users(&current)).await?;
        Ok(backup_id::with_saved_users(id, saved_at_ms))
    }

    /// A snapshot with the keys and users of `manifest` that accepts no earlier JWT. `None` if the members issue no JWTs,
    /// or `migrate` has to compare the data with its source.
    ///
    /// A JWT has the auth revision of its login, and etcd rejects only those below its own. After the restore of an older
    /// revision, a password change would thus not end the JWTs of the replaced cluster. The time in milliseconds is above
    /// that cluster's revision, and is known without a quorum.
    pub(crate) async fn revoke_jwts(
        &self,
        manifest: &Manifest,
        job: &Job,
    ) -> Result<Option<Manifest>, BackupError> {
        let published = Arc::clone(&self.context.published.borrow());
        let mut flags = published.target.tuning.extra_flags.iter();
        let issues_jwts = flags.any(|flag| flag.starts_with("--auth-token=jwt"));
        if !issues_jwts || self.is_migration_running() {
            return Ok(None);
        }
        let mut users = match self.snapshots.keys_of(&manifest.id, &no_keys(), job).await
        {
            Ok(database) => database.auth,
            Err(why) => {
                return Err(BackupError::UsersUnknown("the backup", why.to_string()));
            }
        };
        users.raise_revision(self.context.clock.now().0);
        let saved_at_ms = job.wait_for(self.snapshots.save_users(&users)).await?;
        let (id, _) = backup_id::split_saved_users(&manifest.id);
        let id = backup_id::with_saved_users(id, saved_at_ms);
        self.snapshots.find(&id, job).await.map(Some)
    }

    /// Adds the event that names the users of a restored cluster, if it has any.
    pub(crate) fn announce(&self, mut users: Vec<String>) {
        if users.is_empty() {
            return;
        }
        let count = users.len();
        users.truncate(NAMED_USERS);
        let event = NewEvent::of_service(What::UsersRestored { users, count });
        self.context
            .events
            .add(vec![event], self.context.clock.now());
    }

    /// Says whether the users of the restore that begins have to be named once its cluster serves.
    pub(crate) fn set_source_unread(&self, is_unread: bool) {
        self.is_source_unread.store(is_unread, Ordering::Relaxed);
    }

    /// Names the users of each cluster that has started from `backup.restore_from`, or from a backup that went to the
    /// executors unread. Runs as long as the event loop.
    pub(crate) async fn watch_unread_sources(self: Arc<Self>) {
        let mut published = self.context.published.clone();
        let starts_unread = |published: &Arc<Published>| {
            let is_bootstrap = published.state.restore().is_none()
                && published.target.restore_from.is_some();
            !published.state.cluster().is_formed()
                && (is_bootstrap || self.is_source_unread.load(Ordering::Relaxed))
        };
        let serves = |published: &Arc<Published>| {
            published.state.cluster().is_formed() && !published.healthy.is_empty()
        };
        while published.wait_for(starts_unread).await.is_ok() {
            self.set_source_unread(false);
            loop {
                let Ok(now) = published.wait_for(serves).await.map(|it| Arc::clone(&it))
                else {
                    return;
                };
                if !now.target.tuning.client_cert_auth {
                    break;
                }
                if let Some(users) = self.context.members.users(&now).await {
                    self.announce(users.into_iter().map(|(name, _)| name).collect());
                    break;
                }
                sleep(ASK_AGAIN_AFTER).await;
            }
        }
    }
}
