//! Stages a restore: builds the new data directories from the backup while the old members still
//! serve.
//!
//! Staging only shortens the outage. An initial member that finds no directory with its own IDs
//! downloads and restores the backup when it starts.
//!
//! Staging begins while the scheduler is still checking the backup, and starts over if the check
//! selects another backup.

use std::time::Duration;

use etcd_launch::volume_jobs::{JobState, Stage, max_staged_bytes};
use etcd_launch::{Identity, SlotName};

use super::{disk_space, jobs};
use crate::changes::lifecycle::bootstrap;
use crate::health::alarms::megabytes;
use crate::health::{assess, quorum_loss};
use crate::model::Model;
use crate::model::state::{
    PersistedState, Restore, RestoreSource, RestoreStage, Staging,
};
use crate::quorum_guard::stopping;
use crate::reconcile::draft::Draft;
use crate::waiting::StagingProgress;

/// Staging fails if an executor is silent for this long. An executor normally responds within
/// seconds, however long its job takes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// Whether the members may stop for a restore.
pub(crate) enum StopVerdict {
    Wait,
    /// The members may stop now, because the restored data is staged or staging is not possible.
    MayStop,
    Fail(String),
}

/// Returns the size in bytes of the largest backup that can be staged now.
///
/// # Errors
///
/// Returns why no backup can be staged.
pub fn max_backup_bytes(model: &Model) -> Result<u64, String> {
    let model = &assess(model);
    let (state, target) = (&model.state, &model.target);
    if let Some(pod) = state
        .slots()
        .names()
        .find(|pod| pod.is_leaving() || !target.wants(*pod))
    {
        return Err(format!("{pod} is leaving the cluster"));
    }
    let mut largest = u64::MAX;
    for pod in (0..target.members).map(SlotName::of) {
        let runs =
            state.cluster().is_formed() && !stopping::runs_no_etcd(model, state, pod);
        let slot = state
            .slots()
            .get(pod)
            .filter(|it| runs && it.votes() && !it.is_stop_requested());
        let Some((slot, placement)) = slot.and_then(|it| Some((it, it.placement()?)))
        else {
            return Err(format!("{pod} is not running"));
        };
        if slot.reservation_flags().host_gone || quorum_loss::is_host_away(model, pod) {
            return Err(format!("the host of {pod} is unreachable"));
        }
        if model.status(pod).is_fault() {
            return Err(format!("{pod} does not serve"));
        }
        // A member with outdated options cannot stage: its executor and its etcdutl would build the
        // data directory for options other than those that the restored member gets.
        let is_current =
            slot.last_launch_config() == Some(&target.launch_config(target.tls));
        if !is_current || slot.has_moved() || state.runs_adopted_task(slot) {
            return Err(format!("{pod} does not run with the current options"));
        }
        let disk = disk_space::available_space(model, pod);
        let database = model.readings(pod).map(|readings| readings.db_size_bytes());
        let used = database
            .max(disk.map(|it| it.data_bytes))
            .unwrap_or_default();
        let free = (placement.volume_size().0 << 20).saturating_sub(used);
        largest = largest.min(max_staged_bytes(
            disk.map_or(free, |it| it.free_bytes.min(free)),
            disk_space::max_in_place_restore_bytes(target),
        ));
    }
    Ok(largest)
}

/// Sets the backup that a restore expects to use while its check is still running. If that differs
/// from the previous candidate, anything staged so far is dropped.
pub(crate) fn set_candidate(model: &mut Model, source: &RestoreSource) {
    let restore = model.state.restore();
    let Some(restore) = restore.filter(|restore| restore.awaits_check()) else {
        return;
    };
    let candidate = Some((restore.number, source.clone()));
    if model.inventory.restore_candidate != candidate {
        model.inventory.restore_candidate = candidate;
        model.state.end_staging();
    }
}

/// Returns the current restore as it will be if the backup check in progress passes. Returns `None`
/// unless its source is a backup.
fn expected_restore(model: &Model, state: &PersistedState) -> Option<Restore> {
    let mut restore = state.restore().cloned()?;
    if restore.awaits_check() {
        let (_, source) = model
            .inventory
            .restore_candidate
            .clone()
            .filter(|(number, _)| *number == restore.number)?;
        restore.stage = RestoreStage::Restoring(source);
    }
    matches!(restore.source(), Some(RestoreSource::Backup { .. })).then_some(restore)
}

/// Forgets the staged cluster of a restore that has ended or was rolled back.
pub(crate) fn forget_unneeded(draft: &mut Draft<'_>) {
    if let Some(staging) = draft.state.staging()
        && expected_restore(draft.model, &draft.state)
            .is_none_or(|restore| restore.number != staging.restore)
    {
        draft.state.end_staging();
    }
}

/// Starts staging the backup, unless staging has already started or some member cannot stage it.
pub(crate) fn begin(draft: &mut Draft<'_>) {
    if draft.state.staging().is_none()
        && let Some(restore) = expected_restore(draft.model, &draft.state)
        && let Some(RestoreSource::Backup { bytes, .. }) = restore.source()
        && max_backup_bytes(draft.model).is_ok_and(|largest| *bytes <= largest)
        && !disk_space::awaits_deletion(draft)
    {
        let pods: Vec<SlotName> = draft.wanted_pods().collect();
        let staging = Staging {
            restore: restore.number,
            since: draft.now(),
            initial_members: bootstrap::as_initial_members(draft, &pods),
            first_raft_index: bootstrap::first_raft_index(draft),
            token: bootstrap::new_token(draft),
        };
        draft.state.begin_staging(staging);
    }
}

/// Starts or monitors the staging of a backup that has passed its check, and returns whether the
/// members may stop.
pub(crate) fn advance_staging(draft: &mut Draft<'_>, fenced: &[SlotName]) -> StopVerdict {
    let Some(staging) = draft.state.staging() else {
        begin(draft);
        return if draft.state.staging().is_some() {
            StopVerdict::Wait
        } else {
            StopVerdict::MayStop
        };
    };
    let mut verdict = StopVerdict::MayStop;
    for pod in staging_pods(staging).filter(|pod| !fenced.contains(pod)) {
        let launch = draft.state.slots().get(pod).and_then(|it| it.running());
        if launch.is_none_or(|it| it.issued > staging.since) {
            return StopVerdict::Fail(format!("the task of {pod} ended during staging"));
        }
        match job_state(draft.model, staging, pod) {
            Some(JobState::Done) => {}
            Some(JobState::Failed(why)) => {
                return StopVerdict::Fail(format!("{pod}: {why}"));
            }
            Some(JobState::NoCapacity(_)) => {}
            _ if jobs::silence_duration(draft, pod, staging.since)
                >= RESPONSE_TIMEOUT =>
            {
                let seconds = RESPONSE_TIMEOUT.as_secs();
                return StopVerdict::Fail(format!(
                    "the executor of {pod} has not answered for {seconds} s"
                ));
            }
            _ => verdict = StopVerdict::Wait,
        }
    }
    verdict
}

pub(super) fn is_staged(draft: &Draft<'_>, pod: SlotName) -> bool {
    let staging = draft.state.staging();
    staging.and_then(|staging| job_state(draft.model, staging, pod))
        == Some(&JobState::Done)
}

fn staging_pods(staging: &Staging) -> impl Iterator<Item = SlotName> + use<> {
    (0..).map(SlotName::of).take(staging.initial_members.len())
}

/// Returns the job ID of the current staging attempt. The ID changes when the scheduler restarts,
/// because a restarted scheduler serves the snapshot with a different key.
fn attempt_id(model: &Model, staging: &Staging) -> Option<String> {
    Some(format!("{}-{}", staging.token, model.session()?.since.0))
}

fn job_state<'m>(
    model: &'m Model,
    staging: &Staging,
    pod: SlotName,
) -> Option<&'m JobState> {
    let job = jobs::latest_report(model, pod)?.stage.as_ref()?;
    (Some(&job.id) == attempt_id(model, staging).as_ref()).then_some(&job.state)
}

/// Returns the staging job for the pod's executor, or `None` if the pod has nothing to stage.
pub(super) fn job(draft: &Draft<'_>, pod: SlotName) -> Option<Stage> {
    let staging = draft.state.staging()?;
    let restore = expected_restore(draft.model, &draft.state)?;
    let RestoreSource::Backup { path, bytes, .. } = restore.source()? else {
        return None;
    };
    let position = staging_pods(staging).position(|it| it == pod)?;
    let (cluster_id, members) =
        (draft.turn.identify_initial_members)(&staging.token, &staging.initial_members)
            .ok()?;
    Some(Stage {
        id: attempt_id(draft.model, staging)?,
        url: path.clone(),
        bytes: *bytes,
        identity: Identity {
            token: staging.token.clone(),
            cluster_id,
            member_id: *members.get(position)?,
        },
        peers: staging.initial_members.clone(),
        new_revisions: restore.new_revisions(),
        first_raft_index: staging.first_raft_index,
    })
}

/// Returns each pod's staging progress, for display to operators.
pub(super) fn progress(model: &Model) -> Option<StagingProgress> {
    let staging = model.state.staging()?;
    let restore = expected_restore(model, &model.state)?;
    let RestoreSource::Backup { bytes, .. } = restore.source()? else {
        return None;
    };
    let jobs =
        staging_pods(staging).map(|pod| (pod, job_state(model, staging, pod).cloned()));
    Some(StagingProgress {
        megabytes: megabytes(*bytes),
        jobs: jobs.collect(),
    })
}
