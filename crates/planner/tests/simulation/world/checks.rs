//! The invariants that must hold after every simulation step, and at the end of a run.

use super::*;

impl World {
    /// Checks the invariants that every single planner decision must satisfy.
    pub(super) fn check_decision(&mut self, decision: &Decision) -> Result<(), String> {
        let mut accepted = BTreeSet::new();
        for effect in &decision.effects {
            if let Effect::Accept {
                offer_id,
                operations,
                ..
            } = effect
            {
                if !accepted.insert(offer_id.clone()) {
                    return Err(format!("{offer_id} accepted twice"));
                }
                for operation in operations {
                    if let OfferOperation::Launch(order) = operation {
                        self.check_launch(&order.spec, &decision.state)?;
                        self.record_adopted_start(
                            &order.spec,
                            &order.placement.reservation_id,
                        );
                    }
                }
            }
        }
        self.check_snapshot(decision)?;
        self.check_stopped_cluster(decision)?;
        let hosts: Vec<_> = decision
            .state
            .slots()
            .values()
            .filter_map(|pod| Some(&pod.placement()?.hostname))
            .collect();
        let distinct: BTreeSet<_> = hosts.iter().collect();
        if distinct.len() != hosts.len() {
            return Err(format!("hostname UNIQUE is broken: {hosts:?}"));
        }
        Ok(())
    }

    /// Checks that a snapshot has been taken before the first member of a formed cluster gets a
    /// different etcd binary.
    fn check_snapshot(&self, decision: &Decision) -> Result<(), String> {
        if !self.stored.cluster().is_formed() {
            return Ok(());
        }
        // The known launch configurations include those that a member can roll back to.
        let mut known_configs = self.stored.launch_configs().peekable();
        if known_configs.peek().is_none() {
            return Ok(());
        }
        let voters = quorum::voters(&self.stored);
        let is_serving =
            |voter: &&SlotName| member_status::of(&self.model, **voter).is_serving();
        // Without a serving majority, no snapshot is required: the new binary may be a patch that
        // the members cannot run without.
        if voters.iter().filter(is_serving).count() < quorum::majority(voters.len()) {
            return Ok(());
        }
        let known_binaries: Vec<_> = known_configs
            .map(|launch_config| &launch_config.program)
            .collect();
        let state = &decision.state;
        let has_new_binary = state.launch_configs_in_use().any(|launch_config| {
            !known_binaries
                .iter()
                .any(|it| it.has_same_etcd(&launch_config.program))
        });
        let snapshot = state.pre_upgrade_snapshot();
        // A restore needs no snapshot, because it saves the current data itself.
        let is_restoring = state.is_restoring();
        if has_new_binary
            && !is_restoring
            && snapshot.is_none_or(|it| it.target != self.model.target_id)
        {
            return Err("a member gets another etcd without a snapshot".into());
        }
        Ok(())
    }

    /// Checks that the persisted state stays within its size limit, and survives a round trip
    /// through JSON.
    pub(super) fn check_state_serialization(&self) -> Result<(), String> {
        let json = serde_json::to_vec(&self.stored).unwrap();
        if serde_json::from_slice::<PersistedState>(&json).unwrap() != self.stored {
            return Err("the state is not read as it was written".into());
        }
        let bytes = json.len();
        if bytes > etcd_planner::model::state::STATE_LIMIT_BYTES {
            return Err(format!("the state has {bytes} bytes"));
        }
        Ok(())
    }

    /// Checks the invariants of the persisted state. Above all, the cluster is bootstrapped only
    /// once, unless an operator restores it.
    pub(super) fn check_persisted_state(&mut self) -> Result<(), String> {
        let replaced = self.replaced_by_restore(&self.stored);
        match replaced {
            // The ID of the replaced cluster is unknown, so it may be any cluster that has formed.
            Some(ClusterId(0)) => self.formed.clear(),
            Some(replaced) => drop(self.formed.remove(&replaced)),
            None => {}
        }
        self.check_restore_loses_no_writes()?;
        self.check_promised_safety_backup()?;
        let cluster = self.stored.cluster();
        // After a loss of the state, the cluster's ID is unknown until a member has reported it.
        self.formed.extend(self.stored.formed_cluster_id());
        if let Some((id, why)) = cluster.id().zip(cluster.stop_reason()) {
            let writes = self
                .etcd
                .clusters
                .get(&id)
                .map_or(0, |cluster| cluster.committed);
            if writes > 0 && replaced != Some(id) {
                return Err(format!(
                    "a cluster with {writes} acknowledged writes is given up: {why}"
                ));
            }
        }
        if let Some(host) = &self.destroyed_data {
            return Err(format!("a member's volume was destroyed on {host}"));
        }
        if let Some(violation) = self.broken.take() {
            return Err(violation);
        }
        if self.formed.len() > 1 {
            return Err(format!("two clusters were formed: {:?}", self.formed));
        }
        Ok(())
    }

    fn check_launch(
        &self,
        spec: &LaunchSpec,
        next: &PersistedState,
    ) -> Result<(), String> {
        let replaced = self.replaced_by_restore(next);
        let is_replaced =
            |id: &ClusterId| [Some(*id), Some(ClusterId::UNKNOWN)].contains(&replaced);
        if spec.start == ClusterStart::New && !self.formed.iter().all(is_replaced) {
            return Err(format!(
                "{} is launched as new after the cluster formed",
                spec.pod
            ));
        }
        let is_known = !spec.identity.is_unknown();
        let running = is_known
            && self.tasks.values().any(|task| {
                task.spec.identity.member_id == spec.identity.member_id
                    && self.agents[task.agent].down_until <= self.tick
            });
        if running {
            return Err(format!("{} is launched while it runs", spec.pod));
        }
        Ok(())
    }

    /// Whether the service has converged: all pods of the target are healthy voters of the one
    /// formed cluster, and no work is pending for them.
    pub(crate) fn is_converged(&self) -> bool {
        let state = &self.model.state;
        let requested_at = state.rolling_restart().map(|request| request.since);
        let restarted_since = |pod: &etcd_planner::model::state::Slot| {
            let issued = pod.launch().map(|launch| launch.issued);
            requested_at.is_none_or(|since| issued.is_some_and(|issued| issued >= since))
        };
        let are_left_volumes_settled = state.left_volumes().iter().all(|volume| {
            let id = volume.id();
            let is_offered = || {
                self.agents
                    .iter()
                    .any(|agent| !agent.is_dead && agent.reserved.contains_key(id))
            };
            !(volume.awaits_operator()
                || self.volumes_reported_unsaved().contains(id) && is_offered())
        });
        let has_only_target_pods = are_left_volumes_settled
            && state.slots().values().count() == usize::from(self.model.target.members);
        state.cluster().is_formed()
            && state.cluster().shutdown().is_none()
            && state.maintenance().open().is_none()
            && state.ca_state().rotation.is_none()
            && !state.is_restoring()
            && has_only_target_pods
            && self.are_restore_leftovers_gone()
            && !self.is_saving()
            && !self.is_stalled()
            && !self.has_hidden_fault()
            && (0..self.model.target.members)
                .map(SlotName::of)
                .all(|index| {
                    state.slots().get(index).is_some_and(|pod| {
                        pod.is_deployed()
                            && pod.restart().is_none()
                            && pod.replacement().request().is_none()
                            && pod.replacement().method().is_none()
                            && pod.paused().is_none()
                            && restarted_since(pod)
                            && pod.launch().is_some_and(|it| it.stop_asked.is_none())
                            && pod.launch_config()
                                == Some(
                                    &self
                                        .model
                                        .target
                                        .launch_config(self.model.target.tls),
                                )
                            && pod.placement().is_some_and(|placement| {
                                placement.needs == self.model.target.needs
                                    && placement.user.as_ref()
                                        == Some(&self.model.target.user)
                                    && placement.network.as_ref().is_none_or(|network| {
                                        *network == self.model.target.network
                                    })
                                    && self.model.target.disk.is_met_by(
                                        placement.disk.as_ref().map(|disk| &disk.source),
                                    )
                                    && placement.resize.is_none()
                                    && placement.over_since.is_none()
                            })
                    }) && member_status::of(&self.model, index).is_serving()
                })
    }

    pub(crate) fn is_uninstalled(&self) -> bool {
        let uninstall = self.stored.uninstall();
        uninstall.is_some_and(|uninstall| uninstall.complete)
    }

    /// Checks that after an uninstall the framework is torn down, no task runs and nothing is
    /// reserved.
    pub(crate) fn check_nothing_is_left(&self) -> Result<(), String> {
        let reserved = self.agents.iter().map(|agent| agent.reserved.len());
        match (self.torn_down, self.tasks.len(), reserved.sum::<usize>()) {
            (true, 0, 0) => Ok(()),
            left => Err(format!("torn down, tasks, reservations: {left:?}")),
        }
    }

    /// Returns the number of former reservations that are no longer needed and still have to be
    /// released.
    pub(crate) fn reservations_to_release(&self) -> u64 {
        let volumes = self.model.state.left_volumes().iter();
        volumes.filter(|volume| volume.is_unowned()).count() as u64
    }

    /// Checks the end of a run: however the cluster came about, it has exactly as many voters as
    /// the target asks for, and no other members.
    pub(crate) fn check_end_state(&self) -> Result<(), String> {
        let cluster = self
            .formed
            .first()
            .and_then(|id| self.etcd.clusters.get(id))
            .ok_or("no cluster was formed")?;
        if let Some(to) = cluster.agreed.downgrade_to {
            return Err(format!("the cluster is on its way to etcd 3.{to} for ever"));
        }
        let target_members = usize::from(self.model.target.members);
        let learners = cluster
            .members
            .values()
            .filter(|member| member.is_learner)
            .count();
        if cluster.members.len() != target_members || learners != 0 {
            return Err(format!(
                "{target_members} voters are wanted: {:?}",
                cluster.members
            ));
        }
        let unknown = &self.model.observed.unknown_reservations;
        if !unknown.is_empty() {
            return Err(format!("reservations that nobody knows: {unknown:?}"));
        }
        self.check_reservations()
    }

    /// Checks that each member's reservation on the agents matches the persisted state, and that
    /// all other reservations are recorded there as former ones.
    fn check_reservations(&self) -> Result<(), String> {
        let state = &self.model.state;
        let placements = state.slots().values().filter_map(|pod| pod.placement());
        let placements: BTreeMap<&ReservationId, &Placement> =
            placements.map(|at| (&at.reservation_id, at)).collect();
        let left_volumes = state.left_volumes().iter().map(|old| old.id());
        let left_volumes: BTreeSet<&ReservationId> = left_volumes.collect();
        let mut live_agents: Vec<&Agent> = self.agents.iter().collect();
        live_agents.retain(|agent| !agent.gone && !agent.is_dead);
        for (id, held) in live_agents.into_iter().flat_map(|agent| &agent.reserved) {
            match placements.get(id) {
                Some(placement) => {
                    let (held, recorded) = (&held.amounts, placement.amounts());
                    if !held.covers(&recorded) || !recorded.covers(held) {
                        return Err(format!("{held} reserved, and recorded {recorded}"));
                    }
                }
                None if left_volumes.contains(id) => {}
                None => return Err(format!("{} is left over: {id}", held.amounts)),
            }
        }
        Ok(())
    }

    /// Whether fewer than a majority of the voters still have their data, so that only an operator
    /// may decide how to continue. One lost disk can cause this, if it is lost before the last
    /// initial member has ever started.
    pub(crate) fn is_quorum_permanently_lost(&self) -> bool {
        let Some(cluster) = self
            .formed
            .first()
            .and_then(|id| self.etcd.clusters.get(id))
        else {
            return false;
        };
        let with_data: BTreeSet<MemberId> = self
            .agents
            .iter()
            .filter(|agent| !agent.gone && !agent.is_dead)
            .flat_map(|agent| agent.reserved.values())
            .flat_map(|held| held.volumes.values())
            .filter_map(|disk| disk.wal.as_ref())
            .filter(|wal| !self.is_older_copy(wal))
            .map(|wal| wal.identity.member_id)
            .collect();
        let voters: Vec<&MemberId> = cluster
            .members
            .iter()
            .filter(|(_, member)| !member.is_learner)
            .map(|(id, _)| id)
            .collect();
        let left = voters.iter().filter(|id| with_data.contains(id)).count();
        left < quorum::majority(voters.len())
    }

    /// Whether `wal` is shorter than the Raft index that the persisted state has recorded for its
    /// member.
    pub(super) fn is_older_copy(&self, wal: &Wal) -> bool {
        let mut pods = self.stored.slots().values();
        let own_slot =
            pods.find(|pod| pod.membership().member_id() == Some(wal.identity.member_id));
        let reached = own_slot.and_then(|pod| pod.wal_high_water_mark());
        reached.is_some_and(|reached| wal.log < reached.index)
    }
}
