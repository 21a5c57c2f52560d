//! The input that all status checks share.

use std::collections::BTreeMap;

use etcd_launch::SlotName;

use crate::health::other_clusters;
use crate::model::adoption::AdoptionRefusal;
use crate::model::assessment::Assessment;
use crate::plans::PlanView;
use crate::status::checks::scheduler_host::HostTrouble;
use crate::status::facts::SchedulerFacts;
use crate::waiting::WaitingReason;

pub(super) struct Input<'a> {
    pub(super) model: &'a Assessment<'a>,
    pub(super) facts: &'a SchedulerFacts,
    /// The pods' waiting reasons as operators see them, including any operation that blocks the
    /// pod.
    pub(super) waiting: &'a BTreeMap<SlotName, WaitingReason>,
    pub(super) plans: &'a [PlanView],
    pub(super) control: Control,
    /// Trouble on the scheduler's own host that makes its requests to members fail.
    pub(super) host_trouble: Option<HostTrouble>,
}

/// To what extent the scheduler controls the members. This decides which status checks give valid
/// results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Control {
    /// The persisted state may be an outdated copy. Advice based on it could destroy the current
    /// data.
    OutdatedState,
    /// Members with a quorum were found, but are not adopted yet. The persisted state lacks their
    /// IDs, so checks would mistake them for failed.
    AdoptionHeld,
    /// The scheduler has no state and has found an earlier service, whose members it does not probe.
    EarlierService,
    /// The members are being removed, so their absence is no fault.
    Uninstalling,
    /// An operator has stopped the members, so their absence is no fault.
    Stopped,
    /// The scheduler manages the members as usual.
    Managed,
}

impl<'a> Input<'a> {
    pub(super) fn new(
        model: &'a Assessment<'a>,
        facts: &'a SchedulerFacts,
        waiting: &'a BTreeMap<SlotName, WaitingReason>,
        plans: &'a [PlanView],
    ) -> Self {
        let control = Control::from_model(model, facts);
        let trouble = match control {
            Control::Managed => HostTrouble::find(model),
            _ => None,
        };
        Input {
            model,
            facts,
            waiting,
            plans,
            control,
            host_trouble: trouble,
        }
    }
}

impl Control {
    fn from_model(model: &Assessment<'_>, facts: &SchedulerFacts) -> Self {
        let state = &model.state;
        let is_adoption_held = matches!(
            facts.service_waiting,
            Some(WaitingReason::NotAdopted { .. })
        );
        // If most volumes are missing, the earlier members are known to be down.
        let may_have_members = !matches!(
            model.observed.not_adopted,
            None | Some(AdoptionRefusal::VolumesMissing { .. })
        );
        if other_clusters::is_state_outdated(model) {
            Control::OutdatedState
        } else if is_adoption_held
            && state.is_adopting()
            && model.inventory.required_node_count.is_some()
        {
            Control::AdoptionHeld
        } else if may_have_members && !state.has_begun() {
            Control::EarlierService
        } else if state.uninstall().is_some() {
            Control::Uninstalling
        } else if state.is_stopped() {
            Control::Stopped
        } else {
            Control::Managed
        }
    }

    pub(super) fn is_state_trusted(self) -> bool {
        !matches!(self, Control::OutdatedState | Control::AdoptionHeld)
    }
}
