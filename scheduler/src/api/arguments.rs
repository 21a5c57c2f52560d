//! Reads the arguments of a request, as its row in the request table declares them.

use etcd_api::asks::arg::MissingArgument;
use etcd_api::asks::{Argument, CommandId, Given, Sent};

use super::refusal::Refused;

impl From<MissingArgument> for Refused {
    fn from(missing: MissingArgument) -> Self {
        Refused::bad_request(missing.to_string())
    }
}

/// The values that a client has sent in the path and the query. Parameters that the row does not have are ignored.
pub(crate) fn from_url(
    command: CommandId,
    path: &[(String, String)],
    query: &[(String, String)],
) -> Result<Given, Refused> {
    let row = command.ask();
    let mut given = Given::to(row);
    for argument in row.arguments {
        if argument.sent != Sent::Url {
            continue;
        }
        let parameters = if row.has_in_path(argument) {
            path
        } else {
            query
        };
        let wanted = argument.sent_name();
        for (_, value) in parameters.iter().filter(|(name, _)| *name == wanted) {
            given
                .receive(argument, value)
                .map_err(Refused::bad_request)?;
        }
    }
    Ok(given)
}

/// Refuses a request for a dry run that the command would not understand, since it would then really be carried out.
pub(crate) fn validate_dry_run(
    command: CommandId,
    query: &[(String, String)],
) -> Result<(), Refused> {
    let supported = command.ask().argument("dry-run").map(Argument::sent_name);
    for (name, value) in query {
        let means_dry_run = name.replace(['_', '-'], "").eq_ignore_ascii_case("dryrun")
            && value != "false";
        if means_dry_run && supported.as_deref() != Some(name) {
            return Err(Refused::bad_request(match &supported {
                Some(supported) => format!("Unknown parameter {name}. Use {supported}"),
                None => "This command has no dry run. Nothing was changed".to_owned(),
            }));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_is_never_ignored() {
        let requests = [
            (CommandId::PodReplace, "dry_run", "true", true),
            (CommandId::AgentGone, "dry_run", "true", true),
            (CommandId::PodRestart, "dry_run", "false", true),
            (CommandId::PodRestart, "other", "true", true),
            (CommandId::PodReplace, "dryRun", "true", false),
            (CommandId::PodReset, "dry_run", "true", false),
            (CommandId::Uninstall, "dry-run", "", false),
        ];
        for (command, name, value, is_accepted) in requests {
            let result =
                validate_dry_run(command, &[(name.to_owned(), value.to_owned())]);
            assert_eq!(
                result.is_ok(),
                is_accepted,
                "{command:?} with {name}={value}"
            );
        }
    }
}
