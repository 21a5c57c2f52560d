//! Reservations that no task uses. Offers show only those of this service's roles, so the
//! operator API of the master lists and frees them.

use std::sync::Arc;

use mesos_v1::{OperatorClient, OperatorError};

use crate::adapters::mesos::translate::unused::{self, Idle, Unused};
use crate::state::published::PublishedReceiver;

/// Asks the master for them.
///
/// # Errors
///
/// When the master does not answer, or refuses.
pub(crate) async fn find(
    master: &OperatorClient,
    published: &PublishedReceiver,
) -> Result<Vec<Idle>, OperatorError> {
    let agents = master.get_agents().await?.agents;
    // A service registers before it reserves anything, so its framework is among these.
    let frameworks = master.get_frameworks().await?;
    let now = Arc::clone(&published.borrow());
    let own = (now.target.service.as_str(), &now.state);
    Ok(unused::find(&agents, &frameworks, own))
}

/// Destroys the volume of one, and unreserves its resources.
///
/// # Errors
///
/// When the master refuses, for example because a task has begun to use them.
pub(crate) async fn free(
    master: &OperatorClient,
    unused: &Unused,
) -> Result<(), OperatorError> {
    let reservation = unused.reservation();
    let agent_id = || reservation.agent_id.clone();
    let volumes = unused.volumes();
    if !volumes.is_empty() {
        master.destroy_volumes(agent_id(), volumes).await?;
    }
    let all = unused.without_volumes();
    master.unreserve_resources(agent_id(), all).await?;
    let (id, host) = (&reservation.id, &reservation.host);
    tracing::info!(%id, %host, service = reservation.service, "freed a reservation");
    Ok(())
}
