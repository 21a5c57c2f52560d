//! The rows, in the order of the help. A group stands before its commands.

use serde_json::Value;

use super::Kind::{Count, File, OneOf, Pair, Range, Seconds, Since, Switch, Text, Time};
use super::Sent::{List, ValueOf, Variable};
use super::argument::{flag, option, parameter, word};
use super::{Argument, Ask, Kind, Typed, api, ask};
use crate::agents::Agent;
use crate::backup_id::UserChoice;
use crate::backups::{Backup, BackupOverview, RestoreCheck, V2Node};
use crate::configurations::{ConfigurationDiff, ConfigurationOptions};
use crate::debug::{DebugPlans, PlanTasks, Reservations, UnusedReservation};
use crate::diagnostic::Diagnostic;
use crate::doctor::DoctorReport;
use crate::keys::{NOW, PartialRestore};
use crate::retained_volumes::RetainedVolumes;
use crate::routes::Method::{Delete, Get, Post, Put};
use crate::routes::Who::{Anyone, Operators, Readers, Writers};
use crate::routes::*;
use crate::state_copy::StateRestore;
use crate::tls::{ClientCertificate, ClientRequest, TlsStatus};
use crate::volumes::ServiceVolume;
use crate::{
    Endpoint, Health, Message, PodInstance, ScrapeTarget, ServicePods, ServiceStatus,
    TaskRecord,
};

/// Everything that operators can ask for.
#[rustfmt::skip]
pub static ASKS: &[Ask] = {
    const POD: Argument = word("pod", "POD", "A pod, for example etcd-0.");
    const HOST: Argument = word("host", "HOST", "The agent's host name or address.");
    const PLAN: Argument = word("plan", "PLAN", "A plan, for example deploy.");
    const UPDATE: Argument = PLAN.typed(Typed::Never).or("update");
    const PHASE: Argument = word("phase", "PHASE", "A phase or its id, for example agents.").required(false);
    const STEP: Argument =
        word("step", "STEP", "A step of that phase or its id, for example etcd-0:[node].").required(false);
    const VERB: Argument =
        parameter("command", Text, "`start`, `stop`, `continue`, `interrupt`, `forceComplete` or `restart`.");
    const ID: Argument = word("id", "ID", "An id from `backup list`, or latest.");
    const FILE: Argument = word("file", "FILE", "The file to write.").of(File).local();
    const OVERWRITE: Argument = flag("force", "Replace the file if it exists.").local();
    const DRY_RUN: Argument = flag("dry-run", "Show what would be done, and change nothing.");
    const WAIT: Argument = flag("wait", "Wait until it is done, and show the progress.").local();
    const DISCARD_UNSAVED: Argument = flag("discard-unsaved", "With the plan decommission and a pod as its phase: delete the \
        pod's retained volumes without a backup, even if they have the only copy of a write.").needs("phase");
    const YES: Argument = flag("yes", "Do not ask for confirmation.").short('y').local();
    const FENCED: Argument = option("fenced", "PODS", "Pods whose hosts are off and never come back, for \
        example etcd-1,etcd-2. If one comes back, its member is stopped.").sent(Variable);
    const WHOSE_USERS: Kind = OneOf(&[UserChoice::Current.as_str(), UserChoice::Backup.as_str()]);
    const TASKS: Argument = option("tasks", "TASK", "A task of the pod. Repeat the option for several tasks. \
        Without it, all tasks.").of(Text).short('t').repeated().sent(List);
    const FREE_SPACE: Argument = flag("free-space", "For a database that has reached its quota (alarm \
        NOSPACE). Old revisions are deleted first, and the alarm is cleared at the end. Watches that need a \
        deleted revision fail.").sent(Variable);
    const KEEP: Argument = option("keep-revisions", "COUNT", "Keep this many of the newest revisions.")
        .of(Count).sent(Variable).needs("free-space");
    const IN_DOUBT: Argument = parameter("in-doubt", Switch, "Also reservations that a service may need.");
    const FILE_NAME: Argument = parameter("file", Text, "The file's name.");
    const SAVED: Argument = word("id", "BACKUP", "An id from `backup list`, or latest. The command line also \
        takes the file of a snapshot or an archive, and needs no cluster for it.");
    const PREFIX: Argument = word("prefix", "PREFIX", "Only keys with this prefix. `\\xNN` stands for one byte.")
        .of(Text).required(false);
    const VALUES: Argument = flag("values", "Show the values, too.");
    const LIMIT: Argument = option("limit", "COUNT", "Show at most this many keys. All are counted.").of(Count);
    const AT: Argument = option("at", "TIME", "Use the continuous backup's data of this time: RFC 3339, or an age \
        such as 10m. The backup can then be left out.").of(Time).local();
    const REVISION: Argument = option("revision", "REVISION", "The same for a revision.").of(Count).local().excludes("at");
    const AT_REVISION: Argument = option("at-revision", "REVISION", "The same for a revision.").of(Count).local()
        .excludes("at");
    const PART: &[Argument] = &[PLAN.typed(Typed::Never), PHASE.typed(Typed::Never), STEP.typed(Typed::Never)];
    const REPLACED: &str = "The data of the old member is deleted once the new member votes.";
&[
    ask("status", "Show the cluster's health, its pods, and what they wait for.")
        .with(&[flag("watch", "Keep showing the status. A terminal is redrawn every second; a pipe gets the status \
            again after each change. Stop with Ctrl-C.").local()])
        .reads("/v1/status", &[gives::<ServiceStatus>("200", "The service.")]),
    ask("health", "Check each member and the cluster. Exit code 1 if not healthy."),
    ask("doctor", "Check whether the service is fit for production. Exit code 1 for serious findings.")
        .reads("/v1/doctor", &[gives::<DoctorReport>("200", "The findings.")]),
    api("The state of the service as one number.").with(&[parameter("verbose", Switch, "With reasons.")])
        .reads("/v1/health", &[gives::<Health>("default", "The status is the number.")]),
    api("Whether the scheduler sees that a majority of the voters is healthy. For monitors that tell only success from failure.")
        .reads("/v1/quorum", &[says("200", "It does."), says("503", "It does not. The text is the first line of `status`.")]),
    api("Whether the scheduler passes its liveness check. A standby passes only with `?standby=true`.").at(Get, "/v1/livez", Anyone)
        .answers(&[says("200", "It does."), says("503", "It stands by, or its event loop hangs and it needs a restart.")]),
    api("The state of the service for DC/OS' list of services. The answer has no body.").at(Get, "/v1/dcos-status", Anyone)
        .answers(&[answer("200", "Running.", &[]), answer("202", "A deployment, an update or an uninstall is in progress.", &[]),
            answer("204", "The deployment waits for resources.", &[]), answer("205", "A member is down, and is being recovered.", &[]),
            answer("206", "Degraded, or an update has failed.", &[]), answer("208", "The deployment needs an operator.", &[]),
            answer("318", "The scheduler is starting, or stands by.", &[]), answer("321", "A backup is being restored.", &[]),
            answer("503", "Clients cannot write.", &[])]),

    ask("plan", "Show and control plans: deploy, recovery, update and others.").alias("plans"),
    ask("plan list", "List the names of the plans.").reads("/v1/plans", NAMES),
    ask("plan status", "Show a plan with its phases and steps, and what they wait for.").shown_alias("show")
        .reads("/v1/plans/{plan}", A_PLAN).with(&[word("plan", "PLAN", "A plan, for example deploy. Without it, \
            the command line shows all plans that have work.").required(false)]),
    ask("plan watch", "Show the progress of a plan until it is complete.").at(Get, "/v1/plans/{plan}", Readers)
        .with(&[PLAN, option("for", "SECONDS", "Stop watching after this many seconds (exit code 75). \
            Without it, watch until the plan is complete.").of(Seconds).local()]),
    ask("plan start", "Start a plan. A complete plan starts again.")
        .at(Post, "/v1/plans/{plan}/start", Operators)
        .with(&[PLAN, option("params", "NAME=VALUE", "A parameter of the plan. Repeat the option for several \
            parameters.").of(Pair).short('p').repeated().sent(Variable)])
        .said("{part} has been started.").follows("{plan}").button("start", "Start plan {plan}"),
    ask("plan stop", "Stop a plan. `plan start` begins it again from its first step.")
        .at(Post, "/v1/plans/{plan}/stop", Operators).with(&[PLAN]).said("{part} has been stopped."),
    ask("plan pause", "Pause a plan, a phase or a step. Steps that have begun are finished.")
        .at(Post, "/v1/plans/{plan}/interrupt", Operators).with(&[PLAN, PHASE, STEP]).shown_alias("interrupt")
        .said_to_all("{part} has been paused.").button("interrupt", "Pause plan {plan}"),
    ask("plan resume", "Resume after a pause, or approve the next stage of a canary.")
        .at(Post, "/v1/plans/{plan}/continue", Operators).with(&[PLAN, PHASE, STEP, DISCARD_UNSAVED]).shown_alias("continue")
        .said_to_all("{part} has been resumed.").button("continue", "Continue plan {plan}"),
    ask("plan force-restart", "Repeat a plan, a phase or a step. Running members are restarted one at a \
            time, and the cluster keeps its quorum.")
        .at(Post, "/v1/plans/{plan}/restart", Operators).with(&[PLAN, PHASE, STEP]).shown_alias("restart")
        .said_to_all("{part} has been restarted."),
    ask("plan force-complete", "Mark a plan, a phase or a step as complete. Members are not changed.")
        .at(Post, "/v1/plans/{plan}/forceComplete", Operators).with(&[PLAN, PHASE, STEP]).shown_alias("force")
        .said_to_all("{part} has been forced to complete."),
    api("A command to a plan.").at(Post, "/v1/plans/{plan}/{command}", Operators)
        .with(&[PLAN, VERB, PHASE, STEP, DISCARD_UNSAVED]).takes(VARIABLES).answers(PLAN_COMMAND),
    api("Old name of `/v1/plans/deploy`.").reads("/v1/plan", A_PLAN),
    api("Old name of `/v1/plans/deploy/{command}`.").at(Post, "/v1/plan/{command}", Operators)
        .with(&[VERB, PHASE, STEP]).takes(VARIABLES).answers(PLAN_COMMAND),

    ask("pod", "Show, restart and replace pods.").alias("pods"),
    ask("pod list", "List the names of the pods.").reads("/v1/pod", NAMES),
    ask("pod status", "Show the tasks of pods, with their status.")
        .reads("/v1/pod/status", &[gives::<ServicePods>("200", "The pods.")]),
    ask("pod status <pod>", "Show the tasks of one pod.").with(&[POD])
        .reads("/v1/pod/{pod}/status", &[gives::<PodInstance>("200", "The pod."), POD_NOT_FOUND]),
    ask("pod info", "Show a pod's tasks as Mesos describes them.").with(&[POD])
        .reads("/v1/pod/{pod}/info", &[gives::<Vec<TaskRecord>>("200", "The tasks."), POD_NOT_FOUND]),
    ask("pod restart", "Restart a pod on the same agent. Refused if the cluster would lose quorum.")
        .at(Post, "/v1/pod/{pod}/restart", Operators).answers(POD_COMMAND)
        .with(&[POD,
            flag("force", "If the scheduler cannot reach the members, rely on what their executors report of the quorum."),
            WAIT])
        .said("{pod} is being restarted.").follows("recovery").button("restart", "Restart {pod}"),
    ask("pod replace", "Replace a pod's member with a new one.\n\n\
            If another agent has capacity, the new member joins there. A healthy old member leaves after that. If \
            no other agent has capacity, the old member leaves first, and the new one starts on the same volume.")
        .at(Post, "/v1/pod/{pod}/replace", Operators).answers(POD_COMMAND)
        .with(&[POD,
            parameter("place", OneOf(&["any", "in-place", "elsewhere"]), "Where the new member may be."),
            flag("in-place", "Keep the agent and the volume.").sent(ValueOf("place")).excludes("elsewhere"),
            flag("elsewhere", "Use another agent. If none has capacity, a healthy member stays.")
                .sent(ValueOf("place")),
            flag("force", "Let the old member leave before the new one has joined. Until then the cluster \
                has one member less."),
            DRY_RUN.excludes("wait"), WAIT])
        .said("{pod} is being replaced.").follows("recovery").risk(REPLACED).button("replace", "Replace {pod}"),
    ask("pod replace --cancel", "Cancel a replacement. Possible until the old member is being removed.")
        .at(Delete, "/v1/pod/{pod}/replace", Operators).answers(POD_COMMAND)
        .with(&[POD, WAIT, flag("cancel", "Keep the old member. Possible until it is being removed.").local()])
        .said("{pod} keeps its old member.").follows("recovery").button("keep", "Keep the old member of {pod}"),
    ask("pod reset", "Replace a damaged member on the same volume.\n\nThe same as `pod replace --in-place`.")
        .at(Post, "/v1/pod/{pod}/reset", Operators).answers(POD_COMMAND).with(&[POD, WAIT])
        .said("{pod} is being reset.").follows("recovery").risk(REPLACED).button("reset", "Reset {pod}"),

    ask("agent", "Show what is on each agent, drain agents, or mark them as gone.").alias("agents"),
    ask("agent list", "List the agents with pods, volumes or reservations of the service.")
        .reads("/v1/agents", &[gives::<Vec<Agent>>("200", "The agents, by host name.")]),
    ask("agent gone", "Mark a host as permanently gone, so that its pods move to other agents.\n\n\
            If the quorum is lost, too, `reseed` and `restore` then count these pods as fenced.")
        .at(Post, "/v1/agents/{host}/gone", Operators).answers(AGENT_COMMAND)
        .with(&[HOST, YES, DRY_RUN.typed(Typed::Never)]).risk("The data on this host counts as lost."),
    ask("agent drain", "Drain an agent before its maintenance, or before its host is deleted. The cluster \
            keeps its quorum.\n\n\
            Each pod there moves to another agent. If no other agent can hold it, its etcd stops until \
            `debug pod resume`. Only with --wait, exit code 0 means that the host may be deleted.")
        .at(Post, "/v1/agents/{host}/drain", Operators).answers(AGENT_COMMAND)
        .with(&[HOST, DRY_RUN.excludes("wait"), WAIT]).said("{host} is being drained.").follows("recovery")
        .risk(REPLACED).button("drain", "Drain agent {host}"),
    ask("agent may-delete", "Ask whether a host may be deleted.\n\n\
            Exit code 0 means yes: nothing of this service is there, and all members are healthy.")
        .reads("/v1/agents/{host}/may-delete", MAY_DELETE).with(&[HOST]),

    ask("volume", "Show the service's volumes and the data on them.").alias("volumes"),
    ask("volume list", "List each volume with its data, why it stays, and the command that releases it.")
        .reads("/v1/volumes", &[gives::<Vec<ServiceVolume>>("200", "The volumes of the members, and then those that pods have left.")]),
    ask("member", "Show the members of the cluster.").alias("members"),
    ask("member list", "List all members: id, pod, role, URL, version."),
    ask("endpoints", "Show where clients connect.").alias("endpoint").reads("/v1/endpoints", NAMES),
    ask("endpoints <name>", "Show the addresses of an endpoint.")
        .with(&[word("name", "ENDPOINT", "The endpoint: api. Without it, the names are listed."),
            flag("watch", "Print the addresses as one comma-separated line, and again after each change. With \
                --json, each line is the whole endpoint.").local()])
        .reads("/v1/endpoints/{name}", &[gives::<Endpoint>("200", "Addresses and names."),
            says("404", "No such endpoint, or the cluster has not formed.")]),

    ask("tls", "Show member certificates, and issue client certificates."),
    ask("tls status", "Show the members' certificates, and when they expire.")
        .reads("/v1/tls", &[gives::<TlsStatus>("200", "The certificates.")]),
    ask("tls authority", "Print the certificates of the CAs that sign the members' certificates.\n\n\
            Clients need them to trust the members. etcdctl reads the file that `ETCDCTL_CACERT` names.")
        .reads("/v1/tls/authority", &[says("200", "The certificates, as PEM."), NO_TLS, CERTIFICATE_REFUSED]),
    ask("tls issue", "Issue a client certificate.\n\nIts key is generated on the client's side, and stays there.")
        .at(Post, "/v1/tls/certificate", Writers).takes(json::<ClientRequest>())
        .answers(&[gives::<ClientCertificate>("200", "The certificate."), NO_TLS, CERTIFICATE_REFUSED])
        .with(&[
            option("cn", "CN", "The name in the certificate. If authentication is enabled, the client is this user.")
                .required(true).local(),
            option("out", "DIRECTORY", "The directory for `NAME.crt`, `NAME.key` and `ca.crt`.")
                .of(File).required(true).local(),
            flag("json-gateway", "For clients of etcd's JSON gateway (`/v3/...`). If authentication is enabled, the \
                gateway knows them only by password, and refuses certificates with a common name.").local()]),
    ask("tls export-ca", "Save the CAs with their private keys.")
        .at(Get, "/v1/tls/authorities", Writers)
        .answers(&[says("200", "Encrypted, as the state store has them."), NO_TLS, CERTIFICATE_REFUSED])
        .with(&[
            parameter("each-key", Switch, "One line for each encryption key, not only for the oldest."),
            option("key-file", "FILE", "The key that encrypts them in the state store. See \
                `scheduler.ca_key_file`.").of(File).required(true).local(),
            option("out", "DIRECTORY", "The directory for the certificates and keys.")
                .of(File).required(true).local()]),

    ask("events", "Show what happened, to which pod, why, and who asked for it.").reads("/v1/events", EVENTS)
        .with(&[option("pod", "POD", "Show only events of this pod, for example etcd-0."),
            option("since", "SEQUENCE|TIME", "Show only events after this sequence number. The command line \
                also takes a time, for example 5m.").of(Since),
            option("tail", "COUNT", "Show only the last COUNT events. With --follow, start with them.").of(Count).local(),
            flag("follow", "Show new events as they happen.").short('f')]),
    ask("logs", "Show the log of a pod's etcd, wherever the pod runs.\n\n\
            Tokens, and the keys of clients, are left out.").alias("log").reads("/v1/pod/{pod}/logs", LOG)
        .with(&[POD,
            flag("follow", "Show new lines as they come, also after a restart of the pod. Stop with Ctrl-C.")
                .short('f').local(),
            flag("executor", "Show what the executor and Mesos write, in place of etcd. Read this if etcd \
                does not start."),
            option("lines", "COUNT", "Start this many lines before the end, at most 4 MB.")
                .of(Count).short('n').or("100"),
            parameter("after", Text, "Continue after an earlier answer: its `next`.")]),

    ask("backup", "Take, show and download backups in the service's store, and inspect them.").alias("backups"),
    ask("backup create", "A backup of all data is written into the store.\n\nThe command line waits until it is complete.")
        .at(Post, "/v1/backups", Operators).button("back-up", "Back up")
        .with(&[flag("verify", "Then verify it by a test restore, and wait for the result.").local(),
            option("label", "TEXT", "A note that `backup list` shows beside the backup: one line of at most 200 \
                characters.").of(Text).excludes("retained"),
            option("retained", "POD", "Save the retained volumes of this pod instead of the running cluster. No member is \
                started on them.").local()])
        .answers(&[gives::<Backup>("202", "The backup that was started."), refuses("400", "The label is not allowed."),
            refuses("409", "Another backup is in progress.")]),
    ask("backup list", "List all backups, and the time ranges of the continuous backup.")
        .reads("/v1/backups", &[gives::<BackupOverview>("200", "The backups."), NO_STORE]),
    ask("backup show", "Show a backup, and its progress.").reads("/v1/backups/{id}", BACKUP).with(&[ID, AT, REVISION]),
    ask("backup keys", "Count and list the keys of a backup.")
        .at(Get, "/v1/backups/{id}/keys", Writers).answers(KEYS).with(&[SAVED, PREFIX, VALUES, LIMIT, AT, REVISION]),
    ask("backup get", "Print the value that a key has in a backup.")
        .at(Get, "/v1/backups/{id}/key", Writers).answers(KEYS)
        .with(&[SAVED, word("key", "KEY", "The key. `\\xNN` stands for one byte.").of(Text), AT, REVISION]),
    ask("backup diff", "Count and list the keys that were added, changed or deleted since a backup.")
        .at(Get, "/v1/backups/{id}/diff", Writers).answers(KEYS)
        .with(&[SAVED, word("other", "OTHER", "Another backup, or now for the cluster.").or(NOW),
            PREFIX, VALUES, LIMIT, AT, REVISION]),
    ask("backup history", "List when a key was put or deleted, the newest change first. It needs backup.continuous.")
        .at(Get, "/v1/backups/history", Writers).answers(KEYS)
        .with(&[word("key", "KEY", "The key. `\\xNN` stands for one byte.").of(Text),
            flag("prefix", "All keys that start with it."), VALUES,
            option("since", "TIME", "Only changes since this time: RFC 3339, or an age such as 2h.").of(Time).local(),
            parameter("since-ms", Count, "Only changes since this time, in milliseconds since 1970."),
            option("limit", "COUNT", "Show at most this many changes.").of(Count).or("100")]),
    ask("backup download", "Download a backup, and check it.\n\n\
            The file is a tar.gz archive, or the snapshot itself if its name ends with .db.")
        .at(Get, "/v1/backups/{id}/archive", Writers)
        .with(&[ID, FILE, OVERWRITE, AT, REVISION, parameter("format", OneOf(&["tar.gz", "db", "db.zst"]),
            "The archive, the snapshot itself, or the snapshot compressed.")])
        .answers(&[answer("200", "A tar file with `etcd_snapshot.db`, compressed with gzip.", BYTES),
            answer("206", "The rest of it, for the header `Range: bytes=N-`. With `latest`, a time, another format or \
                an `If-Range` that is not its `ETag`, the whole file is sent instead.", BYTES),
            refuses("409", "The backup is damaged, or cannot be built."),
            refuses("416", "The range starts after the end of the archive."),
            NO_BACKUP, NO_STORE]),
    ask("backup save", "Take a backup, and download it.").with(&[FILE, OVERWRITE]),
    ask("backup import", "Store a snapshot or an archive from elsewhere as a backup.")
        .at(Post, "/v1/backups/import", Operators).takes(BYTES[0])
        .with(&[word("from", "FILE", "A file or a URL.").of(Text).local(),
            parameter("bytes", Count, "The size of the snapshot. Archives tell it themselves."),
            flag("plain-copy", "The file is a copy of member/snap/db, made while etcd did not run.")])
        .answers(&[gives::<Backup>("200", "The backup."),
            refuses("409", "Another backup is in progress, or the snapshot is damaged."), NO_STORE]),
    ask("backup verify", "Restore a backup into a temporary etcd, and compare the data.\n\n\
            The cluster is not touched. It takes as many resources of an agent as a member.")
        .at(Post, "/v1/backups/{id}/verify", Operators).with(&[ID])
        .answers(&[gives::<Backup>("202", "The backup, whose verification has begun."),
            refuses("409", "Another backup is being verified."), NO_BACKUP, NO_STORE]),
    ask("backup accept", "Confirm that a backup has less data than an older one on purpose.\n\n\
            The warning \"may lack data\" ends, and retention treats both backups as usual.")
        .at(Post, "/v1/backups/{id}/accept", Writers).answers(BACKUP).with(&[ID]),
    ask("backup pin", "Keep a backup, whatever the retention says.\n\nAnother `backup pin` replaces the time. `backup delete` still deletes it.")
        .at(Post, "/v1/backups/{id}/pin", Operators)
        .with(&[ID, option("for", "TIME", "For how long, such as 36h or 30d. Without it, until `backup unpin`.").of(Text)])
        .answers(&[gives::<Backup>("200", "The backup, with its pins."), refuses("400", "That is no time."), NO_BACKUP, NO_STORE]),
    ask("backup unpin", "Let the retention delete a backup again.\n\n\
            This also ends the scheduler's own pins, except while a retained volume or a warning relies on the backup. \
            The pins of other installations stay.")
        .at(Delete, "/v1/backups/{id}/pin", Writers).with(&[ID])
        .answers(&[gives::<Backup>("200", "The backup, with the pins that are left."), NO_BACKUP, NO_STORE]),
    ask("backup delete", "Delete a backup.\n\nOn a terminal, the command line asks first if it is pinned or if recovery points depend on it.")
        .at(Delete, "/v1/backups/{id}", Writers).answers(DELETED_BACKUP).with(&[ID, DRY_RUN.local(), YES]),
    api("Make the checks of a restore, and restore nothing.").at(Post, "/v1/backups/check", Writers).takes(BYTES[0])
        .with(&[parameter("backup", Text, "A backup in the store. Without it, the body is a snapshot."),
            parameter("delete-old-data", Switch, "As for `restore`."),
            parameter("without-saving-present-data", Switch, "As for `restore`."),
            parameter("users", WHOSE_USERS, "As for `restore`."),
            parameter("fenced", Text, "As for `restore`.")])
        .answers(&[gives::<RestoreCheck>("200", "The restore would start."), NO_BACKUP,
            refuses("409", "It would be refused."), NO_STORE]),
    api("Save the retained volumes of a pod as safety backups, and start no member on them.")
        .at(Post, "/v1/pod/{pod}/retained-volumes/save", Operators).with(&[POD])
        .answers(&[gives::<Message>("200", "They are being saved. `GET /v1/pod/{pod}/retained-volumes` has the result."),
            says("400", "That is no pod's name."), says("404", "The pod has no retained volume."),
            says_or_refuses("409", "They cannot be saved now.")]),
    api("List the retained volumes of a pod, with the progress or the result of their saves.")
        .at(Get, "/v1/pod/{pod}/retained-volumes", Readers).with(&[POD])
        .answers(&[gives::<RetainedVolumes>("200", "The volumes, which may be none."),
            says("400", "That is no pod's name.")]),
    ask("backup discard-kept-data", "Delete the data from before a restore, which could not be saved as a backup.\n\n\
            `status` names such data, and why it is not saved.")
        .at(Delete, "/v1/kept-data", Writers).with(&[YES])
        .answers(&[gives::<Message>("200", "The members delete it, or there is none.")])
        .risk("The data from before the restore is permanently lost."),
    ask("restore", "Restore the cluster from a backup.\n\n\
            The backup is checked and staged while the members serve. Then all members restart on it, and \
            clients cannot connect meanwhile. The previous data stays on the volumes until it is saved as \
            another backup.\n\n\
            With --prefix, only some keys are restored, and the cluster serves meanwhile.")
        .at(Post, "/v1/plans/restore/start", Writers)
        .with(&[
            word("backup", "BACKUP", "For example latest, or an id from `backup list`. Also the file or URL \
                of a snapshot.").sent(Variable),
            flag("delete-old-data", "Delete the current data of members whose volume cannot hold both. It is \
                saved as a backup while they are down. `plan stop restore` then cannot bring it back.").sent(Variable),
            flag("without-saving-present-data", "For a cluster that is down: continue even if its current data \
                cannot be saved. That data may be lost.").sent(Variable).excludes("delete-old-data"),
            flag("drop-leased-keys", "Leave out the backup's leases and their keys, so that no lock returns to a \
                former owner.").sent(Variable),
            option("users", "WHOSE", "`current` keeps the cluster's users, passwords and roles, and `backup` takes \
                the backup's. Needed if the backup would give access that the cluster does not give now.")
                .of(WHOSE_USERS).sent(Variable),
            AT, AT_REVISION, option("revision", "REVISION", "The same as --at-revision. But with --prefix and a backup \
                or --at, the same as --unchanged-since.").of(Count).local().excludes("at-revision"),
            FENCED, DRY_RUN.local().excludes("wait"), YES, WAIT])
        .risk("All current data is replaced by that of the backup. Later writes are lost.")
        .follows("restore").button("restore", "Restore backup {backup}"),
    ask("restore --prefix", "Write back the keys of a prefix that were deleted or changed since a backup.\n\n\
            The cluster serves meanwhile. The current data is saved as another backup first. A key that a \
            client changes after the preview is left alone.")
        .at(Post, "/v1/backups/{backup}/restore", Writers)
        .with(&[word("backup", "BACKUP", "An id from `backup list`, or latest."),
            option("prefix", "PREFIX", "Write back only the keys with this prefix, while the cluster serves. Other \
                keys are not touched. Repeat the option for several prefixes.").of(Text).repeated(),
            flag("all-keys", "Write back the whole keyspace, while the cluster serves.").excludes("prefix"),
            flag("only-missing", "Write back only keys that do not exist now.").excludes("delete-new"),
            flag("with-leased", "Also restore keys that had a lease, if that lease is still alive. A lock that its \
                owner has released is then held again.").excludes("skip-leased"),
            flag("skip-leased", "Leave out keys that had a lease. This is the default.").excludes("drop-ended-leases"),
            flag("overwrite-leased", "Also overwrite or delete keys that another lease holds now. This takes \
                locks from their owners. Implies --with-leased, unless --skip-leased is given."),
            flag("delete-new", "Also delete the keys of the prefix that the backup does not have."),
            flag("drop-ended-leases", "Write keys whose lease has expired, without a lease. They never expire. \
                Implies --with-leased."),
            option("revision", "REVISION", "The revision of a dry run. Keys that have changed after it are left \
                alone. The API needs it for the start.").of(Count),
            parameter("cluster-id", Text, "The cluster of that dry run."),
            option("unchanged-since", "REVISION", "Leave alone the keys that have changed after this revision, which \
                a dry run prints.").of(Count).local().excludes("revision"),
            AT, AT_REVISION, DRY_RUN, YES, WAIT])
        .answers(&[KEY_LINES, gives::<PartialRestore>("202", "Without `dry_run`: the restore that has begun."),
            NO_BACKUP, refuses("409", "Another restore is in progress, or this is another cluster."),
            NO_STORE]).follows("restore"),
    ask("migrate", "Replace this service's data with a copy of another etcd cluster's.\n\n\
            Keys, revisions, leases, users and roles of etcd 3.3 and later are copied, and compared afterwards. The \
            source is not changed. Exit code 1 if its members differ or cannot be read, or if it took a write \
            meanwhile: stop its clients, and repeat the command.")
        .with(&[option("from", "URL", "The client URL of a member of the source, or several with commas. The others are \
                found at their advertised URLs.").required(true),
            option("skip-members", "NAMES", "Members of the source not to compare, by name or ID, with commas."),
            option("cacert", "FILE", "The CA of the source's certificate.").of(File),
            option("cert", "FILE", "A client certificate for the source.").of(File).needs("key"),
            option("key", "FILE", "Its private key.").of(File).needs("cert"),
            flag("insecure-skip-tls-verify", "Accept any certificate of the source.").excludes("cacert"),
            option("user", "NAME[:PASSWORD]", "A user of the source with the role root."),
            option("password", "PASSWORD", "Its password. Other users of this machine can see it, so prefer \
                ETCDCTL_PASSWORD.").of(Text).needs("user"),
            option("v2-prefix", "PREFIX", "Copy keys of the v2 API to v3 keys below this prefix."),
            flag("skip-v2", "Leave out the keys of the v2 API.").excludes("v2-prefix"),
            DRY_RUN, YES]),
    api("Report that a migration begins. `status` warns until it is dismissed.").at(Post, "/v1/migration", Writers)
        .answers(&[gives::<Message>("200", "It is recorded.")]),
    api("Report that a migration runs. It cannot be dismissed for 15 s.").at(Post, "/v1/migration/heartbeat", Writers)
        .answers(&[gives::<Message>("200", "It is recorded.")]),
    api("Report that a migration no longer runs.").at(Delete, "/v1/migration/heartbeat", Writers)
        .answers(&[gives::<Message>("200", "It is recorded.")]),
    api("Create keys that were read from a v2 API. Existing keys are not overwritten.").at(Post, "/v1/v2-keys", Writers)
        .takes(json::<Vec<V2Node>>())
        .with(&[parameter("prefix", Text, "Create v3 keys below it, and no directories. Without it, the v2 API is used.")])
        .answers(&[gives::<Message>("200", "All were created."),
            refuses("409", "A key exists, or no member takes it.")]),
    ask("partial-restore", "Show or stop what `restore --prefix` does."),
    ask("partial-restore status", "Show how far the newest partial restore is, and the keys that it left out.")
        .at(Get, "/v1/partial-restore", Writers).answers(PARTIAL_RESTORE),
    ask("partial-restore stop", "Stop a partial restore. Keys that were written stay.\n\n\
            After a failure, this clears the warning in `status`.")
        .at(Delete, "/v1/partial-restore", Writers).answers(PARTIAL_RESTORE),
    ask("reseed", "After permanent quorum loss: re-bootstrap the cluster from the data of one member.\n\n\
            All other members must be known to have stopped, because they could still serve clients. --dry-run \
            shows the ranking of all copies of the data.")
        .at(Post, "/v1/plans/restore/start", Writers).risk("Writes that this member does not have are lost.").follows("restore")
        .with(&[word("pod", "POD", "The pod with the newest data, for example etcd-0.").sent(Variable),
            FENCED, DRY_RUN.sent(Variable), YES]),
    ask("snapshot", "Save a snapshot of the cluster's data."),
    ask("snapshot save", "Take a snapshot from a follower, check it and save it to a file.\n\n\
            The file appears only when the snapshot is complete and correct. It contains all data of the \
            cluster, so only its owner may read it.")
        .at(Get, "/v1/snapshot", Writers).with(&[FILE, OVERWRITE]),
    api("Stream a snapshot from a follower.\n\nIts last 32 bytes are the SHA-256 of the others. Compare them, since a \
            transfer can end early.").at(Get, "/v1/snapshot", Writers).answers(SNAPSHOT),

    ask("config", "Show current and earlier configurations of the service.").alias("configs"),
    ask("config list", "List the ids of all configurations.").reads("/v1/configurations", NAMES),
    ask("config show", "Show a configuration.").reads("/v1/configurations/{id}", SPEC)
        .with(&[word("id", "ID", "Id of the configuration.")]),
    ask("config target", "Show the target: the configuration that the service is being brought to.")
        .reads("/v1/configurations/target", &[THE_SPEC]),
    ask("config target_id", "Show the id of the target.").alias("target-id")
        .reads("/v1/configurations/targetId", &[LIST_OF_ONE]),
    ask("config diff", "Compare two configurations, and show what each difference means for members.")
        .with(&[word("id", "FROM", "Id of a configuration, or target."),
            word("other", "TO", "Id of the other configuration, or target.").or("target")])
        .reads("/v1/configurations/{id}/diff/{other}", &[gives::<ConfigurationDiff>("200", "What differs."),
            says("400", "That is no id."), says("404", "There is no such configuration."),
            refuses("409", "A configuration of another release, which this one cannot read.")]),
    ask("describe", "Show the options that were set. `update start` merges new options into these.")
        .with(&[flag("all", "Show all options, also those with default values.").local()])
        .reads("/v1/configurations/target/options",
            &[gives::<ConfigurationOptions>("200", "All options, and those that were set explicitly.")]),

    ask("update", "Change options of the service, and control the update."),
    ask("update start", "Change options of the service.").follows("update")
        .at(Put, "/v1/configurations/target", Writers).takes(json::<Value>()).answers(TARGET_CHANGE)
        .with(&[
            option("options", "FILE", "JSON file with the options to change. Use `stdin` or `-` for the \
                standard input.").of(File).local(),
            option("set", "OPTION=VALUE", "An option to change. Repeat it for several options. `OPTION=` clears it.")
                .of(Pair).repeated().local(),
            flag("replace", "Replace all options that were set before. Without it, new options are merged \
                into them. On plain Mesos, the etcd version and the backup options of the scheduler's file stay."),
            parameter("previous", Switch, "The options before the last change. A body is ignored."),
            option("if-match", "ID", "Change options only if the target still has this id.").of(Text).local(),
            option("package-version", "VERSION", "Another version of the DC/OS package. Only for services \
                that DC/OS installed.").of(Text).local(),
            DRY_RUN.excludes("wait"), WAIT]),
    ask("update cancel", "Roll back to the options before the last change.\n\n\
            After a failed update, roll back to the last options that all members ran. Members that already have the \
            new options restart once more.")
        .at(Put, "/v1/configurations/target", Writers).follows("update")
        .with(&[parameter("previous", Switch, "").or("true"), DRY_RUN.excludes("wait"), WAIT]),
    ask("update package-versions", "Show to which versions DC/OS can change the package."),
    ask("update status", "Show the progress of the update.").shown_alias("show")
        .at(Get, "/v1/plans/{plan}", Readers).with(&[option("plan", "PLAN", "Show another plan.").or("update")]),
    ask("update pause", "Pause the update. No further member is changed until you resume it.")
        .at(Post, "/v1/plans/{plan}/interrupt", Operators).with(&[UPDATE, PHASE, STEP]).shown_alias("interrupt")
        .said_to_all("{part} has been paused."),
    ask("update resume", "Resume the update after a pause, or approve what follows a canary.")
        .at(Post, "/v1/plans/{plan}/continue", Operators).with(&[UPDATE, PHASE, STEP]).shown_alias("continue")
        .said_to_all("{part} has been resumed."),
    ask("update force-complete", "Mark a step, a phase or the whole update as complete.")
        .at(Post, "/v1/plans/{plan}/forceComplete", Operators).with(&[UPDATE, PHASE, STEP]).shown_alias("force")
        .said_to_all("{part} has been forced to complete."),
    ask("update force-restart", "Repeat a step, a phase or the whole update.")
        .at(Post, "/v1/plans/{plan}/restart", Operators).with(&[UPDATE, PHASE, STEP]).shown_alias("restart")
        .said_to_all("{part} has been restarted."),

    ask("usage", "Show which prefixes fill the database, largest first.\n\n\
            The scheduler reads the snapshot of a follower. Values are never shown.")
        .at(Get, "/v1/usage", Operators).answers(&[KEY_LINES])
        .with(&[PREFIX, option("depth", "COUNT", "Group keys by this many parts after the prefix. Parts are separated by \
            `/`, or in keys without one by a colon, bar, dot, underscore or dash.").of(Range(1, u8::MAX as u64)).or("2")]),
    ask("defragment", "Release unused database space to the file system. A member serves no requests \
            meanwhile.\n\nMembers are defragmented one at a time, the leader last. `plan status maintenance` shows \
            the progress.")
        .at(Post, "/v1/plans/maintenance/start", Operators)
        .with(&[
            word("pod", "POD", "Defragment only this pod, for example etcd-0.")
                .required(false).sent(Variable).excludes("free-space"),
            FREE_SPACE, KEEP])
        .said_to_all("\"maintenance\" plan has been started.").follows("maintenance")
        .button("defragment", "Defragment {pod|all members}"),
    ask("defragment --free-space", "Delete old revisions, defragment all members, and clear the alarm NOSPACE.")
        .at(Post, "/v1/plans/maintenance/start", Operators).with(&[FREE_SPACE, KEEP])
        .risk("Old revisions are deleted. Watches that need one of them fail.")
        .said_to_all("\"maintenance\" plan has been started.").follows("maintenance")
        .button("free-space", "Free space"),
    ask("state", "Recover the scheduler's CAs and options."),
    ask("state restore", "Give a scheduler without state the CAs and options of the lost installation.\n\n\
        They come from the backup store, and need its CA encryption key. The command line shows the options first. \
        With --wait it ends when `health` passes, or says why it cannot.")
        .at(Post, "/v1/state/restore", Writers).follows("deploy")
        .with(&[word("id", "COPY", "A copy. By default, the newest of the lost installation.").required(false),
            DRY_RUN, YES, WAIT])
        .answers(&[gives::<StateRestore>("200", "What is restored."),
            refuses("409", "The scheduler has a state, or no copy can be used.")]),
    ask("state ignore", "Let a scheduler without state start with new CAs, although the backup store has a copy.\n\n\
        For a drill or a new installation. Clients of the earlier one are locked out. The copy stays.")
        .at(Post, "/v1/state/ignore", Writers).with(&[YES])
        .answers(&[gives::<Message>("200", "The scheduler continues."), refuses("409", "It has a state.")]),
    ask("state kept", "Confirm that your off-host copy of the scheduler's credential files is current.")
        .at(Post, "/v1/state/kept", Writers)
        .answers(&[gives::<Message>("200", "`doctor` warns again after the next change.")]),
    ask("diagnostic", "Save the state of the service in one archive, for example to send it to support.\n\n\
            Keys and values of clients are not in it. Options that are secret are left out.")
        .with(&[FILE, OVERWRITE]),
    api("The current status of all members. Each of them is queried.")
        .reads("/v1/diagnostic", &[gives::<Diagnostic>("200", "What they answer.")]),
    ask("uninstall", "Remove the service with all its members, data and reservations.\n\n\
            This cannot be cancelled. `plan status deploy` shows the progress.")
        .at(Post, "/v1/uninstall", Writers).said_to_all("Uninstalling {service} has been started.").follows("deploy")
        .with(&[word("service", "SERVICE", "The name of the service, to confirm."),
            flag("skip-lost-agents", "Do not wait for lost agents. Reservations and volumes stay there."),
            flag("yes", "Do not ask for confirmation. Without a terminal, nothing is asked.").short('y').local()])
        .answers(&[gives::<Message>("200", "Accepted. `/v1/plans/deploy` shows the progress."),
            says("400", "`service` is missing."), refuses("409", "The service has another name.")]),

    ask("debug", "Pause pods, and show what the scheduler stores and decides."),
    ask("debug pod", "Pause and resume pods.").alias("pods"),
    ask("debug pod pause", "Stop a pod's etcd and keep its container, so that you can work inside it.")
        .at(Post, "/v1/pod/{pod}/pause", Operators).answers(POD_COMMAND).with(&[POD, TASKS])
        .said("{pod} is being paused: its etcd stops, and its container stays.\n\
            `pod status {pod}` says PAUSED when etcd has stopped.").button("pause", "Pause {pod}"),
    ask("debug pod resume", "Start a paused pod's etcd again.")
        .at(Post, "/v1/pod/{pod}/resume", Operators).answers(POD_COMMAND).with(&[POD, TASKS])
        .said("{pod} starts again.").follows("recovery").button("resume", "Resume {pod}"),
    ask("debug config", "The same as `config`.").alias("configs"),
    ask("debug state", "Show what the scheduler stores."),
    ask("debug state framework_id", "Show the id of the service's Mesos framework.").alias("framework-id")
        .reads("/v1/state/frameworkId", &[LIST_OF_ONE, says("404", "Mesos has given no id yet.")]),
    ask("debug state properties", "List the names of the stored properties.").reads("/v1/state/properties", NAMES),
    ask("debug state property", "Show one property.").with(&[word("key", "KEY", "Name of the property.")])
        .reads("/v1/state/properties/{key}",
            &[gives::<Value>("200", "Its value."), says("404", "There is no such property.")]),
    ask("debug state refresh_cache", "Refresh the cache of a DC/OS SDK scheduler. This scheduler has no such \
            cache.").alias("refresh-cache"),
    api("For tools of the DC/OS SDK. There is no cache to refresh.").at(Put, "/v1/state/refresh", Operators)
        .answers(&[gives::<Message>("200", "Nothing was done.")]),
    ask("debug dismiss-migration", "End the warning about a migration that will not be completed.")
        .at(Delete, "/v1/migration", Writers).answers(&[gives::<Message>("200", "There is no such warning now."),
            refuses("409", "The migration is still running.")]),
    ask("debug offers", "Show which offers were accepted or refused, and why.").reads("/v2/debug/offers", OFFERS),
    api("The same as `/v2/debug/offers`.").reads("/v1/debug/offers", OFFERS),
    ask("debug plans", "Show the plans and steps that the scheduler is working on.").with(PART)
        .reads("/v1/debug/plans",
            &[gives_or_invalid_input::<DebugPlans>()]),
    ask("debug reservations", "Show the reservations of the service on each agent.\n\n\
            The command line also shows those that no service uses.")
        .reads("/v1/debug/reservations", &[gives::<Reservations>("200", "Their ids, by host name.")])
        .with(&[flag("release", "Free the reservations that no service uses. This deletes their volumes.").local(),
            word("ids", "ID", "Free only these. An ID is that of a reservation, or of the framework that made \
                it. Needed for reservations that a service may need.").of(Text).repeated().needs("release").local(),
            YES.needs("release")]),
    api("Reservations that removed services like this one have left on agents.").with(&[IN_DOUBT])
        .reads("/v1/debug/reservations/unused", &[gives::<Vec<UnusedReservation>>("200", "The reservations."),
            NO_MASTER]),
    api("Free such a reservation. Its volume is deleted.").at(Delete, "/v1/debug/reservations/{id}", Writers)
        .with(&[parameter("id", Text, "The id of the reservation."), IN_DOUBT])
        .answers(&[gives::<UnusedReservation>("200", "The reservation, which is free now."),
            refuses("404", "It does not exist, or a service may need it."),
            refuses("409", "This service uses it."), NO_MASTER]),
    ask("debug task_statuses", "Show the task of each step.").alias("task-statuses").with(PART)
        .reads("/v1/debug/taskStatuses",
            &[gives_or_invalid_input::<Vec<PlanTasks>>()]),

    ask("version", "Show the versions of this CLI, the scheduler and etcd."),
    ask("completion", "Print the completion for a shell: bash, zsh or fish.")
        .with(&[word("shell", "SHELL", "The shell.").of(OneOf(&["bash", "elvish", "fish", "powershell", "zsh"]))]),
    ask("manual", "Write the manual pages.")
        .with(&[word("directory", "DIRECTORY", "Directory for the pages. It is made if it is missing.").of(File)]),

    api("Metrics, as Codahale's JSON.").reads("/v1/metrics", &[gives::<Value>("200", "The metrics.")]),
    api("Metrics, as OpenMetrics.").reads("/v1/metrics/prometheus",
        &[answer("200", "The metrics.", &[Content::Other("application/openmetrics-text")])]),
    api("The members, for Prometheus.")
        .reads("/v1/metrics/targets", &[gives::<Vec<ScrapeTarget>>("200", "One entry for each voter.")]),
    api("The metrics of a pod's etcd, for those who have no certificate for it.")
        .reads("/v1/pod/{pod}/metrics", &[answer("200", "The metrics.", &[Content::Other("text/plain")]),
            POD_NOT_FOUND, says("503", "The member does not answer.")]).with(&[POD]),
    api("This document.").reads("/v1/openapi.json", &[gives::<Value>("200", "The document.")]),
    api("Binaries that agents fetch for a launch.").at(Get, "/artifacts/{path}/{file}", Anyone)
        .with(&[parameter("path", Text, "The secret that a launch was given."), FILE_NAME])
        .answers(&[answer("200", "The file.", BYTES), refuses("404", "No such file, or its launch is long past.")]),
    api("The encrypted database that an executor sends after a restore.").at(Post, "/artifacts/{path}/{file}", Anyone)
        .takes(BYTES[0]).with(&[parameter("path", Text, "The secret that the executor was given."), FILE_NAME])
        .answers(&[answer("202", "It was received.", &[]), refuses("404", "No such upload is expected."),
            answer("503", "The backup store does not take it.", &[])]),

    api("Redirects to the web UI.").at(Get, "/", Anyone).answers(LEADS),
    api("The service in a browser.").reads("/page/", HTML),
    api("Tells the web UI when to refresh.").reads("/page/news",
        &[answer("200", "Events, as they happen.", &[Content::Other("text/event-stream")]),
            says("429", "Too many web UI streams are open. This client has to poll.")]),
    api("A pod in a browser.").reads("/page/pod", HTML).with(&[parameter("name", Text, "The name of the pod.")]),
    api("Older events in a browser.").reads("/page/events", HTML)
        .with(&[parameter("before", Count, "Events before this sequence."), parameter("pod", Text, "Only those of this pod.")]),
    api("The backups in a browser.").reads("/page/backups", HTML),
    api("The archive of a backup, for a browser.").at(Get, "/page/download/{id}", Writers).with(&[ID])
        .answers(&[answer("200", "A tar.gz archive.", BYTES), NO_BACKUP, NO_STORE]),
    api("Which prefixes fill the database, in a browser.").at(Get, "/page/usage", Operators).answers(HTML)
        .with(&[PREFIX]),
    api("A form with the options.").reads("/page/options", HTML),
    api("Shows what a change of options means. The form in the answer starts it.")
        .at(Post, "/page/options", Writers).takes(FORM).answers(DONE),
    api("Previews an action.").at(Get, "/page/ask", Operators).answers(HTML)
        .with(&[parameter("do", Text, "The action."), parameter("on", Text, "A pod, an agent, a plan or a backup.")]),
    api("Runs the previewed action.").at(Post, "/page/do", Operators).takes(FORM).answers(DONE),
    api("Styles, script and icon of the web UI.").at(Get, "/page/files/{file}", Anyone).with(&[FILE_NAME])
        .answers(&[answer("200", "The file.", &[Content::Other("text/css")])]),
    api("Stores the submitted token in a cookie.").at(Post, "/page/sign-in", Anyone).takes(FORM).answers(LEADS),
    api("Deletes the cookie.").at(Post, "/page/sign-out", Anyone).answers(LEADS),
]};
