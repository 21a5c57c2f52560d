//! Which etcd version may follow which.
//!
//! These are etcd's rules. A cluster is upgraded by one minor version at a time, and its
//! version is that of its oldest member. As long as one member has the older minor
//! version, the others can return to it. Once all have the newer one, the older etcd
//! cannot read the data any more, unless etcd converts it first ([`Way::Downgrade`]).

use std::fmt;

use crate::model::programs::EtcdVersion;

/// The first patch of a minor version from which an upgrade to the next minor is safe.
const LEFT_FROM: [(EtcdVersion, &str); 2] = [
    // etcd's upgrade guide to 3.6; etcd#19557, etcd#20793, etcd#20995.
    (
        EtcdVersion::new(3, 5, 32),
        "with older ones, members that joined as learners may lose their votes on the \
         way, and removed members may come back",
    ),
    // etcd's upgrade guide to 3.7.
    (
        EtcdVersion::new(3, 6, 11),
        "etcd's upgrade guide asks for it",
    ),
];

/// The first patch of a minor version that can follow the minor version before.
const ENTERED_FROM: [(EtcdVersion, &str); 1] = [
    // etcd#22804.
    (
        EtcdVersion::new(3, 7, 4),
        "older ones can fail to start on data that an older etcd has written",
    ),
];

/// The first patch of a minor version that can be downgraded.
const GOES_BACK_FROM: [(EtcdVersion, &str); 1] = [
    // etcd#22201.
    (
        EtcdVersion::new(3, 7, 2),
        "older ones can refuse to convert their data",
    ),
];

/// The first minor version that can be downgraded. 3.5 also has the call and reports that
/// a downgrade to 3.4 is valid. But enabling it exceeds etcd's time limit, the cluster
/// stays at 3.5, and 3.4 ends on its data (tried with 3.5.30 and 3.4.23).
const HAS_DOWNGRADE: (u16, u16) = (3, 6);

/// The first patch of a minor version that can be defragmented while it applies changes. Earlier ones have etcd#20653,
/// and those before 3.5.6 also etcd#14685.
const SAFE_DEFRAGMENTATION_FROM: [EtcdVersion; 3] = [
    EtcdVersion::new(3, 4, 38),
    EtcdVersion::new(3, 5, 23),
    EtcdVersion::new(3, 6, 5),
];

/// The patch release to upgrade to, if a defragmentation can corrupt the data of a member with this version.
#[must_use]
pub fn defragmentation_fixed_in(version: EtcdVersion) -> Option<EtcdVersion> {
    SAFE_DEFRAGMENTATION_FROM.into_iter().find(|fixed_in| {
        let is_same_minor =
            (fixed_in.major, fixed_in.minor) == (version.major, version.minor);
        is_same_minor && version < *fixed_in
    })
}

/// How members get another version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// One member after the other.
    Members,
    /// One member after the other, once etcd has agreed to the downgrade and has
    /// converted the data of all members.
    Downgrade,
}

/// Why a version may not follow the running ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionRefusal {
    /// The major version differs.
    OtherMajor {
        /// The running version.
        from: EtcdVersion,
    },
    /// The upgrade would skip a minor version.
    SkipsMinor {
        /// The oldest running version.
        from: EtcdVersion,
        /// The wanted version.
        to: EtcdVersion,
    },
    /// A downgrade to an older minor version, which the running etcd does not support.
    OlderMinor {
        /// The oldest running version.
        from: EtcdVersion,
        /// The wanted version.
        to: EtcdVersion,
    },
    /// A downgrade by more than one minor version.
    TooFarBack {
        /// The newest running version.
        from: EtcdVersion,
        /// The wanted version.
        to: EtcdVersion,
    },
    /// An upgrade to the next minor version needs a newer patch first.
    PatchFirst {
        /// The running version.
        from: EtcdVersion,
        /// The first suitable patch.
        first: EtcdVersion,
        /// The reason.
        why: &'static str,
    },
    /// The wanted version cannot take over the data of the minor version before.
    LaterPatch {
        /// The first suitable patch.
        first: EtcdVersion,
        /// The reason.
        why: &'static str,
    },
}

/// The entry of `rules` that `version` is too old for.
fn too_old_for(
    rules: &'static [(EtcdVersion, &'static str)],
    version: EtcdVersion,
) -> Option<(EtcdVersion, &'static str)> {
    let of_minor = |first: &EtcdVersion| {
        (first.major, first.minor) == (version.major, version.minor) && version < *first
    };
    rules.iter().copied().find(|(first, _)| of_minor(first))
}

/// How members with these versions may get another one. If no running version is known,
/// every version is allowed.
///
/// # Errors
///
/// Why the version is refused.
pub fn judge(running: &[EtcdVersion], to: EtcdVersion) -> Result<Way, VersionRefusal> {
    let (Some(from), Some(newest)) = (running.iter().min(), running.iter().max()) else {
        return Ok(Way::Members);
    };
    let (from, newest) = (*from, *newest);
    if running.iter().any(|from| from.major != to.major) {
        return Err(VersionRefusal::OtherMajor { from });
    }
    if to.minor < from.minor {
        if (from.major, from.minor) < HAS_DOWNGRADE {
            return Err(VersionRefusal::OlderMinor { from, to });
        }
        if newest.minor > to.minor + 1 {
            return Err(VersionRefusal::TooFarBack { from: newest, to });
        }
        let running = running.iter().copied();
        let too_old =
            running.filter_map(|from| Some((from, too_old_for(&GOES_BACK_FROM, from)?)));
        if let Some((from, (first, why))) = too_old.min() {
            return Err(VersionRefusal::PatchFirst { from, first, why });
        }
        return Ok(Way::Downgrade);
    }
    if to.minor > from.minor + 1 {
        return Err(VersionRefusal::SkipsMinor { from, to });
    }
    let leaving = running.iter().filter(|from| from.minor < to.minor);
    // Half-way, the way to the end is the shorter one.
    let begins = running.iter().all(|from| from.minor < to.minor);
    for from in leaving.copied() {
        if let Some((first, why)) = too_old_for(&LEFT_FROM, from).filter(|_| begins) {
            return Err(VersionRefusal::PatchFirst { from, first, why });
        }
        if let Some((first, why)) = too_old_for(&ENTERED_FROM, to) {
            return Err(VersionRefusal::LaterPatch { first, why });
        }
    }
    Ok(Way::Members)
}

impl fmt::Display for VersionRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            VersionRefusal::OtherMajor { from } => write!(
                f,
                "members run {from}, and this release cannot change the major version"
            ),
            VersionRefusal::SkipsMinor { from, to } => write!(
                f,
                "etcd upgrades one minor version at a time, and a member runs {from}. \
                 Upgrade to the newest {}.{} first, then to {to}",
                from.major,
                from.minor + 1
            ),
            VersionRefusal::OlderMinor { from, to } => write!(
                f,
                "all members run {from} or later, and etcd cannot downgrade to {}.{}. Only \
                 etcd 3.6 and later can downgrade",
                to.major, to.minor
            ),
            VersionRefusal::TooFarBack { from, to } => write!(
                f,
                "etcd downgrades one minor version at a time, and a member runs {from}. \
                 Downgrade to {}.{} first, then to {to}",
                from.major,
                from.minor - 1
            ),
            VersionRefusal::PatchFirst { from, first, why } => write!(
                f,
                "a member runs {from}. Upgrade to {first} or later of {}.{} first: {why}",
                first.major, first.minor
            ),
            VersionRefusal::LaterPatch { first, why } => {
                write!(f, "choose {first} or later: {why}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_come_after_what() {
        #[track_caller]
        fn check(running: &str, to: &str, expected: &str) {
            let read = |text: &str| EtcdVersion::parse(text).unwrap();
            let running: Vec<EtcdVersion> =
                running.split_whitespace().map(read).collect();
            let judged = judge(&running, read(to));
            let found = match judged {
                Ok(Way::Members) => "fine".to_owned(),
                Ok(Way::Downgrade) => "by a downgrade".to_owned(),
                Err(why) => why.to_string(),
            };
            assert!(found.contains(expected), "{running:?} {to}: {found}");
        }
        check("", "3.6.1", "fine");
        check("3.4.23 3.4.23", "3.4.23", "fine");
        check("3.5.16", "3.5.30", "fine");
        check("3.5.30", "3.5.16", "fine");
        check("3.4.23 3.4.23 3.4.23", "3.5.30", "fine");
        // In the middle of an upgrade, and back.
        check("3.4.23 3.5.30 3.5.30", "3.5.30", "fine");
        check("3.4.23 3.5.30 3.5.30", "3.4.23", "fine");
        check("3.4.23 3.5.30", "3.6.14", "one minor version at a time");
        check(
            "3.4.23",
            "3.6.14",
            "a member runs 3.4.23. Upgrade to the newest 3.5 first, then to 3.6.14",
        );
        check("3.5.30 3.5.30", "3.4.23", "cannot downgrade to 3.4");
        check("3.6.14 3.6.11", "3.5.30", "by a downgrade");
        check("3.7.2", "3.6.14", "by a downgrade");
        // In the middle of a downgrade, and up again.
        check("3.5.30 3.6.14", "3.5.30", "fine");
        check("3.5.30 3.6.14", "3.6.14", "fine");
        check(
            "3.7.1",
            "3.5.30",
            "one minor version at a time, and a member runs 3.7.1. Downgrade to 3.6 first",
        );
        check(
            "3.6.14 3.7.1",
            "3.5.30",
            "a member runs 3.7.1. Downgrade to 3.6 first",
        );
        check(
            "3.5.16 3.5.30",
            "3.6.14",
            "runs 3.5.16. Upgrade to 3.5.32 or later",
        );
        check("3.5.31", "3.6.14", "Upgrade to 3.5.32 or later");
        check("3.5.32", "3.6.14", "fine");
        check("3.6.10", "3.7.4", "Upgrade to 3.6.11 or later");
        check("3.6.11", "3.7.4", "fine");
        check("3.6.17", "3.7.3", "choose 3.7.4 or later");
        // Who runs it already may take any patch.
        check("3.7.3", "3.7.1", "fine");
        check(
            "3.7.1",
            "3.6.14",
            "runs 3.7.1. Upgrade to 3.7.2 or later of 3.7 first",
        );
        check("3.7.2 3.6.14", "3.6.14", "fine");
        check("3.5.30", "4.0.0", "change the major version");
    }
}
