//! The table of all condition codes, ordered from most to least urgent.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use self::Category::{Health, Notice, Setup, Waiting};
use self::Progress::{Exceptional, Pending, Queued, Working};
use crate::Deadline::{self, AfterGrace, BySize, Fixed, Operator};
use crate::Predicate::{self, Has, Is};
use crate::Severity::{self, Info, Serious, Warning};
use crate::Verdict::{self, Attention, Changing, Degraded, Down, Healthy};

/// The source of a condition, which determines where it is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Category {
    /// A reason why the service, a pod or a plan is waiting.
    Waiting(Progress),
    /// An observation about the health of the members.
    Health,
    /// One of the `warnings` of `status`. It leaves the verdict unchanged.
    Notice,
    /// A risk in the service's configuration, which only `doctor` shows.
    Setup,
}

impl Category {
    /// Returns the category's label value in the metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Waiting(_) => "waiting",
            Health => "health",
            Notice => "notice",
            Setup => "setup",
        }
    }
}

/// How the progress display presents a waiting reason during planned work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// An expected phase of the work, with the name to display.
    Working(&'static str),
    /// An expected pause between phases.
    Pending,
    /// The pod or plan waits for another one, which reports the actual reason.
    Queued,
    /// The wait is not part of routine work, so its reason is always shown.
    Exceptional,
}

/// The static properties of a condition code: one row of the `codes!` table.
#[derive(Clone, Copy, Debug)]
pub struct Declaration {
    /// The stable name in JSON and metrics.
    pub name: &'static str,
    /// The severity, or `None` if the check that raises the condition chooses it.
    pub severity: Option<Severity>,
    /// The best verdict that the service can have while the condition holds.
    pub impact: Verdict,
    pub category: Category,
    /// How long a wait for this reason may last before it is overdue. `None` if the code is not a
    /// waiting reason.
    pub deadline: Option<Deadline>,
    /// A one-line description for the reference documentation.
    pub meaning: &'static str,
    /// The phrase with which events describe the pod or the service, such as "has damaged data".
    /// Every waiting reason and every fault has one.
    pub predicate: Option<Predicate>,
}

// Checks at compile time that every waiting reason has a deadline, and that every waiting reason
// and fault has a predicate for its events.
const _: () = {
    assert!(
        Code::Unknown as usize == Code::ALL.len(),
        "`Unknown` is the last row"
    );
    let mut index = 0;
    while index < Code::ALL.len() {
        let row = Code::ALL[index].declaration();
        assert!(
            matches!(row.category, Waiting(_)) == row.deadline.is_some(),
            "a waiting reason needs `=> Operator` or a deadline, and other codes have none"
        );
        assert!(
            row.predicate.is_some() || matches!(row.category, Notice | Setup),
            "a waiting reason or a fault needs a predicate for its events"
        );
        index += 1;
    }
};

macro_rules! codes {
    ($($code:ident = $name:literal, $severity:expr, $impact:expr, $category:expr $(=> $deadline:expr)?, $meaning:literal $(, $predicate:expr)?;)+) => {
        /// What a condition is about. The order is that of urgency.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
        #[schemars(with = "String")]
        pub enum Code {
            $(#[doc = $meaning] #[serde(rename = $name)] $code,)+
        }

        impl Code {
            /// Every code of this release, the most urgent first. It excludes `Unknown`, the last
            /// row of the table.
            pub const ALL: &[Code] = [$(Code::$code),+].split_last().unwrap().1;

            /// Returns this code's row of the `codes!` table.
            #[must_use]
            pub const fn declaration(self) -> Declaration {
                let (name, severity, impact, category, meaning) = match self {
                    $(Code::$code => ($name, $severity, $impact, $category, $meaning),)+
                };
                let deadline = match self {
                    $($(Code::$code => Some($deadline),)?)+
                    _ => None,
                };
                let predicate = match self {
                    $($(Code::$code => Some($predicate),)?)+
                    _ => None,
                };
                Declaration { name, severity, impact, category, deadline, meaning, predicate }
            }

            /// Returns the code with this name, or `Unknown` if there is none.
            #[must_use]
            pub fn named(name: &str) -> Code {
                match name {
                    $($name => Code::$code,)+
                    _ => Code::Unknown,
                }
            }
        }
    };
}

impl Code {
    /// The faults that make a health check fail even though all pods are healthy. This has applied
    /// since release 1.2.0.
    pub const HEALTH_CHECK_FAULTS: [Code; 3] =
        [Code::UnmanagedMember, Code::PeerLinkDown, Code::DataDeleted];

    /// The stable name in JSON and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.declaration().name
    }

    /// Returns the code's name in the findings of `doctor`. It differs from [`Code::name`] only for
    /// `NoStore`.
    #[must_use]
    pub const fn finding_name(self) -> &'static str {
        match self {
            Code::NoStore => "no_state_store",
            code => code.name(),
        }
    }

    #[must_use]
    pub const fn category(self) -> Category {
        self.declaration().category
    }

    /// Whether the code means that something is currently not working. Planned work and mere risks
    /// are not faults.
    #[must_use]
    pub fn is_fault(self) -> bool {
        matches!(self.category(), Waiting(_) | Health)
            && self.declaration().severity != Some(Info)
    }
}

/// An unknown name, as sent by another release, is deserialized as `Unknown`.
impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|name| Code::named(&name))
    }
}

impl fmt::Display for Code {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

codes! {
    // Outages. Causes are listed before their symptoms.
    TooLittleMemory = "too_little_memory", Some(Warning), Degraded, Waiting(Exceptional) => Operator, "etcd was killed at its memory limit", Is("short of memory");
    SchedulerStalled = "scheduler_stalled", Some(Serious), Degraded, Health, "The scheduler's event loop hangs, so all that it reports is outdated", Has("a stalled scheduler");
    ClockSkew = "clock_skew", Some(Warning), Attention, Waiting(Exceptional) => Operator, "The clocks of the scheduler and of a member's host differ", Is("affected by clock skew");
    CertificateExpired = "certificate_expired", Some(Serious), Degraded, Health, "A member's certificate has expired, so clients cannot connect to it", Has("an expired certificate");
    CertificateUnusable = "certificate_unusable", Some(Serious), Degraded, Health, "A pre-issued certificate is unreadable, or does not match its key or its host", Has("an unusable certificate");
    CaExpired = "ca_expired", Some(Serious), Degraded, Health, "The CA of a member's certificate has expired, so no new client connects", Has("an expired CA");
    Uninstalled = "uninstalled", Some(Info), Down, Waiting(Exceptional) => Operator, "The service was uninstalled", Is("uninstalled");
    Uninstalling = "uninstalling", Some(Info), Down, Waiting(Working("uninstalling")) => AfterGrace(180), "The service is being uninstalled", Is("being uninstalled");
    ClusterStopped = "cluster_stopped", Some(Info), Down, Waiting(Exceptional) => Operator, "An operator has stopped all members", Is("stopped");
    ClusterStopping = "cluster_stopping", Some(Info), Down, Waiting(Working("stopping")) => AfterGrace(60), "An operator is stopping all members", Is("being stopped by an operator");
    NoStore = "no_store", Some(Serious), Attention, Waiting(Exceptional) => Operator, "The state store does not respond", Is("waiting for the state store");
    NotAdopted = "not_adopted", Some(Warning), Attention, Waiting(Exceptional) => Operator, "The members of an earlier service have not been taken over yet", Is("waiting to take over an earlier service");
    NotConnected = "not_connected", Some(Warning), Attention, Waiting(Pending) => Operator, "The scheduler has no connection to a Mesos master", Is("disconnected from the Mesos master");
    UsersAreOn = "users_are_on", Some(Serious), Degraded, Waiting(Exceptional) => Operator, "etcd's authentication rejects the scheduler", Is("rejecting the scheduler for lack of credentials");
    OtherCluster = "other_cluster", Some(Serious), Degraded, Waiting(Exceptional) => Operator, "Tasks belong to a cluster or to members that the scheduler's state has never known, so that state may be out of date", Is("affected by tasks that its state has never known");
    NoBackupToRestore = "no_backup_to_restore", Some(Serious), Down, Waiting(Exceptional) => Operator, "`backup.restore_from` is `latest`, and the backup store is empty, unreadable or ambiguous", Is("waiting for a backup to start from");
    Unprotected = "unprotected", Some(Serious), Down, Waiting(Exceptional) => Operator, "A new cluster would be open to the network, or its client certificates could be bypassed", Is("waiting for options that protect the cluster");
    ShutOut = "shut_out", Some(Serious), Degraded, Waiting(Exceptional) => Operator, "The scheduler cannot reach or verify members that may be serving", Has("members that the scheduler cannot reach or verify");
    QuorumMayReturn = "quorum_may_return", Some(Info), Down, Waiting(Exceptional) => BySize(180), "A starting member may bring the quorum back, which cancels the restore", Is("waiting to see whether quorum returns");
    NoQuorum = "no_quorum", Some(Serious), Down, Waiting(Exceptional) => Operator, "Too few voters are up", Is("without quorum");
    NoSpace = "no_space", Some(Serious), Down, Waiting(Exceptional) => Operator, "The database has reached its quota, and etcd rejects writes", Has("a database that has reached its quota");
    DataDiffers = "data_differs", Some(Serious), Degraded, Waiting(Exceptional) => Operator, "Members have different data at the same revision", Has("inconsistent data");
    CorruptAlarm = "corrupt_alarm", Some(Serious), Down, Health, "etcd has raised the alarm CORRUPT, and rejects writes", Has("the alarm CORRUPT");
    ClientCheckFailed = "client_check_failed", Some(Serious), Degraded, Health, "A member takes part in Raft, but a new client cannot connect to it or commit a request", Is("failing requests of new clients");
    // Faults of members and hosts.
    MasterSilent = "master_silent", Some(Warning), Attention, Health, "The Mesos master has sent no heartbeat, although the connection is open", Is("missing the Mesos master's heartbeats");
    MemberListDisputed = "member_list_disputed", Some(Warning), Attention, Health, "A member list lacks most voters and no second source confirms that, so the scheduler ignores it", Has("an unconfirmed member list");
    UnmanagedMember = "unmanaged_member", Some(Serious), Degraded, Waiting(Exceptional) => Operator, "A member that was added by hand is down", Has("a manually added member that is down");
    PeerLinkDown = "peer_link_down", Some(Serious), Degraded, Waiting(Exceptional) => Operator, "One member cannot connect to another's peer port", Has("a broken peer connection");
    AgentUnreachable = "agent_unreachable", Some(Warning), Attention, Waiting(Exceptional) => Operator, "Mesos cannot reach the pod's agent; its etcd may still run", Is("on an unreachable agent");
    DataDamaged = "data_damaged", Some(Warning), Attention, Waiting(Exceptional) => Operator, "etcd cannot open the member's data", Has("damaged data");
    DataBehind = "data_behind", Some(Warning), Attention, Waiting(Exceptional) => Operator, "The member's data is older than what it has acknowledged", Has("stale data");
    UpdateFailed = "update_failed", Some(Warning), Attention, Waiting(Exceptional) => Operator, "The member did not work with the new options", Has("a failed update");
    BackOff = "back_off", Some(Warning), Attention, Waiting(Exceptional) => Operator, "Launches have failed, and the next one is delayed", Is("waiting to be launched again after a failure");
    DataMissing = "data_missing", Some(Warning), Attention, Waiting(Exceptional) => Operator, "The volume is empty or not mounted, and is checked again", Is("missing its data");
    VolumeUnusable = "volume_unusable", Some(Warning), Attention, Health, "A member's volume is unwritable, or has another member's data", Has("an unusable volume");
    Paused = "paused", Some(Info), Changing, Waiting(Exceptional) => Operator, "An operator has paused the pod", Is("paused");
    Interrupted = "interrupted", Some(Info), Attention, Waiting(Exceptional) => Operator, "An operator has paused the plan", Is("waiting for a paused plan");
    NoAgentLeft = "no_agent_left", Some(Warning), Attention, Waiting(Exceptional) => Operator, "No agent can hold the replacement", Is("waiting for an agent for its new member");
    AgentDrained = "agent_drained", Some(Info), Attention, Waiting(Exceptional) => Operator, "Mesos has drained the pod's agent", Is("on a drained agent");
    AgentDeactivated = "agent_deactivated", Some(Warning), Attention, Waiting(Exceptional) => Operator, "The pod's agent is deactivated in Mesos, and makes no offers", Is("on a deactivated agent");
    EarlierService = "earlier_service", Some(Warning), Attention, Waiting(Exceptional) => Operator, "An earlier service of this name has left reservations", Is("blocked by reservations of an earlier service");
    AgentsNotListed = "agents_not_listed", Some(Warning), Attention, Waiting(Exceptional) => Operator, "The master hides its agents, so an earlier service cannot be ruled out", Is("waiting for the Mesos master to list its agents");
    CannotBePlaced = "cannot_be_placed", Some(Warning), Attention, Waiting(Exceptional) => Operator, "The agents can never hold all members", Is("short of suitable agents");
    NoSuitableOffer = "no_suitable_offer", Some(Info), Healthy, Waiting(Working("finding an agent")) => Fixed(120), "All offers so far were unsuitable", Is("waiting for a suitable offer");
    NoCertificates = "no_certificates", Some(Warning), Attention, Waiting(Exceptional) => Operator, "The member's certificates cannot be issued or read", Is("waiting for its certificates");
    ProgramMissing = "program_missing", Some(Warning), Attention, Waiting(Exceptional) => Operator, "A binary cannot be fetched", Is("unable to fetch a binary");
    EtcdRefused = "etcd_refused", Some(Warning), Attention, Waiting(Exceptional) => Operator, "The requested etcd version cannot run on this data", Is("unable to run the requested etcd version");
    CannotMove = "cannot_move", Some(Warning), Attention, Waiting(Exceptional) => Operator, "New options need another agent, and the member cannot be replaced now", Is("unable to move to another agent");
    NoRoomToGrow = "no_room_to_grow", Some(Warning), Attention, Waiting(Exceptional) => Operator, "The member has to grow, and its agent lacks the capacity", Is("waiting for capacity on its agent");
    NoPlaceToMove = "no_place_to_move", Some(Warning), Attention, Waiting(Exceptional) => Operator, "The member has to grow, and no agent has the capacity", Is("waiting for an agent with enough capacity");
    GrowthRefused = "growth_refused", Some(Warning), Attention, Waiting(Exceptional) => Operator, "The agent did not reserve more resources", Is("unable to reserve more resources");
    SlowDisk = "slow_disk", Some(Warning), Attention, Health, "WAL fsyncs of a member are slow", Has("slow WAL fsyncs");
    Degraded = "degraded", Some(Warning), Degraded, Health, "A member does not serve, and no planned work explains it", Is("unhealthy");
    DataDeleted = "data_deleted", Some(Serious), Degraded, Waiting(Exceptional) => Operator, "The member runs on deleted files, and would not survive a restart", Is("running on deleted files");
    OperationRefused = "operation_refused", Some(Warning), Attention, Health, "Mesos or etcd keeps refusing a call of the scheduler", Has("an operation that Mesos or etcd keeps refusing");
    SettingDiffers = "setting_differs", None, Attention, Health, "Authentication, the password of `root` or a peer URL was changed by hand. Serious if authentication is off", Has("a setting that was changed manually");
    ExecutorSilent = "executor_silent", Some(Warning), Attention, Health, "A member serves, but its executor or Mesos reports nothing about it", Has("an executor that does not report");
    RepeatedCrashes = "repeated_crashes", Some(Warning), Attention, Health, "A member has crashed several times in the last minutes", Is("crashing repeatedly");
    Flapping = "flapping", Some(Warning), Degraded, Health, "A member or the cluster has had repeated gaps in service, or elections, within two minutes", Is("flapping");
    SchedulerHost = "scheduler_host", Some(Warning), Attention, Health, "The scheduler pauses, lacks file descriptors or loses packets, so it cannot check the members reliably", Has("a scheduler that cannot check the members reliably");
    StateDeleted = "state_deleted", Some(Serious), Attention, Health, "The scheduler's state file was deleted or replaced, so the state is lost when the scheduler exits", Is("missing its state file");
    TaskCrashed = "task_crashed", Some(Serious), Attention, Health, "A background task of the scheduler has ended unexpectedly, and is being restarted", Has("a crashed background task in the scheduler");
    Overdue = "overdue", Some(Warning), Attention, Health, "A wait has passed its deadline without progress. The work continues", Is("waiting longer than expected");
    VolumeUnread = "volume_unread", Some(Warning), Attention, Waiting(Exceptional) => Operator, "A former volume may have data that is in no backup", Has("a retained volume whose data may be in no backup");
    VolumeUnwritable = "volume_unwritable", Some(Warning), Attention, Waiting(Exceptional) => Operator, "A former volume is unwritable, and deleting it would make the agent exit", Has("an unwritable former volume");
    // Planned work that waits for an operator.
    AwaitsApproval = "awaits_approval", Some(Info), Attention, Waiting(Exceptional) => Operator, "A canary step is complete, and the plan has to be resumed", Is("waiting for an operator's approval");
    ClientsSwitch = "clients_switch", Some(Info), Attention, Waiting(Exceptional) => Operator, "Clients have to change their scheme before the TLS switch continues", Is("waiting for clients to change their URL scheme");
    ClientsRenew = "clients_renew", Some(Info), Attention, Waiting(Exceptional) => Operator, "Clients need the new CA before its rotation continues", Is("waiting for clients to trust the new CA");
    VolumeKept = "volume_kept", Some(Info), Healthy, Waiting(Exceptional) => Operator, "The volume of a removed pod is retained until an operator releases it", Is("waiting for an operator to release a retained volume");
    // Planned work.
    NotManaged = "not_managed", Some(Info), Degraded, Health, "The scheduler has no state, and does not know whether earlier members serve", Is("without persisted state");
    NoCluster = "no_cluster", Some(Info), Down, Health, "The cluster has not formed yet, or its members restart together", Is("waiting for the cluster to form");
    Subscribing = "subscribing", Some(Info), Healthy, Health, "The scheduler has just started, and connects to a Mesos master", Is("connecting to a Mesos master");
    MemberChanging = "member_changing", Some(Info), Changing, Health, "A member starts, stops, joins, leaves or has not been checked yet", Is("starting, stopping, joining or leaving");
    AbandoningBirth = "abandoning_birth", Some(Info), Healthy, Waiting(Working("stopping")) => AfterGrace(60), "All members stop, for a restore or a new bootstrap", Is("waiting for a new cluster to be bootstrapped");
    PreparingStop = "preparing_stop", Some(Info), Changing, Waiting(Working("taking a backup")) => BySize(180), "A backup is taken before all members stop", Is("being backed up before its stop");
    BeforeAnotherEtcd = "before_another_etcd", Some(Info), Healthy, Waiting(Working("preparing the upgrade")) => BySize(180), "A precondition of an etcd upgrade, such as its backup, is not met yet", Is("preparing for another etcd version");
    CollectingOffers = "collecting_offers", Some(Info), Healthy, Waiting(Working("finding an agent")) => Fixed(120), "More offers are awaited briefly, for a better placement", Is("waiting for more offers");
    ComparingVolumes = "comparing_volumes", Some(Info), Healthy, Waiting(Working("comparing volumes")) => BySize(180), "The volumes with the newest data are being determined", Is("looking for the volumes with the newest data");
    EarlierStep = "earlier_step", Some(Info), Healthy, Waiting(Queued) => Fixed(120), "Another pod's step comes first", Is("waiting for an earlier step of the plan");
    Growing = "growing", Some(Info), Healthy, Waiting(Working("resizing")) => Fixed(120), "More resources are being reserved", Is("reserving more resources");
    Launching = "launching", Some(Info), Healthy, Waiting(Working("starting")) => BySize(180), "The task or its etcd is starting", Is("starting");
    LearnerCatchingUp = "learner_catching_up", Some(Info), Healthy, Waiting(Working("copying data")) => BySize(120), "The new member receives the data from the leader", Is("catching up with the leader");
    LookingElsewhere = "looking_elsewhere", Some(Info), Healthy, Waiting(Working("finding an agent")) => Fixed(660), "A replacement looks for another agent, for a limited time", Is("looking for another agent");
    Maintenance = "maintenance", Some(Info), Healthy, Waiting(Working("in maintenance")) => BySize(180), "A compaction or defragmentation runs, or waits for its turn or for disk space", Is("waiting for compaction or defragmentation to continue");
    MembershipUnsettled = "membership_unsettled", Some(Info), Healthy, Waiting(Pending) => BySize(120), "etcd would not accept a membership change yet", Is("waiting for a membership change");
    MovingLeader = "moving_leader", Some(Info), Healthy, Waiting(Working("stopping")) => Fixed(60), "Leadership is transferred before the member stops", Is("transferring leadership");
    NoOffer = "no_offer", Some(Info), Healthy, Waiting(Working("finding an agent")) => Fixed(120), "No agent has offered resources yet", Is("waiting for an offer");
    NotHealthy = "not_healthy", Some(Info), Healthy, Waiting(Pending) => BySize(120), "etcd runs, but does not serve linearizable reads", Is("waiting for etcd to become healthy");
    NotStarted = "not_started", Some(Info), Healthy, Waiting(Queued) => Operator, "The plan runs only on request", Is("waiting for an operator to start the plan");
    OneAtATime = "one_at_a_time", Some(Info), Healthy, Waiting(Queued) => Fixed(120), "Another member is being changed", Is("waiting for its turn");
    OtherFounders = "other_founders", Some(Info), Healthy, Waiting(Queued) => Fixed(120), "Another initial member has no agent yet", Is("waiting for the other initial members");
    OthersNotWell = "others_not_well", Some(Info), Healthy, Waiting(Pending) => BySize(120), "Another member has to be healthy and in sync first", Is("waiting for other members");
    OwnResourcesNotOffered = "own_resources_not_offered", Some(Info), Healthy, Waiting(Working("starting")) => Fixed(120), "The pod's agent has not offered its reservation yet", Is("waiting for an offer of its reserved resources");
    PlacementUnconfirmed = "placement_unconfirmed", Some(Info), Healthy, Waiting(Working("finding an agent")) => Fixed(120), "The agent has not confirmed the reservation yet", Is("waiting for the agent to confirm its reservation");
    PreparingRestore = "preparing_restore", Some(Info), Healthy, Waiting(Working("checking and staging the data")) => BySize(300), "A restore is checked and staged while the members serve", Is("preparing a restore");
    Reconciling = "reconciling", Some(Info), Healthy, Waiting(Pending) => Fixed(120), "Mesos has not reported the task's status yet", Is("waiting for task reconciliation");
    RemovalBlocked = "removal_blocked", Some(Info), Healthy, Waiting(Pending) => Fixed(60), "The member cannot be removed from the cluster yet", Is("waiting until its member can be removed");
    RemovingLostMember = "removing_lost_member", Some(Info), Healthy, Waiting(Working("removing a member")) => Fixed(60), "The old member is being removed from the cluster", Is("removing its member from the cluster");
    ResizingVolume = "resizing_volume", Some(Info), Healthy, Waiting(Working("resizing")) => Fixed(60), "The agent resizes the volume", Is("resizing its volume");
    RestoreIsStaging = "restore_is_staging", Some(Info), Healthy, Waiting(Queued) => Fixed(120), "No member stops while a restore is staged", Is("waiting for a restore");
    Retrying = "retrying", Some(Info), Healthy, Waiting(Pending) => Fixed(120), "A Mesos operation had no effect, and is repeated after a delay", Is("waiting to retry a Mesos operation");
    RoomUnknown = "room_unknown", Some(Info), Healthy, Waiting(Working("resizing")) => Fixed(120), "The agent's free capacity is not known yet", Is("waiting for an offer that shows its agent's capacity");
    SavingReplacedData = "saving_replaced_data", Some(Info), Healthy, Waiting(Working("taking the safety backup")) => BySize(300), "The data from before a restore is being saved", Is("saving the data from before the restore");
    StopWouldCostQuorum = "stop_would_cost_quorum", Some(Info), Healthy, Waiting(Pending) => Fixed(60), "The other members would have no quorum without this one", Is("waiting until it can stop without a loss of quorum");
    Stopping = "stopping", Some(Info), Healthy, Waiting(Working("stopping")) => AfterGrace(30), "The member drains and stops", Is("stopping");
    SwitchingAuth = "switching_auth", Some(Info), Healthy, Waiting(Pending) => Fixed(60), "Authentication or the password of `root` does not match the options yet", Is("waiting for authentication to match the options");
    TryingOptions = "trying_options", Some(Info), Healthy, Waiting(Working("checking the options")) => Fixed(300), "A trial etcd is started with the new options or binaries", Is("testing the new options in a trial etcd");
    UpdateStopped = "update_stopped", Some(Info), Healthy, Waiting(Queued) => Operator, "The update has failed at another pod", Is("waiting for an update that has failed at another pod");
    // The warnings that `status` lists.
    Alarm = "alarm", Some(Info), Healthy, Notice, "etcd reports an alarm or an error", Has("an etcd alarm");
    OptionsRefused = "options_refused", Some(Warning), Healthy, Notice, "The scheduler has refused the options that it was started with";
    OptionsOverridden = "options_overridden", Some(Info), Healthy, Notice, "`update start` has changed an option that the options file also sets";
    UnsavedData = "unsaved_data", Some(Warning), Healthy, Notice, "The data from before a restore is in no backup, and saving it has failed";
    MigrationIncomplete = "migration_incomplete", Some(Warning), Healthy, Notice, "`migrate` has begun to replace the data, and has not ended with an equal copy";
    MemberNote = "member_note", Some(Info), Healthy, Notice, "A member has borrowed memory, has moved or is not managed, or its former data is being saved";
    ZoneLost = "zone_lost", Some(Warning), Healthy, Notice, "Mesos lists no agent in a pod's zone";
    AuthNotApplied = "auth_not_applied", Some(Warning), Healthy, Notice, "etcd's authentication does not match the options yet";
    ManyOpenFiles = "many_open_files", Some(Warning), Healthy, Notice, "A member nears its limit of open files";
    OptionsUnknown = "options_unknown", Some(Warning), Healthy, Notice, "Members were taken over after a loss of state, and their options are not known";
    UnknownReservation = "unknown_reservation", Some(Warning), Healthy, Notice, "A reservation has the service's labels, and the scheduler does not know it";
    NoSpareAgent = "no_spare_agent", Some(Warning), Healthy, Notice, "The agents cannot hold all members, so a lost one could not be replaced";
    ExcludedHost = "excluded_host", Some(Warning), Healthy, Notice, "A member is on a host that `node.placement_constraint` excludes";
    ReplacementOnHold = "replacement_on_hold", Some(Info), Healthy, Notice, "A member fails, but `service.replace_after` does not count that time, or cannot act";
    NotReplaced = "not_replaced", Some(Warning), Healthy, Notice, "A replacement was given up, and the old member stays";
    LeftUndone = "left_undone", Some(Warning), Healthy, Notice, "A step counts as complete although it was not done";
    VolumeLeft = "volume_left", Some(Info), Healthy, Notice, "A pod has left a volume that is not deleted yet";
    StandbyNotReady = "standby_not_ready", Some(Serious), Healthy, Notice, "A standby could not take over";
    NoStandby = "no_standby", Some(Warning), Healthy, Notice, "`scheduler.standby` is set, and no standby runs";
    StandbyNotValidated = "standby_not_validated", Some(Warning), Healthy, Notice, "A standby is of a release that does not validate itself";
    StandbyDiffers = "standby_differs", Some(Warning), Healthy, Notice, "A standby has other options or another version";
    CaUnusable = "ca_unusable", Some(Serious), Healthy, Notice, "The scheduler cannot sign certificates";
    CaExpires = "ca_expires", Some(Serious), Healthy, Notice, "A CA expires soon";
    ApiCertificateExpires = "api_certificate_expires", Some(Serious), Healthy, Notice, "The certificate of the scheduler's API expires soon";
    CertificateExpires = "certificate_expires", Some(Serious), Healthy, Notice, "A member's certificate expires soon";
    CredentialsUnusable = "credentials_unusable", Some(Serious), Healthy, Notice, "A changed credential file cannot be used, so the previous one stays in force";
    RotationWaits = "rotation_waits", Some(Warning), Healthy, Notice, "A standby lacks the new ZooKeeper password or CA encryption key, so the old one is still needed";
    SecretsDiffer = "secrets_differ", Some(Warning), Healthy, Notice, "A standby's credential file differs from the active scheduler's, as during a rotation";
    RestartNeeded = "restart_needed", Some(Warning), Healthy, Notice, "A scheduler's options file or binary has changed since its start";
    TokensUnchecked = "tokens_unchecked", Some(Warning), Healthy, Notice, "DC/OS lets every token pass";
    BackupsFail = "backups_fail", Some(Serious), Healthy, Notice, "Full or continuous backups fail";
    StateCopyFails = "state_copy_fails", Some(Warning), Healthy, Notice, "The CAs and options cannot be copied to the backup store";
    BackupTrouble = "backup_trouble", Some(Warning), Healthy, Notice, "A backup may lack data, failed its verification, or cannot be deleted";
    BackupStoreChanged = "backup_store_changed", Some(Info), Healthy, Notice, "Older backups are in an earlier store";
    RoleQuota = "role_quota", Some(Warning), Healthy, Notice, "The quota of the service's Mesos role allows no further member";
    DatabaseFillsUp = "database_fills_up", Some(Warning), Healthy, Notice, "The database nears its quota";
    ComparisonFailed = "comparison_failed", Some(Warning), Healthy, Notice, "The members' data could not be compared";
    PartialRestore = "partial_restore", Some(Info), Healthy, Notice, "A prefix restore runs or has failed";
    UnsafeFlag = "unsafe_flag", Some(Serious), Healthy, Notice, "`etcd.extra_flags` has a flag that can stop all members, or has no effect";
    EtcdBugs = "etcd_bugs", None, Healthy, Notice, "This etcd has known data bugs. Serious if a patch release fixes them";
    // The production readiness checks of `doctor`, ordered so that their remedies can be applied
    // from top to bottom.
    LocalBackups = "local_backups", None, Healthy, Setup, "Backups are on the scheduler's host. Serious without `backup.store`";
    NoBackupSchedule = "no_backup_schedule", Some(Serious), Healthy, Setup, "No backups are scheduled";
    NoContinuousBackup = "no_continuous_backup", Some(Warning), Healthy, Setup, "Writes since the newest backup are only on the members";
    NoBackup = "no_backup", Some(Serious), Healthy, Setup, "The store has no backup of the cluster since its last restore";
    BackupDamaged = "backup_damaged", Some(Serious), Healthy, Setup, "The backup that was verified last cannot be restored";
    NoVerifiedBackup = "no_verified_backup", Some(Serious), Healthy, Setup, "No backup has passed a test restore";
    UnencryptedBackups = "unencrypted_backups", Some(Warning), Healthy, Setup, "The store still has backups from a time without an encryption key";
    NoCompaction = "no_compaction", Some(Serious), Healthy, Setup, "History is never compacted, so the database will fill up";
    UnsafeCompaction = "unsafe_compaction", Some(Warning), Healthy, Setup, "`etcd.auto_compaction_*` is set, and etcd's own compaction can lose keys";
    DatabaseExceedsMemory = "database_exceeds_memory", Some(Warning), Healthy, Setup, "The database is larger than `node.mem`";
    SelfSigned = "self_signed", Some(Serious), Healthy, Setup, "Members use self-signed certificates";
    NoTls = "no_tls", Some(Serious), Healthy, Setup, "Client and peer traffic is not encrypted";
    PlaintextAccepted = "plaintext_accepted", Some(Serious), Healthy, Setup, "The switch to TLS is not complete";
    NoClientCertificates = "no_client_certificates", Some(Serious), Healthy, Setup, "Clients need no certificate";
    NoAuth = "no_auth", Some(Warning), Healthy, Setup, "etcd's authentication is off";
    RunsAsRoot = "runs_as_root", Some(Warning), Healthy, Setup, "etcd runs as root";
    OneMember = "one_member", Some(Serious), Healthy, Setup, "The cluster has a single member";
    OneZone = "one_zone", Some(Warning), Healthy, Setup, "A majority of members is, or may be, in one zone";
    SharedRole = "shared_role", Some(Warning), Healthy, Setup, "Other frameworks have the service's role, and may destroy volumes that release 2.0.0 or earlier has reserved";
    StateOnOneDisk = "state_on_one_disk", Some(Warning), Healthy, Setup, "The scheduler's state is not in ZooKeeper";
    NoStateCopy = "no_state_copy", Some(Warning), Healthy, Setup, "The CAs and options are in no backup, for lack of a store or a key";
    KeptFilesOutdated = "kept_files_outdated", Some(Warning), Healthy, Setup, "A rebuild needs files that have changed since you copied them";
    OpenApi = "open_api", None, Healthy, Setup, "The API needs no token. Serious beyond loopback";
    SharedClientCa = "shared_client_ca", Some(Serious), Healthy, Setup, "The API accepts the certificates of etcd's clients";
    MemberNamesUser = "member_names_user", Some(Serious), Healthy, Setup, "A member's certificate has the name of an etcd user, whose rights the JSON gateway then lends to its clients";
    NoApiTls = "no_api_tls", None, Healthy, Setup, "The API has no TLS. Serious beyond loopback";
    OpenState = "open_state", Some(Serious), Healthy, Setup, "Anyone can change the state in ZooKeeper";
    SharedState = "shared_state", Some(Warning), Healthy, Setup, "Other ZooKeeper users have rights on the scheduler's state";
    DebugRequests = "debug_requests", Some(Serious), Healthy, Setup, "At the log level `debug`, etcd serves recent values without authentication";
    Unknown = "unknown", None, Healthy, Waiting(Exceptional), "A code of another release";
}
