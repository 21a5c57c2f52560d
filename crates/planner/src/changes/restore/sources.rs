//! Ranks the data that is left after a quorum loss. Volumes and backups have one scale: the last raft
//! entry that they contain.

use std::cmp::Reverse;

use etcd_launch::health::REPORT_INTERVAL;
use etcd_launch::{LogPosition, PodIndex};

use super::RestoreRefusal;
use super::judging::{judge, judge_member, judge_unsaved};
use super::staging::Verdict;
use crate::health::{links, quorum, quorum_loss};
use crate::model::Model;
use crate::model::observed::NewestBackup;
use crate::model::record::{Restore, RestoreSource};
use crate::turn::draft::Draft;

const WAITING_FOR_MEMBERS: &str =
    "Waiting up to 1 min to see which member has the newest data";

const ANY_BACKUP: &str = "BACKUP";

/// The newest data that is left.
pub(super) enum Source<'m> {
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
pub(super) fn last_entry(model: &Model, index: PodIndex) -> Option<LogPosition> {
    let told = model.seen(index).disk_room.and_then(|told| told.log_end);
    let answered = quorum::fresh_answer(model, index).map(|answer| LogPosition {
        term: answer.raft_term,
        index: answer.raft_index,
    });
    told.or(answered)
}

/// The newer one of a member and the newest backup, or what keeps them from being compared.
pub(super) fn newer(model: &Model, pod: PodIndex) -> Result<Source<'_>, String> {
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
pub(super) fn validate_reseed(draft: &Draft<'_>, restore: &Restore) -> Verdict {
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
pub(crate) fn advice(model: &Model) -> String {
    let advice = command(model, &volumes(model)).unwrap_or_else(|obstacle| obstacle);
    let is_only_in_memory = |pod: &PodIndex| {
        links::is_data_deleted(model, *pod) && quorum::fresh_answer(model, *pod).is_some()
    };
    match model.record.seats.names().find(is_only_in_memory) {
        Some(pod) => format!(
            "Run `backup create` first, since {pod} runs on deleted files. {advice}"
        ),
        None => advice,
    }
}

fn command(model: &Model, volumes: &[PodIndex]) -> Result<String, String> {
    if let Some(pod) = volumes.iter().find(|pod| is_away(model, **pod)) {
        return Err(format!(
            "Bring back the host of {pod} first, which may have the newest data{}",
            quorum_loss::if_host_is_lost(model, *pod).unwrap_or_default()
        ));
    }
    if volumes.len() > 1 && volumes.iter().any(|pod| last_entry(model, *pod).is_none()) {
        return Err(WAITING_FOR_MEMBERS.to_owned());
    }
    let source = match (volumes.first(), &model.observed.newest_backup) {
        (Some(pod), _) => newer(model, *pod)?,
        (None, NewestBackup::Read { id, .. }) => Source::Backup(id),
        (None, NewestBackup::Pending) => {
            return Err("Looking for the newest backup".to_owned());
        }
        (None, NewestBackup::None) => Source::Backup(ANY_BACKUP),
        (None, NewestBackup::Unreadable(_)) => Source::Backup("latest"),
    };
    let (verdict, command) = match source {
        Source::Member(pod) => (
            judge_member(model, pod, &[]),
            format!("Re-bootstrap from the remaining data: `reseed {pod}`"),
        ),
        Source::Backup(ANY_BACKUP) => (
    judge(model, &[]),
    "The store has no backup of this cluster, so choose another one or a snapshot file: `restore BACKUP`".to_owned(),
),
Source::Backup(id) if volumes.is_empty() => (
            judge(model, &[]),
            format!("Restore the newest backup: `restore {id}`"),
        ),
        // A member that was started without a quorum gives no snapshot.
        Source::Backup(id) => (
            judge_unsaved(model, &[]),
            format!(
                "A backup is newer than the remaining data: `restore {id} --without-saving-present-data`"
            ),
        ),
    };
    verdict.map_err(|refusal| {
        let pods = model.record.seats.names();
        let hosts: String = pods
            .filter_map(|pod| quorum_loss::if_host_is_lost(model, pod))
            .collect();
        format!("The cluster cannot be recovered yet: {refusal}{hosts}")
    })?;
    Ok(command + &ranking(model, volumes))
}

/// All sources, if there is a choice.
fn ranking(model: &Model, volumes: &[PodIndex]) -> String {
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
    match rows.len() {
        0 | 1 => String::new(),
        _ => format!(". Last raft entries: {}", rows.join(", ")),
    }
}
