//! Tells executors which jobs to do on their volumes, and takes in their reports.

use crate::model::state::MembersPhase;
use std::time::Duration;

use etcd_launch::SlotName;
use etcd_launch::volume_jobs::{VolumeReport, VolumeRequest};

use super::{saving, staging};
use crate::changes::lifecycle::rollback;
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::state::{Lifecycle, SwitchStep};
use crate::model::time::Timestamp;
use crate::turn::draft::Draft;

/// Executors report changes by themselves, so this only makes up for lost messages.
pub(crate) const ASK_AGAIN: Duration = Duration::from_secs(2);

/// Sends a request to each executor that has, or should have, a job.
pub(crate) fn ask(draft: &mut Draft<'_>) {
    // Staged data has to outlive the executor that built it.
    if draft.state.cluster().phase() == MembersPhase::Stopping {
        return;
    }
    for pod in draft.slot_names() {
        let request = VolumeRequest {
            stage: draft
                .state
                .cluster()
                .is_formed()
                .then(|| staging::job(draft, pod))
                .flatten(),
            export: draft
                .state
                .reservation_of(pod)
                .and_then(|volume| saving::job(&draft.state, volume)),
            released: saving::released(&draft.state, pod)
                .filter(|data| data.is_released)
                .map(|data| data.cluster_id)
                .collect(),
            releases: saving::released(&draft.state, pod)
                .flat_map(|data| data.releases.clone())
                .collect(),
        };
        let has_job = report(draft.model, pod)
            .is_some_and(|it| it.stage.is_some() || it.export.is_some());
        // Each request also brings a report of the free disk space.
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
            || saving::awaits_report(&draft.state, pod);
        let launch = draft
            .slot(pod)
            .running()
            .filter(|it| is_needed && (!it.paused || awaits_comparison(draft, pod)));
        let Some(launch) =
            launch.filter(|_| draft.model.task(pod).is_some() && draft.is_reachable(pod))
        else {
            continue;
        };
        let effect = Effect::AskVolume {
            pod,
            agent_id: launch.agent_id.clone(),
            executor_id: launch.executor_id.clone(),
            request: Box::new(request),
        };
        match draft
            .model
            .seen(pod)
            .volume_asked
            .filter(|asked| !is_outdated(draft, pod, *asked))
            .map(|at| at.plus(ASK_AGAIN))
        {
            Some(next) if next > draft.now() => draft.wake_at(next),
            _ => draft.effects.push(effect),
        }
    }
}

/// What a volume has set aside is evidence of which cluster has replaced which.
fn awaits_comparison(draft: &Draft<'_>, pod: SlotName) -> bool {
    draft.slot(pod).is_being_compared() && report(draft.model, pod).is_none()
}

/// Whether staging or an upload has begun since the last request, or the member has started and set former data aside.
fn is_outdated(draft: &Draft<'_>, pod: SlotName, asked: Timestamp) -> bool {
    let uploads = draft
        .state
        .replaced()
        .iter()
        .filter_map(|data| data.upload.as_ref());
    uploads
        .map(|upload| upload.since)
        .chain(draft.state.staging().map(|staging| staging.since))
        .chain(draft.model.seen(pod).answering_since())
        .any(|begun| asked < begun && begun <= draft.now())
}

pub(crate) fn note_report(model: &mut Model, report: VolumeReport) {
    let pod = model.state.slot_of_executor(report.pod, report.generation);
    let Some(pod) = pod.filter(|pod| model.runs(*pod)) else {
        return;
    };
    // The data in place there is in no report, so that volume stays unread.
    let is_compared = model.state.slots()[pod].is_being_compared();
    if let Some(kept) = report.kept.as_ref().filter(|_| !is_compared) {
        saving::note_kept(model, pod, kept);
    }
    let now = model.clock;
    model.see(pod, |seen| seen.volume = Some((now, report)));
    rollback::rank_sources(model);
}

/// The newest report of the pod's current executor.
#[must_use]
pub fn report(model: &Model, pod: SlotName) -> Option<&VolumeReport> {
    let (_, report) = model.seen(pod).volume.as_ref()?;
    model
        .state
        .is_current_executor(pod, report.generation)
        .then_some(report)
}

/// How long an executor that was first asked at `since` has not answered this scheduler.
pub(super) fn silence(draft: &Draft<'_>, pod: SlotName, since: Timestamp) -> Duration {
    let heard = draft.model.seen(pod).volume.as_ref().map(|(at, _)| *at);
    let connected = draft.model.session().map(|it| it.since);
    draft
        .now()
        .since(heard.max(connected).unwrap_or(since).max(since))
}
