//! Chooses the copy of the replaced data that an executor uploads next, and follows that upload.

use crate::model::state::MembersPhase;
use std::time::Duration;

use etcd_launch::SlotName;
use etcd_launch::volume_jobs::{Export, JobState};

use super::{pod_with, waits_for_space};
use crate::changes::restore::jobs;
use crate::model::Model;
use crate::model::offer::ReservationId;
use crate::model::state::{DataCopy, LedgerInput, PersistedState, ReplacedData, Upload};
use crate::turn::draft::Draft;

/// Executors report within seconds of their launch. Later, the copies that are known have to do.
const REPORTS_WITHIN: Duration = Duration::from_secs(60);

/// An export would slow the start of the new members, unless they wait for the space.
pub(super) fn may_upload(draft: &Draft<'_>) -> bool {
    let state = &draft.state;
    match state.cluster().phase() {
        MembersPhase::Formed => {
            let age = state
                .cluster()
                .since()
                .map(|since| draft.now().since(since));
            state.staging().is_none()
                && (!state.is_restoring() || age >= Some(REPORTS_WITHIN))
        }
        MembersPhase::Forming => waits_for_space(state),
        MembersPhase::Absent | MembersPhase::Stopping => false,
    }
}

/// The pod whose executor can read this volume now.
fn reader(draft: &Draft<'_>, id: &ReservationId) -> Option<SlotName> {
    let pod = pod_with(&draft.state, id)?;
    let runs = draft.slot(pod).running().is_some_and(|it| !it.paused);
    (runs && draft.is_reachable(pod)).then_some(pod)
}

pub(super) fn begin_upload(draft: &mut Draft<'_>, data: &mut ReplacedData) {
    let now = draft.now();
    if let Some(at) = data.failures.retry_at.filter(|at| *at > now) {
        return draft.wake_at(at);
    }
    let born = draft.state.cluster().since();
    // A member that joins late reports a copy that nobody knew of, and the others are asked only then.
    let slots = draft.state.slots().values();
    let steady =
        slots.filter(|slot| slot.failures().in_a_row == 0 && slot.updating().is_none());
    let joined =
        steady.filter_map(|slot| slot.running().filter(|launch| !launch.follows_stop));
    let since = born
        .max(draft.model.session().map(|it| it.since))
        .max(joined.map(|launch| launch.issued).max())
        .unwrap_or(now);
    let is_early = now.since(since) < REPORTS_WITHIN;
    let is_readable = |copy: &DataCopy| reader(draft, &copy.reservation_id).is_some();
    if is_early
        && data
            .copies
            .iter()
            .any(|it| it.found.is_none() && is_readable(it))
    {
        return;
    }
    let mut sources = data.sources();
    // The first safety backup is the one that operators take for complete.
    sources.retain(|copy| {
        is_readable(copy) && (!data.releases.is_empty() || data.is_complete(copy))
    });
    if sources.iter().any(|it| !it.is_corrupt) {
        sources.retain(|it| !it.is_corrupt);
    }
    // The last attempt may have failed because of its copy.
    let turn = (data.failures.in_a_row as usize).checked_rem(sources.len());
    match turn.map(|turn| sources[turn].clone()) {
        Some(source) => {
            let upload = Upload {
                from: source.reservation_id.clone(),
                secret: draft.names.next(),
                since: now,
                copy: data.kept(&source),
            };
            draft
                .state
                .step_entry(data, LedgerInput::UploadBegan(&upload));
        }
        None if is_early => {}
        None if set_former_volumes_apart(draft, data) => {
            draft.wake_in(Duration::from_secs(1))
        }
        None => draft.state.step_entry(data, LedgerInput::NoSource(now)),
    }
}

/// No executor reads a volume that its pod has left. Such volumes are retained for the operator, so that
/// what the others have can be saved. Returns whether there was one.
pub(super) fn set_former_volumes_apart(
    draft: &mut Draft<'_>,
    data: &mut ReplacedData,
) -> bool {
    let uncovered = data.uncovered().map(|copy| copy.reservation_id.clone());
    let former: Vec<ReservationId> = uncovered
        .filter(|id| pod_with(&draft.state, id).is_none())
        .collect();
    for volume in &former {
        draft.state.step_entry(data, LedgerInput::Unread(volume));
    }
    !former.is_empty()
}

pub(super) fn follow_upload(draft: &mut Draft<'_>, data: &mut ReplacedData) {
    let Some(upload) = &data.upload else {
        return;
    };
    // Its URL was for an earlier scheduler.
    if draft
        .model
        .session()
        .is_some_and(|it| it.since > upload.since)
    {
        return draft.state.step_entry(data, LedgerInput::UploadCancelled);
    }
    let why = match reader(draft, &upload.from) {
        None => "the task that uploaded it has ended or is unreachable".to_owned(),
        Some(pod) => match state(draft.model, upload) {
            Some(JobState::Failed(why) | JobState::NoCapacity(why)) => {
                format!("{pod}: {why}")
            }
            _ if jobs::silence(draft, pod, upload.since) >= REPORTS_WITHIN => {
                format!("the executor of {pod} does not answer")
            }
            _ => return,
        },
    };
    let secret = &upload.secret.clone();
    let (why, at) = (&why, draft.now());
    draft
        .state
        .step_entry(data, LedgerInput::NotSaved { secret, why, at });
}

pub(super) fn state<'m>(model: &'m Model, upload: &Upload) -> Option<&'m JobState> {
    let report = jobs::report(model, pod_with(&model.state, &upload.from)?)?;
    let job = report.export.as_ref()?;
    (job.id == upload.since.0.to_string()).then_some(&job.state)
}

/// The upload that the executor on this volume has to do. The scheduler completes its URL.
pub(crate) fn job(state: &PersistedState, id: &ReservationId) -> Option<Export> {
    state.replaced().iter().find_map(|data| {
        let upload = data.upload.as_ref().filter(|it| it.from == *id)?;
        Some(Export {
            id: upload.since.0.to_string(),
            url: upload.secret.clone(),
            owner: upload.copy?.owner,
            copy: upload.copy,
        })
    })
}
