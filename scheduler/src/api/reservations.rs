//! `/v1/debug/reservations/...`: lists and frees reservations that no task uses, including those
//! that a service may still need.

use axum::extract::{Extension, State};
use etcd_api::debug::UnusedReservation;
use etcd_api::requests::debug::{FreeReservation, ListUnusedReservations};
use mesos_v1::{OperatorClient, OperatorError};

use super::refusal::{Answer, Refusal};
use super::routes::Routes;
use super::{ApiState, Authorized, answer, asking};
use crate::adapters::mesos::translate::unused::IdleReservation;
use crate::adapters::mesos::unused;
use crate::state::commands::{Actor, Command};

pub(crate) fn routes() -> Routes {
    Routes::new().add(list).add(free)
}

fn describe(idle: &IdleReservation) -> UnusedReservation {
    UnusedReservation {
        id: idle.id.0.clone(),
        host: idle.host.0.clone(),
        role: idle.role.clone(),
        service: idle.service.clone(),
        pod: idle.pod.to_string(),
        volume_mb: idle.volume.0,
        made_at_ms: idle.id.made_at().map(|at| at.0),
        framework_id: idle.framework_id.clone(),
        in_doubt: idle.is_in_doubt(),
    }
}

fn master_error(error: &OperatorError) -> Refusal {
    Refusal::NoMaster(error.to_string())
}

async fn find_idle_reservations(
    state: &ApiState,
) -> Result<(&OperatorClient, Vec<IdleReservation>), Refusal> {
    let not_yet = || Refusal::NoMaster("not connected yet".to_owned());
    let master = state.master.get().ok_or_else(not_yet)?;
    let found = unused::find(master, &state.published).await;
    Ok((master, found.map_err(|error| master_error(&error))?))
}

async fn list(
    Authorized(ListUnusedReservations { in_doubt }): Authorized<ListUnusedReservations>,
    State(state): State<ApiState>,
) -> Answer {
    let (_, found) = find_idle_reservations(&state).await?;
    let found = found.iter().filter(|it| in_doubt || !it.is_in_doubt());
    Ok(answer::ok(&found.map(describe).collect::<Vec<_>>()))
}

async fn free(
    Authorized(FreeReservation { id, in_doubt }): Authorized<FreeReservation>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
) -> Answer {
    let (master, idle) = find_idle_reservations(&state).await?;
    let reservation = idle.into_iter().find(|it| it.id.0 == id);
    let unused = reservation.and_then(|reservation| match in_doubt {
        true => Some(reservation.into_freeable_by_operator()),
        false => reservation.into_freeable_if_removed(),
    });
    let unused = unused.ok_or(Refusal::NotUnused(id))?;
    let reservation = unused.reservation();
    // Let the event loop confirm that the reservation is unused. The published state that it was
    // checked against may predate a pod's newest reservation.
    let command = Command::FreeReservation {
        id: reservation.id.clone(),
        host: reservation.host.clone(),
    };
    let request = command.to_string();
    asking::ask_loop(&state, actor.clone(), command).await?;
    let freed = unused::free(master, &unused).await;
    freed.map_err(|error| master_error(&error))?;
    Ok(super::jobs::record_completed(
        &state,
        actor,
        request,
        answer::ok(&describe(reservation)),
    )
    .await)
}
