//! Maps each waiting reason to its condition code.

use etcd_conditions::Code;

use super::WaitingReason;

impl WaitingReason {
    /// Returns the name of the reason's condition code, for metrics and JSON.
    pub fn code(&self) -> &'static str {
        self.condition_code().name()
    }

    /// Returns the code of the condition that reports this waiting reason.
    pub fn condition_code(&self) -> Code {
        match self {
            Self::BehindOperation { reason, .. } => reason.condition_code(),
            Self::NoStore { .. } => Code::NoStore,
            Self::Reconciling | Self::AwaitingTaskList => Code::Reconciling,
            Self::NotAdopted { .. } => Code::NotAdopted,
            Self::NoOffer { .. } => Code::NoOffer,
            Self::AgentsNotListed => Code::AgentsNotListed,
            Self::CollectingOffers { .. } => Code::CollectingOffers,
            Self::Uninstalling { .. } => Code::Uninstalling,
            Self::Uninstalled { .. } => Code::Uninstalled,
            Self::BackingUpBeforeStop => Code::PreparingStop,
            Self::StoppingCluster { .. } => Code::ClusterStopping,
            Self::ClusterStopped { .. } => Code::ClusterStopped,
            Self::CannotBePlaced { .. } => Code::CannotBePlaced,
            Self::OffersRefused(_) => Code::NoSuitableOffer,
            Self::OwnResourcesNotOffered { .. } | Self::AgentNotListed { .. } => {
                Code::OwnResourcesNotOffered
            }
            Self::Interrupted { .. } => Code::Interrupted,
            Self::Paused { .. } => Code::Paused,
            Self::WaitingForOthers { .. } => Code::OthersNotWell,
            Self::TryingOptions { .. } => Code::TryingOptions,
            Self::NoRoomToGrow { .. } | Self::CannotGrowOrMove { .. } => {
                Code::NoRoomToGrow
            }
            Self::NoPlaceToMove { .. } => Code::NoPlaceToMove,
            Self::LookingElsewhere { .. } => Code::LookingElsewhere,
            Self::NoAgentLeft { .. } => Code::NoAgentLeft,
            Self::RoomUnknown { .. } => Code::RoomUnknown,
            Self::Growing { .. } => Code::Growing,
            Self::UpdateFailed { .. } => Code::UpdateFailed,
            Self::NotStarted { .. } => Code::NotStarted,
            Self::EarlierStep { .. } => Code::EarlierStep,
            Self::AwaitsApproval { .. } => Code::AwaitsApproval,
            Self::NoCertificates { .. } => Code::NoCertificates,
            Self::OtherInitialMembers { .. } => Code::OtherFounders,
            Self::BackOff { .. } | Self::LaunchingAgain { .. } => Code::BackOff,
            Self::DataBehind { .. } | Self::DataBehindWithoutQuorum { .. } => {
                Code::DataBehind
            }
            Self::DataDamaged { .. } | Self::DataDamagedWithoutQuorum { .. } => {
                Code::DataDamaged
            }
            Self::BeforeAnotherEtcd { .. } => Code::BeforeAnotherEtcd,
            Self::Launching { .. } => Code::Launching,
            Self::NoBackupToRestore { .. }
            | Self::AwaitingBackup {
                has_check_failed: true,
            } => Code::NoBackupToRestore,
            Self::Unprotected { .. } => Code::Unprotected,
            Self::ShutOut { .. } => Code::ShutOut,
            Self::NotHealthy { .. } | Self::StillLearner => Code::NotHealthy,
            Self::AgentUnreachable { .. } => Code::AgentUnreachable,
            Self::AgentDeactivated { .. } => Code::AgentDeactivated,
            Self::StopWouldCostQuorum { .. } => Code::StopWouldCostQuorum,
            Self::OneAtATime { .. } => Code::OneAtATime,
            Self::Maintenance { .. } => Code::Maintenance,
            Self::Stopping => Code::Stopping,
            Self::AbandoningBirth { .. } => Code::AbandoningBirth,
            Self::RemovalBlocked { .. } => Code::RemovalBlocked,
            Self::MembershipUnsettled { .. } => Code::MembershipUnsettled,
            Self::CheckingNewestBackup
            | Self::PreparingRestore { .. }
            | Self::AwaitingBackup {
                has_check_failed: false,
            } => Code::PreparingRestore,
            Self::QuorumMayReturn { .. } => Code::QuorumMayReturn,
            Self::ComparingVolumes => Code::ComparingVolumes,
            Self::SavingReplacedData { .. } => Code::SavingReplacedData,
            Self::SwitchingAuthentication => Code::SwitchingAuth,
            Self::UpdateStopped { .. } => Code::UpdateStopped,
            Self::CannotMove { .. } => Code::CannotMove,
            Self::GrowthRefused { .. } => Code::GrowthRefused,
            Self::EtcdRefused { .. } => Code::EtcdRefused,
            Self::RestoreIsStaging => Code::RestoreIsStaging,
            Self::DataDeleted => Code::DataDeleted,
            Self::ClockSkew { .. } => Code::ClockSkew,
            Self::BinariesMissing { .. } => Code::ProgramMissing,
            Self::MovingLeader { .. } => Code::MovingLeader,
            Self::LearnerCatchingUp { .. } => Code::LearnerCatchingUp,
            Self::LaterClusterRuns { .. } => Code::OtherCluster,
            Self::AgentDrained { .. } => Code::AgentDrained,
            Self::VolumeEmpty | Self::DataMissing { .. } => Code::DataMissing,
            Self::RemovingMember { .. } => Code::RemovingLostMember,
            Self::ResizingVolume { .. } => Code::ResizingVolume,
            Self::NotConnected { .. } => Code::NotConnected,
            Self::RetryingOperation { .. } => Code::Retrying,
            Self::ReservationUnconfirmed { .. } => Code::PlacementUnconfirmed,
            Self::EarlierService { .. } => Code::EarlierService,
            Self::ClientsSwitch { .. } => Code::ClientsSwitch,
            Self::ClientsRenew => Code::ClientsRenew,
            Self::TooLittleMemory(_) => Code::TooLittleMemory,
            Self::RetainedVolume(volume) => volume.code(),
            Self::Fault(fault) => fault.code(),
        }
    }
}
