//! Selects a service's etcd release among those that are available in the DC/OS package or in
//! `scheduler.etcd_dir`.
//!
//! The first row of this table that applies decides.
//!
//! | Options | Release |
//! |---|---|
//! | `etcd.uri` | that archive |
//! | `etcd.version` | the newest matching release, with the upgrade steps that lead to it. If none is available, the matching release that members run |
//! | `etcd.enable_v2` when the service was new | the newest 3.5 |
//! | none | the package's default, or the etcd in `scheduler.etcd_dir` itself |
//! | none, and `scheduler.etcd_dir` has only subdirectories | the newest release of the service's minor version. A new service has to set `etcd.version` if there are several minor versions |

use std::path::{Path, PathBuf};

use etcd_admin::binary;
use etcd_config::{Options, Refusal, Value};
use etcd_planner::PersistedState;
use etcd_planner::model::programs::{Archive, EtcdVersion, Programs};
use etcd_planner::model::upgrade_path;

use super::binaries::{NOT_SET, parse_checksum};
use super::stored::configuration_of;
use crate::adapters::artifacts::{ETCD_FILES, EtcdSource};
use crate::adapters::marathon::PackageEtcd;
use crate::adapters::secrets::Unusable;
use crate::adapters::store::{Store, StoreError};
use crate::options_gate::{Configuration, EtcdChoice};

/// The last minor version with the v2 API.
const LAST_MINOR_WITH_V2_API: VersionPattern =
    VersionPattern::Minor(EtcdVersion::new(3, 5, 0));

/// A parsed value of `etcd.version`, such as `3.6` or `3.6.18`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VersionPattern {
    /// Matches every release that has the same major and minor version as this one.
    Minor(EtcdVersion),
    Exact(EtcdVersion),
}

impl VersionPattern {
    fn parse(text: &str) -> Option<Self> {
        let minor = || EtcdVersion::parse(&format!("{text}.0")).map(Self::Minor);
        EtcdVersion::parse(text).map(Self::Exact).or_else(minor)
    }

    fn matches(self, version: Option<EtcdVersion>) -> bool {
        version.is_some_and(|version| match self {
            Self::Minor(minor) => version.has_same_minor(minor),
            Self::Exact(exact) => version == exact,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Release {
    /// `None` if the binary has not been run to find out its version, or cannot run on this
    /// machine.
    pub(super) version: Option<EtcdVersion>,
    pub(super) source: EtcdSource,
}

impl Release {
    fn stored(programs: &Programs) -> Self {
        Release {
            version: programs.version,
            source: EtcdSource::Stored(Box::new(programs.clone())),
        }
    }

    /// Returns the release in a subdirectory of `scheduler.etcd_dir`. The agents may be able to run
    /// a binary that this machine cannot run. In that case, the version is taken from a directory
    /// name such as `3.6.18` or `etcd-v3.6.18-linux-amd64`.
    async fn in_subdirectory(directory: PathBuf) -> Self {
        let name = directory.file_name().unwrap_or_default().to_string_lossy();
        let version_from_name = name
            .split('-')
            .find_map(|word| EtcdVersion::parse(word.trim_start_matches('v')));
        Release {
            version: version_in(&directory).await.or(version_from_name),
            source: EtcdSource::Directory(directory),
        }
    }
}

async fn version_in(directory: &Path) -> Option<EtcdVersion> {
    binary::version_of(&directory.join(ETCD_FILES[0]))
        .await
        .ok()
        .flatten()
}

/// The etcd release that was selected for a service, by the rules in this module's documentation.
#[derive(Clone, Debug)]
pub(super) struct Selection {
    pub(super) release: Release,
    /// The intermediate releases that the members have to be upgraded to before `release`.
    pub(super) steps: Vec<Release>,
    pub(super) choice: EtcdChoice,
    /// Why no release could be selected for `etcd.version`. If this is set, `release` is only a
    /// placeholder.
    pub(super) refusal: Option<Refusal>,
}

impl From<Release> for Selection {
    fn from(release: Release) -> Self {
        Selection {
            release,
            steps: Vec::new(),
            choice: EtcdChoice::ByOptions,
            refusal: None,
        }
    }
}

/// The etcd releases that a service has used so far. The default value describes a new service.
#[derive(Clone, Debug, Default)]
pub(crate) struct EtcdHistory {
    current: Option<Configuration>,
    /// The binaries that each member is launched with.
    running: Vec<Programs>,
    /// The binaries that members which are being updated would return to if the update failed.
    previous: Vec<Programs>,
    has_begun: bool,
}

impl EtcdHistory {
    pub(crate) fn new(current: Option<Configuration>, state: &PersistedState) -> Self {
        let updating = state
            .slots()
            .values()
            .filter_map(|slot| slot.update_attempt()?.previous_config.as_ref());
        EtcdHistory {
            current,
            running: state
                .launch_configs_in_use()
                .map(|config| config.program.clone())
                .collect(),
            previous: updating.map(|config| config.program.clone()).collect(),
            has_begun: state.has_begun(),
        }
    }

    pub(crate) fn read(store: &Store) -> Result<Self, StoreError> {
        let Some(stored) = store.load()? else {
            return Ok(Self::default());
        };
        let target = store.target(stored.state.target())?;
        Ok(Self::new(
            target.as_ref().and_then(configuration_of),
            &stored.state,
        ))
    }

    fn running_versions(&self) -> Vec<EtcdVersion> {
        self.running
            .iter()
            .filter_map(|programs| programs.version)
            .collect()
    }

    fn find(&self, pattern: VersionPattern) -> Option<Release> {
        let known = self.running.iter().chain(&self.previous);
        let matching = known.filter(|programs| pattern.matches(programs.version));
        matching
            .max_by_key(|programs| programs.version)
            .map(Release::stored)
    }

    /// Returns the newest matching release that a member runs or could roll back to. Returns `None`
    /// if `options` change `scheduler.etcd_dir`, because the operator then expects the etcd from
    /// the new directory.
    fn find_unless_directory_changed(
        &self,
        options: &Options,
        pattern: VersionPattern,
    ) -> Option<Release> {
        let current = self.current.as_ref();
        if current.is_some_and(|current| {
            current.options.scheduler.etcd_dir != options.scheduler.etcd_dir
        }) {
            return None;
        }
        self.find(pattern)
    }

    /// Returns the intermediate releases of the running upgrade to the version `final_version`, or
    /// `None` if no such upgrade is running. The steps are not planned again, because the members'
    /// versions do not show whether the last step has proved healthy.
    fn steps_in_progress(
        &self,
        final_version: EtcdVersion,
        available: &AvailableReleases,
    ) -> Option<Vec<Release>> {
        let current = self.current.as_ref()?;
        let is_finished = self
            .running
            .iter()
            .all(|programs| programs.version == Some(final_version));
        if current.final_binaries.version != Some(final_version)
            || current.etcd_steps.is_empty()
            || is_finished
        {
            return None;
        }
        // Prefers the release in the package or directory to the stored copy, because a standby
        // that takes over has no copies of the binaries yet.
        let release = |step: &Programs| {
            let on_this_host = step
                .version
                .and_then(|version| available.find(VersionPattern::Exact(version)));
            on_this_host.unwrap_or_else(|| Release::stored(step))
        };
        Some(current.etcd_steps.iter().map(release).collect())
    }
}

/// The etcd releases that are available in the DC/OS package or in `scheduler.etcd_dir`.
#[derive(Debug, Default)]
struct AvailableReleases {
    default: Option<Release>,
    others: Vec<Release>,
    is_package: bool,
}

impl AvailableReleases {
    fn in_package(package_etcds: &[PackageEtcd]) -> Self {
        let mut releases = package_etcds.iter().map(|etcd| Release {
            version: Some(etcd.version),
            source: EtcdSource::Archive(etcd.archive.clone()),
        });
        AvailableReleases {
            default: releases.next(),
            others: releases.collect(),
            is_package: true,
        }
    }

    /// Finds the releases in `directory` and its subdirectories. To avoid running binaries
    /// needlessly, their versions are queried only if a specific version is wanted
    /// (`has_preference`) or `directory` itself has no etcd.
    async fn in_directory(directory: &Path, has_preference: bool) -> Self {
        let has_etcd = |directory: &Path| directory.join(ETCD_FILES[0]).is_file();
        let mut top_level_release = Release {
            version: None,
            source: EtcdSource::Directory(directory.to_owned()),
        };
        let mut others = Vec::new();
        if has_preference || !has_etcd(directory) {
            // Errors are ignored here, because an unreadable directory is reported when its etcd is
            // opened.
            let entries = directory.read_dir().into_iter().flatten().flatten();
            let mut subdirectories: Vec<PathBuf> = entries
                .map(|entry| entry.path())
                .filter(|path| has_etcd(path))
                .collect();
            subdirectories.sort();
            for subdirectory in subdirectories {
                others.push(Release::in_subdirectory(subdirectory).await);
            }
        }
        if has_preference && has_etcd(directory) {
            top_level_release.version = version_in(directory).await;
        }
        let default =
            (has_etcd(directory) || others.is_empty()).then_some(top_level_release);
        AvailableReleases {
            default,
            others,
            is_package: false,
        }
    }

    /// Returns all releases with the default last, so that `max_by_key` prefers the default among
    /// releases of the same version.
    fn all(&self) -> impl Iterator<Item = &Release> {
        self.others.iter().chain(&self.default)
    }

    fn versions(&self) -> Vec<EtcdVersion> {
        let mut versions: Vec<EtcdVersion> =
            self.all().filter_map(|release| release.version).collect();
        versions.sort();
        versions.dedup();
        versions
    }

    fn find(&self, pattern: VersionPattern) -> Option<Release> {
        let matching = self
            .all()
            .filter(|release| pattern.matches(release.version));
        matching.max_by_key(|release| release.version).cloned()
    }

    fn describe(&self) -> String {
        let owner = if self.is_package {
            "The package"
        } else {
            "scheduler.etcd_dir"
        };
        let versions: Vec<String> =
            self.versions().iter().map(ToString::to_string).collect();
        if versions.is_empty() {
            return format!("{owner} has no etcd whose version is known");
        }
        format!("{owner} carries etcd {}", versions.join(", "))
    }
}

/// Selects the etcd release for a service, by the rules in this module's documentation.
///
/// # Errors
///
/// Fails if the options name no source of etcd at all, or name an archive without a valid checksum.
pub(super) async fn select(
    options: &Options,
    package_etcds: &[PackageEtcd],
    history: &EtcdHistory,
) -> Result<Selection, Unusable> {
    let etcd = &options.etcd;
    let available = match (&options.scheduler.etcd_dir, &etcd.uri, &etcd.sha256) {
        (Some(directory), ..) => {
            let has_preference =
                etcd.version.is_some() || etcd.enable_v2 || has_v2_release(history);
            AvailableReleases::in_directory(directory, has_preference).await
        }
        (None, Some(uri), Some(sha256)) => {
            let archive = Archive {
                uri: uri.clone(),
                sha256: parse_checksum("etcd.sha256", sha256)?,
            };
            let version = etcd.version.as_deref().and_then(EtcdVersion::parse);
            return Ok(Release {
                version,
                source: EtcdSource::Archive(archive),
            }
            .into());
        }
        (None, ..) => AvailableReleases::in_package(package_etcds),
    };
    select_from_available(options, &available, history).ok_or_else(|| {
        Unusable::new("scheduler.etcd_dir", NOT_SET, "agents fetch etcd from it")
    })
}

/// Selects one of the available releases. Returns `None` if there are none.
fn select_from_available(
    options: &Options,
    available: &AvailableReleases,
    history: &EtcdHistory,
) -> Option<Selection> {
    let placeholder = available.all().last()?.clone();
    let default = || default_release(options, available, history);
    let version = &options.etcd.version;
    let selection = match (version, v2_release(options, available, history)) {
        (Some(text), _) if available.is_package && is_ignored_leftover(text, history) => {
            default().map(|release| Selection {
                choice: EtcdChoice::IgnoredVersion(text.clone()),
                ..release.into()
            })
        }
        (Some(text), _) => select_by_version(text, options, available, history),
        (None, Some(release)) => Ok(Selection {
            choice: EtcdChoice::V2Release,
            ..release.into()
        }),
        (None, None) => default().map(Selection::from),
    };
    Some(selection.unwrap_or_else(|reason| {
        let to = version.clone().map_or(Value::Unset, Value::Text);
        let reason = format!("{reason}. {}", available.describe());
        Selection {
            refusal: Some(Refusal {
                option: "etcd.version",
                from: None,
                to,
                reason,
            }),
            ..placeholder.into()
        }
    }))
}

/// Returns the release to use if `etcd.version` is not set: the default release, or else the newest
/// release of the service's minor version.
///
/// The minor version is kept so that a new subdirectory does not start an upgrade when the
/// scheduler restarts. A scheduler without state may be about to adopt stopped members, whose
/// version it cannot query, so it fails rather than guess among several minor versions.
fn default_release(
    options: &Options,
    available: &AvailableReleases,
    history: &EtcdHistory,
) -> Result<Release, String> {
    if let Some(default) = &available.default {
        return Ok(default.clone());
    }
    let versions = available.versions();
    let running = history.running_versions().into_iter().min();
    let stored = history
        .current
        .as_ref()
        .and_then(|current| current.final_binaries.version);
    let only_minor = versions.first().filter(|first| {
        versions
            .iter()
            .all(|version| version.has_same_minor(**first))
    });
    let Some(version) = running.or(stored).or(only_minor.copied()) else {
        return Err("set it to the version that the service is to run".to_owned());
    };
    let minor = VersionPattern::Minor(version);
    let found = available
        .find(minor)
        .or_else(|| history.find_unless_directory_changed(options, minor));
    found.ok_or_else(|| {
        format!(
            "set it, since the service's etcd {} is not carried",
            version.minor_version()
        )
    })
}

/// Whether `text`, the value of `etcd.version`, is a leftover that must be ignored.
///
/// Packages before 2.1.0 ignored `etcd.version` unless `etcd.uri` was set. Such a leftover must not
/// start an upgrade or a downgrade. The minor version that the members already run starts neither,
/// so an operator may set it together with the package upgrade.
fn is_ignored_leftover(text: &str, history: &EtcdHistory) -> bool {
    match history.current.as_ref().map(|current| &current.etcd_choice) {
        Some(Some(EtcdChoice::IgnoredVersion(ignored))) => ignored == text,
        Some(None) => {
            !matches!(VersionPattern::parse(text), Some(minor @ VersionPattern::Minor(_)) if history.find(minor).is_some())
        }
        Some(Some(_)) | None => false,
    }
}

fn select_by_version(
    text: &str,
    options: &Options,
    available: &AvailableReleases,
    history: &EtcdHistory,
) -> Result<Selection, String> {
    let pattern = VersionPattern::parse(text).ok_or("this is no version of etcd")?;
    let found = available.find(pattern);
    // If the scheduler cannot run the default binary, it trusts the exact version that the operator
    // has set.
    let unverified_default = match (&available.default, pattern) {
        (Some(default), VersionPattern::Exact(version)) if default.version.is_none() => {
            Some(Release {
                version: Some(version),
                ..default.clone()
            })
        }
        _ => None,
    };
    let release = found
        .or(unverified_default)
        .or_else(|| history.find_unless_directory_changed(options, pattern));
    let release = release.ok_or_else(|| format!("etcd {text} is not carried"))?;
    let Some(final_version) = release.version else {
        return Ok(release.into());
    };
    if let Some(steps) = history.steps_in_progress(final_version, available) {
        return Ok(Selection {
            steps,
            ..release.into()
        });
    }
    let versions = upgrade_path::intermediate_versions(
        &history.running_versions(),
        final_version,
        &available.versions(),
    )
    .map_err(|missing| missing.to_string())?;
    let steps = versions
        .into_iter()
        .filter_map(|version| available.find(VersionPattern::Exact(version)));
    Ok(Selection {
        steps: steps.collect(),
        ..release.into()
    })
}

fn has_v2_release(history: &EtcdHistory) -> bool {
    history
        .current
        .as_ref()
        .is_some_and(|current| current.etcd_choice == Some(EtcdChoice::V2Release))
}

/// Returns the newest etcd 3.5 if the service gets it for the v2 API: either the service is new and
/// sets `etcd.enable_v2`, or it was given 3.5 for that reason earlier.
///
/// On plain Mesos, this choice does not hold back an upgrade that an operator makes by replacing
/// the binaries in `scheduler.etcd_dir` itself, or by naming another directory without 3.5.
fn v2_release(
    options: &Options,
    available: &AvailableReleases,
    history: &EtcdHistory,
) -> Option<Release> {
    let found = available.find(LAST_MINOR_WITH_V2_API);
    if has_v2_release(history) {
        return found.or_else(|| {
            history.find_unless_directory_changed(options, LAST_MINOR_WITH_V2_API)
        });
    }
    let default_version = available
        .default
        .as_ref()
        .and_then(|default| default.version);
    let directory_has_v2 = !available.is_package
        && default_version.is_some_and(EtcdVersion::accepts_enable_v2);
    if !options.etcd.enable_v2 || history.has_begun || directory_has_v2 {
        return None;
    }
    found
}

#[cfg(test)]
mod tests {
    use etcd_config::GivenOptions;

    use super::*;
    use crate::samples;

    fn programs(version: &str) -> Programs {
        Programs {
            version: EtcdVersion::parse(version),
            ..samples::target().program
        }
    }

    /// Returns available releases for the space-separated `versions`. The first one is the default
    /// release, and `-` stands for no default.
    fn available_releases(is_package: bool, versions: &str) -> AvailableReleases {
        let mut releases = versions.split(' ').map(|version| {
            Some(Release {
                version: Some(EtcdVersion::parse(version)?),
                source: EtcdSource::Directory(version.into()),
            })
        });
        AvailableReleases {
            default: releases.next().flatten(),
            others: releases.flatten().collect(),
            is_package,
        }
    }

    fn history_running(version: &str, etcd_choice: Option<EtcdChoice>) -> EtcdHistory {
        let current = Configuration::new(
            &Options::default(),
            &GivenOptions::default(),
            programs(version),
        );
        EtcdHistory {
            current: Some(Configuration {
                etcd_choice,
                ..current
            }),
            running: vec![programs(version); 3],
            previous: Vec::new(),
            has_begun: true,
        }
    }

    /// Selects a release. Returns the versions of all upgrade steps, or the reason of the refusal,
    /// together with the `EtcdChoice`.
    fn selection_outcome(
        version: Option<&str>,
        enable_v2: bool,
        available: &AvailableReleases,
        history: &EtcdHistory,
    ) -> (String, EtcdChoice) {
        let mut options = Options::default();
        (options.etcd.version, options.etcd.enable_v2) =
            (version.map(str::to_owned), enable_v2);
        let selection = select_from_available(&options, available, history).unwrap();
        let releases = selection.steps.iter().chain([&selection.release]);
        let versions =
            Vec::from_iter(releases.map(|release| release.version.unwrap().to_string()));
        (
            selection
                .refusal
                .map_or(versions.join(" "), |refusal| refusal.reason),
            selection.choice,
        )
    }

    const ALL_VERSIONS: &str = "3.7.5 3.5.37 3.6.18";
    const BY_OPTIONS: Option<EtcdChoice> = Some(EtcdChoice::ByOptions);

    #[test]
    fn the_version_chooses_a_release_and_its_steps() {
        let package = available_releases(true, ALL_VERSIONS);
        let old = history_running("3.5.30", BY_OPTIONS);
        for (version, history, expected) in [
            (None, &EtcdHistory::default(), "3.7.5"),
            (Some("3.6"), &EtcdHistory::default(), "3.6.18"),
            (Some("3.6.18"), &EtcdHistory::default(), "3.6.18"),
            (
                Some("3.6.17"),
                &old,
                "etcd 3.6.17 is not carried. The package carries etcd 3.5.37, 3.6.18, 3.7.5",
            ),
            (Some("3.5.30"), &old, "3.5.30"),
            (Some("3.7"), &old, "3.5.37 3.6.18 3.7.5"),
            (None, &old, "3.7.5"),
        ] {
            assert_eq!(
                selection_outcome(version, false, &package, history).0,
                expected,
                "{version:?}"
            );
        }
        assert_eq!(
            selection_outcome(
                Some("3.5"),
                false,
                &available_releases(true, "3.7.5"),
                &old
            )
            .0,
            "3.5.30"
        );
        let (refusal, _) = selection_outcome(
            Some("3.7"),
            false,
            &available_releases(true, "3.7.5 3.5.37"),
            &old,
        );
        assert!(
            refusal.contains("through etcd 3.6, which is not carried"),
            "{refusal}"
        );
    }

    #[test]
    fn a_new_subdirectory_changes_no_minor_version() {
        let directory = available_releases(false, "- 3.5.37 3.6.18 3.7.5");
        let (refusal, _) =
            selection_outcome(None, false, &directory, &EtcdHistory::default());
        assert!(refusal.starts_with("set it to the version"), "{refusal}");
        assert_eq!(
            selection_outcome(
                None,
                false,
                &directory,
                &history_running("3.6.14", BY_OPTIONS)
            )
            .0,
            "3.6.18"
        );
        assert_eq!(
            selection_outcome(
                None,
                false,
                &directory,
                &history_running("3.4.23", BY_OPTIONS)
            )
            .0,
            "3.4.23"
        );
    }

    #[test]
    fn the_v2_api_chooses_only_for_a_new_service_and_that_choice_lasts() {
        let package = available_releases(true, ALL_VERSIONS);
        let with_v2 = ("3.5.37".to_owned(), EtcdChoice::V2Release);
        assert_eq!(
            selection_outcome(None, true, &package, &EtcdHistory::default()),
            with_v2
        );
        assert_eq!(
            selection_outcome(Some("3.6"), true, &package, &EtcdHistory::default()).0,
            "3.6.18"
        );
        assert_eq!(
            selection_outcome(
                None,
                true,
                &package,
                &history_running("3.7.5", BY_OPTIONS)
            )
            .0,
            "3.7.5"
        );

        let service = history_running("3.5.37", Some(EtcdChoice::V2Release));
        assert_eq!(selection_outcome(None, false, &package, &service), with_v2);
        assert_eq!(
            selection_outcome(None, false, &available_releases(true, "3.7.5"), &service),
            with_v2
        );
        assert_eq!(
            selection_outcome(Some("3.6"), false, &package, &service),
            ("3.6.18".to_owned(), EtcdChoice::ByOptions)
        );
        let own_binaries = selection_outcome(
            None,
            true,
            &available_releases(false, "3.5.37"),
            &EtcdHistory::default(),
        );
        assert_eq!(own_binaries.1, EtcdChoice::ByOptions);
    }

    #[test]
    fn a_value_that_an_earlier_package_has_ignored_chooses_nothing() {
        let (package, earlier) = (
            available_releases(true, ALL_VERSIONS),
            history_running("3.6.18", None),
        );
        for leftover in ["3.5", "3.5.30", "3.6.18"] {
            let ignored = (
                "3.7.5".to_owned(),
                EtcdChoice::IgnoredVersion(leftover.to_owned()),
            );
            assert_eq!(
                selection_outcome(Some(leftover), false, &package, &earlier),
                ignored
            );
            let later = history_running("3.7.5", Some(ignored.1.clone()));
            assert_eq!(
                selection_outcome(Some(leftover), false, &package, &later),
                ignored
            );
            assert_eq!(
                selection_outcome(Some("3.7"), false, &package, &later).1,
                EtcdChoice::ByOptions
            );
        }
        assert_eq!(
            selection_outcome(Some("3.6"), false, &package, &earlier).0,
            "3.6.18"
        );
    }

    #[test]
    fn another_directory_has_to_carry_the_version() {
        let mut options = Options::default();
        (options.etcd.version, options.scheduler.etcd_dir) =
            (Some("3.6".to_owned()), Some("/opt/etcd-3.7".into()));
        let selection = select_from_available(
            &options,
            &available_releases(false, "3.7.5"),
            &history_running("3.6.18", BY_OPTIONS),
        )
        .unwrap();
        assert!(
            selection
                .refusal
                .unwrap()
                .reason
                .starts_with("etcd 3.6 is not carried")
        );
    }
}
