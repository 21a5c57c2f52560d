//! Prevents stopping a member that is known to be unable to start again.

use etcd_launch::SlotName;

use crate::health::{certificates, clocks, links};
use crate::model::Model;
use crate::model::state::StopCause;
use crate::waiting::WaitingReason;

/// Returns why the member could not start again after a stop, or `None` if no obstacle is known.
/// Most checks are skipped if the member `is_unresponsive`, since stopping it loses nothing.
pub(crate) fn obstacle(
    model: &Model,
    pod: SlotName,
    cause: StopCause,
    is_unresponsive: bool,
) -> Option<WaitingReason> {
    if cause == StopCause::Replace {
        return None;
    }
    let slot = model.state.slots().get(pod)?;
    let placement = slot.placement()?;
    if links::is_data_deleted(model, pod) && !is_unresponsive {
        return Some(WaitingReason::DataDeleted);
    }
    let launch_config = slot.launch_config();
    let needs_signature = launch_config
        .is_some_and(|launch_config| launch_config.tls.has_certificates())
        && !model.target.members_sign;
    if needs_signature && let Some(skew) = clocks::skew(model, pod) {
        return Some(WaitingReason::ClockSkew { skew });
    }
    let next_certificate_files = match cause {
        StopCause::Restart => {
            launch_config.and_then(|next| next.tuning.certificate.clone())
        }
        StopCause::Roll => model.target.launch_config_for(slot).tuning.certificate,
        _ => None,
    };
    if let Some(error) = certificates::file_error(model, pod)
        && error.prevents_start
        && next_certificate_files.as_ref() == Some(&error.files)
        && !is_unresponsive
    {
        let why = format!("etcd could not start again, since {}", error.cause);
        return Some(WaitingReason::NoCertificates { why });
    }
    // Check the current launch configuration only for a plain restart. After any other kind of
    // stop, the member may get a different configuration.
    if cause == StopCause::Restart
        && !is_unresponsive
        && let Some(launch_config) = launch_config
    {
        let is_pre_issued = launch_config.tuning.certificate.is_some();
        let why = if is_pre_issued {
            certificates::has_expired(model, pod)
                .then(|| "the pre-issued one has expired".to_owned())
        } else {
            model.observed.cannot_sign.clone()
        };
        if needs_signature && let Some(why) = why {
            return Some(WaitingReason::NoCertificates { why });
        }
        if let Some(why) = model.observed.why_not_at_hand(&launch_config.program) {
            return Some(WaitingReason::BinariesMissing {
                why: why.to_owned(),
            });
        }
    }
    let agent = model.observed.agents.as_ref()?.get(&placement.agent_id)?;
    agent
        .is_deactivated
        .then(|| WaitingReason::AgentDeactivated {
            hostname: placement.hostname.clone(),
        })
}
