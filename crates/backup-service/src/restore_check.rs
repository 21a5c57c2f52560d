//! What comes before a restore, while all members run: the backup and the service are checked.

mod released_keys;
mod restored_users;

use std::sync::Arc;
use std::time::Duration;

use etcd_admin::pages::Contents;
use etcd_api::backup_id::{LATEST, UserChoice};
use etcd_api::backups::RestoreCheck;
use etcd_api::{What, backup_id};
use etcd_backup::catalog::{BackupKind, Defect, Latest, RecoveryPoint};
use etcd_backup::{Manifest, Store};
use etcd_keys::Database;
use etcd_keys::rewriting::Leases;
use tokio::time::timeout;
use tracing::info;

use self::restored_users::RestoredUsers;
use crate::cluster::EtcdSettings;
use crate::decision::SpaceClaim;
use crate::disk::megabytes;
use crate::environment::Environment;
use crate::error::{BackupError, KeyspaceError};
use crate::full::{FullBackups, Scanned, Upload};
use crate::jobs::Job;
use crate::keyspace::spawn_thread;
use crate::repository::{PageScan, Repository, page_damage};
use crate::snapshots::Snapshots;

const PUBLISHED_WITHIN: Duration = Duration::from_secs(1);

/// What the operator has chosen where a restore would otherwise be refused.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreChoices {
    /// Whose users the cluster gets.
    pub users: Option<UserChoice>,
    /// Whether `--drop-leased-keys` or `--with-leased` was given.
    pub has_chosen_leases: bool,
}

/// A backup or recovery point that a restore may use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreCandidate {
    /// Its ID, which names the same data for every scheduler.
    pub id: String,
    /// How far the newest known revision is beyond it. The restored cluster has to begin above that.
    pub newer_revisions: u64,
    /// The size of the unpacked database.
    pub database_bytes: u64,
}

pub(crate) struct RestoreChecker {
    env: Arc<Environment>,
    repository: Arc<Repository>,
    snapshots: Arc<Snapshots>,
    full: Arc<FullBackups>,
    pub(crate) users: Arc<RestoredUsers>,
}

impl RestoreChecker {
    pub(crate) fn new(
        repository: Arc<Repository>,
        snapshots: Arc<Snapshots>,
        full: Arc<FullBackups>,
    ) -> Self {
        RestoreChecker {
            env: Arc::clone(&repository.env),
            users: Arc::new(RestoredUsers::new(Arc::clone(&snapshots))),
            repository,
            snapshots,
            full,
        }
    }

    /// Checks a backup before it is restored. Unless `without_saving`, the store also has to take a safety backup.
    pub(crate) async fn check_source(
        &self,
        request: &str,
        must_save: bool,
        without_saving: bool,
        announce: &(dyn Fn(RestoreCandidate) + Sync),
        job: Job,
    ) -> Result<RestoreCandidate, BackupError> {
        let (id, users) = backup_id::split_user_choice(request);
        let (id, has_chosen_leases) = backup_id::split_with_leased(id);
        let choices = RestoreChoices {
            users,
            has_chosen_leases,
        };
        let (backup, _) = backup_id::split(id);
        self.full.preempt().await;
        // It may still be on its way from a URL.
        if let Some(why) = job
            .wait_for(self.full.wait_for_attempt_end(backup))
            .await
            .and_then(|it| it.error)
        {
            return Err(BackupError::NotImported(why));
        }
        let id = &match users {
            Some(UserChoice::Current) => {
                self.users.id_with_current_users(id, &job).await?
            }
            _ => id.to_owned(),
        };
        job.wait_for(self.repository.fetch_with_priority(id)).await;
        let current = self.env.current_revision().await;
        let announce = |manifest: &Manifest| announce(self.candidate(manifest, current));
        // The members would stage the backup in vain if they are to get a copy of it that rejects earlier JWTs.
        let revokes_jwts =
            choices.users != Some(UserChoice::Current) && self.users.revokes_jwts();
        let announce_unchanged = |manifest: &Manifest| {
            if !revokes_jwts {
                announce(manifest);
            }
        };
        let unread = self.for_one_pass(id, &job).await;
        let is_unread = unread.is_some();
        let checked = match unread {
            Some(manifest) => CheckedBackup {
                manifest,
                passed_over: None,
                users: Vec::new(),
            },
            None => {
                self.check_announcing(id, choices, &announce_unchanged, &job)
                    .await?
            }
        };
        let CheckedBackup {
            mut manifest,
            mut passed_over,
            users,
        } = checked;
        if revokes_jwts {
            match Box::pin(self.users.revoke_jwts(&manifest, &job)).await {
                Ok(revoking) => {
                    announce(&revoking);
                    manifest = revoking;
                }
                // A recovery does not fail for this, since another signing key also ends the JWTs.
                Err(why) => {
                    let note = format!(
                        "earlier JWTs stay valid until they expire or their signing key changes: {why}"
                    );
                    let notes: Vec<_> = passed_over.into_iter().chain([note]).collect();
                    passed_over = Some(notes.join("; "));
                }
            }
        }
        info!(id = manifest.id, "the backup can be restored");
        if !without_saving {
            self.check_can_save(Some(&manifest.id), must_save).await?;
        }
        self.repository.pin_restore_source(&manifest.id);
        let chosen = What::RestoreBegins {
            id: backup_id::split_saved_users(&manifest.id).0.to_owned(),
        };
        self.env.announce(chosen, passed_over);
        self.users.announce(users);
        self.users.set_source_unread(is_unread);
        Ok(self.candidate(&manifest, current))
    }

    /// The backup, if the cluster is lost and the manifest alone shows that the service can use it. Its archive is then read
    /// once, and checked on its way to the executors.
    async fn for_one_pass(&self, id: &str, job: &Job) -> Option<Manifest> {
        // The pass that asks for this check is published only afterwards.
        let is_checking = self.env.wait_for_view(|view| view.restore.is_checking);
        if !timeout(PUBLISHED_WITHIN, is_checking)
            .await
            .ok()?
            .restore
            .may_skip_check
        {
            return None;
        }
        job.wait_for(self.repository.list()).await.ok()?;
        let resolved = self.snapshots.resolve_listed(id).await.ok()?;
        let has_users = resolved.point.base.auth.is_none_or(|auth| auth.is_enabled);
        let manifest = self.snapshots.find_or_build_listed(id, job).await.ok()?;
        let at_most = Contents {
            live_bytes: manifest.database_bytes,
            has_users,
            ..Contents::default()
        };
        let is_usable = resolved.skipped.is_empty()
            && self.repository.moved_store().is_none()
            && self.repository.catalog().defect(&manifest).is_none()
            && self
                .validate(&manifest.etcd_version, Some(&at_most))
                .is_ok();
        is_usable.then_some(manifest)
    }

    fn candidate(
        &self,
        manifest: &Manifest,
        current_revision: Option<i64>,
    ) -> RestoreCandidate {
        let newest = self
            .repository
            .catalog()
            .highest_revision()
            .max(current_revision);
        let newer = newest.unwrap_or_default() - manifest.revision;
        RestoreCandidate {
            id: manifest.id.clone(),
            newer_revisions: u64::try_from(newer).unwrap_or_default(),
            database_bytes: manifest.database_bytes,
        }
    }

    /// Checks that the store would take a safety backup beside `source`, the backup or recovery point to restore.
    ///
    /// Without `must_save`, the replaced data can stay on the volumes until the store takes it. The restore is then refused only
    /// if the operator can make space at once, and the cluster serves meanwhile. Any other lack of space gives a warning.
    pub(crate) async fn check_can_save(
        &self,
        source: Option<&str>,
        must_save: bool,
    ) -> Result<Option<String>, BackupError> {
        if !must_save {
            if !self.is_serving() {
                return Ok(None);
            }
            return match self.check_space_to_save(source).await {
                Err(refusal @ BackupError::NoSpaceForSafetyBackup { .. }) => Err(refusal),
                Err(
                    full @ (BackupError::NoSpace { .. } | BackupError::DiskLimit { .. }),
                ) => Ok(Some(format!(
                    "The backup store has no space for the safety backup, so the current data stays on the volumes until it has: {full}."
                ))),
                Ok(_) | Err(_) => Ok(None),
            };
        }
        let store = self.check_space_to_save(source).await?;
        store
            .try_writing()
            .await
            .map_err(|error| BackupError::NotSaved(vec![error.to_string()]))?;
        Ok(None)
    }

    async fn check_space_to_save(
        &self,
        source: Option<&str>,
    ) -> Result<Store, BackupError> {
        let store = self.repository.store_for_data().await?;
        let largest = self.env.view().members.file_bytes;
        let retention = &self.full.retention;
        retention
            .check_can_make_space(&store, largest, SpaceClaim::Upload, source)
            .await
            .map_err(|error| retention.advise_deletion(error, source))?;
        Ok(store)
    }

    /// Makes the checks of an import and a restore, and stores nothing.
    pub(crate) async fn check_upload(
        &self,
        upload: Upload,
        choices: RestoreChoices,
    ) -> Result<RestoreCheck, KeyspaceError> {
        let choice = choices.users;
        let Scanned {
            mut contents,
            damage,
            database,
            bytes,
        } = self.full.inspect(upload).await?;
        if let Some(damage) = damage.filter(|_| self.is_serving()) {
            let why = format!(
                "{damage}. To let etcd check it, use `backup import` and `backup verify`"
            );
            return Err(BackupError::NotImported(why).into());
        }
        let etcd_version = contents.cluster_version.clone().unwrap_or_default();
        let keeps_users = choice == Some(UserChoice::Current);
        contents.has_users &= !keeps_users;
        self.validate(&etcd_version, Some(&contents))
            .map_err(BackupError::NotImported)?;
        let users = if keeps_users {
            self.check_can_keep_users(bytes).await?;
            Vec::new()
        } else {
            let users = database.as_ref().map(|database| database.auth.clone());
            self.users.check_upload(users, choice).await?
        };
        let (contents, database) = spawn_thread(move || {
            let counts = database.as_ref().map(etcd_keys::key_listing::counts);
            Ok((counts.transpose()?, database))
        })
        .await?;
        if !choices.has_chosen_leases {
            let database =
                database.ok_or_else(|| "the snapshot cannot be parsed".to_owned());
            Box::pin(released_keys::validate(
                &self.env,
                database,
                &Job::default(),
            ))
            .await?;
        }
        Ok(RestoreCheck {
            etcd_version,
            database_bytes: bytes,
            contents,
            remarks: None,
            running: Vec::new(),
            users,
        })
    }

    /// Makes the checks of a restore, and stores nothing.
    pub(crate) async fn check_stored(
        &self,
        id: &str,
        choices: RestoreChoices,
    ) -> Result<CheckedBackup, BackupError> {
        let checked = self
            .check_announcing(id, choices, &|_| {}, &Job::default())
            .await?;
        if choices.users == Some(UserChoice::Current) {
            self.check_can_keep_users(checked.manifest.database_bytes)
                .await?;
        }
        Ok(checked)
    }

    /// Checks what `--users=current` needs for a database of this size.
    async fn check_can_keep_users(&self, database_bytes: u64) -> Result<(), BackupError> {
        self.users.read_current(&Job::default()).await?;
        let store = self.repository.store().await?;
        store
            .try_writing()
            .await
            .map_err(BackupError::UsersNotSaved)?;
        self.snapshots.check_cache_space(database_bytes)
    }

    /// `announce` gets each backup that the ID may mean, before it is read.
    async fn check_announcing(
        &self,
        id: &str,
        choices: RestoreChoices,
        announce: &(dyn Fn(&Manifest) + Sync),
        job: &Job,
    ) -> Result<CheckedBackup, BackupError> {
        job.wait_for(self.repository.list()).await?;
        let choice = choices.users;
        let drops_leases = matches!(backup_id::parse(id), Some((_, _, Leases::Drop)));
        let reads_keys = !choices.has_chosen_leases
            && !drops_leases
            && Box::pin(released_keys::needs_keys(&self.env, job)).await;
        let Intact {
            manifest,
            scan,
            keys,
            skipped,
        } = match self.read_intact(id, reads_keys, announce, job).await {
            Err(BackupError::Damaged {
                id: damaged,
                mut why,
            }) if !id.starts_with(LATEST) => {
                if let Ok(good) = self.read_intact(LATEST, false, &|_| {}, job).await {
                    why += &format!(
                        ". The newest good backup is {0}. To restore it, type `restore {0}`",
                        good.manifest.id
                    );
                }
                return Err(BackupError::Damaged { id: damaged, why });
            }
            intact => intact?,
        };
        let is_latest = matches!(backup_id::parse(id), Some((LATEST, None, _)));
        if let Some(moved) = self
            .repository
            .moved_store()
            .filter(|moved| is_latest && moved.cluster_id == manifest.cluster_id)
        {
            let why = format!(
                "{moved}. To restore older data, type `restore {}`",
                manifest.id
            );
            return Err(BackupError::Damaged {
                id: id.to_owned(),
                why,
            });
        }
        if let Some((newer, defect)) = Latest::newest_repairable(&skipped) {
            let why = format!(
                "{defect}. To restore older data, type `restore {}`",
                manifest.id
            );
            return Err(BackupError::Damaged {
                id: newer.to_string(),
                why,
            });
        }
        if let Some(damage) = page_damage(&scan)
            && self.is_serving()
            && !manifest.is_verified()
        {
            let id = manifest.id;
            let why =
                format!("{damage}. If `backup verify {id}` succeeds, restore it again");
            return Err(BackupError::Damaged { id, why });
        }
        let mut contents = scan.ok();
        let keeps_users = choice == Some(UserChoice::Current);
        if keeps_users && let Some(contents) = &mut contents {
            // The scheduler can log in with the current users, whatever the backup has.
            contents.has_users = false;
        }
        self.validate(&manifest.etcd_version, contents.as_ref())
            .map_err(|why| BackupError::Damaged {
                id: manifest.id.clone(),
                why,
            })?;
        let skipped: Vec<_> = skipped
            .iter()
            .map(|(point, defect)| format!("backup {point} cannot be restored: {defect}"))
            .collect();
        let users = if keeps_users {
            Vec::new()
        } else {
            let has_authentication = contents.is_some_and(|contents| contents.has_users);
            self.users
                .check_stored(&manifest, has_authentication, choice, job)
                .await?
        };
        // The leased keys of a migration are held in its source, whatever an earlier attempt has left here.
        let is_migration = BackupKind::of(&manifest) == BackupKind::Import
            && self.users.is_migration_running();
        if let Some(keys) = keys
            && !is_migration
        {
            let keys = keys.map_err(|why| why.to_string());
            Box::pin(released_keys::validate(&self.env, keys, job)).await?;
        }
        Ok(CheckedBackup {
            manifest,
            passed_over: (!skipped.is_empty()).then(|| skipped.join("; ")),
            users,
        })
    }

    /// Only `latest` moves on from a damaged backup: operators have confirmed all others.
    async fn read_intact(
        &self,
        id: &str,
        reads_keys: bool,
        announce: &(dyn Fn(&Manifest) + Sync),
        job: &Job,
    ) -> Result<Intact, BackupError> {
        let mut attempts = 0..self.repository.catalog().listing().backups.len();
        loop {
            let read = async {
                job.wait_for(self.repository.fetch_with_priority(id)).await;
                let manifest = self.snapshots.find_or_build_listed(id, job).await?;
                announce(&manifest);
                let (scan, keys) = if reads_keys {
                    let (scan, keys) =
                        self.repository.check_with_keys(&manifest, job).await?;
                    (scan, Some(keys))
                } else {
                    (self.repository.check(&manifest, job).await?, None)
                };
                Ok(Intact {
                    scan,
                    keys,
                    skipped: self.snapshots.resolve_listed(id).await?.skipped,
                    manifest,
                })
            };
            match Box::pin(read).await {
                Err(BackupError::Damaged { .. })
                    if id.starts_with(LATEST) && attempts.next().is_some() => {}
                read => return read,
            }
        }
    }

    /// Without staging, `etcdutl` sees a database only after the members have stopped, so one with damaged pages would cost
    /// a serving cluster an outage. A cluster that is down loses nothing by trying.
    fn is_serving(&self) -> bool {
        self.env.view().members.is_any_healthy
    }

    /// Contents that cannot be parsed are left to etcd.
    fn validate(
        &self,
        etcd_version: &str,
        contents: Option<&Contents>,
    ) -> Result<(), String> {
        let view = self.env.view();
        if let Some(why) = view.etcd.restore_obstacle {
            return Err(why.to_owned());
        }
        self.repository
            .catalog()
            .validate_version(etcd_version)
            .map_err(|defect| defect.to_string())?;
        contents.map_or(Ok(()), |contents| validate_contents(contents, &view.etcd))
    }
}

/// Data that is intact and fit for the service.
#[derive(Debug)]
pub struct CheckedBackup {
    /// What the ID means.
    pub manifest: Manifest,
    /// What `latest` has skipped.
    passed_over: Option<String>,
    /// The users that the cluster gets from it.
    pub users: Vec<String>,
}

/// Data whose checksums are right.
struct Intact {
    manifest: Manifest,
    scan: PageScan,
    /// `None` unless they were asked for.
    keys: Option<Result<Database, KeyspaceError>>,
    skipped: Vec<(RecoveryPoint, Defect)>,
}

/// Whether the service can go on with the data.
fn validate_contents(contents: &Contents, etcd: &EtcdSettings) -> Result<(), String> {
    let quota = etcd.quota_bytes;
    if contents.live_bytes >= quota {
        let (live, quota) = (megabytes(contents.live_bytes), megabytes(quota));
        return Err(format!(
            "it has {live} MB of data, and etcd.quota is {quota} MB, so etcd would refuse each \
             write. Set etcd.quota to more than {live} first"
        ));
    }
    // With a certificate the scheduler can be `root`, whatever its password is.
    let can_log_in = etcd.requires_client_certificates && etcd.has_certificates;
    if contents.has_users && !can_log_in {
        let why = "its data has authentication enabled, and the scheduler could not log in. Set \
                   etcd.tls_enabled, etcd.client_cert_auth and etcd.auth_enabled first";
        return Err(why.to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests;
