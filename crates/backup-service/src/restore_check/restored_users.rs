//! Which users a restored cluster gets.
//!
//! A snapshot has etcd's users, passwords and roles, so its restore would undo every lock-out since. Unless the operator
//! has chosen whose users count, such a restore is refused. Only a snapshot shows whether two passwords differ, so the
//! cluster's users are read from one too.

use std::sync::Arc;

use std::time::Duration;

use etcd_admin::EtcdError;
use etcd_api::What;
use etcd_api::backup_id::{self, UserChoice};
use etcd_api::backups::{NAMED_USERS, name_some};
use etcd_backup::Manifest;
use etcd_backup::catalog::BackupKind;
use etcd_keys::Wanted;
use etcd_keys::auth::AuthData;
use tokio::time::{sleep, timeout};

use crate::cluster::{ClusterView, RequestLimits};
use crate::environment::Environment;
use crate::error::BackupError;
use crate::jobs::Job;
use crate::snapshots::Snapshots;

/// A cluster that only elects a leader must not count as one without quorum.
const ELECTS_WITHIN: Duration = Duration::from_secs(5);

const ASK_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// Three heartbeats of `migrate`.
const MIGRATION_RUNS_FOR_MS: u64 = 15_000;

pub(crate) struct RestoredUsers {
    env: Arc<Environment>,
    snapshots: Arc<Snapshots>,
}

/// No key is empty.
fn no_keys() -> Wanted {
    Wanted {
        is_exact: true,
        ..Wanted::default()
    }
}

/// Whether the cluster serves, now or after the time of an election.
pub(super) async fn serves_after_election(env: &Environment) -> bool {
    env.cluster.wait_for_probes().await;
    if !env.view().is_formed {
        return false;
    }
    let serves = env.wait_for_view(|view| view.members.is_any_serving);
    timeout(ELECTS_WITHIN, serves).await.is_ok()
}

impl RestoredUsers {
    pub(crate) fn new(snapshots: Arc<Snapshots>) -> Self {
        RestoredUsers {
            env: Arc::clone(&snapshots.keys.env),
            snapshots,
        }
    }

    pub(crate) fn set_migration_running(&self, is_running: bool) {
        self.env.state().restore.migration_heard_at_ms =
            is_running.then(|| self.env.now_ms());
    }

    pub(crate) fn is_migration_running(&self) -> bool {
        let heard_at_ms = self.env.state().restore.migration_heard_at_ms;
        heard_at_ms.is_some_and(|at_ms| {
            self.env.now_ms().abs_diff(at_ms) < MIGRATION_RUNS_FOR_MS
        })
    }

    /// All users but `root`, each with whether it may do anything. `None` if no healthy member tells.
    async fn other_users(&self) -> Option<Vec<(String, bool)>> {
        let view = self.env.view();
        let url = &view.members.reachable.first()?.url;
        let member = self
            .env
            .cluster
            .connect(url, RequestLimits::Short)
            .await
            .ok()?;
        member.users().await.ok()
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
            let is_own = manifest.cluster_id == self.env.cluster_id()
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
        if backup.has_only_root() {
            // Most clusters with authentication have no other user either, and then need no snapshot.
            let others = job.wait_for(self.other_users()).await;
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
        let compares_root = !self.env.view().etcd.has_managed_root_password;
        let extra = backup
            .access_beyond(&current, compares_root)
            .map_err(|why| unknown(why.to_string()))?;
        if extra.is_empty() {
            return Ok(());
        }
        Err(BackupError::GivesAccess(name_some(&extra, extra.len())))
    }

    fn wants_authentication(&self) -> bool {
        self.env.view().etcd.wants_authentication
    }

    /// Whether the backup's users are the purpose of the restore: it undoes another one, or is part of `migrate`.
    fn is_recovery(&self, manifest: &Manifest) -> bool {
        if BackupKind::of(manifest) == BackupKind::Import {
            return self.is_migration_running();
        }
        BackupKind::has_replaced_data(manifest) && !backup_id::is_moment(&manifest.id)
    }

    async fn serves_with_authentication(&self) -> bool {
        self.env.cluster.wait_for_probes().await;
        let is_formed = self.env.view().is_formed;
        is_formed
            && self.has_authentication().await
            && serves_after_election(&self.env).await
    }

    /// Whether the scheduler has enabled authentication, or an operator by hand.
    async fn has_authentication(&self) -> bool {
        let view = self.env.view();
        if view.etcd.may_have_authentication {
            return true;
        }
        // Without a certificate, the scheduler is locked out by it, and the planner refuses the restore.
        if !view.etcd.requires_client_certificates {
            return false;
        }
        let members = &view.members.reachable;
        for member in members {
            let asked = async {
                let client = self
                    .env
                    .cluster
                    .connect(&member.url, RequestLimits::Short)
                    .await?;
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

    /// Whether a restore of a backup's users needs [`Self::revoke_jwts`]. `migrate` has to compare the data with its source.
    pub(crate) fn revokes_jwts(&self) -> bool {
        self.env.view().etcd.issues_jwts && !self.is_migration_running()
    }

    /// Builds a snapshot with the keys and users of `manifest` that accepts no earlier JWT.
    ///
    /// A JWT has the auth revision of its login, and etcd rejects only those below its own. After the restore of an older
    /// revision, a password change would thus not end the JWTs of the replaced cluster. The time in milliseconds is above
    /// that cluster's revision, and is known without a quorum.
    pub(crate) async fn revoke_jwts(
        &self,
        manifest: &Manifest,
        job: &Job,
    ) -> Result<Manifest, BackupError> {
        let mut users = match self.snapshots.keys_of(&manifest.id, &no_keys(), job).await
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
        self.snapshots.find(&id, job).await
    }

    /// Adds the event that names the users of a restored cluster, if it has any.
    pub(crate) fn announce(&self, mut users: Vec<String>) {
        if users.is_empty() {
            return;
        }
        let count = users.len();
        users.truncate(NAMED_USERS);
        self.env
            .announce(What::UsersRestored { users, count }, None);
    }

    /// Says whether the users of the restore that begins have to be named once its cluster serves.
    pub(crate) fn set_source_unread(&self, is_unread: bool) {
        self.env.state().restore.is_source_unread = is_unread;
    }

    /// Names the users of each cluster that has started from `backup.restore_from`, or from a backup that went to the
    /// executors unread. It runs as long as the scheduler.
    pub(crate) async fn watch_unread_sources(&self) {
        let starts_unread = |view: &ClusterView| {
            !view.is_formed
                && (view.etcd.bootstraps_from_snapshot
                    || self.env.state().restore.is_source_unread)
        };
        let serves = |view: &ClusterView| view.is_formed && view.members.is_any_healthy;
        loop {
            self.env.wait_for_view(starts_unread).await;
            self.set_source_unread(false);
            loop {
                let view = self.env.wait_for_view(serves).await;
                if !view.etcd.requires_client_certificates {
                    break;
                }
                if let Some(users) = self.other_users().await {
                    self.announce(users.into_iter().map(|(name, _)| name).collect());
                    break;
                }
                sleep(ASK_AGAIN_AFTER).await;
            }
        }
    }
}
