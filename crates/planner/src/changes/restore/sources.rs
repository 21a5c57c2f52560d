//! Ranks the data that is left after a quorum loss. Volumes and backups have one scale: the last raft
//! entry that they contain.

use etcd_conditions::{Action, Pod, Remedy};
use std::cmp::Reverse;

use etcd_launch::health::REPORT_INTERVAL;
use etcd_launch::{LogPosition, PodIndex};

use super::RestoreRefusal;
use super::judging::{judge, judge_member, judge_unsaved};
use super::staging::Verdict;
use crate::health::{links, quorum, quorum_loss};
use crate::model::Model;
use crate::model::observed::NewestBackup;
use crate::model::record::{Restore, RestoreSource, VolumeFault};
use crate::turn::draft::Draft;

const WAITING_FOR_MEMBERS: &str =
    "Waiting up to 1 min to see which member has the newest data";

const ANY_BACKUP: &str = "BACKUP";

/// The newest data that is left.
pub(crate) enum Source<'m> {
    Member(PodIndex),
    Backup(&'m str),
}

/// The voters whose volumes may still have data, the newest first.
fn volumes(model: &Model) -> Vec<PodIndex> {
    let record = &model.record;
    let mut pods: Vec<PodIndex> = quorum::voters(record)
        .into_iter()
        .filter(|pod| record.may_have_data(*pod) && !links::is_data_deleted(model, *pod))
        .collect();
    // An initial member may not have met the others before its host moved.
    pods.retain(|pod| {
        is_away(model, *pod)
            || !model.seen(*pod).disk_room.is_some_and(|it| it.has_no_log)
    });
    pods.sort_by_key(|pod| {
        (
            Reverse(last_entry(model, *pod).map(|it| (it.term, it.index))),
            *pod,
        )
    });
    pods
}

fn is_away(model: &Model, pod: PodIndex) -> bool {
    model
        .task(pod)
        .is_none_or(|task| task.state.is_out_of_reach())
}

/// How far a member's data goes, as etcd or its executor has told.
pub(crate) fn last_entry(model: &Model, index: PodIndex) -> Option<LogPosition> {
    let told = model.seen(index).disk_room.and_then(|told| told.log_end);
    let answered = quorum::fresh_answer(model, index).map(|answer| LogPosition {
        term: answer.raft_term,
        index: answer.raft_index,
    });
    told.or(answered)
}

/// The newer one of a member and the newest backup, or what keeps them from being compared.
pub(crate) fn newer(model: &Model, pod: PodIndex) -> Result<Source<'_>, String> {
    match &model.observed.newest_backup {
        NewestBackup::None => Ok(Source::Member(pod)),
        NewestBackup::Pending => Err(format!(
            "Reading the newest backup, to compare it with the data of {pod}"
        )),
        NewestBackup::Unreadable(why) => Err(format!(
            "Bring back the backup store first, which may have newer data than {pod}: {why}"
        )),
        NewestBackup::Read { id, position } => {
            // etcd's own answer names the commit index, and the WAL may go further.
            let end = model.seen(pod).disk_room.and_then(|it| it.log_end);
            let end = end.ok_or(WAITING_FOR_MEMBERS)?;
            // A longer WAL of an earlier term ends with entries that were never committed.
            Ok(
                match position.index > end.index || position.term > end.term {
                    true => Source::Backup(id),
                    false => Source::Member(pod),
                },
            )
        }
    }
}

/// A last look at the source of a reseed before the members stop. Its etcd may not have loaded the data yet,
/// or its executor may not have reported to this scheduler.
pub(crate) fn validate_reseed(draft: &Draft<'_>, restore: &Restore) -> Verdict {
    let (model, record) = (draft.model, &draft.record);
    let pod = match restore.source() {
        Some(RestoreSource::Member { pod, identity })
            if record.ids_of(*pod) == Some(*identity) =>
        {
            *pod
        }
        _ => return Verdict::Stop,
    };
    if record.volume_fault(pod).is_some() || links::is_data_deleted(model, pod) {
        return Verdict::Fail(RestoreRefusal::DataUnusable(pod).to_string());
    }
    let is_loaded = links::report(model, pod)
        .is_some_and(|(_, report)| !report.links.outgoing.is_empty());
    let since = record.seats[pod]
        .running()
        .map(|launch| launch.issued)
        .max(model.session().map(|session| session.since));
    if !is_loaded
        && since.is_some_and(|since| draft.now().since(since) < 3 * REPORT_INTERVAL)
    {
        Verdict::Wait
    } else {
        Verdict::Stop
    }
}

/// The command that recovers the newest data, with the ranking behind it, or what has to happen first.
pub(crate) fn remedies(model: &Model) -> Vec<Remedy> {
    let is_only_in_memory = |pod: &PodIndex| {
        links::is_data_deleted(model, *pod) && quorum::fresh_answer(model, *pod).is_some()
    };
    let save = model
        .record
        .seats
        .names()
        .find(is_only_in_memory)
        .map(|pod| {
            let backup = Action::CreateBackup;
            Remedy::new(
                format!("Run {backup} first, since {pod} runs on deleted files"),
                [backup],
            )
        });
    let recovery = command(model, &volumes(model)).unwrap_or_else(|obstacle| obstacle);
    save.into_iter().chain(recovery).collect()
}

fn command(model: &Model, volumes: &[PodIndex]) -> Result<Vec<Remedy>, Vec<Remedy>> {
    let wait = |text: String| vec![Remedy::manual(text)];
    if let Some(pod) = volumes.iter().find(|pod| is_away(model, **pod)) {
        let mut remedies = wait(format!(
            "Bring back the host of {pod} first, which may have the newest data"
        ));
        remedies.extend(quorum_loss::if_host_is_lost(model, *pod));
        return Err(remedies);
    }
    if volumes.len() > 1 && volumes.iter().any(|pod| last_entry(model, *pod).is_none()) {
        return Err(wait(WAITING_FOR_MEMBERS.to_owned()));
    }
    let source = match (volumes.first(), &model.observed.newest_backup) {
        (Some(pod), _) => newer(model, *pod).map_err(wait)?,
        (None, NewestBackup::Read { id, .. }) => Source::Backup(id),
        (None, NewestBackup::Pending) => {
            return Err(wait("Looking for the newest backup".to_owned()));
        }
        (None, NewestBackup::None) => Source::Backup(ANY_BACKUP),
        (None, NewestBackup::Unreadable(_)) => Source::Backup("latest"),
    };
    let restore = |id: &str, without_saving| Action::Restore {
        backup: id.to_owned(),
        without_saving,
    };
    let (verdict, remedy) = match source {
        Source::Member(pod) => (
            judge_member(model, pod, &[]),
            Remedy::command(
                "Re-bootstrap from the remaining data:",
                Action::Reseed { pod: Pod(pod) },
            ),
        ),
        Source::Backup(ANY_BACKUP) => (
            judge(model, &[]),
            Remedy::command(
                "The store has no usable backup of this cluster, so choose another one or a snapshot file:",
                restore(ANY_BACKUP, false),
            ),
        ),
        Source::Backup(id) if volumes.is_empty() => {
            let introduction = match &model.observed.newest_backup {
                NewestBackup::Unreadable(why) => {
                    format!(
                        "The newest backup cannot be read: {why}. Repair that, then run"
                    )
                }
                _ => "Restore the newest backup:".to_owned(),
            };
            (
                judge(model, &[]),
                Remedy::command(introduction, restore(id, false)),
            )
        }
        // A member that was started without a quorum gives no snapshot.
        Source::Backup(id) => (
            judge_unsaved(model, &[]),
            Remedy::command(
                "A backup is newer than the remaining data:",
                restore(id, true),
            ),
        ),
    };
    verdict.map_err(|refusal| {
        let mut remedies =
            wait(format!("The cluster cannot be recovered yet: {refusal}"));
        let pods = model.record.seats.names();
        remedies.extend(pods.filter_map(|pod| quorum_loss::if_host_is_lost(model, pod)));
        remedies
    })?;
    Ok([remedy]
        .into_iter()
        .chain(ranking(model, volumes))
        .chain(damaged_volume(model))
        .collect())
}

/// All sources, if there is a choice.
fn ranking(model: &Model, volumes: &[PodIndex]) -> Option<Remedy> {
    let ends = volumes
        .iter()
        .filter_map(|pod| Some((pod.to_string(), last_entry(model, *pod)?)));
    let mut sources: Vec<_> = ends.collect();
    if let NewestBackup::Read { id, position } = &model.observed.newest_backup {
        sources.push((format!("backup {id}"), *position));
    }
    sources.sort_by_key(|(_, end)| Reverse((end.term, end.index)));
    let rows: Vec<_> = sources
        .iter()
        .map(|(name, end)| format!("{name} (term {}, index {})", end.term, end.index))
        .collect();
    (rows.len() > 1)
        .then(|| Remedy::manual(format!("Last raft entries: {}", rows.join(", "))))
}

/// A damaged WAL leaves the database readable, but only the next executor on that volume reads it.
fn damaged_volume(model: &Model) -> Option<Remedy> {
    let record = &model.record;
    let pod = record
        .seats
        .names()
        .find(|pod| record.volume_fault(*pod) == Some(VolumeFault::Damaged))?;
    Some(Remedy::manual(format!(
        "The damaged volume of {pod} may have newer data. What is readable becomes a safety backup, which `status` then names"
    )))
}
