//! What an operator should do first. `dcos-etcd status` and the page show it below the headline.

use crate::status::{ClusterState, PodStatus, ServiceStatus};
use crate::summary::{TOO_LITTLE_MEMORY, capitalized};

/// The most urgent trouble, and what to do about it. Commands stand between backticks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextStep {
    /// What to do.
    pub advice: String,
    /// What is wrong.
    pub cause: String,
}

/// The reason itself says what to do, after its first sentence.
const AS_SAID: &str = "";
const LOST_HOST: &str =
    "Bring back agent HOST. If the host is permanently lost, run `pod replace POD`";
const BAD_DATA: &str =
    "If the data of POD is not needed, run `pod reset POD`. It copies that of the others";
const READ_LOG: &str = "Read the member's log: `logs POD`";
const MAY_HANG: &str = "If `logs POD` shows no progress, run `pod restart POD`";
const RESUME: &str = "When your work in the pod is done, run `debug pod resume POD`";
const OFFERS: &str = "See why each offer was refused: `debug offers`";

/// Reasons of the service that do not always say what to do.
const OF_SERVICE: [(&str, &str); 3] = [
    (
        "not_connected",
        "Check the Mesos masters, and the option scheduler.masters",
    ),
    (
        "no_store",
        "Check the state store: ZooKeeper, or the disk of scheduler.state_dir",
    ),
    (
        "cannot_be_placed",
        "Add agents, or change node.placement_constraint",
    ),
];

/// Reasons of pods and plans that need an operator, the most urgent first. Others pass by themselves.
const OF_PODS: [(&str, &str); 26] = [
    ("data_differs", AS_SAID),
    ("agent_unreachable", LOST_HOST),
    ("data_damaged", BAD_DATA),
    ("data_behind", BAD_DATA),
    (
        "update_failed",
        "Read `logs POD`, and correct the options. To roll them back, run `update cancel`; after a change of binaries, \
         go back to the previous package version or etcd.uri instead",
    ),
    (
        "back_off",
        "Correct the failure on agent HOST, then run `pod restart POD`. If you cannot, run `pod replace POD`",
    ),
    ("paused", RESUME),
    ("interrupted", AS_SAID),
    ("no_agent_left", AS_SAID),
    (
        "agent_drained",
        "Reactivate agent HOST in Mesos, or run `pod replace POD`",
    ),
    ("agent_deactivated", "Reactivate agent HOST in Mesos"),
    ("earlier_service", AS_SAID),
    ("agents_not_listed", AS_SAID),
    ("cannot_be_placed", OFFERS),
    ("no_suitable_offer", OFFERS),
    ("no_certificates", "Check the certificates: `tls status`"),
    (
        "program_missing",
        "Check scheduler.etcd_dir and etcd.uri, and restart the scheduler",
    ),
    (
        "etcd_refused",
        "Start the scheduler with another version of etcd",
    ),
    (
        "cannot_move",
        "Add members, or roll back the options with `update cancel`",
    ),
    ("no_room_to_grow", AS_SAID),
    (
        "no_place_to_move",
        "Free up capacity on an agent, or roll back the options with `update cancel`",
    ),
    ("awaits_approval", AS_SAID),
    ("clients_switch", AS_SAID),
    ("clients_renew", AS_SAID),
    ("volume_unread", AS_SAID),
    ("volume_unwritable", AS_SAID),
];

/// Reasons that are usual at each start of a member, and a trouble if they last.
const IF_IT_LASTS: [(&str, &str); 3] = [
    ("own_resources_not_offered", LOST_HOST),
    ("not_healthy", MAY_HANG),
    (
        "launching",
        "If `logs POD --executor` and `logs POD` show no progress, run `pod restart POD`",
    ),
];
const LASTS_MS: u64 = 30_000;

impl ServiceStatus {
    /// What an operator should do first. `None` if the scheduler needs no help.
    pub fn next_step(&self) -> Option<NextStep> {
        let forming_since = self
            .cluster
            .since_ms
            .filter(|_| self.cluster.state == ClusterState::Forming);
        let lasts = |pod: &PodStatus| {
            pod.down_since_ms
                .or(forming_since)
                .is_some_and(|since| self.at_ms.saturating_sub(since) >= LASTS_MS)
        };
        // A member is reset only while the others can do without it.
        let needs_healthy_pods = self
            .waiting
            .as_ref()
            .is_some_and(|waiting| waiting.code == "data_deleted")
            && self.pods.iter().any(|pod| !pod.healthy);
        self.step_for_pods(&[(TOO_LITTLE_MEMORY, AS_SAID)], |_| true)
            .or_else(|| self.step_for_service().filter(|_| !needs_healthy_pods))
            .or_else(|| self.step_for_pods(&OF_PODS, |_| true))
            .or_else(|| self.pods.iter().find_map(PodStatus::slow_disk))
            .or_else(|| self.step_for_pods(&IF_IT_LASTS, lasts))
            .or_else(|| self.step_for_service())
            .or_else(|| self.step_for_plans())
    }

    fn step_for_service(&self) -> Option<NextStep> {
        let waiting = self.waiting.as_ref()?;
        // A paused member is the vote that is easiest to bring back.
        if waiting.code == "no_quorum"
            && let Some(step) =
                self.step_for_pods(&[("paused", "Run `debug pod resume POD`")], |_| true)
        {
            let cause = capitalized(&waiting.text);
            return Some(NextStep { cause, ..step });
        }
        let known = OF_SERVICE.iter().find(|(code, _)| *code == waiting.code);
        step(&waiting.text, known.map_or(AS_SAID, |(_, advice)| advice))
    }

    fn step_for_pods(
        &self,
        table: &[(&str, &str)],
        counts: impl Fn(&PodStatus) -> bool,
    ) -> Option<NextStep> {
        // Without a quorum, any member may have the last copy of a write.
        let has_quorum = self.pods.iter().any(|pod| pod.healthy);
        table.iter().find_map(|&(code, advice)| {
            let advice = match advice {
                BAD_DATA if !has_quorum => READ_LOG,
                LOST_HOST if !has_quorum => "Bring back agent HOST. If the host is permanently lost, run `agent gone HOST`",
                advice => advice,
            };
            self.pods.iter().filter(|pod| counts(pod)).find_map(|pod| {
                let waiting = pod.waiting.as_ref().filter(|it| it.code == code)?;
                let host = pod.host.as_deref().unwrap_or_default();
                let advice = advice.replace("POD", &pod.name).replace("HOST", host);
                step(
                    &format!("pod {}: {}", pod.name, waiting.text),
                    &pod.executable(&advice),
                )
            })
        })
    }

    fn step_for_plans(&self) -> Option<NextStep> {
        let plans = self.plans.iter().filter(|plan| plan.has_work());
        let mut reasons = plans.filter_map(|plan| plan.waiting.as_ref());
        step(
            &reasons
                .find(|it| OF_PODS.contains(&(&it.code, AS_SAID)))?
                .text,
            AS_SAID,
        )
    }
}

fn step(reason: &str, advice: &str) -> Option<NextStep> {
    let (cause, advice) = match advice {
        AS_SAID => reason.split_once(". ")?,
        advice => (reason, advice),
    };
    Some(NextStep {
        advice: advice.to_owned(),
        cause: capitalized(cause),
    })
}

impl PodStatus {
    /// The advice up to the first command that would be refused, and then the reason.
    fn executable(&self, advice: &str) -> String {
        let mut sentences = Vec::new();
        for sentence in advice.split(". ") {
            let refusal = sentence
                .split('`')
                .find_map(|it| self.refused_commands.get(it));
            sentences.push(refusal.map_or(sentence, String::as_str));
            if refusal.is_some() {
                break;
            }
        }
        sentences.join(". ")
    }

    /// What to do if the pod's disk is slow.
    pub fn slow_disk(&self) -> Option<NextStep> {
        Some(NextStep {
            cause: format!(
                "The disk of {} is slow: a WAL fsync takes {} ms, and should take less than 10 ms",
                self.name, self.slow_write_ms?
            ),
            advice: format!(
                "Stop other work on the disk of agent {}, or give members dedicated disks with node.disk_type",
                self.host.as_ref()?
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::Waiting;
    use crate::summary::tests::{status, unhealthy};

    fn reason(code: &str, text: &str) -> Option<Waiting> {
        Some(Waiting {
            code: code.to_owned(),
            text: text.to_owned(),
        })
    }

    #[track_caller]
    fn check(status: &ServiceStatus, expected: &str) {
        let advice = status.next_step().unwrap().advice;
        assert!(advice.contains(expected), "{advice}");
    }

    #[test]
    fn each_worse_trouble_comes_first() {
        let mut status = status(|status| status.pods[1].host = Some("b".to_owned()));
        unhealthy(&mut status.pods[1], "not_healthy", "catching up");
        status.pods[1].down_since_ms = Some(status.at_ms - 1000);
        assert_eq!(status.next_step(), None, "this is a usual start");
        status.plans[2].status = "WAITING".to_owned();
        status.plans[2].waiting =
            reason("interrupted", "paused. Run `plan resume update`");
        check(&status, "`plan resume update`");
        status.at_ms += LASTS_MS;
        check(&status, "`logs etcd-1`");
        status.pods[1].slow_write_ms = Some(900);
        check(&status, "the disk of agent b");
        unhealthy(&mut status.pods[0], "paused", "paused");
        check(&status, "`debug pod resume etcd-0`");
        unhealthy(&mut status.pods[1], "agent_unreachable", "unreachable");
        check(&status, "`pod replace etcd-1`");
        status.waiting = reason("no_space", "full. Run `defragment --free-space`");
        check(&status, "`defragment --free-space`");
        status.waiting = reason("no_quorum", "no quorum. Bring back 1");
        check(&status, "`debug pod resume etcd-0`");
        status.pods[0].waiting = None;
        check(&status, "Bring back 1");
        unhealthy(
            &mut status.pods[2],
            TOO_LITTLE_MEMORY,
            "killed. Raise node.mem",
        );
        check(&status, "Raise node.mem");
        for has_quorum in [false, true] {
            (status.pods[0].healthy, status.pods[1].healthy) = (has_quorum, has_quorum);
            assert!(status.headline().contains("(etcd-2: killed."), "{status:?}");
            status.waiting = None;
        }
    }

    #[test]
    fn no_data_is_given_up_unless_a_quorum_is_seen() {
        for code in ["data_damaged", "data_behind", "agent_unreachable"] {
            let mut status =
                status(|status| unhealthy(&mut status.pods[1], code, "down"));
            check(&status, "`pod re");
            status.pods.iter_mut().for_each(|pod| pod.healthy = false);
            let advice = status.next_step().unwrap().advice;
            assert!(!advice.contains("`pod re"), "{advice}");
        }
    }

    #[test]
    fn a_command_that_would_be_refused_is_not_advised() {
        let mut status = status(|status| status.pods[1].host = Some("b".to_owned()));
        unhealthy(&mut status.pods[1], "agent_unreachable", "unreachable");
        check(&status, "`pod replace etcd-1`");
        status.pods[1]
            .refused_commands
            .insert("pod replace etcd-1".into(), "Resume the plan first".into());
        assert_eq!(
            status.next_step().unwrap().advice,
            "Bring back agent b. Resume the plan first"
        );
    }
}
