//! Takes over a service that runs without its record, because the state store was lost.
//!
//! Mesos knows the framework, its tasks and its places. etcd knows the members. Together they
//! are enough for a new record, and nothing is restarted. Two things stay unknown:
//!
//! * **The options of running members.** They count as the present ones until the next launch.
//! * **Who was in an old place before.** The executor sets any data aside that it finds there.
//!
//! If too few members run for a quorum, those of the newest cluster start again on their own volumes, as
//! the members that the volumes name. That is what etcd expects after a crash, and a member that was removed
//! before can neither vote nor lead. Once they have a quorum, they tell who all members are.
//! Members without a volume are replaced. Most volumes must be there: fewer could be what an earlier
//! cluster has left.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::{
    ClusterId, ClusterToken, MemberId, PodGeneration, PodIndex, SupersededIdentity,
    TlsStage,
};

use crate::health::quorum;
use crate::members::newest_data;
use crate::members::peer_url::is_same_address;
use crate::model::Model;
use crate::model::adoption::{Found, NotAdopted, PlaceFound, TaskFound};
use crate::model::observed::{MemberAnswer, MemberSeen};
use crate::model::offer::{AgentId, FrameworkId, Hostname, Offer, TaskId};
use crate::model::programs::EtcdVersion;
use crate::model::record::{
    AbandonedPlacement, Cluster, Enrolled, Incarnation, Launch, Membership, Placement,
    Pod, Record, TargetId,
};
use crate::model::target::Target;
use crate::model::time::Timestamp;
use crate::words::Cause;

/// The record of a service that was found.
///
/// # Errors
///
/// Why it cannot be taken over. Its members run on.
pub fn adopt(
    found: &Found,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) -> Result<Record, NotAdopted> {
    judge_version(&found.answers, target)?;
    let record = match newest_answer(&found.answers)? {
        Some(newest) => take_over(found, newest, (target_id, target), now)?,
        None => start_again(found, (target_id, target), now)?,
    };
    let last = record.pods.keys().map(|index| index.successor().0).max();
    let count = last.map_or(0, |last| last + 1);
    match count > target.members && !target.allow_scale_in {
        // The number of members is odd.
        true => Err(NotAdopted::MoreMembers(count | 1)),
        false => Ok(record),
    }
}

/// The record of the members that a quorum has named.
fn take_over(
    found: &Found,
    newest: &MemberAnswer,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) -> Result<Record, NotAdopted> {
    let mut places = found.places.clone();
    let mut members: BTreeMap<PodIndex, Vec<Pod>> = BTreeMap::new();
    for member in &newest.members {
        let named = PodIndex::of_task_name(&member.name);
        let place = take_place(&mut places, member, named);
        // A member without either was added by hand.
        let Some(index) = place.as_ref().map(|place| place.pod).or(named) else {
            continue;
        };
        let task = place.as_ref().and_then(|place| task_in(found, place));
        let pod = pod(member, place, task, (target_id, target), now);
        members.entry(index).or_default().push(pod);
    }
    let mut record = begin(found, (target_id, target), newest.cluster_id, now);
    for (index, members) in members {
        enter(&mut record, index, members, now);
    }
    record.abandoned = places.into_iter().map(|it| left_over(it, now)).collect();
    // A task that the record lacks would be killed.
    let runs = |id: MemberId| {
        let mut pods = record.pods.values();
        pods.any(|pod| pod.membership.member_id() == Some(id) && pod.launch.is_some())
    };
    let is_member = |id: MemberId| newest.members.iter().any(|it| it.member_id == id);
    let mut answering = found.answers.iter().map(|answer| answer.member_id);
    match answering.any(|id| is_member(id) && !runs(id)) {
        true => Err(NotAdopted::PlacesUnknown),
        false => Ok(record),
    }
}

/// What the tokens of clusters begin with that were taken over.
pub(super) const TOKEN_PREFIX: &str = "adopted-";

pub(super) fn token(cluster_id: ClusterId) -> ClusterToken {
    ClusterToken(format!("{TOKEN_PREFIX}{cluster_id}"))
}

fn begin(
    found: &Found,
    (target_id, target): (&TargetId, &Target),
    cluster_id: ClusterId,
    now: Timestamp,
) -> Record {
    let mut record = Record::new(target_id.clone());
    record.framework_id = Some(found.framework_id.clone());
    record.framework_user = Some(found.framework_user.clone());
    record.reserved_as.clone_from(&found.reserved_as);
    record.adopted = Some(now);
    record.authentication_in_doubt = target.tls.has_certificates();
    record.cluster = Cluster::Formed(Incarnation {
        // Only the members know the real one. Their ids were made from it.
        token: token(cluster_id),
        cluster_id,
        since: now,
    });
    record
}

/// The ids of members that have not told them yet.
const UNKNOWN: (ClusterId, MemberId) = (ClusterId(0), MemberId(0));

/// The record of a service without a quorum, whose volumes are there. [`newest_data`] finds out which
/// of them belong together.
fn start_again(
    found: &Found,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) -> Result<Record, NotAdopted> {
    let (cluster_id, member_id) = UNKNOWN;
    let mut record = begin(found, (target_id, target), cluster_id, now);
    // During a restore, no member of the old cluster runs any more.
    if let (Some(answer), Cluster::Formed(incarnation)) =
        (found.answers.first(), &mut record.cluster)
    {
        incarnation.token = token(answer.cluster_id);
    }
    for place in &found.places {
        let (address, port) = (&place.placement.address, place.placement.needs.peer_port);
        let member = MemberSeen {
            member_id,
            name: place.pod.task_name(),
            peer_urls: vec![format!("{}://{address}:{port}", target.tls.peer_scheme())],
            is_learner: false,
        };
        let task = task_in(found, place);
        let pod = Pod {
            // An etcd that has answered may serve clients. One that starts may found a new cluster.
            paused: newest_data::pause(now)
                .filter(|_| task.is_none_or(|task| !task.has_answered)),
            ..pod(&member, Some(place.clone()), task, (target_id, target), now)
        };
        // A member that was being replaced has a successor. More volumes wait for what a quorum says.
        let names = [place.pod, place.pod.leaving()];
        let free = names.into_iter().find(|it| !record.pods.contains_key(it));
        match free {
            Some(index) => drop(record.pods.insert(index, pod)),
            None => record.abandoned.push(AbandonedPlacement {
                awaits_approval: true,
                ..left_over(place.clone(), now)
            }),
        }
    }
    let wanted = (0..target.members).map(PodIndex);
    let missing = wanted.filter(|index| !record.pods.contains_key(index));
    let missing: Vec<PodIndex> = missing.collect();
    let wanted = usize::from(target.members);
    if wanted - missing.len() < quorum::majority(wanted) {
        let missing: Vec<String> = missing.iter().map(PodIndex::to_string).collect();
        let is_running = !found.tasks.is_empty();
        return Err(NotAdopted::VolumesMissing {
            volumes: missing.join(", "),
            running: is_running.then(|| found.framework_id.clone()),
        });
    }
    for index in missing {
        let pod = Pod {
            generation: PodGeneration(1),
            membership: without_place(member_id),
            deployed: true,
            ..Pod::default()
        };
        record.pods.insert(index, pod);
    }
    Ok(record)
}

/// A member that can never start again.
fn without_place(member_id: MemberId) -> Membership {
    Membership::Lost {
        member_id,
        why: Cause::PlaceGone.into(),
    }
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
        model.record.shown_as_left.extend(own);
    }
    model.observed.not_adopted = Some(why);
}

/// Learns from the first member with a quorum who all members are, if they have started again.
pub(crate) fn learn_members(model: &mut Model, answer: &MemberAnswer, now: Timestamp) {
    let old = &model.record;
    if !old.is_cluster_unknown() || !answer.linearizable {
        return;
    }
    let places = old.pods.iter().filter_map(|(index, pod)| {
        let (pod, placement) = (index.successor(), pod.placement.clone()?);
        Some(PlaceFound { pod, placement })
    });
    let left = old.abandoned.iter().map(|left| PlaceFound {
        pod: left.pod,
        placement: left.placement.clone(),
    });
    let tasks = old.pods.values().filter_map(|pod| {
        let launch = pod.running()?;
        Some(TaskFound {
            reservation_id: pod.placement.as_ref()?.reservation_id.clone(),
            task_id: launch.task_id.clone(),
            executor_id: launch.executor_id.clone(),
            agent_id: launch.agent_id.clone(),
            since: launch.issued,
            has_answered: true,
        })
    });
    let found = Found {
        framework_id: old
            .framework_id
            .clone()
            .unwrap_or(FrameworkId(String::new())),
        framework_user: old.framework_user.clone().unwrap_or_default(),
        reserved_as: old.reserved_as.clone(),
        places: places.chain(left).collect(),
        tasks: tasks.collect(),
        answers: vec![answer.clone()],
    };
    let target = (&model.target_id, &model.target);
    let Ok(mut learned) = take_over(&found, answer, target, now) else {
        return;
    };
    let reservation = |pod: &Pod| Some(pod.placement.as_ref()?.reservation_id.clone());
    let recipe = old.pods.values().find_map(|pod| pod.recipe.clone());
    for pod in learned.pods.values_mut() {
        // The target may have changed since.
        pod.recipe.clone_from(&recipe);
        let (id, member_id) = (reservation(pod), pod.membership.member_id());
        let mut pods = old.pods.values();
        if let Some(old) = pods.find(|old| id.is_some() && reservation(old) == id) {
            pod.generation = old.generation;
            pod.recipe.clone_from(&old.recipe);
            pod.launch.clone_from(&old.launch);
            if let Some(launch) = &mut pod.launch {
                launch.member_id = member_id;
            }
        }
    }
    let running = |pods: &BTreeMap<PodIndex, Pod>| -> BTreeMap<TaskId, AgentId> {
        let launches = pods.values().filter_map(Pod::running);
        let launches = launches.map(|it| (it.task_id.clone(), it.agent_id.clone()));
        launches.collect()
    };
    // Former members have started, too. Mesos has told of their tasks before.
    let (mut strays, known) = (running(&old.pods), running(&learned.pods));
    strays.retain(|task_id, _| !known.contains_key(task_id));
    model.observed.stray_tasks.extend(strays);
    let record = &mut model.record;
    (record.cluster, record.pods) = (learned.cluster, learned.pods);
    record.abandoned = learned.abandoned;
    // Pods may have other names now. Mesos and etcd are asked again.
    model.observed.tasks.clear();
    model.observed.probes.clear();
    model.observed.answering_since.clear();
    model.observed.healthy_since.clear();
    model.observed.reconcile_again();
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
    places: &mut Vec<PlaceFound>,
    member: &MemberSeen,
    named: Option<PodIndex>,
) -> Option<PlaceFound> {
    let is_at_url = |place: &PlaceFound| {
        let (address, port) = (&place.placement.address, place.placement.needs.peer_port);
        let own = format!("http://{address}:{port}");
        member
            .peer_urls
            .iter()
            .any(|url| is_same_address(url, &own))
    };
    let is_lost = |place: &PlaceFound| {
        place.placement.address.is_empty() && Some(place.pod) == named
    };
    let at = places.iter().position(is_at_url);
    let mut place = places.remove(at.or_else(|| places.iter().position(is_lost))?);
    if place.placement.address.is_empty()
        && let Some(url) = member.peer_urls.first()
    {
        let address = url.split_once("://").map_or(url.as_str(), |(_, it)| it);
        let address = address.rsplit_once(':').map_or(address, |(host, _)| host);
        place.placement.address = address.to_owned();
        place.placement.hostname = Hostname(address.to_owned());
    }
    Some(place)
}

fn task_in<'f>(found: &'f Found, place: &PlaceFound) -> Option<&'f TaskFound> {
    let id = &place.placement.reservation_id;
    found.tasks.iter().find(|task| task.reservation_id == *id)
}

fn pod(
    member: &MemberSeen,
    place: Option<PlaceFound>,
    task: Option<&TaskFound>,
    (target_id, target): (&TargetId, &Target),
    now: Timestamp,
) -> Pod {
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
    Pod {
        generation,
        place_was_used: !member.is_learner,
        membership: match member.is_learner {
            _ if place.is_none() => without_place(member.member_id),
            true => Membership::Learner(enrolled),
            false => Membership::Voter(enrolled),
        },
        placement: place.map(|place| place.placement),
        launch,
        recipe: Some(target.recipe(tls)),
        deployed: true,
        ..Pod::default()
    }
}

/// Of two members of a pod, the newer one is replacing the older one.
fn enter(record: &mut Record, index: PodIndex, mut members: Vec<Pod>, now: Timestamp) {
    let since = |pod: &Pod| pod.launch.as_ref().map(|launch| launch.issued);
    members.sort_by_key(|pod| (!pod.votes(), since(pod)));
    let newest = members.pop();
    if let Some(mut old) = members.pop() {
        old.leaving_since = Some(now);
        record.pods.insert(index.leaving(), old);
    }
    record.pods.extend(newest.map(|newest| (index, newest)));
}

/// A place without a member. It may be kept for a pod that has none.
fn left_over(place: PlaceFound, now: Timestamp) -> AbandonedPlacement {
    AbandonedPlacement {
        pod: place.pod,
        placement: place.placement,
        since: now,
        why: Cause::FoundUnused.into(),
        awaits_approval: false,
        can_be_missed: false,
        superseded: BTreeSet::from([SupersededIdentity::ANY]),
        partial_since: None,
        absent_since: None,
    }
}

/// Learns from offers what was not known of places on lost agents.
pub(crate) fn complete_places(record: &mut Record, offers: &[Offer]) {
    if record.adopted.is_none() {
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
    let of_pods = record.pods.values_mut();
    let of_pods = of_pods.filter_map(|pod| pod.placement.as_mut());
    let old = record.abandoned.iter_mut().map(|old| &mut old.placement);
    let unknown = |placement: &&mut Placement| placement.volume_id.0.is_empty();
    of_pods.chain(old).filter(unknown).for_each(complete);
}
