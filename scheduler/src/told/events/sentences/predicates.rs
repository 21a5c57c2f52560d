//! What a waiting reason or a fault says about its pod, or about the service.

use etcd_conditions::Code;

use self::Predicate::{Has, Is};

/// The part of a sentence that follows its subject. The verb is separate, so that the end of a fault can negate it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Predicate {
    Is(&'static str),
    Has(&'static str),
}

impl Predicate {
    pub(super) fn affirmed(self) -> String {
        match self {
            Is(rest) => format!("is {rest}"),
            Has(rest) => format!("has {rest}"),
        }
    }

    pub(super) fn ended(self) -> String {
        match self {
            Is(rest) => format!("is no longer {rest}"),
            Has(rest) => format!("no longer has {rest}"),
        }
    }
}

/// `None` for a code that is neither a waiting reason nor a fault. A predicate has to be true of every
/// use of its code; the particulars are in the event's `why`.
pub(super) fn of(code: Code) -> Option<Predicate> {
    planned_work(code)
        .or_else(|| expected_wait(code))
        .or_else(|| obstacle(code))
        .or_else(|| member_fault(code))
        .or_else(|| service_fault(code))
}

fn planned_work(code: Code) -> Option<Predicate> {
    Some(match code {
        Code::BeforeAnotherEtcd => Is("preparing for another etcd version"),
        Code::ComparingVolumes => Is("looking for the volumes with the newest data"),
        Code::Growing => Is("reserving more resources"),
        Code::Launching => Is("starting"),
        Code::LearnerCatchingUp => Is("catching up with the leader"),
        Code::LookingElsewhere => Is("looking for another agent"),
        Code::Maintenance => Is("waiting for compaction or defragmentation to continue"),
        Code::MemberChanging => Is("starting, stopping, joining or leaving"),
        Code::MovingLeader => Is("transferring leadership"),
        Code::PreparingRestore => Is("preparing a restore"),
        Code::RemovingLostMember => Is("removing its member from the cluster"),
        Code::ResizingVolume => Is("resizing its volume"),
        Code::SavingReplacedData => Is("saving the data from before the restore"),
        Code::Stopping => Is("stopping"),
        Code::Subscribing => Is("connecting to a Mesos master"),
        Code::TryingOptions => Is("testing the new options in a trial etcd"),
        Code::Uninstalled => Is("uninstalled"),
        Code::Uninstalling => Is("being uninstalled"),
        _ => return None,
    })
}

fn expected_wait(code: Code) -> Option<Predicate> {
    Some(Is(match code {
        Code::AbandoningBirth => "waiting for a new cluster to be bootstrapped",
        Code::AwaitsApproval => "waiting for an operator's approval",
        Code::ClientsRenew => "waiting for clients to trust the new CA",
        Code::ClientsSwitch => "waiting for clients to change their URL scheme",
        Code::CollectingOffers => "waiting for more offers",
        Code::EarlierStep => "waiting for an earlier step of the plan",
        Code::Interrupted => "waiting for a paused plan",
        Code::MembershipUnsettled => "waiting for a membership change",
        Code::NoCluster => "waiting for the cluster to form",
        Code::NoOffer => "waiting for an offer",
        Code::NoSuitableOffer => "waiting for a suitable offer",
        Code::NotHealthy => "waiting for etcd to become healthy",
        Code::NotStarted => "waiting for an operator to start the plan",
        Code::OneAtATime => "waiting for its turn",
        Code::OtherFounders => "waiting for the other initial members",
        Code::OthersNotWell => "waiting for other members",
        Code::OwnResourcesNotOffered => "waiting for an offer of its reserved resources",
        Code::Paused => "paused",
        Code::PlacementUnconfirmed => "waiting for the agent to confirm its reservation",
        Code::QuorumMayReturn => "waiting to see whether quorum returns",
        Code::Reconciling => "waiting for task reconciliation",
        Code::RemovalBlocked => "waiting until its member can be removed",
        Code::RestoreIsStaging => "waiting for a restore",
        Code::Retrying => "waiting to retry a Mesos operation",
        Code::RoomUnknown => "waiting for an offer that shows its agent's capacity",
        Code::StopWouldCostQuorum => "waiting until it can stop without a loss of quorum",
        Code::SwitchingAuth => "waiting for authentication to match the options",
        Code::UpdateStopped => "waiting for an update that has failed at another pod",
        Code::VolumeKept => "waiting for an operator to release a retained volume",
        _ => return None,
    }))
}

/// What keeps a member from being placed, launched or updated.
fn obstacle(code: Code) -> Option<Predicate> {
    Some(match code {
        Code::AgentDeactivated => Is("on a deactivated agent"),
        Code::AgentDrained => Is("on a drained agent"),
        Code::AgentUnreachable => Is("on an unreachable agent"),
        Code::AgentsNotListed => Is("waiting for the Mesos master to list its agents"),
        Code::BackOff => Is("waiting to be launched again after a failure"),
        Code::CannotBePlaced => Is("short of suitable agents"),
        Code::CannotMove => Is("unable to move to another agent"),
        Code::EarlierService => Is("blocked by reservations of an earlier service"),
        Code::EtcdRefused => Is("unable to run the requested etcd version"),
        Code::GrowthRefused => Is("unable to reserve more resources"),
        Code::NoAgentLeft => Is("waiting for an agent for its new member"),
        Code::NoCertificates => Is("waiting for its certificates"),
        Code::NoPlaceToMove => Is("waiting for an agent with enough capacity"),
        Code::NoRoomToGrow => Is("waiting for capacity on its agent"),
        Code::NoBackupToRestore => Is("waiting for a backup to start from"),
        Code::Unprotected => Is("waiting for options that protect the cluster"),
        Code::NotAdopted => Is("waiting to take over an earlier service"),
        Code::OperationRefused => Has("an operation that Mesos or etcd keeps refusing"),
        Code::Overdue => Is("waiting longer than expected"),
        Code::ProgramMissing => Is("unable to fetch a binary"),
        Code::UpdateFailed => Has("a failed update"),
        _ => return None,
    })
}

fn member_fault(code: Code) -> Option<Predicate> {
    Some(match code {
        Code::CaExpired => Has("an expired CA"),
        Code::CertificateExpired => Has("an expired certificate"),
        Code::CertificateUnusable => Has("an unusable certificate"),
        Code::ClientCheckFailed => Is("failing requests of new clients"),
        Code::ClockSkew => Is("affected by clock skew"),
        Code::DataBehind => Has("stale data"),
        Code::DataDamaged => Has("damaged data"),
        Code::DataDeleted => Is("running on deleted files"),
        Code::DataMissing => Is("missing its data"),
        Code::Degraded => Is("unhealthy"),
        Code::ExecutorSilent => Has("an executor that does not report"),
        Code::Flapping => Is("flapping"),
        Code::PeerLinkDown => Has("a broken peer connection"),
        Code::RepeatedCrashes => Is("crashing repeatedly"),
        Code::SlowDisk => Has("slow WAL fsyncs"),
        Code::TooLittleMemory => Is("short of memory"),
        Code::VolumeUnread => Has("a retained volume whose data may be in no backup"),
        Code::VolumeUnusable => Has("an unusable volume"),
        Code::VolumeUnwritable => Has("an unwritable former volume"),
        _ => return None,
    })
}

fn service_fault(code: Code) -> Option<Predicate> {
    Some(match code {
        Code::Alarm => Has("an etcd alarm"),
        Code::CorruptAlarm => Has("the alarm CORRUPT"),
        Code::DataDiffers => Has("inconsistent data"),
        Code::MasterSilent => Is("missing the Mesos master's heartbeats"),
        Code::MemberListDisputed => Has("an unconfirmed member list"),
        Code::NoQuorum => Is("without quorum"),
        Code::NoSpace => Has("a database that has reached its quota"),
        Code::NoStore => Is("waiting for the state store"),
        Code::NotConnected => Is("disconnected from the Mesos master"),
        Code::NotManaged => Is("without persisted state"),
        Code::OtherCluster => Is("affected by tasks that its state has never known"),
        Code::SchedulerHost => Has("a scheduler that cannot check the members reliably"),
        Code::SchedulerStalled => Has("a stalled scheduler"),
        Code::SettingDiffers => Has("a setting that was changed manually"),
        Code::ShutOut => Has("members that the scheduler cannot reach or verify"),
        Code::StateDeleted => Is("missing its state file"),
        Code::TaskCrashed => Has("a crashed background task in the scheduler"),
        Code::UnmanagedMember => Has("a manually added member that is down"),
        Code::UsersAreOn => Is("rejecting the scheduler for lack of credentials"),
        _ => return None,
    })
}
