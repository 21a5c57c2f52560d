//! A member is not stopped if it is known that it could not start again.

use etcd_launch::PodIndex;

use crate::health::{certificates, clocks, links};
use crate::model::Model;
use crate::model::record::StopCause;
use crate::words::WaitingReason;

/// Why the member would stay down. One that `is_unresponsive` has nothing left to lose.
pub(crate) fn obstacle(
    model: &Model,
    pod: PodIndex,
    cause: StopCause,
    is_unresponsive: bool,
) -> Option<WaitingReason> {
    let seat = model.record.seats.get(pod)?;
    let placement = seat
        .placement
        .as_ref()
        .filter(|_| cause != StopCause::Replace)?;
    if links::is_data_deleted(model, pod) && !is_unresponsive {
        return Some(waits!(
            DataDeleted,
            "the member could not start again, since its data files were deleted"
        ));
    }
    let recipe = seat.wish.recipe.as_ref();
    let needs_signature = recipe.is_some_and(|recipe| recipe.tls.has_certificates())
        && !model.target.members_sign;
    if let Some(skew) = clocks::skew(model, pod).filter(|_| needs_signature) {
        return Some(waits!(
            ClockSkew,
            "the member would get no certificates, since the scheduler's clock is {skew} that of its host"
        ));
    }
    let next_files = match cause {
        StopCause::Restart => recipe.and_then(|next| next.tuning.certificate.clone()),
        StopCause::Roll => model.target.recipe_for(seat).tuning.certificate,
        _ => None,
    };
    if let Some(error) = certificates::file_error(model, pod)
        && error.prevents_start
        && next_files.as_ref() == Some(&error.files)
        && !is_unresponsive
    {
        let why = format!("etcd could not start again, since {}", error.cause);
        return Some(WaitingReason::NoCertificates { why });
    }
    // The other causes may bring another recipe.
    if let Some(recipe) =
        recipe.filter(|_| cause == StopCause::Restart && !is_unresponsive)
    {
        let is_pre_issued = recipe.tuning.certificate.is_some();
        let why = if is_pre_issued {
            certificates::has_expired(model, pod)
                .then(|| "the pre-issued one has expired".to_owned())
        } else {
            model.observed.cannot_sign.clone()
        };
        if let Some(why) = why.filter(|_| needs_signature) {
            return Some(WaitingReason::NoCertificates { why });
        }
        if let Some(why) = model.observed.why_not_at_hand(&recipe.program) {
            return Some(waits!(
                ProgramMissing,
                "the member's binaries cannot be fetched: {why}"
            ));
        }
    }
    let agent = model.observed.agents.as_ref()?.get(&placement.agent_id)?;
    agent
        .is_deactivated
        .then(|| WaitingReason::AgentDeactivated {
            hostname: placement.hostname.clone(),
        })
}
