//! A test harness that drives a `Model` as the event loop does: with events, the passing of time
//! and the planner's decisions.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_launch::health::{Diagnostics, HealthReport};
use etcd_launch::{FORMAT, Phase, Refusal, Report, SlotName};
use etcd_planner::model::command::Command;
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::observed::{MemberAnswer, MemberSeen, TaskEnd, TaskState};
use etcd_planner::model::offer::{
    AgentFacts, Bundle, FrameworkId, Offer, OfferId, ReservedBundle, ReservedFor,
    ReservedPorts,
};
use etcd_planner::model::state::{Placement, TargetId};
use etcd_planner::status::SchedulerFacts;
use etcd_planner::{Event, Model, Outcome, PersistedState, Target, Turn, plan};

use crate::samples;
use crate::state::published::Published;

pub(super) const PODS: [SlotName; 3] =
    [SlotName::of(0), SlotName::of(1), SlotName::of(2)];

pub(super) struct Scenario {
    pub(super) model: Model,
}

impl Scenario {
    /// Creates a cluster of three voters that have been healthy for a minute. etcd-0 is the leader.
    pub(super) fn healthy() -> Self {
        let mut scenario = Scenario {
            model: samples::healthy_model(),
        };
        scenario.subscribe();
        let members = PODS.map(|pod| {
            let member = scenario.model.state.slots()[pod]
                .membership()
                .enrolled()
                .unwrap();
            MemberSeen {
                member_id: member.member_id,
                name: pod.task_name(),
                peer_urls: vec![member.peer_url.clone()],
                is_learner: false,
            }
        });
        scenario.repeat_probe_answers(&PODS, |answer| answer.members = members.to_vec());
        scenario.advance_with_healthy_reports(60);
        scenario
    }

    /// Starts over with a scheduler whose state store is empty.
    pub(super) fn clear_state(&mut self) {
        let (id, clock) = (self.model.target_id.clone(), self.model.clock);
        self.model = Model::new(id.clone(), samples::target(), PersistedState::new(id));
        self.model.clock = clock;
    }

    pub(super) fn apply(&mut self, event: Event) {
        self.model.apply(event, self.model.clock);
    }

    pub(super) fn observe(&mut self, observation: Observation) {
        let now = MonotonicTime::new(self.model.clock, Duration::ZERO);
        self.model.observe(observation, now, now);
    }

    /// Advances the clock without any new observation.
    pub(super) fn advance(&mut self, seconds: u64) {
        let now = self.model.clock.plus(Duration::from_secs(seconds));
        self.model.apply(Event::Tick, now);
    }

    /// Advances the clock. Each member then repeats its last probe response, and the master, the
    /// client checks and the executors report no problems.
    pub(super) fn advance_with_healthy_reports(&mut self, seconds: u64) {
        self.advance(seconds);
        self.repeat_probe_answers(&PODS, |_| {});
        self.apply(Event::MasterHeard);
        for pod in PODS {
            self.observe(Observation::ClientCheck(pod, Ok(())));
            self.report_health(pod, Diagnostics::default());
        }
    }

    pub(super) fn report_health(&mut self, pod: SlotName, diagnostics: Diagnostics) {
        self.apply(Event::HealthReported(HealthReport {
            format: FORMAT,
            pod,
            generation: samples::formed_state().slots()[pod].generation(),
            links: Default::default(),
            is_data_deleted: false,
            diagnostics,
        }));
    }

    /// Runs one pass of the planner. Its effects are reported as successful, but they change no
    /// task, offer or member.
    pub(super) fn plan(&mut self) -> Published {
        self.plan_with(Vec::new())
    }

    /// Like [`Scenario::plan`], but adds `effects` to the planner's decision.
    pub(super) fn plan_with(&mut self, effects: Vec<etcd_planner::Effect>) -> Published {
        let now = self.model.clock;
        let pass_context = Turn {
            now,
            entropy: now.0.into(),
            identify_initial_members: |token, initial_members| {
                Ok(etcd_admin::static_birth(token, initial_members))
            },
        };
        let mut decision = plan(&self.model, &pass_context);
        decision.effects.extend(effects);
        let facts = SchedulerFacts::from_decision(&decision);
        let effects = self.model.absorb(decision, now);
        let published = Published::of(&self.model, facts, now);
        for (id, effect) in effects {
            if effect.awaits_result() {
                let outcome = Outcome::Done;
                self.apply(Event::EffectDone { id, outcome });
            }
        }
        published
    }

    pub(super) fn subscribe(&mut self) {
        self.apply(Event::Subscribed {
            epoch: 1,
            framework_id: FrameworkId(samples::FRAMEWORK_ID.into()),
            master_region: None,
        });
    }

    /// Repeats the last probe response of each of `pods`, modified by `change`. Members whose last
    /// probe failed are skipped.
    pub(super) fn repeat_probe_answers(
        &mut self,
        pods: &[SlotName],
        change: impl Fn(&mut MemberAnswer),
    ) {
        for &pod in pods {
            let last = self.model.seen(pod).probe().cloned();
            if let Some(mut answer) = last.and_then(|probe| probe.answer.ok()) {
                change(&mut answer);
                self.observe(Observation::Probe(pod, Ok(answer)));
            }
        }
    }

    pub(super) fn change_target(&mut self, change: impl FnOnce(&mut Target)) {
        let mut target = Box::new(self.model.target.clone());
        change(&mut target);
        let id = TargetId(format!("{}+", self.model.target_id.0));
        self.apply(
            Command::ChangeTarget {
                id,
                target,
                options: Default::default(),
                previous: Default::default(),
                from: None,
            }
            .by("alice"),
        );
    }

    /// Ends the pod's task. `refusal` is the executor's reason, if it has refused to start etcd.
    pub(super) fn end_task(
        &mut self,
        pod: SlotName,
        end: TaskEnd,
        refusal: Option<Refusal>,
    ) {
        let launch = self.model.state.slots()[pod].launch().cloned().unwrap();
        self.apply(Event::TaskStatus(TaskStatus {
            task_id: launch.task_id,
            agent_id: Some(launch.agent_id),
            verdict: TaskVerdict::Over(end),
            words: format!("{end:?}"),
            report: refusal.map(|refusal| {
                Report::new(pod, launch.generation, Phase::Refused(refusal))
            }),
        }));
    }

    /// Makes the pod's executor report that etcd has crashed, `crashes` times in total.
    pub(super) fn crash(&mut self, pod: SlotName, crashes: u32) {
        let launch = self.model.state.slots()[pod].launch().cloned().unwrap();
        self.apply(Event::TaskStatus(TaskStatus {
            task_id: launch.task_id,
            agent_id: Some(launch.agent_id),
            verdict: TaskVerdict::Alive(TaskState::Running),
            words: String::new(),
            report: Some(Report::new(
                pod,
                launch.generation,
                Phase::Crashed {
                    exit: "exited with code 2".into(),
                    last_log_lines: Vec::new(),
                    crashes,
                    restart_in_ms: 1000,
                },
            )),
        }));
    }

    /// Makes the master list the three agents, each with its pod's reservation. `change` edits the
    /// list first.
    pub(super) fn list_agents(&mut self, change: impl FnOnce(&mut Vec<AgentFacts>)) {
        let mut agents = PODS.map(agent_facts).to_vec();
        change(&mut agents);
        self.apply(Event::Agents(agents));
    }

    /// Makes the pod's agent offer the unreserved resources `free`, plus the pod's reservation if
    /// its task has ended.
    pub(super) fn offer(&mut self, pod: SlotName, free: Bundle) {
        let placement = placement(pod);
        let mut reserved = BTreeMap::new();
        if self
            .model
            .state
            .slots()
            .get(pod)
            .is_some_and(|slot| slot.running().is_none())
        {
            let bundle = ReservedBundle {
                pod: Some(pod),
                framework_id: None,
                resources: placement.needs.beside_volume(true),
                volumes: [(placement.volume_id, placement.needs.volume)].into(),
            };
            reserved.insert(placement.reservation_id, bundle);
        }
        self.apply(Event::Offers(vec![Offer {
            id: OfferId(format!("{pod}-{}", self.model.clock.0)),
            agent_id: placement.agent_id,
            hostname: placement.hostname,
            address: placement.address,
            attributes: BTreeMap::new(),
            domain: None,
            role: "etcd-role".into(),
            unavailable_from: None,
            free,
            base: Vec::new(),
            disks: Default::default(),
            reserved,
            received: self.model.clock,
        }]));
    }
}

/// Returns the agent and reservation that the pod has in the healthy model.
pub(super) fn placement(pod: SlotName) -> Placement {
    samples::formed_state().slots()[pod]
        .placement()
        .cloned()
        .unwrap()
}

fn agent_facts(pod: SlotName) -> AgentFacts {
    let placement = placement(pod);
    let reservation = ReservedFor {
        role: "etcd-role".into(),
        service: Some("etcd".into()),
        id: Some(placement.reservation_id),
    };
    AgentFacts {
        id: placement.agent_id,
        hostname: placement.hostname,
        address: String::new(),
        attributes: BTreeMap::new(),
        domain: None,
        tells_of_operations: true,
        resizes_volumes: true,
        reservations: [(reservation, ReservedPorts::default())].into(),
        unavailable_from: None,
        is_drained: false,
        is_deactivated: false,
    }
}
