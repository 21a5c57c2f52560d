//! Compares two published states of the service and turns differences into events.

use std::collections::{BTreeMap, BTreeSet};

use etcd_api::events::What;
use etcd_api::tls::LATE_DAYS;
use etcd_conditions::Code;
use etcd_launch::{MemberId, Phase, SlotName};
use etcd_planner::WaitingReason;
use etcd_planner::health::quorum;
use etcd_planner::model::observed::{MesosLink, TaskSeen, TaskState};
use etcd_planner::model::state::{
    Cluster, EndKind, Launch, MembersPhase, Membership, PersistedState, Placement,
    PlacementStage, Slot, Stage, StopCause,
};
use etcd_planner::waiting::Cause;

use super::NewEvent;
use super::faults::Faults;
use super::sentences::Detail;
use crate::state::commands::Actor;
use crate::state::published::Published;

/// Other events already report these reasons, so they would only repeat.
const TOLD_OTHERWISE: [Code; 4] = [
    Code::NotConnected,
    Code::Reconciling,
    Code::Launching,
    Code::Stopping,
];

/// Compares published states. Its memory only improves the texts, so a restart of the
/// scheduler may lose it.
#[derive(Debug, Default)]
pub(super) struct Narrator {
    last_leader: Option<MemberId>,
    /// Who requested the current change of a pod.
    askers: BTreeMap<SlotName, Actor>,
    /// Reasons that were reported since the last other event of the pod or the service.
    /// Offers come and go while a pod waits, and would push all else out of the list.
    known_waits: BTreeMap<Option<SlotName>, BTreeSet<&'static str>>,
    faults: Faults,
}

impl Narrator {
    /// Remembers who requested the next change of a pod.
    pub(super) fn note_asker(&mut self, pod: SlotName, by: Actor) {
        self.askers.insert(pod, by);
    }

    /// The events between two published states, causes before their effects.
    pub(super) fn tell(
        &mut self,
        before: &Published,
        after: &Published,
    ) -> Vec<NewEvent> {
        // Times are not compared anywhere, since a step of the clock changes them all.
        if before.state.adopted_at().is_some() != after.state.adopted_at().is_some() {
            // Nothing else has happened to the members.
            return vec![adopted(&after.state)];
        }
        let mut events = Vec::new();
        events.extend(link(&before.mesos, &after.mesos, &after.state));
        events.extend(cluster(before.state.cluster(), after.state.cluster()));
        let nobody = Slot::default();
        let pods = before
            .state
            .slots()
            .names()
            .chain(after.state.slots().names());
        for index in pods.collect::<BTreeSet<SlotName>>() {
            let was = name_before(index, &before.state, &after.state);
            let old = was.and_then(|was| before.state.slots().get(was));
            let pod = PodChange {
                index,
                was,
                before: old.unwrap_or(&nobody),
                after: after.state.slots().get(index).unwrap_or(&nobody),
                asker: self.askers.get(&index.current()),
            };
            events.extend(pod.name());
            events.extend(pod.place(&after.state));
            events.extend(pod.membership(after));
            events.extend(pod.launch(after));
            events.extend(pod.status(before, after));
        }
        events.extend(defragmented(&before.state, &after.state));
        events.extend(reclaimed(&before.state, &after.state));
        events.extend(expiring(before, after));
        let on = after.state.is_authentication_enabled();
        if before.state.is_authentication_enabled() != on {
            events.push(NewEvent::of_service(What::UsersSwitched { on }));
        }
        events.extend(self.leader(after));
        for event in &events {
            self.known_waits.remove(&event.pod);
        }
        events.extend(self.waits(before, after));
        events.extend(self.faults.update(after));
        self.forget_askers(after);
        events
    }

    fn leader(&mut self, after: &Published) -> Option<NewEvent> {
        let leader = after.status.health.leader?;
        let before = self.last_leader.replace(leader);
        (before != Some(leader)).then(|| {
            NewEvent::of_service(What::LeaderMoved {
                from: before.map(|id| name(&after.state, id)),
                to: name(&after.state, leader),
            })
        })
    }

    fn waits(&mut self, before: &Published, after: &Published) -> Vec<NewEvent> {
        let mut events = Vec::new();
        let pods = before
            .facts
            .waiting
            .keys()
            .chain(after.facts.waiting.keys());
        let pods: BTreeSet<SlotName> = pods.copied().collect();
        for waiter in [None].into_iter().chain(pods.into_iter().map(Some)) {
            let reason = |view: &Published| match waiter {
                None => view
                    .status
                    .service_wait
                    .as_ref()
                    .map(|wait| (wait.code.name(), wait.text.clone())),
                Some(pod) => view
                    .status
                    .waiting
                    .get(&pod)
                    .map(|reason| (reason.code(), reason.to_string())),
            };
            let (old, new) = (reason(before), reason(after));
            let code = new.as_ref().map(|(code, _)| *code);
            // Between two reasons there may be none for a moment, while members start again.
            let is_over = waiter.is_none() && code.is_none();
            if is_over && !has_quorum(after)
                || !is_over && old.as_ref().map(|(code, _)| *code) == code
            {
                continue;
            }
            let is_news = match code {
                Some(code) if TOLD_OTHERWISE.contains(&Code::named(code)) => false,
                // Each start has a moment between the executor's report and the first probe.
                Some(code)
                    if Code::named(code) == Code::NotHealthy
                        && waiter.is_some_and(|pod| {
                            after.status.faults_of(pod).next().is_none()
                        }) =>
                {
                    false
                }
                Some(code) => self.known_waits.entry(waiter).or_default().insert(code),
                // Operators want to know that a pod is ready, whatever it waited for.
                None => {
                    let has_waited = self.known_waits.remove(&waiter).is_some();
                    waiter.map_or(has_waited, |pod| {
                        after.status.health.healthy.contains(&pod)
                    })
                }
            };
            if is_news {
                let what = What::WaitingChanged {
                    code: code.map(str::to_owned),
                };
                events.push(NewEvent {
                    pod: waiter,
                    detail: waiter.and_then(|pod| detail_of_wait(pod, after)),
                    ..NewEvent::of_service(what).because(new.map(|(_, text)| text))
                });
            }
        }
        events
    }

    /// A request for a pod is done once the pod is healthy again.
    fn forget_askers(&mut self, after: &Published) {
        self.askers.retain(|index, _| {
            after.state.slots().get(*index).is_some_and(|pod| {
                let stops = pod
                    .running()
                    .is_some_and(|launch| launch.stop_asked.is_some());
                pod.restart().is_some()
                    || stops
                    || !after.status.health.healthy.contains(index)
            })
        });
    }
}

/// What a pod does, if the code of its waiting reason stands for several things.
fn detail_of_wait(pod: SlotName, published: &Published) -> Option<Detail> {
    let state = &published.state;
    let reason = published.facts.waiting.get(&pod)?;
    let step = state
        .maintenance()
        .open()
        .and_then(|round| round.steps.get(&pod));
    let is_defragmenting =
        step.is_some_and(|step| matches!(step.stage, Stage::Begun { .. }));
    let is_restoring = state.is_restoring();
    let runs = state.slots().get(pod).is_some_and(Slot::runs);
    match reason {
        WaitingReason::Maintenance {
            what: Cause::Compacting,
        } => Some(Detail::Compacting),
        WaitingReason::Maintenance { .. } if is_defragmenting => {
            Some(Detail::Defragmenting)
        }
        WaitingReason::AbandoningBirth { .. } if is_restoring && runs => {
            Some(Detail::StoppingForRestore)
        }
        _ => None,
    }
}

fn has_quorum(published: &Published) -> bool {
    let voters = quorum::voters(&published.state).len();
    published.status.health.healthy.len() >= quorum::majority(voters)
}

fn adopted(state: &PersistedState) -> NewEvent {
    let pods = state.slots().names().map(|it| it.to_string()).collect();
    let why = "the state store was empty, and Mesos had the members or their volumes";
    NewEvent::of_service(What::ServiceAdopted { pods }).because(Some(why))
}

fn link(
    before: &MesosLink,
    after: &MesosLink,
    state: &PersistedState,
) -> Option<NewEvent> {
    match (before, after) {
        (MesosLink::Connected(_), MesosLink::Disconnected { why }) => {
            Some(NewEvent::of_service(What::SubscriptionLost).because(Some(why)))
        }
        (MesosLink::Connected(old), MesosLink::Connected(new))
            if old.epoch == new.epoch =>
        {
            None
        }
        (_, MesosLink::Connected(_)) => {
            let framework_id = state.framework_id().map(|id| id.0.clone());
            Some(NewEvent::of_service(What::SubscriptionGained {
                framework_id,
            }))
        }
        (MesosLink::Disconnected { .. }, MesosLink::Disconnected { .. }) => None,
    }
}

/// Whether no pod has this member any more. A member that is being replaced only changes
/// its name, and ids of a cluster that never formed were no members.
fn has_left(member_id: MemberId, state: &PersistedState) -> bool {
    let mut pods = state.slots().values();
    state.cluster().is_formed()
        && pods.all(|pod| pod.membership().member_id() != Some(member_id))
}

/// What the scheduler has done by itself against a growing history.
fn reclaimed(before: &PersistedState, after: &PersistedState) -> Vec<NewEvent> {
    let compacted = |state: &PersistedState| {
        let compaction = state.maintenance().reclaim.compaction?;
        compaction.is_done.then_some(compaction.revision)
    };
    let failure =
        |state: &PersistedState| state.maintenance().reclaim.failures.last.clone();
    let frees_space = |state: &PersistedState| {
        let round = state.maintenance().automatic_round();
        round.is_some_and(|round| round.end.is_none())
    };
    let mut events = Vec::new();
    if let Some(revision) = compacted(after)
        && compacted(before) != Some(revision)
    {
        let why =
            "three quarters of etcd.quota were in use, and etcd.reclaim_history is on";
        events.push(
            NewEvent::of_service(What::HistoryCompacted { revision }).because(Some(why)),
        );
    }
    if let (None, Some(why)) = (failure(before), failure(after)) {
        events.push(NewEvent::of_service(What::CompactionFailed).because(Some(why)));
    }
    if frees_space(after) && !frees_space(before) {
        let why = "etcd has raised NOSPACE, and etcd.reclaim_history is on";
        events.push(NewEvent::of_service(What::FreeSpaceStarted).because(Some(why)));
    }
    events
}

/// Databases whose size after defragmentation is known.
fn defragmented(before: &PersistedState, after: &PersistedState) -> Vec<NewEvent> {
    let sizes = |state: &PersistedState| {
        let round = state.maintenance().round.iter();
        let steps = round.flat_map(|round| &round.steps);
        let done = steps.filter_map(|(pod, step)| match step.stage {
            Stage::Done {
                size_before,
                size_after: Some(size_after),
                ..
            } => Some((*pod, size_before, size_after)),
            _ => None,
        });
        done.collect::<Vec<_>>()
    };
    let known = sizes(before);
    let new = sizes(after).into_iter().filter(|it| !known.contains(it));
    new.map(|(pod, bytes_before, bytes_after)| {
        let what = What::Defragmented {
            bytes_before,
            bytes_after,
        };
        NewEvent::of_pod(pod, what)
    })
    .collect()
}

/// Days that are left when operators are told of a certificate. Members renew theirs when 31
/// are left.
const TOLD_AT_DAYS: [u64; 4] = [1, 7, 14, LATE_DAYS];

/// Certificates that members should have renewed.
fn expiring(before: &Published, after: &Published) -> Vec<NewEvent> {
    let level = |days: u64| TOLD_AT_DAYS.into_iter().find(|at| days < *at);
    let mut events = Vec::new();
    for (pod, port, days) in after.days_left() {
        let mut earlier = before.days_left();
        let known = earlier.find(|it| (it.0, it.1) == (pod, port));
        let known = known.and_then(|(_, _, days)| level(days));
        if level(days).is_some_and(|now| known.is_none_or(|known| now < known)) {
            let port = port.to_owned();
            events.push(NewEvent::of_pod(
                pod,
                What::CertificateExpires { port, days },
            ));
        }
    }
    events
}

fn cluster(before: &Cluster, after: &Cluster) -> Option<NewEvent> {
    if (before.phase(), before.reported_id()) == (after.phase(), after.reported_id()) {
        return None;
    }
    let cluster_id = after.reported_id()?.to_string();
    let what = match after.phase() {
        MembersPhase::Absent => return None,
        MembersPhase::Forming => What::ClusterForming { cluster_id },
        MembersPhase::Stopping => What::BirthAbandoned { cluster_id },
        // It was adopted from its volumes, and no member has answered yet.
        MembersPhase::Formed if after.is_identity_unknown() => return None,
        MembersPhase::Formed => What::ClusterFormed { cluster_id },
    };
    Some(NewEvent::of_service(what).because(after.stop_reason()))
}

/// The earlier name of a pod; none for a new one. While a member is replaced, the old one
/// is called `-leaving`, and gets its name back if the replacement is cancelled.
fn name_before(
    index: SlotName,
    before: &PersistedState,
    after: &PersistedState,
) -> Option<SlotName> {
    let (before, after) = (before.slots(), after.slots());
    if let Some(name) = after.get(index).and_then(|slot| before.name_of(slot.id())) {
        return Some(name);
    }
    // The slot has been removed, or an adoption has put another one in its place.
    let is_renamed = after.name_of(before.get(index)?.id()).is_some();
    (!is_renamed).then_some(index)
}

/// One pod in both published states.
struct PodChange<'a> {
    index: SlotName,
    /// Its name in the first state, if it existed then.
    was: Option<SlotName>,
    before: &'a Slot,
    after: &'a Slot,
    asker: Option<&'a Actor>,
}

impl PodChange<'_> {
    fn event(&self, what: What) -> NewEvent {
        NewEvent::of_pod(self.index, what)
    }

    fn name(&self) -> Option<NewEvent> {
        let was = self.was.filter(|_| self.index.is_leaving())?;
        let was = (was != self.index).then_some(was)?;
        let goes_on_as = self.index.to_string();
        let leaves = NewEvent::of_pod(was, What::MemberLeaves { goes_on_as });
        Some(leaves.by(self.asker.cloned()))
    }

    fn place(&self, state: &PersistedState) -> Vec<NewEvent> {
        let (old, new) = (self.before.placement(), self.after.placement());
        let id =
            |place: Option<&Placement>| place.map(|place| place.reservation_id.clone());
        if id(old) == id(new) {
            return Vec::new();
        }
        let lost = old.as_ref().map(|place| self.place_lost(place, state));
        let chosen = new.as_ref().map(|place| {
            self.event(What::PlacementChosen {
                agent_id: place.agent_id.0.clone(),
                host: place.hostname.0.clone(),
            })
        });
        lost.into_iter().chain(chosen).collect()
    }

    /// A reservation that no offer ever showed has failed.
    fn place_lost(&self, place: &Placement, state: &PersistedState) -> NewEvent {
        let agent_id = place.agent_id.0.clone();
        let host = place.hostname.0.clone();
        let left = state
            .left_volumes()
            .iter()
            .find(|left| *left.id() == place.reservation_id);
        let is_retained = left.is_some_and(|left| {
            left.awaits_operator() && left.placement().stage == PlacementStage::Confirmed
        });
        let left = left.and_then(|left| Some(&left.departure()?.why));
        let avoided = state.avoided_agents().get(&place.agent_id);
        if matches!(place.stage, PlacementStage::Requested(_)) {
            let why = avoided.map(|avoided| &avoided.why).or(left);
            self.event(What::ReservationFailed { agent_id, host })
                .because(why)
        } else {
            NewEvent {
                detail: is_retained.then_some(Detail::VolumeRetained),
                ..self
                    .event(What::PlacementLost { agent_id, host })
                    .because(left)
            }
        }
    }

    fn membership(&self, after: &Published) -> Vec<NewEvent> {
        let state = &after.state;
        let (old, new) = (self.before.membership(), self.after.membership());
        let mut events = Vec::new();
        let id = |id: &MemberId| id.to_string();
        // A member that was started again without a state has id 0 until it answers.
        if let Some(member_id) = old.member_id().filter(|id| id.0 != 0)
            && has_left(member_id, state)
        {
            let member_id = id(&member_id);
            events.push(self.event(What::MemberRemoved { member_id }));
        }
        match new {
            Membership::InitialMember(enrolled) | Membership::Learner(enrolled)
                if old.member_id() != Some(enrolled.member_id) =>
            {
                let member_id = id(&enrolled.member_id);
                events.push(self.event(What::MemberAdded { member_id }));
            }
            Membership::Voter(enrolled) if !matches!(old, Membership::Voter(_)) => {
                let member_id = id(&enrolled.member_id);
                events.push(self.event(What::MemberPromoted { member_id }));
            }
            Membership::Lost { member_id, why, .. }
                if !matches!(old, Membership::Lost { .. })
                    && !self.is_removed_as_planned(after) =>
            {
                let member_id = id(member_id);
                let lost = self.event(What::MemberLost { member_id });
                events.push(lost.because(Some(why.to_string())));
            }
            _ => {}
        }
        events
    }

    /// Its etcd exits then, and its data is given up on purpose.
    fn is_removed_as_planned(&self, after: &Published) -> bool {
        after.being_removed.contains(&self.index)
            && after.status.faults_of(self.index).next().is_none()
    }

    /// Events of the newest launch: its start, the request to stop, its end.
    fn launch(&self, after: &Published) -> Vec<NewEvent> {
        let Some(launch) = self.after.launch() else {
            return Vec::new();
        };
        let task_id = launch.task_id.0.clone();
        let before = self.before.launch();
        let before = before.filter(|before| before.task_id == launch.task_id);
        let mut events = Vec::new();
        if before.is_none() {
            let place = self.after.placement();
            let host = place.map(|place| place.hostname.0.clone());
            let launched = self.event(What::Launched {
                task_id: task_id.clone(),
                host: host.unwrap_or_default(),
            });
            events.push(launched.by(self.asker.cloned()));
        }
        let was_asked = before.and_then(|before| before.stop_asked);
        if let (None, Some(cause)) = (was_asked, launch.stop_asked) {
            let task_id = task_id.clone();
            let stops = self.event(What::StopAsked { task_id });
            let was_compared =
                cause == StopCause::Pause && after.state.cluster().is_identity_unknown();
            let stops = stops.because(Some(if was_compared {
                "the volumes are compared before etcd starts"
            } else {
                words(cause)
            }));
            events.push(stops.by(self.asker_of_stop(launch)));
        }
        let had_ended = before.is_some_and(|before| before.end.is_some());
        if let (false, Some(end)) = (had_ended, &launch.end) {
            let ended = self.event(What::TaskStatus {
                task_id,
                state: after.task_state(self.index).unwrap_or_default().to_owned(),
                reported: None,
            });
            // The signal that has ended a requested stop would read like a crash.
            let why = said(&end.why, None).filter(|_| end.kind != EndKind::Asked);
            let ended = ended.because(why);
            events.push(ended.by(self.asker_of_stop(launch)));
        }
        events
    }

    fn asker_of_stop(&self, launch: &Launch) -> Option<Actor> {
        match launch.stop_asked? {
            StopCause::Restart
            | StopCause::Replace
            | StopCause::Pause
            | StopCause::Roll => self.asker.cloned(),
            StopCause::AbandonedBirth | StopCause::Uninstall | StopCause::Shutdown => {
                None
            }
        }
    }

    /// The newest status of a running task. Mesos repeats statuses, and a repetition is
    /// no event.
    fn status(&self, before: &Published, after: &Published) -> Option<NewEvent> {
        let launch = self.after.running()?;
        let seen = after.tasks.get(&self.index)?;
        let same_task = |view: &&TaskSeen| view.task_id == seen.task_id;
        let old = self.was.and_then(|was| before.tasks.get(&was));
        let old = old.filter(same_task);
        let phase = |seen: &TaskSeen| {
            let report = seen.report.as_ref();
            report.map(|report| report.phase.to_string())
        };
        let reported = phase(seen);
        // When an agent registers again, Mesos sends a status, but the executor has said nothing new.
        let is_repeated =
            old.is_some_and(|old| is_out_of_reach(old) && phase(old) == reported);
        let repeats_report = |why: &str| {
            is_repeated
                && reported
                    .as_deref()
                    .is_some_and(|report| why.contains(report))
        };
        let why =
            said(&seen.words, reported.as_deref()).filter(|why| !repeats_report(why));
        let is_old =
            old.is_some_and(|old| old.state == seen.state && phase(old) == reported);
        let has_exited = seen
            .report
            .as_ref()
            .is_some_and(|report| !matches!(report.phase, Phase::Answering { .. }));
        if is_old
            || seen.task_id != launch.task_id
            || has_exited && self.is_removed_as_planned(after)
        {
            return None;
        }
        let state = after.task_state(self.index)?;
        let what = What::TaskStatus {
            task_id: seen.task_id.0.clone(),
            state: state.to_owned(),
            // The executor's last report is from before its agent was lost.
            reported: reported.filter(|_| !is_out_of_reach(seen) && !is_repeated),
        };
        Some(self.event(what).because(why))
    }
}

fn is_out_of_reach(task: &TaskSeen) -> bool {
    matches!(task.state, TaskState::Unreachable | TaskState::Unknown)
}

/// The part of a task status that the event does not show yet: without the state before
/// it, and without the executor's own report.
fn said<'a>(words: &'a str, reported: Option<&str>) -> Option<&'a str> {
    let end_of_state = words.find([',', ':'])?;
    let said = words[end_of_state..].trim_start_matches([',', ':', ' ']);
    (!said.is_empty() && Some(said) != reported).then_some(said)
}

/// The pod of a member, or the id of a member that no pod has.
fn name(state: &PersistedState, member_id: MemberId) -> String {
    state
        .slots()
        .iter()
        .find(|(_, pod)| pod.membership().member_id() == Some(member_id))
        .map_or_else(|| member_id.to_string(), |(index, _)| index.to_string())
}

fn words(cause: StopCause) -> &'static str {
    match cause {
        StopCause::Restart => "an operator requested a restart",
        StopCause::Roll => "members are restarted one after the other",
        StopCause::Pause => "the pod is being paused or resumed",
        StopCause::Replace => "its member leaves the cluster",
        StopCause::Shutdown => "an operator stops the cluster",
        StopCause::Uninstall => "the service is being uninstalled",
        StopCause::AbandonedBirth => "a new cluster replaces this one",
    }
}
