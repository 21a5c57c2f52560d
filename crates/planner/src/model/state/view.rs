//! Read accessors of `PersistedState`. The scheduler reads the state only through these methods.

use super::*;

impl PersistedState {
    /// The Mesos framework ID. `None` before the first subscription.
    pub fn framework_id(&self) -> Option<&FrameworkId> {
        self.framework_id.as_ref()
    }

    /// The user that the framework first subscribed with, which Mesos does not let a framework
    /// change. Members run as the user that is recorded with their reservation instead.
    pub fn framework_user(&self) -> Option<&str> {
        self.framework_user.as_deref()
    }

    /// The ID of the desired configuration.
    pub fn target(&self) -> &TargetId {
        &self.target
    }

    /// The targets to which `update cancel` returns.
    pub fn previous_targets(&self) -> &PreviousTargets {
        &self.previous_targets
    }

    /// The cluster's identity and lifecycle, including its newest restore.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub fn slots(&self) -> &Slots {
        &self.slots
    }

    /// The agents that placement avoids, because a reservation failed there recently.
    pub fn avoided_agents(&self) -> &BTreeMap<AgentId, AvoidedAgent> {
        &self.avoided
    }

    /// The recorded effects of operators' `plan` commands, such as pauses, approvals and forced
    /// steps.
    pub fn overrides(&self) -> &Overrides {
        &self.overrides
    }

    /// The newest rolling restart that an operator asked for.
    pub fn rolling_restart(&self) -> Option<&RollingRestart> {
        self.rolling_restart.as_ref()
    }

    /// The progress of database maintenance (compaction and defragmentation).
    pub fn maintenance(&self) -> &Maintenance {
        &self.maintenance
    }

    /// The newest snapshot that was taken before an etcd upgrade.
    pub fn pre_upgrade_snapshot(&self) -> Option<&SnapshotTaken> {
        self.snapshot.as_ref()
    }

    /// The cluster that the current restore will start, while its data is being prepared on the
    /// volumes.
    pub fn staging(&self) -> Option<&Staging> {
        self.staging.as_ref()
    }

    /// The clusters that restores have replaced and whose data is still on the slots' volumes,
    /// oldest first.
    pub fn replaced_clusters(&self) -> &[ReplacedCluster] {
        &self.replaced
    }

    /// The state of the CAs and of their rotation.
    pub fn ca_state(&self) -> &Authority {
        &self.authority
    }

    /// Whether the scheduler has enabled etcd authentication.
    pub fn is_authentication_enabled(&self) -> bool {
        self.authentication
    }

    /// Whether the scheduler has asked etcd to enable or disable authentication, and has no
    /// response yet.
    pub fn is_authentication_in_doubt(&self) -> bool {
        self.authentication_in_doubt
    }

    /// The source from which the password of etcd's `root` user was read.
    pub fn root_password_source(&self) -> Option<&str> {
        self.root_password.as_deref()
    }

    /// The state of the uninstall, if one has begun. Once it has, the scheduler does no other work.
    pub fn uninstall(&self) -> Option<&Uninstall> {
        self.uninstall.as_ref()
    }

    /// When a scheduler without persisted state took over the running service.
    pub fn adopted_at(&self) -> Option<Timestamp> {
        self.adopted
    }

    /// The framework ID in the labels of the reservations, if it differs from the current framework
    /// ID. Mesos identifies a reservation by its labels, so operations have to keep using the old
    /// ID.
    pub fn reservation_framework_id(&self) -> Option<&FrameworkId> {
        self.reserved_as.as_ref()
    }

    /// The leftover reservations of an earlier service that have been shown to operators. If
    /// `service.new_cluster` is set, they are released before the new service starts.
    pub fn reported_leftover_reservations(&self) -> &BTreeSet<ReservationId> {
        &self.shown_as_left
    }

    /// The voters' client addresses from before members began to move. Clients with a fixed
    /// endpoint list may know only these addresses.
    pub fn client_addresses(&self) -> &BTreeSet<String> {
        &self.client_addresses
    }

    /// The members that were added to etcd by hand. They are persisted because an etcd that starts
    /// without a quorum would not list them again.
    pub fn unmanaged_members(&self) -> &[UnmanagedMember] {
        &self.unmanaged
    }

    /// The changes that operators have asked for.
    pub fn operations(&self) -> &Operations {
        &self.operations
    }

    pub(crate) fn unmanaged_voters(&self) -> impl Iterator<Item = &UnmanagedMember> {
        self.unmanaged.iter().filter(|member| member.is_voter)
    }

    /// Returns the slot whose executor reports with `name` and `generation`. An executor knows only
    /// the name that its slot had at launch, and the slot may have been renamed since.
    pub fn slot_of_executor(
        &self,
        name: SlotName,
        generation: PodGeneration,
    ) -> Option<SlotName> {
        let mut names = [name, name.current(), name.leaving()].into_iter();
        names.find(|name| self.is_current_executor(*name, generation))
    }

    /// Whether the scheduler has ever created a cluster, launched a member or begun an uninstall
    /// with this state.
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

    /// Whether the slot's task was already running when the scheduler adopted the service, so that
    /// its options are unknown.
    pub fn runs_adopted_task(&self, slot: &Slot) -> bool {
        let launch = slot.running();
        launch.is_some_and(|launch| self.adopted.is_some_and(|at| launch.issued <= at))
    }

    /// Whether `generation` identifies the slot's current executor. The generation of an adopted
    /// executor is unknown, so any generation except a reader task's matches in that case.
    pub fn is_current_executor(&self, pod: SlotName, generation: PodGeneration) -> bool {
        let slot = self.slots.get(pod);
        !generation.is_reader()
            && slot.is_some_and(|slot| {
                slot.generation == generation || self.runs_adopted_task(slot)
            })
    }

    /// Whether the cluster is still forming from restored data that begins at an explicit Raft
    /// index (`first_raft_index`), so that initial members may still have to restore that data.
    pub fn is_forming_from_restored_index(&self) -> bool {
        let attempt = self.cluster.incarnation();
        self.cluster.phase() == MembersPhase::Forming
            && attempt.is_some_and(|it| it.first_raft_index.is_some())
    }

    /// The newest restore or reseed, whether it is in progress or has ended.
    pub fn restore(&self) -> Option<&Restore> {
        self.cluster.restore()
    }

    /// The source of the data for the newest restore, once that source has been checked.
    pub(crate) fn restore_source(&self) -> Option<&RestoreSource> {
        self.restore()?.source()
    }

    /// Whether the cluster is being re-bootstrapped from the data in this member slot.
    pub(crate) fn is_reseed_source(&self, name: SlotName) -> bool {
        let source = self.restore().and_then(Restore::member);
        source.is_some_and(|source| self.slots.name_of(source.slot) == Some(name))
    }

    /// The slots whose hosts an operator has declared to be off for the current restore.
    pub(crate) fn fenced_slots(&self) -> Vec<SlotName> {
        let ids = self
            .restore()
            .into_iter()
            .flat_map(|restore| &restore.fenced);
        ids.filter_map(|id| self.slots.name_of(*id)).collect()
    }

    pub(crate) fn lifecycle(&self) -> Lifecycle {
        self.cluster.lifecycle()
    }

    pub fn is_restoring(&self) -> bool {
        self.cluster.is_restoring()
    }

    /// Whether an adoption is in progress: the cluster's identity is still unknown, and its members
    /// may start or run. This also holds while a restore is being staged.
    pub(crate) fn is_adopting(&self) -> bool {
        self.cluster.is_formed() && self.cluster.is_identity_unknown()
    }

    /// The ID of the formed cluster. `None` if no cluster has formed, or if it is still being
    /// adopted.
    pub fn formed_cluster_id(&self) -> Option<ClusterId> {
        if self.cluster.is_formed() {
            self.cluster.id()
        } else {
            None
        }
    }

    /// Returns the cluster ID and member ID of a pod's current member, without the cluster token.
    pub(crate) fn ids_of(&self, pod: SlotName) -> Option<SupersededIdentity> {
        Some(SupersededIdentity {
            cluster_id: self.cluster.reported_id()?,
            member_id: self.slots.get(pod)?.membership.member_id()?,
        })
    }

    /// Returns the cluster token, cluster ID and member ID of a pod's current member, or `None`
    /// until all three are known.
    pub fn identity_of(&self, pod: SlotName) -> Option<Identity> {
        let ids = self.ids_of(pod)?;
        Some(Identity {
            token: self.cluster.token()?,
            cluster_id: ids.cluster_id,
            member_id: ids.member_id,
        })
    }
}
