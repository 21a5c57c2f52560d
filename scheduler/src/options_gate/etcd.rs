//! The gate's rule that decides whether members may run the etcd release that a proposal selects.

use etcd_admin::not_to_be_chosen;
use etcd_config::{Options, Refusal, Value};
use etcd_planner::PersistedState;
use etcd_planner::model::programs::{EtcdVersion, Programs};
use etcd_planner::model::versions::{self, VersionRefusal};

use super::{Configuration, EtcdChoice, Platform, Proposal, ValidationContext};

/// The binary that restores backups.
const RESTORE_TOOL: &str = "etcdutl";

/// The message for an etcd release that lacks `etcdutl`, and so could not restore any backup.
pub(crate) const NO_RESTORE_TOOL_MESSAGE: &str = "from etcd 3.6 on, only the etcdutl binary restores backups. \
                                          Add it to scheduler.etcd_dir, and restart the scheduler";

/// The executor and etcd binaries that a proposal selects.
#[derive(Clone, Debug)]
pub(crate) struct Binaries {
    pub(crate) programs: Programs,
    /// The intermediate etcd releases that the members have to be upgraded to before the one in
    /// `programs`.
    pub(crate) etcd_steps: Vec<Programs>,
    pub(crate) etcd_choice: EtcdChoice,
    /// An error message if the etcd in `scheduler.etcd_dir` has a different version than
    /// `etcd.version` names.
    pub(crate) version_mismatch: Option<String>,
    /// The refusal if the proposed etcd is not available or cannot be read. In that case,
    /// `programs` describes another etcd.
    pub(crate) unavailable_refusal: Option<Refusal>,
}

impl From<Programs> for Binaries {
    fn from(programs: Programs) -> Self {
        Binaries {
            programs,
            etcd_steps: Vec::new(),
            etcd_choice: EtcdChoice::ByOptions,
            version_mismatch: None,
            unavailable_refusal: None,
        }
    }
}

impl Binaries {
    /// Returns the binaries of the `current` configuration, for a proposal that does not change
    /// them.
    pub(crate) fn unchanged(current: &Configuration) -> Self {
        Binaries {
            etcd_steps: current.etcd_steps.clone(),
            etcd_choice: current.etcd_choice.clone().unwrap_or_default(),
            ..current.final_binaries.clone().into()
        }
    }

    /// Returns the binaries of each upgrade step in order, ending with the final release.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Programs> {
        self.etcd_steps.iter().chain([&self.programs])
    }
}

pub(super) fn validate(
    current: Option<&Configuration>,
    proposal: &Proposal,
    context: &ValidationContext<'_>,
) -> Vec<Refusal> {
    let (binaries, options) = (&context.findings.binaries, &proposal.requested);
    if let Some(refusal) = proposal
        .ineffective_etcd_option
        .as_ref()
        .or(binaries.unavailable_refusal.as_ref())
    {
        return vec![refusal.clone()];
    }
    let (proposed, stored) = (
        &binaries.programs,
        current.map(|current| &current.final_binaries),
    );
    let mut reasons = Vec::from_iter(binaries.version_mismatch.clone());
    if stored.is_some_and(|stored| stored.executor != proposed.executor)
        && is_restoring_with_executor(context.state)
    {
        reasons.push(
            "all members must restore their data with the same executor. Restart the scheduler after the restore".to_owned(),
        );
    }
    // Only a new etcd is checked. The etcd that the service already runs may keep running, even if
    // it is known to have a dangerous bug.
    let has_other_etcd = stored.is_none_or(|stored| !proposed.has_same_etcd(stored));
    if has_other_etcd {
        for programs in binaries.all() {
            reasons.extend(dangerous_bug(programs, options));
            if lacks_restore_tool(programs) {
                reasons.push(NO_RESTORE_TOOL_MESSAGE.to_owned());
            }
        }
    }
    if current.is_some_and(|current| {
        has_other_etcd || current.etcd_steps.len() != binaries.etcd_steps.len()
    }) {
        reasons.extend(validate_upgrade_path(options, context).err());
    }

    let refuse_version = |reason| version_refusal(stored, proposed, options, reason);
    let mut refusals: Vec<Refusal> = reasons.into_iter().map(refuse_version).collect();
    refusals.extend(validate_v2_api(proposed, options));
    // Checked only when the continuous backup is switched on. Releases before 1.4.0 accepted it
    // with any etcd, and their services must still be able to upgrade.
    if current.is_none_or(|current| !current.options.backup.continuous) {
        refusals.extend(validate_continuous_backup(proposed, options));
    }
    refusals
}

/// Whether a restored cluster is still forming, and a member has already started with data whose
/// Raft index its executor has advanced. The other members must restore their data with the same
/// executor.
fn is_restoring_with_executor(state: &PersistedState) -> bool {
    let mut members = state
        .slots()
        .values()
        .filter_map(|slot| slot.membership().enrolled());
    state.is_forming_from_restored_index() && members.any(|member| member.started)
}

fn validate_upgrade_path(
    options: &Options,
    context: &ValidationContext<'_>,
) -> Result<(), String> {
    let configs = context.state.launch_configs_in_use();
    let mut running: Vec<EtcdVersion> = configs
        .filter_map(|config| config.program.version)
        .collect();
    let is_package_default = context.platform != Platform::Mesos
        && options.etcd.uri.is_none()
        && options.etcd.version.is_none();
    for programs in context.findings.binaries.all() {
        let Some(version) = programs.version else {
            return Err("the version of this etcd is unknown, because the scheduler cannot run it. Set etcd.version".to_owned());
        };
        match versions::judge(&running, version) {
            Ok(_) => running = vec![version],
            Err(
                refusal @ (VersionRefusal::SkipsMinor { from, .. }
                | VersionRefusal::PatchFirst { from, .. }),
            ) if is_package_default => {
                let minor = from.minor_version();
                return Err(format!(
                    "{refusal}. Set etcd.version to {minor} to stay there. A later update to a newer etcd.version takes all steps"
                ));
            }
            Err(refusal) => return Err(refusal.to_string()),
        }
    }
    Ok(())
}

fn validate_v2_api(programs: &Programs, options: &Options) -> Option<Refusal> {
    let version = programs.version?;
    if !options.etcd.enable_v2 || version.accepts_enable_v2() {
        return None;
    }
    Some(Refusal {
        option: "etcd.enable_v2",
        from: None,
        to: Value::Switch(true),
        reason: format!(
            "etcd {version} has no v2 API; the last version with it is 3.5. Set \
             etcd.enable_v2 = false, or install a new service without etcd.version. It gets etcd 3.5 if \
             the DC/OS package or scheduler.etcd_dir carries that"
        ),
    })
}

fn validate_continuous_backup(programs: &Programs, options: &Options) -> Option<Refusal> {
    let version = programs.version?;
    if !options.backup.continuous || version.supports_continuous_backup() {
        return None;
    }
    Some(Refusal {
        option: "backup.continuous",
        from: None,
        to: Value::Switch(true),
        reason: format!(
            "a continuous backup needs etcd 3.5 or later, and this is {version}. \
             Upgrade etcd first, or set backup.continuous = false"
        ),
    })
}

/// Whether `programs` is etcd 3.6 or later without `etcdutl`, the binary that restores backups.
/// Returns false for an archive, whose content is not known.
pub(crate) fn lacks_restore_tool(programs: &Programs) -> bool {
    let is_needed = programs
        .version
        .is_some_and(|version| (version.major, version.minor) >= (3, 6));
    let files = &programs.checksums;
    is_needed && !files.is_empty() && !files.contains_key(RESTORE_TOOL)
}

/// Returns a message if this etcd version has a data loss or corruption bug that makes it too
/// dangerous to run.
fn dangerous_bug(programs: &Programs, options: &Options) -> Option<String> {
    let version = programs.version?;
    let (bug, fixed_in) = not_to_be_chosen(version, options.node.count.get())?;
    Some(format!(
        "etcd {version} can lose or corrupt data: {}, {}. Use etcd {fixed_in} or later",
        bug.id, bug.text
    ))
}

fn version_refusal(
    stored: Option<&Programs>,
    proposed: &Programs,
    options: &Options,
    reason: String,
) -> Refusal {
    let version = |programs: &Programs| {
        programs
            .version
            .map_or(Value::Unset, |version| Value::Text(version.to_string()))
    };
    let reason = match (&options.scheduler.etcd_dir, &options.etcd.version) {
        (Some(directory), None) => format!(
            "{reason}. This etcd is from scheduler.etcd_dir, {}",
            directory.display()
        ),
        _ => reason,
    };
    Refusal {
        option: "etcd.version",
        from: stored.map(version),
        to: version(proposed),
        reason,
    }
}

#[cfg(test)]
mod tests {
    use etcd_config::GivenOptions;
    use etcd_launch::Sha256;
    use etcd_planner::model::state::TargetId;

    use super::*;
    use crate::options_gate::{Platform, ProposalKind};
    use crate::samples;

    /// Returns binaries of this etcd version. Each version gets its own checksum, because etcd
    /// binaries are compared by checksum.
    fn programs(version: Option<&str>) -> Programs {
        let sum = version.unwrap_or("unknown").bytes();
        let sum: String = sum.map(|byte| format!("{byte:02x}")).collect();
        let sum: Sha256 = format!("{sum:0>64}").parse().unwrap();
        Programs {
            checksums: ["etcd", "etcdutl"]
                .map(|name| (name.to_owned(), Clone::clone(&sum)))
                .into(),
            version: version.map(|text| EtcdVersion::parse(text).unwrap()),
            ..samples::target().program
        }
    }

    fn served_binaries(version: Option<&str>) -> Binaries {
        Binaries::from(programs(version))
    }

    /// Returns the refusals of a scheduler start with these binaries and options. `current` has the
    /// stored binaries and the persisted state, or is `None` for a first start.
    fn validate_start(
        binaries: &Binaries,
        current: Option<(Programs, &PersistedState)>,
        options: &Options,
    ) -> Vec<Refusal> {
        let empty = PersistedState::new(TargetId(String::new()));
        let context = ValidationContext {
            platform: Platform::Mesos,
            state: current.as_ref().map_or(&empty, |(_, state)| state),
            largest_database_bytes: 0,
            findings: &binaries.clone().into(),
        };
        let given = GivenOptions::default();
        let current = current
            .as_ref()
            .map(|(programs, _)| Configuration::new(options, &given, programs.clone()));
        validate(
            current.as_ref(),
            &Proposal::new(ProposalKind::Start, options.clone(), given),
            &context,
        )
    }

    fn refusal_text(refusals: &[Refusal]) -> String {
        let lines: Vec<String> = refusals.iter().map(Refusal::to_string).collect();
        match lines.is_empty() {
            true => "taken".to_owned(),
            false => lines.join("\n"),
        }
    }

    #[test]
    fn what_a_first_start_may_bring() {
        #[track_caller]
        fn check(version: Option<&str>, members: u64, v2: bool, expected: &str) {
            let mut options = samples::options();
            options.node.count = members.try_into().unwrap();
            options.etcd.enable_v2 = v2;
            let found =
                refusal_text(&validate_start(&served_binaries(version), None, &options));
            assert!(found.contains(expected), "{version:?}: {found}");
        }
        check(Some("3.5.30"), 3, true, "taken");
        check(Some("3.4.23"), 1, false, "taken");
        check(None, 3, true, "taken");
        // etcd 3.5.1 is the version that is available on PyPI.
        check(
            Some("3.5.1"),
            3,
            false,
            "Field: 'etcd.version'; Value: '\"3.5.1\"'; Message: 'etcd 3.5.1 can lose or \
             corrupt data: etcd#13766, a member that crashes under load can come back \
             with other data than its peers and serve it. Use etcd 3.5.5 or \
             later. This etcd is from scheduler.etcd_dir, /opt/etcd'; Fatal: false",
        );
        check(Some("3.5.4"), 3, false, "taken");
        check(Some("3.5.4"), 1, false, "etcd#14370");
        check(
            Some("3.6.14"),
            3,
            true,
            "Field: 'etcd.enable_v2'; Value: 'true'; Message: 'etcd 3.6.14 has no v2 API",
        );
        check(Some("3.6.14"), 3, false, "taken");
    }

    /// Without `etcdutl`, a restore would stop all members, and none of them could start again.
    #[test]
    fn the_program_that_restores_backups_is_demanded() {
        #[track_caller]
        fn check(version: &str, expected: &str) {
            let mut served = served_binaries(Some(version));
            served.programs.checksums.remove(RESTORE_TOOL);
            let found = refusal_text(&validate_start(&served, None, &samples::options()));
            assert!(found.contains(expected), "{version}: {found}");
        }
        check("3.4.23", "taken");
        check("3.5.30", "taken");
        check("3.6.14", "Add it to scheduler.etcd_dir");
        // An archive has no per-file checksums, and is assumed to contain all binaries of a
        // release.
        let mut archive = served_binaries(Some("3.6.14"));
        archive.programs.checksums.clear();
        assert_eq!(
            refusal_text(&validate_start(&archive, None, &samples::options())),
            "taken"
        );
    }

    #[test]
    fn what_members_may_be_brought_to() {
        #[track_caller]
        fn check(
            running: &[&str],
            current: &str,
            proposed: Option<&str>,
            expected: &str,
        ) {
            let mut state = samples::formed_state();
            for (pod, version) in state.edit_slots().values_mut().zip(running) {
                pod.edit_launch_config().as_mut().unwrap().program =
                    programs(Some(version));
            }
            let current = programs(Some(current));
            let options = samples::options();
            let refusals = validate_start(
                &served_binaries(proposed),
                Some((current, &state)),
                &options,
            );
            let found = refusal_text(&refusals);
            assert!(
                found.contains(expected),
                "{running:?} {proposed:?}: {found}"
            );
        }
        let old = ["3.4.23"; 3];
        check(&old, "3.4.23", Some("3.4.23"), "taken");
        check(&old, "3.4.23", Some("3.5.30"), "taken");
        check(&old, "3.4.23", Some("3.5.1"), "Use etcd 3.5.5 or later");
        check(
            &old,
            "3.4.23",
            Some("3.6.14"),
            "Field: 'etcd.version'; Transition: '\"3.4.23\"' => '\"3.6.14\"'; Message: 'etcd upgrades \
             one minor version at a time",
        );
        check(
            &old,
            "3.4.23",
            Some("3.6.14"),
            "from scheduler.etcd_dir, /opt/etcd",
        );
        check(&old, "3.4.23", None, "Set etcd.version");
        let new = ["3.5.30"; 3];
        check(&new, "3.5.30", Some("3.5.16"), "taken");
        check(&new, "3.5.30", Some("3.4.23"), "cannot downgrade to 3.4");
        let half_upgraded = ["3.5.30", "3.4.23", "3.4.23"];
        check(&half_upgraded, "3.5.30", Some("3.4.23"), "taken");
        check(
            &half_upgraded,
            "3.5.30",
            Some("3.6.14"),
            "one minor version at a time",
        );
        // A dangerous version that the members already run is still accepted.
        check(&["3.5.1"; 3], "3.5.1", Some("3.5.1"), "taken");
    }
}
