//! Remedies for an unreachable host, an unusable volume, or a member that may be hanging.

use std::time::Duration;

use etcd_conditions::{Action, Pod, Precondition, Remedy};
use etcd_launch::SlotName;

use crate::health::quorum_loss::{is_host_away, is_not_offered, volume_fault};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::offer::Hostname;
use crate::model::overrides::{PlanName, PlanPart};
use crate::model::state::{Placement, Slot, VolumeFault};

/// How long offers may lack a volume before its agent is assumed to have forgotten the reservation.
/// The first offers after a task has ended may still lack the volume.
const VOLUME_OFFER_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether a restore is in progress that has not replaced the current cluster yet. Such a restore
/// already is the remedy for lost data.
pub(crate) fn is_being_restored(model: &Assessment<'_>) -> bool {
    let since = model.state.cluster().since();
    model.state.restore().is_some_and(|restore| {
        restore.is_under_way() && since.is_some_and(|since| since < restore.since)
    })
}

/// Returns the remedies that may make the data on these pods' volumes usable again.
pub(crate) fn volume_repair_remedies(
    model: &Assessment<'_>,
    pods: impl IntoIterator<Item = SlotName>,
) -> Vec<Remedy> {
    let (mut remedies, mut forgotten_reservations) = (Vec::new(), Vec::new());
    for pod in pods {
        let Some(placement) = placement_with_data(model, pod) else {
            continue;
        };
        let instruction = match volume_fault(model, pod) {
            None | Some(VolumeFault::Damaged) => continue,
            Some(
                VolumeFault::Unwritable | VolumeFault::Unusable | VolumeFault::Foreign,
            ) => "Repair the volume",
            Some(VolumeFault::Missing) if is_being_restored(model) => {
                remedies
                    .push(Remedy::manual(format!("The restore gives {pod} new data")));
                continue;
            }
            Some(VolumeFault::Missing)
                if is_not_offered(model, pod, VOLUME_OFFER_TIMEOUT) =>
            {
                forgotten_reservations.push((pod, placement));
                "If only a disk is missing, mount it"
            }
            Some(VolumeFault::Missing) => "Mount the disk with the missing data",
        };
        remedies.push(repair_remedy(model, pod, &placement.hostname, instruction));
    }
    // Advise salvaging only without a quorum. A cluster with a quorum has every write, and a
    // restore would lose the newest ones.
    let salvage = match salvage_remedy(&forgotten_reservations) {
        Some(_) if model.has_quorum() => None,
        advice => advice,
    };
    salvage.into_iter().chain(remedies).collect()
}

/// Returns the pod's reservation if its member may have voted, unless an operator has declared its
/// host gone.
fn placement_with_data(model: &Model, pod: SlotName) -> Option<&Placement> {
    let may_vote = |slot: &&Slot| {
        let has_started = slot
            .membership()
            .enrolled()
            .is_some_and(|member| member.started);
        !slot.reservation_flags().host_gone && (slot.votes() || has_started)
    };
    let slot = model.state.slots().get(pod).filter(may_vote);
    slot?.placement()
}

fn repair_remedy(
    model: &Model,
    pod: SlotName,
    host: &Hostname,
    instruction: &str,
) -> Remedy {
    // Do not advise a restart on an unreachable agent. It would be refused, which would hide the
    // remedies that follow.
    if model.is_unreachable(pod) {
        return Remedy::manual(format!(
            "{instruction} on agent {host}, and bring the agent back"
        ));
    }
    let restart = Action::RestartPod { pod: Pod(pod) };
    let text = format!("{instruction} on agent {host}, then run {restart}");
    let host = host.0.clone();
    Remedy::new(text, [Action::RepairHost { host }, restart])
}

/// Returns advice on how to salvage the data of reservations that their agents have forgotten.
fn salvage_remedy(forgotten_reservations: &[(SlotName, &Placement)]) -> Option<Remedy> {
    let directory = |placement: &Placement| {
        // In directory names, Mesos replaces the slashes of a role with spaces.
        let role = placement
            .role
            .as_deref()
            .unwrap_or("ROLE")
            .replace('/', " ");
        format!("{role}/{}", placement.volume_id)
    };
    let whereabouts = match forgotten_reservations {
        [] => return None,
        [(pod, placement)] => format!(
            "Agent {} no longer knows the reservation of {pod}. The data may still be in WORK_DIR/volumes/roles/{} there",
            placement.hostname,
            directory(placement)
        ),
        several => {
            let directories: Vec<String> = several
                .iter()
                .map(|(_, placement)| {
                    format!("{} on {}", directory(placement), placement.hostname)
                })
                .collect();
            format!(
                "The agents no longer know the reservations. The data may still be under WORK_DIR/volumes/roles: {}",
                directories.join(", ")
            )
        }
    };
    Some(Remedy::manual(format!(
        "{whereabouts}. Start etcd with `--force-new-cluster` on a copy of each member's, and restore the snapshot with \
         the highest revision. Keep the originals, since that drops the last writes that a member did not know as committed"
    )))
}

/// Marks the remedies of a recovery as the last resort, because a recovery gives up data that a
/// repair could still bring back.
pub(crate) fn as_last_resort(mut remedies: Vec<Remedy>) -> Vec<Remedy> {
    for remedy in &mut remedies {
        remedy.only_if.get_or_insert(Precondition::NothingElseHelps);
    }
    if let Some(first) = remedies.first_mut() {
        first
            .text
            .insert_str(0, "Only if that data is permanently lost: ");
    }
    remedies
}

/// Advises declaring the pod's host gone if its agent is away and its member does not respond.
/// Returns `None` if the host is already declared gone, or the `recovery` plan is paused.
pub(crate) fn lost_host_remedy(model: &Model, pod: SlotName) -> Option<Remedy> {
    let placement = model.placement(pod)?;
    let responds = model.responds(pod);
    let may_be_lost = is_host_away(model, pod) && !responds;
    if !may_be_lost || placement.notes.host_gone || is_recovery_paused(model) {
        return None;
    }
    Some(declare_gone_remedy(&placement.hostname))
}

/// Whether the whole `recovery` plan is paused. Operators pause it before they switch hosts off, so
/// a missing host is then no reason to advise declaring it gone.
pub(crate) fn is_recovery_paused(model: &Model) -> bool {
    let recovery = PlanPart::plan(PlanName::Recovery);
    model.state.overrides().interruption(&recovery).is_some()
}

/// Returns the remedy that declares a permanently lost host gone.
pub(crate) fn declare_gone_remedy(host: &Hostname) -> Remedy {
    let gone = Action::AgentGone {
        host: host.0.clone(),
    };
    Remedy::command(format!("If host {host} is permanently lost, run"), gone).only_if(
        Precondition::HostLost {
            host: host.0.clone(),
        },
    )
}

/// How long a member has to be silent before it is suspected of hanging. An election, or the start
/// of a member with little data, takes less time.
const HANG_SUSPICION_DELAY: Duration = Duration::from_secs(30);

/// Advises restarting one of `pods` if its member may be hanging. The member with the oldest task
/// is chosen, so repeated advice reaches each member in turn.
pub(crate) fn restart_remedy(
    model: &Assessment<'_>,
    pods: impl Iterator<Item = SlotName>,
) -> Option<Remedy> {
    let is_long_ago = |since| model.clock.since(since) >= HANG_SUSPICION_DELAY;
    let silent =
        pods.filter(|pod| model.seen(*pod).silent_since().is_some_and(is_long_ago));
    // During an adoption, skip pods that were already restarted in this outage. The scheduler does
    // not know yet which pods are members, so a second restart would help no more than the first.
    let is_restarted = |pod: &SlotName| {
        let (Some(launch), Some(outage_since)) =
            (model.running(*pod), model.observed.without_quorum_since)
        else {
            return false;
        };
        model.state.is_adopting() && launch.follows_stop && launch.issued >= outage_since
    };
    let pod = silent
        .filter(|pod| !is_restarted(pod) && !model.finding(*pod).is_only_cut_off())
        .min_by_key(|pod| model.running(*pod).map(|launch| launch.issued))?;
    // Do not advise a restart that is already requested. It is waiting for the other members to
    // start.
    let is_requested = model
        .state
        .slots()
        .get(pod)
        .is_some_and(|slot| slot.restart().is_some());
    (!is_requested).then(|| hanging_member_remedy(pod))
}

/// Advises restarting this pod if its log shows no progress.
pub(crate) fn hanging_member_remedy(pod: SlotName) -> Remedy {
    let pod = Pod(pod);
    let (logs, restart) = (Action::logs(pod.0), Action::RestartPod { pod });
    Remedy::new(
        format!("If {logs} shows no progress, run {restart}"),
        [logs, restart],
    )
    .only_if(Precondition::NoProgress { pod })
}
