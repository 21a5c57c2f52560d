//! A status in few words, for `dcos-etcd status` and `make status`.

mod details;
mod first_line;

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use etcd_conditions::{Category, Code, Condition, Progress, Severity, Subject, Verdict};

pub use self::details::{format_duration, notice_text};
pub use self::first_line::FirstLine;
use self::first_line::has_no_fault;
use crate::status::{ClusterState, PlanSummary, PodStatus, Role, ServiceStatus, Waiting};

/// Characters of a cause in the first line.
const LONGEST_REASON: usize = 100;

/// Conditions of the service that say all: the count of healthy voters would mislead.
const SAYS_ALL: [Code; 6] = [
    Code::NotManaged,
    Code::OtherCluster,
    Code::CertificateUnusable,
    Code::CertificateExpired,
    Code::UsersAreOn,
    Code::ShutOut,
];

/// The old member of a pod that is being replaced has this suffix.
const LEAVING: &str = "-leaving";

/// How much may fail before clients notice it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Safety {
    /// At least one member.
    Safe,
    /// No member, or this is not known yet. Or an operator should look at something.
    AtRisk,
    /// Clients are not served, or cannot write.
    Down,
}

/// How the cluster is. [`ServiceStatus::headline`] has all parts in one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// How much may fail.
    pub safety: Safety,
    /// The same in words.
    pub health: String,
    /// What is under way.
    pub activity: Option<String>,
    /// What is waited for.
    pub why: Option<String>,
}

/// Counts of voters.
#[derive(Clone, Copy)]
pub(crate) struct Voters {
    /// All that etcd counts: a lost member too, until it is removed.
    all: usize,
    pub(crate) healthy: usize,
    /// Healthy for the scheduler, or for their own executors.
    pub(crate) serving: usize,
    /// Not probed since the scheduler's start.
    pub(crate) unchecked: usize,
    /// Neither seen to serve, nor seen not to.
    pub(crate) unknown: usize,
}

impl Voters {
    pub(crate) fn needed(self) -> usize {
        self.all / 2 + 1
    }
}

impl ServiceStatus {
    /// How the cluster is, and what is under way, in one line.
    pub fn headline(&self) -> String {
        let summary = self.summary();
        let activity = summary.activity.map(|it| format!(". {it}"));
        let why = summary.why.map(|it| format!(" ({it})"));
        summary.health + &activity.unwrap_or_default() + &why.unwrap_or_default()
    }

    /// Whether the scheduler has seen that a majority of the voters is healthy. A member that it cannot see does not count.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        let voters = self.voters();
        self.cluster.state == ClusterState::Formed && voters.healthy >= voters.needed()
    }

    /// How the cluster is, and what is under way.
    pub fn summary(&self) -> Summary {
        let conditions = &self.conditions;
        let verdict = Verdict::from_conditions(conditions);
        let voters = self.voters();
        let spare = voters.healthy.saturating_sub(voters.needed());
        let spare = spare.min(self.tolerated_failures);
        let safety = match verdict {
            Verdict::Down => Safety::Down,
            Verdict::Healthy if spare > 0 => Safety::Safe,
            _ => Safety::AtRisk,
        };
        let only = |health| Summary {
            safety,
            health,
            activity: None,
            why: None,
        };
        let of_service = |codes: &[Code]| {
            let mut found = conditions.iter();
            found.find(|condition| {
                condition.subject == Subject::Service && codes.contains(&condition.code)
            })
        };
        if let Some(uninstall) = of_service(&[Code::Uninstalling, Code::Uninstalled]) {
            return only(format!("{}: {uninstall}", self.service));
        }
        if let Some(stop) = self.describe_stop() {
            return only(stop);
        }
        if let Some(condition) = of_service(&SAYS_ALL) {
            return only(condition.statement());
        }
        // Members that the scheduler cannot check would be counted as unhealthy.
        if let Some(trouble) = of_service(&[Code::SchedulerHost])
            && verdict != Verdict::Down
            && voters.healthy < voters.needed()
        {
            return only(trouble.statement());
        }
        let is_formed = self.cluster.state == ClusterState::Formed;
        let Voters { healthy, all, .. } = voters;
        let (needed, count) = (
            voters.needed(),
            format!("{healthy} of {all} voters healthy"),
        );
        let health = if !is_formed {
            let is_restoring = self
                .plans
                .iter()
                .any(|plan| plan.name == "restore" && plan.has_work());
            if is_restoring {
                "The members restart for a restore"
            } else if of_service(&[Code::NoQuorum, Code::NotAdopted, Code::NotManaged])
                .is_some()
            {
                "No member is known to serve"
            } else {
                "No cluster yet"
            }
            .to_owned()
        } else if verdict == Verdict::Down
            && (healthy >= needed || has_no_fault(conditions))
        {
            format!("Clients cannot write; {count}")
        } else if healthy >= needed {
            format!("{count}; {}", self.tolerance(spare))
        } else if verdict == Verdict::Down {
            let killed = conditions
                .iter()
                .find(|condition| condition.code == Code::TooLittleMemory);
            let why = killed.map(Condition::labelled_cause);
            return Summary {
                why,
                ..only(format!("No quorum: {count}, {needed} needed"))
            };
        } else if healthy + voters.unchecked >= needed && self.waiting.is_none() {
            return only(
                "The scheduler has just started and is checking the members".to_owned(),
            );
        } else if voters.serving >= needed {
            return only(format!(
                "The members have a quorum, but the scheduler sees only {count}"
            ));
        } else if voters.serving + voters.unknown >= needed {
            format!(
                "The scheduler cannot check {} of {all} voters",
                voters.unknown
            )
        } else {
            count
        };
        let (activity, why) = self.under_way(conditions, is_formed);
        Summary {
            safety,
            health,
            activity,
            why,
        }
    }

    /// Since when and by whom the cluster is stopped. A state that is out of date may say so too, but has no such condition.
    pub fn describe_stop(&self) -> Option<String> {
        let stop = self.cluster.stopped.as_ref()?;
        let word = self
            .conditions
            .iter()
            .find_map(|condition| match condition.code {
                Code::ClusterStopped => Some("Stopped"),
                Code::ClusterStopping => Some("Stopping"),
                _ => None,
            })?;
        let since = UNIX_EPOCH + Duration::from_millis(stop.since_ms);
        Some(format!(
            "{word} since {} by {}",
            humantime::format_rfc3339_seconds(since),
            stop.by
        ))
    }

    /// How many members may fail, in words.
    fn tolerance(&self, spare: usize) -> String {
        let may_fail = match spare {
            0 => "cannot tolerate another failure".to_owned(),
            1 => "tolerates 1 failure".to_owned(),
            count => format!("tolerates {count} failures"),
        };
        let zone = self.too_large_a_zone(spare);
        may_fail
            + &zone
                .map(|zone| format!(", but not the loss of zone {zone}"))
                .unwrap_or_default()
    }

    /// The zone with the most members, if more are there than may fail.
    fn too_large_a_zone(&self, may_fail: usize) -> Option<&str> {
        let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
        for pod in self.pods.iter().filter(|pod| pod.healthy) {
            *zones.entry(pod.zone.as_deref()?).or_default() += 1;
        }
        let (zone, members) = zones.iter().max_by_key(|(_, members)| **members)?;
        // Whoever has only one zone knows that.
        (may_fail > 0 && *members > may_fail && zones.len() > 1).then_some(zone)
    }

    /// What is under way, and the most urgent fault or else what is waited for.
    fn under_way(
        &self,
        conditions: &[Condition],
        is_formed: bool,
    ) -> (Option<String>, Option<String>) {
        let pod_of = |condition: &Condition| {
            let name = condition.pod()?.to_string();
            self.pods.iter().find(|pod| pod.name == name)
        };
        let described = |condition: &Condition| {
            shortened(&condition.labelled_cause())
                + &pod_of(condition)
                    .map(|pod| self.down_for(pod))
                    .unwrap_or_default()
        };
        // The reason for which an unhealthy pod waits says more than that it is unhealthy.
        let fault = conditions
            .iter()
            .find(|condition| condition.is_fault() && condition.code != Code::Degraded);
        let slowest = self.slowest();
        let cause = |pod: &PodStatus, waiting: &Waiting| {
            let find = |code| {
                conditions.iter().find(|condition| {
                    condition.code == code && pod_of(condition) == Some(pod)
                })
            };
            // "does not answer" is shorter than the probe's error.
            let short = find(Code::Degraded).filter(|_| {
                waiting.condition_code() == Code::NotHealthy && pod.probe_error.is_some()
            });
            let found = short.or_else(|| find(waiting.condition_code()));
            shortened(found.map_or(&waiting.text, |condition| &condition.cause))
                + &self.down_for(pod)
        };
        if is_formed
            && let Some((pod, waiting)) = slowest
            && self.is_being_replaced(pod, waiting)
        {
            let pod_name = pod.name.trim_end_matches(LEAVING);
            let step = self.replacement_step(pod_name);
            let activity = format!(
                "{pod_name} is being replaced (step {step} of 4: {})",
                cause(pod, waiting)
            );
            let other = fault.filter(|fault| {
                fault.code != waiting.condition_code() || pod_of(fault) != Some(pod)
            });
            return match other {
                Some(fault) => (Some(format!("{activity}; {}", described(fault))), None),
                None => (Some(activity), None),
            };
        }
        let moving = self.moving_plan();
        let activity = moving.filter(|_| is_formed).map(|plan| {
            let (done, all, unit) = plan.progress();
            format!("Plan {}: {done} of {all} {unit} complete", plan.name)
        });
        let of_service = self
            .waiting
            .as_ref()
            .map(|waiting| shortened(&waiting.text));
        let of_pod = slowest
            .map(|(pod, waiting)| format!("{}: {}", pod.name, cause(pod, waiting)));
        let of_plan = moving.and_then(|plan| plan.waiting.as_ref());
        let of_plan = of_plan.map(|waiting| shortened(&waiting.text));
        (
            activity,
            fault.map(described).or(of_service).or(of_pod).or(of_plan),
        )
    }

    fn moving_plan(&self) -> Option<&PlanSummary> {
        let plans = self.plans.iter();
        // A growth moves both `deploy` and `update`, and the operator has started the update.
        plans
            .filter(|plan| plan.name != "recovery" && plan.is_moving())
            .min_by_key(|plan| plan.name == "deploy")
    }

    pub(crate) fn voters(&self) -> Voters {
        let voters = self
            .pods
            .iter()
            .filter(|pod| matches!(pod.role, Role::Voter | Role::Lost));
        let unmanaged = self
            .unmanaged_members
            .iter()
            .filter(|member| member.role == Role::Voter);
        let connected = unmanaged.clone().filter(|member| member.connected);
        Voters {
            healthy: voters.clone().filter(|pod| pod.healthy).count() + connected.count(),
            serving: voters
                .clone()
                .filter(|pod| pod.healthy || pod.serves == Some(true))
                .count(),
            unchecked: voters
                .clone()
                .filter(|pod| pod.role == Role::Voter && pod.probed_at_ms.is_none())
                .count(),
            unknown: voters
                .clone()
                .filter(|pod| {
                    pod.role == Role::Voter && !pod.healthy && pod.serves.is_none()
                })
                .count(),
            all: voters.count() + unmanaged.count(),
        }
    }

    /// The pod that the others wait for, if any pod waits.
    fn slowest(&self) -> Option<(&PodStatus, &Waiting)> {
        let pods = self.pods.iter();
        let waiting = pods.filter_map(|pod| Some((pod, pod.waiting.as_ref()?)));
        waiting.min_by_key(|(pod, waiting)| {
            let code = waiting.condition_code();
            let for_another = code.category() == Category::Waiting(Progress::Queued)
                || code == Code::OthersNotWell;
            (code != Code::TooLittleMemory, for_another, pod.healthy)
        })
    }

    fn down_for(&self, pod: &PodStatus) -> String {
        let Some(since) = pod.down_since_ms else {
            return String::new();
        };
        match self.at_ms.saturating_sub(since) {
            0..1000 => String::new(),
            milliseconds => format!(", down for {}", format_duration(milliseconds)),
        }
    }

    /// Derived, because the status does not say it: the pod was deployed, and has no vote.
    fn is_being_replaced(&self, pod: &PodStatus, waiting: &Waiting) -> bool {
        let any_plan = |is_so: fn(&PlanSummary) -> bool| self.plans.iter().any(is_so);
        let is_deployed = any_plan(|it| it.name == "deploy" && !it.has_work());
        let leaves = any_plan(|it| it.name == "decommission" && it.is_moving());
        pod.name.ends_with(LEAVING)
            || [Code::LookingElsewhere, Code::NoAgentLeft]
                .contains(&waiting.condition_code())
            || pod.role != Role::Voter && is_deployed && !leaves
    }

    /// While the old member is there: find a place, add the new member, copy the data,
    /// remove the old member. If the old member goes first, its removal is step 1.
    fn replacement_step(&self, pod_name: &str) -> usize {
        let find = |name: &str| self.pods.iter().find(|pod| pod.name == name);
        let removed_first = find(&format!("{pod_name}{LEAVING}")).is_none();
        let role = find(pod_name).map_or(Role::Absent, |pod| pod.role);
        match role {
            Role::Voter | Role::Lost if removed_first => 1,
            Role::Absent | Role::Lost => 1 + usize::from(removed_first),
            Role::Adding => 2 + usize::from(removed_first),
            Role::Learner => 3 + usize::from(removed_first),
            Role::Voter | Role::Founder => 4,
        }
    }

    /// The warnings, with one line for all known bugs of one etcd version. `details`
    /// says how to see them all.
    pub fn warnings_in_short(&self, details: &str) -> Vec<String> {
        let line = |notice: &Condition| match notice.severity {
            Severity::Serious => format!("[serious] {}", notice_text(notice, details)),
            _ => notice_text(notice, details),
        };
        self.notices().iter().map(line).collect()
    }

    /// The faults, and then what else the service, its pods and its plans wait for. Each with its advice.
    #[must_use]
    pub fn faults_and_waits(&self) -> (Vec<Condition>, Vec<Condition>) {
        let conditions = &self.conditions;
        let has_cause = |symptom: &Condition| {
            conditions.iter().any(|cause| {
                cause.is_fault()
                    && cause.code != symptom.code
                    && cause.subject == symptom.subject
            })
        };
        let shown =
            conditions
                .iter()
                .filter(|condition| match condition.code.category() {
                    Category::Waiting(_) => true,
                    Category::Health => {
                        condition.is_fault()
                            && !(condition.code == Code::Degraded && has_cause(condition))
                    }
                    Category::Notice | Category::Setup => false,
                });
        let (faults, mut waits): (Vec<Condition>, Vec<Condition>) =
            shown.cloned().partition(Condition::is_fault);
        waits.sort_by(|one, other| one.subject.cmp(&other.subject));
        (faults, waits)
    }
}

impl PlanSummary {
    /// How many steps or rounds are complete, of how many, and which of the two words applies.
    #[must_use]
    pub fn progress(&self) -> (usize, usize, &'static str) {
        match self.complete_rounds {
            Some(rounds) => (rounds, 3, "rounds"),
            None => (self.complete_steps, self.total_steps, "steps"),
        }
    }

    /// Whether the plan makes progress without an operator.
    fn is_moving(&self) -> bool {
        !matches!(self.status.as_str(), "COMPLETE" | "WAITING" | "ERROR")
    }

    /// Whether there is something to do. Some plans wait until they are started.
    pub fn has_work(&self) -> bool {
        let waiting = self.waiting.as_ref();
        let is_idle =
            waiting.is_some_and(|waiting| waiting.condition_code() == Code::NotStarted);
        let has_failed =
            self.status == "ERROR" && self.complete_steps == self.total_steps;
        self.status != "COMPLETE" && !is_idle && !has_failed
    }
}

/// The lists below the headline have the whole cause.
fn shortened(cause: &str) -> String {
    match cause.char_indices().nth(LONGEST_REASON) {
        Some((end, _)) => {
            format!("{} ...", &cause[..cause[..end].rfind(' ').unwrap_or(end)])
        }
        None => cause.to_owned(),
    }
}

/// A size in the unit of the options and of Mesos: MB of 2^20 bytes, rounded up.
#[must_use]
pub fn bytes(count: u64) -> String {
    format!("{} MB", count.div_ceil(1 << 20))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Three healthy voters, with these changes.
    pub(crate) fn status(change: impl FnOnce(&mut ServiceStatus)) -> ServiceStatus {
        let pod = |name: &str| {
            serde_json::json!({
                "name": name, "role": "voter", "healthy": true, "leader": false,
                "probed_at_ms": 99_000, "alarms": [], "failures": {"in_a_row": 0}
            })
        };
        let plan = |name: &str, status: &str, done: usize| {
            serde_json::json!({
                "name": name, "status": status, "complete_steps": done, "total_steps": 3
            })
        };
        let mut whole = serde_json::json!({
            "service": "etcd", "version": "0.1.0", "at_ms": 100_000,
            "mesos": {"state": "connected"}, "cluster": {"state": "formed"},
            "pods": [pod("etcd-0"), pod("etcd-1"), pod("etcd-2")],
            "plans": [
                plan("deploy", "COMPLETE", 3),
                plan("recovery", "COMPLETE", 0),
                plan("update", "COMPLETE", 3),
                plan("rolling-restart", "WAITING", 0),
            ],
            "warnings": [], "conditions": [], "verdict": "healthy", "tolerated_failures": 1
        });
        whole["plans"][3]["waiting"] =
            serde_json::json!({"code": "not_started", "text": ""});
        let mut status = serde_json::from_value(whole).unwrap();
        change(&mut status);
        status
    }

    fn wait(pod: &mut PodStatus, code: &str, text: &str) {
        let (code, text) = (code.to_owned(), text.to_owned());
        pod.waiting = Some(Waiting { code, text });
    }

    fn unhealthy(pod: &mut PodStatus, code: &str, text: &str) {
        pod.healthy = false;
        wait(pod, code, text);
    }

    /// Like [`status`], with a condition for each waiting reason and each member that is not healthy.
    fn with_conditions(change: impl FnOnce(&mut ServiceStatus)) -> ServiceStatus {
        let mut status = status(change);
        let waits = |subject, waiting: &Waiting| {
            Condition::new(waiting.condition_code(), subject, &waiting.text)
        };
        let conditions = &mut status.conditions;
        conditions.extend(
            status
                .waiting
                .iter()
                .map(|waiting| waits(Subject::Service, waiting)),
        );
        for pod in &status.pods {
            let subject = Subject::Pod(pod.name.clone().try_into().unwrap());
            conditions.extend(
                pod.waiting
                    .iter()
                    .map(|waiting| waits(subject.clone(), waiting)),
            );
            if !pod.healthy {
                conditions.push(Condition::new(
                    Code::MemberChanging,
                    subject,
                    "is not healthy",
                ));
            }
        }
        for plan in status.plans.iter().filter(|plan| plan.has_work()) {
            let subject = Subject::Plan(plan.name.clone());
            conditions.extend(
                plan.waiting
                    .iter()
                    .map(|waiting| waits(subject.clone(), waiting)),
            );
        }
        if status.cluster.state != ClusterState::Formed {
            conditions.push(Condition::of_service(Code::NoCluster, "no cluster yet"));
        }
        conditions.sort_by_key(|condition| condition.code);
        status
    }

    fn lose_quorum(status: &mut ServiceStatus) {
        status.pods[0].healthy = false;
        status.pods[1].healthy = false;
        status
            .conditions
            .push(Condition::of_service(Code::NoQuorum, "no quorum"));
    }

    #[test]
    fn headlines() {
        #[track_caller]
        fn check(change: impl FnOnce(&mut ServiceStatus), expected: &str) {
            assert_eq!(with_conditions(change).headline(), expected);
        }
        check(|_| {}, "3 of 3 voters healthy; tolerates 1 failure");
        check(
            |status| {
                unhealthy(&mut status.pods[1], "launching", "starting etcd");
                status.pods[1].down_since_ms = Some(88_000);
                status.plans[1].status = "STARTING".to_owned();
            },
            "2 of 3 voters healthy; cannot tolerate another failure \
             (etcd-1: starting etcd, down for 12 s)",
        );
        check(
            |status| {
                for pod in &mut status.pods {
                    (pod.healthy, pod.serves, pod.probed_at_ms) = (false, None, Some(0));
                }
            },
            "The scheduler cannot check 3 of 3 voters",
        );
        check(lose_quorum, "No quorum: 1 of 3 voters healthy, 2 needed");
        check(
            |status| {
                for pod in &mut status.pods {
                    (pod.healthy, pod.probed_at_ms) = (false, None);
                }
            },
            "The scheduler has just started and is checking the members",
        );
        // The first answer has come.
        check(
            |status| {
                for pod in &mut status.pods[1..] {
                    (pod.healthy, pod.probed_at_ms) = (false, None);
                }
            },
            "The scheduler has just started and is checking the members",
        );
        let in_zones = |status: &mut ServiceStatus, zones: [&str; 3]| {
            for (pod, zone) in status.pods.iter_mut().zip(zones) {
                pod.zone = Some(zone.to_owned());
            }
        };
        check(
            |status| in_zones(status, ["a", "b", "a"]),
            "3 of 3 voters healthy; tolerates 1 failure, but not the loss of zone a",
        );
        for all_may_fail in [["a", "b", "c"], ["a", "a", "a"]] {
            check(
                |status| in_zones(status, all_may_fail),
                "3 of 3 voters healthy; tolerates 1 failure",
            );
        }
        let service_waits = |status: &mut ServiceStatus, code: &str, text: &str| {
            let (code, text) = (code.to_owned(), text.to_owned());
            status.waiting = Some(Waiting { code, text });
        };
        check(
            |status| service_waits(status, "no_space", "the database is full"),
            "Clients cannot write; 3 of 3 voters healthy (the database is full)",
        );
        check(
            |status| {
                status.pods.iter_mut().for_each(|pod| pod.healthy = false);
                service_waits(status, "users_are_on", "etcd rejects the scheduler");
            },
            "etcd rejects the scheduler",
        );
        check(
            |status| {
                unhealthy(&mut status.pods[2], "no_offer", "waiting for an offer");
                status.pods[2].role = Role::Absent;
            },
            "2 of 2 voters healthy; cannot tolerate another failure. \
             etcd-2 is being replaced (step 2 of 4: waiting for an offer)",
        );
        check(
            |status| {
                let mut old = status.pods[2].clone();
                old.name.push_str(LEAVING);
                unhealthy(&mut old, "stopping", "etcd is stopping");
                status.pods.push(old);
            },
            "3 of 4 voters healthy; cannot tolerate another failure. \
             etcd-2 is being replaced (step 4 of 4: etcd is stopping)",
        );
        check(
            |status| {
                status.plans[2].status = "IN_PROGRESS".to_owned();
                status.plans[2].complete_steps = 1;
                wait(&mut status.pods[0], "one_at_a_time", "etcd-1 comes first");
                unhealthy(&mut status.pods[1], "stopping", "etcd is stopping");
            },
            "2 of 3 voters healthy; cannot tolerate another failure. \
             Plan update: 1 of 3 steps complete (etcd-1: etcd is stopping)",
        );
        check(
            |status| {
                status.plans[2].status = "PENDING".to_owned();
                let (code, text) =
                    ("preparing_restore".to_owned(), "checking".to_owned());
                status.plans[2].waiting = Some(Waiting { code, text });
            },
            "3 of 3 voters healthy; tolerates 1 failure. Plan update: 3 of 3 steps complete (checking)",
        );
        check(
            |status| {
                let (code, text) = ("not_connected".to_owned(), "no master".to_owned());
                status.waiting = Some(Waiting { code, text });
            },
            "3 of 3 voters healthy; tolerates 1 failure (no master)",
        );
        check(
            |status| {
                let (code, text) = ("uninstalled".to_owned(), "all is gone".to_owned());
                status.waiting = Some(Waiting { code, text });
                status.pods.clear();
            },
            "etcd: all is gone",
        );
        check(
            |status| {
                status.cluster.state = ClusterState::Unborn;
                status.pods.truncate(1);
                unhealthy(&mut status.pods[0], "no_offer", "waiting for an offer");
            },
            "No cluster yet (etcd-0: waiting for an offer)",
        );
    }

    #[test]
    fn planned_work_is_named() {
        let mut status =
            status(|status| status.plans[2].status = "IN_PROGRESS".to_owned());
        status.plans[2].complete_rounds = Some(2);
        assert!(status.headline().ends_with(": 2 of 3 rounds complete"));
        status.plans[2].name = "restore".to_owned();
        status.cluster.state = ClusterState::Forming;
        assert_eq!(status.headline(), "The members restart for a restore");
    }

    #[test]
    fn how_much_may_fail() {
        #[track_caller]
        fn check(change: impl FnOnce(&mut ServiceStatus), expected: Safety) {
            assert_eq!(with_conditions(change).summary().safety, expected);
        }
        check(|_| {}, Safety::Safe);
        let cut_off_from_two = |status: &mut ServiceStatus| {
            for pod in &mut status.pods[1..] {
                (pod.healthy, pod.serves) = (false, Some(true));
            }
        };
        check(cut_off_from_two, Safety::AtRisk);
        check(|status| status.pods[0].healthy = false, Safety::AtRisk);
        check(
            |status| {
                status
                    .conditions
                    .push(Condition::of_service(Code::NoSpace, "full"))
            },
            Safety::Down,
        );
        check(
            |status| {
                let pod: etcd_conditions::Pod = "etcd-0".to_owned().try_into().unwrap();
                status.conditions.push(
                    Condition::new(Code::SlowDisk, pod.0, "slow").with_remedies([
                        etcd_conditions::Remedy::manual("Stop other work"),
                    ]),
                );
            },
            Safety::AtRisk,
        );
        check(|it| it.cluster.state = ClusterState::Forming, Safety::Down);
        check(lose_quorum, Safety::Down);
    }

    #[test]
    fn a_fault_is_in_the_headline_and_rules_out_safe() {
        let status = status(|status| {
            let pod = etcd_conditions::Pod::try_from("etcd-1".to_owned()).unwrap();
            let cause = "agent b is unreachable; ".repeat(9);
            status.conditions =
                vec![Condition::new(Code::AgentUnreachable, pod.0, cause)];
        });
        let headline = status.headline();
        assert!(
            headline.contains("(etcd-1: agent b is unreachable")
                && headline.ends_with(" ...)"),
            "{headline}"
        );
        assert_eq!(status.summary().safety, Safety::AtRisk);
    }

    #[test]
    fn plans_with_work() {
        let status = status(|status| status.plans[2].status = "WAITING".to_owned());
        let with_work = status.plans.iter().filter(|plan| plan.has_work());
        let names: Vec<&str> = with_work.map(|plan| plan.name.as_str()).collect();
        assert_eq!(names, ["update"]);
    }
}
