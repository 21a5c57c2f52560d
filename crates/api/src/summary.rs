//! A status in few words, for `dcos-etcd status` and `make status`.

use std::collections::BTreeMap;

use crate::status::{ClusterState, PlanSummary, PodStatus, Role, ServiceStatus, Waiting};

/// Characters of a cause in the first line.
const LONGEST_REASON: usize = 100;

/// Codes of pods that wait for another pod. The other one's reason says more.
const WAITS_FOR_ANOTHER: [&str; 5] = [
    "earlier_step",
    "one_at_a_time",
    "other_founders",
    "others_not_well",
    "update_stopped",
];

/// Reason codes of a healthy member that will be replaced.
const LOOKS_FOR_AGENT: [&str; 2] = ["looking_elsewhere", "no_agent_left"];

/// Reason codes of a service that the scheduler does not reach. Clients may do.
const SHUT_OUT: [&str; 2] = ["users_are_on", "shut_out"];

/// The reason of a pod that comes before all others: no member stays up until it is mended.
pub(crate) const TOO_LITTLE_MEMORY: &str = "too_little_memory";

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

impl ServiceStatus {
    /// How the cluster is, and what is under way, in one line.
    pub fn headline(&self) -> String {
        let summary = self.summary();
        let activity = summary.activity.map(|it| format!(". {it}"));
        let why = summary.why.map(|it| format!(" ({it})"));
        summary.health + &activity.unwrap_or_default() + &why.unwrap_or_default()
    }

    /// How the cluster is, and what is under way.
    pub fn summary(&self) -> Summary {
        let only = |safety, health| Summary {
            safety,
            health,
            activity: None,
            why: None,
        };
        if let Some(waiting) = &self.waiting
            && waiting.code.starts_with("uninstall")
        {
            let health = format!("{}: {}", self.service, waiting.text);
            return only(Safety::Down, health);
        }
        if let Some(waiting) = &self.waiting
            && SHUT_OUT.contains(&waiting.code.as_str())
        {
            let (cause, _) = waiting.text.split_once(". ").unwrap_or((&waiting.text, ""));
            return only(Safety::AtRisk, capitalized(cause));
        }
        let (healthy, voters) = self.voters();
        let needed = voters / 2 + 1;
        let is_formed = self.cluster.state == ClusterState::Formed;
        let is_asked =
            |pod: &&PodStatus| pod.role == Role::Voter && pod.probed_at_ms.is_none();
        let not_asked = self.pods.iter().filter(is_asked).count();
        let may_have_quorum = healthy < needed && healthy + not_asked >= needed;
        if is_formed && may_have_quorum && self.waiting.is_none() {
            let health = "The scheduler has just started and is checking the members";
            return only(Safety::AtRisk, health.to_owned());
        }
        let serving = self.pods.iter().filter(|pod| pod.serves == Some(true));
        if (1..needed).contains(&healthy)
            && serving.count() >= needed
            && !self.refuses_writes()
        {
            let health = format!(
                "Clients are served, but the scheduler sees only {healthy} of {voters} voters healthy"
            );
            return only(Safety::AtRisk, health);
        }
        if is_formed && healthy < needed {
            let health = format!(
                "No quorum: {healthy} of {voters} voters healthy, {needed} needed"
            );
            let killed = self
                .slowest()
                .filter(|(_, it)| it.code == TOO_LITTLE_MEMORY);
            let why = killed.map(|(pod, it)| format!("{}: {}", pod.name, it.text));
            return Summary {
                why,
                ..only(Safety::Down, health)
            };
        }
        let (safety, health) = match is_formed {
            true if self.refuses_writes() => {
                let health =
                    format!("Clients cannot write; {healthy} of {voters} voters healthy");
                (Safety::Down, health)
            }
            true => self.spare(healthy, voters),
            false
                if self
                    .plans
                    .iter()
                    .any(|plan| plan.name == "restore" && plan.has_work()) =>
            {
                (Safety::Down, "The members restart for a restore".to_owned())
            }
            false => (Safety::Down, "No cluster yet".to_owned()),
        };
        let (activity, why) = self.under_way(is_formed);
        Summary {
            safety,
            health,
            activity,
            why,
        }
    }

    /// The alarms count also while the service waits for something else.
    fn refuses_writes(&self) -> bool {
        let mut alarms = self.pods.iter().flat_map(|pod| &pod.alarms);
        alarms.any(|it| it.starts_with("NOSPACE") || it.starts_with("CORRUPT"))
            || self
                .waiting
                .as_ref()
                .is_some_and(|it| it.code == "no_space")
    }

    /// How many members may fail, while there is a quorum.
    fn spare(&self, healthy: usize, voters: usize) -> (Safety, String) {
        let count = healthy - (voters / 2 + 1);
        let count = count.min(self.tolerated_failures.unwrap_or(count));
        let is_troubled =
            |pod: &PodStatus| !pod.alarms.is_empty() || pod.slow_write_ms.is_some();
        let has_trouble = self.waiting.is_some() || self.pods.iter().any(is_troubled);
        let safety = match count == 0 || has_trouble {
            true => Safety::AtRisk,
            false => Safety::Safe,
        };
        let may_fail = match count {
            0 => "cannot tolerate another failure".to_owned(),
            1 => "tolerates 1 failure".to_owned(),
            count => format!("tolerates {count} failures"),
        };
        let zone = self.too_large_a_zone(count);
        let zone = zone.map(|zone| format!(", but not the loss of zone {zone}"));
        let health = format!(
            "{healthy} of {voters} voters healthy; {may_fail}{}",
            zone.unwrap_or_default()
        );
        (safety, health)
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

    /// What is under way, and what is waited for.
    fn under_way(&self, is_formed: bool) -> (Option<String>, Option<String>) {
        let slowest = self.slowest();
        if is_formed
            && let Some((pod, waiting)) = slowest
            && self.is_being_replaced(pod, waiting)
        {
            let pod_name = pod.name.trim_end_matches(LEAVING);
            let down = self.down_for(pod);
            let why = shortened(&waiting.text);
            let step = self.replacement_step(pod_name);
            let activity =
                format!("{pod_name} is being replaced (step {step} of 4: {why}{down})");
            return (Some(activity), None);
        }
        let mut plans = self.plans.iter();
        let moving = plans.find(|plan| plan.name != "recovery" && plan.is_moving());
        let activity = moving.filter(|_| is_formed).map(|plan| {
            let (done, all, unit) = plan.progress();
            format!("Plan {}: {done} of {all} {unit} complete", plan.name)
        });
        let of_service = self.waiting.as_ref().map(|it| shortened(&it.text));
        let of_pod = slowest.map(|(pod, waiting)| {
            let why = shortened(&waiting.text);
            format!("{}: {why}{}", pod.name, self.down_for(pod))
        });
        let of_plan = moving.and_then(|plan| plan.waiting.as_ref());
        let of_plan = of_plan.map(|it| shortened(&it.text));
        (activity, of_service.or(of_pod).or(of_plan))
    }

    /// Healthy voters, and all that etcd counts: a lost member too, until it is removed.
    fn voters(&self) -> (usize, usize) {
        let has_vote = |pod: &&PodStatus| matches!(pod.role, Role::Voter | Role::Lost);
        let voters = self.pods.iter().filter(has_vote);
        let healthy = voters.clone().filter(|pod| pod.healthy);
        let unmanaged = self
            .unmanaged_members
            .iter()
            .filter(|member| member.role == Role::Voter);
        let connected = unmanaged.clone().filter(|member| member.connected);
        (
            healthy.count() + connected.count(),
            voters.count() + unmanaged.count(),
        )
    }

    /// The pod that the others wait for, if any pod waits.
    fn slowest(&self) -> Option<(&PodStatus, &Waiting)> {
        let pods = self.pods.iter();
        let waiting = pods.filter_map(|pod| Some((pod, pod.waiting.as_ref()?)));
        waiting.min_by_key(|(pod, waiting)| {
            let for_another = WAITS_FOR_ANOTHER.contains(&waiting.code.as_str());
            (waiting.code != TOO_LITTLE_MEMORY, for_another, pod.healthy)
        })
    }

    fn down_for(&self, pod: &PodStatus) -> String {
        let Some(since) = pod.down_since_ms else {
            return String::new();
        };
        let seconds = self.at_ms.saturating_sub(since) / 1000;
        match seconds {
            0 => String::new(),
            1..120 => format!(", down for {seconds} s"),
            120..7200 => format!(", down for {} min", seconds / 60),
            _ => format!(", down for {} h", seconds / 3600),
        }
    }

    /// Derived, because the status does not say it: the pod was deployed, and has no vote.
    fn is_being_replaced(&self, pod: &PodStatus, waiting: &Waiting) -> bool {
        let any_plan = |is_so: fn(&PlanSummary) -> bool| self.plans.iter().any(is_so);
        let is_deployed = any_plan(|it| it.name == "deploy" && it.status == "COMPLETE");
        let leaves = any_plan(|it| it.name == "decommission" && it.is_moving());
        pod.name.ends_with(LEAVING)
            || LOOKS_FOR_AGENT.contains(&waiting.code.as_str())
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
        let mut bugs: BTreeMap<&str, usize> = BTreeMap::new();
        let mut fixes: BTreeMap<&str, (&str, Option<&str>)> = BTreeMap::new();
        let mut others = Vec::new();
        for warning in &self.warnings {
            if let Some((etcd, _)) = warning.split_once(" has a known data bug") {
                *bugs.entry(etcd).or_default() += 1;
            } else if let Some((etcd, fix)) = warning.split_once(" should be updated: ")
                && let Some((better, left)) = fix.split_once(" has ")
            {
                let left = left.strip_suffix(" of these bugs").unwrap_or(left);
                fixes.insert(etcd, (better, left.strip_prefix("only ")));
            } else {
                others.push(warning.clone());
            }
        }
        let bugs = bugs.into_iter().map(|(etcd, count)| {
            let (bugs, them) = if count == 1 {
                ("bug", "it")
            } else {
                ("bugs", "them")
            };
            let fix = match fixes.get(etcd) {
                Some((better, Some(left))) => format!("; {better} fixes all but {left}"),
                Some((better, None)) => format!("; {better} fixes {them}"),
                None => String::new(),
            };
            format!("{etcd} has {count} known {bugs}{fix}. Details: {details}")
        });
        others.into_iter().chain(bugs).collect()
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
        let is_idle = waiting.is_some_and(|waiting| waiting.code == "not_started");
        self.status != "COMPLETE" && !is_idle
    }
}

pub(crate) fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().map(|it| it.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}

/// A long reason without the end of its first sentence. What follows says what to do.
fn shortened(text: &str) -> String {
    let (cause, remedy) = text.split_once(". ").unwrap_or((text, ""));
    match cause.char_indices().nth(LONGEST_REASON) {
        Some((end, _)) => {
            let text = format!("{} ... {remedy}", cause[..end].trim_end());
            text.trim_end().to_owned()
        }
        None => text.to_owned(),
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
            "warnings": []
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

    pub(crate) fn unhealthy(pod: &mut PodStatus, code: &str, text: &str) {
        pod.healthy = false;
        wait(pod, code, text);
    }

    #[test]
    fn headlines() {
        #[track_caller]
        fn check(change: impl FnOnce(&mut ServiceStatus), expected: &str) {
            assert_eq!(status(change).headline(), expected);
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
                status.pods[0].healthy = false;
                status.pods[1].healthy = false;
            },
            "No quorum: 1 of 3 voters healthy, 2 needed",
        );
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
                service_waits(
                    status,
                    "users_are_on",
                    "clients are served. Run `auth disable`",
                );
            },
            "Clients are served",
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
            assert_eq!(status(change).summary().safety, expected);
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
            |status| status.pods[0].alarms = vec!["NOSPACE".to_owned()],
            Safety::Down,
        );
        check(|it| it.pods[0].slow_write_ms = Some(200), Safety::AtRisk);
        check(|it| it.cluster.state = ClusterState::Forming, Safety::Down);
        check(
            |status| {
                status.pods[0].healthy = false;
                status.pods[1].healthy = false;
            },
            Safety::Down,
        );
    }

    /// The list below the first line has the whole reason.
    #[test]
    fn what_to_do_is_never_cut_off() {
        let cause =
            "no offer is suitable: ".to_owned() + &"port 2379 is in use; ".repeat(9);
        let text = format!("{cause}. Add ports. Or set etcd.client_port");
        let short = shortened(&text);
        assert!(
            short.ends_with("port 2379 is in ... Add ports. Or set etcd.client_port"),
            "{short}"
        );
        assert!(short.len() < 150, "{short}");
        assert!(shortened(&cause).ends_with(" ..."));
    }

    #[test]
    fn known_bugs_are_counted() {
        let status = status(|status| {
            status.warnings = [
                "etcd 3.5.30 has a known data bug: a (fixed in 3.5.33)",
                "etcd 3.5.30 has a known data bug: b (fixed in 3.5.31)",
                "etcd 3.5.30 should be updated: 3.5.33 has none of these bugs",
                "etcd 3.5.9 has a known data bug: a (fixed in 3.5.33)",
                "etcd 3.5.9 should be updated: 3.5.33 has only 1 of these bugs",
                "alarm NOSPACE",
            ]
            .map(str::to_owned)
            .to_vec();
        });
        assert_eq!(
            status.warnings_in_short("--verbose"),
            [
                "alarm NOSPACE",
                "etcd 3.5.30 has 2 known bugs; 3.5.33 fixes them. Details: --verbose",
                "etcd 3.5.9 has 1 known bug; 3.5.33 fixes all but 1. Details: --verbose",
            ]
        );
    }

    #[test]
    fn plans_with_work() {
        let status = status(|status| status.plans[2].status = "WAITING".to_owned());
        let with_work = status.plans.iter().filter(|plan| plan.has_work());
        let names: Vec<&str> = with_work.map(|plan| plan.name.as_str()).collect();
        assert_eq!(names, ["update"]);
    }
}
