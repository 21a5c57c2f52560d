//! Which etcd a start brings, and whether members may be brought to it.

use std::path::PathBuf;

use etcd_admin::{not_to_be_chosen, program};
use etcd_config::{Options, Refusal, Value};
use etcd_planner::PersistedState;
use etcd_planner::model::programs::{EtcdVersion, Programs};
use etcd_planner::model::versions;
use tracing::warn;

use super::hazards::{self, Setup};
use crate::adapters::artifacts::{Artifacts, ETCD_FILES};

/// The program that restores backups.
const RESTORE_TOOL: &str = "etcdutl";

/// What a start brings for agents to fetch.
#[derive(Clone, Debug)]
pub(crate) struct Served {
    /// The programs.
    pub(crate) programs: Programs,
    /// What is wrong with the version that they are said to have, if anything is.
    pub(crate) contradiction: Option<String>,
    /// What members could not use of that which the options name.
    pub(crate) unusable: Vec<Refusal>,
}

impl Served {
    /// What these options bring. Runs etcd to hear its version, if we serve it.
    pub(crate) async fn with(options: &Options, artifacts: &Artifacts) -> Self {
        let etcd = artifacts.served_etcd();
        Served::asking(artifacts.served().clone(), etcd, options).await
    }

    /// What a start with these options would bring: these programs. Runs etcd where it
    /// lies, unless agents get it from elsewhere.
    pub(crate) async fn preview(options: &Options, programs: Programs) -> Self {
        let directory = options.scheduler.etcd_dir.as_ref();
        let etcd = directory.map(|directory| directory.join(ETCD_FILES[0]));
        Served::asking(programs, etcd, options).await
    }

    async fn asking(
        programs: Programs,
        etcd: Option<PathBuf>,
        options: &Options,
    ) -> Self {
        let asked = match etcd {
            Some(etcd) => Some(program::version_of(&etcd).await),
            None => None,
        };
        let unreadable = || "it names no version".to_owned();
        let asked = asked.map(|asked| asked?.ok_or_else(unreadable));
        Served::from(programs, asked, options.etcd.version.as_deref())
    }

    fn from(
        mut programs: Programs,
        asked: Option<Result<EtcdVersion, String>>,
        named: Option<&str>,
    ) -> Self {
        let named = named.and_then(EtcdVersion::parse);
        let mut contradiction = None;
        programs.version = match asked {
            Some(Ok(found)) => {
                if let Some(named) = named.filter(|named| *named != found) {
                    contradiction = Some(format!(
                        "scheduler.etcd_dir contains etcd {found}, not {named}. Change \
                         scheduler.etcd_dir, or leave etcd.version empty"
                    ));
                }
                Some(found)
            }
            // The agents may run a program that this machine cannot run.
            Some(Err(why)) => {
                warn!(why, "cannot find out the version of the etcd binary");
                named
            }
            None => named,
        };
        if lacks_restore_tool(&programs) {
            warn!("no backup can be restored: {NO_RESTORE_TOOL}");
        }
        Served {
            programs,
            contradiction,
            unusable: Vec::new(),
        }
    }
}

/// What speaks against a first start with this etcd.
pub(crate) fn judge_first(served: &Served, options: &Options) -> Vec<Refusal> {
    let programs = &served.programs;
    let mut reasons = Vec::from_iter(served.contradiction.clone());
    reasons.extend(dangers(programs, options));
    let mut refusals = refusals(None, programs, reasons, options);
    refusals.extend(validate_continuous_backup(programs, options));
    refusals.extend(hazards::introduced(&[], Setup::new(options, programs)));
    refusals.extend(served.unusable.iter().cloned());
    let flags = &options.etcd.extra_flags;
    refusals.extend(
        etcd_config::extra_flags::hazards(flags, &[])
            .into_iter()
            .map(|reason| Refusal {
                option: "etcd.extra_flags",
                from: None,
                to: etcd_config::Value::List(flags.clone()),
                reason,
            }),
    );
    refusals
}

/// What speaks against bringing members to this etcd from what they have.
pub(crate) fn judge(
    served: &Served,
    present: &Programs,
    state: &PersistedState,
    options: &Options,
) -> Vec<Refusal> {
    let programs = &served.programs;
    let mut reasons = Vec::from_iter(served.contradiction.clone());
    let has_started = state
        .slots()
        .values()
        .filter_map(|it| it.membership().enrolled())
        .any(|it| it.started);
    if state.advances_raft_index() && has_started && programs.executor != present.executor
    {
        reasons.push("all members must restore their data with the same executor. Restart the scheduler after the restore".to_owned());
    }
    if !programs.has_same_etcd(present) {
        reasons.extend(dangers(programs, options));
        match programs.version {
            None => reasons.push(
                "the version of this etcd is unknown, because the scheduler cannot run it. \
                 Set etcd.version"
                    .to_owned(),
            ),
            Some(version) => {
                let running: Vec<EtcdVersion> = state
                    .launch_configs_in_use()
                    .filter_map(|launch_config| launch_config.program.version)
                    .collect();
                let judged = versions::judge(&running, version);
                reasons.extend(judged.err().map(|why| why.to_string()));
            }
        }
    }
    refusals(Some(present), programs, reasons, options)
}

/// Why no service should choose this etcd.
fn dangers(programs: &Programs, options: &Options) -> impl Iterator<Item = String> {
    let no_tool = lacks_restore_tool(programs).then(|| NO_RESTORE_TOOL.to_owned());
    bug_of(programs, options).into_iter().chain(no_tool)
}

/// What this etcd has not got of what the options ask for.
pub(crate) fn judge_options(programs: &Programs, options: &Options) -> Option<Refusal> {
    let version = programs.version?;
    (options.etcd.enable_v2 && !version.accepts_enable_v2()).then(|| Refusal {
        option: "etcd.enable_v2",
        from: None,
        to: Value::Switch(true),
        reason: format!(
            "etcd {version} has no v2 API; the last version with it is 3.5. Set \
             etcd.enable_v2 = false, or install a new service with etcd 3.5: name its archive with \
             etcd.uri, etcd.sha256 and etcd.version, or on plain Mesos its directory with scheduler.etcd_dir"
        ),
    })
}

/// Only for options that enable it: releases before 1.4.0 accepted it, and their services must still upgrade.
pub(crate) fn validate_continuous_backup(
    programs: &Programs,
    options: &Options,
) -> Option<Refusal> {
    let version = programs
        .version
        .filter(|version| !version.supports_continuous_backup())?;
    options.backup.continuous.then(|| Refusal {
        option: "backup.continuous",
        from: None,
        to: Value::Switch(true),
        reason: format!(
            "a continuous backup needs etcd 3.5 or later, and this is {version}. \
             Upgrade etcd first, or set backup.continuous = false"
        ),
    })
}

/// Said where members could not restore a backup.
pub(crate) const NO_RESTORE_TOOL: &str = "from etcd 3.6 on, only the etcdutl binary restores backups. \
                                          Add it to scheduler.etcd_dir, and restart the scheduler";

/// Whether agents get an etcd without the program that restores backups. What is in an archive of etcd is
/// not known.
pub(crate) fn lacks_restore_tool(programs: &Programs) -> bool {
    let version = programs.version;
    let is_needed = version.is_some_and(|it| (it.major, it.minor) >= (3, 6));
    let served = &programs.checksums;
    is_needed && !served.is_empty() && !served.contains_key(RESTORE_TOOL)
}

/// A data bug of this etcd version that is too dangerous to run it.
fn bug_of(programs: &Programs, options: &Options) -> Option<String> {
    let version = programs.version?;
    let members = options.node.count.get();
    let (bug, fixed_in) = not_to_be_chosen(version, members)?;
    Some(format!(
        "etcd {version} can lose or corrupt data: {}, {}. Use etcd {fixed_in} or later",
        bug.id, bug.text
    ))
}

fn refusals(
    present: Option<&Programs>,
    wanted: &Programs,
    reasons: Vec<String>,
    options: &Options,
) -> Vec<Refusal> {
    let value = |version: Option<EtcdVersion>| {
        version.map_or(Value::Unset, |version| Value::Text(version.to_string()))
    };
    let directory = options
        .scheduler
        .etcd_dir
        .as_ref()
        .filter(|_| options.etcd.version.is_none());
    let refusals = reasons.into_iter().map(|reason| Refusal {
        option: "etcd.version",
        from: present.map(|present| value(present.version)),
        to: value(wanted.version),
        reason: match directory {
            Some(directory) => format!(
                "{reason}. This etcd is from scheduler.etcd_dir, {}",
                directory.display()
            ),
            None => reason,
        },
    });
    refusals.chain(judge_options(wanted, options)).collect()
}

#[cfg(test)]
mod tests {
    use etcd_launch::Sha256;

    use super::*;
    use crate::samples;

    /// Which etcd is meant is told apart by its checksum.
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

    fn served(version: Option<&str>) -> Served {
        Served {
            programs: programs(version),
            contradiction: None,
            unusable: Vec::new(),
        }
    }

    fn told(refusals: &[Refusal]) -> String {
        let told: Vec<String> = refusals.iter().map(Refusal::to_string).collect();
        match told.is_empty() {
            true => "taken".to_owned(),
            false => told.join("\n"),
        }
    }

    #[test]
    fn what_a_first_start_may_bring() {
        #[track_caller]
        fn check(version: Option<&str>, members: u64, v2: bool, expected: &str) {
            let mut options = samples::options();
            options.node.count = members.try_into().unwrap();
            options.etcd.enable_v2 = v2;
            let found = told(&judge_first(&served(version), &options));
            assert!(found.contains(expected), "{version:?}: {found}");
        }
        check(Some("3.5.30"), 3, true, "taken");
        check(Some("3.4.23"), 1, false, "taken");
        check(None, 3, true, "taken");
        // The one that Python's package index has.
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

    /// Without it a restore would stop all members, and none could begin again.
    #[test]
    fn the_program_that_restores_backups_is_demanded() {
        #[track_caller]
        fn check(version: &str, expected: &str) {
            let mut served = served(Some(version));
            served.programs.checksums.remove(RESTORE_TOOL);
            let found = told(&judge_first(&served, &samples::options()));
            assert!(found.contains(expected), "{version}: {found}");
        }
        check("3.4.23", "taken");
        check("3.5.30", "taken");
        check("3.6.14", "Add it to scheduler.etcd_dir");
        // An archive has all programs of a release.
        let mut archive = served(Some("3.6.14"));
        archive.programs.checksums.clear();
        assert_eq!(told(&judge_first(&archive, &samples::options())), "taken");
    }

    #[test]
    fn what_members_may_be_brought_to() {
        #[track_caller]
        fn check(running: &[&str], present: &str, wanted: Option<&str>, expected: &str) {
            let mut state = samples::formed_state();
            for (pod, version) in state.edit_slots().values_mut().zip(running) {
                pod.edit_launch_config().as_mut().unwrap().program =
                    programs(Some(version));
            }
            let present = programs(Some(present));
            let options = samples::options();
            let refusals = judge(&served(wanted), &present, &state, &options);
            let found = told(&refusals);
            assert!(found.contains(expected), "{running:?} {wanted:?}: {found}");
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
        let half = ["3.5.30", "3.4.23", "3.4.23"];
        check(&half, "3.5.30", Some("3.4.23"), "taken");
        check(
            &half,
            "3.5.30",
            Some("3.6.14"),
            "one minor version at a time",
        );
        // What runs already goes on to run.
        check(&["3.5.1"; 3], "3.5.1", Some("3.5.1"), "taken");
    }

    #[test]
    fn the_program_itself_knows_best() {
        #[track_caller]
        fn check(
            asked: Option<Result<&str, &str>>,
            named: Option<&str>,
            expected: (Option<&str>, bool),
        ) {
            let asked = asked.map(|asked| {
                let version = asked.map(|text| EtcdVersion::parse(text).unwrap());
                version.map_err(str::to_owned)
            });
            let served = Served::from(programs(None), asked, named);
            let version = served.programs.version.map(|it| it.to_string());
            let found = (version.as_deref(), served.contradiction.is_some());
            assert_eq!(found, expected);
        }
        check(Some(Ok("3.5.30")), None, (Some("3.5.30"), false));
        check(Some(Ok("3.5.30")), Some("3.5.30"), (Some("3.5.30"), false));
        check(Some(Ok("3.5.30")), Some("3.5.16"), (Some("3.5.30"), true));
        check(
            Some(Err("no libc")),
            Some("3.5.16"),
            (Some("3.5.16"), false),
        );
        check(Some(Err("no libc")), None, (None, false));
        check(None, Some("3.5.16"), (Some("3.5.16"), false));
    }
}
