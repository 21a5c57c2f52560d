//! Typed facts that only the scheduler knows. The scheduler's components fill them in, and the
//! status checks turn them into conditions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use etcd_config::Options;
use etcd_launch::{EtcdVersion, SlotName};

use crate::reconcile::decision::Decision;
use crate::waiting::WaitingReason;

/// A certificate should have been renewed this many days before it expires.
pub const RENEWAL_DAYS: u64 = 30;

/// Everything that the status needs in addition to the model.
#[derive(Clone, Debug, Default)]
pub struct SchedulerFacts {
    /// Why each pod is waiting, according to the last planner pass.
    pub waiting: BTreeMap<SlotName, WaitingReason>,
    /// Why the whole service is waiting, according to the last planner pass or to the event loop
    /// itself.
    pub service_waiting: Option<WaitingReason>,
    /// The time since the members were last assessed.
    pub assessment_age: Duration,
    /// The time since the event loop last published its state, which it also does while it waits
    /// for the state store.
    pub publication_age: Duration,
    /// Whether Mesos announces the maintenance of a member's agent, but hides its schedule.
    pub is_maintenance_hidden: bool,
    /// `None` when the event loop computes the status, because it must not wait for a component's
    /// lock or files.
    pub components: Option<ComponentFacts>,
}

impl SchedulerFacts {
    /// Returns the facts of a scheduler that has just made `decision`.
    #[must_use]
    pub fn from_decision(decision: &Decision) -> Self {
        SchedulerFacts {
            waiting: decision.waiting.clone(),
            service_waiting: decision.service_waiting.clone(),
            ..SchedulerFacts::default()
        }
    }
}

/// The facts that the scheduler's components outside the event loop provide.
#[derive(Clone, Debug, Default)]
pub struct ComponentFacts {
    /// The scheduler's options. Only the `backup` options and those that change only at a start are
    /// up to date here. Read all other options from the target.
    pub options: Options,
    pub process: ProcessFacts,
    pub access: AccessFacts,
    /// The problems with credential files.
    pub credential_problems: Vec<CredentialProblem>,
    pub certificates: CertificateFacts,
    pub standbys: Vec<StandbyFacts>,
    pub backups: BackupStoreFacts,
    pub rebuild: RebuildFacts,
    pub role: RoleFacts,
    /// The pods with slow disks, each with its average WAL fsync duration in milliseconds.
    pub slow_disks: Vec<(SlotName, u64)>,
    /// The known data bugs of the etcd versions that members run.
    pub etcd_bugs: Vec<EtcdBugs>,
    /// How to undo a failed update to the current target. `None` if `update cancel` can do it.
    pub manual_rollback: Option<ManualRollback>,
}

/// Facts about the active scheduler's process.
#[derive(Clone, Debug, Default)]
pub struct ProcessFacts {
    /// The name of this scheduler in messages, which includes its host.
    pub name: String,
    /// The release version of this scheduler.
    pub version: &'static str,
    /// Whether the scheduler runs on DC/OS, under Marathon.
    pub is_on_dcos: bool,
    /// Whether the scheduler's files are in a sandbox that the next scheduler will not have.
    pub has_temporary_sandbox: bool,
    /// The scheduler's options file and binary, if they have changed on disk since it started.
    pub changed_files: Vec<String>,
    /// The background tasks that have ended unexpectedly, and are being restarted.
    pub crashed_tasks: BTreeSet<&'static str>,
    /// Set while the state file is deleted or replaced, so that only this process still has the
    /// state.
    pub deleted_state: Option<DeletedState>,
}

/// The name of the background task that probes the members. Without it, the scheduler sees no
/// member.
pub const PROBER_TASK: &str = "prober";

/// A state file that was deleted or replaced while the scheduler has it open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedState {
    pub path: PathBuf,
    /// The shell command that recovers the deleted files from the process's open file descriptors.
    pub rescue_command: String,
}

/// Facts about who can access the scheduler's API and persisted state.
#[derive(Clone, Debug, Default)]
pub struct AccessFacts {
    /// Whether the API needs no token.
    pub is_api_open: bool,
    /// If DC/OS accepts every API token, the warning that explains why tokens are not checked.
    pub unchecked_tokens_warning: Option<String>,
    /// Whether the ACLs in ZooKeeper let anyone change the state.
    pub is_state_world_writable: bool,
    /// The other ZooKeeper users with rights on the state.
    pub other_state_users: BTreeSet<String>,
    /// Whether `scheduler.client_ca` contains a CA of etcd's clients, or the issuer of such a CA.
    pub shares_client_ca: bool,
    /// The etcd users whose names are the common names of members' certificates.
    pub users_named_like_members: BTreeSet<String>,
}

/// A problem with one of the scheduler's credential files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CredentialProblem {
    /// The file cannot be used, so its previous content stays in effect. The message names the file
    /// and its option.
    Unusable(String),
    /// A standby lacks the newest secret of a file, so the old one is still needed.
    StandbyLacksSecret {
        /// The standby's URL or name.
        standby: String,
        /// The option that names the file.
        option: String,
    },
    Outdated(OutdatedFile),
}

/// A credential file of the active scheduler that is older than a version which was already in use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutdatedFile {
    /// The option that names the file.
    pub option: String,
    pub path: PathBuf,
    /// The name of the scheduler in messages.
    pub scheduler: String,
    pub content: OutdatedContent,
}

/// What is outdated in a credential file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutdatedContent {
    /// The file differs from the previous scheduler's, and is used as it is.
    Differs,
    /// The file has an earlier password of `root`.
    EarlierPassword,
    /// Some of the file's tokens are revoked.
    SomeTokensRevoked,
    /// All of the file's tokens are revoked.
    AllTokensRevoked,
}

/// The certificates that the scheduler itself holds.
#[derive(Clone, Debug, Default)]
pub struct CertificateFacts {
    /// Why the CAs cannot be used, if members need them.
    pub ca_failure: Option<String>,
    /// The first CA that expires within [`RENEWAL_DAYS`].
    pub expiring_ca: Option<ExpiringCa>,
    /// The API's certificate, if it expires within [`RENEWAL_DAYS`].
    pub expiring_api: Option<ExpiringApiCertificate>,
    /// Where the scheduler keeps the CA encryption key unless an option names one.
    pub default_key_file: PathBuf,
}

/// When a certificate expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expiry {
    Expired { name: String, at: String },
    Soon { name: String, days: u64 },
}

/// A CA that has expired or expires soon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiringCa {
    pub expiry: Expiry,
    pub owner: CaOwner,
}

/// Who has created a CA, and so has to provide its successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CaOwner {
    /// The scheduler has generated the CA.
    Scheduler,
    /// An operator has provided the CA's files in the options.
    Operator,
    /// The CA is that of the DC/OS cluster.
    Dcos,
}

/// A certificate of the scheduler's API that has expired or expires soon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiringApiCertificate {
    pub expiry: Expiry,
    /// The file that `scheduler.tls_certificate` names.
    pub file: String,
}

/// What a standby scheduler has reported about itself.
#[derive(Clone, Debug, Default)]
pub struct StandbyFacts {
    /// The standby's URL or name.
    pub label: String,
    /// The standby's release version. `None` until it has validated its setup.
    pub version: Option<String>,
    /// The reasons why the standby could not take over.
    pub problems: Vec<String>,
    /// Whether one of the standby's problems is a failing backup store, which may be failing for
    /// all schedulers.
    pub is_store_failing: bool,
    /// What would change if the standby took over.
    pub differences: Vec<String>,
    /// The standby's options file and binary, if they have changed on disk since it started.
    pub changed_files: Vec<String>,
    /// The options whose secret files differ from the active scheduler's, without preventing a
    /// takeover.
    pub differing_secrets: Vec<String>,
}

/// What the backup service knows of its store and its jobs.
#[derive(Clone, Debug, Default)]
pub struct BackupStoreFacts {
    /// The age of the newest backup, if there is one.
    pub newest_age: Option<Duration>,
    /// Whether backups are still being copied from the sandbox of an earlier scheduler.
    pub is_copying_from_old_sandbox: bool,
    /// Whether the last verified backup could be restored. `None` if no backup has been verified.
    pub last_verification: Option<bool>,
    /// The warnings of the backup catalog, which `backup list` also shows.
    pub warnings: Vec<BackupWarning>,
    /// A message about the backups that were taken before an encryption key was set, if there are
    /// any.
    pub unencrypted_warning: Option<String>,
    /// The ID of a safety backup with writes that the recovered cluster lacks. `None` once its keys
    /// have been restored.
    pub newer_safety_backup: Option<String>,
    /// Whether `migrate` has begun to replace the data, and has not finished with a copy that
    /// equals the source.
    pub is_migration_incomplete: bool,
    /// Why the members' data could not be compared.
    pub comparison_error: Option<String>,
    /// The prefix restore that is running or has failed.
    pub prefix_restore: Option<PrefixRestoreFacts>,
    /// The jobs that have passed their deadlines.
    pub overdue_jobs: Vec<OverdueBackupJob>,
}

#[derive(Clone, Debug)]
pub struct BackupWarning {
    pub kind: BackupWarningKind,
    pub text: String,
}

/// What a warning of the backup catalog means for the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupWarningKind {
    /// Backups fail, and a new one is needed once the cause is fixed.
    Failure,
    /// Backups fail, and the warning's text already says what to do.
    FailureWithAdvice,
    /// The backup store has changed, and older backups are still in the previous store.
    StoreChanged,
    /// There is a problem, but backups are still being taken.
    Trouble,
}

/// The progress of a prefix restore. It contains no key or prefix, because everyone who may read
/// the status sees it.
#[derive(Clone, Debug)]
pub struct PrefixRestoreFacts {
    /// The ID of the backup that is being restored.
    pub backup: String,
    /// The state of the restore, as `partial-restore status` shows it.
    pub state: String,
    /// The key counts of the restore, as `partial-restore status` shows them.
    pub progress: String,
}

/// A job of the backup service that has made no progress for longer than its deadline.
#[derive(Clone, Debug)]
pub struct OverdueBackupJob {
    /// A description of the job, for operators.
    pub description: String,
    pub cancellation: JobCancellation,
    /// The job has made no progress for at least this long.
    pub deadline: Duration,
    /// The time after which the backup service abandons the job.
    pub abandon_timeout: Duration,
}

/// How an operator can cancel a job of the backup service.
#[derive(Clone, Debug)]
pub enum JobCancellation {
    /// Delete the backup with this ID.
    DeleteBackup(String),
    /// Stop the plan `restore`.
    StopRestore,
    StopPrefixRestore,
    /// Create a new backup, or change a backup option.
    Reconfigure,
}

/// Facts about whether the service could be rebuilt from the backup store.
#[derive(Clone, Debug, Default)]
pub struct RebuildFacts {
    /// Whether the operator has provided the key that encrypts the copies of the persisted state in
    /// the backup store.
    pub has_encryption_key: bool,
    /// Why the backup store may lack the current CAs and options.
    pub copy_failure: Option<String>,
    /// The options whose files have changed since the operator copied them off the host.
    pub changed_files: Vec<String>,
    /// Whether the `backup.store` or `backup.credentials` in use differ from the options file, so
    /// that only the persisted state knows where its copies are.
    pub is_store_overridden: bool,
}

/// The quota of the service's Mesos role, and the frameworks that share the role. Each field is
/// empty if Mesos does not show it.
#[derive(Clone, Debug, Default)]
pub struct RoleFacts {
    /// The unused quota of the role and of its ancestor roles.
    pub headroom: Vec<Headroom>,
    /// The names of the other frameworks in the role, by framework ID.
    pub other_frameworks: BTreeMap<String, String>,
}

/// The unused part of a role's quota for one resource.
#[derive(Clone, Debug, PartialEq)]
pub struct Headroom {
    /// The role that has the quota.
    pub role: String,
    /// The resource's name in Mesos.
    pub resource: String,
    /// The unused amount, in CPUs or megabytes.
    pub unused: f64,
}

/// The known data bugs of one etcd version.
#[derive(Clone, Debug)]
pub struct EtcdBugs {
    /// The version that members run.
    pub version: EtcdVersion,
    /// A description of each bug.
    pub bugs: Vec<String>,
    /// The release to update to, and the number of these bugs that it still has.
    pub fix: Option<(EtcdVersion, usize)>,
}

/// How an operator undoes a failed update that `update cancel` cannot undo.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ManualRollback {
    /// The operator has to set these options, which select the previous etcd release.
    SetEtcd(Vec<(String, String)>),
    /// The new binaries came with a DC/OS package version, so the operator has to return to the
    /// previous package.
    RestorePackage,
    /// The new binaries came with a restart of the scheduler, so the operator has to put the
    /// previous ones back on its host.
    RestoreBinaries,
    /// No earlier options are known that the members have run with.
    Unknown,
}
