//! Reads the arguments of a request, as its row in the request table declares them.

use etcd_api::asks::arg::MissingArgument;
use etcd_api::asks::{CommandId, Given, Sent};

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
