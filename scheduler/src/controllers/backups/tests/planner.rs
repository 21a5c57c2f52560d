//! Tests the data that the backup service exchanges with the planner and with Mesos.

use etcd_backup_service::{VerificationError, VerificationRequest};
use etcd_launch::verification::{DataSeen, Verified};
use etcd_launch::{EtcdVersion, SlotName, TlsStage};
use etcd_planner::health::serving::{Serving, ServingWitness};
use etcd_planner::model::backup_proof::BackupCheck;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::state::{
    Custody, DataCopy, RestoreSource, Volume, VolumeBackup,
};
use etcd_planner::status::volumes;
use mesos_v1::v1::{self, TaskState};
use tokio::time::timeout;

use super::*;
use crate::adapters::artifacts::ARTIFACT_PATH;
use crate::adapters::marathon::Marathon;
use crate::controllers::backups::proofs::ProofReporter;
use crate::controllers::backups::restore_source::RestoreSources;
use crate::controllers::backups::verification::VerificationTasks;
use crate::controllers::backups::{host, view};
use crate::state::facts::FactReceiver;

const MINUTE: Duration = Duration::from_secs(60);

async fn next_fact(facts: &mut FactReceiver) -> Fact {
    timeout(MINUTE, facts.recv()).await.unwrap().unwrap()
}

/// Runs a backup verification whose Mesos task sends the status `updates`, each after its delay and
/// with `data` as its payload.
async fn verify(
    updates: &[(Duration, TaskState)],
    data: &Verified,
) -> Result<Verified, VerificationError> {
    let (_, published) =
        watch::channel(Arc::new(samples::published(&samples::healthy_model())));
    let (sender, mut facts) = facts::channel();
    let tasks = VerificationTasks::new(published, sender);
    let request = VerificationRequest {
        backup: "20270101-000000".to_owned(),
        revision: 1,
        database_bytes: 1 << 20,
        start_timeout: 10 * MINUTE,
    };
    let agent = async {
        let Fact::Event(Event::VerificationAsked(requested_task)) =
            next_fact(&mut facts).await
        else {
            panic!("the planner is not asked for a task");
        };
        assert_eq!(
            tasks.served_at(&requested_task.from),
            Some((
                requested_task.backup.clone(),
                requested_task.task_id.clone()
            ))
        );
        for (delay, state) in updates {
            tokio::time::sleep(*delay).await;
            tasks.note_status(&v1::TaskStatus {
                task_id: v1::TaskId {
                    value: requested_task.task_id.0.clone(),
                },
                state: (*state).into(),
                data: Some(serde_json::to_vec(data).unwrap().into()),
                ..v1::TaskStatus::default()
            });
        }
        requested_task
    };
    let (result, requested_task) = tokio::join!(tasks.run(request), agent);
    let end = next_fact(&mut facts).await;
    assert!(
        matches!(&end, Fact::Event(Event::VerificationEnded(id)) if *id == requested_task.task_id),
        "{end:?}"
    );
    assert_eq!(tasks.served_at(&requested_task.from), None);
    result
}

#[tokio::test(start_paused = true)]
async fn the_status_of_the_task_decides_a_verification() {
    let intact = Verified::Restored(DataSeen {
        revision: 1,
        content: None,
    });
    let damaged = Verified::Damaged {
        why: "bad page".to_owned(),
    };
    let running = (MINUTE, TaskState::TaskRunning);
    let finished = (50 * MINUTE, TaskState::TaskFinished);
    assert_eq!(
        verify(&[running, finished], &intact).await,
        Ok(intact.clone())
    );
    assert_eq!(
        verify(&[(MINUTE, TaskState::TaskFinished)], &damaged).await,
        Ok(damaged)
    );

    let failed = verify(&[running, (MINUTE, TaskState::TaskFailed)], &intact).await;
    assert!(
        matches!(failed, Err(VerificationError::Failed(_))),
        "{failed:?}"
    );
    let endless = verify(&[running], &intact).await;
    assert!(
        matches!(endless, Err(VerificationError::TimedOut(_))),
        "{endless:?}"
    );
    let unplaced = verify(&[], &intact).await;
    assert!(
        matches!(unplaced, Err(VerificationError::NotStarted(_))),
        "{unplaced:?}"
    );
}

#[tokio::test]
async fn a_checked_source_keeps_the_path_at_which_it_was_staged() {
    let fixture = BackupFixture::new().await;
    let backup = fixture.back_up().await;
    let (sender, mut facts) = facts::channel();
    let sources = RestoreSources::new(
        Arc::clone(&fixture.backups),
        fixture.published.subscribe(),
        sender,
    );
    let source = Box::pin(sources.prepare("latest", true, false))
        .await
        .unwrap();
    let RestoreSource::Backup {
        id, path, bytes, ..
    } = &source
    else {
        panic!("{source:?}");
    };
    assert_eq!((id, *bytes), (&backup.id, backup.database_bytes));
    assert!(path.starts_with(ARTIFACT_PATH), "{path}");
    let began = next_fact(&mut facts).await;
    assert!(
        matches!(&began, Fact::Event(Event::RestoreCheckBegan(staged)) if *staged == source),
        "{began:?}"
    );
}

#[tokio::test]
async fn the_planner_gets_a_proof_of_a_saved_volume_until_a_listing_fails() {
    let fixture = BackupFixture::new().await;
    let id = fixture.back_up().await.id;
    let (mut model, pod) = (samples::healthy_model(), SlotName::of(0));
    let slot = model.state.edit_slots().get_mut(pod).unwrap();
    let placement = slot.edit_volume().take().unwrap().placement().clone();
    let mut volume =
        Volume::left_by(pod.pod(), placement, samples::NOW, "the pod was replaced");
    volume.edit_contents().copies.push(DataCopy {
        custody: Custody::Saved(VolumeBackup {
            id: id.clone(),
            is_database_only: false,
        }),
        ..DataCopy::expected(fixture.cluster_id().parse().unwrap(), Default::default())
    });
    model.state.edit_left_volumes().push(volume.clone());
    fixture.publish(|published| {
        published.state.edit_left_volumes().push(volume);
        published.volumes = volumes::rows(&model);
    });
    assert_eq!(
        view::cluster_view(&fixture.published.borrow()).volume_backups,
        [id.clone()].into()
    );

    let (sender, mut facts) = facts::channel();
    let reporter = ProofReporter {
        backups: Arc::clone(&fixture.backups),
        published: fixture.published.subscribe(),
        facts: sender,
    };
    tokio::spawn(reporter.run());
    let proof = next_fact(&mut facts).await;
    assert!(
        matches!(proof, Fact::Observation(_, Observation::BackupProof(_))),
        "{proof:?}"
    );
    // The reporter polls every second, but sends nothing while the proof is unchanged.
    timeout(Duration::from_millis(1500), facts.recv())
        .await
        .unwrap_err();

    std::fs::remove_dir_all(fixture.store_directory.path()).unwrap();
    fixture.backups.list_for_proof().await.unwrap_err();
    let Fact::Observation(_, Observation::VolumeBackups(checks)) =
        next_fact(&mut facts).await
    else {
        panic!("the failed listing is not reported");
    };
    assert!(
        matches!(checks[&id], BackupCheck::Unconfirmed(_)),
        "{checks:?}"
    );
}

#[test]
fn the_view_has_what_decides_whether_a_backup_can_be_restored() {
    let mut published = samples::published(&samples::healthy_model());
    let etcd = view::cluster_view(&published).etcd;
    assert!(
        !(etcd.has_certificates
            || etcd.requires_client_certificates
            || etcd.issues_jwts
            || etcd.may_have_authentication)
    );

    let target = &mut published.target;
    target.tls = TlsStage::On;
    target.tuning.client_cert_auth = true;
    target.tuning.quota_backend_bytes = 100 << 20;
    target
        .tuning
        .extra_flags
        .push("--auth-token=jwt,priv-key=key,sign-method=HS256".to_owned());
    target.program.checksums =
        [("etcd".to_owned(), "a".repeat(64).parse().unwrap())].into();
    target.program.version = EtcdVersion::parse("3.6.1");
    *published.state.edit_authentication() = true;
    let etcd = view::cluster_view(&published).etcd;
    assert!(
        etcd.has_certificates
            && etcd.requires_client_certificates
            && etcd.issues_jwts
            && etcd.may_have_authentication
    );
    assert_eq!(etcd.quota_bytes, 100 << 20);
    assert!(etcd.restore_obstacle.unwrap().contains("etcdutl"));

    published.target.program.version = EtcdVersion::parse("3.4.23");
    assert_eq!(view::cluster_view(&published).etcd.restore_obstacle, None);
}

#[test]
fn the_view_tells_a_lost_quorum_from_members_out_of_reach() {
    let mut published = samples::published(&samples::healthy_model());
    published.target.needs.mem.0 = 256;
    let members = view::cluster_view(&published).members;
    assert!(members.is_any_healthy && members.snapshot_obstacle.is_none());
    assert_eq!(
        (members.memory_bytes, members.file_bytes, members.used_bytes),
        (256 << 20, 20_480, 16_384)
    );

    published.status.health.healthy.clear();
    for (serving, expected) in [
        (Serving::NotServing("it has no leader".to_owned()), false),
        (Serving::Observed(ServingWitness::Executor), true),
    ] {
        for voter in published.status.health.serving.values_mut() {
            *voter = serving.clone();
        }
        let members = view::cluster_view(&published).members;
        assert_eq!(members.is_any_serving, expected, "{serving:?}");
        assert!(!members.is_any_healthy && members.snapshot_obstacle.is_some());
    }
}

#[test]
fn a_state_directory_in_a_sandbox_has_to_be_fetched_from_its_agent() {
    let sandbox = tempfile::tempdir().unwrap();
    let options = samples::options_in(sandbox.path());
    let marathon = Marathon::new(|name| match name {
        "MESOS_SANDBOX" => Some(sandbox.path().display().to_string()),
        "HOST" => Some("agent-1".to_owned()),
        _ => None,
    });
    assert_eq!(
        host::settings(&options, &marathon)
            .sandbox_machine
            .as_deref(),
        Some("agent-1")
    );
    assert_eq!(
        host::settings(&options, &Marathon::default()).sandbox_machine,
        None
    );
}
