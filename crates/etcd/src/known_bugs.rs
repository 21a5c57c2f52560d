//! Bugs of etcd that can lose data, by version. They are shown as warnings wherever a
//! version is chosen or shown.
//!
//! Sources: etcd's changelogs of 3.4 to 3.7, its post-mortem on 3.5 data inconsistency,
//! and the named issues. Not listed: bugs of versions before 3.4, bugs that only stop or
//! slow etcd unless our own requests can trigger them,
//! and bugs that no version is free of yet (etcd#21178 and etcd#21610: a member
//! that joins anew at an old address can stop or remove itself; etcd#22376: a compaction can
//! drop keys, which `etcd_keys::compaction` avoids).

use std::fmt;

use etcd_launch::EtcdVersion;

/// A bug that can lose data, or show it to the wrong reader.
#[derive(Debug, PartialEq, Eq)]
pub struct DataBug {
    /// The issue or advisory that describes it.
    pub id: &'static str,
    /// What happens and when, in one sentence without a full stop.
    pub text: &'static str,
    /// The affected versions.
    pub affected: &'static [AffectedLine],
}

/// The affected versions of one minor version.
#[derive(Debug, PartialEq, Eq)]
pub struct AffectedLine {
    /// The first version with the bug.
    pub first: EtcdVersion,
    /// The first later version without it. It has another minor version if this one never
    /// got the fix.
    pub fixed_in: EtcdVersion,
}

impl DataBug {
    /// The first later version without this bug. `None` if `version` does not have it.
    pub fn fixed_in(&self, version: EtcdVersion) -> Option<EtcdVersion> {
        self.affected
            .iter()
            .find(|line| line.first <= version && version < line.fixed_in)
            .map(|line| line.fixed_in)
    }
}

impl fmt::Display for DataBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fixed_in = self.affected.iter().map(|line| line.fixed_in.to_string());
        let fixed_in = fixed_in.collect::<Vec<_>>().join(", ");
        write!(f, "{}: {} (fixed in {fixed_in})", self.id, self.text)
    }
}

/// The bugs of `version`, in the order of [`DATA_BUGS`].
pub fn known_data_bugs(version: EtcdVersion) -> Vec<&'static DataBug> {
    DATA_BUGS
        .iter()
        .filter(|bug| bug.fixed_in(version).is_some())
        .collect()
}

/// A bug that loses data in normal use, so versions with it should not be chosen. The
/// other bugs need a rare situation, or a call that can be avoided.
const IN_ORDINARY_SERVICE: &str = "etcd#13766";

/// The same for clusters with one member.
const FOR_ONE_MEMBER: &str = "etcd#14370";

/// The bug because of which a cluster with this number of members should not get
/// `version`. Also the first version of the same minor version without such a bug.
pub fn not_to_be_chosen(
    version: EtcdVersion,
    members: u64,
) -> Option<(&'static DataBug, EtcdVersion)> {
    let stands_against = |bug: &&'static DataBug| {
        bug.id == IN_ORDINARY_SERVICE || bug.id == FOR_ONE_MEMBER && members == 1
    };
    let bugs = known_data_bugs(version).into_iter().filter(stands_against);
    let bugs: Vec<_> = bugs
        .filter_map(|bug| Some((bug, bug.fixed_in(version)?)))
        .collect();
    let fixed_in = bugs.iter().map(|(_, fixed_in)| *fixed_in).max()?;
    // The first patch without them must not bring a new one.
    let fixed_in = triggered_by_entries_without_writes(fixed_in)
        .and_then(|bug| bug.fixed_in(fixed_in))
        .unwrap_or(fixed_in);
    bugs.first().map(|(bug, _)| (*bug, fixed_in))
}

/// The version to update to because of these bugs: the patch of the same minor version that
/// has the fewest, or else a later minor version that has none. `None` if `version` has none.
pub fn update_against_bugs(version: EtcdVersion) -> Option<EtcdVersion> {
    let fixes = |of| DATA_BUGS.iter().filter_map(move |bug| bug.fixed_in(of));
    let patch = fixes(version)
        .filter(|fix| fix.minor == version.minor)
        .max();
    let newest =
        || std::iter::successors(fixes(version).max(), |it| fixes(*it).max()).last();
    patch.or_else(newest)
}

/// The ids of bugs that a defragmentation can trigger.
const TRIGGERED_BY_DEFRAGMENTATION: [&str; 2] = ["etcd#14685", "etcd#20653"];

/// A bug of `version` that a defragmentation can trigger while clients write.
pub fn triggered_by_defragmentation(version: EtcdVersion) -> Option<&'static DataBug> {
    known_data_bugs(version)
        .into_iter()
        .find(|bug| TRIGGERED_BY_DEFRAGMENTATION.contains(&bug.id))
}

const BY_ENTRIES_WITHOUT_WRITES: &str = "etcd#14382";

/// A bug of `version` that Raft entries trigger whose application does not touch the database: those of
/// `AlarmList` and `AuthStatus`. They leave the consistent index behind that of the next Raft snapshot.
pub fn triggered_by_entries_without_writes(
    version: EtcdVersion,
) -> Option<&'static DataBug> {
    known_data_bugs(version)
        .into_iter()
        .find(|bug| bug.id == BY_ENTRIES_WITHOUT_WRITES)
}

const BY_AUTH_CHANGES: &str = "etcd#11651";

/// A bug of `version` that a change of users, roles or passwords triggers at a member's next restart.
pub fn triggered_by_auth_changes(version: EtcdVersion) -> Option<&'static DataBug> {
    known_data_bugs(version)
        .into_iter()
        .find(|bug| bug.id == BY_AUTH_CHANGES)
}

const BY_LOGIN: &str = "etcd#11405";

/// A bug of `version` that a login as an existing user triggers, whatever the password.
pub fn triggered_by_login(version: EtcdVersion) -> Option<&'static DataBug> {
    known_data_bugs(version)
        .into_iter()
        .find(|bug| bug.id == BY_LOGIN)
}

/// The versions from `3.minor.first` up to, but without, `3.minor.fixed_in`.
const fn line(minor: u16, first: u16, fixed_in: u16) -> AffectedLine {
    AffectedLine {
        first: EtcdVersion::new(3, minor, first),
        fixed_in: EtcdVersion::new(3, minor, fixed_in),
    }
}

/// All versions before 3.7: the older ones never got the fix.
const BEFORE_3_7: AffectedLine = AffectedLine {
    first: EtcdVersion::new(3, 4, 0),
    fixed_in: EtcdVersion::new(3, 7, 0),
};

/// The versions before 3.5.37, 3.6.18 and 3.7.5. etcd 3.4 never got those fixes.
const BEFORE_DECEMBER_2026: &[AffectedLine] = &[
    AffectedLine {
        first: EtcdVersion::new(3, 4, 0),
        fixed_in: EtcdVersion::new(3, 5, 37),
    },
    line(6, 0, 18),
    line(7, 0, 5),
];

/// All listed bugs, roughly from worst to mildest.
pub const DATA_BUGS: &[DataBug] = &[
    DataBug {
        id: "etcd#13766",
        text: "a member that crashes under load can come back with other data than \
               its peers and serve it",
        affected: &[line(5, 0, 3)],
    },
    DataBug {
        id: "etcd#14370",
        text: "a cluster of one member can lose acknowledged writes in a crash",
        affected: &[line(4, 0, 21), line(5, 0, 5)],
    },
    DataBug {
        id: BY_AUTH_CHANGES,
        text: "with authentication on, a member that restarts after a change of users \
               or roles can silently drop acknowledged writes",
        affected: &[line(4, 0, 8)],
    },
    DataBug {
        id: BY_ENTRIES_WITHOUT_WRITES,
        text: "after requests such as `alarm list`, a member that crashes can be \
               unable to open its data",
        affected: &[line(5, 3, 5)],
    },
    DataBug {
        id: "etcd#20653",
        text: "a member that receives a snapshot while it is defragmented can end \
               with corrupt data",
        affected: &[line(4, 0, 38), line(5, 0, 23), line(6, 0, 5)],
    },
    DataBug {
        id: "etcd#14685",
        text: "a crash during defragmentation can leave a member with other \
               revisions than its peers",
        affected: &[line(5, 0, 6)],
    },
    DataBug {
        id: "etcd#17780",
        text: "a crash during compaction can make revisions go backwards",
        affected: &[line(4, 0, 32), line(5, 0, 14)],
    },
    DataBug {
        id: "etcd#18799",
        text: "a transaction that fails midway can be applied in part",
        affected: &[line(5, 0, 17)],
    },
    DataBug {
        id: "etcd#18667",
        text: "a transaction that also reads an already compacted revision \
               can write on some members and not on others",
        affected: &[BEFORE_3_7],
    },
    DataBug {
        id: "etcd#18475",
        text: "compaction at the revision of a deletion can drop the deletion's \
               record, so that members disagree and watchers miss it",
        affected: &[line(4, 0, 34), line(5, 0, 16)],
    },
    DataBug {
        id: "etcd#14571",
        text: "a member that caught up by snapshot can authorize users with a stale \
               auth store, so that members disagree",
        affected: &[line(4, 0, 22), line(5, 0, 6)],
    },
    DataBug {
        id: "etcd#22378",
        text: "after a power failure, a member that had just caught up by \
               snapshot can miss the file",
        affected: &[line(5, 0, 35), line(6, 0, 15), line(7, 0, 2)],
    },
    DataBug {
        id: "etcd#22998",
        text: "after a power failure, a member that had just been defragmented can \
               lose its later writes",
        affected: BEFORE_DECEMBER_2026,
    },
    DataBug {
        id: "etcd#22636",
        text: "a comparison of data while a member takes in a snapshot can \
               raise a false alarm of corruption",
        affected: &[line(5, 0, 35), line(6, 0, 16), line(7, 0, 3)],
    },
    DataBug {
        id: "etcd#20418",
        text: "reads that should be linearizable can be stale after a process was \
               paused or the leader changed",
        affected: &[line(4, 20, 42), line(5, 0, 28), line(6, 0, 9)],
    },
    DataBug {
        id: "etcd#22652",
        text: "a leader that removed itself can answer with stale data",
        affected: &[line(5, 0, 36)],
    },
    DataBug {
        id: "etcd#15247",
        text: "a leader whose disk hangs can revoke the leases of live clients, \
               which deletes their keys",
        affected: &[line(4, 0, 31), line(5, 0, 13)],
    },
    DataBug {
        id: "etcd#20616",
        text: "a lease can be reported as renewed although it is gone",
        affected: &[line(4, 0, 38), line(5, 0, 23), line(6, 0, 5)],
    },
    DataBug {
        id: "etcd#19557",
        text: "promoted learners are stored as learners; after an upgrade to 3.6 \
               they may be learners again and the cluster may not start",
        affected: &[line(5, 1, 24)],
    },
    DataBug {
        id: "etcd#20995",
        text: "removed members stay in the store and can come back after an \
               upgrade to 3.6",
        affected: &[line(5, 0, 26)],
    },
    DataBug {
        id: "etcd#20339",
        text: "starting with force-new-cluster can leave old members or learners \
               in the new cluster",
        affected: &[line(5, 0, 25), line(6, 0, 6)],
    },
    DataBug {
        id: "etcd#22685",
        text: "starting with force-new-cluster can keep the member from \
               ever starting again",
        affected: &[line(5, 0, 36), line(6, 0, 17), line(7, 0, 4)],
    },
    DataBug {
        id: "etcd#21694",
        text: "updating the peer urls of a learner gives it a vote before it has \
               caught up",
        affected: &[line(5, 0, 31), line(6, 0, 12)],
    },
    DataBug {
        id: "etcd#15548",
        text: "a restore at the same addresses can raise a false alarm of \
               corruption",
        affected: &[line(4, 0, 28), line(5, 0, 10)],
    },
    DataBug {
        id: "etcd#15919",
        text: "a restart during a compaction can raise a false alarm of \
               corruption",
        affected: &[line(5, 5, 10)],
    },
    DataBug {
        id: BY_LOGIN,
        text: "a login as a user that etcd 3.3 has created crashes the member",
        affected: &[line(4, 0, 4)],
    },
    DataBug {
        id: "etcd#22386",
        text: "with authentication on, users can do more than their roles \
               allow while the database is full",
        affected: &[line(5, 0, 36)],
    },
    DataBug {
        id: "CVE-2026-33413",
        text: "with authentication on, several calls (member list and alarms \
               among them) answer without it",
        affected: &[line(4, 0, 42), line(5, 0, 28), line(6, 0, 9)],
    },
    DataBug {
        id: "CVE-2026-33343",
        text: "with authentication on, nested transactions bypass role \
               checks",
        affected: &[line(4, 0, 42), line(5, 0, 28), line(6, 0, 9)],
    },
    DataBug {
        id: "CVE-2026-44283",
        text: "with authentication on, transactions can read keys that the \
               role of the user forbids",
        affected: &[line(4, 0, 44), line(5, 0, 30), line(6, 0, 11)],
    },
    DataBug {
        id: "etcd#22867",
        text: "with authentication on, a request with an empty range_end can reach \
               keys that the role of the user forbids",
        affected: BEFORE_DECEMBER_2026,
    },
    DataBug {
        id: "GHSA-3wh4-j44w-pg92",
        text: "revoked client certificates are accepted when \
               listen-client-http-urls is set",
        affected: &[line(5, 0, 32), line(6, 0, 13)],
    },
    DataBug {
        id: "GHSA-xg4h-6gfc-h4m8",
        text: "a user who may read one key can watch every key that sorts after it",
        affected: &[line(5, 0, 33), line(6, 0, 14), line(7, 0, 1)],
    },
    DataBug {
        id: "GHSA-6vch-q96h-7gc3",
        text: "clients that begin a TLS connection and fall silent hold it \
               for ever, until new ones are refused",
        affected: &[line(5, 0, 33), line(6, 0, 14), line(7, 0, 1)],
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bugs_of_the_versions_that_debian_has() {
        #[track_caller]
        fn check(version: &str, expected: &str) {
            let bugs = known_data_bugs(EtcdVersion::parse(version).unwrap());
            let ids: Vec<&str> = bugs.iter().map(|bug| bug.id).collect();
            assert_eq!(ids.join(" "), expected, "{version}");
        }
        check(
            "3.4.23",
            "etcd#20653 etcd#17780 etcd#18667 etcd#18475 etcd#22998 etcd#20418 etcd#15247 \
             etcd#20616 etcd#15548 CVE-2026-33413 CVE-2026-33343 CVE-2026-44283 etcd#22867",
        );
        check(
            "3.5.16",
            "etcd#20653 etcd#18799 etcd#18667 etcd#22378 etcd#22998 etcd#22636 etcd#20418 \
             etcd#22652 etcd#20616 etcd#19557 etcd#20995 etcd#20339 etcd#22685 etcd#21694 \
             etcd#22386 CVE-2026-33413 CVE-2026-33343 CVE-2026-44283 etcd#22867 \
             GHSA-3wh4-j44w-pg92 GHSA-xg4h-6gfc-h4m8 GHSA-6vch-q96h-7gc3",
        );
        check(
            "3.5.30",
            "etcd#18667 etcd#22378 etcd#22998 etcd#22636 etcd#22652 etcd#22685 etcd#21694 \
             etcd#22386 etcd#22867 GHSA-3wh4-j44w-pg92 GHSA-xg4h-6gfc-h4m8 GHSA-6vch-q96h-7gc3",
        );
        check("3.5.36", "etcd#18667 etcd#22998 etcd#22867");
        check("3.5.37", "etcd#18667");
        check("3.6.17", "etcd#18667 etcd#22998 etcd#22867");
        check("3.6.18", "etcd#18667");
        check("3.7.3", "etcd#22998 etcd#22685 etcd#22867");
        check("3.7.4", "etcd#22998 etcd#22867");
        check("3.7.5", "");
    }

    #[test]
    fn a_bug_says_where_it_is_fixed() {
        let bugs = known_data_bugs(EtcdVersion::new(3, 4, 31));
        let bug = bugs.iter().find(|bug| bug.id == "etcd#17780").unwrap();
        let fixed_in = bug.fixed_in(EtcdVersion::new(3, 4, 31));
        assert_eq!(fixed_in, Some(EtcdVersion::new(3, 4, 32)));
        assert_eq!(bug.fixed_in(EtcdVersion::new(3, 4, 32)), None);
        assert_eq!(
            bug.to_string(),
            "etcd#17780: a crash during compaction can make revisions go backwards \
             (fixed in 3.4.32, 3.5.14)"
        );
    }

    #[test]
    fn what_nobody_should_choose() {
        #[track_caller]
        fn check(version: &str, members: u64, expected: Option<(&str, &str)>) {
            let found = not_to_be_chosen(EtcdVersion::parse(version).unwrap(), members);
            let found = found.map(|(bug, fixed_in)| (bug.id, fixed_in.to_string()));
            let found = found
                .as_ref()
                .map(|(id, fixed_in)| (*id, fixed_in.as_str()));
            assert_eq!(found, expected, "{version}");
        }
        check("3.5.0", 3, Some(("etcd#13766", "3.5.5")));
        check("3.5.1", 1, Some(("etcd#13766", "3.5.5")));
        check("3.5.3", 3, None);
        check("3.5.4", 1, Some(("etcd#14370", "3.5.5")));
        check("3.4.20", 1, Some(("etcd#14370", "3.4.21")));
        check("3.4.23", 1, None);
        check("3.5.30", 3, None);
    }

    #[test]
    fn what_to_upgrade_to() {
        #[track_caller]
        fn check(version: &str, expected: Option<&str>) {
            let found = update_against_bugs(EtcdVersion::parse(version).unwrap());
            let found = found.map(|version| version.to_string());
            assert_eq!(found.as_deref(), expected, "{version}");
        }
        check("3.4.23", Some("3.4.44"));
        check("3.5.30", Some("3.5.37"));
        check("3.5.37", Some("3.7.5"));
        check("3.6.17", Some("3.6.18"));
        check("3.6.18", Some("3.7.5"));
        check("3.7.4", Some("3.7.5"));
        check("3.7.5", None);
    }

    #[test]
    fn the_table_is_sound() {
        for bug in DATA_BUGS {
            assert!(
                !bug.affected.is_empty() && !bug.text.ends_with('.'),
                "{}",
                bug.id
            );
            for line in bug.affected {
                assert!(line.first < line.fixed_in, "{}", bug.id);
            }
            let same_id = DATA_BUGS.iter().filter(|other| other.id == bug.id).count();
            assert_eq!(same_id, 1, "{}", bug.id);
        }
    }

    #[test]
    fn versions_that_are_not_to_be_defragmented() {
        #[track_caller]
        fn check(version: &str, expected: Option<&str>) {
            let bug = triggered_by_defragmentation(EtcdVersion::parse(version).unwrap());
            assert_eq!(bug.map(|bug| bug.id), expected, "{version}");
        }
        check("3.4.23", Some("etcd#20653"));
        check("3.5.5", Some("etcd#20653"));
        check("3.5.22", Some("etcd#20653"));
        check("3.5.23", None);
        check("3.5.30", None);
        check("3.6.4", Some("etcd#20653"));
        check("3.6.5", None);
        // etcd#22998 also needs a power failure, so it is only reported.
        check("3.7.4", None);
    }
}
