//! Decides whether etcd may start on a data directory. This keeps a member from
//! forgetting writes that it has confirmed.
//!
//! etcd itself accepts an empty directory for a known member id. The member then catches
//! up and votes, and a write that a majority had confirmed can be lost. etcd does not
//! notice this.
//!
//! The same is true for an older copy of the member's own directory, from a backup or a
//! snapshot of its host. After a change of the leader, etcd takes such a member for a
//! slow follower.

use std::path::Path;

use etcd_admin::LogEnd;
use etcd_admin::data_dir::DataDir;
use etcd_admin::wal::{WalDamage, WalIdentity};
use etcd_launch::{
    ClusterId, ClusterStart, DATA_DIRECTORY, DataHistory, Guard, Identity, LogPosition,
    MemberId, Refusal, SupersededIdentity,
};

/// What must happen before etcd may start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Gate {
    /// The directory has no data of this member, and needs none. Write the guard file,
    /// report that etcd starts, and start it.
    StartFresh,
    /// The member's own data is here. [`check_age`] finds out whether it is complete.
    Resume,
    /// The directory has data of a former member that will never run again. Move the data
    /// aside, then check again.
    SetAside(SupersededIdentity),
    /// etcd must not start.
    Refuse(Refusal),
}

/// Decides from the guard file and the data beside it.
pub(crate) fn decide(
    identity: &Identity,
    history: &DataHistory,
    guard: Option<&Guard>,
    found: &DataDir,
) -> Gate {
    // The directory may have vanished after its guard file was read.
    match guard.filter(|_| *found != DataDir::Absent) {
        None => without_guard(identity, history, found),
        // The ids are made from the token. A scheduler that has lost its state does not know the
        // token.
        Some(guard) if owner(&guard.identity) == owner(identity) => {
            behind_own_guard(identity, guard, found)
        }
        Some(guard) => behind_other_guard(identity, history, guard, found),
    }
}

/// The refusal for a data directory that does not exist.
///
/// The volume may be intact, so this must not count as lost data: the scheduler would remove the member. Nor is the
/// directory created, since data in the sandbox itself would be deleted with the sandbox.
pub(crate) fn missing_directory() -> Refusal {
    Refusal::VolumeUnusable {
        why: format!(
            "the directory {DATA_DIRECTORY} is missing, so the volume is not mounted"
        ),
        errno: None,
    }
}

/// Refuses a log that ends before `reached`, the last known position of its member.
/// `None` if no position is known.
///
/// Terms and indexes only grow along a log, and known entries stay in it. So both must be
/// at least as high. A longer log is fine, since the member may have written more after
/// the last check.
///
/// # Errors
///
/// [`Refusal::DataBehind`]. [`Refusal::DataDamaged`] if the log might continue, but
/// cannot be read that far. A damaged log that goes far enough is left to etcd, which
/// knows better what it can repair.
pub(crate) fn check_age(
    reached: Option<LogPosition>,
    end: &LogEnd,
) -> Result<(), Refusal> {
    let ends_at = LogPosition {
        term: end.term,
        index: end.index,
    };
    let reached = reached.unwrap_or_default();
    if ends_at.term >= reached.term && ends_at.index >= reached.index {
        return Ok(());
    }
    Err(match &end.damage {
        Some(damage) => Refusal::DataDamaged {
            what: format!(
                "{}: {}; the WAL can be read up to {ends_at}, the member had reached \
                 {reached}",
                file_name(&damage.file),
                damage.problem
            ),
        },
        None => Refusal::DataBehind { ends_at, reached },
    })
}

/// Whether an initial member's etcd ended during its first start, before it stored who founds the
/// cluster. With such a log it would wait for ever for peers that it does not know. It has
/// confirmed nothing, so it may begin anew.
///
/// # Errors
///
/// [`Refusal::DataMissing`] if this member has answered clients: then its log was longer.
pub(crate) fn is_unused(
    start: ClusterStart,
    has_answered: bool,
    end: &LogEnd,
) -> Result<bool, Refusal> {
    if end.has_state || end.damage.is_some() {
        return Ok(false);
    }
    if has_answered {
        return Err(Refusal::DataMissing {
            what: "etcd has answered clients before, and its WAL is empty".to_owned(),
        });
    }
    Ok(start == ClusterStart::New)
}

/// The full path in a sandbox is long, and does not help operators.
fn file_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or(path.as_os_str());
    name.to_string_lossy().into_owned()
}

/// The position that a log itself proves for its member.
pub(crate) fn proven_by(end: &LogEnd) -> LogPosition {
    // Another leader may still replace the last entries. Committed entries stay.
    LogPosition {
        term: 0,
        index: end.commit,
    }
}

/// Decides without a guard file. The guard is on disk before etcd first starts, so a
/// crash of the executor never leaves etcd's files without one. Such files came here in
/// another way, and only their log proves whose they are.
fn without_guard(identity: &Identity, history: &DataHistory, found: &DataDir) -> Gate {
    match found {
        DataDir::Wal(log) if owner_of_log(*log) == owner(identity) => Gate::Resume,
        DataDir::Wal(log) => set_aside_or_refuse(identity, history, owner_of_log(*log)),
        DataDir::Damaged(damage) => damaged(damage),
        DataDir::Empty | DataDir::NoWal if history.was_started => {
            missing("etcd was started here before, and none of its files are left")
        }
        DataDir::NoWal => foreign("etcd's files without a WAL and without a guard file"),
        DataDir::Absent => Gate::Refuse(missing_directory()),
        DataDir::Empty => Gate::StartFresh,
    }
}

fn behind_own_guard(identity: &Identity, guard: &Guard, found: &DataDir) -> Gate {
    match found {
        DataDir::Wal(log) if owner_of_log(*log) == owner(identity) => Gate::Resume,
        // Also data of a former member stays here. It has replaced this member's log, and
        // after moving it aside the loss would look like a new volume.
        DataDir::Wal(log) => {
            let log = owner_of_log(*log);
            foreign(&format!(
                "{}, although the guard file names this member",
                data_of(log)
            ))
        }
        DataDir::Damaged(damage) => damaged(damage),
        _ if guard.wal_seen => missing("etcd's WAL was there before, and is gone"),
        // The guard file shows that this is the right volume. etcd ended before it wrote
        // a log.
        _ => Gate::StartFresh,
    }
}

/// Decides with the guard file of another member.
///
/// This happens after an operator has paused a pod, added a member by hand and run it
/// here. The guard of a former member then counts as no guard, and a log of this member
/// is enough proof, as in [`without_guard`]. The executor itself never leaves the two
/// together, since it writes the guard before etcd first starts. The marker `initialized`
/// proves nothing more: it cannot make a log newer, and [`check_age`] refuses an older
/// log anyway.
fn behind_other_guard(
    identity: &Identity,
    history: &DataHistory,
    guard: &Guard,
    found: &DataDir,
) -> Gate {
    let guarded = owner(&guard.identity);
    if let DataDir::Wal(log) = found {
        let log = owner_of_log(*log);
        let guard_is_void = is_former(history, guarded);
        if log == owner(identity) && guard_is_void {
            return Gate::Resume;
        }
        let may_be_moved = log != owner(identity) && is_former(history, log);
        if log != guarded && !may_be_moved {
            return foreign(&format!(
                "{}, although the guard file names another member",
                data_of(log)
            ));
        }
    }
    set_aside_or_refuse(identity, history, guarded)
}

fn set_aside_or_refuse(
    identity: &Identity,
    history: &DataHistory,
    found: SupersededIdentity,
) -> Gate {
    if is_former(history, found) && found != owner(identity) {
        Gate::SetAside(found)
    } else {
        foreign(&data_of(found))
    }
}

fn is_former(history: &DataHistory, found: SupersededIdentity) -> bool {
    let former = &history.superseded;
    former.contains(&found) || former.contains(&SupersededIdentity::ANY)
}

fn missing(what: &str) -> Gate {
    Gate::Refuse(Refusal::DataMissing {
        what: what.to_owned(),
    })
}

fn foreign(found: &str) -> Gate {
    Gate::Refuse(Refusal::ForeignData {
        found: found.to_owned(),
    })
}

/// A damaged log is not an empty one. An operator may be able to save the data.
fn damaged(damage: &WalDamage) -> Gate {
    Gate::Refuse(Refusal::VolumeUnusable {
        why: format!("{}: {}", damage.file.display(), damage.problem),
        errno: None,
    })
}

fn data_of(found: SupersededIdentity) -> String {
    format!(
        "data of member {} of cluster {}",
        found.member_id, found.cluster_id
    )
}

fn owner(identity: &Identity) -> SupersededIdentity {
    SupersededIdentity {
        cluster_id: identity.cluster_id,
        member_id: identity.member_id,
    }
}

fn owner_of_log(log: WalIdentity) -> SupersededIdentity {
    SupersededIdentity {
        cluster_id: ClusterId(log.cluster_id),
        member_id: MemberId(log.member_id),
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use etcd_launch::{ClusterToken, FORMAT};

    use super::*;

    const OURS: (u64, u64) = (0xc, 0x1);
    const OLD: (u64, u64) = (0xb, 0x1);
    const OLDER: (u64, u64) = (0xa, 0x1);
    const OTHER: (u64, u64) = (0xc, 0x9);

    fn identity((cluster, member): (u64, u64)) -> Identity {
        Identity {
            token: ClusterToken(format!("t-{cluster:x}")),
            cluster_id: ClusterId(cluster),
            member_id: MemberId(member),
        }
    }

    fn guard(owner: (u64, u64), wal_seen: bool) -> Option<Guard> {
        Some(Guard {
            format: FORMAT,
            identity: identity(owner),
            wal_seen,
            members: None,
        })
    }

    fn log((cluster_id, member_id): (u64, u64)) -> DataDir {
        DataDir::Wal(WalIdentity {
            cluster_id,
            member_id,
        })
    }

    fn torn() -> DataDir {
        DataDir::Damaged(WalDamage {
            file: PathBuf::from("0.wal"),
            problem: "torn".into(),
        })
    }

    /// The state after an interrupted first start, since etcd creates its database before
    /// its log.
    const CUT_SHORT: DataDir = DataDir::NoWal;

    #[track_caller]
    fn check(was_started: bool, guard: Option<Guard>, found: DataDir, expected: &str) {
        let history = DataHistory {
            was_started,
            // The present member in this list would be an error of the scheduler, and
            // must not move data that is in use.
            superseded: [OLD, OLDER, OURS].map(|ids| owner(&identity(ids))).to_vec(),
            superseded_can_go: false,
            volume_bytes: 0,
            reached: None,
        };
        let gate = decide(&identity(OURS), &history, guard.as_ref(), &found);
        let text = match gate {
            Gate::StartFresh => "fresh".to_owned(),
            Gate::Resume => "resume".to_owned(),
            Gate::SetAside(owner) => format!("set {:x} aside", owner.cluster_id.0),
            Gate::Refuse(Refusal::DataMissing { .. }) => "data missing".to_owned(),
            Gate::Refuse(Refusal::ForeignData { .. }) => "foreign data".to_owned(),
            Gate::Refuse(Refusal::VolumeUnusable { .. }) => "unusable".to_owned(),
            Gate::Refuse(other) => other.to_string(),
        };
        assert_eq!(
            text, expected,
            "was_started={was_started} {guard:?} {found:?}"
        );
    }

    #[test]
    fn no_guard() {
        for (found, new_member, started_member) in [
            (DataDir::Absent, "unusable", "unusable"),
            (DataDir::Empty, "fresh", "data missing"),
            (CUT_SHORT, "foreign data", "data missing"),
            (log(OURS), "resume", "resume"),
            (log(OLD), "set b aside", "set b aside"),
            (log(OTHER), "foreign data", "foreign data"),
            (torn(), "unusable", "unusable"),
        ] {
            check(false, None, found.clone(), new_member);
            check(true, None, found, started_member);
        }
    }

    /// The scheduler's knowledge does not matter here. The guard proves that etcd was
    /// started on this volume.
    #[test]
    fn our_guard() {
        for was_started in [false, true] {
            for (found, log_not_seen, log_seen) in [
                (DataDir::Empty, "fresh", "data missing"),
                (CUT_SHORT, "fresh", "data missing"),
                (log(OURS), "resume", "resume"),
                (log(OLD), "foreign data", "foreign data"),
                (log(OTHER), "foreign data", "foreign data"),
                (torn(), "unusable", "unusable"),
            ] {
                check(was_started, guard(OURS, false), found.clone(), log_not_seen);
                check(was_started, guard(OURS, true), found, log_seen);
            }
        }
    }

    #[test]
    fn guard_of_another() {
        for was_started in [false, true] {
            for (found, superseded, other) in [
                (DataDir::Empty, "set b aside", "foreign data"),
                (CUT_SHORT, "set b aside", "foreign data"),
                (log(OLD), "set b aside", "foreign data"),
                (log(OLDER), "set b aside", "foreign data"),
                // Data that cannot be read is also kept.
                (torn(), "set b aside", "foreign data"),
                (log(OTHER), "foreign data", "foreign data"),
                // An operator has run it by hand in a paused pod.
                (log(OURS), "resume", "foreign data"),
            ] {
                check(was_started, guard(OLD, true), found.clone(), superseded);
                check(was_started, guard(OTHER, true), found, other);
            }
        }
    }

    /// A scheduler that has taken over a running service does not know the token.
    #[test]
    fn our_ids_under_another_token() {
        let mut guard = guard(OURS, true);
        if let Some(guard) = &mut guard {
            guard.identity.token = ClusterToken("another".into());
        }
        check(true, guard, log(OURS), "resume");
    }

    /// The scheduler has lost its state, and does not know who was there.
    #[test]
    fn any_former_member() {
        let history = DataHistory {
            was_started: false,
            superseded: vec![SupersededIdentity::ANY],
            superseded_can_go: false,
            volume_bytes: 0,
            reached: None,
        };
        let decide = |guard: Option<Guard>, found| {
            decide(&identity(OURS), &history, guard.as_ref(), &found)
        };
        let aside = Gate::SetAside(owner(&identity(OTHER)));
        assert_eq!(decide(guard(OTHER, true), log(OTHER)), aside);
        assert_eq!(decide(None, log(OTHER)), aside);
        assert_eq!(decide(guard(OURS, true), log(OURS)), Gate::Resume);
    }

    #[track_caller]
    fn check_log(reached: Option<(u64, u64)>, ends_at: (u64, u64), expected: &str) {
        let reached = reached.map(|(term, index)| LogPosition { term, index });
        let end = |problem: Option<&str>| LogEnd {
            term: ends_at.0,
            index: ends_at.1,
            commit: 0,
            has_state: true,
            damage: problem.map(|problem| WalDamage {
                file: PathBuf::from("0.wal"),
                problem: problem.to_owned(),
            }),
        };
        let text = |end: &LogEnd| match check_age(reached, end) {
            Ok(()) => "may start".to_owned(),
            Err(Refusal::DataBehind { ends_at, .. }) => format!("behind: {ends_at}"),
            Err(Refusal::DataDamaged { what }) => format!("damaged: {what}"),
            Err(other) => other.to_string(),
        };
        assert_eq!(text(&end(None)), expected, "{reached:?} {ends_at:?}");
        // The missing entries may be behind the damage.
        let damaged = text(&end(Some("torn")));
        let kind = expected.replace("behind", "damaged");
        let same = damaged.split(':').next() == kind.split(':').next();
        assert!(same, "{reached:?} {ends_at:?}: {damaged}");
    }

    #[test]
    fn age() {
        check_log(None, (0, 0), "may start");
        check_log(None, (2, 7), "may start");
        for ends_at in [(3, 100), (3, 101), (4, 100), (4, 3000)] {
            check_log(Some((3, 100)), ends_at, "may start");
        }
        check_log(Some((3, 100)), (3, 99), "behind: term 3 index 99");
        check_log(Some((3, 100)), (0, 0), "behind: index 0");
        // Another leader has replaced these entries since, however many there are.
        check_log(Some((3, 100)), (2, 3000), "behind: term 2 index 3000");
        check_log(Some((3, 100)), (4, 99), "behind: term 4 index 99");
        // This is the case when etcd itself reports missing entries, without a term.
        check_log(Some((0, 107)), (2, 84), "behind: term 2 index 84");
        check_log(Some((0, 107)), (2, 107), "may start");
    }
}
