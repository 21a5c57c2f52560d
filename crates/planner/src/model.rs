//! The data that decisions are made from: wanted, recorded, observed, in flight.

use std::collections::BTreeMap;

use etcd_launch::{Phase, SlotName};

/// Declares an enum whose values have short fixed names, so that no list of them can be
/// incomplete.
macro_rules! named {
    ($(#[$about:meta])* $vis:vis $Type:ident { $( $(#[$doc:meta])* $Value:ident = $name:literal, )+ }) => {
        $(#[$about])*
        $vis enum $Type {
            $( $(#[$doc])* $Value, )+
        }

        impl $Type {
            /// Every value, in order.
            $vis const ALL: [$Type; [$($name),+].len()] = [$( $Type::$Value ),+];

            /// The name in paths, commands, metrics and logs.
            $vis const fn as_str(self) -> &'static str {
                match self { $( $Type::$Value => $name, )+ }
            }

            /// The value with this name.
            $vis fn parse(name: &str) -> Option<Self> {
                Self::ALL.into_iter().find(|value| value.as_str() == name)
            }
        }
    };
}

pub mod address;
pub mod adoption;
pub mod alarm;
pub(crate) mod assessment;
pub mod backup_proof;
mod calendar;
pub mod command;
pub mod effect;
pub mod event;
pub mod evidence;
pub(crate) mod finding;
pub(crate) mod history;
pub(crate) mod interruptions;
pub mod inventory;
pub mod member_status;
pub mod observation;
pub mod observed;
pub mod offer;
pub mod overrides;
pub mod plan_command;
pub mod programs;
pub mod refusal;

pub(crate) mod retries;
pub mod revisions;
pub mod seen;
pub mod state;
pub mod target;
pub mod task_list;
pub mod time;
pub mod upgrade_path;
pub mod versions;
pub(crate) mod waits;

use effect::{Effect, EffectId, InFlight};
use observed::{MesosLink, Observed, Session, TaskSeen, TaskState};
use offer::DiskKind;
use programs::Programs;
use state::{Launch, PersistedState, Placement, Slot, TargetId};
use target::Target;
use time::Timestamp;

/// All data that decisions are made from. Only the event loop changes it.
#[derive(Clone, Debug)]
pub struct Model {
    /// The wanted state.
    pub target: Target,
    /// The id under which the target is stored.
    pub target_id: TargetId,
    /// What is stored, and so survives a crash.
    pub state: PersistedState,
    /// The newest observations. They are lost in a restart.
    pub observed: Observed,
    /// Effects that were issued and have no result yet.
    pub in_flight: BTreeMap<EffectId, InFlight>,
    /// When the newest event came. The age of an observation is measured from here.
    pub clock: Timestamp,
    /// `Schedule::next_due`. The scheduler supplies it, because it reads the time zone database.
    pub next_due: fn(schedule: &str, last_ms: u64, missed_ms: u64) -> Option<u64>,
    /// Number of the next effect.
    pub(crate) next_effect: EffectId,
    /// When the first event came.
    pub(crate) started: Option<Timestamp>,
    /// How far the calendar has stepped since then.
    calendar_offset_ms: i64,
    /// What was wanted when the first offer since the last REVIVE was declined.
    pub(crate) declined_for: Option<(TargetId, state::Slots)>,
    /// Whether an executor has ended or an operation has finished since the last REVIVE. The master
    /// offers those resources only at its next allocation, unless a REVIVE makes it allocate at once.
    pub(crate) has_unoffered_resources: bool,
    /// The attempts of effects that fail.
    pub(crate) retries: retries::Retries,
    /// Since when each waiting reason holds.
    pub(crate) waits: waits::Waits,
    /// What is known of backups and idle volumes.
    pub(crate) inventory: inventory::Inventory,
}

impl Model {
    /// The model of a scheduler that has just started. It has the state and no
    /// observations.
    pub fn new(target_id: TargetId, target: Target, state: PersistedState) -> Self {
        let mut model = Model {
            target,
            target_id,
            state,
            observed: Observed::default(),
            in_flight: BTreeMap::new(),
            clock: Timestamp::default(),
            next_due: |_, _, _| None,
            next_effect: EffectId(1),
            started: None,
            calendar_offset_ms: 0,
            declined_for: None,
            has_unoffered_resources: false,
            retries: retries::Retries::default(),
            waits: waits::Waits::default(),
            inventory: inventory::Inventory::default(),
        };
        model.skip_finished_upgrade_steps();
        model
    }

    /// Programs that members are launched with now, or may need later.
    pub fn programs(&self) -> impl Iterator<Item = &Programs> {
        let of_launch_configs = self
            .state
            .launch_configs()
            .map(|launch_config| &launch_config.program);
        of_launch_configs.chain(self.target.all_binaries())
    }

    /// The present subscription.
    pub fn session(&self) -> Option<&Session> {
        match &self.observed.mesos {
            MesosLink::Connected(session) => Some(session),
            MesosLink::Disconnected { .. } => None,
        }
    }

    /// The task of a pod's newest launch, as reported in the present subscription.
    pub fn task(&self, pod: SlotName) -> Option<&TaskSeen> {
        let seen = self.seen(pod).task.as_ref()?;
        let launch = self.state.slots().get(pod)?.launch()?;
        // What is known of an earlier task says nothing about this one.
        let is_newest = seen.task_id == launch.task_id;
        (is_newest && seen.epoch == self.session()?.epoch).then_some(seen)
    }

    /// Whether the pod's task may run where Mesos cannot reach it.
    pub(crate) fn is_unreachable(&self, pod: SlotName) -> bool {
        let task = self.task(pod);
        task.is_some_and(|task| task.state.is_out_of_reach())
    }

    /// What the executor of the pod's task has last reported.
    pub(crate) fn phase(&self, pod: SlotName) -> Option<&Phase> {
        Some(&self.task(pod)?.report.as_ref()?.phase)
    }

    /// Whether the last launch has failed, and the current one has not started etcd yet.
    pub(crate) fn is_retrying_launch(&self, pod: SlotName) -> bool {
        let is_starting = match self.task(pod) {
            Some(task) => matches!(task.state, TaskState::Staging | TaskState::Starting),
            None => self.running(pod).is_some_and(|launch| !launch.seen),
        };
        is_starting
            && matches!(self.phase(pod), None | Some(Phase::Preparing))
            && self.state.slots()[pod].failures().in_a_row > 0
    }

    pub(crate) fn pods(&self) -> impl Iterator<Item = SlotName> + Clone {
        self.state.slots().names()
    }

    pub(crate) fn placement(&self, pod: SlotName) -> Option<&Placement> {
        self.state.slots().get(pod)?.placement()
    }

    pub(crate) fn running(&self, pod: SlotName) -> Option<&Launch> {
        self.state.slots().get(pod)?.running()
    }

    /// Whether the task of this pod runs.
    pub(crate) fn runs(&self, pod: SlotName) -> bool {
        self.state.slots().get(pod).is_some_and(Slot::runs)
    }

    /// Whether a place can be changed to what the target wants, and keep its volume.
    pub(crate) fn suits_place(&self, placement: &Placement) -> bool {
        self.suits_target(placement, &self.target)
    }

    /// Whether a reservation can be changed to what `target` needs, and keep its volume.
    pub(crate) fn suits_target(&self, placement: &Placement, target: &Target) -> bool {
        let has = &placement.needs;
        let is_whole_disk = target.disk.kind() == Some(DiskKind::Mount);
        let holds_enough =
            is_whole_disk && placement.volume_size() >= target.needs.volume;
        let source = placement.disk.as_ref().map(|disk| &disk.source);
        let user = placement.user.as_ref();
        let network = placement.network.as_ref();
        let has_size = has.volume == target.needs.volume || holds_enough;
        (has_size || self.resizes_volume(placement))
            // The peer port is part of the member's address in etcd.
            && has.peer_port == target.needs.peer_port
            && target.disk.is_met_by(source)
            // The data belongs to the user.
            && user.is_none_or(|user| *user == target.user || target.user.is_empty())
            && network.is_none_or(|network| *network == target.network)
    }

    /// Whether the volume of a place can be resized. A whole disk cannot. An unknown
    /// agent is assumed to support it.
    pub(crate) fn resizes_volume(&self, placement: &Placement) -> bool {
        let agents = self.observed.agents.as_ref();
        let agent = agents.and_then(|agents| agents.get(&placement.agent_id));
        let source = placement.disk.as_ref().map(|disk| &disk.source);
        let is_shared = source.is_none_or(|source| {
            source.kind == DiskKind::Path && source.provider_id.is_none()
        });
        is_shared && agent.is_none_or(|agent| agent.resizes_volumes)
    }

    /// Whether an effect that matches has no result yet.
    pub fn is_in_flight(&self, fits: impl Fn(&Effect) -> bool) -> bool {
        self.in_flight
            .values()
            .any(|in_flight| fits(&in_flight.effect))
    }
}
