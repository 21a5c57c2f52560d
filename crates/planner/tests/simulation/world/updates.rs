//! Simulates an update of each option that changes members, with a value that works, a value that
//! fails, and a value that fits on no agent.

use std::collections::BTreeSet;

use etcd_api::next_step::most_urgent;
use etcd_conditions::{Action, Code};
use etcd_launch::{AutoCompaction, EtcdVersion, SlotName, TlsStage};
use etcd_planner::changes::rollout;
use etcd_planner::model::offer::TaskId;
use etcd_planner::model::state::TargetId;
use etcd_planner::model::target::{DiskRequirement, Network, VirtualNetwork};
use etcd_planner::{Target, restart_order};

use super::{Task, TaskPhase, World};

/// The time limit in ticks for a failing update. It allows for three failed launches and a
/// rollback, even if each start is slow.
const FAILURE_TIMEOUT_TICKS: u64 = 900;

pub(super) type Change = fn(&mut Target);

/// The option changes that an executor first tests in a trial, beside its running member.
pub(super) const OPTIONS_WITH_TRIAL: [(&str, Change); 15] = [
    ("service.user", |target| target.user = "etcd".into()),
    ("etcd.heartbeat_interval", |target| {
        target.tuning.heartbeat_interval_ms += 50
    }),
    ("etcd.election_timeout", |target| {
        target.tuning.election_timeout_ms += 50
    }),
    ("etcd.snapshot_count", |target| {
        target.tuning.snapshot_count += 50
    }),
    ("etcd.quota", |target| {
        target.tuning.quota_backend_bytes *= 2
    }),
    ("etcd.max_request_bytes", |target| {
        target.tuning.max_request_bytes = Some(1 << 21)
    }),
    ("etcd.max_txn_ops", |target| {
        target.tuning.max_txn_ops = Some(256)
    }),
    ("etcd.auto_compaction", |target| {
        target.tuning.auto_compaction = Some(AutoCompaction::Revisions(77))
    }),
    ("etcd.enable_v2", |target| target.tuning.enable_v2 ^= true),
    ("etcd.client_cert_auth", |target| {
        target.tuning.client_cert_auth ^= true
    }),
    ("etcd.tls_extra_names", |target| {
        target.tuning.extra_names.push("etcd.example".into())
    }),
    ("etcd.extra_flags", |target| {
        target.tuning.extra_flags.push("--metrics=extensive".into())
    }),
    ("the binaries", |target| {
        set_etcd(target, EtcdVersion::new(3, 5, 33))
    }),
    ("the binaries", |target| {
        set_etcd(target, EtcdVersion::new(3, 6, 14))
    }),
    ("service.user", |target| {
        target.user = "etcd".into();
        target.tuning.snapshot_count += 50;
    }),
];

pub(super) const OPTIONS_WITHOUT_TRIAL: [(&str, Change); 4] = [
    ("service.virtual_network", |target| {
        target.network = Network::Virtual(VirtualNetwork {
            name: "overlay".into(),
            labels: Vec::new(),
            maps_ports: false,
            dns_domain: "etcd.example".into(),
        });
    }),
    ("etcd.tls_enabled", |target| target.tls = TlsStage::On),
    ("etcd.kill_grace_seconds", |target| {
        target.stop_grace_ms += 1000
    }),
    ("etcd.tls_certificate", |target| {
        target.tuning.certificate = Some(["/a.crt".into(), "/a.key".into()])
    }),
];

/// Increases a resource by a number of steps. Every agent has enough capacity for one step, and no
/// agent has enough for [`TOO_MANY_STEPS`].
pub(super) type Resize = fn(&mut Target, u16);

pub(super) const TOO_MANY_STEPS: u16 = 400;

pub(super) const RESOURCES: [(&str, Resize); 11] = [
    ("etcd.peer_port", |target, steps| {
        target.needs.peer_port += steps
    }),
    ("etcd.client_port", |target, steps| {
        target.needs.client_port += 2 * steps
    }),
    ("etcd.metrics_port", |target, steps| {
        target.needs.metrics_port = Some(2380 + steps)
    }),
    ("node.cpus", |target, steps| {
        target.needs.cpus.0 += 100 * u64::from(steps)
    }),
    ("node.mem", |target, steps| {
        target.needs.mem.0 += 100 * u64::from(steps)
    }),
    ("node.disk", |target, steps| {
        target.needs.volume.0 += 100 * u64::from(steps)
    }),
    ("scheduler.executor_cpus", |target, steps| {
        target.needs.executor_cpus.0 += 100 * u64::from(steps)
    }),
    ("scheduler.executor_mem", |target, steps| {
        target.needs.executor_mem.0 += 100 * u64::from(steps)
    }),
    ("scheduler.executor_disk", |target, steps| {
        target.needs.executor_disk.0 += 100 * u64::from(steps)
    }),
    ("node.disk_type", |target, _| {
        target.disk = DiskRequirement::Path
    }),
    ("node.disk_type", |target, _| {
        target.disk = DiskRequirement::Mount {
            profiles: vec!["fast".into()],
        }
    }),
];

fn set_etcd(target: &mut Target, version: EtcdVersion) {
    target
        .program
        .checksums
        .insert("etcd".into(), "1".repeat(64).parse().unwrap());
    target.program.version = Some(version);
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ValueKind {
    #[default]
    Good,
    RefusedByTrial,
    FailsAtLaunch,
    FitsNowhere,
}

/// How the simulated agents and executors react to the new options of the update under test.
#[derive(Default)]
pub(super) struct Updates {
    pub(super) value: ValueKind,
    target: Option<Target>,
    /// The pods on which a `ValueKind::FailsAtLaunch` works nonetheless, so that the update fails
    /// partway through.
    unaffected_pods: Vec<SlotName>,
    /// The pods whose executors have answered a trial of the new options.
    pub(super) trialed_pods: BTreeSet<SlotName>,
    /// The tasks that must not be stopped before a trial of the new options has passed on their
    /// pod.
    tasks_awaiting_trial: Vec<(SlotName, TaskId)>,
}

impl Updates {
    pub(super) fn fails_launch_of(&self, task: &Task) -> bool {
        let Some(target) = self
            .target
            .as_ref()
            .filter(|_| self.value != ValueKind::Good)
        else {
            return false;
        };
        let (spec, placement) = (&task.spec, &task.placement);
        !self.unaffected_pods.contains(&spec.pod)
            && (&spec.tuning, spec.stop_grace_ms)
                == (&target.tuning, target.stop_grace_ms)
            && Some(task.version) == target.program.version
            && (spec.tls == TlsStage::Off) == (target.tls == TlsStage::Off)
            && placement.needs == target.needs
            && placement.user.as_ref() == Some(&target.user)
            && placement.network.as_ref() == Some(&target.network)
            && target
                .disk
                .is_met_by(placement.disk.as_ref().map(|disk| &disk.source))
    }
}

/// Changes the option that the seed selects. Returns its name, the kind of value, and whether the
/// change gets a trial. Any 8 consecutive seeds combine each kind of option with each kind of value
/// that applies to it.
fn change_option(seed: u64, target: &mut Target) -> (&'static str, ValueKind, bool) {
    let (row, kind) = (usize::try_from(seed / 8).unwrap(), seed % 8);
    let value = match kind {
        0 | 3 | 5 => ValueKind::Good,
        2 => ValueKind::RefusedByTrial,
        7 => ValueKind::FitsNowhere,
        _ => ValueKind::FailsAtLaunch,
    };
    let (option, change) = match kind {
        0..=2 => OPTIONS_WITH_TRIAL[row % OPTIONS_WITH_TRIAL.len()],
        3..=4 => OPTIONS_WITHOUT_TRIAL[row % OPTIONS_WITHOUT_TRIAL.len()],
        _ => {
            let (option, resize) = RESOURCES[row % RESOURCES.len()];
            resize(
                target,
                if value == ValueKind::FitsNowhere {
                    TOO_MANY_STEPS
                } else {
                    1
                },
            );
            return (option, value, false);
        }
    };
    change(target);
    (option, value, kind <= 2)
}

impl World {
    /// Sets a new target as DC/OS does, by starting a new scheduler with it.
    pub(super) fn restart_with_target(&mut self, target: Target) {
        let id = TargetId(format!("t{}-{}", self.tick, self.model.target_id.0));
        self.store_startup_target(id.clone());
        (self.model.target_id, self.model.target) = (id, target);
        self.restart_scheduler();
    }

    /// Checks that no member is stopped or replaced before the trial of the new options has passed
    /// on its executor.
    pub(super) fn check_trials(&self) -> Result<(), String> {
        for (pod, id) in &self.updates.tasks_awaiting_trial {
            let runs = self
                .tasks
                .get(id)
                .is_some_and(|task| matches!(task.phase, TaskPhase::Up { .. }));
            let has_passed = self.updates.trialed_pods.contains(pod)
                && self.updates.value != ValueKind::RefusedByTrial;
            let is_replaced = self.stored.slots()[*pod].is_to_be_replaced();
            if (!runs || is_replaced) && !has_passed {
                return Err(format!("{pod} is changed, and no trial has passed there"));
            }
        }
        Ok(())
    }

    /// Updates the option that the seed selects, and checks the rollout. If the update is meant to
    /// fail, also checks that cancelling it, as `status` advises, restores a healthy cluster.
    pub(crate) fn update_option(&mut self, seed: u64) -> Result<(), String> {
        // Start from 3.5.32, because earlier patch releases cannot be upgraded to 3.6.
        self.model.target.program.version = Some(EtcdVersion::new(3, 5, 32));
        self.roll_out()?;
        let previous = self.model.target.clone();
        let mut target = previous.clone();
        target.update_rollback = !self.chance.once_in(4);
        let (option, value, has_trial) = change_option(seed, &mut target);

        let mut preview = self.model.clone();
        preview.target = target.clone();
        let changes = rollout::preview_offline(&preview).members;
        let mut order = restart_order(&self.model);
        order.retain(|pod| changes.iter().any(|change| change.pod == *pod));

        let spared = if value == ValueKind::FailsAtLaunch {
            self.pick(order.len() as u64)
        } else {
            0
        };
        let guarded = self
            .tasks
            .iter()
            .filter(|_| has_trial)
            .map(|(id, task)| (task.spec.pod, id.clone()));
        self.updates = Updates {
            value,
            target: Some(target.clone()),
            unaffected_pods: order[..spared].to_vec(),
            trialed_pods: BTreeSet::new(),
            tasks_awaiting_trial: guarded.collect(),
        };
        self.restart_with_target(target);
        let result = match value {
            ValueKind::Good => self.check_order(&order),
            _ => self.check_failure(option, &order[spared..], previous),
        };
        result.map_err(|error| format!("{option} is {value:?}: {error}"))
    }

    fn check_order(&mut self, previewed: &[SlotName]) -> Result<(), String> {
        let order = self.roll_out()?.order;
        if order != previewed || order.len() != usize::from(self.model.target.members) {
            return Err(format!(
                "the preview had {previewed:?}, and the order was {order:?}"
            ));
        }
        Ok(())
    }

    /// Checks that the update fails at the first of the `remaining` pods and leaves the other pods
    /// alone, and that the cluster then recovers.
    fn check_failure(
        &mut self,
        option: &str,
        remaining: &[SlotName],
        previous: Target,
    ) -> Result<(), String> {
        // Keep the simulated operator from retrying the failed update.
        self.only_obeys = true;
        let tasks_of_others = |world: &World| -> Vec<TaskId> {
            let tasks = world
                .tasks
                .iter()
                .filter(|(_, task)| remaining[1..].contains(&task.spec.pod));
            tasks.map(|(id, _)| id.clone()).collect()
        };
        let untouched = tasks_of_others(self);
        let target = self.model.target.clone();
        let minor = |target: &Target| target.program.version.map(|version| version.minor);
        let has_launched = self.updates.value == ValueKind::FailsAtLaunch;
        // A minor upgrade that fails at the last member may be irreversible: etcd can raise the
        // cluster version as soon as the last old member stops.
        let is_irreversible =
            has_launched && remaining.len() == 1 && minor(&target) != minor(&previous);
        let may_halt = is_irreversible || (has_launched && !target.update_rollback);
        let required_voters = usize::from(target.members) - usize::from(may_halt);

        self.run_until(FAILURE_TIMEOUT_TICKS, |world| {
            world.advises_cancel(option) && world.serving_voters() >= required_voters
        })?;
        for _ in 0..15 {
            let until = self.tick + 10;
            self.run_until(10, |world| world.tick >= until)?;
            if !self.advises_cancel(option)
                || self.serving_voters() < required_voters
                || tasks_of_others(self) != untouched
            {
                return Err(format!(
                    "the failure does not last, or has spread: {:?}",
                    self.conditions()
                ));
            }
        }

        self.updates.tasks_awaiting_trial.clear();
        let mut next = previous;
        if is_irreversible {
            next = target.clone();
            next.tuning.snapshot_count += 1;
        }
        self.restart_with_target(next);
        // Reverting a switch to TLS needs an approval, so in that case the operator may do more
        // than `status` advises.
        self.only_obeys = target.tls == TlsStage::Off;
        self.roll_out()?;
        self.run_until(FAILURE_TIMEOUT_TICKS, World::is_reported_healthy)
    }

    /// Whether the most urgent condition in `status` is the failed update of `option`, with `update
    /// cancel` as a remedy. While no voter serves, the more urgent loss of quorum is ignored.
    fn advises_cancel(&mut self, option: &str) -> bool {
        let mut conditions = self.conditions();
        if self.serving_voters() == 0 {
            conditions.retain(|condition| condition.code != Code::NoQuorum);
        }
        most_urgent(&conditions).is_some_and(|step| {
            let is_explained = [Code::UpdateFailed, Code::NoRoomToGrow]
                .contains(&step.code)
                && step.cause.contains(option);
            is_explained
                && step
                    .remedies
                    .iter()
                    .any(|remedy| remedy.actions.contains(&Action::CancelUpdate))
        })
    }

    pub(super) fn serving_voters(&self) -> usize {
        let members = self.current_cluster().unwrap().members.values();
        members
            .filter(|member| !member.is_learner && member.serves(self.tick))
            .count()
    }
}
