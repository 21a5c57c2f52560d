use std::time::Duration;

use tokio::time::timeout;

use super::*;
use crate::BackupService;
use crate::full::tests::write;
use crate::jobs::Job;
use crate::state::inventory::{ListingResult, Scope};
use crate::tests::samples;
use crate::tests::samples::backups;

impl Repository {
    pub(crate) fn edit_config(&self, edit: impl FnOnce(&mut Config)) {
        let url = self.config().url.clone();
        self.env.config.send_modify(|it| edit(Arc::make_mut(it)));
        if self.config().url != url {
            self.apply(Input::StoreChanged(self.config().url.clone()));
        }
    }

    pub(crate) fn set_schedule(&self, schedule: &str) {
        self.edit_config(|config| {
            config.options.schedule = schedule.to_owned();
            config.schedule = etcd_config::Schedule::new(schedule).ok();
        });
    }

    pub(crate) async fn manifests(&self) -> Vec<Manifest> {
        Repository::list(self).await.unwrap();
        self.state()
            .inventory
            .listing()
            .backups
            .iter()
            .map(|entry| entry.manifest.clone())
            .collect()
    }
}

/// Runs `edit` to completion while a listing is in progress, and then ends the listing with the
/// `stale` manifests from before the edit.
async fn during_listing<T>(
    repository: &Repository,
    stale: Vec<Manifest>,
    edit: impl Future<Output = T>,
) -> T {
    let _guard = repository.locks.lock(LockKey::ListBackups).await;
    let began = repository.apply(Input::ListingBegan(Scope::Backups));
    let output = timeout(Duration::from_secs(5), edit)
        .await
        .expect("the edit waits for the listing");
    let result = ListingResult::Backups {
        manifests: stale,
        pins: Default::default(),
        unreadable_stores: Vec::new(),
    };
    repository.apply(Input::ListingEnded(began, result));
    output
}

/// The listing has already passed the backup's folder when the manifest is written.
#[tokio::test]
async fn a_backup_that_ends_during_a_look_is_listed() {
    let state = tempfile::tempdir().unwrap();
    let view = samples::healthy_view();
    let backups = backups(state.path(), view);
    let running_backup = backups
        .full
        .reserve("alice", &Job::default())
        .unwrap()
        .backup;
    let listing_lock = backups.repository.locks.lock(LockKey::ListBackups).await;
    let finish_backup = async {
        backups.full.clear_attempt(&running_backup.id);
        drop(listing_lock);
    };
    let (list, ()) = tokio::join!(biased; backups.backup_list(), finish_backup);
    assert_eq!(list.unwrap().backups, [running_backup]);
}

#[tokio::test]
async fn an_earlier_listing_does_not_undo_an_acceptance() {
    let state = tempfile::tempdir().unwrap();
    let view = samples::healthy_view();
    let backups = backups(state.path(), view);
    let repository = &backups.repository;
    let store = repository.store().await.unwrap();
    let manifest = Manifest {
        cluster_id: repository.env.cluster_id(),
        ..Manifest::default()
    };
    write(&store, 0, manifest.clone()).await;
    let doubt = Some(etcd_backup::doubt::Doubt {
        better: repository.manifests().await.remove(0).id,
        why: "it has no keys".to_owned(),
        begins_anew: false,
    });
    write(&store, 1, Manifest { doubt, ..manifest }).await;
    let stale = repository.manifests().await;
    let id = stale[1].id.clone();
    let is_suspect = || {
        repository
            .catalog()
            .get(&id)
            .unwrap()
            .manifest
            .doubt
            .is_some()
    };
    assert!(is_suspect());

    during_listing(repository, stale, Box::pin(repository.accept(&id)))
        .await
        .unwrap();
    assert!(!is_suspect());
}

#[tokio::test]
async fn an_earlier_listing_does_not_undo_a_verification() {
    for error in [None, Some("its keys differ".to_owned())] {
        let state = tempfile::tempdir().unwrap();
        let view = samples::healthy_view();
        let backups = backups(state.path(), view);
        let repository = &backups.repository;
        let manifest = Manifest {
            cluster_id: repository.env.cluster_id(),
            ..Manifest::default()
        };
        write(&repository.store().await.unwrap(), 0, manifest).await;
        let stale = repository.manifests().await;
        let verification =
            repository.record_verification_result(stale[0].clone(), error.clone());
        during_listing(repository, stale, verification).await;
        assert_eq!(
            repository.catalog().did_last_verification_pass(),
            Some(error.is_none())
        );
    }
}

#[tokio::test]
async fn a_late_verification_does_not_bring_back_a_deleted_backup() {
    let state = tempfile::tempdir().unwrap();
    let backups = backups(state.path(), samples::healthy_view());
    let repository = &backups.repository;
    write(&repository.store().await.unwrap(), 0, Manifest::default()).await;
    let manifest = repository.manifests().await.remove(0);
    backups.delete(&manifest.id).await.unwrap();
    repository
        .record_verification_result(manifest, Some("it has no archive".to_owned()))
        .await;
    assert_eq!(repository.manifests().await, []);
}

/// The next scheduler reads the manifests from the cache file in its state directory instead of the
/// store.
#[tokio::test]
async fn manifests_are_read_once() {
    let state = tempfile::tempdir().unwrap();
    let view = samples::healthy_view();
    let first = backups(state.path(), view.clone());
    let store = first.repository.store().await.unwrap();
    for second in 0..3 {
        write(&store, second, Manifest::default()).await;
    }
    let count_store_reads = async |backups: &BackupService| {
        let before = backups.repository.manifests.progress_count();
        assert_eq!(backups.repository.manifests().await.len(), 3);
        backups.repository.manifests.progress_count() - before
    };
    // Each of the three backups has two files to list, and only the first listing reads the three
    // manifests.
    assert_eq!(count_store_reads(&first).await, 3 * 2 + 3);
    assert_eq!(count_store_reads(&first).await, 3 * 2);
    assert_eq!(count_store_reads(&backups(state.path(), view)).await, 3 * 2);
}

/// With thousands of backups in the store, listing it takes most of the time of a restore check.
#[tokio::test]
async fn the_check_of_a_restore_lists_the_store_once() {
    let state = tempfile::tempdir().unwrap();
    let backups = backups(state.path(), samples::healthy_view());
    let mut snapshot = etcd_admin::pages::sample::database(9, 0, false);
    snapshot.extend(<sha2::Sha256 as sha2::Digest>::digest(&snapshot));
    let store = backups.repository.store().await.unwrap();
    let (cluster_id, begun_at_ms) = (backups.env.cluster_id(), samples::NOW_MS);
    let length = snapshot.len() as u64;
    let mut writing = store.begin(&cluster_id, begun_at_ms, length).unwrap();
    writing.put(&snapshot).await.unwrap();
    let manifest = Manifest {
        id: etcd_backup::store::id(begun_at_ms),
        cluster_id,
        begun_at_ms,
        ..Manifest::default()
    };
    writing.finish(manifest).await.unwrap();
    backups.repository.ensure_listed().await.unwrap();

    let before = backups.repository.manifests.progress_count();
    backups
        .restore
        .check_stored("latest", Default::default())
        .await
        .unwrap();
    // One listing counts the two files of the backup.
    assert_eq!(backups.repository.manifests.progress_count() - before, 2);
}
