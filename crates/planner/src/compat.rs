//! Released items that others have superseded. They keep their paths and their behaviour, and are deprecated so that
//! the compiler stops our own code from using them.

use std::time::Duration;

use etcd_launch::PodIndex;

use crate::changes::restore::retained;
use crate::health::assess;
use crate::health::expiry::AnswerAge;
use crate::health::quorum::count_without;
use crate::model::Model;
use crate::model::inventory::{StoredBackup, StoredBackups};
use crate::model::observed::{MemberAnswer, NewestBackup};
use crate::model::record::Record;
use crate::model::retained::VolumeBackup;

/// The number of healthy voters other than this one that reach each other, and the number of
/// all voters. A voter that was told to stop, or that is to be paused, may still answer but no
/// longer counts.
#[deprecated(note = "the quorum guard counts the voters")]
pub fn health_without(model: &Model, record: &Record, index: PodIndex) -> (usize, usize) {
    let count = count_without(&assess(model), record, index);
    (count.serving, count.voters)
}

/// The newest answer of a pod's etcd, if it is fresh.
#[deprecated(
    note = "one answer does not say whether a member serves; use `member_status::of`"
)]
#[expect(
    clippy::disallowed_fields,
    reason = "this is the released way to the raw answer"
)]
pub fn fresh_answer(model: &Model, index: PodIndex) -> Option<&MemberAnswer> {
    model.readings(index)?;
    model.seen(index).probe.as_ref()?.answer.as_ref().ok()
}

/// For how much longer the member's newest answer counts. `None` without one that does.
#[deprecated(note = "use `expiry::AnswerAge`")]
#[must_use]
pub fn answer_expires_in(model: &Model, pod: PodIndex) -> Option<Duration> {
    AnswerAge::of(model, pod).map(AnswerAge::remaining)
}

/// Applies [`Event::NewestBackup`](crate::Event::NewestBackup), which the scheduler no longer sends.
pub(crate) fn set_newest_backup(model: &mut Model, newest: NewestBackup) {
    list_for_current_cluster(model, &newest);
    model.observed.newest_backup = newest;
}

/// Copies a backup that a caller has put into the released field to the list that the ranking reads.
pub(crate) fn list_newest_backup(model: &mut Model) {
    if model.observed.newest_backup != NewestBackup::None {
        list_for_current_cluster(model, &model.observed.newest_backup.clone());
    }
}

fn list_for_current_cluster(model: &mut Model, newest: &NewestBackup) {
    let Some(cluster) = model.record.known_cluster() else {
        return;
    };
    let mut listed = match &model.inventory.backups {
        StoredBackups::Listed(listed) => listed.clone(),
        StoredBackups::Pending | StoredBackups::Unreadable(_) => Vec::new(),
    };
    listed.retain(|backup| backup.cluster_id != cluster);
    model.inventory.backups = match newest {
        NewestBackup::Pending => StoredBackups::Pending,
        NewestBackup::Unreadable(why) => StoredBackups::Unreadable(why.clone()),
        NewestBackup::None => StoredBackups::Listed(listed),
        NewestBackup::Read { id, position } => {
            let mut backup = StoredBackup::new(cluster, id.clone());
            backup.position = Some(*position);
            listed.push(backup);
            StoredBackups::Listed(listed)
        }
    };
}

/// Lets [`Event::ReplacedDataReceived`](crate::Event::ReplacedDataReceived) end the upload of a retained volume. The
/// scheduler reports those by an observation, since the event cannot name the backup.
pub(crate) fn record_unnamed_upload(
    model: &mut Model,
    secret: &str,
    result: &Result<(), String>,
) {
    let unnamed = VolumeBackup::new("unnamed".to_owned(), false);
    retained::record_upload(model, secret, result.clone().map(|()| unnamed));
}
