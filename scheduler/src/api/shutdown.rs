//! The routes behind the CLI commands `stop` and `start`, which stop and start the whole etcd
//! cluster.

use axum::extract::{Extension, State};
use etcd_api::Message;
use etcd_api::requests::service::{StartCluster, StopCluster};
use etcd_backup::catalog::format_utc;

use super::commands::submit_or_dry_run;
use super::refusal::Answer;
use super::routes::Routes;
use super::{ApiState, Authorized, answer, certificates};
use crate::state::commands::{Accepted, Actor, Command};

pub(super) fn routes() -> Routes {
    Routes::new().add(stop).add(start)
}

async fn stop(
    Authorized(StopCluster { force, dry_run }): Authorized<StopCluster>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
) -> Answer {
    let expiries = describe_expiries(&state);
    let accepted =
        submit_or_dry_run(&state, actor, Command::StopCluster { force }, dry_run).await?;
    respond(accepted, expiries, dry_run)
}

async fn start(
    Authorized(StartCluster { dry_run }): Authorized<StartCluster>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
) -> Answer {
    let accepted =
        submit_or_dry_run(&state, actor, Command::StartCluster, dry_run).await?;
    respond(accepted, Vec::new(), dry_run)
}

fn respond(accepted: Accepted, notes: Vec<String>, is_dry_run: bool) -> Answer {
    let sentences: Vec<String> = accepted.remarks.into_iter().chain(notes).collect();
    let message = sentences.join(" ");
    let response = answer::result(&Message { message }, is_dry_run);
    Ok(answer::with_operation(response, accepted.operation))
}

/// Returns a sentence with the expiry date of each kind of certificate that is not renewed while
/// the cluster is stopped. Member certificates that the scheduler issues are omitted, since a
/// member gets a new one at each start.
fn describe_expiries(state: &ApiState) -> Vec<String> {
    let published = state.published();
    let has_tls = published.target.tls.has_certificates();
    let mut expiries = Vec::new();
    if has_tls && published.target.tuning.certificate.is_some() {
        let members = certificates::all(&published).into_iter();
        let earliest_expiry = members.map(|certificate| certificate.expires_at_ms).min();
        expiries.push((
            "The first of the members' pre-issued certificates",
            earliest_expiry,
        ));
    }
    if has_tls {
        expiries.push((
            "The CA",
            state.certificates.expires_at_ms(published.state.ca_state()),
        ));
    }
    expiries.push((
        "The certificate of the scheduler's API",
        state.tls.as_ref().and_then(|tls| tls.expires_at_ms()),
    ));
    let describe = |(subject, at_ms): (&str, Option<u64>)| {
        Some(format!("{subject} expires at {}.", format_utc(at_ms?)))
    };
    expiries.into_iter().filter_map(describe).collect()
}
