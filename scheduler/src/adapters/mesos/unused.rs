//! Lists and frees reservations that no task uses. This goes through the master's operator API,
//! because offers contain only the reservations of this service's roles.

use std::sync::Arc;

use mesos_v1::{OperatorClient, OperatorError};

use crate::adapters::mesos::translate::unused::{
    self, FreeableReservation, IdleReservation,
};
use crate::state::published::PublishedReceiver;

/// Asks the master for the reservations that neither a task nor a known service uses.
///
/// # Errors
///
/// Fails if the master does not respond, or refuses the request.
pub(crate) async fn find(
    master: &OperatorClient,
    published: &PublishedReceiver,
) -> Result<Vec<IdleReservation>, OperatorError> {
    let agents = master.get_agents().await?.agents;
    // The frameworks are listed after the agents. A service registers before it reserves anything,
    // so this list has the framework of every reservation just seen.
    let frameworks = master.get_frameworks().await?;
    let current = Arc::clone(&published.borrow());
    let own_service = (current.target.service.as_str(), &current.state);
    Ok(unused::find(&agents, &frameworks, own_service))
}

/// Destroys the volumes of a reservation, and unreserves its resources.
///
/// # Errors
///
/// Fails if the master refuses, for example because a task has started to use the resources.
pub(crate) async fn free(
    master: &OperatorClient,
    unused: &FreeableReservation,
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
