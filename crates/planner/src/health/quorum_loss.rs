//! What operators see when the cluster has lost its quorum, or when the scheduler cannot tell.
//!
//! The scheduler keeps the remaining members running. As soon as enough others are back,
//! etcd continues by itself.

use std::time::Duration;

use etcd_conditions::{Action, Code, Condition, Pod, Precondition, Remedy, Verdict};
use etcd_launch::PodIndex;

use crate::health::serving::{self, Serving, Witness};
use crate::health::{certificates, links, member_status, quorum};
use crate::model::Model;
use crate::model::member_status::{MemberStatus, Symptom};
use crate::model::observed::TaskState;
use crate::model::record::{Record, Restore, Seat, VolumeFault};
use crate::model::time::Timestamp;
use crate::turn::draft::Draft;
use crate::words::WaitingReason;

/// Members with the largest databases start and elect a leader within this time.
const DEADLOCKED_AFTER: Duration = Duration::from_secs(300);

/// After a task has ended, its agent's first offers may still lack the volume.
const VOLUME_IS_OFFERED_WITHIN: Duration = Duration::from_secs(10);

/// Volumes are compared, and their members start, within this time after an adoption.
const ADOPTED_WITHIN: Duration = Duration::from_secs(60);

/// Advises what to do if too few voters can come back.
type Recovery = fn(&Model) -> Vec<Remedy>;

/// Why the scheduler sees no member serve.
pub(crate) enum Outage {
    /// Too few voters are left, or they do not meet.
    NoQuorum {
        cause: String,
        remedies: Vec<Remedy>,
    },
    /// They may serve, but give the scheduler no answer.
    ShutOut {
        is_served: bool,
        members: String,
        /// What the members and executors that can be heard say, if they see an outage.
        seen_failing: Option<String>,
    },
    /// The same with a known cause.
    Rejected(Condition),
}

impl Outage {
    pub(crate) fn condition(self) -> Condition {
        let (code, (cause, remedies)) = match self {
            Outage::Rejected(condition) => return condition,
            Outage::NoQuorum { cause, remedies } => {
                (Code::NoQuorum, (format!("no quorum: {cause}"), remedies))
            }
            Outage::ShutOut {
                seen_failing: Some(ref failing),
                ref members,
                ..
            } => {
                let cause =
                    format!("{failing}, and the scheduler gets no answer from {members}");
                let (_, remedies) = self.reason().cause_and_remedies();
                let mut condition =
                    Condition::of_service(Code::ShutOut, cause).with(remedies);
                // The silent ones could have a quorum behind a firewall, but all that can be seen is an outage.
                condition.impact = Verdict::Down;
                return condition;
            }
            Outage::ShutOut { .. } => (Code::ShutOut, self.reason().cause_and_remedies()),
        };
        Condition::of_service(code, cause).with(remedies)
    }

    pub(crate) fn reason(self) -> WaitingReason {
        match self {
            Outage::NoQuorum { cause, remedies } => WaitingReason::NoQuorum {
                what: etcd_conditions::explanation(&cause, &remedies),
            },
            Outage::ShutOut {
                is_served, members, ..
            } => WaitingReason::ShutOut { is_served, members },
            Outage::Rejected(condition) if condition.code == Code::CertificateExpired => {
                waits!(ShutOut, "{condition}")
            }
            Outage::Rejected(condition) => condition.into(),
        }
    }
}

/// A model with the record that a turn has made of it so far.
pub(crate) struct Observation<'a> {
    model: &'a Model,
    record: &'a Record,
    now: Timestamp,
}

impl<'a> Observation<'a> {
    pub(crate) fn of_model(model: &'a Model) -> Self {
        Observation {
            model,
            record: &model.record,
            now: model.clock,
        }
    }

    pub(crate) fn of_draft(draft: &'a Draft<'_>) -> Self {
        Observation {
            model: draft.model,
            record: &draft.record,
            now: draft.now(),
        }
    }

    /// As [`Self::outage`], unless the members only start or restart as planned.
    pub(crate) fn unplanned_outage(&self, recovery: Recovery) -> Option<Outage> {
        let outage = self.outage(recovery)?;
        let is_planned = |(pod, seat): (PodIndex, &Seat)| {
            seat.wish.paused.is_none() && !member_status::of(self.model, pod).is_fault()
        };
        let mut voters = self
            .record
            .seats
            .iter()
            .filter(|(_, seat)| seat.membership.has_vote());
        let has_cause = matches!(outage, Outage::Rejected(_))
            || is_deadlocked(self.model)
            || self.record.unmanaged_voters().next().is_some()
            || self.record.seats.values().any(Seat::has_moved)
            || links::failed(self.model).next().is_some();
        (has_cause || !voters.all(is_planned)).then_some(outage)
    }

    /// No host has to be brought back if no member has data there.
    pub(crate) fn total_loss(&self, recovery: Recovery) -> Option<Outage> {
        let record = self.record;
        let has_lost_all = record.seats.values().any(|seat| seat.membership.is_lost())
            && !record.seats.values().any(Seat::votes);
        let is_restored = record.restore.as_ref().is_some_and(Restore::is_under_way);
        (has_lost_all && !is_restored && record.cluster.is_formed()).then(|| {
            self.no_quorum(
                "the data of all members is lost".to_owned(),
                recovery(self.model),
            )
        })
    }

    /// Why the service cannot continue, if too few voters are left or the scheduler is shut out. Only
    /// members that are known to be down count as such, since a scheduler that has just started knows
    /// nothing about any member.
    pub(crate) fn outage(&self, recovery: Recovery) -> Option<Outage> {
        let (model, record) = (self.model, self.record);
        let is_seen_by =
            |witness| move |pod| serving::of_member(model, pod) == Serving::Seen(witness);
        if !record.cluster.is_formed()
            || record.seats.names().any(is_seen_by(Witness::Scheduler))
        {
            return None;
        }
        if let Some(expired) = certificates::outage(model) {
            return Some(Outage::Rejected(expired));
        }
        let voters = quorum::voters(record);
        let (mut down, mut left, mut silent) = (Vec::new(), Vec::new(), Vec::new());
        for pod in voters.iter().copied() {
            match self.standing(pod) {
                Standing::RefusesUs => {
                    return Some(Outage::Rejected(authentication_rejects()));
                }
                Standing::Down(why) => down.push((pod, why)),
                Standing::Up => left.push(pod),
                Standing::Serves(why) | Standing::Silent(why) => silent.push((pod, why)),
            }
        }
        let count = quorum::voter_count(record);
        let needed = quorum::majority(count);
        let is_served = voters.iter().copied().any(is_seen_by(Witness::Executor));
        if is_served || left.len() < needed && left.len() + silent.len() >= needed {
            // Without a silent member, the scheduler has only not asked yet.
            return (!silent.is_empty()).then(|| Outage::ShutOut {
                is_served,
                members: grouped(&silent),
                seen_failing: self.seen_failing(&voters).filter(|_| !is_served),
            });
        }
        if self.do_not_meet(&voters) {
            let cause = "the hosts have other addresses than before, so the members do not find each other";
            return Some(self.no_quorum(cause.to_owned(), recovery(model)));
        }
        let with_data: Vec<PodIndex> = voters
            .iter()
            .copied()
            .filter(|pod| record.may_have_data(*pod))
            .collect();
        if with_data.len() >= needed
            && let Some(link) = links::conditions(model).into_iter().next()
        {
            return Some(self.no_quorum(link.cause, link.remedies));
        }
        let is_deadlocked = is_deadlocked(model);
        if left.len() >= needed && !is_deadlocked {
            return self.without_leader(&left, needed);
        }
        down.extend(silent);
        let mut remedies: Vec<Remedy> = record
            .seats
            .names()
            .flat_map(|pod| self.repairs(pod))
            .collect();
        if with_data.len() >= needed && !is_deadlocked || self.is_being_restored() {
            remedies.push(Remedy::manual(format!(
                "Bring back {} of: {}. The cluster then continues by itself",
                needed.saturating_sub(left.len()),
                self.listed(down.iter(), true)
            )));
            remedies.extend(
                with_data
                    .iter()
                    .filter_map(|pod| if_host_is_lost(model, *pod)),
            );
            remedies.extend(
                down.iter()
                    .find_map(|(pod, _)| self.if_port_is_blocked(*pod)),
            );
            // With fewer, the silent ones only wait for a quorum.
            let running = with_data
                .iter()
                .copied()
                .filter(|pod| self.runs_within_reach(*pod));
            remedies.extend(
                links::restart_remedy(model, running.clone())
                    .filter(|_| running.count() >= needed),
            );
        } else if remedies.is_empty() {
            let gone = down.iter().filter(|(pod, _)| !with_data.contains(pod));
            remedies.push(Remedy::manual(if with_data.len() >= needed {
                "All members with data have run for minutes without electing a leader"
                    .to_owned()
            } else {
                format!("Too many are permanently gone: {}", self.listed(gone, true))
            }));
            remedies.extend(recovery(model));
        } else {
            remedies.extend(as_last_resort(recovery(model)));
        }
        let cause = format!(
            "{} of {count} voters are up, and {needed} are needed",
            left.len()
        );
        Some(self.no_quorum(cause, remedies))
    }

    /// An etcd that runs unhindered and answers nobody may only be cut off from its clients.
    fn if_port_is_blocked(&self, pod: PodIndex) -> Option<Remedy> {
        let (_, report) = links::report(self.model, pod)?;
        let is_silent = matches!(
            member_status::of(self.model, pod),
            MemberStatus::Failing {
                symptom: Symptom::NoAnswer,
                ..
            }
        );
        let port = self.record.seats[pod].placement.as_ref()?.needs.client_port;
        (is_silent && report.diagnostics.process.is_none()).then(|| {
            let text =
                format!("If their etcd runs, check that no firewall blocks port {port}");
            Remedy::new(text, [Action::CheckNetwork])
        })
    }

    /// What the first voter that is heard of, or its executor, says against a quorum.
    fn seen_failing(&self, voters: &[PodIndex]) -> Option<String> {
        let model = self.model;
        let answering = voters.iter().find_map(|pod| {
            let answer = quorum::fresh_answer(model, *pod)?;
            Some((pod, member_status::symptom_of_answer(model, *pod, answer)?))
        });
        let witnessed = || {
            let pod = voters
                .iter()
                .find(|pod| serving::fails_for_its_executor(model, **pod))?;
            Some(format!("{pod} does not serve its own executor"))
        };
        answering
            .map(|(pod, symptom)| format!("{pod} {symptom}"))
            .or_else(witnessed)
    }

    /// Enough voters answer. It is an outage once they have had no quorum for longer than an election takes.
    fn without_leader(&self, answering: &[PodIndex], needed: usize) -> Option<Outage> {
        let failing: Vec<(PodIndex, Symptom)> = answering
            .iter()
            .filter_map(|pod| match member_status::of(self.model, *pod) {
                MemberStatus::Failing { symptom, .. } => Some((*pod, symptom)),
                _ => None,
            })
            .collect();
        let (pod, symptom) = *failing
            .first()
            .filter(|_| answering.len() - failing.len() < needed)?;
        let port = self.record.seats[pod].placement.as_ref()?.needs.peer_port;
        let logs = Action::ShowLogs {
            pod: Pod(pod),
            executor: false,
        };
        let check = format!(
            "Check port {port} between the members' hosts, and their disks. Then read {logs}"
        );
        let mut remedies = vec![Remedy::new(check, [Action::CheckNetwork, logs])];
        remedies.extend(self.record.seats.names().flat_map(|pod| self.repairs(pod)));
        let running = self
            .record
            .seats
            .names()
            .filter(|pod| self.runs_within_reach(*pod));
        remedies.extend(links::restart_remedy(self.model, running));
        let cause = format!(
            "{} voters answer, but {pod} {symptom}, and none serves",
            answering.len()
        );
        Some(self.no_quorum(cause, remedies))
    }

    fn no_quorum(&self, cause: String, mut remedies: Vec<Remedy>) -> Outage {
        // The record may have been lost before the cluster had formed.
        if self.record.is_cluster_unknown()
            && self
                .record
                .adopted
                .is_none_or(|at| self.now.since(at) >= ADOPTED_WITHIN)
        {
            let uninstall = Action::Uninstall {
                skip_lost_agents: false,
            };
            let text = format!(
                "If the service never had data, {uninstall} it and start it again"
            );
            remedies
                .push(Remedy::new(text, [uninstall]).only_if(Precondition::NeverHadData));
        }
        Outage::NoQuorum { cause, remedies }
    }

    fn listed<'b>(
        &self,
        pods: impl Iterator<Item = &'b (PodIndex, String)>,
        with_unmanaged: bool,
    ) -> String {
        let unmanaged = self.record.unmanaged_voters().filter(|_| with_unmanaged);
        let entries: Vec<String> = pods
            .map(|(pod, why)| format!("{pod} ({why})"))
            .chain(unmanaged.map(|member| format!("{member} (added manually)")))
            .collect();
        entries.join(", ")
    }

    /// A restore that has not replaced this cluster yet is the remedy already.
    fn is_being_restored(&self) -> bool {
        let cluster = self.record.cluster.incarnation();
        self.record.restore.as_ref().is_some_and(|restore| {
            restore.is_under_way()
                && cluster.is_some_and(|cluster| cluster.since < restore.since)
        })
    }

    /// How the data on a pod's volume may become usable again.
    pub(crate) fn repairs(&self, pod: PodIndex) -> Vec<Remedy> {
        let may_vote = |seat: &&Seat| {
            let has_started = seat
                .membership
                .enrolled()
                .is_some_and(|member| member.started);
            !seat.notes().host_gone && (seat.votes() || has_started)
        };
        let seat = self.record.seats.get(pod).filter(may_vote);
        let Some(placement) = seat.and_then(|seat| seat.placement.as_ref()) else {
            return Vec::new();
        };
        let host = &placement.hostname;
        let repair = |task: &str| {
            // The refusal of a restart would hide the remedies that follow.
            let state = self.model.task(pod).map(|seen| seen.state);
            if state.is_some_and(|state| state.is_out_of_reach()) {
                return Remedy::manual(format!(
                    "{task} on agent {host}, and bring the agent back"
                ));
            }
            let restart = Action::RestartPod { pod: Pod(pod) };
            let text = format!("{task} on agent {host}, then run {restart}");
            Remedy::new(
                text,
                [
                    Action::RepairHost {
                        host: host.0.clone(),
                    },
                    restart,
                ],
            )
        };
        let offered = self
            .model
            .observed
            .volumes_seen
            .get(&placement.reservation_id);
        match self.record.volume_fault(pod) {
            None | Some(VolumeFault::Damaged) => Vec::new(),
            Some(VolumeFault::Unwritable | VolumeFault::Unusable) => {
                vec![repair("Repair the volume")]
            }
            Some(VolumeFault::Missing) if self.is_being_restored() => {
                vec![Remedy::manual(format!("The restore gives {pod} new data"))]
            }
            Some(VolumeFault::Missing)
                if offered.is_some_and(|volume| {
                    !volume.present
                        && volume.newest.since(volume.since) >= VOLUME_IS_OFFERED_WITHIN
                }) =>
            {
                // Mesos writes the slashes of a role as spaces.
                let role = placement
                    .role
                    .as_deref()
                    .unwrap_or("ROLE")
                    .replace('/', " ");
                vec![
                    Remedy::manual(format!(
                        "Agent {host} no longer knows the reservation of {pod}. The data may still be in \
                         WORK_DIR/volumes/roles/{role}/{} there. Start etcd with `--force-new-cluster` on a copy \
                         of each member's, and restore the snapshot with the highest revision. Keep the \
                         originals, since that drops the last writes that a member did not know as committed",
                        placement.volume_id
                    )),
                    repair("If only a disk is missing, mount it"),
                ]
            }
            Some(VolumeFault::Missing) => {
                vec![repair("Mount the disk with the missing data")]
            }
        }
    }

    fn runs_within_reach(&self, pod: PodIndex) -> bool {
        let is_lost = self
            .model
            .task(pod)
            .is_some_and(|task| task.state.is_out_of_reach());
        !is_lost && self.record.seats[pod].runs()
    }

    /// Whether enough members run for a quorum, and do not find each other.
    fn do_not_meet(&self, voters: &[PodIndex]) -> bool {
        let runs = |voter: &&PodIndex| {
            self.model.task(**voter).is_some() && self.runs_within_reach(**voter)
        };
        let running: Vec<&PodIndex> = voters.iter().filter(runs).collect();
        if let ([only], [_]) = (voters, running.as_slice()) {
            // Its learner may have become a voter unseen.
            let mut seats = self.record.seats.values();
            return self.record.seats[*only].has_moved()
                && seats.any(|seat| seat.membership.is_learner() && seat.has_moved())
                && member_status::of(self.model, *only)
                    .has_failed_for(member_status::DOWN_AFTER, self.now)
                && quorum::fresh_answer(self.model, *only).is_none();
        }
        running.len() >= quorum::majority(voters.len())
            && are_scattered(self.record, &running)
    }

    fn standing(&self, index: PodIndex) -> Standing {
        let model = self.model;
        let status = member_status::of(model, index);
        let is_lost = model
            .task(index)
            .is_some_and(|task| task.state.is_out_of_reach());
        if let Some(fault) = self.record.volume_fault(index) {
            return Standing::Down(fault.as_str().to_owned());
        }
        if let Some(why) = self.record.seats.get(index).and_then(serving::why_stopped) {
            return Standing::Down(why.to_owned());
        }
        if quorum::fresh_answer(model, index).is_some() {
            return Standing::Up;
        }
        match serving::of_member(model, index) {
            Serving::Seen(Witness::Refused) => Standing::RefusesUs,
            Serving::NotKnown(why) if is_lost => Standing::Down(why),
            Serving::NotKnown(_)
                if is_tried_again(model, index)
                    || matches!(status, MemberStatus::Failing { .. }) =>
            {
                Standing::Down("starts again after a failure".to_owned())
            }
            Serving::Absent(why) if is_tried_again(model, index) => Standing::Down(why),
            Serving::Absent(why)
                if matches!(status, MemberStatus::OutOfService { .. }) =>
            {
                Standing::Down(why)
            }
            _ if !status.is_fault() => Standing::Up,
            Serving::Seen(_) => Standing::Serves(why_silent(model, index)),
            Serving::Absent(why) => Standing::Down(why),
            Serving::NotKnown(why) => Standing::Silent(why),
        }
    }
}

/// The members with their errors, and an error that they all have only once.
fn grouped(silent: &[(PodIndex, String)]) -> String {
    let groups = silent
        .chunk_by(|(_, one), (_, other)| one == other)
        .map(|group| {
            let pods: Vec<String> =
                group.iter().map(|(pod, _)| pod.to_string()).collect();
            format!("{} ({})", pods.join(", "), group[0].1)
        });
    groups.collect::<Vec<_>>().join(", ")
}

fn authentication_rejects() -> Condition {
    let cause = "clients are served, but etcd authentication is enabled and rejects the scheduler. It \
                 repairs, changes and saves nothing";
    Condition::of_service(Code::UsersAreOn, cause).with([
        Remedy::command("Run", Action::DisableAuthentication),
        Remedy::manual(
            "If clients need authentication, set etcd.auth_enabled after that",
        ),
    ])
}

/// A recovery gives up the data that a repair could bring back.
fn as_last_resort(mut remedies: Vec<Remedy>) -> Vec<Remedy> {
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

/// Whether Mesos does not reach the pod's task, or does not list its agent.
pub(crate) fn is_host_away(model: &Model, pod: PodIndex) -> bool {
    let placement = model
        .record
        .seats
        .get(pod)
        .and_then(|seat| seat.placement.as_ref());
    let listed = model.observed.agents.as_ref().zip(placement);
    listed.is_some_and(|(agents, placement)| !agents.contains_key(&placement.agent_id))
        || model
            .task(pod)
            .is_some_and(|task| task.state.is_out_of_reach())
}

/// Applies if Mesos does not reach the agent of a pod.
pub(crate) fn if_host_is_lost(model: &Model, pod: PodIndex) -> Option<Remedy> {
    let placement = model.record.seats.get(pod)?.placement.as_ref()?;
    let answers = quorum::fresh_answer(model, pod).is_some();
    let host = &placement.hostname.0;
    (is_host_away(model, pod) && !answers && !placement.notes.host_gone).then(|| {
        let gone = Action::AgentGone { host: host.clone() };
        Remedy::command(format!("If host {host} is permanently lost, run"), gone)
            .only_if(Precondition::HostLost { host: host.clone() })
    })
}

/// Whether all voters with data run and reach each other, and still elect no leader. Then etcd has other
/// voters than the scheduler knows: the last change of the members came just before the quorum was lost.
pub(crate) fn is_deadlocked(model: &Model) -> bool {
    let is_long_ago = |since: Timestamp| model.clock.since(since) >= DEADLOCKED_AFTER;
    let cluster = model.record.cluster.incarnation();
    let since = model.observed.without_quorum_since;
    let Some(since) = since.filter(|since| {
        is_long_ago(*since) && cluster.is_none_or(|cluster| is_long_ago(cluster.since))
    }) else {
        return false;
    };
    let takes_part = |pod: PodIndex| {
        let is_reachable = model
            .task(pod)
            .is_some_and(|task| !task.state.is_out_of_reach());
        // A member that has come back needs time. Restarts that an operator tries must not put off the advice.
        let launch = model.record.seats[pod].running().filter(|launch| {
            !launch.paused && (launch.follows_stop || is_long_ago(launch.issued))
        });
        // One that has been silent since before may hang.
        is_reachable
            && launch.is_some_and(|launch| {
                launch.issued > since || quorum::fresh_answer(model, pod).is_some()
            })
    };
    let mut with_data = quorum::voters(&model.record)
        .into_iter()
        .filter(|pod| model.record.may_have_data(*pod));
    with_data.all(takes_part)
        && links::failed(model).next().is_none()
        && serving::NobodyIsServed::seen(model, &[]).is_ok()
}

/// Whether so many of these voters have moved that they may elect no leader. Two members talk only if one
/// of them is where it was, and those may have the oldest logs.
pub(crate) fn are_scattered(record: &Record, running: &[&PodIndex]) -> bool {
    let found = running.iter().filter(|it| !record.seats[***it].has_moved());
    found.count() + 1 < quorum::majority(quorum::voters(record).len())
}

/// A voter, as far as the quorum needs it.
enum Standing {
    /// It answers, or has been silent for a moment only.
    Up,
    /// It serves clients, and asks the scheduler for a user.
    RefusesUs,
    /// Its executor sees that it serves clients. Why the scheduler gets no answer.
    Serves(String),
    /// Mesos reaches its agent, and nobody has seen whether it serves.
    Silent(String),
    /// Why it is down.
    Down(String),
}

/// Whether a member has failed, and its etcd has not answered since its next launch. The advice
/// for operators must not vanish at each attempt.
fn is_tried_again(model: &Model, index: PodIndex) -> bool {
    let Some(seat) = model.record.seats.get(index) else {
        return false;
    };
    let starts = match model.task(index) {
        Some(task) => matches!(task.state, TaskState::Staging | TaskState::Starting),
        None => seat.running().is_some_and(|launch| !launch.seen),
    };
    seat.failures.in_a_row > 0 && starts
}

fn why_silent(model: &Model, index: PodIndex) -> String {
    let probe = model.seen(index).probe.as_ref();
    let silent = probe.and_then(|probe| probe.answer.as_ref().err());
    silent
        .map_or("no recent probe", |silent| &silent.why)
        .to_owned()
}
