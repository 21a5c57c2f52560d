//! A test fixture: a service whose probes, client checks and executors report once a second. Its
//! tasks never start or end by themselves.

use std::time::Duration;

use etcd_api::next_step::most_urgent;
use etcd_conditions::{Code, Condition, Verdict};
use etcd_launch::health::{Diagnostics, HealthReport, PeerLinks};
use etcd_launch::{EtcdSigns, FORMAT, Phase, PodGeneration, Report, RoomReport};
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::evidence::ClientCheckError;
use etcd_planner::model::observation::Observation;
use etcd_planner::{Effect, Outcome};

use super::*;
use crate::observing::ObserveAt;

/// The slot of etcd-1, the member that most tests make fail.
pub(crate) const ONE: SlotName = SlotName::of(1);

/// What the probe, the client check and the executor report about one member in one second. `None`
/// means that no report arrives.
pub(crate) struct Sources {
    pub(crate) answer: Option<Result<MemberAnswer, &'static str>>,
    pub(crate) client_check: Option<Result<(), ClientCheckError>>,
    pub(crate) executor_diagnostics: Option<Diagnostics>,
    /// Whether the executor's own linearizable read from its etcd succeeds.
    pub(crate) serves_executor: Option<bool>,
    pub(crate) links: PeerLinks,
}

/// A service whose members' reports a test controls second by second.
pub(crate) struct Service {
    pub(crate) model: Model,
    pub(crate) now: Timestamp,
    /// How far the scheduler's wall clock has jumped from its monotonic clock, in ms.
    pub(crate) clock_step_ms: i64,
    pub(crate) is_master_silent: bool,
    /// The result that etcd returns for every membership change.
    pub(crate) membership_outcome: Outcome,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) effects: Vec<Effect>,
}

impl Service {
    pub(crate) fn healthy(members: u16) -> Self {
        let mut model = service(Parallel, members);
        model.target.members = members;
        let mut service = Service {
            model,
            now: NOW,
            clock_step_ms: 0,
            is_master_silent: false,
            membership_outcome: Outcome::Done,
            conditions: Vec::new(),
            effects: Vec::new(),
        };
        (0..members).for_each(|index| {
            service
                .report_phase(SlotName::of(index), answering_phase(SlotName::of(index)))
        });
        assert_eq!(service.run_for(1, |_, _| {}), Verdict::Healthy);
        service
    }

    fn sync_wall_clock(&mut self) {
        let calendar = Timestamp(self.now.0.saturating_add_signed(self.clock_step_ms));
        self.model.set_calendar(self.now, calendar);
    }

    pub(crate) fn apply(&mut self, event: Event) {
        self.sync_wall_clock();
        self.model.apply(event, self.now);
    }

    pub(crate) fn observe(&mut self, observation: Observation) {
        self.sync_wall_clock();
        self.model.observe_at(observation, self.now);
    }

    pub(crate) fn report_phase(&mut self, pod: SlotName, phase: Phase) {
        let launch = self.model.state.slots()[pod].launch().unwrap();
        self.apply(Event::TaskStatus(TaskStatus {
            task_id: launch.task_id.clone(),
            agent_id: None,
            verdict: TaskVerdict::Alive(TaskState::Running),
            words: "TASK_RUNNING".into(),
            report: Some(Report::new(pod, launch.generation, phase)),
        }));
    }

    /// Simulates that the pod's task is launched again after a planned stop, and that its etcd has
    /// started.
    pub(crate) fn relaunch(&mut self, pod: SlotName) {
        let slot = self.model.state.edit_slots().get_mut(pod).unwrap();
        *slot.edit_generation() = slot.generation().next();
        let generation = slot.generation();
        let launch = slot.edit_launch().as_mut().unwrap();
        (launch.generation, launch.issued, launch.follows_stop) =
            (generation, self.now, true);
        self.report_phase(pod, Phase::EtcdStarted);
    }

    /// Lets `seconds` pass, and returns the health verdict. In each second, a client writes, all
    /// sources report with the changes that `fault` makes, and the planner runs.
    pub(crate) fn run_for(
        &mut self,
        seconds: u64,
        fault: impl Fn(SlotName, &mut Sources),
    ) -> Verdict {
        for _ in 0..seconds {
            self.now = self.now.plus(Duration::from_secs(1));
            self.apply(if self.is_master_silent {
                Event::Tick
            } else {
                Event::MasterHeard
            });
            for pod in self.model.state.slots().names().collect::<Vec<_>>() {
                self.observe_member(pod, &fault);
            }
            let decision = plan(&self.model, &turn_at(self.now));
            let (waiting, service_waiting) =
                (decision.waiting.clone(), decision.service_waiting.clone());
            for (id, effect) in self.model.absorb(decision, self.now) {
                if !matches!(effect, Effect::SwitchAuthentication { .. }) {
                    let outcome = if effect.changes_members() {
                        self.membership_outcome.clone()
                    } else {
                        Outcome::Done
                    };
                    self.apply(Event::EffectDone { id, outcome });
                }
                self.effects.push(effect);
            }
            self.conditions =
                conditions_with(&self.model, &waiting, service_waiting.as_ref());
        }
        Verdict::from_conditions(&self.conditions)
    }

    fn observe_member(&mut self, pod: SlotName, fault: impl Fn(SlotName, &mut Sources)) {
        let raft_index = self.now.0 / 1000;
        let diagnostics = Diagnostics {
            clock_ms: Some(self.now.0),
            ..Diagnostics::default()
        };
        let mut sources = Sources {
            answer: Some(Ok(MemberAnswer {
                raft_index,
                raft_applied_index: raft_index,
                members: (0..self.model.target.members).map(member_seen).collect(),
                ..answer(pod)
            })),
            client_check: Some(Ok(())),
            serves_executor: None,
            links: PeerLinks::default(),
            executor_diagnostics: (!self.is_master_silent).then_some(diagnostics),
        };
        for (learner, _) in self
            .model
            .state
            .slots()
            .iter()
            .filter(|(_, slot)| matches!(slot.membership(), Membership::Learner(_)))
        {
            let answer = answer_of(&mut sources);
            answer.members[usize::from(learner.pod().0)].is_learner = true;
            answer.is_learner |= learner == pod;
        }
        fault(pod, &mut sources);
        if let Some(answer) = sources.answer {
            self.observe(Observation::Probe(pod, answer.map_err(Into::into)));
        }
        if let Some(result) = sources.client_check {
            self.observe(Observation::ClientCheck(pod, result));
        }
        if let Some(serves) = sources.serves_executor {
            self.apply(Event::RoomTold(RoomReport {
                format: FORMAT,
                pod,
                generation: self.model.state.slots()[pod].generation(),
                volume_free_bytes: 1 << 40,
                snapshot_bytes: None,
                log_end: (!serves)
                    .then_some(etcd_launch::LogPosition { term: 2, index: 11 }),
                data_bytes: None,
                set_aside_bytes: None,
                is_paused: false,
                etcd: Some(EtcdSigns {
                    serves,
                    open_files: None,
                }),
            }));
        }
        if let Some(diagnostics) = sources.executor_diagnostics {
            let launch = self.model.state.slots()[pod].launch();
            self.apply(Event::HealthReported(HealthReport {
                format: FORMAT,
                pod,
                generation: launch
                    .map_or_else(PodGeneration::default, |launch| launch.generation),
                links: sources.links,
                is_data_deleted: false,
                diagnostics,
            }));
        }
    }

    pub(crate) fn slot(&mut self, pod: SlotName) -> &mut Slot {
        self.model.state.edit_slots().get_mut(pod).unwrap()
    }

    pub(crate) fn demote_to_learner(&mut self, pod: SlotName) {
        let slot = self.slot(pod);
        *slot.edit_membership() =
            Membership::Learner(slot.membership().enrolled().unwrap().clone());
        self.relaunch(pod);
    }

    /// Returns how many of the effects issued so far have this name.
    pub(crate) fn effect_count(&self, name: &str) -> usize {
        self.effects
            .iter()
            .filter(|effect| effect.name() == name)
            .count()
    }

    pub(crate) fn faults(&self) -> Vec<Code> {
        let faults = self
            .conditions
            .iter()
            .filter(|condition| condition.is_fault());
        faults.map(|fault| fault.code).collect()
    }

    #[track_caller]
    pub(crate) fn assert_next_step(&self, code: Code, expected_text: &str) {
        let step = most_urgent(&self.conditions).unwrap();
        assert_eq!(step.code, code, "{step}");
        assert!(step.to_string().contains(expected_text), "{step}");
    }
}

pub(crate) fn answering_phase(pod: SlotName) -> Phase {
    Phase::Answering {
        cluster_id: ClusterId(1),
        member_id: member_id(pod.pod().0),
        version: "3.5.30".into(),
    }
}

pub(crate) fn crashed_phase(crashes: u32) -> Phase {
    Phase::Crashed {
        exit: "exited with code 2".into(),
        last_log_lines: Vec::new(),
        crashes,
        restart_in_ms: 1000,
    }
}

pub(crate) fn answer_of(sources: &mut Sources) -> &mut MemberAnswer {
    sources.answer.as_mut().unwrap().as_mut().unwrap()
}

pub(crate) fn no_leader(sources: &mut Sources) {
    let answer = answer_of(sources);
    (answer.leader, answer.linearizable) = (None, false);
    sources.client_check = None;
}

pub(crate) fn refuse_connections(sources: &mut Sources) {
    (sources.answer, sources.client_check) = (Some(Err("connection refused")), None);
}

/// Restricts `fault` to the member in the slot `victim`.
pub(crate) fn only_on(
    victim: SlotName,
    fault: impl Fn(&mut Sources),
) -> impl Fn(SlotName, &mut Sources) {
    move |pod, sources| {
        if pod == victim {
            fault(sources);
        }
    }
}
