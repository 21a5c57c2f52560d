//! Upgrades that have to pass through several etcd releases in turn.
//!
//! The stored target lists all steps. The model's copy of the target drops the finished steps, so
//! each procedure sees an ordinary update to a single etcd release. The members' launch
//! configurations show which steps are finished, so no progress is stored separately.

use crate::model::Model;
use crate::model::programs::{EtcdVersion, Programs};
use crate::model::state::PersistedState;
use crate::model::target::Target;
use crate::model::versions::{self, VersionRefusal};

/// The error for an upgrade that needs an intermediate etcd release which the installation does not
/// bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingStep {
    /// etcd cannot skip this minor version.
    #[error("the upgrade has to go through etcd {}, which is not carried", .0.minor_version())]
    Minor(EtcdVersion),
    /// Members need at least this patch release before they can upgrade to the next minor version.
    #[error("the upgrade has to go through etcd {0} or a later {minor}, which is not carried", minor = .0.minor_version())]
    Patch(EtcdVersion),
}

/// Returns the intermediate releases, in order, through which members on the `running` versions
/// have to pass to reach `to`. The releases are chosen from those that the installation bundles.
///
/// The result is empty if the members can upgrade directly, or if no intermediate release would
/// help, as for a downgrade.
///
/// # Errors
///
/// Returns an error if a required release is not bundled.
pub fn intermediate_versions(
    running: &[EtcdVersion],
    to: EtcdVersion,
    bundled: &[EtcdVersion],
) -> Result<Vec<EtcdVersion>, MissingStep> {
    let newest_patch_at_least = |first: EtcdVersion| {
        let same_minor = bundled
            .iter()
            .copied()
            .filter(|version| version.has_same_minor(first));
        same_minor.max().filter(|version| *version >= first)
    };
    let step = match versions::judge(running, to) {
        Err(VersionRefusal::SkipsMinor { .. }) => {
            let minor = EtcdVersion::new(to.major, to.minor - 1, 0);
            newest_patch_at_least(minor).ok_or(MissingStep::Minor(minor))?
        }
        Err(VersionRefusal::PatchFirst { first, .. }) if first < to => {
            newest_patch_at_least(first).ok_or(MissingStep::Patch(first))?
        }
        Ok(_) | Err(_) => return Ok(Vec::new()),
    };
    if let Err(VersionRefusal::PatchFirst { first, .. }) = versions::judge(&[step], to) {
        return Err(MissingStep::Patch(first));
    }
    let mut steps = intermediate_versions(running, step, bundled)?;
    steps.push(step);
    Ok(steps)
}

impl Target {
    /// Returns this target with the etcd binaries of `steps` as intermediate upgrade steps. Each
    /// step uses this target's executor.
    #[must_use]
    pub fn with_intermediate_steps(mut self, steps: &[Programs]) -> Target {
        for step in steps.iter().rev() {
            let step = Programs {
                executor: self.program.executor.clone(),
                ..step.clone()
            };
            let later = std::mem::replace(&mut self.program, step);
            self.later_programs.insert(0, later);
        }
        self
    }

    /// The binaries of each upgrade step, in order.
    pub fn all_binaries(&self) -> impl Iterator<Item = &Programs> {
        [&self.program].into_iter().chain(&self.later_programs)
    }

    /// The binaries that the members run after the last upgrade step.
    pub fn final_binaries(&self) -> &Programs {
        self.later_programs.last().unwrap_or(&self.program)
    }

    /// The binaries of all upgrade steps except the last.
    pub fn intermediate_binaries(&self) -> Vec<Programs> {
        self.all_binaries()
            .take(self.later_programs.len())
            .cloned()
            .collect()
    }

    /// Advances the target to its next upgrade step. Returns `false` if there is none.
    pub(crate) fn begin_next_step(&mut self) -> bool {
        if self.later_programs.is_empty() {
            return false;
        }
        self.program = self.later_programs.remove(0);
        true
    }
}

impl PersistedState {
    /// The oldest etcd version that a member is launched with.
    pub fn oldest_etcd_version(&self) -> Option<EtcdVersion> {
        self.launch_configs_in_use()
            .filter_map(|config| config.program.version)
            .min()
    }
}

impl Model {
    /// Returns the etcd version of the oldest member, followed by the version of each remaining
    /// upgrade step. Empty if the version does not change.
    pub fn upgrade_path(&self) -> Vec<EtcdVersion> {
        let steps = self
            .target
            .all_binaries()
            .filter_map(|binaries| binaries.version);
        let mut path: Vec<EtcdVersion> = self
            .state
            .oldest_etcd_version()
            .into_iter()
            .chain(steps)
            .collect();
        path.dedup();
        if path.len() < 2 {
            path.clear();
        }
        path
    }

    pub(crate) fn skip_finished_upgrade_steps(&mut self) {
        while !self.target.later_programs.is_empty() {
            if self.can_skip_current_step() {
                self.target.begin_next_step();
            } else if self.has_finished_step() {
                self.target.begin_next_step();
                // Each etcd release needs its own canary approval and its own trial run.
                self.state.overrides_mut().update_approved = None;
                self.inventory.trial_waived_for = None;
            } else {
                return;
            }
        }
    }

    /// Whether the current upgrade step can be skipped: a member already runs the etcd of a later
    /// step, or no member is left whose data would need this step.
    fn can_skip_current_step(&self) -> bool {
        let is_later = |binaries: &Programs| {
            self.target
                .later_programs
                .iter()
                .any(|later| later.has_same_etcd(binaries))
        };
        let mut configs = self.state.launch_configs_in_use().peekable();
        configs.peek().is_none() || configs.any(|config| is_later(&config.program))
    }

    /// Whether every member has proved healthy with the etcd of the current upgrade step. Returns
    /// `false` after a failed update, so that no further step begins.
    fn has_finished_step(&self) -> bool {
        let state = &self.state;
        state.cluster().is_formed()
            && state.failed_update(&self.target_id).is_none()
            && state
                .slots()
                .values()
                .all(|slot| slot.update_attempt().is_none())
            && state
                .launch_configs_in_use()
                .all(|config| config.program.has_same_etcd(&self.target.program))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(running: &str, to: &str, bundled: &str) -> String {
        let versions = |text: &str| {
            Vec::from_iter(
                text.split_whitespace()
                    .map(|word| EtcdVersion::parse(word).unwrap()),
            )
        };
        match intermediate_versions(
            &versions(running),
            versions(to)[0],
            &versions(bundled),
        ) {
            Ok(steps) => Vec::from_iter(steps.iter().map(ToString::to_string)).join(" "),
            Err(missing) => missing.to_string(),
        }
    }

    #[test]
    fn a_path_has_each_minor_version_and_the_patch_that_etcd_asks_for() {
        let all = "3.5.33 3.5.37 3.6.18 3.7.5";
        assert_eq!(steps("3.6.18", "3.7.5", all), "");
        assert_eq!(steps("3.5.32", "3.7.5", all), "3.6.18");
        assert_eq!(steps("3.5.30", "3.7.5", all), "3.5.37 3.6.18");
        assert_eq!(steps("3.5.30", "3.6.18", all), "3.5.37");
        assert_eq!(steps("3.4.23", "3.7.5", all), "3.5.37 3.6.18");
        assert_eq!(steps("3.5.37 3.6.18", "3.7.5", all), "3.6.18");
    }

    #[test]
    fn a_downgrade_has_no_steps() {
        assert_eq!(steps("3.7.5", "3.5.37", "3.5.37 3.6.18 3.7.5"), "");
        assert_eq!(steps("3.7.1", "3.6.18", "3.6.18 3.7.5"), "");
    }

    #[test]
    fn a_missing_step_is_named() {
        assert!(
            steps("3.5.37", "3.7.5", "3.5.37 3.7.5").contains("through etcd 3.6, which")
        );
        assert!(
            steps("3.5.37", "3.7.5", "3.6.10 3.7.5")
                .contains("through etcd 3.6.11 or a later 3.6")
        );
        assert!(
            steps("3.5.30", "3.7.5", "3.5.31 3.6.18 3.7.5")
                .contains("through etcd 3.5.32 or")
        );
    }
}
