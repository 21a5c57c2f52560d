//! The programs that agents download for a member: etcd and the executor.
//!
//! They belong to the launch configuration. So a member that crashes, waits for its update or returns
//! to its old launch configuration gets exactly the programs of its launch configuration, whatever the scheduler was
//! started with since.

use std::collections::{BTreeMap, BTreeSet};

pub use etcd_launch::EtcdVersion;
use etcd_launch::{EtcdProgram, Sha256};
use serde::{Deserialize, Serialize};

use crate::model::state::{PersistedState, Slot};
use crate::model::target::LaunchConfig;

/// The programs of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Programs {
    /// The directory in the sandbox with etcd's programs. `.` if the fetcher puts them at
    /// the top.
    pub directory: String,
    /// The checksums of etcd's programs that the scheduler serves, by file name.
    pub checksums: BTreeMap<String, Sha256>,
    /// The release archive with etcd, if agents download it from elsewhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<Archive>,
    /// The executor. `None` in records of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub executor: Option<ExecutorProgram>,
    /// The version of etcd. `None` if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<EtcdVersion>,
}

/// An archive that agents download from elsewhere.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archive {
    /// The address of the archive.
    pub uri: String,
    /// Its checksum.
    pub sha256: Sha256,
}

/// The executor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutorProgram {
    /// Its checksum.
    pub sha256: Sha256,
    /// Where agents download it. `None` if from the scheduler.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uri: Option<String>,
}

impl Programs {
    /// What the executor needs to know about etcd's programs.
    pub fn etcd(&self) -> EtcdProgram {
        EtcdProgram {
            directory: self.directory.clone(),
            checksums: self.checksums.clone(),
        }
    }

    /// Whether both have the same etcd, by checksums.
    pub fn has_same_etcd(&self, other: &Programs) -> bool {
        let archive_of = |programs: &Programs| {
            let archive = programs.archive.as_ref();
            archive.map(|archive| archive.sha256.clone())
        };
        self.directory == other.directory
            && self.checksums == other.checksums
            && archive_of(self) == archive_of(other)
    }

    /// The checksums of all programs that the scheduler itself serves.
    pub fn served(&self) -> BTreeSet<&Sha256> {
        let executor = self.executor.as_ref().filter(|it| it.uri.is_none());
        let executor = executor.map(|executor| &executor.sha256);
        self.checksums.values().chain(executor).collect()
    }

    /// Takes the download addresses and the etcd version from `present`, where it has the same programs.
    pub fn adopt(&mut self, present: &Programs) {
        let executor = self.executor.as_ref().map(|it| &it.sha256);
        if executor == present.executor.as_ref().map(|it| &it.sha256) {
            self.executor.clone_from(&present.executor);
        }
        if self.has_same_etcd(present) {
            self.archive.clone_from(&present.archive);
            self.version = present.version.or(self.version);
        }
    }
}

impl PersistedState {
    /// The launch configurations of all members.
    pub fn launch_configs_in_use(&self) -> impl Iterator<Item = &LaunchConfig> {
        self.slots()
            .values()
            .filter_map(|slot| slot.launch_config())
    }

    /// The launch configurations of all members, and those that a failed update would return to.
    pub fn launch_configs(&self) -> impl Iterator<Item = &LaunchConfig> {
        let updating = self
            .slots()
            .values()
            .filter_map(|slot| slot.update_attempt());
        let before = updating.filter_map(|updating| updating.previous_config.as_ref());
        self.launch_configs_in_use().chain(before)
    }

    /// The same, mutable.
    pub fn launch_configs_mut(&mut self) -> impl Iterator<Item = &mut LaunchConfig> {
        self.slots_mut()
            .values_mut()
            .flat_map(Slot::launch_configs_mut)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(letter: &str) -> Sha256 {
        letter.repeat(64).parse().unwrap()
    }

    fn programs(etcd: &str, executor: Option<&str>) -> Programs {
        Programs {
            directory: ".".into(),
            checksums: [("etcd".to_owned(), sum(etcd))].into(),
            archive: None,
            executor: executor.map(|letter| ExecutorProgram {
                sha256: sum(letter),
                uri: None,
            }),
            version: None,
        }
    }

    #[test]
    fn what_is_adopted() {
        #[track_caller]
        fn check(mut old: Programs, present: &Programs, same: bool) {
            old.adopt(present);
            assert_eq!(old == *present, same);
        }
        let mut present = programs("a", Some("e"));
        present.version = Some(EtcdVersion::new(3, 5, 30));
        check(programs("a", Some("e")), &present, true);
        check(programs("a", Some("f")), &present, false);
        check(programs("b", Some("e")), &present, false);
        let mut moved = programs("a", Some("e"));
        moved.executor.as_mut().unwrap().uri = Some("https://x/e".into());
        check(moved, &present, true);

        let archive = |directory: &str, archive: Option<(&str, &str)>| Programs {
            directory: directory.into(),
            checksums: BTreeMap::new(),
            archive: archive.map(|(uri, letter)| Archive {
                uri: uri.into(),
                sha256: sum(letter),
            }),
            ..programs("a", Some("e"))
        };
        let present = archive("etcd-v3", Some(("https://x/etcd-v3.tgz", "a")));
        check(archive("etcd-v2", None), &present, false);
        let elsewhere =
            |letter| archive("etcd-v3", Some(("https://y/etcd-v3.tgz", letter)));
        check(elsewhere("a"), &present, true);
        check(elsewhere("b"), &present, false);
    }

    /// The form in records of the previous release.
    #[test]
    fn programs_of_the_release_before_are_read() {
        let old = format!(
            r#"{{"directory":".","checksums":{{"etcd":"{}"}}}}"#,
            sum("a")
        );
        let read: Programs = serde_json::from_str(&old).unwrap();
        assert_eq!(read, programs("a", None));
        assert_eq!(serde_json::to_string(&read).unwrap(), old);
    }
}
