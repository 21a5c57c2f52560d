//! The options themselves, section by section.
//!
//! The documentation of a field is also its text in `docs/reference/options.md`, so operators read
//! it: the meaning, the unit, and the reason for the default.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::changes::{
    BACKUP, FREE, NAME, PRINCIPAL, PROCESS, PROGRAM, REPLACE, RESIZE, RESTART, SCALE,
    SIGNER, TOKEN,
};
use crate::table::{Kind, section};
use crate::{
    DeployStrategy, DiskType, LogFormat, LogLevel, Megabytes, MemberCount, MilliCpus,
    Millis, PlacementConstraints, PluginLabels, Port, Seconds, ServiceName, TlsCa,
    text_rules as text,
};

/// Everything that an operator may ask for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The service as Mesos and DC/OS see it.
    pub service: ServiceOptions,
    /// The etcd members and what each gets from its agent.
    pub node: NodeOptions,
    /// How etcd itself runs.
    pub etcd: EtcdOptions,
    /// Backups, and what a new cluster is made from.
    pub backup: BackupOptions,
    /// How the scheduler process runs.
    pub scheduler: SchedulerOptions,
}

/// Any port.
const PORT: Kind = Kind::Whole {
    unit: "",
    min: 1,
    max: u16::MAX as u64,
};
/// A share of a machine: from what Mesos still offers to more than any agent has.
const CPUS: Kind = Kind::Cpus {
    min: MilliCpus(100),
    max: MilliCpus(1_024_000),
};
/// As [`CPUS`], for the executor, which needs little. Mesos offers no less than
/// 0.01 cpus.
const EXECUTOR_CPUS: Kind = Kind::Cpus {
    min: MilliCpus(10),
    max: MilliCpus(16_000),
};

/// A number of backups.
const KEEP: Kind = Kind::Whole {
    unit: "",
    min: 0,
    max: 100_000,
};

/// An amount of memory or disk: from `min` to 16 TiB, more than any agent has, so
/// that a slip of the keyboard is caught and sums cannot overflow.
const fn megabytes(min: u64) -> Kind {
    Kind::Whole {
        unit: "MB",
        min,
        max: 16 * 1024 * 1024,
    }
}

section! {
    /// The service as Mesos and DC/OS see it.
    pub struct ServiceOptions in service {
        /// The name of the service: of the Mesos framework and of the DC/OS service. DNS
        /// names contain it.
        name: ServiceName = ServiceName::etcd(), Kind::Text(text::SERVICE_NAME), NAME;

        /// The user that runs etcd on the agents and owns the data. The user must exist
        /// on every agent.
        user: String = "root".to_owned(), Kind::Text(text::USER), REPLACE;

        /// The DC/OS service account. Empty for none. It is also the default of
        /// `service.principal`.
        service_account: String = String::new(), Kind::Text(text::ONE_LINE), PROCESS;

        /// The path of the service account's secret in the DC/OS secret store. Empty for
        /// none. Never write the secret itself here.
        service_account_secret: String = String::new(),
            Kind::Text(text::ONE_LINE), PROCESS, SECRET;

        /// The Mesos role that the service reserves resources for, for example the role
        /// of a group with a quota. If it is empty, a Marathon group that enforces its role gives
        /// that one. Otherwise the default is that of the DC/OS SDK:
        /// `<service name, '/' as '__'>-role`.
        role: Option<String> = None, Kind::OptionalText(text::ROLE), PROCESS;

        /// The role for which an administrator has already reserved resources, for
        /// example `slave_public`. The service then reserves these resources for its own
        /// role below that role. Empty for unreserved resources.
        pre_reserved_role: Option<String> = None, Kind::OptionalText(text::ROLE), PROCESS;

        /// New members are placed only on agents of this region. Empty for the region of
        /// the Mesos master, unless `node.placement_constraint` names `@region`. If a
        /// region is set, agents without a fault domain get no member.
        region: Option<String> = None, Kind::OptionalText(text::REGION), FREE;

        /// The Mesos principal of the service. Empty for the service account if there is
        /// one, or else for `<service name>-principal`.
        principal: Option<String> = None, Kind::OptionalText(text::ONE_LINE), PRINCIPAL;

        /// Whether members get their own addresses on a virtual network. Without it,
        /// members use the ports of their agents. The scheduler, members and clients must
        /// be able to look up the members' DNS names.
        virtual_network_enabled: bool = false, Kind::Switch, REPLACE;

        /// The name of the virtual network. On `mesos-bridge`, members use ports of the
        /// agent, as without a virtual network. On other networks, members use no ports
        /// of the agent.
        virtual_network_name: String = "dcos".to_owned(),
            Kind::Text(text::NETWORK_NAME), REPLACE;

        /// Labels for the plugin of the virtual network, as `k0:v0,k1:v1`.
        virtual_network_plugin_labels: PluginLabels = PluginLabels::default(),
            Kind::Text(text::LABELS), REPLACE;

        /// The domain of the members' DNS names on a virtual network:
        /// `<task>.<service>.<this domain>`. The default is the domain of DC/OS. With
        /// Mesos-DNS, it is `mesos`.
        virtual_network_domain: String = "autoip.dcos.thisdcos.directory".to_owned(),
            Kind::Text(text::DOMAIN), REPLACE;

        /// How much the scheduler logs. The words are those of the original package.
        /// `FATAL` is the same as `ERROR`, and `ALL` is the same as `TRACE`.
        log_level: LogLevel = LogLevel::Info, Kind::Word(LogLevel::WORDS), PROCESS;

        /// How the cluster is bootstrapped. With `parallel`, the first members form it
        /// together. With `serial`, one member forms it, and the others join one by one.
        /// With `serial-canary` and `parallel-canary`, an operator approves the first
        /// member and then the others. To approve, run `plan resume deploy`.
        deploy_strategy: DeployStrategy = DeployStrategy::Parallel,
            Kind::Word(DeployStrategy::WORDS), FREE;

        /// How an update is rolled out. Members are always updated one at a time, so that
        /// the cluster keeps quorum. With `serial-canary` and `parallel-canary`, the
        /// update waits once the first member is healthy. To continue, run `plan resume update`.
        /// Until then, any other member that is added, replaced or restored gets the previous etcd options.
        update_strategy: DeployStrategy = DeployStrategy::Serial,
            Kind::Word(DeployStrategy::WORDS), FREE;

        /// How long an updated member may take to become healthy, in seconds. After that
        /// time the update stops, and the other members stay as they are.
        update_timeout: Seconds = Seconds(600),
            Kind::Whole { unit: "seconds", min: 30, max: 86_400 }, FREE;

        /// Whether a member gets its old options and binaries back if it does not become
        /// healthy after an update.
        update_rollback: bool = true, Kind::Switch, FREE;

        /// Whether a member may move to another agent if its own agent lacks resources
        /// for an update. Otherwise the member stays as it is, and `plan status update`
        /// shows what is missing.
        move_on_resize: bool = false, Kind::Switch, FREE;

        /// Whether a new cluster is bootstrapped although agents have reservations of an earlier
        /// service of this name. Set it only if the earlier service and its data are not
        /// needed any more. Volumes of that service are deleted if `status` has named them
        /// before. To see and delete the others, run `dcos-etcd debug reservations --release`.
        new_cluster: bool = false, Kind::Switch, FREE;

        /// The ID of this service's framework after Mesos has removed it, by a teardown or
        /// the failover timeout. The scheduler then registers a new framework and starts
        /// the members on their volumes. Any other ID has no effect.
        replace_framework: Option<String> = None, Kind::OptionalText(text::ONE_LINE), PROCESS;

        /// Whether this change may reduce `node.count`. This protects the cluster from
        /// shrinking by mistake. It counts once: the next smaller `node.count` needs it again.
        allow_scale_in: bool = false, Kind::Switch, FREE;

        /// After how many seconds a member that is down is replaced automatically: 0 for
        /// never, or at least 60. A member is not replaced if the cluster could lose
        /// quorum. The old volume is deleted once the new member is a voter, and all voters
        /// have been healthy for 10 s.
        replace_after: Seconds = Seconds(0),
            Kind::Whole { unit: "seconds", min: 0, max: 31_536_000 }, FREE;

        /// After how many seconds without a quorum the cluster is re-bootstrapped from the newest
        /// data that is left: 0 for never, or at least 600. This happens only if the data of
        /// most members is permanently gone. Writes that only the lost members had are lost.
        reseed_after: Seconds = Seconds(0),
            Kind::Whole { unit: "seconds", min: 0, max: 31_536_000 }, FREE;
    }
}

section! {
    /// The etcd members and what each gets from its agent.
    pub struct NodeOptions in node {
        /// How many etcd members the cluster has. Even numbers are refused: 4 members
        /// survive no more failures than 3.
        count: MemberCount = MemberCount::THREE, Kind::OneOf(MemberCount::ALLOWED), SCALE;

        /// Which agents may run a member, as Marathon constraints in JSON. A new
        /// constraint holds for new members. Running members stay where they are.
        placement_constraint: PlacementConstraints = PlacementConstraints::default(),
            Kind::JsonText(text::PLACEMENT), FREE;

        /// The number of CPUs for each member.
        cpus: MilliCpus = MilliCpus(1_000), CPUS, RESIZE;

        /// Memory of each member in MB (2^20 bytes), without the executor's memory.
        ///
        /// Most of it holds the newest raft log entries. If the agent enforces the limit, etcd keeps
        /// as many as fit, and starts again when clients begin to write larger values. Each key needs
        /// about 0.5 KB for the index. The database need not fit. If it does not, a start of the member
        /// takes from half a minute to two minutes for each gigabyte.
        ///
        /// The default is enough for a full database of 2048 MB with values of any size.
        /// 256 MB is too little for values of 1 MB.
        mem: Megabytes = Megabytes(1_024), megabytes(128), RESIZE;

        /// Size of each member's volume in MB (2^20 bytes). It must be at least
        /// `etcd.quota` and 400 MB for the WAL.
        ///
        /// An empty member already uses 123 MB. Defragmentation writes a second copy of
        /// the database, and so does a member that catches up. Under heavy load, the WAL
        /// can grow to 1.3 GB.
        ///
        /// The default holds a full database of 2048 MB, its second copy, and 1 GB of
        /// WAL. The original package's default was 100 MB, which is less than an empty
        /// member uses. It must be at least 400 MB more than `etcd.quota`, so 512 needs a
        /// quota of 112.
        disk: Megabytes = Megabytes(5_120), megabytes(crate::check::MIN_DISK.0), RESIZE;

        /// Which disk holds the volume. `ROOT` is the agent's shared disk. `PATH` is a
        /// part of another disk. `MOUNT` is a whole disk: the smallest one that has
        /// `node.disk`. etcd waits for the disk at every write, so `MOUNT` is fastest.
        disk_type: DiskType = DiskType::Root, Kind::Word(DiskType::WORDS), REPLACE;

        /// The allowed profiles of a `MOUNT` disk, as the administrator named them. Empty
        /// for disks without a profile. Give a list, or a comma-separated string. DC/OS accepts
        /// only the string: `fast,large`.
        disk_profiles: Vec<String> = Vec::new(), Kind::List(text::PROFILE), REPLACE;
    }
}

section! {
    /// How etcd itself runs.
    pub struct EtcdOptions in etcd {
        /// The client port, on every member and on the VIP.
        client_port: Port = Port(2379), PORT, RESIZE;

        /// The peer port, for traffic between members.
        peer_port: Port = Port(2380), PORT, REPLACE;

        /// A further port on every member, with `/metrics`, `/health` and `/readyz` over plain
        /// HTTP and without authentication. It serves no keys. 0 for none.
        metrics_port: u64 = 0, Kind::Whole { unit: "", min: 0, max: 65_535 }, RESIZE;

        /// Whether clients and members use TLS. The scheduler has CAs of
        /// its own and renews all certificates. `tls authority` gives the certificates that
        /// clients need. A running cluster switches while clients write: see `plan status
        /// switch-tls`. On plain Mesos, a new cluster beyond loopback goes without TLS only if you set this to `false`.
        tls_enabled: bool = false, Kind::Switch, RESTART;

        /// Whether each member uses a self-signed certificate, if `etcd.tls_ca` is `auto` and there
        /// is no service account. Then nobody can check who answers, and everyone who reaches
        /// the ports can read, write, and speak as a member. It can change only while TLS is
        /// off.
        use_auto_tls: bool = false, Kind::Switch, SIGNER;

        /// Who signs certificates: `managed` for the scheduler, `dcos` for the CA of DC/OS
        /// Enterprise. `auto` is `dcos` if there is a service account, or else `managed`, unless
        /// `etcd.use_auto_tls` is on. It can change only while TLS is off.
        tls_ca: TlsCa = TlsCa::Auto, Kind::Word(TlsCa::WORDS), SIGNER;

        /// Further DNS names and IP addresses for the members' server certificates, such as those of a
        /// load balancer or of Consul. Give a list, or a comma-separated string.
        tls_extra_names: Vec<String> = Vec::new(), Kind::List(text::SERVER_NAME), RESTART;

        /// Whether client certificates are required (mTLS). `tls issue` makes one. It needs
        /// `etcd.tls_enabled`. On DC/OS it also needs `scheduler.zookeeper_credentials`, and `backup.store` or encrypted backups.
        client_cert_auth: bool = false, Kind::Switch, RESTART;

        /// Whether etcd authentication (users and roles) is enabled. The name in a client's certificate is that
        /// of its user, and `root` may do everything. Create users and roles with `etcdctl`. It
        /// needs `etcd.client_cert_auth`.
        auth_enabled: bool = false, Kind::Switch, FREE;

        /// Where the password of etcd's user `root` is: a file for the scheduler, a URL, or
        /// `secret:PATH` for the secret store of DC/OS Enterprise. The user gets it whenever
        /// `etcd.auth_enabled` is switched on. Without it, `root` needs a certificate.
        root_password: Option<String> = None, Kind::OptionalText(text::SECRET_PLACE), FREE, SECRET;

        /// The URL of the key that encrypts the CAs in the state store: at
        /// least 32 random characters. It is for
        /// clusters without a secret store. See also `scheduler.ca_key_file`.
        tls_ca_key_uri: Option<String> = None, Kind::OptionalText(text::URL), PROCESS, SECRET;

        /// The path of a secret in the DC/OS secret store with the same key. Never write the
        /// key itself here.
        tls_ca_key_secret: String = String::new(), Kind::Text(text::ONE_LINE), PROCESS, SECRET;

        /// The path on the agents of your own certificate for the client port. It has to
        /// name the address of its agent. Replace the file in time: etcd reads it for each
        /// connection. Needs `etcd.tls_key`, and `etcd.tls_ca_certificate` to check it.
        tls_certificate: Option<PathBuf> = None, Kind::OptionalText(text::PATH), RESTART;

        /// The path on the agents of the private key of `etcd.tls_certificate`.
        tls_key: Option<PathBuf> = None, Kind::OptionalText(text::PATH), RESTART;

        /// The certificate of your own CA for the client port: a file for the
        /// scheduler, a URL, or `secret:PATH` for the secret store of DC/OS Enterprise. Without
        /// it, the scheduler generates a CA. The next CA rotation reads it
        /// again. Needs `etcd.tls_ca_key`, or `etcd.tls_certificate`.
        tls_ca_certificate: Option<String> = None,
            Kind::OptionalText(text::SECRET_PLACE), PROCESS;

        /// The private key of `etcd.tls_ca_certificate`, in the same way. The state store has an
        /// encrypted copy.
        tls_ca_key: Option<String> = None, Kind::OptionalText(text::SECRET_PLACE), PROCESS, SECRET;

        /// The prefix of the cluster token. The scheduler adds a random part for each new
        /// cluster. So members of two clusters never connect by mistake.
        initial_cluster_token: String = "dcos".to_owned(),
            Kind::Text(text::TOKEN_PREFIX), TOKEN;

        /// How often the leader sends a heartbeat to the other members, in milliseconds.
        heartbeat_interval: Millis = Millis(100),
            Kind::Whole { unit: "milliseconds", min: 10, max: 10_000 }, RESTART;

        /// How long members wait for a heartbeat before they elect a new leader, in
        /// milliseconds. etcd needs at least five times `etcd.heartbeat_interval`, and at
        /// most 50 seconds.
        election_timeout: Millis = Millis(1_000),
            Kind::Whole { unit: "milliseconds", min: 50, max: 50_000 }, RESTART;

        /// After how many writes etcd saves a snapshot of its state and truncates its raft log.
        /// etcd reads the newer entries into memory when it starts. So it saves a snapshot
        /// earlier if they might not fit (see `node.mem`).
        ///
        /// The default is the same as in etcd 3.6. Older versions and the original
        /// package use 100000.
        snapshot_count: u64 = 10_000,
            Kind::Whole { unit: "", min: 100, max: 10_000_000 }, RESTART;

        /// The largest size of the database, in MB (2^20 bytes). At this size etcd
        /// refuses writes until space is freed. etcd recommends at most 8192.
        quota: Megabytes = Megabytes(2_048),
            Kind::Whole { unit: "MB", min: 16, max: 102_400 }, RESTART;

        /// The largest request that members take, in bytes. Some applications need more than
        /// the 1.5 MB of etcd.
        max_request_bytes: u64 = 1_572_864,
            Kind::Whole { unit: "bytes", min: 1_048_576, max: 10_485_760 }, RESTART;

        /// How many operations a transaction may have.
        max_txn_ops: u64 = 128, Kind::Whole { unit: "", min: 128, max: 10_240 }, RESTART;

        /// Whether the scheduler keeps history from stopping writes. It compacts the older half of the history when
        /// the data in use reaches three quarters of `etcd.quota`, and frees space if history has raised the alarm
        /// NOSPACE all the same. If etcd or a client compacts, it acts only at NOSPACE.
        reclaim_history: bool = true, Kind::Switch, FREE;

        /// For how many seconds etcd keeps old revisions of keys. Leave it at 0 unless a client needs a fixed
        /// retention: etcd's own compaction then replaces the scheduler's, and can crash all members and lose keys
        /// (etcd#22376). Watches and backups that need older revisions fail.
        auto_compaction_period: Seconds = Seconds(0),
            Kind::Whole { unit: "seconds", min: 0, max: 31_536_000 }, RESTART;

        /// How many revisions etcd keeps. etcd checks every five minutes. Leave it at 0 unless a client needs a fixed
        /// retention, since it has the risk of `etcd.auto_compaction_period`. The two cannot be combined.
        auto_compaction_revisions: u64 = 0,
            Kind::Whole { unit: "", min: 0, max: 1_000_000_000 }, RESTART;

        /// How often the scheduler checks whether databases need defragmentation, in
        /// seconds: 0 for never, or at least 60. The plan `maintenance` then defragments
        /// one member at a time, the leader last. A member serves no clients meanwhile: 4
        /// to 6 seconds for each gigabyte.
        defragment_every: Seconds = Seconds(0),
            Kind::Whole { unit: "seconds", min: 0, max: 31_536_000 }, FREE;

        /// When that check is made, in the syntax of `backup.schedule`, such as `0 3 * * *`. A
        /// time that is missed by over an hour is skipped. It replaces `etcd.defragment_every`.
        defragment_schedule: String = String::new(), Kind::Text(text::SCHEDULE), FREE;

        /// A database is defragmented when at least this share of its file is free, in
        /// percent. The default is the same as in OpenShift.
        defragment_free_percent: u64 = 45,
            Kind::Whole { unit: "%", min: 1, max: 99 }, FREE;

        /// Smaller database files are not defragmented, in MB (2^20 bytes). The default
        /// is the same as in OpenShift.
        defragment_from: Megabytes = Megabytes(100),
            Kind::Whole { unit: "MB", min: 1, max: 102_400 }, FREE;

        /// Whether members also serve the v2 API (`/v2/keys`), which the quick start of
        /// the original package uses. The v2 and v3 APIs have separate data. etcd 3.6 and
        /// later have no v2 API, so the option is refused there.
        enable_v2: bool = false, Kind::Switch, RESTART;

        /// Further flags for etcd, such as `--tls-min-version=TLS1.3`. Give a list, or a comma-separated
        /// string. Flags that the scheduler owns are refused, and the others are tried before a
        /// member stops. Everyone who can read the options sees them.
        extra_flags: Vec<String> = Vec::new(), Kind::List(text::ONE_LINE), RESTART;

        /// The etcd release archive, if agents do not fetch etcd from the scheduler. The
        /// URL must end in a name such as `etcd-v3.5.30-linux-amd64.tar.gz`. The archive
        /// must contain a directory of that name without the extension. Needs `etcd.sha256`
        /// and `etcd.version`.
        uri: Option<String> = None, Kind::OptionalText(text::URL), RESTART;

        /// The SHA-256 sum of the archive at `etcd.uri`.
        sha256: Option<String> = None, Kind::OptionalText(text::SHA256), RESTART;

        /// The etcd version, such as `3.6` or `3.6.18`. It chooses one of the releases that the
        /// DC/OS package or `scheduler.etcd_dir` carries. An upgrade then goes through all minor
        /// versions in between, and a new package keeps the minor version. If it is empty, the
        /// service has the default release. With `etcd.uri`, it is the full version of that archive.
        /// Versions that can easily lose or corrupt data are refused.
        version: Option<String> = None, Kind::OptionalText(text::VERSION), RESTART;

        /// How long etcd may take to stop before it is killed, in seconds. etcd usually
        /// needs less than one second.
        kill_grace_seconds: Seconds = Seconds(30),
            Kind::Whole { unit: "seconds", min: 1, max: 600 }, RESTART;
    }
}

section! {
    /// Backups, and what a new cluster is made from.
    pub struct BackupOptions in backup {
        /// A new cluster is bootstrapped from this snapshot, and never serves without its data. `latest` is the
        /// newest backup in `backup.store`. Otherwise it is a URL, or a path on the agents. Once the cluster has
        /// formed, this option has no effect. An archive must contain `etcd_snapshot.db`. Everyone who can read the
        /// state of the Mesos master sees the URL.
        restore_from: Option<String> = None, Kind::OptionalText(text::SNAPSHOT_SOURCE), FREE, SECRET;

        /// Where backups are stored: `s3://BUCKET/FOLDER`, `gs://BUCKET/FOLDER`,
        /// `az://CONTAINER/FOLDER` or `file:///DIRECTORY`. For WebDAV, SFTP and all others,
        /// `rclone://REMOTE:FOLDER` uses the `rclone` binary on the scheduler's host. Without
        /// this option, backups are in `scheduler.state_dir`.
        store: Option<String> = None, Kind::OptionalText(text::BACKUP_STORE), BACKUP;

        /// Whether each new backup is restored into a temporary etcd, to see whether that is
        /// possible. This takes as many resources of an agent as a member for some seconds. They
        /// are not reserved.
        verify: bool = true, Kind::Switch, BACKUP;

        /// The settings of `backup.store`, such as its credentials: a file with lines like
        /// `AWS_ACCESS_KEY_ID=...` or `RCLONE_CONFIG_REMOTE_TYPE=webdav`, the URL of such a file, or `secret:PATH` for the secret
        /// store of DC/OS Enterprise. It is read for each backup.
        credentials: Option<String> = None, Kind::OptionalText(text::SECRET_PLACE), BACKUP, SECRET;

        /// When backups are taken: a number of seconds between two of them, or a cron pattern
        /// such as `0 3 * * *` for 3:00 UTC every day. `@midnight`, `@every 6h` and a prefix such as
        /// `CRON_TZ=Europe/Berlin` work too. Empty for never. The backups of the default give way to all others, and
        /// a cluster without a write gets none.
        schedule: String = "@every 12h".to_owned(), Kind::Text(text::SCHEDULE), BACKUP;

        /// Whether every change is also written to the store, within about 10 seconds, so that the
        /// data of any recovery point can be restored.
        continuous: bool = false, Kind::Switch, BACKUP;

        /// How far back the continuous backup reaches, such as `7d` or `36h`. The full backups that
        /// this needs are kept, whatever `backup.keep_*` says.
        continuous_window: String = "7d".to_owned(), Kind::Text(text::WINDOW), BACKUP;

        /// How many of the newest backups are kept. A backup is kept if any of the options
        /// `backup.keep_*` keeps it. If all of them are 0, all backups are kept. Without
        /// `backup.store`, their defaults do not apply: only those count that you have set, and at
        /// least the newest three backups are kept.
        keep_last: u64 = 7, KEEP, BACKUP;

        /// For how many hours the newest backup of each hour is kept.
        keep_hourly: u64 = 0, KEEP, BACKUP;

        /// For how many days the newest backup of each day is kept. The default applies only
        /// with `backup.store`.
        keep_daily: u64 = 7, KEEP, BACKUP;

        /// For how many weeks the newest backup of each week is kept. The default applies only
        /// with `backup.store`.
        keep_weekly: u64 = 4, KEEP, BACKUP;

        /// For how many months the newest backup of each month is kept. The default applies only
        /// with `backup.store`.
        keep_monthly: u64 = 6, KEEP, BACKUP;

        /// Cluster IDs, as `backup show` prints them, whose backups the retention may
        /// delete besides those of the current cluster; `import` stands for imported
        /// backups. Never name the cluster of another installation that still runs.
        take_over: Vec<String> = Vec::new(), Kind::List(text::ONE_LINE), BACKUP;
    }
}

section! {
    /// How the scheduler process runs.
    pub struct SchedulerOptions in scheduler {
        /// The Mesos masters, each as `host:port`: a list, or a comma-separated string. One
        /// running master is enough, because it names the leader. Or where the masters are
        /// registered in ZooKeeper: `zk://host:port,host:port/mesos`. DC/OS accepts only a
        /// string. On plain Mesos there is no default.
        masters: Vec<String> = Vec::new(), Kind::List(text::MASTER), PROCESS;

        /// A file with the credential for Mesos masters that demand one, as Mesos' own agents
        /// have it: `{"principal": "...", "secret": "..."}`. The principal must be
        /// `service.principal`. While its secret changes, give one credential on each line.
        mesos_credential: Option<PathBuf> = None, Kind::OptionalText(text::PATH), PROCESS;

        /// The address of DC/OS, such as `http://master.mesos`. The API then accepts the tokens
        /// of all users who may use this service there. Empty on plain Mesos.
        dcos_url: Option<String> = None, Kind::OptionalText(text::URL), PROCESS;

        /// A certificate for the API, in PEM format, with all certificates between it and its
        /// CA. The API then has TLS. A new file is read without a restart.
        tls_certificate: Option<PathBuf> = None, Kind::OptionalText(text::PATH), PROCESS;

        /// The private key of `scheduler.tls_certificate`.
        tls_key: Option<PathBuf> = None, Kind::OptionalText(text::PATH), PROCESS;

        /// A file with CA certificates, in PEM format. A client with a certificate of one
        /// of them needs no token. It may do everything, unless its common name starts
        /// with `read:` or `operate:`. It must not have the CA of etcd's clients. Needs
        /// `scheduler.tls_certificate`.
        client_ca: Option<PathBuf> = None, Kind::OptionalText(text::PATH), PROCESS;

        /// Where agents fetch binaries if the API has TLS: without TLS, since the fetcher of
        /// Mesos cannot check the certificate. Backups are encrypted in transit. Empty for any free
        /// port beside the API.
        programs_listen: Option<String> = None, Kind::OptionalText(text::LISTEN), PROCESS;

        /// A file with at least 32 random characters. They encrypt the CAs
        /// in the state store. Empty for a file that the scheduler makes in
        /// `scheduler.state_dir`. Without this file no certificate can be renewed. To change the
        /// key, add a second line.
        ca_key_file: Option<PathBuf> = None, Kind::OptionalText(text::PATH), PROCESS;

        /// Whether the API may be open to other hosts without any token. Anyone who can
        /// connect can then delete all data.
        insecure_api: bool = false, Kind::Switch, PROCESS;

        /// A file with the CA certificates of the Mesos masters and agents, in PEM format.
        /// Masters from ZooKeeper are then connected with `https`. On DC/OS Enterprise it is
        /// `.ssl/ca-bundle.crt`.
        mesos_ca: Option<PathBuf> = None, Kind::OptionalText(text::PATH), PROCESS;

        /// A file with the scheduler's client certificate in PEM format, for masters and agents
        /// that require one. It is read for each new connection.
        mesos_certificate: Option<PathBuf> = None, Kind::OptionalText(text::PATH), PROCESS;

        /// A file with the private key of `scheduler.mesos_certificate`.
        mesos_key: Option<PathBuf> = None, Kind::OptionalText(text::PATH), PROCESS;

        /// The address and port of the scheduler's API. By default only this machine can
        /// connect. Anyone who can use the API can destroy the data.
        listen: SocketAddr = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 8080),
            Kind::Text(text::LISTEN), PROCESS;

        /// The URL at which agents reach the API to fetch the executor and etcd. Empty
        /// for `http://` and the address of `scheduler.listen`. If the API has TLS, they
        /// fetch from `scheduler.programs_listen` instead.
        advertise_url: Option<String> = None, Kind::OptionalText(text::URL), PROCESS;

        /// The directory of the scheduler's state store. Without the state store, the
        /// scheduler has to adopt the running cluster. The data of the members is stored
        /// elsewhere.
        state_dir: PathBuf = PathBuf::from("/var/lib/etcd-scheduler"),
            Kind::Text(text::PATH), PROCESS;

        /// Where the state store is in ZooKeeper, such as
        /// `zk://10.0.0.1:2181,10.0.0.2:2181/dcos-service-etcd`. With it, the scheduler can
        /// start on any host. Empty for a file in `scheduler.state_dir`.
        zookeeper: Option<String> = None, Kind::OptionalText(text::ZOOKEEPER), PROCESS;

        /// Whether the scheduler waits for the lock in ZooKeeper for as long as another scheduler holds
        /// it, and then takes over. Set it on all of them. Needs `scheduler.zookeeper`.
        standby: bool = false, Kind::Switch, PROCESS;

        /// Where `user:password` for ZooKeeper is: a file for the scheduler, a URL, or `secret:PATH` for the
        /// secret store of DC/OS Enterprise. Only this user can then read and write the state store. To
        /// change the password, add a second line. A URL or secret is read only when the scheduler starts.
        zookeeper_credentials: Option<String> = None,
            Kind::OptionalText(text::PATH_OR_SECRET_PLACE), PROCESS, SECRET;

        /// A file with the tokens that the API accepts. Without it, and without
        /// `scheduler.dcos_url` or `scheduler.client_ca`, the API is open and may listen
        /// only on loopback, unless `scheduler.insecure_api` is set.
        token_file: Option<PathBuf> = None, Kind::OptionalText(text::PATH), PROCESS;

        /// The executor binary that agents fetch from the scheduler. Empty for the file
        /// `etcd-executor` next to the scheduler's own binary.
        executor: Option<PathBuf> = None, Kind::OptionalText(text::PATH), PROGRAM;

        /// The URL of the executor binary, if agents do not fetch it from the scheduler.
        /// Needs `scheduler.executor_sha256`.
        executor_uri: Option<String> = None, Kind::OptionalText(text::URL), PROGRAM;

        /// The SHA-256 sum of the binary at `scheduler.executor_uri`.
        executor_sha256: Option<String> = None, Kind::OptionalText(text::SHA256), PROGRAM;

        /// The directory with the binaries `etcd` and `etcdctl` that agents fetch from
        /// the scheduler. If the directory has `etcdutl`, agents fetch that too. It may
        /// have a subdirectory for each release that `etcd.version` can choose. Set either
        /// this option or `etcd.uri`.
        etcd_dir: Option<PathBuf> = None, Kind::OptionalText(text::PATH), RESTART;

        /// The format of log lines: `text` for people, `json` for machines.
        log_format: LogFormat = LogFormat::Text, Kind::Word(LogFormat::WORDS), PROCESS;

        /// How long the scheduler collects offers before it chooses an agent, in
        /// milliseconds. The first offer is seldom the best. Other frameworks do not get
        /// these offers meanwhile. Members with a reservation do not wait.
        offer_collection: Millis = Millis(250),
            Kind::Whole { unit: "milliseconds", min: 0, max: 10_000 }, FREE;

        /// How long members keep running without a scheduler, in seconds. After that time
        /// Mesos kills them, unless another master leads by then. The default is ten years, so
        /// that a dead scheduler never ends a healthy cluster.
        framework_failover_timeout: Seconds = Seconds(315_360_000),
            Kind::Whole { unit: "seconds", min: 60, max: 3_153_600_000 }, PROCESS;

        /// The number of CPUs of the scheduler on DC/OS. Backups and the continuous backup are
        /// compressed there. From DC/OS 2.1 on, it may also use idle CPUs of its agent.
        cpus: MilliCpus = MilliCpus(700), CPUS, PROCESS;

        /// Memory of the scheduler on DC/OS in MB, including `rclone`.
        mem: Megabytes = Megabytes(256), megabytes(64), PROCESS;

        /// Disk space of the scheduler on DC/OS in MB, or 0 for no reservation and no limit. Work that
        /// would grow `scheduler.state_dir` beyond it is refused, also on plain Mesos.
        disk: Megabytes = Megabytes(0), megabytes(0), PROCESS;

        /// Which agents may run the scheduler on DC/OS 1.12 and later, as Marathon constraints. Its
        /// sandbox has the backups unless `backup.store` is set. `dcos package install` takes them only as
        /// a JSON array, as in `[["hostname", "UNLIKE", "spot-.*"]]`, and not as a string.
        placement_constraint: PlacementConstraints = PlacementConstraints::from_iter([]),
            Kind::JsonText(text::PLACEMENT), PROCESS;

        /// The number of CPUs for each executor, in addition to `node.cpus`.
        executor_cpus: MilliCpus = MilliCpus(100), EXECUTOR_CPUS, RESIZE;

        /// Memory of each executor in MB, in addition to `node.mem`.
        executor_mem: Megabytes = Megabytes(32), megabytes(32), RESIZE;

        /// Disk space of each executor for binaries and logs in MB, in addition to
        /// `node.disk`.
        executor_disk: Megabytes = Megabytes(256), megabytes(128), RESIZE;
    }
}

/// Mesos' own bridge: the one network of the SDK's on which ports are mapped.
const BRIDGE: &str = "mesos-bridge";

impl ServiceOptions {
    /// Whether ports of the agent lead to the same ports of a container on
    /// `service.virtual_network_name`.
    #[must_use]
    pub fn virtual_network_maps_ports(&self) -> bool {
        self.virtual_network_name == BRIDGE
    }
}

impl SchedulerOptions {
    /// The path in `scheduler.zookeeper_credentials`, unless that is a URL or a secret of DC/OS.
    #[must_use]
    pub fn zookeeper_credentials_file(&self) -> Option<&Path> {
        let source = self.zookeeper_credentials.as_deref();
        source
            .filter(|source| !text::is_remote(source))
            .map(Path::new)
    }
}
