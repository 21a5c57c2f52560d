//! Lets tests put a state together without the transitions that lead to it.

use super::cluster::{ClusterIdentity, ClusterState, Switch};
use super::*;
use crate::model::target::LaunchConfig;

macro_rules! editable {
    ($Type:ty { $($method:ident => $field:ident: $Field:ty,)+ }) => {
        impl $Type {
            $(pub fn $method(&mut self) -> &mut $Field { &mut self.$field })+
        }
    };
}

editable!(Cluster {
edit_shutdown => shutdown: Option<Shutdown>,
});

editable!(PersistedState {
edit_framework_id => framework_id: Option<FrameworkId>,
edit_framework_user => framework_user: Option<String>,
edit_target => target: TargetId,
edit_previous_targets => previous_targets: PreviousTargets,
edit_cluster => cluster: Cluster,
edit_slots => slots: Slots,
edit_left_volumes => left_volumes: Vec<Volume>,
edit_avoided => avoided: BTreeMap<AgentId, AvoidedAgent>,
edit_overrides => overrides: Overrides,
edit_rolling_restart => rolling_restart: Option<RollingRestart>,
edit_maintenance => maintenance: Maintenance,
edit_snapshot => snapshot: Option<SnapshotTaken>,
edit_staging => staging: Option<Staging>,
edit_replaced => replaced: Vec<ReplacedCluster>,
edit_authority => authority: Authority,
edit_authentication => authentication: bool,
edit_authentication_in_doubt => authentication_in_doubt: bool,
edit_root_password => root_password: Option<String>,
edit_uninstall => uninstall: Option<Uninstall>,
edit_adopted => adopted: Option<Timestamp>,
edit_reserved_as => reserved_as: Option<FrameworkId>,
edit_shown_as_left => shown_as_left: BTreeSet<ReservationId>,
edit_client_addresses => client_addresses: BTreeSet<String>,
edit_unmanaged => unmanaged: Vec<UnmanagedMember>,
});

editable!(Volume {
    edit_placement => placement: Placement,
    edit_contents => contents: Contents,
    edit_fault => fault: Option<VolumeFault>,
});

impl PersistedState {
    /// Returns the volume with this reservation ID. Panics if there is none.
    pub fn edit_volume(&mut self, id: &ReservationId) -> &mut Volume {
        let volume = self.volumes_mut().find(|volume| volume.id() == id);
        volume.expect("the table has this volume")
    }

    /// Returns the volumes that `status` reports as possibly holding data that is in no backup.
    pub fn unread_volumes(&self) -> BTreeSet<ReservationId> {
        let unread = self.volumes().filter(|volume| {
            volume.has_unsaved_data()
                && (volume.contents.is_unread() || volume.owner != Owner::Slot)
        });
        unread.map(Volume::id).cloned().collect()
    }
}

impl Volume {
    /// Creates a volume that a voter of `pod` has left.
    pub fn left_by(
        pod: etcd_launch::PodIndex,
        placement: Placement,
        since: Timestamp,
        why: &str,
    ) -> Self {
        let mut volume = Volume::new(pod, placement);
        volume.record_departure(Departure::new(since, why, BTreeSet::new(), true));
        volume
    }

    /// Marks the volume as retained until an operator releases it.
    #[must_use]
    pub fn retained_for_operator(mut self) -> Self {
        self.retain_for_operator();
        self
    }

    /// Marks the volume as never used by a voter.
    #[must_use]
    pub fn unused(mut self) -> Self {
        self.edit_departure().had_voter = false;
        self.disown(None);
        self
    }

    /// Marks the volume as not inspected, so that it may hold any data.
    #[must_use]
    pub fn unread(mut self) -> Self {
        self.mark_unread();
        self
    }

    /// Records `member` as a former member on the volume.
    #[must_use]
    pub fn used_by(mut self, member: SupersededIdentity) -> Self {
        self.edit_departure().members.insert(member);
        self
    }

    fn edit_departure(&mut self) -> &mut Departure {
        self.departure_mut().expect("its pod has left it")
    }
}

editable!(Slot {
    edit_generation => generation: PodGeneration,
    edit_volume => volume: Option<Volume>,
    edit_deployed => deployed: bool,
    edit_down_since => down_since: Option<Timestamp>,
    edit_membership => membership: Membership,
    edit_superseded => superseded: BTreeSet<SupersededIdentity>,
    edit_reached => reached: Option<WalHighWaterMark>,
    edit_launch => launch: Option<Launch>,
    edit_failures => failures: Failures,
    edit_launch_config => launch_config: Option<LaunchConfig>,
    edit_restart => restart: Option<RestartRequest>,
    edit_paused => paused: Option<Paused>,
    edit_replacement => replacement: Replacement,
    edit_update => update: Update,
    edit_update_failure => update_failure: Option<UpdateFailure>,
});

impl Slot {
    /// Returns the flags of the slot's reservation. Panics if the slot has no reservation.
    pub fn edit_reservation_flags(&mut self) -> &mut PlaceNotes {
        &mut self.edit_placement().notes
    }

    /// Returns the slot's reservation. Panics if it has none.
    pub fn edit_placement(&mut self) -> &mut Placement {
        self.placement_mut().expect("the slot has a reservation")
    }

    /// Replaces the slot's volume with a new volume on this reservation, or removes the volume if
    /// `placement` is `None`.
    pub fn set_placement(&mut self, placement: Option<Placement>) {
        self.volume = placement.map(|placement| Volume::new(self.pod(), placement));
    }

    /// Chooses the method by which the member is replaced. Does nothing if the slot already has a
    /// successor.
    pub fn choose_method(&mut self, method: ReplaceMethod) {
        self.apply_replacement(ReplaceInput::Choose(method));
    }
}

impl Slots {
    /// Makes a pod's slot its leaving one, and adds an empty slot for the successor.
    pub fn hand_over(&mut self, name: SlotName, since: Timestamp) {
        let request = Replacement::handing_over(since).request();
        let old = self.get_mut(name).expect("the pod has this slot");
        old.replacement = Replacement::MethodChosen(ReplaceMethod::JoinFirst, request);
        self.add_successor(name.pod(), since);
    }
}

impl FromIterator<(SlotName, Slot)> for Slots {
    fn from_iter<All: IntoIterator<Item = (SlotName, Slot)>>(all: All) -> Self {
        let mut slots = Slots::default();
        for (name, slot) in all {
            slots.insert(name.pod(), slot);
        }
        slots
    }
}

/// The fields from which tests build a `Slot`. All other fields get their defaults.
#[derive(Default)]
pub struct SlotFields {
    pub generation: PodGeneration,
    pub placement: Option<Placement>,
    pub deployed: bool,
    pub membership: Membership,
    pub launch: Option<Launch>,
    pub launch_config: Option<LaunchConfig>,
}

impl SlotFields {
    /// Builds the slot, which belongs to no pod until it is inserted into `Slots`.
    pub fn into_slot(self) -> Slot {
        let SlotFields {
            generation,
            placement,
            deployed,
            membership,
            launch,
            launch_config,
        } = self;
        Slot {
            generation,
            volume: placement.map(|placement| Volume::new(Default::default(), placement)),
            deployed,
            membership,
            launch,
            launch_config,
            ..Slot::default()
        }
    }
}

impl Cluster {
    /// Creates a cluster that has formed, and has never been restored.
    pub fn formed(cluster: Incarnation) -> Self {
        let identity = ClusterIdentity::Known(cluster);
        let state = ClusterState::Formed {
            identity,
            restore: None,
        };
        Cluster {
            state,
            ..Cluster::default()
        }
    }

    /// Creates the cluster of a new service whose initial members are starting.
    pub fn bootstrapping(attempt: Incarnation) -> Self {
        let state = ClusterState::Bootstrapping(attempt);
        Cluster {
            state,
            ..Cluster::default()
        }
    }

    /// Creates a cluster whose bootstrap attempt is being abandoned.
    pub fn abandoning(attempt: Incarnation, why: String) -> Self {
        let state = ClusterState::AbandoningBootstrap { attempt, why };
        Cluster {
            state,
            ..Cluster::default()
        }
    }

    /// Creates a cluster that is being adopted: its persisted state was lost, and it has had no
    /// quorum since.
    pub fn adopting(since: Timestamp) -> Self {
        let mut cluster = Cluster::default();
        cluster.apply(ClusterInput::VolumesFound(since));
        cluster
    }

    /// Creates a cluster that has formed from the data of `restore`, and whose remaining members
    /// are joining.
    pub fn joining(cluster: Incarnation, restore: Restore) -> Self {
        let restores = restore.number;
        let state = ClusterState::Joining { cluster, restore };
        Cluster {
            state,
            restores,
            shutdown: None,
        }
    }

    /// Creates the state of a restore between two clusters. With `attempt`, the initial members of
    /// the next cluster are starting; without it, they are not chosen yet.
    pub fn switching(restore: Restore, attempt: Option<Incarnation>) -> Self {
        let (restores, step) = (
            restore.number,
            attempt.map_or(Switch::Stopped, Switch::Starting),
        );
        let state = ClusterState::Switching { restore, step };
        Cluster {
            state,
            restores,
            shutdown: None,
        }
    }

    /// Creates the state in which the initial members of `attempt` were chosen before `restore` was
    /// requested, and so lack its data.
    pub fn switching_with_outdated_members(
        restore: Restore,
        attempt: Incarnation,
    ) -> Self {
        let (restores, step) = (restore.number, Switch::Outdated(attempt));
        let state = ClusterState::Switching { restore, step };
        Cluster {
            state,
            restores,
            shutdown: None,
        }
    }

    /// Returns the identity of a cluster that has formed. Panics in any other state.
    pub fn edit_incarnation(&mut self) -> &mut Incarnation {
        match &mut self.state {
            ClusterState::Formed {
                identity: ClusterIdentity::Known(cluster),
                ..
            }
            | ClusterState::Joining { cluster, .. } => cluster,
            state => panic!("{state:?} has not formed"),
        }
    }

    /// Gives a formed cluster a restore that is staged or has ended.
    pub fn set_restore(&mut self, restore: Option<Restore>) {
        let identity = match &self.state {
            ClusterState::Formed { identity, .. } => identity.clone(),
            ClusterState::Joining { cluster, .. } => {
                ClusterIdentity::Known(cluster.clone())
            }
            state => panic!("{state:?} has not formed"),
        };
        self.state = ClusterState::Formed { identity, restore };
    }

    /// Returns the latest restore. Panics if there is none.
    pub fn edit_restore(&mut self) -> &mut Restore {
        self.restore_mut().expect("there is a restore")
    }
}
