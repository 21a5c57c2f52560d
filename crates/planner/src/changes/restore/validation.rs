//! Validates requests to restore a backup, and to reseed the cluster from the data of one member.

use std::time::Duration;

use etcd_launch::{Phase, SlotName};

use super::preview::{self, SafetyBackup};
use super::saving;
use crate::changes::lifecycle::{fencing, rebuild, reseed};
use crate::copies;
use crate::health::{assess, links, quorum, quorum_loss, serving};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::finding::Reason;
use crate::model::state::{Lifecycle, MembersPhase, Restore, Slot, SwitchStep};
use crate::quorum_guard::stopping;
use crate::reconcile::draft::Draft;

/// How long members usually need at most to start. After restoring a backup, they normally form a
/// cluster within seconds.
const MAX_START_TIME: Duration = Duration::from_secs(60);

/// After a launch, members have usually elected a leader within this time, if they can.
const MAX_ELECTION_TIME: Duration = Duration::from_secs(10);

/// Why a restore or reseed is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreRefusal {
    /// The cluster has never formed, so there is no cluster to replace.
    #[error("the cluster has not formed yet. Set backup.restore_from instead")]
    NotFormed,
    /// Another restore is in progress, and only one may run at a time.
    #[error("{0} is being restored. See `plan status restore`")]
    InProgress(String),
    /// A reseed is refused because the cluster still has a quorum.
    #[error("the cluster has a quorum. Replace the pods that are down")]
    HasQuorum,
    /// A reseed is refused because a majority of the members still runs. It may be the scheduler
    /// that is cut off from them.
    #[error(
        "most members still run, and may serve clients that the scheduler does not see. If they do \
         not, name them with --fenced"
    )]
    MajorityStillRunning,
    /// The named members may still serve clients, whose writes a restore would lose.
    #[error(
        "{0} may serve clients, and what they have written would be lost. Make the scheduler reach \
         these members, so that it can save their data first. If their hosts are permanently off, name \
         them with --fenced"
    )]
    MayServe(String),
    /// The named members were recently seen serving clients, whose writes a restore would lose.
    /// `--fenced` cannot override that observation.
    #[error(
        "{0} served clients a moment ago, and what they have written would be lost. Only a restore without \
         --without-saving-present-data keeps their data, and the scheduler must reach these members for it. If \
         you have just switched their hosts off, try again in 1 min"
    )]
    RecentlyServed(String),
    /// The pod is named both as the source of the reseed and in `--fenced`.
    #[error("{0} cannot be both fenced and the source of the data")]
    SourceFenced(SlotName),
    /// The source pod of the reseed does not run, so its data cannot be used.
    #[error("{0} does not run, so its newest data is not known. Bring it back first")]
    NotRunning(SlotName),
    /// The volume of the reseed's source pod has no data that a member could start from.
    #[error("the volume of {0} has no usable data. See `status`")]
    DataUnusable(SlotName),
    /// Another obstacle, which the text describes: for example, old members may still serve
    /// clients, or the restored members might fail to serve.
    #[error("{0}")]
    Blocked(String),
}

/// Checks whether a backup can be restored now. The hosts of the `fenced` pods are assumed never to
/// return, like hosts that an operator has declared gone.
///
/// # Errors
///
/// Returns why the restore is refused.
pub fn validate_backup_restore(
    model: &Model,
    fenced: &[SlotName],
) -> Result<(), RestoreRefusal> {
    let model = &assess(model);
    validate_request(model)?;
    validate_stop(model, fenced, CurrentDataHandling::Saved)
}

/// What happens to the data of the cluster that a restore or reseed stops.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CurrentDataHandling {
    /// The data is saved in a safety backup.
    Saved,
    /// The data may be lost, because the operator passed `--without-saving-present-data`.
    Expendable,
    /// The new cluster starts from one member's copy of the data.
    Reseeded,
    /// The restore was started by release 1.0.0, which has already saved the data and blocked the
    /// clients.
    AlreadySaved,
}

/// Checks whether the members may be stopped for a restore or reseed. This runs for the dry run,
/// for the request, and in each planner pass before the stop.
pub(crate) fn validate_stop(
    model: &Assessment<'_>,
    fenced: &[SlotName],
    data: CurrentDataHandling,
) -> Result<(), RestoreRefusal> {
    let is_formed = model.state.cluster().is_formed();
    let mut obstacle =
        why_unreachable(model, fenced).or_else(|| preview::options_obstacle(model));
    if is_formed && data == CurrentDataHandling::Saved {
        obstacle = obstacle
            .or_else(|| saving::all_fenced_refusal(&model.state, fenced))
            .or_else(|| saving::obstacle(model, fenced));
    }
    if let Some(why) = obstacle {
        return Err(RestoreRefusal::Blocked(why));
    }
    match data {
        _ if !is_formed => Ok(()),
        CurrentDataHandling::AlreadySaved => Ok(()),
        // The operator has accepted that a reseed loses the writes that only other members have.
        // But if a member serves, the cluster may have accepted more writes since, so refuse.
        CurrentDataHandling::Reseeded => match serving_member_names(model) {
            Some(_) => Err(RestoreRefusal::HasQuorum),
            None => Ok(()),
        },
        CurrentDataHandling::Saved
            if preview::predict_safety_backup(model, fenced)
                != SafetyBackup::Impossible =>
        {
            Ok(())
        }
        CurrentDataHandling::Saved | CurrentDataHandling::Expendable => {
            if let Some(members) = serving_member_names(model) {
                return Err(RestoreRefusal::RecentlyServed(members));
            }
            // Members whose volumes are being checked can be ignored here, because the restore
            // waits for their results before it stops any member.
            let ignored = [fenced, &voters_awaiting_volume_check(model)].concat();
            check_no_client_is_served(model, &ignored).map_err(RestoreRefusal::MayServe)
        }
    }
}

/// Checks whether a new restore may be requested, given the cluster's state and any restore in
/// progress.
fn validate_request(model: &Assessment<'_>) -> Result<(), RestoreRefusal> {
    let state = &model.state;
    let restore = state.restore().filter(|it| it.is_under_way());
    let is_formed = state.cluster().is_formed();
    if let Some(restore) = restore {
        let is_busy = restore.awaits_check() || !is_stuck(model);
        if is_busy && state.lifecycle() != Lifecycle::Joining {
            return Err(RestoreRefusal::InProgress(restore.what.clone()));
        }
    } else if !is_formed
        && !state.lifecycle().lacks_source()
        && !rebuild::awaits_backup(state, &model.target)
    {
        return Err(RestoreRefusal::NotFormed);
    }
    if is_formed && let Some(members) = serving_members_unreachable_by_scheduler(model) {
        return Err(RestoreRefusal::RecentlyServed(members));
    }
    Ok(())
}

/// Checks whether a backup can be restored without saving the current data. That is allowed only if
/// the scheduler has observed that no client is being served.
///
/// # Errors
///
/// Returns why the restore is refused, for example which members may still serve.
pub fn validate_restore_without_saving(
    model: &Model,
    fenced: &[SlotName],
) -> Result<(), RestoreRefusal> {
    let model = &assess(model);
    validate_request(model)?;
    validate_stop(model, fenced, CurrentDataHandling::Expendable)
}

fn serving_refusal(model: &Assessment<'_>, members: String) -> RestoreRefusal {
    serving_member_names(model).map_or(
        RestoreRefusal::MayServe(members),
        RestoreRefusal::RecentlyServed,
    )
}

/// Succeeds if no group of unfenced members can have a quorum. Otherwise the error lists the
/// members that may serve clients, with what is known about each.
pub(crate) fn check_no_client_is_served(
    model: &Assessment<'_>,
    fenced: &[SlotName],
) -> Result<(), String> {
    let describe_member = |pod: SlotName| match model.finding(pod) {
        finding if finding.is_unknown() => {
            format!("{pod} ({})", serving::describe(model, pod, finding))
        }
        _ => pod.to_string(),
    };
    let pods = quorum::possible_quorum(model, fenced);
    if pods.is_empty() {
        return Ok(());
    }
    Err(Vec::from_iter(pods.into_iter().map(describe_member)).join(", "))
}

/// Returns the comma-separated names of the voters that were seen serving clients, or `None` if
/// there are none.
pub(crate) fn serving_member_names(model: &Assessment<'_>) -> Option<String> {
    let voters = quorum::voters(&model.state).into_iter();
    let seen = voters.filter(|voter| model.is_seen_serving(*voter));
    let names: Vec<String> = seen.map(|voter| voter.to_string()).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Returns a voter that was just launched and would form a majority with the other running voters.
/// The lack of a quorum so far then proves nothing, because a leader may be elected at any moment.
pub(crate) fn voter_that_may_restore_quorum(
    draft: &Draft<'_>,
    restore: &Restore,
) -> Option<SlotName> {
    let (state, now) = (&draft.state, draft.now());
    // Launches that keep failing must not hold up a restore for ever.
    let is_late = now.since(restore.since) >= 3 * MAX_ELECTION_TIME;
    if !state.cluster().is_formed() || is_late {
        return None;
    }
    let mut voters = quorum::voters(state);
    voters.retain(|voter| state.slots()[*voter].votes());
    let majority = quorum::majority(voters.len());
    voters.retain(|voter| {
        !restore.fenced.contains(&draft.slot(*voter).id())
            && !stopping::runs_no_etcd(draft.model, state, *voter)
    });
    let is_new = |voter: &&SlotName| {
        let launch = state.slots()[**voter].running();
        launch.is_some_and(|it| now.since(it.issued) < MAX_ELECTION_TIME)
    };
    if voters.len() < majority {
        return None;
    }
    voters.iter().find(is_new).copied()
}

/// Returns the voters without usable data that were just launched to check their volumes again.
/// Their executors will soon report whether these members can serve.
pub(crate) fn voters_awaiting_volume_check(model: &Assessment<'_>) -> Vec<SlotName> {
    let mut voters = quorum::voters(&model.state);
    voters.retain(|voter| {
        let launch = model.running(*voter);
        model.state.volume_fault(*voter).is_some()
            && launch
                .is_some_and(|launch| model.clock.since(launch.issued) < MAX_START_TIME)
            && model.finding(*voter).is_unknown()
    });
    voters
}

/// Returns the names of the members that serve clients, if the scheduler itself is served by none
/// of them and so cannot save their data.
fn serving_members_unreachable_by_scheduler(model: &Assessment<'_>) -> Option<String> {
    let serves_scheduler = Reason::ServesScheduler;
    let mut voters = quorum::voters(&model.state).into_iter();
    let is_reached = voters.any(|voter| model.finding(voter).reason == serves_scheduler);
    if is_reached {
        return None;
    }
    serving_member_names(model)
}

/// Whether the new members fail to start with the restored data. An operator may then request a
/// restore from another source.
fn is_stuck(model: &Model) -> bool {
    let mut slots = model.state.slots().values();
    let has_failed = slots.any(|slot| slot.failures().in_a_row > 0);
    if model.state.cluster().phase() == MembersPhase::Forming
        && let Some(new) = model.state.cluster().incarnation()
    {
        let has_crashed = |pod| matches!(model.phase(pod), Some(Phase::Crashed { .. }));
        let is_late = model.clock.since(new.since) >= MAX_START_TIME;
        return is_late || has_failed || model.pods().any(has_crashed);
    }
    // Failures from before the old members stopped are unrelated to the restored data, so they do
    // not count.
    !model.state.cluster().is_formed() && has_failed
}

/// Checks whether the cluster can be reseeded from the data of the member in slot `source_pod`. The
/// hosts of the `fenced` pods are assumed never to return.
///
/// # Errors
///
/// Returns why the reseed is refused.
pub fn validate_reseed(
    model: &Model,
    source_pod: SlotName,
    fenced: &[SlotName],
) -> Result<(), RestoreRefusal> {
    let model = &assess(model);
    if !model.state.cluster().is_formed() {
        return match (model.state.lifecycle(), model.state.restore()) {
            (Lifecycle::AwaitingSource(SwitchStep::Stopped), _) => validate_source(model, source_pod, fenced),
            (Lifecycle::AwaitingSource(_), _) => Err(RestoreRefusal::Blocked(
                "members of the failed restore still run. Restore a backup, or wait until they have stopped".to_owned(),
            )),
            (_, Some(restore)) => Err(RestoreRefusal::InProgress(restore.what.clone())),
            (_, None) => Err(RestoreRefusal::NotFormed),
        };
    }
    let voters = quorum::voters(&model.state);
    // One serving member proves a quorum, because it has just answered a linearizable read.
    if model.has_quorum() {
        return Err(RestoreRefusal::HasQuorum);
    }
    if let Some(members) = serving_members_unreachable_by_scheduler(model) {
        return Err(RestoreRefusal::RecentlyServed(members));
    }
    let may_vote = |voter: &&SlotName| !fenced.contains(voter) && may_run(model, **voter);
    let running: Vec<&SlotName> = voters.iter().filter(may_vote).collect();
    let voter_count = quorum::voter_count(&model.state);
    if voter_count > 1 && running.len() >= quorum::majority(voter_count) {
        if !quorum_loss::are_scattered(&model.state, &running)
            && !quorum_loss::is_deadlocked(model)
            && !reseed::is_current_cluster_uncertain(model)
        {
            return Err(RestoreRefusal::MajorityStillRunning);
        }
        // A majority can run without forming a quorum, for example if all hosts have changed their
        // addresses. Allow the reseed then, but only if no client can be served.
        check_no_client_is_served(model, fenced)
            .map_err(|members| serving_refusal(model, members))?;
    }
    validate_request(model)?;
    validate_stop(model, fenced, CurrentDataHandling::Reseeded)?;
    validate_source(model, source_pod, fenced)
}

/// Checks that the pod has data from which the cluster can be reseeded.
fn validate_source(
    model: &Model,
    pod: SlotName,
    fenced: &[SlotName],
) -> Result<(), RestoreRefusal> {
    let slot = model.state.slots().get(pod);
    let votes = slot.is_some_and(|slot| slot.votes() && slot.runs());
    if fenced.contains(&pod) {
        return Err(RestoreRefusal::SourceFenced(pod));
    }
    if reseed::source(model, &copies::rank(model), pod).is_some() {
        return Ok(());
    }
    if links::is_data_deleted(model, pod) || model.state.volume_fault(pod).is_some() {
        return Err(RestoreRefusal::DataUnusable(pod));
    }
    match is_known_to_run(model, pod) && votes {
        true => Ok(()),
        false => Err(RestoreRefusal::NotRunning(pod)),
    }
}

/// Whether the pod's etcd runs, according to its executor's reports. Returns `None` if only the
/// Mesos task is known to run, which happens because Mesos does not repeat executors' reports to a
/// restarted scheduler.
fn has_started(model: &Model, pod: SlotName) -> Option<bool> {
    let Some(launch) = model.running(pod) else {
        return Some(false);
    };
    let is_gone = model.state.slots()[pod].reservation_flags().host_gone;
    if launch.paused || is_gone || model.is_unreachable(pod) {
        return Some(false);
    }
    let phase = model.phase(pod)?;
    let has_started = matches!(phase, Phase::EtcdStarted | Phase::Answering { .. });
    Some(has_started)
}

/// Whether a member may serve clients.
fn may_run(model: &Model, pod: SlotName) -> bool {
    model.state.volume_fault(pod).is_none() && has_started(model, pod).unwrap_or(true)
}

/// Whether the member is known to be up and to have its data, from a report of its executor or a
/// response of its etcd.
fn is_known_to_run(model: &Model, pod: SlotName) -> bool {
    let member_id = model.state.identity_of(pod).map(|it| it.member_id);
    let answers = || {
        let answer = model.readings(pod);
        answer.is_some_and(|answer| Some(answer.member_id()) == member_id)
    };
    let has_wal = || {
        let disk = model.seen(pod).disk_space_report;
        disk.is_some_and(|disk| disk.log_end.is_some())
    };
    has_started(model, pod).unwrap_or_else(|| answers() || has_wal())
}

/// Returns a refusal message if an unfenced member may still run on an unreachable agent, where
/// Mesos cannot stop it.
fn why_unreachable(model: &Model, fenced: &[SlotName]) -> Option<String> {
    let is_awaited = |slot: &&Slot| slot.runs() && !fencing::is_fenced(fenced, slot);
    let slots = model.state.slots().values().filter(is_awaited);
    let unreachable = slots.filter(|slot| model.is_unreachable(slot.name()));
    let names: Vec<String> = unreachable.map(|slot| slot.name().to_string()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "{} may still run on an agent that Mesos does not reach. Bring the agent back. If its host \
             is permanently off, name the pod with --fenced",
            names.join(", ")
        )
    })
}
