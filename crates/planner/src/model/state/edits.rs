//! The methods that modify the persisted state. The cluster lifecycle and the slots have their own
//! transitions in other files.

use super::*;
use crate::model::adoption::FoundService;
use crate::model::overrides::PlanName;

/// Changes that the scheduler may also make during startup, before the planner runs.
impl PersistedState {
    /// Sets the framework ID with which the scheduler subscribes to Mesos.
    pub fn set_framework(&mut self, id: FrameworkId) {
        self.framework_id = Some(id);
    }

    /// Switches to a new framework ID with a new user, since Mesos does not let an existing
    /// framework change its user.
    pub fn change_framework_user(&mut self, id: FrameworkId, user: String) {
        self.framework_user = Some(user);
        self.set_framework(id);
    }

    /// Switches to a new framework ID after Mesos has removed the old framework. The old ID is
    /// remembered, because the labels of the reservations still have it.
    pub fn replace_framework(&mut self, id: FrameworkId) {
        let removed = self.framework_id.replace(id);
        self.reserved_as = self.reserved_as.take().or(removed);
    }

    /// Makes `target` the current target. Update steps that an operator has forced for the previous
    /// target are forgotten, and so is the approval of a TLS switch if `switches_tls` is set.
    pub fn change_target(
        &mut self,
        target: TargetId,
        previous: PreviousTargets,
        switches_tls: bool,
    ) {
        self.overrides.forget_forced(PlanName::Update);
        if switches_tls {
            self.overrides.tls_approved = None;
        }
        self.target = target;
        self.previous_targets = previous;
    }

    /// Sets whether the target counts as a rollback. Used for the copy of the state on which an
    /// update is previewed.
    pub fn assume_rollback(&mut self, is_rollback: bool) {
        self.previous_targets.is_rollback = is_rollback;
    }

    /// Sets `user` on the framework and on each reservation that has no user yet. A new state has
    /// no user, and neither has a volume that was adopted without a running task.
    pub fn fill_missing_users(&mut self, user: &str) {
        self.framework_user.get_or_insert_with(|| user.to_owned());
        for placement in self.placements_mut() {
            placement.user.get_or_insert_with(|| user.to_owned());
        }
    }

    /// Replaces the current target's ID with `to` everywhere in the state. The ID changes when a
    /// new release stores more fields in the target than the previous release did.
    pub fn rename_target(&mut self, to: &TargetId, previous: PreviousTargets) {
        self.previous_targets = previous;
        let from = std::mem::replace(&mut self.target, to.clone());
        let slots = self.slots.values_mut();
        let failed =
            slots.filter_map(|slot| Some(&mut slot.update_failure.as_mut()?.target));
        let snapshot = self.snapshot.as_mut().map(|taken| &mut taken.target);
        let overrides = &mut self.overrides;
        let approved = overrides.update_approved.as_mut();
        let approved = approved.into_iter().chain(overrides.tls_approved.as_mut());
        let updates =
            self.operations
                .iter_mut()
                .flat_map(|operation| match &mut operation.goal {
                    Goal::Update(update) => vec![&mut update.from, &mut update.to],
                    Goal::Rollout(_, target) => vec![target],
                    _ => Vec::new(),
                });
        for target in failed.chain(snapshot).chain(approved).chain(updates) {
            if *target == from {
                target.clone_from(to);
            }
        }
    }
}

impl PersistedState {
    /// Creates the initial state for adopting an existing service whose persisted state is lost. No
    /// member is known yet.
    pub(crate) fn adopting(
        target: TargetId,
        found: &FoundService,
        now: Timestamp,
    ) -> Self {
        let mut state = PersistedState {
            framework_id: Some(found.framework_id.clone()),
            framework_user: Some(found.framework_user.clone()),
            reserved_as: found.reservation_framework_id.clone(),
            adopted: Some(now),
            ..PersistedState::new(target)
        };
        state.cluster.apply(ClusterInput::VolumesFound(now));
        state
    }

    pub(crate) fn operations_mut(&mut self) -> &mut Operations {
        &mut self.operations
    }

    /// Replaces this state with `found`, which an adoption has reconstructed. The target, the CAs
    /// and the operations of this state are kept.
    pub(crate) fn adopt(&mut self, found: PersistedState) {
        let previous = std::mem::replace(self, found);
        self.target = previous.target;
        self.previous_targets = previous.previous_targets;
        self.authority = previous.authority;
        self.operations = previous.operations;
    }

    /// Records an operator's permission to adopt a minority of the volumes. See
    /// [`PersistedState::may_adopt_minority`].
    pub(crate) fn allow_minority_adoption(&mut self, now: Timestamp) {
        self.adopted = Some(now);
    }

    pub(crate) fn record_reported_leftovers(
        &mut self,
        reservations: impl IntoIterator<Item = ReservationId>,
    ) {
        self.shown_as_left.extend(reservations);
    }

    pub(crate) fn record_subscription(&mut self, id: FrameworkId) {
        self.set_framework(id);
        self.shown_as_left.clear();
    }

    pub(crate) fn record_snapshot(&mut self, snapshot: SnapshotTaken) {
        self.snapshot = Some(snapshot);
    }

    pub(crate) fn record_authentication(&mut self, is_enabled: bool) {
        self.authentication = is_enabled;
        self.authentication_in_doubt = false;
    }

    /// Marks the persisted authentication state as uncertain, so that the scheduler reads it from
    /// etcd again.
    pub(crate) fn mark_authentication_uncertain(&mut self) {
        self.authentication_in_doubt = true;
    }

    pub(crate) fn set_root_password_source(&mut self, source: Option<String>) {
        self.root_password = source;
    }

    pub(crate) fn set_client_addresses(&mut self, addresses: BTreeSet<String>) {
        self.client_addresses = addresses;
    }

    pub(crate) fn set_unmanaged(&mut self, members: Vec<UnmanagedMember>) {
        self.unmanaged = members;
    }

    pub(crate) fn begin_staging(&mut self, staging: Staging) {
        self.staging = Some(staging);
    }

    pub(crate) fn end_staging(&mut self) -> Option<Staging> {
        self.staging.take()
    }

    pub(crate) fn placements_mut(&mut self) -> impl Iterator<Item = &mut Placement> {
        self.volumes_mut().map(Volume::placement_mut)
    }
}

/// Mutable access to the parts of the state that have their own transitions, or that a single
/// procedure owns.
impl PersistedState {
    pub(crate) fn cluster_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    pub(crate) fn slots_mut(&mut self) -> &mut Slots {
        &mut self.slots
    }

    pub(crate) fn avoided_mut(&mut self) -> &mut BTreeMap<AgentId, AvoidedAgent> {
        &mut self.avoided
    }

    pub(crate) fn overrides_mut(&mut self) -> &mut Overrides {
        &mut self.overrides
    }

    pub(crate) fn rolling_restart_mut(&mut self) -> &mut Option<RollingRestart> {
        &mut self.rolling_restart
    }

    pub(crate) fn maintenance_mut(&mut self) -> &mut Maintenance {
        &mut self.maintenance
    }

    pub(crate) fn authority_mut(&mut self) -> &mut Authority {
        &mut self.authority
    }

    pub(crate) fn uninstall_mut(&mut self) -> &mut Option<Uninstall> {
        &mut self.uninstall
    }
}
