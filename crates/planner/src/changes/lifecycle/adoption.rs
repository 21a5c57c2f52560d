//! Takes over a service that runs without its state, because the state store was lost.
//!
//! Mesos knows the framework, its tasks and its places. etcd knows the members. Together they
//! are enough for a new state, and nothing is restarted. Two things stay unknown:
//!
//! * **The options of running members.** They count as the present ones until the next launch.
//! * **Who was in an old place before.** The executor sets any data aside that it finds there.
//!
//! If too few members run for a quorum, [`super::selection`] decides which volumes start again, as the members that
//! they name. That is what etcd expects after a crash, and a member that was removed before can neither vote nor lead.
//! Once they have a quorum, they tell who all members are. Members without a volume are replaced.
//!
//! A volume of a pod beyond `node.count` may be what a scale-in has left, so only etcd's own member list counts against
//! that option. Such a volume is retained until its release, unless a member's data or answer names its pod.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::{
    MemberId, PodGeneration, PodIndex, SlotName, SupersededIdentity, TlsStage,
};

use crate::copies::idle;
use crate::health::{assess, member_list, newer_members, other_clusters, quorum};
use crate::members::peer_url::is_same_address;
use crate::model::Model;
use crate::model::adoption::{Found, NotAdopted, PlaceFound, TaskFound};
use crate::model::observed::{MemberAnswer, MemberSeen};
use crate::model::offer::{Hostname, Offer};
use crate::model::overrides::{PlanName, PlanPart};
use crate::model::plan_command::{PlanCommand, PlanVerb};
use crate::model::programs::EtcdVersion;
use crate::model::state::{
    ClusterInput, Departure, Enrolled, Initiator, Launch, Membership, PersistedState,
    Placement, Slot, TargetId, Volume,
};
use crate::model::target::Target;
use crate::model::time::Timestamp;
use crate::waiting::Cause;

/// The state of a service that was found.
///
/// # Errors
///
/// Why it cannot be taken over. Its members run on. Without a quorum, most volumes must be there: fewer could be what
/// an uninstalled service has left.
pub fn adopt(
    found: &Found,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) -> Result<PersistedState, NotAdopted> {
    if newest_answer(&found.answers)?.is_none() {
        validate_volumes(found, target)?;
    }
    adopt_remaining(found, (target_id, target), now)
}

fn validate_volumes(found: &Found, target: &Target) -> Result<(), NotAdopted> {
    let has_volume =
        |pod: &SlotName| found.places.iter().any(|place| place.pod.slot() == *pod);
    let pods = (0..target.members).map(SlotName::of);
    let missing = pods.filter(|pod| !has_volume(pod));
    let missing: Vec<String> = missing.map(|pod| pod.to_string()).collect();
    let wanted = usize::from(target.members);
    if wanted - missing.len() >= quorum::majority(wanted) {
        return Ok(());
    }
    let is_running = !found.tasks.is_empty();
    Err(NotAdopted::VolumesMissing {
        volumes: missing.join(", "),
        running: is_running.then(|| found.framework_id.clone()),
    })
}

/// The state of a service that was found, however few of its volumes are left. An operator has to ask for this: see
/// [`PersistedState::may_adopt_minority`].
///
/// # Errors
///
/// Why it cannot be taken over. Its members run on.
pub fn adopt_remaining(
    found: &Found,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) -> Result<PersistedState, NotAdopted> {
    judge_version(&found.answers, target)?;
    let mut state = PersistedState::adopting(target_id.clone(), found, now);
    if target.tls.has_certificates() {
        state.doubt_authentication();
    }
    let Some(newest) = newest_answer(&found.answers)? else {
        without_quorum(&mut state, found, (target_id, target), now);
        return Ok(state);
    };
    take_over(&mut state, found, newest, (target_id, target), now)?;
    match needed_count(&state, target) {
        Some(count) => Err(NotAdopted::MoreMembers(count)),
        None => Ok(state),
    }
}

/// The `node.count` that these members need, if the target would remove some of them without permission.
fn needed_count(named: &PersistedState, target: &Target) -> Option<u16> {
    let count = named.slots().names().map(|name| name.pod().0 + 1).max()?;
    if count <= target.members || target.allow_scale_in {
        return None;
    }
    // The number of members is odd.
    Some(count | 1)
}

/// Why members that have regained their quorum are not taken over. They serve meanwhile.
pub(crate) fn obstacle(model: &Model) -> Option<NotAdopted> {
    let count = model.inventory.needed_count?;
    let has_quorum = member_list::is_any_confirmed(model);
    (model.state.is_adopting() && has_quorum).then_some(NotAdopted::MoreMembers(count))
}

/// Fills the state with the members that a quorum has named.
fn take_over(
    state: &mut PersistedState,
    found: &Found,
    newest: &MemberAnswer,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) -> Result<(), NotAdopted> {
    // Of a pod's places on unreachable agents, the first is taken for its member's. A replaced host's task is older.
    let mut places: Vec<Volume> = volumes(found).collect();
    places.sort_by_key(|place| {
        let is_unreachable = place.placement().address.is_empty();
        Reverse(
            task_in(found, place)
                .filter(|_| is_unreachable)
                .map(|task| task.since),
        )
    });
    assign_slots(state, newest, places, target, now, |member, place| {
        let task = place.as_ref().and_then(|place| task_in(found, place));
        slot(member, place, task, (target_id, target), now)
    });
    let mut answering = found.answers.iter().map(|answer| answer.member_id);
    match answering.any(|id| lacks_task(state, newest, id)) {
        true => Err(NotAdopted::PlacesUnknown),
        false => Ok(()),
    }
}

/// The rows of the volumes that Mesos lists.
fn volumes(found: &Found) -> impl Iterator<Item = Volume> {
    let places = found.places.iter();
    places.map(|place| Volume::found(place.pod, place.placement.clone()))
}

/// Records the cluster of a quorum, and gives each member that it has named the slot at its address.
/// The other places are left over.
fn assign_slots(
    state: &mut PersistedState,
    answer: &MemberAnswer,
    mut places: Vec<Volume>,
    target: &Target,
    now: Timestamp,
    slot_of: impl Fn(&MemberSeen, Option<Volume>) -> Slot,
) {
    let named = ClusterInput::MembersNamed(answer.cluster_id, now);
    state.cluster_mut().apply(named);
    // What a volume was thought to have no longer matters once a quorum has named the members.
    for place in &mut places {
        place.placement_mut().notes.holds = None;
    }
    let mut members: BTreeMap<SlotName, Vec<Slot>> = BTreeMap::new();
    for member in &answer.members {
        let named = SlotName::of_task_name(&member.name);
        let place = take_place(&mut places, member, named);
        // A member without either was added by hand.
        if let Some(pod) = place.as_ref().map(|place| place.pod().slot()).or(named) {
            members.entry(pod).or_default().push(slot_of(member, place));
        }
    }
    state.slots_mut().clear();
    for (pod, members) in members {
        enter(state, pod, members, now);
    }
    state.take_left_volumes(|_| true);
    for volume in places {
        let is_wanted = target.wants(volume.pod().slot());
        let left = state.leave_volume(volume, without_member(now));
        // The volume of a member that a scale-in has removed stays until an operator releases it.
        if !is_wanted {
            left.retain_for_operator();
        }
    }
}

/// Whether a member that answers has no task in the state. Its task would be killed.
fn lacks_task(state: &PersistedState, list: &MemberAnswer, id: MemberId) -> bool {
    let has_it = |slot: &Slot| slot.membership().member_id() == Some(id) && slot.runs();
    list.members.iter().any(|it| it.member_id == id)
        && !state.slots().values().any(has_it)
}

/// The ID of a member that has not told it yet.
const UNKNOWN_MEMBER: MemberId = MemberId(0);

/// Fills the state of a service without a quorum. Each pod's slot gets the volume that was used last, as far as Mesos
/// knows. Its other volumes are retained, and so count as no voters, until they have been read.
fn without_quorum(
    state: &mut PersistedState,
    found: &Found,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) {
    // During a restore, no member of the old cluster runs any more.
    if let Some(answer) = found.answers.first() {
        state
            .cluster_mut()
            .apply(ClusterInput::Select(answer.cluster_id));
    }

    let is_reachable = |place: &Volume| !place.placement().address.is_empty();
    let mut places: Vec<Volume> = volumes(found).collect();
    places.sort_by_key(|place| {
        let task = task_in(found, place);
        Reverse(task.map(|task| (is_reachable(place), task.since)))
    });
    let running = places
        .iter()
        .filter(|place| is_reachable(place) && task_in(found, place).is_some());
    let listed = found.answers.iter().flat_map(|answer| &answer.members);
    let listed = listed.filter_map(|member| SlotName::of_task_name(&member.name));
    let pods = running.map(Volume::pod).chain(listed.map(SlotName::pod));
    let pod_count = pods.map(|pod| pod.0 + 1).fold(target.members, u16::max);

    for place in &places {
        if place.pod().0 >= pod_count {
            retain(state, place.clone(), now);
            continue;
        }
        let task = task_in(found, place);
        let mut slot = unknown_slot(place.clone(), task, (target_id, target), now);
        // An etcd that has answered may serve clients. One that starts may found a new cluster.
        if task.is_none_or(|task| !task.has_answered) {
            slot.pause(Initiator::VolumeComparison, now);
        }
        // A member that was being replaced runs beside its successor.
        let runs_too = task.is_some() && is_reachable(place);
        if !state.slots().has(place.pod().slot()) {
            state.slots_mut().insert(place.pod(), slot);
        } else if runs_too && !state.slots().has(place.pod().slot().leaving()) {
            state
                .slots_mut()
                .insert(place.pod(), slot.into_predecessor(now));
        } else {
            retain(state, place.clone(), now);
        }
    }
    add_missing_slots(state, pod_count);
}

/// Gives each of the first `pod_count` pods a slot, which its volume can take once it has been read.
pub(super) fn add_missing_slots(state: &mut PersistedState, pod_count: u16) {
    for pod in (0..pod_count).map(PodIndex) {
        if !state.slots().has(pod.slot()) {
            state
                .slots_mut()
                .insert(pod, slot_without_volume(PodGeneration(1)));
        }
    }
}

/// The slot of a pod that has no volume of the cluster that is adopted.
pub(super) fn slot_without_volume(generation: PodGeneration) -> Slot {
    Slot::adopted(generation, without_place(UNKNOWN_MEMBER), None, None)
}

/// Keeps a volume that has no slot, and whose data nobody has saved.
pub(super) fn retain(state: &mut PersistedState, mut volume: Volume, now: Timestamp) {
    volume.placement_mut().keep_host_gone();
    volume.mark_unread();
    state
        .leave_volume(volume, without_member(now))
        .retain_for_operator();
}

/// Retains the service's volumes that the state lacks, if they may have the newest data: their agents were away during an
/// adoption, or the cluster has no quorum and the state may be older than they are.
pub(crate) fn take_in_late(model: &mut Model, mut places: Vec<PlaceFound>) {
    let state = &model.state;
    if !state.has_begun() || state.uninstall().is_some() {
        return;
    }
    places.retain(|place| {
        let id = &place.placement.reservation_id;
        !state.has_reservation(id)
            && !model.inventory.known_reservations.contains(id)
            && !place.placement.volume_id.0.is_empty()
    });
    // A volume that a newer member runs on is the evidence that the state is out of date.
    let may_be_in_use = state.known_cluster().is_some()
        && (other_clusters::awaits_list(model)
            || newer_members::tasks(model).next().is_some());
    let are_taken = !may_be_in_use
        && (state.adopted().is_some()
            || idle::is_outage_lasting(model)
                && other_clusters::hold(&assess(model)).is_none());
    model.inventory.has_unknown_volumes = !places.is_empty() && !are_taken;
    if !are_taken {
        return;
    }
    for place in places {
        let volume = Volume::found(place.pod, place.placement);
        retain(&mut model.state, volume, model.clock);
        model.inventory.grown_at = model.clock;
        // An offer may have shown it first. Those that stay unknown are offered again.
        model.observed.unknown_reservations.clear();
    }
}

/// Remembers the state's reservations, so that one that was just released does not count as unknown.
pub(crate) fn record_pass(model: &mut Model) {
    let state = &model.state;
    let known = &mut model.inventory.known_reservations;
    for placement in state.placements() {
        // One that is only known by its task has not been released: its agent was never seen.
        if !placement.volume_id.0.is_empty() && !known.contains(&placement.reservation_id)
        {
            known.insert(placement.reservation_id.clone());
        }
    }
}

/// Whether `plan start recovery` now means that the remaining volumes are to be adopted.
pub(crate) fn is_asked_for_minority(model: &Model, command: &PlanCommand) -> bool {
    let lacks_volumes = matches!(
        model.observed.not_adopted,
        Some(NotAdopted::VolumesMissing { .. })
    );
    lacks_volumes
        && !model.state.has_begun()
        && command.verb == PlanVerb::Start
        && command.part == PlanPart::plan(PlanName::Recovery)
}

/// The slot of whichever member the volume names.
pub(super) fn unknown_slot(
    place: Volume,
    task: Option<&TaskFound>,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) -> Slot {
    let member = MemberSeen {
        member_id: UNKNOWN_MEMBER,
        name: place.pod().task_name(),
        peer_urls: vec![peer_url(target.tls.peer_scheme(), place.placement())],
        is_learner: false,
    };
    slot(&member, Some(place), task, (target_id, target), now)
}

fn peer_url(scheme: &str, place: &Placement) -> String {
    format!("{scheme}://{}:{}", place.address, place.needs.peer_port)
}

/// A member that can never start again.
fn without_place(member_id: MemberId) -> Membership {
    Membership::lost(member_id, Cause::PlaceGone)
}

/// Notes why a service is not taken over, and which of its reservations operators see.
pub(crate) fn note_not_adopted(model: &mut Model, why: NotAdopted) {
    if let NotAdopted::VolumesMissing { .. } = why {
        // Without the list of agents, no reservation can be noted. This event is repeated every
        // second.
        let Some(agents) = &model.observed.agents else {
            return;
        };
        let own = agents.values().flat_map(|agent| agent.reservations.keys());
        let own = own.filter_map(|of| of.id.clone());
        model.state.show_as_left(own);
    }
    model.observed.not_adopted = Some(why);
}

/// Learns from the first member with a quorum who all members are, if they have started again.
pub(crate) fn learn_members(model: &mut Model, answer: &MemberAnswer, now: Timestamp) {
    let old = &model.state;
    if !old.is_adopting() || !answer.linearizable {
        return;
    }
    let places = old.volumes().cloned().collect();
    let mut learned = old.clone();
    assign_slots(
        &mut learned,
        answer,
        places,
        &model.target,
        now,
        |member, place| {
            let target = (&model.target_id, &model.target);
            with_launch_of(old, slot(member, place, None, target, now))
        },
    );
    if lacks_task(&learned, answer, answer.member_id) {
        return;
    }
    model.inventory.needed_count = needed_count(&learned, &model.target);
    if model.inventory.needed_count.is_some() {
        return;
    }
    // A running member's report lists only what it has set aside, and not its own data.
    for slot in old.slots().values() {
        let noted = slot.noted_cluster();
        let is_of_other_cluster = noted.is_some_and(|it| it != answer.cluster_id);
        if let Some(volume) = slot.volume().filter(|_| is_of_other_cluster) {
            learned.change_volume(volume.id(), Volume::mark_unread);
        }
    }
    // Former members have started, too. Mesos has told of their tasks before.
    let strays = &mut model.observed.stray_tasks;
    for launch in old.slots().values().filter_map(Slot::running) {
        let mut kept = learned.slots().values().filter_map(Slot::running);
        if kept.all(|kept| kept.task_id != launch.task_id) {
            strays.insert(launch.task_id.clone(), launch.agent_id.clone());
        }
    }
    // What those tasks still report must not count for a later launch of their pod.
    for (pod, slot) in old.slots().iter() {
        if model.target.wants(pod) && !pod.is_leaving() && !learned.slots().has(pod) {
            learned.slots_mut().insert(
                pod.pod(),
                Slot::default().with_generation(slot.generation()),
            );
        }
    }
    model.state = learned;
}

/// The slot of a member that is known now, with what was launched there before.
fn with_launch_of(old: &PersistedState, mut slot: Slot) -> Slot {
    // The target may have changed since.
    slot.set_launch_config(old.launch_configs_in_use().next().cloned());
    let id = slot.placement().map(|it| &it.reservation_id);
    let is_same = |it: &&Slot| id.is_some() && old.reservation_of(it.name()) == id;
    if let Some(before) = old.slots().values().find(is_same) {
        slot.inherit_launch(before);
    }
    slot
}

/// The newest answer that a quorum has confirmed.
fn newest_answer(answers: &[MemberAnswer]) -> Result<Option<&MemberAnswer>, NotAdopted> {
    let confirmed = answers.iter().filter(|it| it.linearizable);
    let newest = confirmed.max_by_key(|it| it.raft_applied_index);
    let is_other =
        |it: &MemberAnswer| Some(it.cluster_id) != newest.map(|it| it.cluster_id);
    match newest.is_some() && answers.iter().any(is_other) {
        true => Err(NotAdopted::SeveralClusters),
        false => Ok(newest),
    }
}

/// A member that is launched again gets the etcd of this scheduler. That must not upgrade or
/// downgrade the cluster. In the middle of an upgrade, the newer etcd goes on.
fn judge_version(answers: &[MemberAnswer], target: &Target) -> Result<(), NotAdopted> {
    let running = answers.iter().map(|it| EtcdVersion::parse(&it.version));
    match (running.max().flatten(), target.program.version) {
        (Some(running), Some(ours)) if !running.has_same_minor(ours) => {
            Err(NotAdopted::OtherEtcd { running, ours })
        }
        _ => Ok(()),
    }
}

/// The place of a member: the one at its peer URL, or one of its pod on a lost agent, whose
/// address nobody knows.
fn take_place(
    places: &mut Vec<Volume>,
    member: &MemberSeen,
    named: Option<SlotName>,
) -> Option<Volume> {
    let is_at_url = |place: &Volume| {
        let own = peer_url("http", place.placement());
        member
            .peer_urls
            .iter()
            .any(|url| is_same_address(url, &own))
    };
    let is_lost = |place: &Volume| {
        place.placement().address.is_empty() && Some(place.pod().slot()) == named
    };
    let at = places.iter().position(is_at_url);
    let mut place = places.remove(at.or_else(|| places.iter().position(is_lost))?);
    if place.placement().address.is_empty()
        && let Some(url) = member.peer_urls.first()
    {
        let address = url.split_once("://").map_or(url.as_str(), |(_, it)| it);
        let address = address.rsplit_once(':').map_or(address, |(host, _)| host);
        place.placement_mut().address = address.to_owned();
        place.placement_mut().hostname = Hostname(address.to_owned());
    }
    Some(place)
}

fn task_in<'f>(found: &'f Found, place: &Volume) -> Option<&'f TaskFound> {
    let id = place.id();
    found.tasks.iter().find(|task| task.reservation_id == *id)
}

fn slot(
    member: &MemberSeen,
    place: Option<Volume>,
    task: Option<&TaskFound>,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) -> Slot {
    let enrolled = Enrolled {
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
    let membership = if place.is_none() {
        without_place(member.member_id)
    } else if member.is_learner {
        Membership::Learner(enrolled)
    } else {
        Membership::Voter(enrolled)
    };

    let mut slot = Slot::adopted(generation, membership, place, launch);
    slot.set_launch_config(Some(target.launch_config(tls)));
    slot.note(|place| place.was_used = !member.is_learner);
    slot
}

/// Of two members of a pod, the newer one is replacing the older one.
fn enter(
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

/// A volume without a member is kept for a pod that may have none.
fn without_member(now: Timestamp) -> Departure {
    let why = Cause::FoundWithoutMember.to_string();
    Departure::new(now, &why, BTreeSet::from([SupersededIdentity::ANY]), true)
}

/// Learns from offers what was not known of places on lost agents.
pub(crate) fn complete_places(state: &mut PersistedState, offers: &[Offer]) {
    if state.adopted().is_none() {
        return;
    }
    let complete = |placement: &mut Placement| {
        let id = &placement.reservation_id;
        let mut shown = offers.iter().filter_map(|offer| {
            let volumes = &offer.reserved.get(id)?.volumes;
            Some((offer, volumes.iter().next()?))
        });
        if let Some((offer, (volume_id, size))) = shown.next() {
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
