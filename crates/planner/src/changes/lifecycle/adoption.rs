//! Adoption: rebuilds the persisted state of an existing service after the state store was lost.
//!
//! Mesos knows the framework, its tasks and its reservations, and etcd knows the members. Together
//! that is enough for a new state, and nothing is restarted. Two things stay unknown:
//!
//! * **The options of running members.** They are assumed to be the current options until the next
//!   launch.
//! * **Which members used an old volume.** The executor sets aside any data that it finds there.
//!
//! If too few members are running for a quorum, [`super::selection`] decides which volumes start
//! again, each as the member whose data it holds. That is what etcd expects after a crash, and a
//! member that was removed earlier can neither vote nor lead. Once these members have a quorum,
//! their member list completes the state. Members without a volume are replaced.
//!
//! A volume of a pod beyond `node.count` may be left over from a scale-in, so only etcd's own
//! member list is checked against that option. Such a volume is retained until it is released,
//! unless a member's data or answer lists its pod.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::{
    MemberId, PodGeneration, PodIndex, SlotName, SupersededIdentity, TlsStage,
};

use crate::copies::idle;
use crate::health::{assess, member_list, newer_members, other_clusters, quorum};
use crate::members::peer_url::is_same_address;
use crate::model::Model;
use crate::model::adoption::{
    AdoptionRefusal, FoundReservation, FoundService, FoundTask,
};
use crate::model::observed::{MemberAnswer, MemberSeen};
use crate::model::offer::{Hostname, Offer};
use crate::model::overrides::{PlanName, PlanPart};
use crate::model::plan_command::{PlanCommand, PlanVerb};
use crate::model::programs::EtcdVersion;
use crate::model::state::{
    ClusterInput, Departure, EnrolledMember, Initiator, Launch, Membership,
    PersistedState, Placement, Slot, TargetId, Volume,
};
use crate::model::target::Target;
use crate::model::time::Timestamp;
use crate::waiting::Cause;

/// Builds the persisted state for an existing service that was found in Mesos.
///
/// # Errors
///
/// Why the service cannot be adopted. Its members keep running. Without a quorum, a majority of the
/// pods must have a volume, because fewer volumes could be leftovers of an uninstalled service.
pub fn adopt(
    found: &FoundService,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) -> Result<PersistedState, AdoptionRefusal> {
    if newest_answer(&found.answers)?.is_none() {
        validate_volumes(found, target)?;
    }
    adopt_allowing_minority(found, (target_id, target), now)
}

fn validate_volumes(
    found: &FoundService,
    target: &Target,
) -> Result<(), AdoptionRefusal> {
    let has_volume = |pod: &SlotName| {
        found
            .reservations
            .iter()
            .any(|volume| volume.pod.slot() == *pod)
    };
    let pods = (0..target.members).map(SlotName::of);
    let missing = pods.filter(|pod| !has_volume(pod));
    let missing: Vec<String> = missing.map(|pod| pod.to_string()).collect();
    let node_count = usize::from(target.members);
    if node_count - missing.len() >= quorum::majority(node_count) {
        return Ok(());
    }
    let is_running = !found.tasks.is_empty();
    Err(AdoptionRefusal::VolumesMissing {
        volumes: missing.join(", "),
        running: is_running.then(|| found.framework_id.clone()),
    })
}

/// Like [`adopt`], but however few of the service's volumes are left. An operator has to request
/// this: see [`PersistedState::may_adopt_minority`].
///
/// # Errors
///
/// Why the service cannot be adopted. Its members keep running.
pub fn adopt_allowing_minority(
    found: &FoundService,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) -> Result<PersistedState, AdoptionRefusal> {
    validate_version(&found.answers, target)?;
    let mut state = PersistedState::adopting(target_id.clone(), found, now);
    if target.tls.has_certificates() {
        state.mark_authentication_uncertain();
    }
    let Some(newest) = newest_answer(&found.answers)? else {
        adopt_without_quorum(&mut state, found, (target_id, target), now);
        return Ok(state);
    };
    adopt_with_quorum(&mut state, found, newest, (target_id, target), now)?;
    match required_node_count(&state, target) {
        Some(count) => Err(AdoptionRefusal::MoreMembers(count)),
        None => Ok(state),
    }
}

/// Returns the `node.count` that would keep all adopted members. Returns `None` if the target
/// already keeps them, or allows a scale-in.
fn required_node_count(state: &PersistedState, target: &Target) -> Option<u16> {
    let count = state.slots().names().map(|name| name.pod().0 + 1).max()?;
    if count <= target.members || target.allow_scale_in {
        return None;
    }
    // Round up to an odd number, because `node.count` must be odd.
    Some(count | 1)
}

/// Returns why the adoption cannot finish although the members have regained their quorum: there
/// are more of them than `node.count`. They keep serving meanwhile.
pub(crate) fn obstacle(model: &Model) -> Option<AdoptionRefusal> {
    let count = model.inventory.required_node_count?;
    let has_quorum = member_list::is_any_confirmed(model);
    (model.state.is_adopting() && has_quorum)
        .then_some(AdoptionRefusal::MoreMembers(count))
}

/// Fills the state from a member list that a quorum has confirmed.
fn adopt_with_quorum(
    state: &mut PersistedState,
    found: &FoundService,
    newest: &MemberAnswer,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) -> Result<(), AdoptionRefusal> {
    // If a pod has several volumes on unreachable agents, its member gets the first. So sort the
    // newest task first: the task on a replaced host is older.
    let mut volumes: Vec<Volume> = found_volumes(found).collect();
    volumes.sort_by_key(|volume| {
        let is_unreachable = volume.placement().address.is_empty();
        match task_on_volume(found, volume) {
            Some(task) if is_unreachable => Reverse(Some(task.since)),
            _ => Reverse(None),
        }
    });
    assign_slots(state, newest, volumes, target, now, |member, volume| {
        let task = volume
            .as_ref()
            .and_then(|volume| task_on_volume(found, volume));
        adopted_slot(member, volume, task, (target_id, target), now)
    });
    let mut answering = found.answers.iter().map(|answer| answer.member_id);
    match answering.any(|id| lacks_task(state, newest, id)) {
        true => Err(AdoptionRefusal::MemberVolumesUnknown),
        false => Ok(()),
    }
}

/// Converts the reservations that Mesos lists into volume records.
fn found_volumes(found: &FoundService) -> impl Iterator<Item = Volume> {
    let volumes = found.reservations.iter();
    volumes.map(|volume| Volume::discovered(volume.pod, volume.placement.clone()))
}

/// Records the cluster ID from a quorum's answer, and gives each listed member a slot with the
/// volume at its address. Volumes that match no member are kept as former volumes of their pods.
fn assign_slots(
    state: &mut PersistedState,
    answer: &MemberAnswer,
    mut volumes: Vec<Volume>,
    target: &Target,
    now: Timestamp,
    slot_of: impl Fn(&MemberSeen, Option<Volume>) -> Slot,
) {
    let input = ClusterInput::MembersNamed(answer.cluster_id, now);
    state.cluster_mut().apply(input);
    // The notes on which cluster each volume holds are obsolete once a quorum has listed the
    // members.
    for volume in &mut volumes {
        volume.placement_mut().notes.holds = None;
    }
    let mut members: BTreeMap<SlotName, Vec<Slot>> = BTreeMap::new();
    for member in &answer.members {
        let named_pod = SlotName::of_task_name(&member.name);
        let volume = take_volume_of(&mut volumes, member, named_pod);
        // A member with neither a volume nor a pod's name was added by hand, and gets no slot.
        if let Some(pod) = volume
            .as_ref()
            .map(|volume| volume.pod().slot())
            .or(named_pod)
        {
            members
                .entry(pod)
                .or_default()
                .push(slot_of(member, volume));
        }
    }
    state.slots_mut().clear();
    for (pod, members) in members {
        insert_pod_slots(state, pod, members, now);
    }
    state.take_left_volumes(|_| true);
    for volume in volumes {
        let is_wanted = target.wants(volume.pod().slot());
        let left = state.leave_volume(volume, unknown_departure(now));
        // The volume of a member that a scale-in has removed stays until an operator releases it.
        if !is_wanted {
            left.retain_for_operator();
        }
    }
}

/// Whether a member that responds is in the member list but has no task in the state. The scheduler
/// would kill its task as a stray.
fn lacks_task(state: &PersistedState, list: &MemberAnswer, id: MemberId) -> bool {
    let runs_member =
        |slot: &Slot| slot.membership().member_id() == Some(id) && slot.runs();
    list.members.iter().any(|it| it.member_id == id)
        && !state.slots().values().any(runs_member)
}

/// The placeholder ID for a member whose real ID is not known yet.
const UNKNOWN_MEMBER: MemberId = MemberId(0);

/// Fills the state of a service that has no quorum. Each pod's slot gets the volume that was used
/// last, as far as Mesos knows. The pod's other volumes are retained until they have been read, so
/// they do not count as voters.
fn adopt_without_quorum(
    state: &mut PersistedState,
    found: &FoundService,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) {
    // Any member that answers identifies the current cluster, because a restore stops all members
    // of the old cluster first.
    if let Some(answer) = found.answers.first() {
        state
            .cluster_mut()
            .apply(ClusterInput::Select(answer.cluster_id));
    }

    let is_reachable = |volume: &Volume| !volume.placement().address.is_empty();
    let mut volumes: Vec<Volume> = found_volumes(found).collect();
    volumes.sort_by_key(|volume| {
        let task = task_on_volume(found, volume);
        Reverse(task.map(|task| (is_reachable(volume), task.since)))
    });
    let running = volumes
        .iter()
        .filter(|volume| is_reachable(volume) && task_on_volume(found, volume).is_some());
    let listed = found.answers.iter().flat_map(|answer| &answer.members);
    let listed = listed.filter_map(|member| SlotName::of_task_name(&member.name));
    let pods = running.map(Volume::pod).chain(listed.map(SlotName::pod));
    let pod_count = pods.map(|pod| pod.0 + 1).fold(target.members, u16::max);

    for volume in &volumes {
        if volume.pod().0 >= pod_count {
            retain_volume(state, volume.clone(), now);
            continue;
        }
        let task = task_on_volume(found, volume);
        let mut slot =
            slot_for_unknown_member(volume.clone(), task, (target_id, target), now);
        // An etcd that has answered may be serving clients, so it keeps running. Any other is
        // paused, because starting it could bootstrap a new cluster.
        if task.is_none_or(|task| !task.has_answered) {
            slot.pause(Initiator::VolumeComparison, now);
        }
        // A pod can have two running tasks: a member that was being replaced, and its successor.
        let has_running_task = task.is_some() && is_reachable(volume);
        if !state.slots().has(volume.pod().slot()) {
            state.slots_mut().insert(volume.pod(), slot);
        } else if has_running_task && !state.slots().has(volume.pod().slot().leaving()) {
            state
                .slots_mut()
                .insert(volume.pod(), slot.into_predecessor(now));
        } else {
            retain_volume(state, volume.clone(), now);
        }
    }
    add_missing_slots(state, pod_count);
}

/// Ensures that each of the first `pod_count` pods has a slot, so that its volume can be assigned
/// once it has been read.
pub(super) fn add_missing_slots(state: &mut PersistedState, pod_count: u16) {
    for pod in (0..pod_count).map(PodIndex) {
        if !state.slots().has(pod.slot()) {
            state
                .slots_mut()
                .insert(pod, slot_without_volume(PodGeneration(1)));
        }
    }
}

/// Creates the slot of a pod that has no volume of the cluster being adopted.
pub(super) fn slot_without_volume(generation: PodGeneration) -> Slot {
    Slot::adopted(generation, lost_membership(UNKNOWN_MEMBER), None, None)
}

/// Retains a volume that has no slot until an operator releases it, and marks it as possibly
/// holding unsaved data.
pub(super) fn retain_volume(
    state: &mut PersistedState,
    mut volume: Volume,
    now: Timestamp,
) {
    volume.placement_mut().keep_host_gone();
    volume.mark_unread();
    state
        .leave_volume(volume, unknown_departure(now))
        .retain_for_operator();
}

/// Adds volumes of this service that the persisted state does not know as retained volumes, if they
/// may hold the newest data. That is so if their agents were unreachable during an adoption, or if
/// the cluster has no quorum and the state may be older than the volumes.
pub(crate) fn retain_unknown_volumes(
    model: &mut Model,
    mut volumes: Vec<FoundReservation>,
) {
    let state = &model.state;
    if !state.has_begun() || state.uninstall().is_some() {
        return;
    }
    volumes.retain(|volume| {
        let id = &volume.placement.reservation_id;
        !state.has_reservation(id)
            && !model.inventory.known_reservations.contains(id)
            && !volume.placement.volume_id.0.is_empty()
    });
    // Do not retain volumes that a newer member may be running on: they are the evidence that the
    // state is out of date.
    let may_be_in_use = state.formed_cluster_id().is_some()
        && (other_clusters::awaits_task_list(model)
            || newer_members::newer_member_tasks(model).next().is_some());
    let should_retain = !may_be_in_use
        && (state.adopted_at().is_some()
            || idle::is_outage_lasting(model)
                && other_clusters::launch_hold(&assess(model)).is_none());
    model.inventory.has_unknown_volumes = !volumes.is_empty() && !should_retain;
    if !should_retain {
        return;
    }
    for volume in volumes {
        let volume = Volume::discovered(volume.pod, volume.placement);
        retain_volume(&mut model.state, volume, model.clock);
        model.inventory.last_discovery_at = model.clock;
        // An offer may already have marked this reservation as unknown. Reservations that really
        // are unknown are marked again by later offers.
        model.observed.unknown_reservations.clear();
    }
}

/// Remembers the reservations in the persisted state, so that one that was just released is not
/// mistaken for an unknown reservation.
pub(crate) fn record_pass(model: &mut Model) {
    let state = &model.state;
    let known = &mut model.inventory.known_reservations;
    for placement in state.placements() {
        // Skip a reservation that is known only through its task. Its agent was never seen, so it
        // cannot have been released.
        if !placement.volume_id.0.is_empty() && !known.contains(&placement.reservation_id)
        {
            known.insert(placement.reservation_id.clone());
        }
    }
}

/// Whether `command` is a `plan start recovery` that asks to adopt the service although too few of
/// its volumes are left.
pub(crate) fn requests_minority_adoption(model: &Model, command: &PlanCommand) -> bool {
    let lacks_volumes = matches!(
        model.observed.not_adopted,
        Some(AdoptionRefusal::VolumesMissing { .. })
    );
    lacks_volumes
        && !model.state.has_begun()
        && command.verb == PlanVerb::Start
        && command.part == PlanPart::plan(PlanName::Recovery)
}

/// Creates a slot for a volume whose member ID is not known yet. It starts as whichever member's
/// data is on the volume.
pub(super) fn slot_for_unknown_member(
    volume: Volume,
    task: Option<&FoundTask>,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) -> Slot {
    let member = MemberSeen {
        member_id: UNKNOWN_MEMBER,
        name: volume.pod().task_name(),
        peer_urls: vec![peer_url(target.tls.peer_scheme(), volume.placement())],
        is_learner: false,
    };
    adopted_slot(&member, Some(volume), task, (target_id, target), now)
}

fn peer_url(scheme: &str, placement: &Placement) -> String {
    format!(
        "{scheme}://{}:{}",
        placement.address, placement.needs.peer_port
    )
}

/// Returns the membership of a member that has lost its volume, and so can never start again.
fn lost_membership(member_id: MemberId) -> Membership {
    Membership::lost(member_id, Cause::ReservationGone)
}

/// Records why the service is not adopted. If volumes are missing, also records the remaining
/// reservations that are shown to operators.
pub(crate) fn record_adoption_refusal(model: &mut Model, why: AdoptionRefusal) {
    if let AdoptionRefusal::VolumesMissing { .. } = why {
        // Without the list of agents, the reservations cannot be recorded. Wait for the next event,
        // which is repeated every second.
        let Some(agents) = &model.observed.agents else {
            return;
        };
        let own = agents.values().flat_map(|agent| agent.reservations.keys());
        let own = own.filter_map(|of| of.id.clone());
        model.state.record_reported_leftovers(own);
    }
    model.observed.not_adopted = Some(why);
}

/// Completes an adoption that began without a quorum. The first answer that a quorum confirms
/// provides the member list, from which the slots are rebuilt.
pub(crate) fn learn_members(model: &mut Model, answer: &MemberAnswer, now: Timestamp) {
    let old = &model.state;
    if !old.is_adopting() || !answer.linearizable {
        return;
    }
    let volumes = old.volumes().cloned().collect();
    let mut new_state = old.clone();
    assign_slots(
        &mut new_state,
        answer,
        volumes,
        &model.target,
        now,
        |member, volume| {
            let target = (&model.target_id, &model.target);
            with_launch_of(old, adopted_slot(member, volume, None, target, now))
        },
    );
    if lacks_task(&new_state, answer, answer.member_id) {
        return;
    }
    model.inventory.required_node_count = required_node_count(&new_state, &model.target);
    if model.inventory.required_node_count.is_some() {
        return;
    }
    // Mark the volumes of other clusters as unread. A running member's report lists only the data
    // that it has set aside, and not its own data.
    for slot in old.slots().values() {
        let found_cluster = slot.found_cluster_id();
        let is_of_other_cluster = found_cluster.is_some_and(|it| it != answer.cluster_id);
        if let Some(volume) = slot.volume()
            && is_of_other_cluster
        {
            new_state.change_volume(volume.id(), Volume::mark_unread);
        }
    }
    // Former members may have been started too. Mark their tasks as strays here, because Mesos has
    // already reported them.
    let strays = &mut model.observed.stray_tasks;
    for launch in old.slots().values().filter_map(Slot::running) {
        let mut kept = new_state.slots().values().filter_map(Slot::running);
        if kept.all(|kept| kept.task_id != launch.task_id) {
            strays.insert(launch.task_id.clone(), launch.agent_id.clone());
        }
    }
    // Keep the generation of each pod that lost its slot, so that late reports from its old task do
    // not count for its next launch.
    for (pod, slot) in old.slots().iter() {
        if model.target.wants(pod) && !pod.is_leaving() && !new_state.slots().has(pod) {
            new_state.slots_mut().insert(
                pod.pod(),
                Slot::default().with_generation(slot.generation()),
            );
        }
    }
    model.state = new_state;
}

/// Completes the slot of a newly identified member with the launch and launch configuration from
/// the `old` state.
fn with_launch_of(old: &PersistedState, mut slot: Slot) -> Slot {
    // Use a launch configuration from the adoption, because the target may have changed since.
    slot.set_launch_config(old.launch_configs_in_use().next().cloned());
    let id = slot.placement().map(|it| &it.reservation_id);
    let is_same = |it: &&Slot| id.is_some() && old.reservation_of(it.name()) == id;
    if let Some(before) = old.slots().values().find(is_same) {
        slot.inherit_launch(before);
    }
    slot
}

/// The newest answer that a quorum has confirmed.
fn newest_answer(
    answers: &[MemberAnswer],
) -> Result<Option<&MemberAnswer>, AdoptionRefusal> {
    let confirmed = answers.iter().filter(|it| it.linearizable);
    let newest = confirmed.max_by_key(|it| it.raft_applied_index);
    let is_other =
        |it: &MemberAnswer| Some(it.cluster_id) != newest.map(|it| it.cluster_id);
    match newest.is_some() && answers.iter().any(is_other) {
        true => Err(AdoptionRefusal::SeveralClusters),
        false => Ok(newest),
    }
}

/// Checks that the running members have the same minor version of etcd as the target.
///
/// A member that is relaunched gets the target's etcd, which must not upgrade or downgrade the
/// cluster. If the cluster is in the middle of an upgrade, the target has to match the newer
/// version.
fn validate_version(
    answers: &[MemberAnswer],
    target: &Target,
) -> Result<(), AdoptionRefusal> {
    let running = answers.iter().map(|it| EtcdVersion::parse(&it.version));
    match (running.max().flatten(), target.program.version) {
        (Some(running), Some(ours)) if !running.has_same_minor(ours) => {
            Err(AdoptionRefusal::OtherEtcd { running, ours })
        }
        _ => Ok(()),
    }
}

/// Removes a member's volume from the list and returns it. That is the volume at the member's peer
/// URL, or otherwise a volume of its pod on an unreachable agent, whose address is unknown.
fn take_volume_of(
    volumes: &mut Vec<Volume>,
    member: &MemberSeen,
    named_pod: Option<SlotName>,
) -> Option<Volume> {
    let is_at_url = |volume: &Volume| {
        let volume_url = peer_url("http", volume.placement());
        member
            .peer_urls
            .iter()
            .any(|url| is_same_address(url, &volume_url))
    };
    let is_on_unreachable_agent = |volume: &Volume| {
        volume.placement().address.is_empty() && Some(volume.pod().slot()) == named_pod
    };
    let position = volumes.iter().position(is_at_url);
    let mut volume = volumes
        .remove(position.or_else(|| volumes.iter().position(is_on_unreachable_agent))?);
    if volume.placement().address.is_empty()
        && let Some(url) = member.peer_urls.first()
    {
        let address = url.split_once("://").map_or(url.as_str(), |(_, it)| it);
        let address = address.rsplit_once(':').map_or(address, |(host, _)| host);
        volume.placement_mut().address = address.to_owned();
        volume.placement_mut().hostname = Hostname(address.to_owned());
    }
    Some(volume)
}

fn task_on_volume<'f>(found: &'f FoundService, volume: &Volume) -> Option<&'f FoundTask> {
    let id = volume.id();
    found.tasks.iter().find(|task| task.reservation_id == *id)
}

/// Builds the slot of a listed member from the volume and the task that were found for it.
fn adopted_slot(
    member: &MemberSeen,
    volume: Option<Volume>,
    task: Option<&FoundTask>,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) -> Slot {
    let enrolled = EnrolledMember {
        member_id: member.member_id,
        peer_url: member.peer_urls.first().cloned().unwrap_or_default(),
        launched: task.is_some(),
        // A member publishes its name when it starts.
        started: !member.name.is_empty(),
    };
    let tls = match enrolled.peer_url.starts_with("https://") {
        true => target.tls.max(TlsStage::Peers),
        false => TlsStage::Off,
    };
    let generation = PodGeneration(1);
    let launch = task.map(|task| Launch {
        task_id: task.task_id.clone(),
        executor_id: task.executor_id.clone(),
        agent_id: task.agent_id.clone(),
        generation,
        issued: task.since.min(now),
        target: target_id.clone(),
        member_id: Some(member.member_id),
        paused: false,
        follows_stop: false,
        seen: true,
        lent_mem: Default::default(),
        stop_asked: None,
        end: None,
    });
    let membership = if volume.is_none() {
        lost_membership(member.member_id)
    } else if member.is_learner {
        Membership::Learner(enrolled)
    } else {
        Membership::Voter(enrolled)
    };

    let mut slot = Slot::adopted(generation, membership, volume, launch);
    slot.set_launch_config(Some(target.launch_config(tls)));
    slot.update_reservation_flags(|notes| notes.was_used = !member.is_learner);
    slot
}

/// Inserts the slots of one pod into the state. If the pod has two members, the newer one is taken
/// to be replacing the older one.
fn insert_pod_slots(
    state: &mut PersistedState,
    index: SlotName,
    mut members: Vec<Slot>,
    now: Timestamp,
) {
    let since = |slot: &Slot| slot.running().map(|launch| launch.issued);
    members.sort_by_key(|slot| (!slot.votes(), since(slot)));
    let newest = members.pop();
    if let Some(old) = members.pop() {
        state
            .slots_mut()
            .insert(index.pod(), old.into_predecessor(now));
    }
    if let Some(newest) = newest {
        state.slots_mut().insert(index.pod(), newest);
    }
}

/// Returns the departure record for a volume that was found without a member. Its history is
/// unknown, so the record assumes that it held a voter, and lets any data on it be set aside.
fn unknown_departure(now: Timestamp) -> Departure {
    let why = Cause::FoundWithoutMember.to_string();
    Departure::new(now, &why, BTreeSet::from([SupersededIdentity::ANY]), true)
}

/// Fills in the volume ID, size and agent details of reservations that were adopted while their
/// agents were unreachable, once an offer shows them.
pub(crate) fn complete_placements_from_offers(
    state: &mut PersistedState,
    offers: &[Offer],
) {
    if state.adopted_at().is_none() {
        return;
    }
    let complete = |placement: &mut Placement| {
        let id = &placement.reservation_id;
        let mut offered_volumes = offers.iter().filter_map(|offer| {
            let volumes = &offer.reserved.get(id)?.volumes;
            Some((offer, volumes.iter().next()?))
        });
        if let Some((offer, (volume_id, size))) = offered_volumes.next() {
            placement.volume_id.clone_from(volume_id);
            placement.needs.volume = *size;
            placement.hostname.clone_from(&offer.hostname);
            placement.attributes.clone_from(&offer.attributes);
            placement.domain.clone_from(&offer.domain);
        }
    };
    let unknown = |placement: &&mut Placement| placement.volume_id.0.is_empty();
    state.placements_mut().filter(unknown).for_each(complete);
}
