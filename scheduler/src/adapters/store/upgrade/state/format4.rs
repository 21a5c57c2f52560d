//! Frozen copies of the state types of formats 1 to 4, limited to the fields that format 5 stores
//! differently. Never change how they deserialize.
//!
//! A field named `unchanged` collects all remaining fields, which format 5 stores in the same way.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::volume_jobs::KeptData;
use etcd_launch::{ClusterId, LogPosition, MemberId, SupersededIdentity};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub(super) type Fields = Map<String, Value>;

/// The offset for the key of a member that is being replaced: it was stored under its pod's number
/// plus this value.
pub(super) const LEAVING_KEY_OFFSET: u16 = 10_000;

#[derive(Deserialize)]
pub(super) struct OldState {
    pub(super) target: String,
    pub(super) cluster: Cluster,
    pub(super) pods: BTreeMap<u16, OldSlot>,
    pub(super) abandoned: Vec<Abandoned>,
    #[serde(default)]
    pub(super) replaced: Vec<Replaced>,
    #[serde(default)]
    pub(super) unread_volumes: BTreeSet<String>,
    #[serde(default)]
    pub(super) volume_faults: BTreeMap<String, Value>,
    pub(super) restore: Option<Restore>,
    #[serde(default)]
    pub(super) restores: u32,
    pub(super) staging: Option<Staging>,
    #[serde(flatten)]
    pub(super) unchanged: Fields,
}

#[derive(Deserialize)]
pub(super) enum Cluster {
    /// No cluster has been bootstrapped, or the previous one has been stopped for a restore.
    Unborn,
    Forming(Incarnation),
    Abandoning {
        incarnation: Incarnation,
        why: String,
    },
    Formed(Incarnation),
}

#[derive(Deserialize, Serialize)]
pub(super) struct Incarnation {
    pub(super) token: String,
    pub(super) cluster_id: ClusterId,
    pub(super) since: u64,
    pub(super) first_raft_index: Option<u64>,
}

/// During an adoption, the stored cluster had the ID 0, and its token was this prefix followed by
/// the ID of the selected cluster.
pub(super) const ADOPTED_TOKEN_PREFIX: &str = "adopted-";

#[derive(Deserialize)]
pub(super) struct Restore {
    pub(super) what: String,
    pub(super) by: String,
    #[serde(default)]
    pub(super) number: u32,
    #[serde(default)]
    pub(super) deletes_old: bool,
    #[serde(default)]
    pub(super) without_saving: bool,
    #[serde(default)]
    pub(super) is_saved: bool,
    #[serde(default)]
    pub(super) fenced: Vec<u16>,
    pub(super) refused: Option<String>,
    pub(super) since: u64,
    pub(super) stage: RestoreStage,
    /// The members whose data a rollback can start from.
    #[serde(default)]
    pub(super) before: Vec<RestoreSource>,
    /// The earlier restore that this one has overtaken.
    pub(super) otherwise: Option<Box<Restore>>,
    pub(super) unchecked: Option<String>,
    pub(super) saved_newer_data_at: Option<u64>,
}

#[derive(Deserialize)]
pub(super) enum RestoreStage {
    Preparing,
    Restoring {
        replaces: Option<ClusterId>,
        from: RestoreSource,
    },
    Complete,
    Failed {
        why: String,
    },
}

#[derive(Deserialize)]
pub(super) enum RestoreSource {
    Backup(Fields),
    Member {
        pod: u16,
        identity: SupersededIdentity,
    },
}

#[derive(Deserialize)]
pub(super) struct OldSlot {
    /// The state of the member's replacement.
    #[serde(default)]
    pub(super) duty: OldReplacement,
    /// The member's launch configuration.
    pub(super) recipe: Option<Fields>,
    pub(super) restart_asked: bool,
    #[serde(default)]
    pub(super) restart_forced: bool,
    pub(super) paused: Option<Paused>,
    #[serde(default)]
    pub(super) deployed: bool,
    pub(super) updating: Option<Updating>,
    /// The update that has failed on this member.
    pub(super) kept_back: Option<OldUpdateFailure>,
    pub(super) placement: Option<Fields>,
    pub(super) membership: Membership,
    pub(super) launch: Option<Fields>,
    pub(super) superseded: BTreeSet<SupersededIdentity>,
    pub(super) reached: Option<Reached>,

    // The next four fields describe the reservation rather than the member.
    #[serde(default)]
    pub(super) place_was_used: bool,
    #[serde(default)]
    pub(super) host_gone: bool,
    pub(super) left_for: Option<u64>,
    pub(super) holds: Option<Fields>,

    // The following fields exist only in format 1. Format 2 replaced them with `duty` and with a
    // field of `Membership::Lost`.
    pub(super) replace: Option<Fields>,
    pub(super) not_replaced: Option<String>,
    pub(super) exchange_asked: Option<String>,
    pub(super) may_return: Option<Enrolled>,
    pub(super) leaving_since: Option<u64>,
    #[serde(default)]
    pub(super) stays: bool,

    #[serde(flatten)]
    pub(super) unchanged: Fields,
}

#[derive(Default, PartialEq, Deserialize)]
pub(super) enum OldReplacement {
    #[default]
    Serve,
    /// A replacement was given up for this reason.
    ServeOn(String),
    Replace(Fields),
    Leave(String, Option<Fields>),
    HandOver(Fields, u64),
    /// The replacement is being cancelled.
    Stay(Fields),
}

#[derive(Deserialize)]
pub(super) struct Updating {
    pub(super) since: u64,
    pub(super) generation: u64,
    pub(super) from: Option<Fields>,
    pub(super) needs: Option<Fields>,
    #[serde(default)]
    pub(super) moves: bool,
}

#[derive(Deserialize)]
pub(super) struct OldUpdateFailure {
    pub(super) target: String,
    pub(super) why: String,
    pub(super) went_back: bool,
}

/// The beginning of the stored error message of an update that failed because no agent was found
/// for the new member.
pub(super) const NO_AGENT_MESSAGE: &str = "no agent can hold the new member";

#[derive(Deserialize)]
pub(super) enum Membership {
    Absent,
    /// An initial member of the cluster.
    Founder(Enrolled),
    Adding {
        peer_url: String,
    },
    Learner(Enrolled),
    Voter(Enrolled),
    Lost {
        member_id: MemberId,
        why: String,
        may_return: Option<Enrolled>,
    },
}

/// A member that is in the cluster's member list.
#[derive(Deserialize, Serialize)]
pub(super) struct Enrolled {
    pub(super) member_id: MemberId,
    pub(super) peer_url: String,
    pub(super) launched: bool,
    pub(super) started: bool,
}

/// The Raft log position that a voter is known to have reached.
#[derive(Deserialize, Serialize)]
pub(super) struct Reached {
    pub(super) member_id: MemberId,
    #[serde(flatten)]
    pub(super) unchanged: Fields,
}

#[derive(Deserialize)]
pub(super) struct Paused {
    pub(super) by: String,
    pub(super) since: u64,
}

/// A reservation that its pod has left.
#[derive(Deserialize)]
pub(super) struct Abandoned {
    pub(super) placement: Fields,
    #[serde(default)]
    pub(super) awaits_approval: bool,
    /// Whether the volume is no longer needed, and is due for release.
    #[serde(default)]
    pub(super) can_be_missed: bool,
    pub(super) pod: u16,
    pub(super) since: u64,
    pub(super) why: String,
    #[serde(default)]
    pub(super) superseded: BTreeSet<SupersededIdentity>,
    pub(super) partial_since: Option<u64>,
    pub(super) absent_since: Option<u64>,
}

/// A cluster that a restore has replaced.
#[derive(Deserialize)]
pub(super) struct Replaced {
    pub(super) cluster_id: ClusterId,
    pub(super) replaced_by: Option<String>,
    pub(super) read_quorum: usize,
    pub(super) copies: Vec<ReplacedCopy>,
    pub(super) is_released: bool,
    #[serde(default)]
    pub(super) releases: Vec<Release>,
    pub(super) failures: Value,
}

#[derive(Deserialize)]
pub(super) enum Release {
    /// A backup, or a reseeded cluster, contains the Raft log of this cluster up to this position.
    Through(ClusterId, LogPosition),
    Copy(KeptData),
}

#[derive(Deserialize)]
pub(super) struct ReplacedCopy {
    pub(super) reservation_id: String,
    pub(super) is_voter: bool,
    pub(super) reached: u64,
    pub(super) is_corrupt: bool,
    pub(super) found: Option<(MemberId, LogPosition)>,
    #[serde(default)]
    pub(super) lacks_wal: bool,
    #[serde(default)]
    pub(super) is_expendable: bool,
}

#[derive(Deserialize)]
pub(super) struct Staging {
    /// The initial members of the restored cluster.
    pub(super) founders: Value,
    #[serde(flatten)]
    pub(super) unchanged: Fields,
}

/// The strings that formats 1 to 4 stored for an initiator other than an operator, each with the
/// name of its enum variant in format 5.
pub(super) const INITIATORS: [(&str, &str); 5] = [
    ("the search for the newest data", "VolumeComparison"),
    ("the maintenance schedule of Mesos", "MaintenanceWindow"),
    ("`agent drain`", "Drain"),
    ("service.reseed_after", "ReseedPolicy"),
    ("backup.restore_from", "RestoreFrom"),
];

/// The strings that formats 1 to 4 stored as the cause of a member's replacement, each with the
/// name of its enum variant in format 5.
pub(super) const REPLACE_CAUSES: [(&str, &str); 5] = [
    ("an operator asked for another member", "Operator"),
    (
        "it was down for longer than service.replace_after",
        "Policy",
    ),
    ("the new options need another reservation", "Update"),
    ("an operator drains its agent", "Drain"),
    ("Mesos wants its agent to be empty", "Maintenance"),
];
