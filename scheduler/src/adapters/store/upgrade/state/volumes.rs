//! Builds the table of volumes from the six separate fields and entries in which release 1.7.0
//! tracked volumes.
//!
//! The conversion never makes data deletable. Data that was unread or unsaved stays so, and a
//! volume that was due for release without a stored reason is released only while the voters have a
//! quorum.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::volume_jobs::KeptData;
use etcd_launch::{ClusterId, LogPosition, MemberId, SupersededIdentity};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::format4::{Abandoned, Fields, Release, Replaced, ReplacedCopy};
use super::merge;

/// The result of saving a retained volume as a backup, as release 1.7.0 stored it.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SaveResult {
    reservation_id: String,
    /// The former members of the volume at the time of the save. If the volume's list differs from
    /// this, another member has used the volume since, and the result is outdated.
    former_members: BTreeSet<SupersededIdentity>,
    outcome: Outcome,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Empty,
    Saved(Vec<Backup>),
    Failed(String),
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Backup {
    id: String,
    is_database_only: bool,
}

/// The information about volumes that the old formats stored outside their reservations.
pub(super) struct VolumeSources<'a> {
    pub(super) replaced: &'a [Replaced],
    pub(super) unread: BTreeSet<String>,
    pub(super) faults: BTreeMap<String, Value>,
    pub(super) saves: Vec<SaveResult>,
}

impl VolumeSources<'_> {
    pub(super) fn convert_slot_volume(
        &self,
        pod: u16,
        placement: Fields,
        notes: Value,
    ) -> Value {
        let id = reservation_id_of(&placement);
        let listing = if self.unread.contains(&id) {
            "Unread"
        } else {
            "Known"
        };
        // The old formats did not record which backup allowed a copy's release, so a released copy
        // becomes `Discarded`, which depends on no backup.
        let copy = |(cluster, copy): (&Replaced, &ReplacedCopy)| {
            convert_copy(
                cluster,
                copy,
                if is_released(cluster, copy) {
                    "Discarded"
                } else {
                    "Unsaved"
                },
            )
        };
        json!({
            "pod": pod,
            "owner": "Slot",
            "contents": {"listing": listing, "copies": self.copies(&id).map(copy).collect::<Value>()},
            "fault": self.faults.get(&id),
            "placement": merge(placement, json!({"notes": notes})),
        })
    }

    pub(super) fn convert_left_volume(&self, former: Abandoned) -> Value {
        let id = reservation_id_of(&former.placement);
        let contents = self.left_volume_contents(&id, &former);
        let departure = json!({
            "since": former.since,
            "why": former.why,
            "members": former.superseded,
            "had_voter": true,
            "partial_since": former.partial_since,
            "absent_since": former.absent_since,
        });
        let owner = match (former.awaits_approval, former.can_be_missed) {
            (true, _) => json!({"Pod": [departure, "UntilReleased"]}),
            (false, false) => json!({"Pod": [departure, "UntilReplaced"]}),
            (false, true) => json!({"Nobody": [departure, null]}),
        };
        json!({
            "pod": former.pod,
            "owner": owner,
            "contents": contents,
            "fault": self.faults.get(&id),
            "placement": merge(former.placement, json!({"notes": {}})),
        })
    }

    fn left_volume_contents(&self, id: &str, former: &Abandoned) -> Value {
        let (released, unsaved): (Vec<_>, Vec<_>) = self
            .copies(id)
            .partition(|(cluster, copy)| is_released(cluster, copy));
        // Release 1.6.0 recorded the save of a retained volume by releasing its copy, but pinned no
        // backup. Such a volume therefore counts as unread.
        let is_unread =
            self.unread.contains(id) || former.awaits_approval && !released.is_empty();
        let is_current = |save: &&SaveResult| {
            save.reservation_id == id && save.former_members == former.superseded
        };
        let listed = json!({"Listed": {"in_a_row": 0, "last": null, "retry_at": null}});
        let listing = match self.saves.iter().find(is_current).map(|save| &save.outcome) {
            Some(Outcome::Saved(backups))
                if unsaved.is_empty() && !backups.is_empty() =>
            {
                return json!({"listing": listed, "copies": backups.iter().map(saved_copy).collect::<Value>()});
            }
            Some(Outcome::Empty) if unsaved.is_empty() && !is_unread => listed,
            Some(Outcome::Failed(cause)) if is_unread => json!({"Failed": cause}),
            _ if is_unread => json!("Unread"),
            _ => json!("Known"),
        };
        let copies = unsaved
            .into_iter()
            .map(|(cluster, copy)| convert_copy(cluster, copy, "Unsaved"));
        json!({"listing": listing, "copies": copies.collect::<Value>()})
    }

    fn copies(&self, id: &str) -> impl Iterator<Item = (&Replaced, &ReplacedCopy)> {
        let all = self
            .replaced
            .iter()
            .flat_map(|cluster| cluster.copies.iter().map(move |copy| (cluster, copy)));
        all.filter(move |(_, copy)| copy.reservation_id == id)
    }
}

fn reservation_id_of(placement: &Fields) -> String {
    let id = placement.get("reservation_id").and_then(Value::as_str);
    id.unwrap_or_default().to_owned()
}

fn reported_data(cluster: &Replaced, copy: &ReplacedCopy) -> Option<KeptData> {
    let (member_id, log_end): (MemberId, LogPosition) = copy.found?;
    let owner = SupersededIdentity {
        cluster_id: cluster.cluster_id,
        member_id,
    };
    Some(KeptData {
        owner,
        log_end,
        lacks_wal: copy.lacks_wal,
    })
}

fn is_released(cluster: &Replaced, copy: &ReplacedCopy) -> bool {
    let Some(kept) = reported_data(cluster, copy) else {
        return false;
    };
    cluster.releases.iter().any(|release| match release {
        Release::Through(id, end) => {
            *id == cluster.cluster_id
                && !kept.lacks_wal
                && position_key(&kept.log_end) <= position_key(end)
        }
        Release::Copy(released) => *released == kept,
    })
}

fn position_key(end: &LogPosition) -> (u64, u64) {
    (end.term, end.index)
}

fn convert_copy(cluster: &Replaced, copy: &ReplacedCopy, custody: &str) -> Value {
    json!({
        "cluster_id": cluster.cluster_id,
        "found": reported_data(cluster, copy),
        "custody": custody,
        "origin": {"is_voter": copy.is_voter, "reached": copy.reached, "is_corrupt": copy.is_corrupt, "is_expendable": copy.is_expendable},
    })
}

/// Builds a placeholder copy for a backup of a retained volume. The old formats did not record
/// which copy the backup was made from.
fn saved_copy(backup: &Backup) -> Value {
    json!({
        "cluster_id": ClusterId::UNKNOWN,
        "found": null,
        "custody": {"Saved": backup},
        "origin": {"is_voter": false, "reached": 0, "is_corrupt": false, "is_expendable": false},
    })
}

/// Converts a cluster that a restore has replaced. An upload in progress is dropped, since its URL
/// pointed to the previous scheduler.
pub(super) fn replaced_cluster(cluster: &Replaced) -> Value {
    let (mut ends, mut complete_logs) = (Vec::new(), Vec::new());
    for release in &cluster.releases {
        match release {
            Release::Through(_, end) => complete_logs.push(*end),
            Release::Copy(copy) => ends.push(copy.log_end),
        }
    }
    ends.extend(&complete_logs);
    ends.extend(cluster.is_released.then(LogPosition::default));
    json!({
        "cluster_id": cluster.cluster_id,
        "replaced_by": cluster.replaced_by,
        "read_quorum": cluster.read_quorum,
        "secured": ends.into_iter().max_by_key(position_key),
        "successor": complete_logs.into_iter().max_by_key(position_key).map(|end| (end, "Voters")),
        "skips_left_volumes": false,
        "failures": cluster.failures,
    })
}
