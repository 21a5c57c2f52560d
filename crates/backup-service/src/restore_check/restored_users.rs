//! Decides which etcd users a restored cluster gets: the backup's or the current ones.
//!
//! A snapshot contains etcd's users, passwords and roles, so restoring it would reinstate all
//! access that has been revoked since. Such a restore is refused unless the operator has chosen
//! which users to keep. Only a snapshot shows whether two passwords differ, so the cluster's
//! current users are read from a snapshot too.

use std::sync::Arc;

use std::time::Duration;

use etcd_admin::EtcdError;
use etcd_api::What;
use etcd_api::backup_id::{self, UserChoice};
use etcd_api::backups::{NAMED_USERS, name_some};
use etcd_backup::Manifest;
use etcd_backup::catalog::BackupKind;
use etcd_keys::ReadFilter;
use etcd_keys::auth::AuthData;
use tokio::time::{sleep, timeout};

use crate::cluster::{ClusterView, RequestTimeouts};
use crate::environment::Environment;
use crate::error::BackupError;
use crate::jobs::Job;
use crate::snapshots::Snapshots;

/// How long to wait for the cluster to serve again, so that a leader election is not mistaken for a
/// loss of quorum.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// How long a migration counts as running after the last heartbeat of the `migrate` command. This
/// is three heartbeat intervals.
const MIGRATION_HEARTBEAT_TIMEOUT_MS: u64 = 15_000;

pub(crate) struct RestoredUsers {
    env: Arc<Environment>,
    snapshots: Arc<Snapshots>,
}

/// Returns a key filter that matches nothing, for reading only the users of a snapshot. It asks for
/// the empty key, which etcd does not allow.
fn users_only_filter() -> ReadFilter {
    ReadFilter {
        is_exact: true,
        ..ReadFilter::default()
    }
}

/// Whether the cluster serves requests. If it does not at the moment, waits long enough for a
/// leader election.
pub(super) async fn serves_after_election(env: &Environment) -> bool {
    env.cluster.wait_for_probes().await;
    if !env.view().is_formed {
        return false;
    }
    let serves = env.wait_for_view(|view| view.members.is_any_serving);
    timeout(ELECTION_TIMEOUT, serves).await.is_ok()
}

impl RestoredUsers {
    pub(crate) fn new(snapshots: Arc<Snapshots>) -> Self {
        RestoredUsers {
            env: Arc::clone(&snapshots.keys.env),
            snapshots,
        }
    }

    pub(crate) fn set_migration_running(&self, is_running: bool) {
        self.env.state().restore.migration_heartbeat_at_ms =
            is_running.then(|| self.env.now_ms());
    }

    pub(crate) fn is_migration_running(&self) -> bool {
        let heartbeat_at_ms = self.env.state().restore.migration_heartbeat_at_ms;
        heartbeat_at_ms.is_some_and(|at_ms| {
            self.env.now_ms().abs_diff(at_ms) < MIGRATION_HEARTBEAT_TIMEOUT_MS
        })
    }

    /// Returns the names of all etcd users except `root`, each with whether the user has any
    /// permission. Returns `None` if no healthy member can be queried.
    async fn non_root_users(&self) -> Option<Vec<(String, bool)>> {
        let view = self.env.view();
        let url = &view.members.healthy_endpoints.first()?.url;
        let member = self
            .env
            .cluster
            .connect(url, RequestTimeouts::Short)
            .await
            .ok()?;
        member.users().await.ok()
    }

    /// Reads the cluster's users and roles from a snapshot, including every change that was
    /// acknowledged before the call.
    pub(crate) async fn read_current(&self, job: &Job) -> Result<AuthData, BackupError> {
        match self
            .snapshots
            .keys
            .read_current_keys(&users_only_filter(), job)
            .await
        {
            Ok((database, _)) => Ok(database.auth),
            Err(why) => Err(BackupError::UsersUnknown("the cluster", why.to_string())),
        }
    }

    /// Checks that restoring the users of a stored backup reinstates no revoked access, unless the
    /// operator has made a `choice`. Returns the names of the backup's users if the restored
    /// cluster will have authentication enabled.
    pub(crate) async fn check_stored(
        &self,
        manifest: &Manifest,
        has_authentication: bool,
        choice: Option<UserChoice>,
        job: &Job,
    ) -> Result<Vec<String>, BackupError> {
        let is_compared = choice.is_none()
            && !self.is_undo_or_migration(manifest)
            && self.serves_with_authentication().await;
        if !is_compared && !has_authentication && !self.is_auth_configured() {
            return Ok(Vec::new());
        }
        let backup = self
            .snapshots
            .read_backup_keys(&manifest.id, &users_only_filter(), job)
            .await;
        let backup = backup
            .map(|database| database.auth)
            .map_err(|why| why.to_string());
        if is_compared {
            let is_own = manifest.cluster_id == self.env.cluster_id()
                || self
                    .snapshots
                    .repository
                    .catalog()
                    .is_own_timeline(&manifest.cluster_id);
            self.validate(&backup, is_own, job).await?;
        }
        Ok(self.backup_user_names(backup))
    }

    /// Checks the users of an uploaded snapshot like [`Self::check_stored`]. `users` is `None` if
    /// the snapshot could not be parsed.
    pub(crate) async fn check_upload(
        &self,
        users: Option<AuthData>,
        choice: Option<UserChoice>,
    ) -> Result<Vec<String>, BackupError> {
        let backup = users.ok_or_else(|| "its database cannot be parsed".to_owned());
        if choice.is_none() && self.serves_with_authentication().await {
            self.validate(&backup, false, &Job::default()).await?;
        }
        Ok(self.backup_user_names(backup))
    }

    /// Returns the names of the backup's users if the restored cluster will have authentication
    /// enabled. An unreadable backup gives an empty list, because a recovery must not fail just for
    /// these names.
    fn backup_user_names(&self, backup: Result<AuthData, String>) -> Vec<String> {
        match backup {
            Ok(backup) if backup.is_enabled() || self.is_auth_configured() => {
                backup.user_names()
            }
            _ => Vec::new(),
        }
    }

    /// Refuses a backup whose users have access that the cluster's current users do not have.
    /// `is_own` is whether this installation took the backup.
    async fn validate(
        &self,
        backup: &Result<AuthData, String>,
        is_own: bool,
        job: &Job,
    ) -> Result<(), BackupError> {
        let unreadable_backup = |why| BackupError::UsersUnknown("the backup", why);
        let backup = backup
            .as_ref()
            .map_err(|why| unreadable_backup(why.clone()))?;
        if backup.has_only_root() {
            // If the backup has only `root`, the cluster usually has no other user either. Listing
            // its users then avoids taking a snapshot.
            let others = job.wait_for(self.non_root_users()).await;
            if others.is_some_and(|others| others.is_empty()) {
                return Ok(());
            }
        }
        let current = self.read_current(job).await?;
        // A cluster with only `root` may be a service that is being rebuilt, whose restore is
        // allowed. It may also be a cluster whose last client user was removed on purpose, which is
        // assumed if the backup is its own or a client role is left.
        let may_have_revoked_access =
            !backup.has_only_root() && (is_own || current.has_client_roles());
        if current.has_only_root() && !may_have_revoked_access {
            return Ok(());
        }
        // A `root` password that the scheduler manages need not be compared, because the scheduler
        // sets it again as soon as the restored cluster serves.
        let compares_root = !self.env.view().etcd.has_managed_root_password;
        let extra_access = backup
            .access_beyond(&current, compares_root)
            .map_err(|why| unreadable_backup(why.to_string()))?;
        if extra_access.is_empty() {
            return Ok(());
        }
        Err(BackupError::GivesAccess(name_some(
            &extra_access,
            extra_access.len(),
        )))
    }

    fn is_auth_configured(&self) -> bool {
        self.env.view().etcd.is_auth_configured
    }

    /// Whether the backup's users are meant to be restored without asking, because the restore
    /// undoes an earlier restore or is part of `migrate`.
    fn is_undo_or_migration(&self, manifest: &Manifest) -> bool {
        if BackupKind::of(manifest) == BackupKind::Import {
            return self.is_migration_running();
        }
        BackupKind::holds_replaced_cluster_data(manifest)
            && !backup_id::is_recovery_point(&manifest.id)
    }

    async fn serves_with_authentication(&self) -> bool {
        self.env.cluster.wait_for_probes().await;
        let is_formed = self.env.view().is_formed;
        is_formed
            && self.has_authentication().await
            && serves_after_election(&self.env).await
    }

    /// Whether authentication is enabled in etcd, either by the scheduler or manually by an
    /// operator.
    async fn has_authentication(&self) -> bool {
        let view = self.env.view();
        if view.etcd.may_have_authentication {
            return true;
        }
        // Without client certificates, manually enabled authentication would lock the scheduler
        // out, and the planner refuses the restore in that case.
        if !view.etcd.requires_client_certificates {
            return false;
        }
        let members = &view.members.healthy_endpoints;
        for member in members {
            let request = async {
                let client = self
                    .env
                    .cluster
                    .connect(&member.url, RequestTimeouts::Short)
                    .await?;
                client.authentication().await
            };
            match request.await {
                Ok(status) => return status.is_enabled,
                Err(EtcdError::Permission { .. }) => return true,
                Err(_) => {}
            }
        }
        // If there are healthy members but none has answered, assume that authentication is
        // enabled, so that the comparison of the users decides.
        !members.is_empty()
    }

    /// Saves the cluster's current users, and returns the ID of a snapshot that combines them with
    /// the keys of the backup `id`.
    pub(crate) async fn id_with_current_users(
        &self,
        id: &str,
        job: &Job,
    ) -> Result<String, BackupError> {
        let current = self.read_current(job).await?;
        let saved_at_ms = job.wait_for(self.snapshots.save_users(&current)).await?;
        Ok(backup_id::with_saved_users(id, saved_at_ms))
    }

    /// Whether a restore with the backup's users has to call [`Self::revoke_jwts`]. A migration is
    /// exempt, because `migrate` has to compare the restored data with its source.
    pub(crate) fn revokes_jwts(&self) -> bool {
        self.env.view().etcd.issues_jwts && !self.is_migration_running()
    }

    /// Builds a snapshot that has the keys and users of `manifest`, but in which all previously
    /// issued JWTs are invalid.
    ///
    /// A JWT contains the auth revision at the time of the login, and etcd rejects only JWTs with a
    /// revision below its current one. If an older auth revision were restored, even a password
    /// change would not invalidate the JWTs of the replaced cluster. The auth revision is therefore
    /// raised to the current time in milliseconds, which is above that cluster's revision and is
    /// known without a quorum.
    pub(crate) async fn revoke_jwts(
        &self,
        manifest: &Manifest,
        job: &Job,
    ) -> Result<Manifest, BackupError> {
        let mut users = match self
            .snapshots
            .read_backup_keys(&manifest.id, &users_only_filter(), job)
            .await
        {
            Ok(database) => database.auth,
            Err(why) => {
                return Err(BackupError::UsersUnknown("the backup", why.to_string()));
            }
        };
        users.raise_revision(self.env.now_ms());
        let saved_at_ms = job.wait_for(self.snapshots.save_users(&users)).await?;
        let (id, _) = backup_id::split_saved_users(&manifest.id);
        let id = backup_id::with_saved_users(id, saved_at_ms);
        self.snapshots.find_or_build(&id, job).await
    }

    /// Emits the event that lists the users of a restored cluster, unless there are none.
    pub(crate) fn announce(&self, mut users: Vec<String>) {
        if users.is_empty() {
            return;
        }
        let count = users.len();
        users.truncate(NAMED_USERS);
        self.env
            .announce(What::UsersRestored { users, count }, None);
    }

    /// Records whether the restore that is starting uses a backup whose users the scheduler has not
    /// read. If so, the users are announced once the restored cluster serves.
    pub(crate) fn set_source_unread(&self, is_unread: bool) {
        self.env.state().restore.is_source_unread = is_unread;
    }

    /// Announces the users of each cluster that starts from a snapshot which the scheduler has not
    /// read: `backup.restore_from`, or a backup that was streamed directly to the executors. Never
    /// returns.
    pub(crate) async fn announce_users_after_restores(&self) {
        let starts_from_unread_snapshot = |view: &ClusterView| {
            !view.is_formed
                && (view.etcd.bootstraps_from_snapshot
                    || self.env.state().restore.is_source_unread)
        };
        let serves = |view: &ClusterView| view.is_formed && view.members.is_any_healthy;
        loop {
            self.env.wait_for_view(starts_from_unread_snapshot).await;
            self.set_source_unread(false);
            loop {
                let view = self.env.wait_for_view(serves).await;
                if !view.etcd.requires_client_certificates {
                    break;
                }
                if let Some(users) = self.non_root_users().await {
                    self.announce(users.into_iter().map(|(name, _)| name).collect());
                    break;
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}
