//! The stand-ins for agents and executors, and what probes see.

use super::sources::{self, Source};
use super::*;
use crate::etcd::Wal;

/// Executors tell every so many ticks how much room their disks have.
const TELLS_ROOM_EVERY: u64 = 30;

/// An executor sees every so many ticks how far its member's log has come.
const SEES_LOG_EVERY: u64 = 5;

/// Volumes are copied every so many ticks.
const COPIED_EVERY: u64 = 20;

/// The scheduler looks at certificates every so many ticks.
const SEES_CERTIFICATES_EVERY: u64 = 10;

impl World {
    pub(super) fn agents_step(&mut self) {
        for number in 0..self.agents.len() {
            let down_until = self.agents[number].down_until;
            let down = down_until > self.tick;
            let ids: Vec<TaskId> = self
                .tasks
                .iter()
                .filter(|(_, task)| task.agent == number)
                .map(|(id, _)| id.clone())
                .collect();
            for id in ids {
                let told = self.tasks[&id].told_unreachable;
                let long_down = down && down_until - self.tick > UNREACHABLE_AFTER_TICKS;
                if long_down && !told {
                    self.tell(&id, TaskVerdict::Alive(TaskState::Unreachable), None);
                    if let Some(task) = self.tasks.get_mut(&id) {
                        task.told_unreachable = true;
                    }
                } else if !down && told {
                    if let Some(task) = self.tasks.get_mut(&id) {
                        task.told_unreachable = false;
                    }
                    self.reconcile(&id, None);
                }
            }
            if down {
                self.agents[number].offered = None;
            }
        }
    }

    pub(super) fn executors_step(&mut self) -> Result<(), String> {
        for id in self.tasks.keys().cloned().collect::<Vec<_>>() {
            let reachable = self.agents[self.tasks[&id].agent].down_until <= self.tick;
            match self.tasks[&id].phase {
                TaskPhase::Preparing(ready) | TaskPhase::Crashed(ready)
                    if ready <= self.tick =>
                {
                    self.start_etcd(&id)?;
                }
                TaskPhase::Up { told } if reachable => self.report(&id, told),
                TaskPhase::Stopping(until) if until <= self.tick && reachable => {
                    self.end_task(&id, TaskEnd::Killed, None);
                }
                TaskPhase::HostOff(until) if until <= self.tick => {
                    self.end_task(&id, TaskEnd::Gone, None);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// What the real executor's data gate decides, in a few lines.
    pub(super) fn start_etcd(&mut self, id: &TaskId) -> Result<(), String> {
        let task = &self.tasks[id];
        let (spec, placement, agent) =
            (task.spec.clone(), task.placement.clone(), task.agent);
        let seen_log = task.seen_log;
        if self.updates.fails_launch_of(task) {
            // Either Mesos cannot start the container, or etcd exits in it.
            if agent.is_multiple_of(2) {
                return self.crash_again(id);
            }
            self.end_task(id, TaskEnd::Failed, None);
            return Ok(());
        }
        // On a virtual network, a member has a name and listens on every address.
        if spec.listen_host.is_none() && spec.advertise_host != self.agents[agent].address
        {
            let refusal = Refusal::AddressUnusable {
                address: spec.advertise_host,
                why: "not here".into(),
            };
            self.end_task(id, TaskEnd::Failed, Some(Phase::Refused(refusal)));
            return Ok(());
        }
        if !spec.paused && self.disk_of(id).is_some_and(|disk| disk.is_read_only) {
            let why = "Read-only file system (os error 30)".into();
            self.end_task(
                id,
                TaskEnd::Failed,
                Some(Phase::Refused(Refusal::VolumeUnusable {
                    why,
                    errno: Some(30),
                })),
            );
            return Ok(());
        }
        self.prepare_data_directory(id);
        let Some(disk) = self.agents[agent]
            .reserved
            .get_mut(&placement.reservation_id)
            .and_then(|held| held.volumes.get_mut(&placement.volume_id))
        else {
            self.end_task(id, TaskEnd::Failed, None);
            return Ok(());
        };
        if self.faults.until > self.tick && self.chance.once_in(40) {
            let refusal = Refusal::VolumeUnusable {
                why: "No space left on device (os error 28)".into(),
                errno: Some(28),
            };
            self.end_task(id, TaskEnd::Failed, Some(Phase::Refused(refusal)));
            return Ok(());
        }
        if spec.paused {
            let phase = match (&disk.guard, spec.generation.is_reader()) {
                (Some((found, _)), true) => Phase::Holds {
                    cluster_id: found.cluster_id,
                    member_id: found.member_id,
                    started_ms: disk.started.0,
                    members: Some(disk.started.1),
                    last_pod: disk.wal.as_ref().and_then(|wal| wal.last_pod),
                },
                (None, false) if spec.identity.is_unknown() => {
                    return self.refuse_without_data(id);
                }
                _ => Phase::Paused,
            };
            let running = TaskVerdict::Alive(TaskState::Running);
            self.update(id, running, Some(phase));
            self.tasks.get_mut(id).unwrap().phase = TaskPhase::Paused;
            return Ok(());
        }
        let never_start = [operator::NEVER_STARTS, operator::IS_REFUSED];
        if never_start.contains(&spec.tuning.heartbeat_interval_ms) {
            return self.crash_again(id);
        }
        let Some(identity) = lost_state::launched_identity(disk, &spec) else {
            return self.refuse_without_data(id);
        };
        if let Some(task) = self.tasks.get_mut(id) {
            task.spec.identity = identity.clone();
        }
        let missing = match (&disk.guard, &disk.wal) {
            (None, _) => spec.history.was_started || seen_log.is_some(),
            (Some((found, wal_seen)), wal) => {
                let was_lost =
                    self.stored.adopted_at().is_some() || !self.stored.has_begun();
                if *found != identity && was_lost {
                    let refusal = Refusal::ForeignData {
                        found: format!("{found:?}"),
                    };
                    let refused = Some(Phase::Refused(refusal));
                    self.end_task(id, TaskEnd::Failed, refused);
                    return Ok(());
                }
                if *found != identity {
                    return Err(format!("{} found foreign data {found:?}", spec.pod));
                }
                *wal_seen && wal.is_none()
            }
        };
        if missing {
            let refusal = Refusal::DataMissing {
                what: "no WAL".into(),
            };
            self.end_task(id, TaskEnd::Failed, Some(Phase::Refused(refusal)));
            return Ok(());
        }
        let recorded = spec.history.reached.map(|reached| reached.index);
        let reached = recorded.max(seen_log).unwrap_or_default();
        let ends_at = disk.wal.as_ref().map_or(0, |wal| wal.log);
        if ends_at < reached {
            let at = |index| LogPosition { term: 0, index };
            let refusal = Refusal::DataBehind {
                ends_at: at(ends_at),
                reached: at(reached),
            };
            self.end_task(id, TaskEnd::Failed, Some(Phase::Refused(refusal)));
            return Ok(());
        }
        disk.guard = Some((identity.clone(), disk.wal.is_some()));
        disk.started = (self.liar.wall_clock_time(self.now).0, spec.peers.len());
        let (_, ids) = identify(&identity.token, &spec.peers)?;
        let initial_members = ids.into_iter().zip(spec.peers.clone());
        let initial_members: Vec<(MemberId, String, String)> = initial_members
            .map(|(id, it)| (id, it.name, it.peer_url))
            .collect();
        let initial_members =
            (spec.start == ClusterStart::New).then_some(&initial_members[..]);
        let mut copy = disk.clone();
        // The agent has this on its disk before etcd starts.
        self.update(
            id,
            TaskVerdict::Alive(TaskState::Starting),
            Some(Phase::EtcdStarted),
        );
        if copy.wal.as_ref().is_some_and(|wal| wal.is_damaged) {
            if self.tasks[id].crashes < 2 {
                return self.crash_again(id);
            }
            let what = "invalid database".into();
            self.end_task(
                id,
                TaskEnd::Failed,
                Some(Phase::Refused(Refusal::DataDamaged { what })),
            );
            return Ok(());
        }
        let version = self.tasks[id].version;
        let authority = self.stored.ca_state();
        let tls = Tls {
            stage: spec.tls,
            signed_by: authority.signs_for_peers(),
            trusts: authority.trusted(),
        };
        self.etcd.start(
            &identity,
            &mut copy,
            initial_members,
            (version, tls),
            self.tick,
        )?;
        self.etcd
            .name(&identity, &spec.pod.task_name(), &spec.advertise_host);
        copy.guard = Some((identity, true));
        if let Some(disk) = self.agents[agent]
            .reserved
            .get_mut(&placement.reservation_id)
            .and_then(|held| held.volumes.get_mut(&placement.volume_id))
        {
            *disk = copy;
        }
        if let Some(task) = self.tasks.get_mut(id) {
            task.seen_log = task.seen_log.max(Some(ends_at));
            task.phase = TaskPhase::Up {
                told: Told::Started,
            };
        }
        Ok(())
    }

    fn refuse_without_data(&mut self, id: &TaskId) -> Result<(), String> {
        let what = "no data of a member".into();
        let refusal = Refusal::DataMissing { what };
        self.end_task(id, TaskEnd::Failed, Some(Phase::Refused(refusal)));
        Ok(())
    }

    /// etcd ends at once, and its executor tries again a little later.
    pub(super) fn crash_again(&mut self, id: &TaskId) -> Result<(), String> {
        let tick = self.tick;
        let task = self.tasks.get_mut(id).ok_or("no such task")?;
        task.phase = TaskPhase::Crashed(tick + 2);
        task.crashes += 1;
        let phase = Phase::Crashed {
            exit: "exit status 1".into(),
            last_log_lines: Vec::new(),
            crashes: task.crashes,
            restart_in_ms: 2_000,
        };
        let starting = TaskVerdict::Alive(TaskState::Starting);
        self.update(id, starting, Some(phase));
        Ok(())
    }

    pub(super) fn report(&mut self, id: &TaskId, told: Told) {
        let identity = self.tasks[id].spec.identity.clone();
        let member = self
            .etcd
            .clusters
            .get(&identity.cluster_id)
            .and_then(|cluster| cluster.members.get(&identity.member_id));
        let serving = member.is_some_and(|member| member.serving);
        let told_now = match told {
            Told::Started if serving => {
                let phase = self.answering(id);
                self.update(id, TaskVerdict::Alive(TaskState::Running), Some(phase));
                Told::Answering
            }
            other => other,
        };
        if let Some(task) = self.tasks.get_mut(id) {
            task.phase = TaskPhase::Up { told: told_now };
        }
    }

    /// Logs of running members are on their disks at all times. Their executors look at
    /// them now and then.
    pub(super) fn save_logs(&mut self) {
        for task in self.tasks.values_mut() {
            let identity = &task.spec.identity;
            let member = self
                .etcd
                .clusters
                .get(&identity.cluster_id)
                .and_then(|cluster| cluster.members.get(&identity.member_id));
            let running = member.and_then(|member| Some((member.running?, member)));
            let disk = self.agents[task.agent]
                .reserved
                .get_mut(&task.placement.reservation_id)
                .and_then(|held| held.volumes.get_mut(&task.placement.volume_id));
            if let (Some((log, member)), Some(disk)) = (running, disk)
                && let Some(wal) = &mut disk.wal
            {
                // A member learns the membership with its log.
                let cluster = &self.etcd.clusters[&identity.cluster_id];
                if log >= cluster.committed {
                    wal.last_pod = cluster.last_pod();
                }
                wal.log = log;
                (wal.data, wal.term, wal.uncommitted) =
                    (member.data, member.term, member.uncommitted);
                if self.tick.is_multiple_of(SEES_LOG_EVERY) {
                    task.seen_log = Some(log);
                }
            }
        }
    }

    /// Somebody copies all volumes now and then.
    pub(super) fn copy_volumes(&mut self) {
        if !self.tick.is_multiple_of(COPIED_EVERY) {
            return;
        }
        for held in self
            .agents
            .iter_mut()
            .flat_map(|it| it.reserved.values_mut())
        {
            held.copies = [held.volumes.clone(), std::mem::take(&mut held.copies[0])];
        }
    }

    /// What a member answers, if it serves.
    pub(super) fn answer_of(&self, identity: &Identity) -> Option<MemberAnswer> {
        let cluster = self.etcd.clusters.get(&identity.cluster_id)?;
        let member = cluster.members.get(&identity.member_id)?;
        let (storage_version, downgrade_to) = member.tells(cluster.agreed);
        let members = cluster.members.iter().map(|(id, member)| MemberSeen {
            member_id: *id,
            name: member.name.clone(),
            peer_urls: vec![member.peer_url.clone()],
            is_learner: member.is_learner,
        });
        let leader = cluster.leader.filter(|_| !member.is_cut_off);
        (member.serving && !member.hangs).then(|| MemberAnswer {
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
            version: member.version.to_string(),
            storage_version,
            downgrade_to,
            leader,
            raft_term: member.term,
            raft_index: member.running.unwrap_or(0),
            raft_applied_index: member.is_stuck_at.or(member.running).unwrap_or(0),
            db_size_bytes: member.file_bytes,
            db_size_in_use_bytes: cluster.space.history_bytes,
            is_learner: member.is_learner,
            errors: cluster.alarms(),
            linearizable: leader.is_some() && member.serves(self.tick),
            members: members.collect(),
        })
    }

    /// The scheduler asks where its state has a task.
    pub(super) fn probe(&mut self) {
        for (pod, slot) in self.model.state.slots().iter() {
            let Some(launch) = slot.running() else {
                continue;
            };
            let task = self.tasks.get(&launch.task_id);
            let mut answer = task.and_then(|task| self.answer_of(&task.spec.identity));
            // Without a quorum, etcd does not come to ask for a user.
            let serves = answer.as_ref().is_some_and(|it| it.linearizable);
            if let Some(answer) = &mut answer {
                self.liar.distort(pod, answer);
            }
            let unheard = task.and_then(|task| self.injected_probe_error(task.agent));
            let answer = match unheard
                .clone()
                .filter(|unheard| serves || !unheard.wants_user)
            {
                Some(unheard) => Err(unheard),
                None => answer.ok_or_else(|| "connection refused".into()),
            };
            let agent = task.map_or(usize::MAX, |task| task.agent);
            let probed = self.sources.deliver(
                Source::Probe,
                agent,
                Observation::Probe(pod, answer),
            );
            let is_confirmed = matches!(
                &probed,
                Some(Input::Observation(Observation::Probe(_, Ok(answer)))) if answer.linearizable
            );
            let is_check_due = self
                .tick
                .is_multiple_of(sources::CLIENT_CHECK_INTERVAL_TICKS)
                || !member_status::of(&self.model, pod).is_serving();
            if is_confirmed && is_check_due {
                let result = sources::client_check(serves && unheard.is_none());
                let checked = Observation::ClientCheck(pod, result);
                self.inbox.extend(self.sources.deliver(
                    Source::ClientCheck,
                    agent,
                    checked,
                ));
            }
            self.inbox.extend(probed);
        }
    }

    /// The certificates that the scheduler sees at members' ports.
    pub(super) fn see_certificates(&mut self) {
        if !self.tick.is_multiple_of(SEES_CERTIFICATES_EVERY) {
            return;
        }
        for (index, pod) in self.model.state.slots().iter() {
            let member_id = pod.membership().member_id();
            let mut clusters = self.etcd.clusters.values();
            let member = clusters.find_map(|it| it.members.get(&member_id?));
            let Some(member) = member.filter(|member| member.serving) else {
                continue;
            };
            let task = pod
                .running()
                .and_then(|launch| self.tasks.get(&launch.task_id));
            let has_expired = task.is_some_and(|task| {
                self.hidden
                    .agents_with_expired_certificate
                    .contains(&task.agent)
            });
            let peers = member
                .tls
                .stage
                .has_certificates()
                .then(|| CertificateSeen {
                    serial: String::new(),
                    authority: Some(member.tls.signed_by),
                    expires: if has_expired {
                        Timestamp(0)
                    } else {
                        Timestamp(u64::MAX)
                    },
                });
            let seen = CertificatesSeen {
                clients: peers.clone(),
                peers,
            };
            let pod = index;
            self.inbox.push(Event::CertificatesSeen { pod, seen });
        }
    }

    pub(super) fn hears_executor(&self, agent: usize) -> bool {
        self.agents[agent].down_until <= self.tick
            && !self.are_executor_messages_lost()
            && !self.permanent.silences_executor(agent)
            && !self.sources.is_silent(Source::Executor, agent)
    }

    /// What executors tell of their volumes: full ones are found, and emptied in the end.
    pub(super) fn tell_room(&mut self) {
        let is_due = self.tick.is_multiple_of(TELLS_ROOM_EVERY);
        let is_troubled = self.faults.maintenance > 0 && self.faults.until > self.tick;
        for (id, task) in &self.tasks {
            let agent = &self.agents[task.agent];
            let answer = self.answer_of(&task.spec.identity);
            let serves = answer.is_some_and(|answer| answer.linearizable);
            let is_news = self.shut_out.last_seen_serving.insert(id.clone(), serves)
                != Some(serves);
            if is_news && serves {
                self.view.serving_since.insert(id.clone(), self.tick);
            } else if is_news {
                self.view.serving_since.remove(id);
            }
            let is_due = is_due || is_news || !serves && self.tick.is_multiple_of(10);
            if !is_due || !self.hears_executor(task.agent) {
                continue;
            }
            let held = agent.reserved.get(&task.placement.reservation_id);
            let disk = held.and_then(|held| held.volumes.get(&task.placement.volume_id));
            let wal = disk.and_then(|disk| disk.wal.as_ref());
            let is_full = is_troubled && self.chance.once_in(4);
            if serves && !task.spec.generation.is_reader() {
                self.store.forget_offers(&task.placement.reservation_id);
            }
            let is_short = self
                .store
                .is_short_of_space(&task.placement.reservation_id, self.tick);
            self.inbox.push(Event::RoomTold(RoomReport {
                format: FORMAT,
                pod: task.spec.pod,
                generation: task.spec.generation,
                volume_free_bytes: if is_full {
                    0
                } else if is_short {
                    super::store::SHORT_FREE_BYTES
                } else {
                    1 << 40
                },
                snapshot_bytes: None,
                log_end: (!serves)
                    .then(|| wal.map_or_else(LogPosition::default, Wal::end)),
                data_bytes: None,
                set_aside_bytes: None,
                is_paused: task.spec.paused,
                etcd: Some(EtcdSigns {
                    serves,
                    open_files: matches!(task.phase, TaskPhase::Up { .. }).then_some(
                        etcd_launch::OpenFiles {
                            used: 50,
                            limit: 1 << 20,
                        },
                    ),
                }),
            }));
        }
    }
}
