//! `status` as the CLI derives it: its headline is true, and its advice leads to a healthy cluster.

use etcd_api::status::ServiceStatus;
use etcd_launch::{MemberId, PodIndex};
use etcd_planner::commands::judging::refused_advice;
use etcd_planner::health::tolerance;
use etcd_planner::{Decision, WaitingReason, plans, quorum};
use serde_json::{Value, json};

use super::shut_out::OBEDIENT;
use super::{TaskPhase, World, advice};

const READS_EVERY: u64 = 10;

/// The scheduler has observed a state after so many looks, in which all reports have reached it.
const OBSERVED_AFTER_LOOKS: u32 = 3;

#[derive(Default)]
pub(super) struct Reader {
    /// The subscription, and how often in a row its headline has promised too much.
    overstated: (u64, u32),
    /// After a command, the operator gives it time until this tick.
    waits_until: u64,
}

fn waiting(reason: Option<&WaitingReason>) -> Option<Value> {
    reason.map(|reason| json!({"code": reason.code(), "text": reason.to_string()}))
}

impl World {
    pub(crate) fn follows_status(&self) -> bool {
        self.faults.follows_status()
    }

    /// A stand-in for the scheduler's handler, with the fields that the headline and the next step use.
    fn service_status(&self, decision: &Decision) -> ServiceStatus {
        let model = &self.model;
        let role = |votes| if votes { "voter" } else { "learner" };
        let pods = model.record.seats.iter().map(|(pod, seat)| {
            json!({
                "name": pod.to_string(), "role": role(seat.membership.has_vote()),
                "host": seat.placement.as_ref().map(|place| &place.hostname),
                "healthy": quorum::is_healthy_voter_seen(model, pod),
                "probed_at_ms": model.seen(pod).probe.as_ref().map(|probe| probe.at),
                "waiting": waiting(decision.waiting.get(&pod)),
                "refused_commands": refused_advice(model, pod), "down_since_ms": seat.down_since,
                "leader": false, "alarms": [], "failures": {"in_a_row": seat.failures.in_a_row},
            })
        });
        let unmanaged = model.record.unmanaged.iter().map(|member| {
            json!({
                "member_id": member.member_id, "peer_urls": member.peer_urls,
                "role": role(member.is_voter), "connected": tolerance::is_connected(model, member),
            })
        });
        let plans = plans::plans(model, &decision.waiting).into_iter().map(|plan| {
            let mut reasons = plan.waiting.iter().chain(plan.phases.iter().flat_map(|phase| &phase.waiting));
            json!({
                "name": plan.name, "status": plan.status.as_str(), "waiting": waiting(reasons.next()),
                "complete_steps": 0, "total_steps": 0,
            })
        });
        let status = json!({
            "service": "etcd", "version": "", "at_ms": self.now, "mesos": {"state": "connected"},
            "cluster": {"state": if model.record.cluster.is_formed() { "formed" } else { "forming" },
                "since_ms": model.record.cluster.incarnation().map(|cluster| cluster.since)},
            "pods": Value::from_iter(pods), "unmanaged_members": Value::from_iter(unmanaged),
            "tolerated_failures": tolerance::tolerated_failures(model),
            "plans": Value::from_iter(plans), "waiting": waiting(decision.service_waiting.as_ref()),
            "warnings": etcd_planner::view::notes::notes(model),
        });
        serde_json::from_value(status).unwrap()
    }

    pub(super) fn check_tolerance(&mut self) -> Result<(), String> {
        if !self.follows_status() || !self.tick.is_multiple_of(READS_EVERY) {
            return Ok(());
        }
        let decision = self.decide();
        let headline = self.service_status(&decision).headline();
        let claimed = headline
            .split_once("tolerates ")
            .and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
        let cluster = self
            .formed
            .first()
            .and_then(|id| self.etcd.clusters.get(id));
        let is_wrong = claimed.zip(cluster).is_some_and(|(failures, cluster)| {
            !cluster.tolerates(failures, &self.etcd.blocks, self.tick)
        });
        let (epoch, looks) = self.reader.overstated;
        let hears_all = epoch == self.epoch
            && self
                .agents
                .iter()
                .all(|agent| agent.is_dead || agent.down_until <= self.tick);
        let looks = if is_wrong && hears_all { looks + 1 } else { 0 };
        self.reader.overstated = (self.epoch, looks);
        if looks >= OBSERVED_AFTER_LOOKS {
            return Err(format!("not true of etcd: {headline}"));
        }
        Ok(())
    }

    /// While faults happen, the operator looks only at times, so that they pile up.
    pub(super) fn follow_status(&mut self) {
        // In the tick after the executors' reports.
        if self.tick % READS_EVERY != 1
            || self.tick < self.reader.waits_until
            || self.faulty() && !self.chance.once_in(8)
        {
            return;
        }
        let decision = self.decide();
        let status = self.service_status(&decision);
        let advice = status
            .next_step()
            .map(|step| step.advice)
            .unwrap_or_default();
        self.note(|| format!("{}\n      next step: {advice}", status.headline()));
        let mut sentences = advice.split(". ").chain(
            status
                .warnings
                .iter()
                .filter_map(|warning| warning.rsplit(". ").next()),
        );
        if sentences.any(|sentence| self.follow(sentence)) {
            self.reader.waits_until = self.tick + 2 * READS_EVERY;
        }
    }

    /// Does what a sentence says if its condition holds. Returns false to read on. Logs fix nothing.
    fn follow(&mut self, sentence: &str) -> bool {
        let words = || sentence.split([' ', ',', '`']);
        let pod: Option<PodIndex> =
            words().find_map(|word| match word.strip_suffix("-leaving") {
                Some(pod) => pod.parse().map(PodIndex::leaving).ok(),
                None => word.parse().ok(),
            });
        let place =
            pod.and_then(|pod| self.model.record.seats.get(pod)?.placement.as_ref());
        let hosts = words().chain(place.map(|place| place.hostname.0.as_str()));
        let agents: Vec<usize> = hosts
            .filter_map(|host| self.agents.iter().position(|agent| agent.host == host))
            .collect();
        let says =
            |phrases: &[&str]| phrases.iter().any(|phrase| sentence.contains(phrase));

        if says(&["Allow connections"]) {
            let (from, to) = (self.url_part(agents[0]), self.url_part(agents[1]));
            return self
                .etcd
                .blocks
                .extract_if(.., |block| block.covers(&from, &to))
                .count()
                > 0;
        }
        if says(&["`etcdctl member remove"]) {
            let id: MemberId = words().rev().find_map(|word| word.parse().ok()).unwrap();
            return self
                .with_quorum(|cluster| {
                    cluster
                        .members
                        .remove(&id)
                        .map(drop)
                        .ok_or_else(String::new)
                })
                .is_ok();
        }
        if says(&["`update cancel`"]) {
            self.set_tls();
            return true;
        }
        if says(&["Add an agent", "Add agents"]) && self.agents.len() < 10 {
            self.add_an_agent();
            return true;
        }
        let applies =
            if says(&["Mount the disk", "Repair the volume", "Correct the failure"]) {
                // The alternative, a replacement, has to work too.
                let declines = says(&["Correct the failure"]) && self.chance.once_in(2);
                !declines
                    && (!self.agents[agents[0]].is_dead || says(&["decommission"]))
                    && {
                        self.repair_volumes(agents[0]);
                        !says(&["Mount the disk"])
                            || pod.is_some_and(|pod| self.has_wal(pod))
                    }
            } else if says(&["host is permanently lost", "If host "]) {
                agents
                    .first()
                    .is_some_and(|agent| self.agents[*agent].is_dead)
            } else if says(&["no progress"]) {
                let launch =
                    pod.and_then(|pod| self.model.record.seats.get(pod)?.running());
                launch
                    .and_then(|launch| self.tasks.get(&launch.task_id))
                    .is_some_and(|task| matches!(task.phase, TaskPhase::Up { .. }))
            } else if says(&["discard-kept-data"]) {
                self.stored.unsaved().all(|data| {
                    self.logs_left(data.cluster_id)
                        .all(|wal| wal.log <= self.backed_up(data.cluster_id))
                })
            } else {
                true
            };
        let commands = advice::commands(sentence, pod).unwrap_or_default();
        let accepted = commands
            .into_iter()
            .filter(|_| applies)
            .find_map(|command| command.judge(&self.model, OBEDIENT.into()).ok());
        let Some((event, _)) = accepted else {
            return false;
        };
        self.note(|| format!("the operator follows: {sentence}"));
        self.inbox.push(event);
        true
    }

    fn has_wal(&self, pod: PodIndex) -> bool {
        let id = self.model.record.reservation_of(pod);
        let held = self.agents.iter().find_map(|agent| agent.reserved.get(id?));
        held.is_some_and(|held| held.volumes.values().any(|disk| disk.wal.is_some()))
    }
}
