//! How well it is known whether clients are served.
//!
//! Silence is no proof. A member that does not answer the scheduler may serve all the others: a firewall,
//! a certificate or a password may shut out the scheduler alone. So everything here has three values:
//! seen, seen to be absent, and not known. What deletes data asks for [`NobodyIsServed`], which only
//! something seen can make.

use std::time::Duration;

use etcd_launch::room::{TOLD_EVERY, TOLD_WITHOUT_QUORUM_EVERY};
use etcd_launch::{Phase, PodIndex};

use crate::health::quorum;
use crate::model::Model;
use crate::model::observed::TaskState;
use crate::model::record::Seat;

/// How long it counts that an executor has seen its member serve. One message may be lost.
const SERVES_COUNTS_FOR: Duration = TOLD_EVERY.saturating_mul(2);

/// How long it counts that it has seen the opposite, which it tells more often.
const ABSENT_COUNTS_FOR: Duration = TOLD_WITHOUT_QUORUM_EVERY.saturating_mul(2);

/// Whether a member serves clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Serving {
    /// A quorum has just confirmed a read there.
    Seen(Witness),
    /// Something was seen that rules it out, in words for operators.
    Absent(String),
    /// It may serve. Why that is not known, in words for operators.
    NotKnown(String),
}

/// Who has seen that a member serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Witness {
    /// The scheduler, which knows all about the member.
    Scheduler,
    /// The scheduler, though etcd asked it for a user.
    Refused,
    /// The member's executor. The scheduler gets no answer.
    Executor,
}

/// Whether a pod's member serves clients.
pub fn of_member(model: &Model, index: PodIndex) -> Serving {
    let Some(pod) = model.record.seats.get(index) else {
        return Serving::Absent("not there".to_owned());
    };
    match why_stopped(pod) {
        Some(why) => Serving::Absent(why.to_owned()),
        None => of_running(model, index, pod),
    }
}

/// Why no etcd runs, by what Mesos or an operator has said.
pub(crate) fn why_stopped(seat: &Seat) -> Option<&'static str> {
    if seat.membership.is_lost() {
        return Some("data lost");
    }
    if seat.notes().host_gone {
        return Some("host gone");
    }
    match seat.running() {
        None => Some("not running"),
        Some(launch) => launch.paused.then_some("paused"),
    }
}

fn of_running(model: &Model, index: PodIndex, seat: &Seat) -> Serving {
    if let Some(answer) = quorum::fresh_answer(model, index) {
        return match answer.linearizable && answer.leader.is_some() {
            true => Serving::Seen(Witness::Scheduler),
            false => Serving::Absent("etcd has no quorum".to_owned()),
        };
    }
    let probe = model.seen(index).probe.as_ref();
    let silent = probe.and_then(|probe| probe.answer.as_ref().err());
    if silent.is_some_and(|silent| silent.wants_user) {
        return Serving::Seen(Witness::Refused);
    }
    let task = model.task(index);
    if task.is_some_and(|task| task.state.is_out_of_reach()) {
        let host = seat.placement.as_ref().map(|place| &place.hostname);
        let host = host.map_or_else(String::new, |host| format!(" {host}"));
        return Serving::NotKnown(format!("agent{host} unreachable"));
    }
    let phase = task.and_then(|task| Some(&task.report.as_ref()?.phase));
    let may_run = matches!(
        phase,
        None | Some(Phase::EtcdStarted | Phase::Answering { .. })
    );
    if let Some(phase) = phase.filter(|_| !may_run) {
        return Serving::Absent(phase.to_string());
    }
    let told = model.seen(index).disk_room;
    if let Some((told, signs)) = told.and_then(|told| Some((told, told.etcd?))) {
        let age = model.clock.since(told.at);
        // It may have begun to answer since.
        let is_newest = task.is_none_or(|task| task.at <= told.at);
        // A member without a quorum writes nothing. One that is only slow does.
        let stands_still = told.log_end.is_some();
        // A report from before the silence may be the last word of a host that has died.
        let silent_since = model.seen(index).silent_since;
        let is_current = silent_since.is_none_or(|since| since <= told.at);
        if signs.serves && is_current && age <= SERVES_COUNTS_FOR {
            return Serving::Seen(Witness::Executor);
        }
        if !signs.serves && stands_still && is_newest && age <= ABSENT_COUNTS_FOR {
            return Serving::Absent("etcd does not answer".to_owned());
        }
    }
    if let Some(phase @ Phase::EtcdStarted) = phase {
        return Serving::Absent(phase.to_string());
    }
    Serving::NotKnown(match (silent, task.map(|task| task.state)) {
        (Some(silent), _) => silent.why.clone(),
        (None, Some(TaskState::Staging)) => "the agent prepares the container".to_owned(),
        (None, _) => "not asked yet".to_owned(),
    })
}

/// Whether the member's executor has just said that it gets no linearizable read. The member may only be slow, so
/// this decides the verdict and nothing else.
pub(crate) fn fails_for_its_executor(model: &Model, index: PodIndex) -> bool {
    model.seen(index).disk_room.is_some_and(|told| {
        model.clock.since(told.at) <= ABSENT_COUNTS_FOR
            && !model.record.seats[index]
                .running()
                .is_some_and(|launch| launch.paused)
            && told.etcd.is_some_and(|signs| !signs.serves)
    })
}

/// Proof that the cluster serves no client, so no write is acknowledged that is not on the members'
/// disks. Only [`NobodyIsServed::seen`] makes one.
#[derive(Debug)]
pub struct NobodyIsServed(());

impl NobodyIsServed {
    /// Looks whether so many voters were seen not to serve that the others have no majority. The hosts
    /// of fenced pods are off, as an operator says.
    ///
    /// # Errors
    ///
    /// The members that serve, or may serve, and what is known of them.
    pub fn seen(
        model: &Model,
        fenced: &[PodIndex],
    ) -> Result<Self, Vec<(PodIndex, Serving)>> {
        let voters = quorum::voters(&model.record);
        // A lost member may have been a learner, without a vote.
        let seats = &model.record.seats;
        let is_lost = |voter: &&PodIndex| seats[**voter].membership.is_lost();
        let lost = voters.iter().filter(is_lost).count();
        let majority = quorum::majority(voters.len() - lost);
        let others = voters.into_iter().filter(|voter| !fenced.contains(voter));
        let known = others.map(|voter| (voter, of_member(model, voter)));
        let may_serve: Vec<_> = known
            .filter(|(_, it)| !matches!(it, Serving::Absent(_)))
            .collect();
        let is_served = may_serve
            .iter()
            .any(|(_, it)| matches!(it, Serving::Seen(_)));
        match is_served || may_serve.len() >= majority {
            true => Err(may_serve),
            false => Ok(NobodyIsServed(())),
        }
    }
}
