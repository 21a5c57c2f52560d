//! An operator who tells plans this and that, and looks whether it is obeyed.

use etcd_conditions::{Action, Code, Condition};
use etcd_planner::WaitingReason;
use etcd_planner::changes::{agents, defragment, pause, replacement, restart, restore};
use etcd_planner::commands::validation::{Command, CommandRefusal};
use etcd_planner::health::assess;
use etcd_planner::model::overrides::{PhaseName, PlanName, PlanPart};
use etcd_planner::model::plan_command::{PlanCommand, PlanVerb};
use etcd_planner::model::programs::EtcdVersion;
use etcd_planner::model::state::ShutdownStage;
use etcd_planner::model::state::{
    EndKind, MaintenanceRequest, MembersPhase, Membership, Placement, ReplaceCause,
    ReplaceLocation, ReplaceOptions, Slot,
};
use etcd_planner::model::versions;

use super::*;

/// A heartbeat interval with which no etcd of this world starts.
pub(super) const NEVER_STARTS: u64 = 13;

/// One that every etcd of this world refuses at once.
pub(super) const IS_REFUSED: u64 = 14;

/// Memory that no agent of this world has.
const MORE_THAN_THERE_IS: u64 = 9_000;

/// Versions of etcd that operators want, minor and patch.
const ETCDS: [(u16, u16); 6] = [(5, 29), (5, 30), (5, 33), (6, 11), (6, 14), (7, 1)];

/// When all is to become well in the end, the operator lets everything go on,
/// once in so many ticks.
const GOES_ON_EVERY: u64 = 10;

/// A member that has not answered for so long is reset.
const LONG_SILENT: Duration = Duration::from_secs(300);

/// What the operator remembers: the scheduler may forget nothing of it.
#[derive(Default)]
pub(super) struct Operator {
    /// The deploy plan was told to begin nothing new.
    paused: bool,
}

impl World {
    pub(super) fn operator_step(&mut self) {
        if self.faults.uninstalled_at.is_some_and(|at| self.tick >= at) {
            if self.stored.uninstall().is_none() {
                self.inbox.push(
                    Command::Uninstall {
                        skip_lost_agents: false,
                        service: "etcd".into(),
                    }
                    .by("alice"),
                );
            }
            return;
        }
        self.stop_or_start_cluster();
        if self.faults.follows_status() {
            self.follow_status();
        } else if self.obeys && self.tick.is_multiple_of(GOES_ON_EVERY) {
            match self.faulty()
                && self.shut_out.restores_hastily
                && self.chance.once_in(4)
            {
                true => self.restore_hastily(),
                false => self.apply_advised_remedies(),
            }
        }
        if self.faulty() {
            if self.faults.commands > 0 && self.chance.once_in(self.faults.commands) {
                let verb = PlanVerb::ALL[self.pick(6)];
                let part = self.some_part();
                self.tell_plan(verb, part);
            }
            let changes = self.faults.changes;
            if changes > 0 && self.chance.once_in(changes) {
                self.change_what_is_wanted();
            }
            let etcds = self.faults.etcds;
            if etcds > 0 && self.chance.once_in(etcds) {
                self.set_etcd();
            }
            let resizes = self.faults.resizes;
            if resizes > 0 && self.chance.once_in(resizes) {
                self.set_resources();
            }
            let hands = self.faults.hands;
            if hands > 0 && self.chance.once_in(hands) {
                self.work_by_hand();
            }
            let maintains = self.faults.maintenance;
            if maintains > 0 && self.chance.once_in(maintains) {
                self.ask_for_maintenance();
            }
            if let Some(pair) = self.faults.pair {
                self.give_two_commands(pair);
            }
            let replaces = self.faults.replacements;
            if replaces > 0 && self.chance.once_in(replaces) {
                self.replace_a_pod();
            }
        } else if self.tick.is_multiple_of(GOES_ON_EVERY) && !self.only_obeys {
            for plan in PlanName::ALL {
                self.tell_plan(PlanVerb::Continue, PlanPart::plan(plan));
            }
            // The whole plan leaves out the volumes that nobody has read.
            for former in self.stored.left_volumes().to_vec() {
                if self.volumes_reported_unsaved().contains(former.id()) {
                    self.release_volumes(former.pod().slot());
                }
            }
            let forced = self.model.state.overrides().forced.iter();
            let forced: BTreeSet<PlanName> = forced.map(|step| step.plan).collect();
            for plan in forced {
                self.tell_plan(PlanVerb::Restart, PlanPart::plan(plan));
            }
            if self
                .model
                .state
                .slots()
                .values()
                .any(|pod| pod.update_failure().is_some())
            {
                self.tell_plan(PlanVerb::Restart, PlanPart::plan(PlanName::Update));
            }
            // Also those that are not wanted any more: a paused one does not leave.
            let pods = self.model.state.slots().names();
            let resumed = pods.map(|pod| Command::ResumePod { pod }.by("alice"));
            self.inbox.extend(resumed);
            let dead = self.agents.iter().filter(|agent| agent.is_dead);
            let gone = dead.map(|agent| {
                Command::AgentGone {
                    host: Hostname(agent.host.clone()),
                }
                .by("alice")
            });
            self.inbox.extend(gone);
            self.give_up_unknown_agents();
            self.remove_what_is_no_pods();
            self.reset_older_copies();
            self.begin_anew();
            self.begin_without_data();
            self.discard_what_cannot_be_saved();
            self.add_a_missing_agent();
            if self.model.target.needs.mem == Megabytes(MORE_THAN_THERE_IS) {
                self.set_needs(1024, 2379, 5120, false);
            }
            let heartbeat = self.model.target.tuning.heartbeat_interval_ms;
            if [NEVER_STARTS, IS_REFUSED].contains(&heartbeat) {
                self.set_target(self.model.target.members, 100);
            } else {
                self.want_an_etcd_that_works();
            }
        }
    }

    /// An agent has returned as another one, without the pod's reservation.
    fn give_up_unknown_agents(&mut self) {
        for place in self
            .stored
            .slots()
            .values()
            .flat_map(|slot| slot.placement())
        {
            let has_it = |it: &Agent| {
                it.id == place.agent_id || it.reserved.contains_key(&place.reservation_id)
            };
            if self.obeys && !self.agents.iter().any(has_it) {
                let host = place.hostname.clone();
                self.inbox.push(Command::AgentGone { host }.by("alice"));
            }
        }
    }

    /// The status says that the agents cannot hold all members.
    fn add_a_missing_agent(&mut self) {
        let waiting = self.decide().waiting;
        let is_missing =
            |why: &WaitingReason| why.condition_code() == Code::CannotBePlaced;
        let has_died = self.agents.iter().any(|agent| agent.is_dead);
        if has_died && waiting.values().any(is_missing) {
            self.add_an_agent();
        }
    }

    /// What the status names after a loss of all data, or of the state store during the birth.
    fn begin_without_data(&mut self) {
        let conditions = self.conditions();
        let awaits_backup = |condition: &Condition| {
            condition.code == Code::NoQuorum && !self.model.state.cluster().is_formed()
        };
        if conditions.iter().any(awaits_backup)
            && restore::validate_backup_restore(&self.model, &[]).is_ok()
        {
            self.restore_a_backup();
        }
        let mut remedies = conditions.iter().flat_map(|condition| &condition.remedies);
        let is_uninstall = |action: &Action| matches!(action, Action::Uninstall { .. });
        if remedies.any(|remedy| remedy.actions.iter().any(is_uninstall))
            && self.formed.is_empty()
        {
            self.install_again();
        } else if self.model.state.cluster().is_identity_unknown() {
            // In doubt, an adoption leaves the choice to the operator.
            let has_choice = |condition: &&Condition| {
                let needs_choice = |row: &etcd_conditions::Candidate| {
                    row.action.is_some() || row.obstacle.as_deref() == Some("unreachable")
                };
                condition.candidates.iter().any(needs_choice)
            };
            if let Some(outage) = conditions.iter().find(has_choice) {
                self.follow_advice(outage);
            }
        }
    }

    /// The quorum is lost for good, and the status names the command.
    fn begin_anew(&mut self) {
        let by = || "alice".to_owned();
        let can_begin = |pod: &SlotName| {
            self.faults.reseeds
                && restore::validate_reseed(&self.model, *pod, &[]).is_ok()
        };
        let pods = self.model.state.slots().names().filter(can_begin);
        // The command shows how new the data of each member is.
        let newest = pods.max_by_key(|pod| self.log_of(*pod));
        if let Some(pod) = newest {
            self.note(|| format!("re-bootstrap from the data of {pod}"));
            let (fenced, by) = (Vec::new(), by());
            self.inbox.push(Command::Reseed { pod, fenced }.by(by));
        }
    }

    fn log_of(&self, pod: SlotName) -> u64 {
        let id = self.model.state.identity_of(pod).map(|it| it.member_id);
        let reserved = self.agents.iter().flat_map(|agent| agent.reserved.values());
        let disks = reserved.flat_map(|held| held.volumes.values());
        let logs = disks.filter_map(|disk| disk.wal.as_ref());
        let its = logs.filter(|wal| Some(wal.identity.member_id) == id);
        its.map(|wal| wal.log).max().unwrap_or_default()
    }

    /// The right disk is gone, so members with an older one begin anew.
    fn reset_older_copies(&mut self) {
        let how = ReplaceOptions {
            place: ReplaceLocation::InPlace,
            force: false,
        };
        let pods = self.model.state.slots().iter().filter(|(_, pod)| {
            let end = pod.launch().and_then(|launch| launch.end.as_ref());
            end.is_some_and(|end| end.kind == EndKind::DataBehind)
        });
        // Or those that are silent while the others serve.
        let silent = self.model.state.slots().iter().filter(|(name, _)| {
            let since = self.model.seen(*name).silent_since();
            since.is_some_and(|since| self.now.since(since) >= LONG_SILENT)
        });
        let pods = pods.chain(silent);
        let resets = pods.filter(|(pod, _)| {
            replacement::validate(&assess(&self.model), *pod, how, ReplaceCause::Operator)
                .is_ok()
        });
        let resets = resets.map(|(pod, _)| Command::ReplacePod { pod, how }.by("alice"));
        self.inbox.extend(resets.collect::<Vec<_>>());
    }

    pub(super) fn pick(&mut self, of: u64) -> usize {
        usize::try_from(self.chance.below(of)).unwrap()
    }

    fn some_part(&mut self) -> PlanPart {
        let plan = match self.faults.changes {
            0 => [PlanName::Deploy, PlanName::Recovery][self.pick(2)],
            _ => PlanName::ALL[self.pick(PlanName::ALL.len() as u64)],
        };
        let pod = SlotName::of(u16::try_from(self.pick(3)).unwrap());
        match self.pick(4) {
            0 | 1 => PlanPart::plan(plan),
            2 => PlanPart::phase(plan, PhaseName::of(plan, pod)),
            _ => PlanPart::step(plan, pod),
        }
    }

    /// As the event loop does: asked, judged, stored.
    fn replace_a_pod(&mut self) {
        let members = u64::from(self.model.target.members);
        let pod = SlotName::of(u16::try_from(self.pick(members)).unwrap());
        if self.chance.once_in(5) {
            let taken = replacement::validate_cancel(&assess(&self.model), pod).is_ok();
            self.note(|| format!("{pod} is not to be replaced: {taken}"));
            if taken {
                self.inbox.push(Command::CancelReplace { pod }.by("alice"));
            }
            return;
        }
        let place = [
            ReplaceLocation::Any,
            ReplaceLocation::Any,
            ReplaceLocation::InPlace,
            ReplaceLocation::Elsewhere,
        ][self.pick(4)];
        let force = self.chance.once_in(4);
        let how = ReplaceOptions { place, force };
        let taken =
            replacement::validate(&assess(&self.model), pod, how, ReplaceCause::Operator)
                .is_ok();
        self.note(|| format!("replace {pod}, {how:?}: {taken}"));
        if taken && self.model.state.slots().has(pod) {
            self.inbox
                .push(Command::ReplacePod { pod, how }.by("alice"));
        }
    }

    /// Two commands for two members: in one tick, or with a crash of the scheduler between.
    fn give_two_commands(&mut self, pair: u64) {
        let first_at = 40 + pair % 5;
        let crashes = (pair / 64).is_multiple_of(2);
        let second_at = first_at + u64::from(crashes);
        if self.tick == first_at {
            self.give_command(pair % 8, SlotName::of(0));
        }
        if self.tick == second_at {
            if crashes {
                self.crash();
                self.connect();
            }
            self.give_command(pair / 8 % 8, SlotName::of(2));
        }
    }

    fn give_command(&mut self, which: u64, pod: SlotName) {
        let by = || "alice".to_owned();
        let replace = |place, force| {
            Command::ReplacePod {
                pod,
                how: ReplaceOptions { place, force },
            }
            .by("alice")
        };
        let event = match which {
            0 => Command::PausePod { pod }.by(by()),
            1 => Command::RestartPod { pod }.by("alice"),
            2 => replace(ReplaceLocation::Any, false),
            3 => replace(ReplaceLocation::Any, true),
            4 => replace(ReplaceLocation::InPlace, false),
            5 => return self.set_target(self.model.target.members, 150),
            6 => Event::from(MaintenanceRequest {
                pod: Some(pod),
                keep_revisions: None,
                by: by(),
            }),
            _ => {
                return self
                    .set_target(1, self.model.target.tuning.heartbeat_interval_ms);
            }
        };
        self.note(|| format!("command: {event:?}"));
        self.inbox.push(event);
    }

    /// The scheduler judges a command when it takes it.
    pub(super) fn is_refused_now(&mut self, event: &Event) -> bool {
        let model = &self.model;
        let refused = match event {
            Event::Command {
                command: Command::AgentGone { host, .. },
                ..
            } => agents::validate_agent_gone(model, host).is_err(),
            Event::Command {
                command: Command::Reseed { pod, fenced, .. },
                ..
            } => restore::validate_reseed(model, *pod, fenced).is_err(),
            Event::Command {
                command:
                    Command::Restore {
                        without_saving: true,
                        fenced,
                        ..
                    },
                ..
            } => restore::validate_restore_without_saving(model, fenced).is_err(),
            Event::Command {
                command: Command::Restore { fenced, .. },
                ..
            } => restore::validate_backup_restore(model, fenced).is_err(),
            Event::Command {
                command: Command::PausePod { pod, .. },
                ..
            } => pause::judge(model, *pod).is_err(),
            Event::Command {
                command: Command::RestartPod { pod },
                ..
            } => restart::judge(model, *pod).is_err(),
            Event::Command {
                command: Command::ReplacePod { pod, how, .. },
                ..
            } => {
                replacement::validate(&assess(model), *pod, *how, ReplaceCause::Operator)
                    .is_err()
            }
            Event::Command {
                command:
                    Command::Maintain {
                        pod,
                        keep_revisions,
                    },
                by,
            } => {
                let request = &MaintenanceRequest {
                    pod: *pod,
                    keep_revisions: *keep_revisions,
                    by: by.clone(),
                };
                defragment::judge(model, request).is_err()
            }
            _ => false,
        };
        if refused {
            self.note(|| format!("refused: {event:?}"));
        }
        refused
    }

    /// Databases are to be defragmented, or that is to end.
    fn ask_for_maintenance(&mut self) {
        let plan = PlanPart::plan(PlanName::Maintenance);
        let verb = match self.pick(8) {
            0 => PlanVerb::Stop,
            1 => PlanVerb::ForceComplete,
            2 => PlanVerb::Interrupt,
            3 => PlanVerb::Continue,
            4 => PlanVerb::Restart,
            _ => {
                let members = u64::from(self.model.target.members);
                let pod = SlotName::of(u16::try_from(self.pick(members)).unwrap());
                let is_of_one = self.chance.once_in(3);
                let request = MaintenanceRequest {
                    pod: is_of_one.then_some(pod),
                    keep_revisions: (!is_of_one && self.chance.once_in(2)).then_some(5),
                    by: "alice".into(),
                };
                if defragment::judge(&self.model, &request).is_ok() {
                    self.note(|| format!("{request:?}"));
                    self.inbox.push(Event::from(request));
                }
                return;
            }
        };
        self.tell_plan(verb, plan);
    }

    fn change_what_is_wanted(&mut self) {
        let before = &self.model.target;
        let (members, heartbeat) = (before.members, before.tuning.heartbeat_interval_ms);
        let kind = match self.faults.lost_states {
            0 => self.pick(15),
            // A scheduler without its state does not know the other options of members.
            _ => [0, 2, 3, 14][self.pick(4)],
        };
        match kind {
            14 => self.restore_a_backup(),
            13 => self.tell_plan(PlanVerb::Start, PlanPart::plan(PlanName::RotateCa)),
            12 => self.set_tls(),
            10 | 11 => self.set_user(),
            8 | 9 => self.set_etcd(),
            7 => self.set_target(members, IS_REFUSED),
            6 => self.set_resources(),
            0 => {
                self.tell_plan(PlanVerb::Start, PlanPart::plan(PlanName::RollingRestart))
            }
            1 => self.set_target(members, NEVER_STARTS),
            2 => {
                let members = [1, 3, 5][self.pick(3)];
                if usize::from(members) <= self.agents.len() {
                    self.set_target(members, heartbeat);
                }
            }
            _ => {
                let heartbeat = [100, 150, 200][self.pick(3)];
                self.set_target(members, heartbeat);
            }
        }
    }

    pub(super) fn restore_a_backup(&mut self) {
        // The command is applied later, and a stop may be complete by then.
        let shutdown = self.model.state.cluster().shutdown();
        if shutdown.is_none_or(|shutdown| shutdown.stage == ShutdownStage::Starting)
            && restore::validate_backup_restore(&self.model, &[]).is_ok()
        {
            self.note(|| "restore a backup".to_owned());
            let (backup, by) = ("1".into(), "alice");
            self.inbox.push(
                Command::Restore {
                    backup,
                    deletes_old: false,
                    without_saving: false,
                    fenced: Vec::new(),
                }
                .by(by),
            );
        } else {
            self.tell_plan(PlanVerb::Stop, PlanPart::plan(PlanName::Restore));
        }
    }

    /// TLS is switched on or off.
    pub(super) fn set_tls(&mut self) {
        let mut target = Box::new(self.model.target.clone());
        target.tls = match target.tls {
            TlsStage::On => TlsStage::Off,
            _ => TlsStage::On,
        };
        self.note(|| format!("target: TLS {:?}", target.tls));
        let id = TargetId(format!("{}-{:?}", self.model.target_id.0, target.tls));
        self.inbox.push(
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

    /// Another user, whose members need volumes of their own.
    fn set_user(&mut self) {
        let user = ["root", "etcd"][self.pick(2)];
        self.note(|| format!("target: user {user}"));
        let mut target = Box::new(self.model.target.clone());
        target.user = user.into();
        let id = TargetId(format!("{}-{user}", self.model.target_id.0));
        self.inbox.push(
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

    /// Another etcd, or one before.
    fn set_etcd(&mut self) {
        let (minor, patch) = ETCDS[self.pick(ETCDS.len() as u64)];
        let version = EtcdVersion::new(3, minor, patch);
        self.note(|| format!("target: etcd {version}"));
        let mut target = Box::new(self.model.target.clone());
        let sum = format!("{minor:032}{patch:032}").parse().unwrap();
        target.program.checksums.insert("etcd".into(), sum);
        target.program.version = Some(version);
        // With options that go with it, or not.
        let heartbeat = [100, 100, 150, NEVER_STARTS][self.pick(4)];
        target.tuning.heartbeat_interval_ms = heartbeat;
        let id = TargetId(format!("{version}-{heartbeat}"));
        self.inbox.push(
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

    /// What the scheduler asks when it starts: whether what is wanted may come after
    /// what members were given.
    pub(super) fn wants_an_etcd_that_is_refused(&self, event: &Event) -> bool {
        let Event::Command {
            command: Command::ChangeTarget { target, .. },
            ..
        } = event
        else {
            return false;
        };
        let is_new = !self.model.target.program.has_same_etcd(&target.program);
        is_new && self.is_refused(target)
    }

    /// Whether members do not get the etcd of a target.
    fn is_refused(&self, target: &Target) -> bool {
        let launch_configs = self.model.state.launch_configs_in_use();
        let running: Vec<EtcdVersion> =
            launch_configs.filter_map(|it| it.program.version).collect();
        let wanted = target.program.version;
        wanted.is_some_and(|wanted| versions::judge(&running, wanted).is_err())
    }

    /// The newest etcd that a member has is wanted by all, if that which is wanted is
    /// refused for ever.
    fn want_an_etcd_that_works(&mut self) {
        if !self.is_refused(&self.model.target) {
            return;
        }
        let launch_configs = self.model.state.launch_configs_in_use();
        let Some(newest) = launch_configs.max_by_key(|it| it.program.version) else {
            return;
        };
        let mut target = Box::new(self.model.target.clone());
        target.program.clone_from(&newest.program);
        self.note(|| format!("target: the newest etcd, {:?}", target.program.version));
        let id = TargetId(format!("newest-{}", self.tick));
        self.inbox.push(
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

    /// Members are to have more memory or less, or another port; more than any agent
    /// has, too.
    fn set_resources(&mut self) {
        let mem = [1024, 1536, MORE_THAN_THERE_IS][self.pick(3)];
        let client_port = [2379, 2379, 2385][self.pick(3)];
        let volume = [5120, 5120, 6000, 4096][self.pick(4)];
        // Others fill some agents up, for a while.
        for number in 0..self.agents.len() {
            if self.chance.once_in(3) {
                self.agents[number].poor_until = self.tick + self.chance.below(150);
            }
        }
        // Also where there is nowhere to go to.
        let moves = self.chance.once_in(2);
        self.set_needs(mem, client_port, volume, moves);
    }

    fn set_needs(
        &mut self,
        mem: u64,
        client_port: u16,
        volume: u64,
        move_on_resize: bool,
    ) {
        self.note(|| format!("target: {mem} MB, port {client_port}, disk {volume} MB"));
        let mut target = Box::new(self.model.target.clone());
        target.needs.mem = Megabytes(mem);
        target.needs.client_port = client_port;
        target.needs.volume = Megabytes(volume);
        target.move_on_resize = move_on_resize;
        let id = TargetId(format!(
            "{}-{mem}-{client_port}-{volume}",
            self.model.target_id.0
        ));
        self.inbox.push(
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

    pub(super) fn set_target(&mut self, members: u16, heartbeat: u64) {
        self.note(|| format!("target: {members} members, heartbeat {heartbeat}"));
        let mut target = Box::new(self.model.target.clone());
        target.members = members;
        target.tuning.heartbeat_interval_ms = heartbeat;
        let id = TargetId(format!("t-{members}-{heartbeat}"));
        self.inbox.push(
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

    /// Somebody with a shell: pauses a pod, lets it go on, or changes the members
    /// behind the scheduler's back.
    fn work_by_hand(&mut self) {
        let members = u64::from(self.model.target.members);
        let pod = SlotName::of(u16::try_from(self.pick(members)).unwrap());
        let member = self
            .model
            .state
            .slots()
            .get(pod)
            .map(|pod| pod.membership());
        let enrolled = member.and_then(Membership::enrolled).cloned();
        match (self.pick(4), enrolled) {
            (0 | 1, _) => {
                let taken = pause::judge(&self.model, pod).is_ok();
                self.note(|| format!("pause {pod}: {taken}"));
                if taken {
                    let by = "alice";
                    self.inbox.push(Command::PausePod { pod }.by(by));
                }
            }
            (2, _) => {
                self.note(|| format!("resume {pod}"));
                self.inbox.push(Command::ResumePod { pod }.by("alice"));
            }
            // In peace the operator looks first whether a member is paused.
            (_, Some(_))
                if self.faults.breakage == u64::MAX
                    && self
                        .model
                        .state
                        .slots()
                        .values()
                        .any(|it| it.paused().is_some()) => {}
            (_, Some(enrolled)) => {
                let added_again = self.chance.once_in(2);
                let done = self.remove_by_hand(enrolled.member_id);
                self.note(|| format!("{pod} is removed by hand: {done:?}"));
                if done.is_ok() && added_again {
                    let done = self.add_learner(&enrolled.peer_url);
                    self.note(|| format!("{pod} is added by hand: {done:?}"));
                }
            }
            (_, None) => {}
        }
    }

    /// A member that was added by hand for a place that was given up since.
    fn remove_what_is_no_pods(&mut self) {
        let pods = self.model.state.slots().values();
        let known: BTreeSet<MemberId> = pods
            .clone()
            .filter_map(|pod| pod.membership().member_id())
            .collect();
        let adding: Vec<String> = pods
            .filter_map(|pod| match pod.membership() {
                Membership::Adding { peer_url } => Some(peer_url.clone()),
                _ => None,
            })
            .collect();
        let _ = self.with_quorum(|cluster| {
            cluster.members.retain(|id, member| {
                let is_ours = known.contains(id) || adding.contains(&member.peer_url);
                is_ours || !member.is_learner
            });
            Ok(())
        });
    }

    /// As etcd does, refuses what would cost quorum.
    pub(super) fn remove_by_hand(&mut self, id: MemberId) -> Result<(), String> {
        self.with_quorum(|cluster| {
            let voters = cluster
                .members
                .iter()
                .filter(|(_, member)| !member.is_learner);
            let others = voters.filter(|(voter, _)| **voter != id).count();
            let running = cluster.members.iter().filter(|(voter, member)| {
                **voter != id && !member.is_learner && member.running.is_some()
            });
            if others < 2 || running.count() < quorum::majority(others) {
                return Err("too few would be left".into());
            }
            cluster
                .members
                .remove(&id)
                .map(|_| ())
                .ok_or("member not found".into())
        })
    }

    /// Has a pod's retained volumes saved and deleted, and gives up those that cannot be saved.
    pub(super) fn release_volumes(&mut self, pod: SlotName) {
        let plan = PlanName::Decommission;
        let part = PlanPart::phase(plan, PhaseName::of(plan, pod));
        let release = Command::TellPlan {
            verb: PlanVerb::Continue,
            part: part.clone(),
        };
        let is_refused = matches!(
            release.validate(&self.model, String::new()),
            Err(CommandRefusal::Release(_))
        );
        let has_failed = etcd_planner::status::volumes::rows(&self.model)
            .iter()
            .any(|row| row.volume.pod().slot() == pod && row.state.failure().is_some());
        if is_refused || has_failed {
            self.inbox.push(Command::DiscardVolumes { pod }.by("alice"));
        } else if !self.is_saving() {
            self.tell_plan(PlanVerb::Continue, part);
        }
    }

    pub(super) fn tell_plan(&mut self, verb: PlanVerb, part: PlanPart) {
        let command = PlanCommand {
            verb,
            part,
            by: "alice".into(),
        };
        self.inbox.push(Event::from(command));
    }

    /// The command is stored, and so the operator has an answer.
    pub(super) fn note_taken(&mut self, command: &PlanCommand) {
        self.note(|| format!("taken: {command}"));
        if command.part != PlanPart::plan(PlanName::Deploy) {
            return;
        }
        self.operator.paused = match command.verb {
            PlanVerb::Interrupt | PlanVerb::Stop => true,
            PlanVerb::Continue | PlanVerb::Restart | PlanVerb::Start => false,
            PlanVerb::ForceComplete => self.operator.paused,
        };
    }

    /// While the deploy plan is paused nothing new is begun for its pods, however
    /// often the scheduler was killed meanwhile.
    pub(super) fn check_paused(
        &mut self,
        next: &PersistedState,
        command: Option<&PlanCommand>,
    ) -> Result<(), String> {
        let deploying = |state: &PersistedState, index: SlotName| {
            let deployed = state
                .slots()
                .get(index)
                .is_some_and(|pod| pod.is_deployed());
            !deployed && !state.overrides().is_forced(PlanName::Deploy, index)
        };
        let wanted = (0..self.model.target.members).map(SlotName::of);
        let complete = !wanted.clone().any(|index| deploying(next, index));
        // Nothing is left that could be paused, or the pause ends in this turn.
        self.operator.paused &= !complete;
        if !self.operator.paused || command.is_some() {
            return Ok(());
        }
        let is_held = |(index, slot): (SlotName, &Slot)| {
            matches!(slot.membership(), Membership::InitialMember(_))
                && deploying(next, index)
        };
        if self.stored.cluster().phase() == MembersPhase::Absent
            && next.slots().iter().any(is_held)
        {
            return Err("a cluster was founded while the plan was paused".into());
        }
        for index in wanted.filter(|index| deploying(next, *index)) {
            let (Some(before), Some(after)) =
                (self.stored.slots().get(index), next.slots().get(index))
            else {
                continue;
            };
            // An old member that gets its pod back brings its place along.
            let old = self.stored.slots().get(index.leaving());
            let is_new = |place: &Placement| {
                let old = old.and_then(|old| old.placement());
                old.is_none_or(|old| old.reservation_id != place.reservation_id)
            };
            let placed =
                before.placement().is_none() && after.placement().is_some_and(is_new);
            let added = *before.membership() == Membership::Absent
                && matches!(after.membership(), Membership::Adding { .. });
            if placed || added {
                return Err(format!("{index} was begun while the plan was paused"));
            }
        }
        Ok(())
    }
}
