//! Versions of etcd, and what each supports.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A version of etcd. A pre-release counts as its release.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(into = "String", try_from = "String")]
pub struct EtcdVersion {
    /// 3 in 3.5.30.
    pub major: u16,
    /// 5 in 3.5.30.
    pub minor: u16,
    /// 30 in 3.5.30.
    pub patch: u16,
}

impl EtcdVersion {
    /// The release `major.minor.patch`.
    pub const fn new(major: u16, minor: u16, patch: u16) -> Self {
        EtcdVersion {
            major,
            minor,
            patch,
        }
    }

    /// `3.5` of 3.5.30.
    pub fn minor_version(self) -> String {
        format!("{}.{}", self.major, self.minor)
    }

    /// Whether both have the same minor version.
    pub fn has_same_minor(self, other: EtcdVersion) -> bool {
        (self.major, self.minor) == (other.major, other.minor)
    }

    /// Parses `3.5.30`. Of `3.6.0-rc.1`, ignores what follows the dash.
    pub fn parse(text: &str) -> Option<Self> {
        let release = text.split(['-', '+']).next()?;
        let mut numbers = release.split('.').map(|number| number.parse().ok());
        let version = EtcdVersion {
            major: numbers.next()??,
            minor: numbers.next()??,
            patch: numbers.next()??,
        };
        numbers.next().is_none().then_some(version)
    }

    /// Parses the output of `etcd --version`, `etcdctl version` or `etcdutl version`. Of
    /// its lines, the first one with a version counts.
    pub fn from_program_output(output: &str) -> Option<Self> {
        output.lines().map(str::to_lowercase).find_map(|line| {
            let (_, version) = line.strip_prefix("etcd")?.rsplit_once("version:")?;
            EtcdVersion::parse(version.trim())
        })
    }

    /// Whether the version has a change that came with these patches of 3.4 and 3.5.
    /// `None` if the minor version never got it. All later minor versions have it.
    fn has_since(self, of_3_4: Option<u16>, of_3_5: Option<u16>) -> bool {
        let since = match (self.major, self.minor) {
            (3, 4) => of_3_4,
            (3, 5) => of_3_5,
            (3, 6..) | (4.., _) => Some(0),
            _ => None,
        };
        since.is_some_and(|patch| self.patch >= patch)
    }

    /// Accepts `--enable-v2`. 3.6 does not start with it.
    pub const fn accepts_enable_v2(self) -> bool {
        self.major == 3 && self.minor <= 5
    }

    /// Has `--feature-gates` (3.6).
    pub fn has_feature_gates(self) -> bool {
        self.has_since(None, None)
    }

    /// Uses pre-vote by default (3.5): a returning member asks the others before it
    /// starts an election.
    pub fn has_pre_vote_by_default(self) -> bool {
        self.has_since(None, Some(0))
    }

    /// `snapshot restore` accepts `--bump-revision` and `--mark-compacted` (3.4.27 in
    /// etcdctl, 3.5.10 in etcdutl).
    pub fn restore_bumps_revision(self) -> bool {
        self.has_since(Some(27), Some(10))
    }

    /// `snapshot restore` changes no key but the one that it appends, so it can run on a skeleton of the database.
    /// The tests prove that for 3.5 to 3.7, and a later version may do more.
    pub const fn restores_in_place(self) -> bool {
        matches!((self.major, self.minor), (3, 5..=7))
    }

    /// Whether etcd starts again if it is killed just after it has applied the leader's snapshot.
    ///
    /// Before 3.5.5, the database's consistent index can then be behind the Raft snapshot, and etcd
    /// fails to find a newer file (etcd#13933, etcd#14382). 3.4 stores a snapshot in another
    /// order in its early patches, and a later minor version has to be read and tested first.
    pub const fn survives_kill_after_snapshot(self) -> bool {
        matches!(
            (self.major, self.minor, self.patch),
            (3, 5, 5..) | (3, 6..=7, _)
        )
    }

    /// Has the call `AuthStatus` (3.5), by which a continuous backup notices changes of users and roles.
    pub fn supports_continuous_backup(self) -> bool {
        self.has_since(None, Some(0))
    }

    /// Accepts `--self-signed-cert-validity` (3.5). Before, it was always one year.
    pub fn signs_for_years(self) -> bool {
        self.has_since(None, Some(0))
    }

    /// Accepts `--client-cert-file` (3.5): what its JSON gateway shows to the member itself.
    pub fn has_gateway_certificate(self) -> bool {
        self.has_since(None, Some(0))
    }

    /// The flags that make etcd check its data and keep a returning member from
    /// disturbing the leader. Only their names differ between versions, and etcd does not
    /// start with an unknown flag. `compares`: whether etcd also compares its data with
    /// its peers' before it serves.
    ///
    /// etcd's compact hash check stays off. It keeps its hashes in memory, so a restarted member would
    /// hash its whole database in every period until the next compaction. The scheduler compares members.
    pub fn safety_flags(self, compares: bool) -> Vec<String> {
        let mut flags = Vec::new();
        if !self.has_pre_vote_by_default() {
            flags.push("--pre-vote=true".to_owned());
        }
        if self.has_feature_gates() {
            flags.push(format!(
                "--feature-gates=InitialCorruptCheck={compares},\
                 StopGRPCServiceOnDefrag=true"
            ));
            return flags;
        }
        flags.push(format!("--experimental-initial-corrupt-check={compares}"));
        if self.has_since(None, Some(14)) {
            flags.push("--experimental-stop-grpc-service-on-defrag=true".to_owned());
        }
        flags
    }

    /// The flag with which a peer may connect from an address that is not in its certificate.
    pub fn any_peer_source_flag(self) -> &'static str {
        if self.has_feature_gates() {
            "--peer-skip-client-san-verification=true"
        } else {
            "--experimental-peer-skip-client-san-verification=true"
        }
    }

    /// The flag for the number of entries that etcd keeps in memory after a snapshot, for
    /// members that are behind. Earlier versions always keep 5,000.
    pub fn catch_up_flag(self) -> Option<&'static str> {
        match self.has_since(None, Some(14)) {
            true if self.has_feature_gates() => Some("snapshot-catchup-entries"),
            true => Some("experimental-snapshot-catchup-entries"),
            false => None,
        }
    }

    /// The flags that make etcd log JSON lines to standard error. 3.4 uses an older
    /// format by default. Later versions have only JSON.
    pub fn json_log_flags(self) -> Vec<String> {
        let mut flags = Vec::new();
        if self.minor <= 4 {
            flags.push("--logger=zap".to_owned());
        }
        flags.push("--log-outputs=stderr".to_owned());
        flags
    }
}

impl fmt::Display for EtcdVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

impl From<EtcdVersion> for String {
    fn from(version: EtcdVersion) -> Self {
        version.to_string()
    }
}

impl TryFrom<String> for EtcdVersion {
    type Error = String;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        EtcdVersion::parse(&text)
            .ok_or_else(|| format!("{text:?} is not an etcd version such as 3.5.30"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(text: &str) -> EtcdVersion {
        EtcdVersion::parse(text).unwrap()
    }

    #[test]
    fn versions_are_read() {
        let check = |text: &str, expected: Option<&str>| {
            let read = EtcdVersion::parse(text).map(|version| version.to_string());
            assert_eq!(read.as_deref(), expected, "{text}");
        };
        check("3.5.30", Some("3.5.30"));
        check("3.6.0-rc.1", Some("3.6.0"));
        check("3.6.1+vendor", Some("3.6.1"));
        for bad in [
            "", "3", "3.5", "3.5.x", "3.5.1.2", "v3.5.1", "+3.5.1", "3..1",
        ] {
            check(bad, None);
        }
    }

    #[test]
    fn versions_are_ordered() {
        let ascending = ["3.4.23", "3.4.100", "3.5.9", "3.5.30", "3.6.0"];
        assert!(ascending.map(version).is_sorted());
    }

    /// The output of the programs of 3.4.23 and 3.5.30.
    #[test]
    fn program_output_is_read() {
        #[track_caller]
        fn check(output: &str, expected: &str) {
            let read = EtcdVersion::from_program_output(output).unwrap();
            assert_eq!(read.to_string(), expected);
        }
        check(
            "etcd Version: 3.5.30\nGit SHA: Not provided (use ./build instead of go build)\n\
             Go Version: go1.26.4\nGo OS/Arch: linux/amd64\n",
            "3.5.30",
        );
        check("etcdctl version: 3.4.23\nAPI version: 3.4\n", "3.4.23");
        check("etcdutl version: 3.5.30\nAPI version: 3.5\n", "3.5.30");
        assert_eq!(
            EtcdVersion::from_program_output("Go Version: go1.26.4\n"),
            None
        );
    }

    #[test]
    fn what_versions_can_do() {
        #[track_caller]
        fn check(question: fn(EtcdVersion) -> bool, no: &[&str], yes: &[&str]) {
            for text in no {
                assert!(!question(version(text)), "{text}");
            }
            for text in yes {
                assert!(question(version(text)), "{text}");
            }
        }
        check(
            EtcdVersion::accepts_enable_v2,
            &["3.6.0", "4.0.0"],
            &["3.4.23", "3.5.30"],
        );
        check(EtcdVersion::has_feature_gates, &["3.5.30"], &["3.6.0"]);
        check(
            EtcdVersion::restore_bumps_revision,
            &["3.4.26", "3.5.9"],
            &["3.4.27", "3.5.10", "3.6.0"],
        );
    }

    #[test]
    fn safety_flags_speak_each_versions_language() {
        #[track_caller]
        fn check(text: &str, expected: &str) {
            assert_eq!(
                version(text).safety_flags(true).join(" "),
                expected,
                "{text}"
            );
        }
        check(
            "3.4.23",
            "--pre-vote=true --experimental-initial-corrupt-check=true",
        );
        check("3.5.9", "--experimental-initial-corrupt-check=true");
        check("3.5.10", "--experimental-initial-corrupt-check=true");
        check(
            "3.5.30",
            "--experimental-initial-corrupt-check=true \
             --experimental-stop-grpc-service-on-defrag=true",
        );
        check(
            "3.6.0",
            "--feature-gates=InitialCorruptCheck=true,\
             StopGRPCServiceOnDefrag=true",
        );
    }
}
