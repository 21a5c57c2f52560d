use super::*;
use crate::controllers::backups::full::tests::write;
use crate::controllers::workers::Backups;
use crate::samples;
use crate::samples::backups;

impl Repository {
    pub(crate) fn edit_config(&self, edit: impl FnOnce(&mut Config)) {
        self.config.send_modify(|it| edit(Arc::make_mut(it)));
    }

    pub(crate) async fn manifests(&self) -> Vec<Manifest> {
        Repository::look(self).await.unwrap();
        self.state()
            .listing
            .backups
            .iter()
            .map(|entry| entry.manifest.clone())
            .collect()
    }
}

/// The look has passed its folder before its manifest was there.
#[tokio::test]
async fn a_backup_that_ends_during_a_look_is_listed() {
    let state = tempfile::tempdir().unwrap();
    let published = samples::published(&samples::healthy_model());
    let backups = backups(state.path(), published);
    let begun = backups.full.enter("alice").unwrap();
    let look = backups.repository.listing_backups.lock().await;
    let ends = async {
        backups.full.forget(&begun.id);
        drop(look);
    };
    let (list, ()) = tokio::join!(biased; backups.list(), ends);
    assert_eq!(list.unwrap().backups, [begun]);
}

#[tokio::test]
async fn an_earlier_listing_does_not_undo_an_acceptance() {
    let state = tempfile::tempdir().unwrap();
    let published = samples::published(&samples::healthy_model());
    let backups = backups(state.path(), published);
    let repository = &backups.repository;
    let store = repository.store().await.unwrap();
    let manifest = Manifest {
        cluster_id: repository.context.cluster_id(),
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
    let is_doubted = || {
        repository
            .catalog()
            .get(&id)
            .unwrap()
            .manifest
            .doubt
            .is_some()
    };
    assert!(is_doubted());

    let listing = repository.listing_backups.lock().await;
    let end_listing = async {
        while is_doubted() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        repository.state().set_backups(stale, samples::NOW.0);
        drop(listing);
    };
    let end_listing = timeout(Duration::from_secs(30), end_listing);
    let (accepted, ended) = tokio::join!(repository.accept(&id), end_listing);
    accepted.unwrap();
    ended.unwrap();
    assert!(!is_doubted());
}

#[tokio::test]
async fn an_earlier_listing_does_not_undo_a_verification() {
    for error in [None, Some("its keys differ".to_owned())] {
        let state = tempfile::tempdir().unwrap();
        let published = samples::published(&samples::healthy_model());
        let backups = backups(state.path(), published);
        let repository = &backups.repository;
        let manifest = Manifest {
            cluster_id: repository.context.cluster_id(),
            ..Manifest::default()
        };
        write(&repository.store().await.unwrap(), 0, manifest).await;
        let stale = repository.manifests().await;
        let verification = repository.note_verified(stale[0].clone(), error.clone());

        let listing = repository.listing_backups.lock().await;
        let end_listing = async {
            while repository.catalog().last_verification().is_none() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            repository.state().set_backups(stale, samples::NOW.0);
            drop(listing);
        };
        let end_listing = timeout(Duration::from_secs(30), end_listing);
        let ((), ended) = tokio::join!(verification, end_listing);
        ended.unwrap();
        assert_eq!(
            repository.catalog().last_verification(),
            Some(error.is_none())
        );
    }
}

/// A scheduler after this one reads them from its own disk.
#[tokio::test]
async fn manifests_are_read_once() {
    let state = tempfile::tempdir().unwrap();
    let published = samples::published(&samples::healthy_model());
    let first = backups(state.path(), published.clone());
    let store = first.repository.store().await.unwrap();
    for second in 0..3 {
        write(&store, second, Manifest::default()).await;
    }
    let looks_at = async |backups: &Backups| {
        let before = backups.repository.manifests.heard();
        assert_eq!(backups.repository.manifests().await.len(), 3);
        backups.repository.manifests.heard() - before
    };
    // Each backup has two files, and the content of one is read.
    assert_eq!(looks_at(&first).await, 3 * 2 + 3);
    assert_eq!(looks_at(&first).await, 3 * 2);
    assert_eq!(looks_at(&backups(state.path(), published)).await, 3 * 2);
}
