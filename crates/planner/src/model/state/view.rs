//! What can be read of the state. The scheduler reads it only through these methods.

use super::*;

impl PersistedState {
    /// The framework's id, from the first subscription.
    pub fn framework_id(&self) -> Option<&FrameworkId> {
        self.framework_id.as_ref()
    }

    /// The user of the first subscription, which Mesos does not let a framework change.
    /// Members run as the user of their place.
    pub fn framework_user(&self) -> Option<&str> {
        self.framework_user.as_deref()
    }

    /// The target that the service is being brought to.
    pub fn target(&self) -> &TargetId {
        &self.target
    }

    /// The targets to which `update cancel` returns.
    pub fn previous_targets(&self) -> &PreviousTargets {
        &self.previous_targets
    }

    /// The cluster, with its newest restore.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The slots of all pods.
    pub fn slots(&self) -> &Slots {
        &self.slots
    }

    /// Agents on which a place could not be reserved recently.
    pub fn avoided(&self) -> &BTreeMap<AgentId, AvoidedAgent> {
        &self.avoided
    }

    /// Operators' commands to plans.
    pub fn overrides(&self) -> &Overrides {
        &self.overrides
    }

    /// The newest rolling restart that an operator asked for.
    pub fn rolling_restart(&self) -> Option<&RollingRestart> {
        self.rolling_restart.as_ref()
    }

    /// The defragmentation of databases.
    pub fn maintenance(&self) -> &Maintenance {
        &self.maintenance
    }

    /// The newest snapshot from before an upgrade.
    pub fn snapshot(&self) -> Option<&SnapshotTaken> {
        self.snapshot.as_ref()
    }

    /// The next cluster, whose data the current restore is staging.
    pub fn staging(&self) -> Option<&Staging> {
        self.staging.as_ref()
    }

    /// The replaced clusters whose data the slots' volumes still keep, the oldest first.
    pub fn replaced(&self) -> &[ReplacedCluster] {
        &self.replaced
    }

    /// The certificate authorities.
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// Whether the scheduler has switched on etcd's own users.
    pub fn is_authentication_enabled(&self) -> bool {
        self.authentication
    }

    /// Whether etcd was asked to switch them, and has not answered yet.
    pub fn is_authentication_in_doubt(&self) -> bool {
        self.authentication_in_doubt
    }

    /// Where the password of etcd's user `root` was read.
    pub fn root_password_source(&self) -> Option<&str> {
        self.root_password.as_deref()
    }

    /// The removal of the whole service. From then on nothing else is done.
    pub fn uninstall(&self) -> Option<&Uninstall> {
        self.uninstall.as_ref()
    }

    /// When the running service was taken over without a state.
    pub fn adopted(&self) -> Option<Timestamp> {
        self.adopted
    }

    /// The framework that reservations name, if it is another one. Mesos compares labels.
    pub fn reserved_as(&self) -> Option<&FrameworkId> {
        self.reserved_as.as_ref()
    }

    /// Reservations of an earlier service that operators were shown. With `service.new_cluster`
    /// they are freed before the new service begins.
    pub fn shown_as_left(&self) -> &BTreeSet<ReservationId> {
        &self.shown_as_left
    }

    /// The voters' addresses before members began to move. Clients with a fixed list may know no others.
    pub fn client_addresses(&self) -> &BTreeSet<String> {
        &self.client_addresses
    }

    /// Members that were added by hand. An etcd that starts without a quorum would not list them again.
    pub fn unmanaged(&self) -> &[UnmanagedMember] {
        &self.unmanaged
    }

    /// The changes that operators have asked for.
    pub fn operations(&self) -> &Operations {
        &self.operations
    }

    pub(crate) fn unmanaged_voters(&self) -> impl Iterator<Item = &UnmanagedMember> {
        self.unmanaged.iter().filter(|member| member.is_voter)
    }

    /// The slot of an executor. That knows only the name which the slot had at the launch.
    pub fn slot_of_executor(
        &self,
        name: SlotName,
        generation: PodGeneration,
    ) -> Option<SlotName> {
        let mut names = [name, name.current(), name.leaving()].into_iter();
        names.find(|name| self.is_current_executor(*name, generation))
    }

    /// Whether anything was ever begun under this state.
    pub fn has_begun(&self) -> bool {
        self.cluster.phase() != MembersPhase::Absent
            || self.uninstall.is_some()
            || self.slots.values().any(|slot| slot.generation.0 > 0)
    }

    /// Whether an operator has allowed a scheduler without state to adopt a minority of the volumes.
    #[must_use]
    pub fn may_adopt_minority(&self) -> bool {
        self.adopted.is_some() && !self.has_begun()
    }

    /// Whether the pod runs as it was found, and its options are not known.
    pub fn runs_as_found(&self, slot: &Slot) -> bool {
        let launch = slot.running();
        launch.is_some_and(|launch| self.adopted.is_some_and(|at| launch.issued <= at))
    }

    /// Whether an executor with this generation runs the pod now. That of an executor that was
    /// found is not known.
    pub fn is_current_executor(
        &self,
        index: SlotName,
        generation: PodGeneration,
    ) -> bool {
        let slot = self.slots.get(index);
        !generation.is_reader()
            && slot.is_some_and(|slot| {
                slot.generation == generation || self.runs_as_found(slot)
            })
    }

    /// Whether initial members may still restore data with a first Raft index.
    pub fn advances_raft_index(&self) -> bool {
        let attempt = self.cluster.incarnation();
        self.cluster.phase() == MembersPhase::Forming
            && attempt.is_some_and(|it| it.first_raft_index.is_some())
    }

    /// The newest restore or reseed. It may have ended.
    pub fn restore(&self) -> Option<&Restore> {
        self.cluster.restore()
    }

    /// What a cluster that is being restored begins with.
    pub(crate) fn restore_source(&self) -> Option<&RestoreSource> {
        self.restore()?.source()
    }

    /// Whether the cluster is being re-bootstrapped from the data in this member slot.
    pub(crate) fn is_reseed_source(&self, name: SlotName) -> bool {
        let source = self.restore().and_then(Restore::member);
        source.is_some_and(|source| self.slots.name_of(source.slot) == Some(name))
    }

    /// The slots whose hosts an operator has declared to be off for the current restore.
    pub(crate) fn fenced(&self) -> Vec<SlotName> {
        let ids = self
            .restore()
            .into_iter()
            .flat_map(|restore| &restore.fenced);
        ids.filter_map(|id| self.slots.name_of(*id)).collect()
    }

    pub(crate) fn lifecycle(&self) -> Lifecycle {
        self.cluster.lifecycle()
    }

    /// Whether a restore, reseed or rollback is in progress.
    pub fn is_restoring(&self) -> bool {
        self.cluster.is_restoring()
    }

    /// Whether the members of an unknown cluster may start or run, also while a restore is staged.
    pub(crate) fn is_adopting(&self) -> bool {
        self.cluster.is_formed() && self.cluster.is_unknown()
    }

    /// The cluster that has formed, unless it is still being adopted.
    pub fn known_cluster(&self) -> Option<ClusterId> {
        self.cluster.id().filter(|_| self.cluster.is_formed())
    }

    /// The ids of a pod's present member, without the cluster's token.
    pub(crate) fn ids_of(&self, pod: SlotName) -> Option<SupersededIdentity> {
        Some(SupersededIdentity {
            cluster_id: self.cluster.reported_id()?,
            member_id: self.slots.get(pod)?.membership.member_id()?,
        })
    }

    /// The ids of a pod's present member. `None` before it has some.
    pub fn identity_of(&self, pod: SlotName) -> Option<Identity> {
        let ids = self.ids_of(pod)?;
        Some(Identity {
            token: self.cluster.token()?,
            cluster_id: ids.cluster_id,
            member_id: ids.member_id,
        })
    }
}
