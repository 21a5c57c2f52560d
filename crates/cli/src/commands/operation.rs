//! Ties a plan's result to the request of a command. A plan is also complete before that request has arrived, after it
//! was refused, and after a later one has replaced it.

use std::time::Duration;

use etcd_api::requests::configurations::DiffConfigurations;
use etcd_api::status::{ClusterState, ServiceStatus};
use etcd_conditions::Code;

use crate::client::Client;
use crate::commands::wait::AWAY_FOR;
use crate::failure::Failure;

/// The request that a command has made.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Restore {
        number: u32,
        /// The cluster that was formed at the time of the request.
        old_cluster_id: Option<String>,
    },
    /// The scheduler has accepted new options.
    Update {
        target_id: String,
        /// The options that it changes.
        options: Vec<String>,
    },
    /// Cosmos has accepted new options. The scheduler validates them only at its next start.
    CosmosUpdate {
        /// The target that has to change, if the preview has shown changes.
        old_target_id: Option<String>,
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
        let is_formed = status.cluster.state == ClusterState::Formed;
        Some(Operation::Restore {
            number: restores(status)? + 1,
            old_cluster_id: status.cluster.cluster_id.clone().filter(|_| is_formed),
        })
    }

    /// While the scheduler does not report this request: the message for that, and how long it may be normal.
    pub(crate) fn not_received(
        &self,
        status: &ServiceStatus,
    ) -> Option<(&'static str, Duration)> {
        match self {
            Operation::Restore { number, .. } if restores(status)? < *number => Some((
                "the scheduler has no record of this restore. See `status`",
                Duration::ZERO,
            )),
            Operation::CosmosUpdate {
                old_target_id: Some(old),
                ..
            } if current(status, "update")? == old => Some((
                "the scheduler still runs with the previous options. See `status`",
                AWAY_FOR,
            )),
            _ => None,
        }
    }

    /// Fails if this is a restore, and the cluster that it was to replace is still there.
    pub(crate) fn check_old_cluster_is_gone(
        &self,
        status: &ServiceStatus,
    ) -> Result<(), Failure> {
        if let Operation::Restore {
            old_cluster_id: Some(old),
            ..
        } = self
            && status.cluster.state == ClusterState::Formed
            && status.cluster.cluster_id.as_ref() == Some(old)
        {
            return Err(Failure::NotDone(format!(
                "nothing was restored: the members still belong to cluster {old}. See `plan status restore`"
            )));
        }
        Ok(())
    }

    /// Fails if the scheduler has refused this request, or another one has replaced it. A later update may keep its changes.
    pub(crate) async fn check(
        &mut self,
        client: &Client,
        status: &ServiceStatus,
    ) -> Result<(), Failure> {
        let replaced =
            |what: String| Err(Failure::NotDone(format!("{what}. See `events`")));
        let current_target = current(status, "update");
        match self {
            Operation::Restore { number, .. } if restores(status) > Some(*number) => {
                replaced("a later restore has replaced this one".to_owned())
            }
            Operation::Restore { .. } => Ok(()),
            Operation::CosmosUpdate {
                old_target_id,
                options,
            } => {
                let conditions = &status.conditions;
                if let Some(refusal) = conditions
                    .iter()
                    .find(|condition| condition.code == Code::OptionsRefused)
                {
                    return Err(Failure::NotDone(refusal.to_string()));
                }
                if let Some(target_id) = current_target
                    && current_target != old_target_id.as_deref()
                {
                    *self = Operation::Update {
                        target_id: target_id.to_owned(),
                        options: std::mem::take(options),
                    };
                }
                Ok(())
            }
            Operation::Update { target_id, options } => {
                if current_target.is_none_or(|current| current == target_id) {
                    return Ok(());
                }
                let request = DiffConfigurations {
                    id: target_id.clone(),
                    other: "target".to_owned(),
                };
                let diff = client.call(&request).await?;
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
