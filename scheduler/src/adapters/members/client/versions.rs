//! Decides whether a request is safe on the etcd versions that the cluster's members may run.

use std::collections::BTreeSet;

use etcd_admin::known_bugs::{
    triggered_by_auth_changes, triggered_by_defragmentation,
    triggered_by_entries_without_writes, triggered_by_login,
};
use etcd_admin::{DataBug, MemberStatus};
use etcd_launch::EtcdVersion;
use etcd_planner::model::alarm::{Alarm, AlarmKind};

use crate::state::published::Published;

/// The first version that supports `AuthStatus`. Earlier versions panic on that request's Raft
/// entry, and again at each start, since the entry stays in their WAL (etcd:
/// `applierV3backend.Apply`).
const FIRST_WITH_AUTH_STATUS: EtcdVersion = EtcdVersion::new(3, 4, 31);

/// The first version that commits only the hash of a new password. etcd 3.4 does not know the field
/// with the hash, and stores an empty password instead (etcd: `EtcdServer.UserChangePassword`).
const FIRST_WITH_HASHED_PASSWORDS: EtcdVersion = EtcdVersion::new(3, 5, 0);

/// A check of whether a request may be sent to the given member of a cluster with the given etcd
/// versions.
pub(super) type SafetyCheck = fn(&MemberStatus, &Versions) -> Result<(), UnsafeRequest>;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum UnsafeRequest {
    #[error("the etcd version of a member is not known")]
    UnknownVersion,
    #[error(
        "a member may run etcd {0}, which does not understand the request. It is sent once the upgrade is complete"
    )]
    NotUnderstood(EtcdVersion),
    #[error("{request} can damage data with etcd {version}: {bug}. Update etcd first")]
    Bug {
        request: &'static str,
        version: EtcdVersion,
        bug: &'static DataBug,
    },
}

/// The etcd versions that might have to apply a Raft entry that is committed now.
#[derive(Debug)]
pub(super) struct Versions {
    known: BTreeSet<EtcdVersion>,
    /// Whether `known` includes the version of every member.
    is_complete: bool,
}

impl Versions {
    pub(super) fn unknown() -> Self {
        Versions {
            known: BTreeSet::new(),
            is_complete: false,
        }
    }

    /// Collects the versions that members report, the versions in their launch configurations
    /// (which covers members that are down), and the versions that an update or its rollback would
    /// install.
    pub(super) fn of(published: &Published) -> Self {
        let state = &published.state;
        let launch_configs = state
            .launch_configs()
            .map(|launch_config| launch_config.program.version);
        let mut all: Vec<_> = launch_configs
            .chain([published.target.program.version])
            .collect();
        for (pod, slot) in state.slots().iter() {
            let answer = published
                .probes
                .get(&pod)
                .and_then(|probe| probe.answer.as_ref().ok());
            match answer {
                Some(answer) => all.push(EtcdVersion::parse(&answer.version)),
                // An adopted member that does not answer has an unknown version, since its launch
                // configuration is only a guess.
                None if state.runs_adopted_task(slot) => all.push(None),
                None => {}
            }
        }
        Versions {
            is_complete: state.unmanaged_members().is_empty()
                && !state.cluster().is_identity_unknown()
                && !all.contains(&None),
            known: all.into_iter().flatten().collect(),
        }
    }

    fn oldest(&self) -> Option<EtcdVersion> {
        self.known.first().copied()
    }
}

/// The safety check of a request that is safe on every etcd version.
pub(super) fn always(_: &MemberStatus, _: &Versions) -> Result<(), UnsafeRequest> {
    Ok(())
}

/// Refuses a request that commits a Raft entry without a write, unless all members' versions are
/// known and free of the bugs that such an entry triggers.
pub(super) fn for_alarm_list(
    _: &MemberStatus,
    versions: &Versions,
) -> Result<(), UnsafeRequest> {
    for &version in &versions.known {
        if let Some(bug) = triggered_by_entries_without_writes(version) {
            let request = "this request";
            return Err(UnsafeRequest::Bug {
                request,
                version,
                bug,
            });
        }
    }
    if versions.is_complete {
        Ok(())
    } else {
        Err(UnsafeRequest::UnknownVersion)
    }
}

/// Refuses `AuthStatus` if a member may not understand it, or if [`for_alarm_list`] refuses.
pub(super) fn for_auth_status(
    member: &MemberStatus,
    versions: &Versions,
) -> Result<(), UnsafeRequest> {
    match versions.oldest() {
        Some(oldest) if oldest < FIRST_WITH_AUTH_STATUS => {
            Err(UnsafeRequest::NotUnderstood(oldest))
        }
        _ => for_alarm_list(member, versions),
    }
}

/// Refuses a login if any member may run a version with a known bug that logins trigger. All
/// members matter, because each reads the user's record when it applies the login.
pub(super) fn for_login(
    member: &MemberStatus,
    versions: &Versions,
) -> Result<(), UnsafeRequest> {
    let member_version = EtcdVersion::parse(&member.version);
    for version in versions.known.iter().copied().chain(member_version) {
        if let Some(bug) = triggered_by_login(version) {
            return Err(UnsafeRequest::Bug {
                request: "a login",
                version,
                bug,
            });
        }
    }
    Ok(())
}

/// Whether a member may run an etcd version that loses writes after a password change.
pub(crate) fn is_password_change_unsafe(published: &Published) -> bool {
    let versions = Versions::of(published).known;
    versions
        .into_iter()
        .any(|version| triggered_by_auth_changes(version).is_some())
}

/// Refuses a password change through a member of etcd 3.5 or later while another member may run
/// 3.4, which does not understand hashed passwords. All versions understand a password that a 3.4
/// member commits.
pub(super) fn for_password(
    member: &MemberStatus,
    versions: &Versions,
) -> Result<(), UnsafeRequest> {
    let hashes_passwords = EtcdVersion::parse(&member.version)
        .is_some_and(|own| own >= FIRST_WITH_HASHED_PASSWORDS);
    match versions.oldest() {
        Some(oldest) if hashes_passwords && oldest < FIRST_WITH_HASHED_PASSWORDS => {
            Err(UnsafeRequest::NotUnderstood(oldest))
        }
        _ => Ok(()),
    }
}

/// Refuses to defragment a member whose etcd version has a known defragmentation bug, unless the
/// member reports a NOSPACE alarm.
///
/// The known bugs are triggered only by changes during the defragmentation. A full database still
/// accepts deletions, but defragmentation is the only way to free space in it, so an operator may
/// request it in that case. The planner never starts one by itself on these versions.
pub(super) fn for_defragment(
    member: &MemberStatus,
    _: &Versions,
) -> Result<(), UnsafeRequest> {
    let mut alarms = member.errors.iter().filter_map(|error| Alarm::parse(error));
    if let Some(version) = EtcdVersion::parse(&member.version)
        && let Some(bug) = triggered_by_defragmentation(version)
        && !alarms.any(|alarm| alarm.kind == AlarmKind::NoSpace)
    {
        let request = "defragmentation";
        return Err(UnsafeRequest::Bug {
            request,
            version,
            bug,
        });
    }
    Ok(())
}
