//! Converts a request to start a plan into a command for the event loop. The plans `maintenance`
//! and `restore` take parameters.

use std::collections::BTreeMap;

use etcd_api::backup_id::{self, UNLEASED_SUFFIX, WITH_LEASED_SUFFIX};
use etcd_api::requests::plan_starts::{Defragment, PlanStart, Reseed, Restore};
use etcd_api::requests::{Scope, parameters};
use etcd_conditions::Pod;
use etcd_launch::SlotName;
use etcd_planner::model::overrides::{PlanName, PlanPart};
use etcd_planner::model::plan_command::PlanVerb;

use crate::state::commands::Command;

/// A parsed request to start a plan.
#[derive(Debug)]
pub(super) struct ParsedPlanStart {
    pub(super) command: Command,
    /// The scope that the client needs for the command.
    pub(super) scope: Scope,
    pub(super) is_dry_run: bool,
}

/// Parses the parameters of a request to start `plan`.
///
/// # Errors
///
/// Returns a message that describes what is wrong with the parameters.
pub(super) fn parse(
    plan: PlanName,
    variables: &BTreeMap<String, String>,
) -> Result<ParsedPlanStart, String> {
    let has_parameter = |name| variables.contains_key(name);
    let (command, scope, is_dry_run) = match plan {
        PlanName::Maintenance => (
            defragment(&decode_parameters(variables)?)?,
            Defragment::SCOPE,
            false,
        ),
        PlanName::Restore if has_parameter("BACKUP") == has_parameter("POD") => {
            return Err(
                "set BACKUP to the id of a backup, latest or a URL, or POD to a pod"
                    .to_owned(),
            );
        }
        PlanName::Restore if has_parameter("BACKUP") => (
            restore(&decode_parameters(variables)?)?,
            Restore::SCOPE,
            false,
        ),
        PlanName::Restore => {
            let request: Reseed = decode_parameters(variables)?;
            let command = Command::Reseed {
                fenced: parse_pods(request.fenced.as_deref())?,
                pod: parse_pod(&request.pod)?,
            };
            (command, Reseed::SCOPE, request.dry_run)
        }
        _ => {
            refuse_unknown_parameters(variables, &[])?;
            let command = Command::TellPlan {
                verb: PlanVerb::Start,
                part: PlanPart::plan(plan),
            };
            (command, Scope::Operate, false)
        }
    };
    Ok(ParsedPlanStart {
        command,
        scope,
        is_dry_run,
    })
}

/// Builds the command for a defragmentation.
///
/// # Errors
///
/// Fails if the pod's name is invalid, or if `KEEP_REVISIONS` is set without `FREE_SPACE`.
pub(crate) fn defragment(request: &Defragment) -> Result<Command, String> {
    let pod = request.pod.as_deref().map(parse_pod).transpose()?;
    let keep_revisions = match request.keep_revisions {
        count if request.free_space => Some(count.unwrap_or(0)),
        Some(_) => return Err("KEEP_REVISIONS needs FREE_SPACE=true".to_owned()),
        None => None,
    };
    Ok(Command::Maintain {
        pod,
        keep_revisions,
    })
}

/// Builds the command for the restore of a backup.
///
/// # Errors
///
/// Fails if the name of a fenced pod is invalid, or if both `DROP_LEASED_KEYS` and `WITH_LEASED`
/// are set.
pub(crate) fn restore(request: &Restore) -> Result<Command, String> {
    let mut backup = request.backup.clone();
    match (request.drop_leased_keys, request.with_leased) {
        (true, true) => return Err("DROP_LEASED_KEYS excludes WITH_LEASED".to_owned()),
        (true, false) => backup.push_str(UNLEASED_SUFFIX),
        (false, true) => backup.push_str(WITH_LEASED_SUFFIX),
        (false, false) => {}
    }
    Ok(Command::Restore {
        backup: backup_id::with_user_choice(&backup, request.users),
        deletes_old: request.delete_old_data,
        without_saving: request.without_saving_present_data,
        fenced: parse_pods(request.fenced.as_deref())?,
    })
}

fn decode_parameters<T: PlanStart>(
    variables: &BTreeMap<String, String>,
) -> Result<T, String> {
    let valid_names: Vec<&str> = parameters::parameters_of::<T>()
        .iter()
        .map(|field| field.name)
        .collect();
    refuse_unknown_parameters(variables, &valid_names)?;
    parameters::decode(&Vec::from_iter(variables.clone()))
        .map_err(|error| error.to_string())
}

/// Refuses any parameter that is not in `valid_names`. If a misspelt dry-run parameter were
/// silently ignored, the plan would really run.
fn refuse_unknown_parameters(
    variables: &BTreeMap<String, String>,
    valid_names: &[&str],
) -> Result<(), String> {
    match variables
        .keys()
        .find(|name| !valid_names.contains(&name.as_str()))
    {
        Some(name) => Err(format!("this plan has no parameter {name}")),
        None => Ok(()),
    }
}

fn parse_pods(names: Option<&str>) -> Result<Vec<SlotName>, String> {
    names
        .into_iter()
        .flat_map(|names| names.split(','))
        .map(parse_pod)
        .collect()
}

fn parse_pod(name: &str) -> Result<SlotName, String> {
    Pod::try_from(name.to_owned()).map(|pod| pod.0)
}

/// Parses the parameters of a plan from the request body. As in the DC/OS SDK, they are a JSON
/// object whose keys are valid names of environment variables.
pub(super) fn read_parameters(body: &[u8]) -> Result<BTreeMap<String, String>, String> {
    if body.is_empty() {
        return Ok(BTreeMap::new());
    }
    let parameters: BTreeMap<String, String> =
        serde_json::from_slice(body).map_err(|error| error.to_string())?;
    match parameters.keys().find(|name| !is_variable_name(name)) {
        Some(name) => Err(format!("{name} is not a valid environment variable name")),
        None => Ok(parameters),
    }
}

fn is_variable_name(name: &str) -> bool {
    let may_begin = |byte: u8| byte.is_ascii_alphabetic() || byte == b'_';
    let mut bytes = name.bytes();
    bytes.next().is_some_and(may_begin)
        && bytes.all(|byte| may_begin(byte) || byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(plan: PlanName, body: &str) -> Result<Command, String> {
        Ok(parse(plan, &read_parameters(body.as_bytes())?)?.command)
    }

    /// `status` shows the old member of a pod that is being replaced under a name like
    /// `etcd-2-leaving`, so `FENCED` has to accept that name.
    #[test]
    fn leaving_members_may_be_fenced() {
        let body = r#"{"POD": "etcd-0", "FENCED": "etcd-1,etcd-2-leaving"}"#;
        let Ok(Command::Reseed { fenced, .. }) = start(PlanName::Restore, body) else {
            panic!("refused");
        };
        assert_eq!(fenced, [SlotName::of(1), SlotName::of(2).leaving()]);
    }

    #[test]
    fn the_choice_of_users_is_part_of_the_requested_backup() {
        let body = r#"{"BACKUP": "7", "DROP_LEASED_KEYS": "true", "USERS": "current"}"#;
        let command = start(PlanName::Restore, body).unwrap();
        assert_eq!(
            command.to_string(),
            "restore backup 7_unleased_users-current"
        );
        let refused = start(PlanName::Restore, r#"{"BACKUP": "7", "USERS": "all"}"#);
        assert_eq!(
            refused.unwrap_err(),
            "USERS must be current or backup, not \"all\""
        );
    }

    #[test]
    fn leased_keys_are_either_dropped_or_kept() {
        let body = r#"{"BACKUP": "7", "WITH_LEASED": "true", "USERS": "backup"}"#;
        let command = start(PlanName::Restore, body).unwrap();
        assert_eq!(command.to_string(), "restore backup 7_leased_users-backup");
        let body =
            r#"{"BACKUP": "7", "WITH_LEASED": "true", "DROP_LEASED_KEYS": "true"}"#;
        assert_eq!(
            start(PlanName::Restore, body).unwrap_err(),
            "DROP_LEASED_KEYS excludes WITH_LEASED"
        );
    }

    #[test]
    fn an_empty_backup_or_pod_is_refused() {
        for name in ["BACKUP", "POD"] {
            let refused = start(PlanName::Restore, &format!(r#"{{"{name}": ""}}"#));
            assert_eq!(refused.unwrap_err(), format!("{name} must be given"));
        }
    }

    #[test]
    fn parameters() {
        #[track_caller]
        fn check(body: &str, expected: Result<(), &str>) {
            let found = start(PlanName::Deploy, body).map(drop);
            match expected {
                Ok(()) => assert_eq!(found, Ok(()), "{body}"),
                Err(expected_text) => {
                    assert!(found.unwrap_err().contains(expected_text), "{body}");
                }
            }
        }
        check("", Ok(()));
        check("{}", Ok(()));
        check(r#"{"NAME": "x"}"#, Err("this plan has no parameter NAME"));
        check(
            r#"{"1X": "x"}"#,
            Err("1X is not a valid environment variable name"),
        );
        check(r#"{"": "x"}"#, Err("is not a valid"));
        check("[]", Err("invalid type"));
        check("{", Err("EOF"));
    }

    #[test]
    fn parameters_of_maintenance() {
        #[track_caller]
        fn check(body: &str, expected: &str) {
            let found = start(PlanName::Maintenance, body);
            let found = found.map_or_else(|why| why, |command| command.to_string());
            assert_eq!(found, expected, "{body}");
        }
        check("", "defragment all members");
        check(r#"{"POD": "etcd-1"}"#, "defragment etcd-1");
        check(
            r#"{"FREE_SPACE": "true"}"#,
            "compact all history and defragment",
        );
        check(
            r#"{"FREE_SPACE": "true", "KEEP_REVISIONS": "100"}"#,
            "compact all but 100 revisions and defragment",
        );
        check(r#"{"FREE_SPACE": "false"}"#, "defragment all members");
        check(
            r#"{"POD": "1"}"#,
            "\"1\" is not the name of a pod such as etcd-0",
        );
        check(
            r#"{"FREE_SPACE": "yes"}"#,
            "FREE_SPACE must be true or false, not \"yes\"",
        );
        check(
            r#"{"FREE_SPACE": "true", "KEEP_REVISIONS": "-1"}"#,
            "KEEP_REVISIONS must be a whole number, not \"-1\"",
        );
        check(
            r#"{"KEEP_REVISIONS": "1"}"#,
            "KEEP_REVISIONS needs FREE_SPACE=true",
        );
        check(r#"{"FREE": "true"}"#, "this plan has no parameter FREE");
    }
}
