//! A slot: one reservation, and the member that lives in it.

use std::collections::BTreeSet;

use etcd_launch::{
    LogPosition, MemberId, PodGeneration, PodIndex, SlotName, SupersededIdentity,
};
use serde::{Deserialize, Serialize};

use super::{
    Duty, Failures, Launch, LaunchEnd, Membership, PlaceNotes, Placement, Update,
    UpdateFailure, Wish,
};
use crate::model::offer::Hostname;
use crate::model::target::LaunchConfig;
use crate::model::time::Timestamp;

/// A pod has one slot, and two while a new member joins beside the old one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    /// The pod.
    #[serde(skip)]
    pub pod: PodIndex,
    /// Whether the member stays or leaves.
    #[serde(default)]
    pub duty: Duty,
    /// What the next launch is made of.
    #[serde(flatten)]
    pub wish: Wish,
    /// The update in progress.
    pub update: Update,
    /// The last target that has failed here.
    pub update_failure: Option<UpdateFailure>,
    /// Incremented with every new place and every launch.
    pub generation: PodGeneration,
    /// The reservation.
    pub placement: Option<Placement>,
    /// The member in the cluster.
    pub membership: Membership,
    /// The newest launch.
    pub launch: Option<Launch>,
    /// Its recent failures.
    pub failures: Failures,
    /// The former members. Their ids are never used again, and their data on the volume may be
    /// set aside.
    pub superseded: BTreeSet<SupersededIdentity>,
    /// Since when the member is known to be down.
    pub down_since: Option<Timestamp>,
    /// Whether the pod's step of the deploy plan is complete: its member was a healthy
    /// voter. An operator can restart the step. After it is complete, the recovery plan
    /// takes care of the pod.
    #[serde(default)]
    pub deployed: bool,
    /// How far the log of the member is known to have come.
    pub reached: Option<Reached>,
}

impl Slot {
    /// What a preview keeps of a slot whose procedures have ended.
    pub(crate) fn settled(&self) -> Slot {
        Slot {
            wish: self.wish.clone(),
            update_failure: self.update_failure.clone(),
            placement: self.placement.clone(),
            membership: self.membership.clone(),
            launch: self.launch.clone(),
            ..Slot::default()
        }
    }

    /// The configurations of the next launch and of a rollback.
    pub(crate) fn launch_configs_mut(
        &mut self,
    ) -> impl Iterator<Item = &mut LaunchConfig> {
        let attempt = self.update.attempt_mut();
        let previous = attempt.and_then(|attempt| attempt.previous_config.as_mut());
        self.wish.launch_config.as_mut().into_iter().chain(previous)
    }

    /// What operators call it: `etcd-2`, or `etcd-2-leaving` beside its successor.
    pub fn name(&self) -> SlotName {
        match self.duty.has_successor() {
            true => SlotName::Leaving(self.pod),
            false => SlotName::Current(self.pod),
        }
    }

    /// What is noted of its place.
    pub fn notes(&self) -> PlaceNotes {
        let placement = self.placement.as_ref();
        placement.map(|it| it.notes).unwrap_or_default()
    }

    /// Notes something of its place, if it has one.
    pub fn note(&mut self, note: impl FnOnce(&mut PlaceNotes)) {
        if let Some(placement) = &mut self.placement {
            note(&mut placement.notes);
        }
    }

    /// Records that etcd was started on the volume, or may have been.
    pub(crate) fn note_started(&mut self) {
        let votes = !self.membership.is_learner();
        if let Some(enrolled) = self.membership.enrolled_mut() {
            enrolled.started = true;
            self.note(|place| place.was_used |= votes);
        }
    }

    /// Whether its member is a voter that has its data. [`Membership::has_vote`] also counts
    /// lost members.
    pub(crate) fn votes(&self) -> bool {
        self.membership.has_vote() && !self.membership.is_lost()
    }

    /// Whether the host of the pod's member has another address than the other members know.
    pub fn has_moved(&self) -> bool {
        let known = self.membership.enrolled().and_then(|enrolled| {
            let (_, known) = enrolled.peer_url.split_once("://")?;
            Some(known.rsplit_once(':')?.0)
        });
        let address = self.placement.as_ref().map(|it| it.address.as_str());
        let address = address.filter(|address| !address.is_empty());
        known.zip(address).is_some_and(|(known, now)| known != now)
    }

    /// The newest launch, if its task runs. Its etcd may be paused, or may have crashed.
    pub fn running(&self) -> Option<&Launch> {
        self.launch.as_ref().filter(|launch| launch.end.is_none())
    }

    /// Whether its task runs, as far as Mesos has reported.
    pub fn runs(&self) -> bool {
        self.running().is_some()
    }

    /// Whether the running task was launched for another member than the pod has now.
    pub(crate) fn runs_as_former_member(&self) -> bool {
        let running = self.running().filter(|launch| !launch.paused);
        let launched_as = running.and_then(|launch| launch.member_id);
        launched_as.is_some() && launched_as != self.membership.member_id()
    }

    /// Whether the scheduler has told the newest task to stop. It may have ended since.
    pub(crate) fn is_told_to_stop(&self) -> bool {
        let launch = self.launch.as_ref();
        launch.is_some_and(|launch| launch.stop_asked.is_some())
    }

    /// How the newest launch has ended. `None` while it runs.
    pub(crate) fn last_end(&self) -> Option<&LaunchEnd> {
        self.launch.as_ref()?.end.as_ref()
    }

    /// Whether the member has to make way for another one.
    pub fn is_to_be_replaced(&self) -> bool {
        !matches!(self.duty, Duty::Serve | Duty::ServeOn(_))
    }

    /// The host of its place.
    pub(crate) fn hostname(&self) -> Option<Hostname> {
        let placement = self.placement.as_ref()?;
        Some(placement.hostname.clone())
    }

    /// How far the log of the pod's present member is known to have come.
    pub fn reached(&self) -> Option<LogPosition> {
        let reached = self.reached.as_ref()?;
        let member_id = self.membership.member_id()?;
        (reached.member_id == member_id).then_some(reached.position)
    }

    /// The launch configuration of the last launch. `launch_config` may already be the one for the next
    /// launch.
    pub fn launched_launch_config(&self) -> Option<&LaunchConfig> {
        let updating = self.updating().filter(|updating| {
            let launch = self.launch.as_ref();
            launch.is_none_or(|launch| launch.generation <= updating.generation)
        });
        updating.map_or(self.wish.launch_config.as_ref(), |it| {
            it.previous_config.as_ref()
        })
    }
}

/// How far a member's log is known to have come on its disk. etcd itself does not notice
/// an older copy of its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// The member. The position says nothing about other members.
    pub member_id: MemberId,
    /// The position in the log.
    pub position: LogPosition,
    /// When it was recorded.
    pub at: Timestamp,
}
