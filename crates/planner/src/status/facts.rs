//! What only the scheduler knows, as typed facts. Its components fill these in, and the checks have the sentences.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use etcd_config::Options;
use etcd_launch::{EtcdVersion, SlotName};

use crate::turn::decision::Decision;
use crate::waiting::WaitingReason;

/// A certificate should have been renewed this many days before it expires.
pub const RENEWAL_DAYS: u64 = 30;

/// All that the status needs beside the model.
#[derive(Clone, Debug, Default)]
pub struct SchedulerFacts {
    /// Why pods wait, by the last pass.
    pub waiting: BTreeMap<SlotName, WaitingReason>,
    /// Why the service waits, by the last pass or by the event loop itself.
    pub service_waiting: Option<WaitingReason>,
    /// The time since the members were last assessed.
    pub assessment_age: Duration,
    /// The time since the event loop last published, which it also does while it waits for its store.
    pub publication_age: Duration,
    /// Whether Mesos announces the maintenance of a member's agent, but hides its schedule.
    pub is_maintenance_hidden: bool,
    /// The event loop leaves these out, since it must not wait for a component's lock or files.
    pub components: Option<ComponentFacts>,
}

impl SchedulerFacts {
    /// The facts of a scheduler that has just made this decision.
    #[must_use]
    pub fn after(decision: &Decision) -> Self {
        SchedulerFacts {
            waiting: decision.waiting.clone(),
            service_waiting: decision.service_waiting.clone(),
            ..SchedulerFacts::default()
        }
    }
}

/// What the scheduler's components beside the event loop know.
#[derive(Clone, Debug, Default)]
pub struct ComponentFacts {
    /// These are current for `backup`, and for what only a start changes. All else is read from the target.
    pub options: Options,
    /// The scheduler's own process.
    pub process: ProcessFacts,
    /// Who can reach the API and the state.
    pub access: AccessFacts,
    /// The credential files that cannot be used as they are.
    pub credentials: Vec<CredentialProblem>,
    /// The CAs, and the certificate of the API.
    pub certificates: CertificateFacts,
    /// The schedulers that stand by.
    pub standbys: Vec<StandbyFacts>,
    /// The backup service and its store.
    pub backups: BackupStoreFacts,
    /// What a rebuild from the backup store would need.
    pub rebuild: RebuildFacts,
    /// The service's Mesos role.
    pub role: RoleFacts,
    /// The pods with slow disks, each with the milliseconds of a WAL fsync.
    pub slow_disks: Vec<(SlotName, u64)>,
    /// The known data bugs of the etcd versions that members run.
    pub etcd_bugs: Vec<EtcdBugs>,
    /// What undoes a failed update to the current target, if `update cancel` cannot.
    pub manual_rollback: Option<ManualRollback>,
}

/// The facts of the active scheduler's process.
#[derive(Clone, Debug, Default)]
pub struct ProcessFacts {
    /// How messages name this scheduler, with its host.
    pub name: String,
    /// Its release.
    pub version: &'static str,
    /// Whether Marathon runs it.
    pub is_on_dcos: bool,
    /// Whether the next scheduler starts without the files of this one.
    pub has_temporary_sandbox: bool,
    /// Its options file and its binary, if they have changed since its start.
    pub changed_files: Vec<String>,
    /// The background tasks that have ended unexpectedly, and are being restarted.
    pub crashed_tasks: BTreeSet<&'static str>,
    /// It is set while only this process still has the state.
    pub deleted_state: Option<DeletedState>,
}

/// The name of the background task without which the scheduler sees no member.
pub const PROBER_TASK: &str = "prober";

/// A state file that was deleted or replaced while the scheduler has it open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedState {
    /// Where the file was.
    pub path: PathBuf,
    /// The shell command that copies the process's open files back.
    pub rescue_command: String,
}

/// Who can reach the API and the state.
#[derive(Clone, Debug, Default)]
pub struct AccessFacts {
    /// Whether the API needs no token.
    pub is_api_open: bool,
    /// Why tokens are not checked, if DC/OS lets every one pass.
    pub unchecked_tokens: Option<String>,
    /// Whether the ACLs in ZooKeeper let anyone change the state.
    pub is_state_world_writable: bool,
    /// The other ZooKeeper users with rights on the state.
    pub other_state_users: BTreeSet<String>,
    /// Whether `scheduler.client_ca` has a CA of etcd's clients, or the issuer of one.
    pub shares_client_ca: bool,
    /// The etcd users whose names are the common names of members' certificates.
    pub users_of_members: BTreeSet<String>,
}

/// Why a credential file is not used as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CredentialProblem {
    /// The previous content stays in force. The reason names the file and its option.
    Unusable(String),
    /// A standby lacks the newest secret of a file, so the old one is still needed.
    StandbyLacksSecret {
        /// The standby's URL or name.
        standby: String,
        /// The option that names the file.
        option: String,
    },
    /// The file of the active scheduler is older than one that was in use.
    Outdated(OutdatedFile),
}

/// A credential file of the active scheduler that is older than one that was in use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutdatedFile {
    /// The option that names the file.
    pub option: String,
    /// Where the file is.
    pub path: PathBuf,
    /// How messages name the scheduler.
    pub scheduler: String,
    /// What is outdated in it.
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
#[expect(missing_docs, reason = "`name` is the certificate's subject")]
pub enum Expiry {
    Expired { name: String, at: String },
    Soon { name: String, days: u64 },
}

/// A CA that has to be replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiringCa {
    /// When it expires.
    pub expiry: Expiry,
    /// Who can make its successor.
    pub owner: CaOwner,
}

/// Who has made a CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CaOwner {
    /// The scheduler has generated it.
    Scheduler,
    /// The options name its files.
    Operator,
    /// It is the CA of DC/OS.
    Dcos,
}

/// A certificate of the API that has to be replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiringApiCertificate {
    /// When it expires.
    pub expiry: Expiry,
    /// The file that `scheduler.tls_certificate` names.
    pub file: String,
}

/// What a standby has reported of itself.
#[derive(Clone, Debug, Default)]
pub struct StandbyFacts {
    /// Its URL or name.
    pub label: String,
    /// Its release. It is `None` until the standby has validated its setup.
    pub version: Option<String>,
    /// Why it could not take over.
    pub problems: Vec<String>,
    /// Whether one of its problems is a backup store that fails, perhaps for everyone.
    pub is_store_failing: bool,
    /// What its takeover would change.
    pub differences: Vec<String>,
    /// Its options file and its binary, if they have changed since its start.
    pub changed_files: Vec<String>,
    /// The options whose files differ from the active scheduler's, although it could take over.
    pub other_secrets: Vec<String>,
}

/// What the backup service knows of its store and its jobs.
#[derive(Clone, Debug, Default)]
pub struct BackupStoreFacts {
    /// The age of the newest backup, if there is one.
    pub newest_age: Option<Duration>,
    /// Whether backups are still arriving from the sandbox of an earlier scheduler.
    pub is_fetching: bool,
    /// Whether the backup that was verified last could be restored.
    pub last_verification: Option<bool>,
    /// The warnings of the catalog, which `backup list` shows too.
    pub warnings: Vec<BackupWarning>,
    /// Which backups are from a time without an encryption key.
    pub unencrypted: Option<String>,
    /// The ID of a safety backup with writes that a recovery has left behind, until its keys have been restored.
    pub newer_safety_backup: Option<String>,
    /// Whether `migrate` has begun to replace the data, and has not ended with an equal copy.
    pub is_migration_incomplete: bool,
    /// Why the members' data could not be compared.
    pub comparison_error: Option<String>,
    /// The prefix restore that runs or has failed.
    pub prefix_restore: Option<PrefixRestoreFacts>,
    /// The jobs that have passed their deadlines.
    pub overdue_jobs: Vec<OverdueBackupJob>,
}

/// A warning of the backup catalog.
#[derive(Clone, Debug)]
pub struct BackupWarning {
    /// What it means for the operator.
    pub kind: BackupWarningKind,
    /// The catalog's sentence.
    pub text: String,
}

/// What a warning of the backup catalog means for the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupWarningKind {
    /// Backups fail, and a new one is needed once the cause is fixed.
    Failure,
    /// Backups fail, and the catalog's sentence says what to do.
    FailureWithAdvice,
    /// Older backups are in an earlier store.
    StoreChanged,
    /// Backups are still taken.
    Trouble,
}

/// A prefix restore. It has no key or prefix, since everyone who may read the status sees it.
#[derive(Clone, Debug)]
pub struct PrefixRestoreFacts {
    /// The ID of its backup.
    pub backup: String,
    /// Its state, as `partial-restore status` says it.
    pub state: String,
    /// The numbers of its keys, as that command says them.
    pub progress: String,
}

/// A job of the backup service that has made no progress since its deadline.
#[derive(Clone, Debug)]
pub struct OverdueBackupJob {
    /// What the job does.
    pub work: String,
    /// What cancels it.
    pub cancellation: JobCancellation,
    /// It has made no progress for at least this long.
    pub deadline: Duration,
    /// It is abandoned after this time.
    pub limit: Duration,
}

/// What cancels a job of the backup service.
#[derive(Clone, Debug)]
pub enum JobCancellation {
    /// The deletion of the backup with this ID.
    DeleteBackup(String),
    /// A stop of the plan `restore`.
    StopRestore,
    /// A stop of the prefix restore.
    StopPrefixRestore,
    /// A new backup, or a change of the backup options.
    Reconfigure,
}

/// What a rebuild from the backup store would need.
#[derive(Clone, Debug, Default)]
pub struct RebuildFacts {
    /// Whether the operator has provided the key that encrypts the copies of the state.
    pub has_key: bool,
    /// Why the backup store may lack the current CAs and options.
    pub copy_failure: Option<String>,
    /// The options whose files have changed since the operator copied them.
    pub changed_files: Vec<String>,
    /// Whether only the state knows where its copies are.
    pub is_store_overridden: bool,
}

/// The quota of the service's role, and who shares that role. Both are empty where Mesos does not show them.
#[derive(Clone, Debug, Default)]
pub struct RoleFacts {
    /// What the quotas of the role and of those above it leave.
    pub headroom: Vec<Headroom>,
    /// The names of other frameworks, by their IDs.
    pub neighbours: BTreeMap<String, String>,
}

/// What a quota leaves of one resource.
#[derive(Clone, Debug, PartialEq)]
pub struct Headroom {
    /// The role that has the quota.
    pub role: String,
    /// The resource's name in Mesos.
    pub resource: String,
    /// The amount, in CPUs or megabytes.
    pub left: f64,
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
    /// The operator has to set these options, which name the previous etcd.
    SetEtcd(Vec<(String, String)>),
    /// The binaries came with a package version of DC/OS, which no request can undo.
    RestorePackage,
    /// The binaries came with a scheduler's start, which no request can undo.
    RestoreBinaries,
    /// No other options are known that the members ran.
    Unknown,
}
