//! A plan also completes if a later request has replaced the one that a command waits for.

use etcd_api::configurations::ConfigurationDiff;
use etcd_api::status::ServiceStatus;

use crate::client::Client;
use crate::client::request::Request;
use crate::failure::Failure;

/// The request that a command has made. Schedulers before 1.2.0 do not identify theirs.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    /// The restore with this number.
    Restore(u32),
    Update {
        /// Unknown until DC/OS has started the scheduler with the new options.
        target_id: Option<String>,
        /// The options that it changes.
        options: Vec<String>,
    },
}

fn current<'s>(status: &'s ServiceStatus, plan: &str) -> Option<&'s str> {
    status
        .plans
        .iter()
        .find(|summary| summary.name == plan)?
        .operation
        .as_deref()
}

fn restores(status: &ServiceStatus) -> Option<u32> {
    current(status, "restore")?.parse().ok()
}

impl Operation {
    /// The restore that is requested next.
    pub(crate) fn next_restore(status: &ServiceStatus) -> Option<Self> {
        restores(status).map(|count| Operation::Restore(count + 1))
    }

    /// Fails if another request has replaced this one. A later update may keep its changes.
    pub(crate) async fn check(
        &mut self,
        client: &Client,
        status: &ServiceStatus,
    ) -> Result<(), Failure> {
        let replaced = |what: String| {
            Err(Failure::NotDone(format!(
                "{what}. `events` shows who requested it"
            )))
        };
        match self {
            Operation::Restore(number) if restores(status) > Some(*number) => {
                replaced("a later restore has replaced this one".to_owned())
            }
            Operation::Restore(_) => Ok(()),
            Operation::Update { target_id, options } => {
                let Some(current) = current(status, "update") else {
                    return Ok(());
                };
                let own = target_id.get_or_insert_with(|| current.to_owned());
                if own == current {
                    return Ok(());
                }
                let request =
                    Request::get(&["v1", "configurations", own, "diff", "target"]);
                let diff: ConfigurationDiff = client.read(&request).await?;
                match diff
                    .changes
                    .iter()
                    .find(|change| options.contains(&change.option))
                {
                    Some(change) => replaced(format!(
                        "a later update has set {} to {}",
                        change.option, change.to
                    )),
                    None => Ok(()),
                }
            }
        }
    }
}
