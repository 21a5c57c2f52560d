//! Sends executors the jobs to run on their volumes, such as staging a restore or uploading a copy,
//! and records their reports.

use std::time::Duration;

use etcd_launch::SlotName;
use etcd_launch::volume_jobs::{Release, VolumeReport, VolumeRequest};

use super::{saving, staging};
use crate::changes::lifecycle::rollback;
use crate::changes::volumes::export;
use crate::health::quorum;
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::state::{Lifecycle, MembersPhase, Restore, SwitchStep};
use crate::model::time::Timestamp;
use crate::placement::release_guard::{self, Backups, ReleasePermit, Subject, Voters};
use crate::placement::spare_copy;
use crate::reconcile::draft::Draft;

/// How often a job request to an executor is repeated. Executors report changes unprompted, so the
/// repetition only makes up for lost messages.
pub(crate) const JOB_REQUEST_INTERVAL: Duration = Duration::from_secs(2);

/// Sends a request to each executor that has, or should have, a job.
pub(crate) fn send_job_requests(draft: &mut Draft<'_>) {
    // Send no request while the members stop for a restore. A request without the staging job would
    // discard the staged data, which has to outlive the executor that built it.
    if draft.state.cluster().phase() == MembersPhase::Stopping {
        return;
    }
    for pod in draft.slot_names() {
        let releases = permitted_releases(draft, pod);
        // Until the new cluster has formed, a rollback may still need a copy whose deletion is
        // permitted, so the executor is not asked to free that space yet.
        let needs_space = !releases.is_empty()
            && draft.state.cluster().is_formed()
            && spare_copy::needs_space(draft.model, pod);
        let stage = if draft.state.cluster().is_formed() {
            staging::job(draft, pod)
        } else {
            None
        };
        let request = VolumeRequest {
            stage,
            export: draft
                .state
                .reservation_of(pod)
                .and_then(|volume| export::job(&draft.state, volume)),
            released: Vec::new(),
            releases,
            needs_space,
        };
        let has_job = latest_report(draft.model, pod)
            .is_some_and(|it| it.stage.is_some() || it.export.is_some());
        // Before a restore stops the members, send a request even without a job, because each reply
        // also reports the free disk space.
        let is_before_stop = matches!(
            draft.state.lifecycle(),
            Lifecycle::Staging
                | Lifecycle::CheckingSource(_)
                | Lifecycle::Switching(SwitchStep::Outdated)
                | Lifecycle::RollingBack(SwitchStep::Outdated)
        );
        let is_needed = has_job
            || is_before_stop
            || request != VolumeRequest::default()
            || draft
                .state
                .volume_of(pod)
                .is_some_and(|volume| saving::awaits_report(&draft.state, volume));
        let Some(launch) = draft.slot(pod).running() else {
            continue;
        };
        if !is_needed || launch.paused {
            continue;
        }
        if draft.model.task(pod).is_none() || !draft.is_reachable(pod) {
            continue;
        }
        let effect = Effect::AskVolume {
            pod,
            agent_id: launch.agent_id.clone(),
            executor_id: launch.executor_id.clone(),
            request: Box::new(request),
        };
        match draft
            .model
            .seen(pod)
            .jobs_requested_at
            .filter(|asked| !is_request_outdated(draft, pod, *asked))
            .map(|at| at.plus(JOB_REQUEST_INTERVAL))
        {
            Some(next) if next > draft.now() => draft.wake_at(next),
            _ => draft.effects.push(effect),
        }
    }
}

/// Returns the set-aside copies of data that the slot's executor is permitted to delete now.
fn permitted_releases(draft: &Draft<'_>, pod: SlotName) -> Vec<Release> {
    let Some(volume) = draft.state.volume_of(pod) else {
        return Vec::new();
    };
    // A rollback needs the old cluster's copies until the rolled-back cluster has formed, even if
    // their backup is confirmed in the backup store meanwhile.
    let is_rolling_back = matches!(draft.state.lifecycle(), Lifecycle::RollingBack(_));
    let source = draft.state.restore().and_then(Restore::member);
    let permits = volume.contents().copies.iter().filter_map(|copy| {
        let is_of_source =
            source.is_some_and(|source| source.identity.cluster_id == copy.cluster_id);
        if is_rolling_back && is_of_source {
            return None;
        }
        let voters = Voters::of(&draft.state, quorum::is_confirmed(draft.model));
        let backups = Backups::from_model(draft.model, draft.now());
        release_guard::permit(Subject::Copy(volume, copy), &backups, &voters).ok()
    });
    permits.filter_map(ReleasePermit::into_release).collect()
}

/// Whether the last request to the executor, sent at `sent_at`, is out of date: since then, staging
/// or an upload has begun, or the member has started and set the former data aside.
fn is_request_outdated(draft: &Draft<'_>, pod: SlotName, sent_at: Timestamp) -> bool {
    let upload = draft.state.export().map(|export| export.upload.since);
    upload
        .into_iter()
        .chain(draft.state.staging().map(|staging| staging.since))
        .chain(draft.model.seen(pod).answering_since())
        .any(|begun| sent_at < begun && begun <= draft.now())
}

pub(crate) fn record_report(model: &mut Model, report: VolumeReport) {
    let pod = model.state.slot_of_executor(report.pod, report.generation);
    let Some(pod) = pod.filter(|pod| model.runs(*pod)) else {
        return;
    };
    // Ignore the reported copies if the member is being stopped or its volume is being compared for
    // an adoption. The member's own data is not set aside yet, and reports never list the live data
    // directory, so the list would be incomplete.
    let has_data_in_place = model.state.cluster().phase() == MembersPhase::Stopping
        || model.state.slots()[pod].is_being_compared();
    if !has_data_in_place
        && let Some(kept) = report.kept.as_ref()
        && let Some(volume) = model.state.reservation_of(pod).cloned()
    {
        model
            .state
            .record_set_aside(&volume, kept, model.target.members.into());
    }
    let now = model.clock;
    model.update_seen(pod, |seen| seen.volume_report = Some((now, report)));
    rollback::rank_sources(model);
}

/// Returns the latest volume report from the pod's current executor.
#[must_use]
pub fn latest_report(model: &Model, pod: SlotName) -> Option<&VolumeReport> {
    let (_, report) = model.seen(pod).volume_report.as_ref()?;
    model
        .state
        .is_current_executor(pod, report.generation)
        .then_some(report)
}

/// Returns how long the pod's executor has been silent, counted from the latest of its last report,
/// the first request at `since`, and this scheduler's subscription to Mesos.
pub(crate) fn silence_duration(
    draft: &Draft<'_>,
    pod: SlotName,
    since: Timestamp,
) -> Duration {
    let last_report_at = draft
        .model
        .seen(pod)
        .volume_report
        .as_ref()
        .map(|(at, _)| *at);
    let connected_at = draft.model.session().map(|it| it.since);
    draft
        .now()
        .since(last_report_at.max(connected_at).unwrap_or(since).max(since))
}
