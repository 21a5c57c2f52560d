//! Brings a running service back to the data of a backup.
//!
//! 1. The scheduler checks the backup while the executors stage it ([`staging`]). If either fails,
//!    nothing has changed.
//! 2. All members stop, and the cluster is born again ([`super::lifecycle::bootstrap`]): all members
//!    begin with the backup.
//! 3. The old data is kept on the volumes until it is in a backup ([`saving`]).
//!
//! After a loss of the quorum, the cluster can begin with the data of a member that is left. The
//! others then join it.
//!
//! A member on an agent that Mesos does not reach could still serve clients, so it has to be fenced
//! ([`fencing`]). Until the new cluster has formed, there is a [`rollback`].

pub mod disk_space;
pub(crate) mod jobs;
mod judging;
pub mod notices;
pub mod preview;
pub(crate) mod saving;
pub(crate) mod sources;
pub mod staging;

use crate::health::{alarms, quorum, quorum_loss};
use crate::model::assessment::Assessment;
use crate::model::record::{
    Cluster, Failures, Initiator, Record, Restore, RestorePhase, RestoreSource,
    RestoreStage, Seat, VolumeFault,
};
use judging::{
    CurrentData, awaiting_volume_check, may_bring_quorum_back, nobody_is_served,
    validate_stop, who_serves,
};
pub use judging::{RestoreRefusal, judge, judge_member, judge_unsaved};
use staging::Verdict;

use std::cmp::Reverse;
use std::time::Duration;

use etcd_config::DeployStrategy;
use etcd_launch::PodIndex;

use super::lifecycle::{fencing, rollback};
use crate::members::recipe;
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::plan_command::{PlanCommand, PlanRefusal, PlanVerb};
use crate::model::target::Target;
use crate::model::time::Timestamp;
use crate::procedure::Procedure;
use crate::turn::draft::Draft;
use crate::words::WaitingReason;

pub(crate) struct Plan;

impl Procedure for Plan {
    fn is_idle(&self, record: &Record) -> bool {
        record.restore.is_none()
    }

    fn is_left(
        &self,
        model: &Assessment<'_>,
        record: &Record,
        index: PodIndex,
    ) -> Option<bool> {
        let saves = saving::first_attempt(model).is_some_and(|(pod, _)| pod == index);
        Some(saves || lacks_data(model, record, index))
    }

    fn judge(
        &self,
        model: &Model,
        told: &PlanCommand,
    ) -> Option<Result<(), PlanRefusal>> {
        Some(match told.verb {
            PlanVerb::Stop if rollback::begin(&mut model.record.clone(), "") => Ok(()),
            PlanVerb::Start | PlanVerb::Restart => Err(PlanRefusal::NeedsBackup),
            _ => Err(PlanRefusal::NothingToDo),
        })
    }

    fn carry_out(&self, model: &mut Model, told: &PlanCommand) -> bool {
        rollback::begin(
            &mut model.record,
            &format!("{} stopped the restore", told.by),
        );
        true
    }

    fn strategy(&self, _: &Target) -> DeployStrategy {
        DeployStrategy::Parallel
    }

    fn preparing(&self, model: &Model) -> Option<WaitingReason> {
        let restore = model.record.restore.as_ref()?;
        let stages = model.record.cluster.is_formed();
        let doing = match staging::progress(model).filter(|_| stages) {
            Some(progress) if restore.stage == RestoreStage::Preparing => {
                format!("checking backup {}, and {progress}", restore.what)
            }
            Some(progress) => progress,
            None if restore.stage == RestoreStage::Preparing => {
                format!("checking backup {}", restore.what)
            }
            None if stages
                && model.record.restore_phase() == Some(RestorePhase::Staging) =>
            {
                match restore.source()? {
                    RestoreSource::Member { .. } => format!("checking {}", restore.what),
                    RestoreSource::Backup { .. } => {
                        "checking the members and their free disk space".to_owned()
                    }
                }
            }
            None => return saving::first_attempt(model).map(|(_, reason)| reason),
        };
        Some(waits!(PreparingRestore, "{doing}. Nothing has stopped yet"))
    }

    fn errors(&self, model: &Model) -> Vec<String> {
        let restore = model.record.restore.iter();
        let failed = restore.filter_map(|restore| match &restore.stage {
            RestoreStage::Failed { why } => Some(not_restored(&restore.what, why)),
            _ => restore.refused.clone(),
        });
        failed.collect()
    }
}

/// Notes which backup an operator asks for.
pub(crate) fn ask(record: &mut Record, backup: String, by: String, now: Timestamp) {
    begin(record, backup, by, now, RestoreStage::Preparing);
}

/// Notes with whose data an operator wants to begin anew.
pub(crate) fn ask_member(
    record: &mut Record,
    pod: PodIndex,
    fenced: Vec<PodIndex>,
    by: String,
    now: Timestamp,
) {
    if let Some(identity) = record.ids_of(pod) {
        if pod.is_leaving() {
            super::replacement::cancel(record, pod.successor());
        }
        let stage = RestoreStage::Restoring {
            replaces: Some(identity.cluster_id),
            from: RestoreSource::Member { pod, identity },
        };
        begin(record, format!("the data of {pod}"), by, now, stage);
        if let Some(restore) = &mut record.restore {
            restore.fenced = fenced;
        }
    }
}

fn begin(
    record: &mut Record,
    what: String,
    by: String,
    since: Timestamp,
    stage: RestoreStage,
) {
    record.restores += 1;
    let is_formed = record.cluster.is_formed();
    let last = record.restore.take().filter(|_| !is_formed);
    let before = last.iter().flat_map(|last| last.before.clone()).collect();
    let is_saved = last.as_ref().is_some_and(|last| last.is_saved);
    let otherwise = last.filter(|last| last.source().is_some()).map(Box::new);
    record.restore = Some(Restore {
        what,
        by,
        number: record.restores,
        deletes_old: false,
        without_saving: false,
        is_saved,
        fenced: Vec::new(),
        refused: None,
        since,
        stage,
        before,
        otherwise,
        unchecked: None,
        saved_newer_data_at: None,
    });
}

/// Takes in that a backup was checked, or why it cannot be used. A result for another restore
/// does not count.
pub(crate) fn note_prepared(
    record: &mut Record,
    since: Timestamp,
    result: Result<RestoreSource, String>,
) {
    let replaces = record.cluster.incarnation().map(|it| it.cluster_id);
    let Some(restore) = record.restore.as_mut().filter(|it| it.since == since) else {
        return;
    };
    if restore.stage != RestoreStage::Preparing {
        return;
    }
    restore.stage = match result {
        Ok(from) => {
            if let RestoreSource::Backup { id, .. } = &from {
                restore.what = format!("backup {id}");
            }
            RestoreStage::Restoring { replaces, from }
        }
        Err(why) if restore.otherwise.is_some() => {
            let refused = Some(not_restored(&restore.what, &why));
            let earlier = restore.otherwise.take();
            record.restore = earlier.map(|earlier| Restore {
                refused,
                ..*earlier
            });
            return;
        }
        Err(why) => RestoreStage::Failed { why },
    };
    restore.otherwise = None;
}

/// Lets the cluster begin anew with the newest data that is left, where operators allow it. Most
/// members must have lost their data for good, and the one that is left must have answered all that
/// time.
fn reseed_if_allowed(draft: &mut Draft<'_>) {
    let (model, now) = (draft.model, draft.now());
    let Some(after) = model.target.reseed_after_ms.map(Duration::from_millis) else {
        return;
    };
    let is_over =
        |since: Option<Timestamp>| since.is_some_and(|it| now >= it.plus(after));
    // Others may come back with newer data.
    let has_data = |seat: &&Seat| {
        seat.votes()
            && !seat.notes().host_gone
            && draft.record.volume_fault(seat.name()) != Some(VolumeFault::Missing)
    };
    let with_data = draft.record.seats.values().filter(has_data).count();
    let voters = quorum::voters(&draft.record).len();
    let can_return = with_data >= quorum::majority(voters);
    if can_return || !is_over(model.observed.without_quorum_since) {
        return;
    }
    let seats = draft.record.seats.names();
    // An etcd that was started without a quorum never answers. Its log tells that it stands still.
    let stands_since = |index: &PodIndex| {
        let answering = model.seen(*index).answering_since;
        let log = || {
            model
                .seen(*index)
                .disk_room
                .filter(|it| it.log_end.is_some())
        };
        answering.or_else(|| log().map(|it| it.log_since))
    };
    let left = seats
        .filter(|index| is_over(stands_since(index)))
        .filter(|index| judge_member(model, *index, &[]).is_ok());
    let left: Vec<PodIndex> = left.collect();
    let end = |index: &PodIndex| {
        let end = model.seen(*index).disk_room?.log_end?;
        Some((end.term, end.index))
    };
    let knows_all = left.iter().all(|index| end(index).is_some());
    let newest = left.into_iter().min_by_key(|index| {
        let answer = quorum::fresh_answer(model, *index);
        let end = end(index).filter(|_| knows_all);
        Reverse((end, answer.map(|answer| answer.raft_index)))
    });
    let by = Initiator::ReseedPolicy.as_str().to_owned();
    // A restore that has failed needs an operator.
    let restore = draft.record.restore.as_ref();
    let initiator = restore.and_then(|restore| Initiator::parse(&restore.by));
    let has_failed =
        draft.record.awaits_source() && initiator == Some(Initiator::ReseedPolicy);
    match newest.and_then(|pod| sources::newer(model, pod).ok()) {
        Some(sources::Source::Member(pod)) => {
            ask_member(&mut draft.record, pod, Vec::new(), by, now)
        }
        Some(sources::Source::Backup(id))
            if !has_failed && judge_unsaved(model, &[]).is_ok() =>
        {
            ask(&mut draft.record, id.to_owned(), by, now);
            if let Some(restore) = &mut draft.record.restore {
                restore.without_saving = true;
            }
        }
        _ => {}
    }
}

/// The next step of a restore.
pub(crate) fn go_on(draft: &mut Draft<'_>) {
    reseed_if_allowed(draft);
    explain_total_loss(draft);
    staging::forget_unneeded(draft);
    saving::record_reseed(&mut draft.record);
    advance(draft);
    fencing::leave_absent_hosts(draft);
    rollback::keep_source_usable(draft);
    staging::forget_unneeded(draft);
    saving::go_on(draft);
    jobs::ask(draft);
}

fn advance(draft: &mut Draft<'_>) {
    let Some(restore) = draft.record.restore.clone() else {
        return;
    };
    match draft.record.restore_phase() {
        Some(RestorePhase::Checking) => check_backup(draft, restore),
        Some(RestorePhase::Staging) => stop_members(draft, restore),

        Some(RestorePhase::Bootstrapping) => {
            if let Some(why) = why_hopeless(draft, &restore) {
                take_back(draft, why);
            }
        }
        Some(RestorePhase::Joining) if is_complete(draft.model, &draft.record) => {
            draft.record.restore = Some(Restore {
                stage: RestoreStage::Complete,
                ..restore
            });
        }
        Some(
            RestorePhase::Stopping
            | RestorePhase::Stopped
            | RestorePhase::Joining
            | RestorePhase::Complete
            | RestorePhase::Failed,
        )
        | None => {}
    }
}

fn check_backup(draft: &mut Draft<'_>, restore: Restore) {
    if !restore.without_saving {
        staging::begin(draft);
    }
    if draft
        .model
        .is_in_flight(|effect| matches!(effect, Effect::PrepareRestore { .. }))
    {
        return;
    }
    let is_formed = draft.record.cluster.is_formed();
    draft.effects.push(Effect::PrepareRestore {
        backup: restore.what.clone(),
        must_save: restore.deletes_old,
        // A cluster that has not formed has acknowledged nothing.
        without_saving: restore.without_saving || !is_formed,
        since: restore.since,
    });
    // A check beforehand protects a cluster that could go on. This one has no data left.
    let is_lost = is_formed
        && preview::safety_backup(draft.model, &restore.fenced)
            == preview::SafetyBackup::Impossible;
    draft.record.restore = Some(Restore {
        unchecked: is_lost.then(|| restore.what.clone()),
        ..restore
    });
}

/// No host has to be brought back if no member has data there.
fn explain_total_loss(draft: &mut Draft<'_>) {
    if let Some(outage) = quorum_loss::total_loss(draft.model, sources::remedies) {
        draft.service_waiting = Some(outage.reason());
    }
}

/// What operators read in the plan.
pub(crate) fn not_restored(what: &str, why: &str) -> String {
    format!("{what} was not restored: {why}")
}

/// Why a majority cannot begin with a backup. Members that have begun may have served clients.
fn why_hopeless(draft: &Draft<'_>, restore: &Restore) -> Option<String> {
    if !matches!(restore.source(), Some(RestoreSource::Backup { .. })) {
        return None;
    }
    let seats = draft.record.seats.iter();
    let founders =
        seats.filter_map(|(index, seat)| Some((index, seat.membership.enrolled()?)));
    let (started, others): (Vec<_>, Vec<_>) = founders.partition(|(_, it)| it.started);
    let majority = quorum::majority(started.len() + others.len());
    let failing = others.iter().filter_map(|(index, _)| {
        let why = recipe::failing(draft, *index).map(|why| format!("{index}: {why}"));
        why.or_else(|| saving::why_no_space(&draft.record))
    });
    let failing: Vec<String> = failing.collect();
    let can_form = started.len() + others.len() - failing.len() >= majority;
    // Usually all have the same reason.
    failing.into_iter().next().filter(|_| !can_form)
}

/// Brings back the data from before, as an operator can with `plan stop restore`.
fn take_back(draft: &mut Draft<'_>, why: String) {
    let why = format!("{why}. The cluster is rolled back to its data from before");
    if !rollback::begin(&mut draft.record, &why)
        && let Some(restore) = &mut draft.record.restore
        && let Some(requested) = restore.unchecked.take()
    {
        // The full check says what is wrong with the backup, and `latest` moves on to another.
        (restore.what, restore.stage) = (requested, RestoreStage::Preparing);
    }
}

/// Gives up the present cluster, unless something is in the way. Nothing has changed until then.
fn stop_members(draft: &mut Draft<'_>, mut restore: Restore) {
    let (Cluster::Formed(old) | Cluster::Forming(old)) = draft.record.cluster.clone()
    else {
        return;
    };
    let is_unknown = |seat: &Seat| {
        seat.runs()
            && draft.model.task(seat.name()).is_none()
            && !fencing::is_fenced(&restore.fenced, seat)
    };
    if draft.record.seats.values().any(is_unknown) {
        // Mesos will tell.
        return;
    }
    if restore.unchecked.is_some()
        && draft.record.cluster.is_formed()
        && who_serves(draft.model).is_some()
    {
        // The members have returned meanwhile, and must not stop for a backup that nobody has read.
        restore.what = restore.unchecked.take().unwrap_or_default();
        draft.record.restore = Some(Restore {
            stage: RestoreStage::Preparing,
            ..restore
        });
        return;
    }
    match sources::validate_reseed(draft, &restore) {
        Verdict::Stop => {}
        Verdict::Wait => return draft.wake_in(Duration::from_secs(1)),
        Verdict::Fail(why) => {
            restore.stage = RestoreStage::Failed { why };
            draft.record.restore = Some(restore);
            return;
        }
    }
    let is_formed = draft.record.cluster.is_formed();
    let Some(replaced) = saving::of_current_cluster(draft, &restore) else {
        return;
    };
    let data = if restore.is_saved {
        CurrentData::AlreadySaved
    } else if saving::is_source(&draft.record, &replaced) {
        CurrentData::Reseeded
    } else if restore.without_saving {
        CurrentData::Expendable
    } else {
        CurrentData::Saved
    };
    let is_kept = is_formed && data == CurrentData::Saved && !replaced.copies.is_empty();
    let is_safe = is_kept || restore.is_saved;
    let awaited = awaiting_volume_check(draft.model).pop().filter(|_| {
        is_formed
            && !is_safe
            && data != CurrentData::Reseeded
            && nobody_is_served(draft.model, &restore.fenced).is_err()
    });
    let verdict = match validate_stop(draft.model, &restore.fenced, data) {
        Err(refusal) if is_formed => Verdict::Fail(refusal.to_string()),
        _ if is_kept => staging::go_on(draft, &restore.fenced),
        _ => Verdict::Stop,
    };
    let verdict = match verdict {
        Verdict::Stop if is_formed => disk_space::check(draft, &restore),
        verdict => verdict,
    };
    let returning = may_bring_quorum_back(draft, &restore).filter(|_| !is_safe);
    match (verdict, returning.or(awaited)) {
        (Verdict::Fail(why), _) => restore.stage = RestoreStage::Failed { why },
        (Verdict::Wait, _) => {}
        (Verdict::Stop, Some(pod)) => {
            draft.service_waiting = Some(waits!(
                QuorumMayReturn,
                "{pod} has just been started, and may bring the quorum back. The current \
                 data is not saved, so the restore waits some seconds"
            ));
            draft.wake_in(Duration::from_secs(1));
        }
        (Verdict::Stop, None) => {
            if is_formed {
                restore.before = data_from_before(draft);
            }
            restore.is_saved = is_safe;
            saving::record_stop(draft, replaced, &restore);
            let why = format!("{} is restored", restore.what);
            let incarnation = old;
            draft.record.cluster = Cluster::Abandoning { incarnation, why };
            for pod in draft.record.seats.values_mut() {
                pod.failures = Failures::default();
            }
        }
    }
    draft.record.restore = Some(restore);
}

/// Voters with data, the one with the newest data first. Of several, the first pod comes last: it
/// begins the new cluster, and deletes its old data.
fn data_from_before(draft: &Draft<'_>) -> Vec<RestoreSource> {
    let is_reseed = matches!(
        draft.record.restore_source(),
        Some(RestoreSource::Member { .. })
    );
    // Pods that leave the service are forgotten when their members have stopped.
    let stays =
        |index: &PodIndex| !index.is_leaving() && draft.model.target.wants(*index);
    let pods = draft.record.seats.iter().filter(|(index, seat)| {
        stays(index) && seat.wish.paused.is_none() && seat.votes()
    });
    let mut found: Vec<_> = pods
        .filter_map(|(pod, _)| {
            let position = match quorum::fresh_answer(draft.model, pod) {
                Some(answer) if alarms::is_corrupt(answer) => return None,
                Some(answer) if !is_reseed => (0, answer.raft_applied_index),
                // An etcd that was started without a quorum never answers.
                _ if is_reseed => sources::last_entry(draft.model, pod)
                    .map(|end| (end.term, end.index))?,
                _ => return None,
            };
            let identity = draft.record.ids_of(pod)?;
            Some((position, pod, identity))
        })
        .collect();
    found.sort_by_key(|(applied, pod, _)| std::cmp::Reverse((*applied, *pod)));
    let source = |(_, pod, identity)| RestoreSource::Member { pod, identity };
    found.into_iter().map(source).collect()
}

/// Whether a pod does not have the restored data yet.
fn lacks_data(model: &Assessment<'_>, record: &Record, pod: PodIndex) -> bool {
    let restore = record.restore.as_ref().filter(|it| it.is_under_way());
    restore.is_some_and(|_| {
        // A pod that growth has yet to add belongs to the plan `deploy`.
        let is_member = record
            .seats
            .get(pod)
            .is_some_and(|seat| seat.deployed || seat.membership.enrolled().is_some());
        record.restore_phase() != Some(RestorePhase::Joining)
            || is_member && !model.status(pod).is_serving()
    })
}

/// Whether all members have joined the new cluster.
fn is_complete(model: &Assessment<'_>, record: &Record) -> bool {
    let mut pods = (0..model.target.members).map(PodIndex);
    pods.all(|pod| !lacks_data(model, record, pod))
}
