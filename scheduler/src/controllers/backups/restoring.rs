//! What comes before a restore, while all members run: the backup and the service are checked.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use etcd_admin::CallLimits;
use etcd_admin::pages::Contents;
use etcd_api::backup_id::{LATEST, UserChoice};
use etcd_api::backups::RestoreCheck;
use etcd_api::{What, backup_id};
use etcd_backup::catalog::{BackupKind, Defect, Latest, RecoveryPoint};
use etcd_backup::{Manifest, Store};
use etcd_keys::Database;
use etcd_keys::rewriting::Leases;
use etcd_launch::SNAPSHOT_FILE;
use etcd_planner::changes::restore::disk_space;
use etcd_planner::health::alarms::megabytes;
use etcd_planner::model::programs::Programs;
use etcd_planner::model::state::RestoreSource;
use etcd_planner::{Event, Target, Timestamp};
use futures_util::future::join_all;
use tokio::time::timeout;
use tracing::info;
use uuid::Uuid;

use super::decision::SpaceClaim;
use super::full::FullBackups;
use super::full::importing::{Scanned, Upload};
use super::released_keys;
use super::repository::{PageScan, Repository, page_damage};
use super::restored_users::RestoredUsers;
use super::snapshots::Snapshots;
use crate::adapters::artifacts::ARTIFACT_PATH;
use crate::adapters::members::probing::running_members;
use crate::controllers::context::Context;
use crate::controllers::errors::{BackupError, KeyspaceError};
use crate::controllers::jobs::{Job, JobKind};
use crate::controllers::keyspace::spawn_thread;
use crate::options_gate;
use crate::state::facts::Fact;
use crate::state::freshness;
use crate::told::events::NewEvent;
use crate::told::history::largest_database;

const PUBLISHED_WITHIN: Duration = Duration::from_secs(1);

/// What the operator has chosen where a restore would otherwise be refused.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Choices {
    pub(crate) users: Option<UserChoice>,
    /// Whether `--drop-leased-keys` or `--with-leased` was given.
    pub(crate) has_chosen_leases: bool,
}

pub(crate) struct RestoreChecker {
    context: Arc<Context>,
    repository: Arc<Repository>,
    snapshots: Arc<Snapshots>,
    full: Arc<FullBackups>,
    pub(crate) users: Arc<RestoredUsers>,
    /// The backup whose check began last.
    candidate: Mutex<Option<RestoreSource>>,
    /// The number of the last restore that was refused for released keys, and the refusal with their names.
    refusal_with_keys: Mutex<Option<(u32, String)>>,
}

impl RestoreChecker {
    pub(crate) fn new(
        repository: Arc<Repository>,
        snapshots: Arc<Snapshots>,
        full: Arc<FullBackups>,
    ) -> Self {
        RestoreChecker {
            context: Arc::clone(&repository.context),
            users: Arc::new(RestoredUsers::new(Arc::clone(&snapshots))),
            repository,
            snapshots,
            full,
            candidate: Mutex::default(),
            refusal_with_keys: Mutex::default(),
        }
    }

    /// Checks a backup before it is restored. With `must_save` and not `without_saving`, the store also has
    /// to take writes.
    ///
    /// # Errors
    ///
    /// Why it cannot be restored.
    pub(crate) async fn prepare_restore(
        &self,
        request: &str,
        must_save: bool,
        without_saving: bool,
    ) -> Result<RestoreSource, BackupError> {
        let check = |job| self.check_source(request, must_save, without_saving, job);
        let checked = self
            .context
            .jobs
            .run(JobKind::RestoreCheck, &Job::default(), check)
            .await?;
        let Err(refusal @ BackupError::ReleasedKeys(_)) = &checked else {
            return checked;
        };
        // The result goes into the state, the log and the events, which `read:` tokens can see.
        let number = self
            .context
            .published
            .borrow()
            .state
            .restore()
            .map(|restore| restore.number);
        *self
            .refusal_with_keys
            .lock()
            .unwrap_or_else(PoisonError::into_inner) =
            number.map(|number| (number, format!("Nothing was restored: {refusal}")));
        Err(BackupError::ReleasedKeys(None))
    }

    /// Why the restore with this number was refused, if that names keys. Only `write:` tokens may see it.
    pub(crate) fn refusal_with_keys(&self, number: u32) -> Option<String> {
        let refusal = self
            .refusal_with_keys
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let (refused, why) = refusal.as_ref()?;
        (*refused == number).then(|| why.clone())
    }

    async fn check_source(
        &self,
        request: &str,
        must_save: bool,
        without_saving: bool,
        job: Job,
    ) -> Result<RestoreSource, BackupError> {
        let (id, users) = backup_id::split_user_choice(request);
        let (id, has_chosen_leases) = backup_id::split_with_leased(id);
        let choices = Choices {
            users,
            has_chosen_leases,
        };
        let (backup, _) = backup_id::split(id);
        self.full.preempt().await;
        // It may still be on its way from a URL.
        if let Some(why) = job
            .wait_for(self.full.copy_ended(backup))
            .await
            .and_then(|it| it.error)
        {
            return Err(BackupError::NotImported(why));
        }
        let id = &match users {
            Some(UserChoice::Current) => self.users.keep_current(id, &job).await?,
            _ => id.to_owned(),
        };
        job.wait_for(self.repository.fetch_first(id)).await;
        let current = current_revision(&self.context).await;
        let announce = |manifest: &Manifest| self.announce(manifest, current);
        let unread = self.for_one_pass(id, &job).await;
        let is_unread = unread.is_some();
        let checked = match unread {
            Some(manifest) => Checked {
                manifest,
                passed_over: None,
                users: Vec::new(),
            },
            None => self.check_announcing(id, choices, &announce, &job).await?,
        };
        let Checked {
            mut manifest,
            mut passed_over,
            users,
        } = checked;
        if choices.users != Some(UserChoice::Current) {
            match Box::pin(self.users.revoke_jwts(&manifest, &job)).await {
                Ok(None) => {}
                Ok(Some(revoking)) => {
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
        let chosen = NewEvent::of_service(chosen).because(passed_over);
        self.context
            .events
            .add(vec![chosen], self.context.clock.now());
        self.users.announce(users);
        self.users.set_source_unread(is_unread);
        let announced = self.candidate().filter(
            |source| matches!(source, RestoreSource::Backup { id, .. } if *id == manifest.id),
        );
        Ok(announced.unwrap_or_else(|| self.source(&manifest, current)))
    }

    /// The backup, if the cluster is lost and the manifest alone shows that the service can use it. Its archive is then read
    /// once, and checked on its way to the executors.
    async fn for_one_pass(&self, id: &str, job: &Job) -> Option<Manifest> {
        let mut published = self.context.published.clone();
        // The pass that asks for this check is published only afterwards.
        let is_checking = published.wait_for(|published| {
            published
                .state
                .restore()
                .is_some_and(|restore| restore.awaits_check())
        });
        let published = timeout(PUBLISHED_WITHIN, is_checking)
            .await
            .ok()?
            .ok()?
            .clone();
        published.state.restore()?.unchecked.as_ref()?;

        job.wait_for(self.repository.list()).await.ok()?;
        let resolved = self.snapshots.resolve_listed(id).await.ok()?;
        let has_users = resolved.point.base.auth.is_none_or(|auth| auth.is_enabled);
        let manifest = self.snapshots.find_listed(id, job).await.ok()?;
        let at_most = Contents {
            live_bytes: manifest.database_bytes,
            has_users,
            ..Contents::default()
        };
        let is_usable = resolved.skipped.is_empty()
            && self.repository.moved().is_none()
            && self.repository.catalog().defect(&manifest).is_none()
            && self
                .validate(&manifest.etcd_version, Some(&at_most))
                .is_ok();
        is_usable.then_some(manifest)
    }

    /// The restore's check of the disks, with the reports since `asked_at`.
    pub(crate) async fn check_disks(
        &self,
        asked_at: Timestamp,
        bytes: u64,
        flags: disk_space::Flags<'_>,
    ) -> Result<(), String> {
        freshness::wait_for_probes(&self.context.published).await;
        let mut published = self.context.published.clone();
        let are_fresh = published.wait_for(|published| {
            published.healthy.iter().all(|pod| {
                published
                    .disk_room
                    .get(pod)
                    .is_some_and(|disk| disk.at >= asked_at)
            })
        });
        drop(timeout(PUBLISHED_WITHIN, are_fresh).await);
        let published = published.borrow();
        let is_served = !published.healthy.is_empty();
        let is_there = |pod| {
            published
                .state
                .slots()
                .get(pod)
                .is_some_and(|slot| !slot.notes().host_gone)
        };
        let disks = published
            .disk_room
            .iter()
            .map(|(pod, disk)| (*pod, *disk))
            .filter(|(pod, _)| is_there(*pod));
        disk_space::validate_all(&published.target, disks, bytes, flags, is_served)
    }

    fn source(
        &self,
        manifest: &Manifest,
        current_revision: Option<i64>,
    ) -> RestoreSource {
        let newest = self
            .repository
            .catalog()
            .highest_revision()
            .max(current_revision);
        let newer = newest.unwrap_or_default() - manifest.revision;
        // Whoever knows the path can read all data. It is valid only until all members are there.
        let secret = Uuid::new_v4().simple();
        RestoreSource::Backup {
            id: manifest.id.clone(),
            path: format!("{ARTIFACT_PATH}{secret}/{SNAPSHOT_FILE}"),
            newer_revisions: u64::try_from(newer).unwrap_or_default(),
            bytes: manifest.database_bytes,
        }
    }

    /// Lets executors stage a backup during its check.
    fn announce(&self, manifest: &Manifest, current_revision: Option<i64>) {
        let source = self.source(manifest, current_revision);
        *self
            .candidate
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(source.clone());
        // If the event is lost, staging begins after the check.
        self.context
            .results
            .try_send(Fact::Event(Event::RestoreCheckBegan(source)));
    }

    pub(crate) fn candidate(&self) -> Option<RestoreSource> {
        self.candidate
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Checks that the store would take a safety backup beside `source`, the backup or recovery point to restore.
    ///
    /// Without `must_save`, the replaced data can stay on the volumes until the store takes it. The restore is then refused only
    /// if the operator can make space at once, and the cluster serves meanwhile.
    pub(crate) async fn check_can_save(
        &self,
        source: Option<&str>,
        must_save: bool,
    ) -> Result<(), BackupError> {
        if !must_save {
            if !self.is_serving() {
                return Ok(());
            }
            return match self.check_space_to_save(source).await {
                Err(refusal @ BackupError::NoSpaceForSafetyBackup { .. }) => Err(refusal),
                _ => Ok(()),
            };
        }
        let store = self.check_space_to_save(source).await?;
        store
            .try_writing()
            .await
            .map_err(|error| BackupError::NotSaved(vec![error.to_string()]))
    }

    async fn check_space_to_save(
        &self,
        source: Option<&str>,
    ) -> Result<Store, BackupError> {
        let store = self.repository.store_for_data().await?;
        let largest = largest_database(&self.context.published.borrow());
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
        choices: Choices,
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
            let counts = database.as_ref().map(etcd_keys::looks::counts);
            Ok((counts.transpose()?, database))
        })
        .await?;
        if !choices.has_chosen_leases {
            let database =
                database.ok_or_else(|| "the snapshot cannot be parsed".to_owned());
            Box::pin(released_keys::validate(
                &self.context,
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
        choices: Choices,
    ) -> Result<Checked, BackupError> {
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
        choices: Choices,
        announce: &(dyn Fn(&Manifest) + Sync),
        job: &Job,
    ) -> Result<Checked, BackupError> {
        job.wait_for(self.repository.list()).await?;
        let choice = choices.users;
        let drops_leases = matches!(backup_id::parse(id), Some((_, _, Leases::Drop)));
        let reads_keys = !choices.has_chosen_leases
            && !drops_leases
            && Box::pin(released_keys::needs_keys(&self.context, job)).await;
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
            .moved()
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
        if let Some((newer, defect)) = Latest::obstacle(&skipped) {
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
            Box::pin(released_keys::validate(&self.context, keys, job)).await?;
        }
        Ok(Checked {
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
                job.wait_for(self.repository.fetch_first(id)).await;
                let manifest = self.snapshots.find_listed(id, job).await?;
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
        !self.context.published.borrow().healthy.is_empty()
    }

    /// Contents that cannot be parsed are left to etcd.
    fn validate(
        &self,
        etcd_version: &str,
        contents: Option<&Contents>,
    ) -> Result<(), String> {
        let target = self.context.published.borrow().target.clone();
        validate_programs(&target.program)?;
        self.repository
            .catalog()
            .validate_version(etcd_version)
            .map_err(|defect| defect.to_string())?;
        contents.map_or(Ok(()), |contents| validate_contents(contents, &target))
    }
}

/// Data that is intact and fit for the service.
#[derive(Debug)]
pub(crate) struct Checked {
    pub(crate) manifest: Manifest,
    /// What `latest` has skipped.
    passed_over: Option<String>,
    /// The users that the cluster gets from it.
    pub(crate) users: Vec<String>,
}

/// Data whose checksums are right.
struct Intact {
    manifest: Manifest,
    scan: PageScan,
    /// `None` unless they were asked for.
    keys: Option<Result<Database, KeyspaceError>>,
    skipped: Vec<(RecoveryPoint, Defect)>,
}

fn validate_programs(programs: &Programs) -> Result<(), &'static str> {
    if options_gate::etcd::lacks_restore_tool(programs) {
        return Err(options_gate::etcd::NO_RESTORE_TOOL);
    }
    Ok(())
}

/// Whether the service can go on with the data.
fn validate_contents(contents: &Contents, target: &Target) -> Result<(), String> {
    let quota = target.tuning.quota_backend_bytes;
    if contents.live_bytes >= quota {
        let (live, quota) = (megabytes(contents.live_bytes), megabytes(quota));
        return Err(format!(
            "it has {live} MB of data, and etcd.quota is {quota} MB, so etcd would refuse each \
             write. Set etcd.quota to more than {live} first"
        ));
    }
    // With a certificate the scheduler can be `root`, whatever its password is.
    let can_log_in = target.tuning.client_cert_auth && target.tls.has_certificates();
    if contents.has_users && !can_log_in {
        let why = "its data has authentication enabled, and the scheduler could not log in. Set \
                   etcd.tls_enabled, etcd.client_cert_auth and etcd.auth_enabled first";
        return Err(why.to_owned());
    }
    Ok(())
}

/// The highest revision that a member reports.
pub(super) async fn current_revision(context: &Context) -> Option<i64> {
    let members = running_members(&context.published.borrow());
    let asked = members.into_iter().map(|(_, url)| async move {
        let client = context
            .members
            .connect_with(&url, CallLimits::default())
            .await
            .ok()?;
        Some(client.status().await.ok()?.revision)
    });
    join_all(asked).await.into_iter().max()?
}

#[cfg(test)]
mod tests;
