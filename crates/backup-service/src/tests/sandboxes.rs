//! Tests of successive schedulers, each in a new sandbox. A fake Mesos agent serves the earlier
//! sandboxes from the local disk.

use std::fs;
use std::path::PathBuf;

use etcd_api::backups::PinReason;
use etcd_backup::catalog::{Trigger, View, Warning};
use etcd_backup::store::Segment;
use futures_util::TryStreamExt;
use parking_lot::Mutex;

use super::stand_ins::{AgentFaults, files_below};
use super::*;
use crate::SandboxError;

struct Fixture {
    root: TempDir,
    state: Arc<StandInStateStore>,
    options: Options,
    faults: Arc<Mutex<AgentFaults>>,
    now_ms: u64,
}

fn refusal(why: &str) -> Option<SandboxError> {
    Some(SandboxError::Unavailable(why.to_owned()))
}

impl Fixture {
    fn new() -> Self {
        Fixture {
            root: tempfile::tempdir().unwrap(),
            state: Arc::default(),
            options: Options::default(),
            faults: Arc::default(),
            now_ms: samples::NOW_MS,
        }
    }

    fn set_faults(&self, faults: AgentFaults) {
        *self.faults.lock() = faults;
    }

    fn scheduler(&self) -> Instance {
        let mut options = self.options.clone();
        options.scheduler.state_dir = tempfile::tempdir_in(&self.root).unwrap().keep();
        let mut host = StandInHost::new(Clock::starting_at(self.now_ms), &self.state);
        host.sandbox_machine = Some("agent-1".to_owned());
        host.agent_faults = Arc::clone(&self.faults);
        Instance::start(
            &options,
            &watch::Sender::new(Arc::new(samples::healthy_view())),
            host,
        )
    }

    /// Starts a new scheduler, and lets it make one attempt to fetch each earlier sandbox.
    async fn next_scheduler(&self) -> Instance {
        let backups = self.scheduler();
        Box::pin(backups.repository.fetch_once()).await;
        backups.persist().await;
        backups
    }

    /// Runs the first scheduler, which writes `count` backups, a pin on the oldest of them, a
    /// segment and a file of saved users. Returns the manifests of the backups.
    async fn run_first_scheduler(&self, count: u64) -> Vec<Manifest> {
        let backups = self.scheduler();
        let (repository, cluster_id) = (&backups.repository, backups.env.cluster_id());
        let store = repository.store().await.unwrap();
        let mut manifests = Vec::new();
        for age in (1..=count).rev() {
            let begun_at_ms = self.now_ms - age * 1000;
            let manifest = Manifest {
                id: etcd_backup::store::id(begun_at_ms),
                cluster_id: cluster_id.clone(),
                begun_at_ms,
                database_bytes: 4,
                ..Manifest::default()
            };
            let mut writing = store.begin_for(&manifest).unwrap();
            writing.put(b"data").await.unwrap();
            manifests.push(writing.finish(manifest).await.unwrap());
        }
        let segment = Segment {
            first: 1,
            last: 2,
            ..Segment::default()
        };
        let packed = store.pack_segment(segment, &[b"changes"]).await.unwrap();
        store.put_segment(&cluster_id, &packed).await.unwrap();
        store.put_users(7, b"users").await.unwrap();
        repository.list().await.unwrap();
        repository.pin_restore_source(&manifests[0].id);
        repository.sync_pin_files(Job::default()).await.unwrap();
        repository.update_pins();
        backups.persist().await;
        manifests
    }
}

/// Returns the IDs of the backups whose archives can be read completely, each with whether it is
/// still in an earlier sandbox.
async fn readable_backups(backups: &Instance) -> Vec<(String, bool)> {
    let mut readable = Vec::new();
    for manifest in backups.repository.manifests().await {
        if let Ok(archive) = backups.repository.read_archive(&manifest, 0).await
            && archive.try_collect::<Vec<_>>().await.is_ok()
        {
            readable.push((manifest.id.clone(), manifest.is_in_sandbox()));
        }
    }
    readable
}

/// Returns what `readable` yields once all these backups have been fetched from their sandbox.
fn as_fetched(manifests: &[Manifest]) -> Vec<(String, bool)> {
    manifests
        .iter()
        .map(|manifest| (manifest.id.clone(), false))
        .collect()
}

#[tokio::test]
async fn all_files_follow_into_each_sandbox_and_are_encrypted_in_a_later_store() {
    let mut fixture = Fixture::new();
    let manifests = fixture.run_first_scheduler(2).await;
    let second = fixture.next_scheduler().await;
    assert_eq!(readable_backups(&second).await, as_fetched(&manifests));
    let users = second.repository.store().await.unwrap().read_users(7).await;
    assert_eq!(users.unwrap(), b"users");

    let (store, credentials) = (
        fixture.root.path().join("store"),
        fixture.root.path().join("credentials"),
    );
    fs::create_dir(&store).unwrap();
    let (name, key) = etcd_backup::generate_key();
    fs::write(&credentials, format!("{name}={key}")).unwrap();
    fixture.options.backup.store = Some(format!("file://{}", store.display()));
    fixture.options.backup.credentials = Some(credentials.display().to_string());
    let backups = fixture.next_scheduler().await;
    assert_eq!(readable_backups(&backups).await, as_fetched(&manifests));
    assert_eq!(backups.env.to_persisted().sandboxes, []);
    let pins = backups.repository.pins().for_backup(&manifests[0]);
    assert_eq!(pins[0].reason, PinReason::RestoreSource);
    backups.repository.list_segments_if_stale().await.unwrap();
    let catalog = backups.repository.catalog();
    assert_eq!(
        catalog
            .timeline(&manifests[0].cluster_id, View::Restorable)
            .segments
            .len(),
        1
    );
    let mut files = files_below(&store);
    files.retain(|file| file.extension().is_some_and(|extension| extension == "gz"));
    assert_eq!(files, Vec::<PathBuf>::new());
}

#[tokio::test]
async fn an_interrupted_fetch_is_finished_by_the_next_scheduler_and_brings_no_deleted_backup_back()
 {
    let fixture = Fixture::new();
    let manifests = fixture.run_first_scheduler(3).await;
    let broken_download = Some(format!("{}/etcd_snapshot", manifests[1].id));
    fixture.set_faults(AgentFaults {
        broken_download,
        ..AgentFaults::default()
    });
    let second = fixture.next_scheduler().await;
    let expected = [
        (manifests[0].id.clone(), false),
        (manifests[2].id.clone(), false),
    ];
    assert_eq!(readable_backups(&second).await, expected);
    assert!(second.repository.pins().has_backup(&manifests[0].id));
    for manifest in [&manifests[0], &manifests[2]] {
        second.delete(&manifest.id).await.unwrap();
    }
    second.persist().await;

    fixture.set_faults(AgentFaults::default());
    let third = fixture.next_scheduler().await;
    assert_eq!(readable_backups(&third).await, as_fetched(&manifests[1..2]));
    assert_eq!(third.warnings(), [""; 0]);
}

#[tokio::test]
async fn a_failed_listing_of_the_sandbox_does_not_make_it_count_as_empty() {
    let fixture = Fixture::new();
    let manifests = fixture.run_first_scheduler(1).await;
    fixture.set_faults(AgentFaults {
        failing_downloads: Arc::new(1.into()),
        ..AgentFaults::default()
    });
    assert_eq!(
        readable_backups(&fixture.next_scheduler().await).await,
        as_fetched(&manifests)
    );
}

#[tokio::test]
async fn retention_waits_for_the_fetch() {
    let mut fixture = Fixture::new();
    let store = fixture.root.path().join("store");
    fixture.run_first_scheduler(1).await;
    fs::create_dir(&store).unwrap();
    fixture.options.backup.store = Some(format!("file://{}", store.display()));
    let backups = fixture.scheduler();
    backups.repository.edit_config(|config| {
        config.keep = etcd_backup::Keep {
            last: 1,
            ..Default::default()
        }
    });
    let ids = ["20200101-000000", "20200101-000001"];
    for (id, begun_at_ms) in ids.into_iter().zip(1..) {
        let manifest = Manifest {
            id: id.to_owned(),
            cluster_id: backups.env.cluster_id(),
            begun_at_ms,
            ..Manifest::default()
        };
        let writing = backups
            .repository
            .store()
            .await
            .unwrap()
            .begin_for(&manifest)
            .unwrap();
        writing.finish(manifest).await.unwrap();
    }
    tokio::time::pause();
    backups
        .retention
        .delete_expired(Trigger::Request, &Job::default())
        .await;
    tokio::time::resume();
    let has_both = || {
        ids.iter()
            .all(|id| backups.repository.catalog().get(id).is_some())
    };
    assert!(has_both());
    Box::pin(backups.repository.fetch_once()).await;
    backups
        .retention
        .delete_expired(Trigger::Request, &Job::default())
        .await;
    assert!(!has_both());
}

#[tokio::test]
async fn a_damaged_backup_is_named_and_does_not_hold_up_the_others() {
    let fixture = Fixture::new();
    let manifests = fixture.run_first_scheduler(2).await;
    let is_archive = |file: &PathBuf| {
        file.ends_with(format!("{}/etcd_snapshot.tar.gz", manifests[1].id))
    };
    let archive = files_below(fixture.root.path())
        .into_iter()
        .find(is_archive)
        .unwrap();
    fs::write(archive, vec![0; manifests[1].archive_bytes as usize]).unwrap();
    let backups = fixture.next_scheduler().await;
    assert_eq!(
        readable_backups(&backups).await,
        as_fetched(&manifests[..1])
    );
    assert_eq!(
        backups.host.lost_backup_events(),
        [[manifests[1].id.as_str()]]
    );
}

#[tokio::test]
async fn an_agent_that_is_away_is_named_causes_a_backup_and_is_given_up_after_two_days() {
    let mut fixture = Fixture::new();
    let manifests = fixture.run_first_scheduler(1).await;
    fixture.set_faults(AgentFaults {
        refusal: refusal("is not connected to Mesos"),
        ..AgentFaults::default()
    });
    let second = fixture.next_scheduler().await;
    let [Warning::NotFetched(warning)] = &second.facts().warnings()[..] else {
        panic!("{:?}", second.warnings());
    };
    assert!(
        warning.contains(&manifests[0].id)
            && warning.contains("Agent agent-1 is not connected"),
        "{warning}"
    );
    assert!(
        second
            .repository
            .needs_backup_after_sandbox(&second.repository.catalog())
    );
    assert_eq!(second.host.lost_backup_events().len(), 0);

    fixture.now_ms += 49 * 3600 * 1000;
    let third = fixture.next_scheduler().await;
    assert_eq!(
        third.host.lost_backup_events(),
        [[manifests[0].id.as_str()]]
    );
    assert_eq!(third.env.to_persisted().sandboxes, []);
}

#[tokio::test]
async fn a_file_that_cannot_be_downloaded_is_named_and_stops_no_other_transfer() {
    for file in ["etcd_snapshot.tar.gz", "manifest.json"] {
        let fixture = Fixture::new();
        let manifests = fixture.run_first_scheduler(4).await;
        let broken = format!("{}/{file}", manifests[3].id);
        let faults = AgentFaults {
            broken_download: Some(broken.clone()),
            ..AgentFaults::default()
        };
        fixture.set_faults(faults.clone());
        let backups = fixture.next_scheduler().await;
        assert_eq!(
            readable_backups(&backups).await,
            as_fetched(&manifests[..3]),
            "{file}"
        );
        let segments = backups.repository.store().await.unwrap().segments().await;
        assert_eq!(segments.unwrap().len(), 1, "{file}");
        let warnings = backups.warnings();
        assert!(
            warnings.iter().any(|warning| warning.contains(&broken)),
            "{warnings:?}"
        );
        assert_eq!(backups.host.lost_backup_events().len(), 0);

        let downloads = faults.downloads.lock().clone();
        let first_archive = downloads.iter().find(|path| path.ends_with(".tar.gz"));
        assert!(
            first_archive.unwrap().contains(&manifests[0].id),
            "the pinned backup is not first: {downloads:?}"
        );
    }
}

#[tokio::test]
async fn a_short_listing_is_tried_again_and_then_announced_as_a_loss() {
    for does_recover in [true, false] {
        let fixture = Fixture::new();
        let manifests = fixture.run_first_scheduler(2).await;
        fixture.set_faults(AgentFaults {
            unlisted: Some(manifests[0].id.clone()),
            ..AgentFaults::default()
        });
        let backups = fixture.next_scheduler().await;
        assert_eq!(
            readable_backups(&backups).await,
            as_fetched(&manifests[1..])
        );
        assert_eq!(backups.host.lost_backup_events().len(), 0);

        if does_recover {
            fixture.set_faults(AgentFaults::default());
        }
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(31)).await;
        tokio::time::resume();
        Box::pin(backups.repository.fetch_once()).await;
        if does_recover {
            assert_eq!(readable_backups(&backups).await, as_fetched(&manifests));
            assert_eq!(backups.host.lost_backup_events().len(), 0);
        } else {
            assert_eq!(
                backups.host.lost_backup_events(),
                [[manifests[0].id.as_str()]]
            );
        }
        assert_eq!(
            backups
                .repository
                .sandbox_warning(&backups.repository.catalog()),
            None
        );
    }
}

#[tokio::test]
async fn no_plaintext_is_fetched_into_a_store_with_encrypted_backups_unless_that_is_allowed()
 {
    let mut fixture = Fixture::new();
    let manifests = fixture.run_first_scheduler(1).await;
    let (store, credentials) = (
        fixture.root.path().join("store"),
        fixture.root.path().join("credentials"),
    );
    fs::create_dir(&store).unwrap();
    let url = format!("file://{}", store.display());
    let (name, key) = etcd_backup::generate_key();
    let with_key =
        etcd_backup::Store::open(&url, vec![(name.to_string(), key)], "etcd").unwrap();
    let encrypted = Manifest {
        id: "20200101-000000".to_owned(),
        cluster_id: manifests[0].cluster_id.clone(),
        ..Manifest::default()
    };
    let writing = with_key.begin_for(&encrypted).unwrap();
    writing.finish(encrypted).await.unwrap();
    let before = files_below(&store);

    fixture.options.backup.store = Some(url);
    let backups = fixture.next_scheduler().await;
    assert_eq!(files_below(&store), before);
    let warning = backups
        .repository
        .sandbox_warning(&backups.repository.catalog());
    let warning = warning.unwrap().to_string();
    assert!(warning.contains("ALLOW_UNENCRYPTED_BACKUPS"), "{warning}");

    fs::write(&credentials, "ALLOW_UNENCRYPTED_BACKUPS=true").unwrap();
    fixture.options.backup.credentials = Some(credentials.display().to_string());
    assert_eq!(
        readable_backups(&fixture.next_scheduler().await).await,
        as_fetched(&manifests)
    );
}

#[tokio::test]
async fn sandboxes_that_fail_alike_have_one_warning() {
    let fixture = Fixture::new();
    let manifests = fixture.run_first_scheduler(2).await;
    fixture.set_faults(AgentFaults {
        broken_download: Some(format!("{}/etcd_snapshot", manifests[1].id)),
        ..AgentFaults::default()
    });
    fixture.next_scheduler().await;
    fixture.set_faults(AgentFaults {
        refusal: refusal(
            "does not let the scheduler read sandboxes. Grant the service account `read`",
        ),
        ..AgentFaults::default()
    });
    let third = fixture.next_scheduler().await;
    assert_eq!(third.env.to_persisted().sandboxes.len(), 2);
    let [warning] = &third.warnings()[..] else {
        panic!("{:?}", third.warnings());
    };
    for expected_text in [
        &manifests[0].id,
        &manifests[1].id,
        "Grant the service account",
    ] {
        assert_eq!(warning.matches(expected_text).count(), 1, "{warning}");
    }
}

#[tokio::test]
async fn a_further_attempt_brings_back_no_pin_that_an_operator_has_ended() {
    let fixture = Fixture::new();
    let manifests = fixture.run_first_scheduler(2).await;
    fixture.set_faults(AgentFaults {
        broken_download: Some(format!("{}/etcd_snapshot", manifests[1].id)),
        ..AgentFaults::default()
    });
    let backups = fixture.next_scheduler().await;
    let is_pinned = || backups.repository.pins().has_backup(&manifests[0].id);
    assert!(is_pinned());
    backups.unpin(&manifests[0].id).await.unwrap();
    Box::pin(backups.repository.fetch_once()).await;
    assert!(!is_pinned());
}
