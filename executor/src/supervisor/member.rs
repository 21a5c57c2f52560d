//! All runs of the member in one container: start, watch, restart, stop.

use std::path::{Path, PathBuf};
use std::time::Duration;

use error::MemberError;
use etcd_admin::EtcdError;
use etcd_admin::data_dir::{self, DataDir};
use etcd_admin::member::{
    CallLimits, ClientIdentity, MemberClient, MemberStatus, TlsFiles,
};
use etcd_launch::certificates::SELF_SIGNED_FILE;
use etcd_launch::reuse::LINKED_VARIABLE;
use etcd_launch::{
    DATA_DIRECTORY, EtcdVersion, Guard, LaunchSpec, LogPosition, Phase, Refusal,
};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::jobs::headroom;
use crate::log::data_signs::{self, DataSign};
use crate::log::log_findings::LogFindings;
use crate::log::snapshot_progress::SnapshotProgress;
use crate::process::etcd_arguments::etcd_arguments;
use crate::process::etcd_process::{EtcdEnd, EtcdProcess};
use crate::process::log_in_memory::EntryLimits;
use crate::process::program_check;
use crate::process::reuse::BinaryInventory;
use crate::supervisor::certificates::{CLIENT_FILE, SERVER_CA_FILE};
use crate::supervisor::reporter::{EtcdSeen, Reporter};
use crate::supervisor::{backoff, progress};
use crate::volume::directories::Directories;
use crate::volume::{
    self, aside_removal, data_gate, files, incoming_snapshot, kept_data, wal_reserve,
};

mod error;
mod late_learner;
mod memory_restart;
mod shutdown;
mod volume_check;

/// Delay between two checks of a starting etcd: whether it has a log, and whether it
/// answers.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// The same after [`USUAL_START`]. etcd is then waiting for its peers, which may take
/// days.
const LOOK_AGAIN_LATER: Duration = Duration::from_secs(1);

/// etcd answers within a second if its peers run.
const USUAL_START: Duration = Duration::from_secs(10);

/// The time limits for calls to a starting etcd.
const LIMITS: CallLimits = CallLimits {
    connect: Duration::from_secs(1),
    local: Duration::from_secs(2),
    quorum: Duration::from_secs(2),
    hash: Duration::from_secs(2),
};

/// After this many starts in a row that end with a message about damaged data, an
/// operator has to decide. A single one may come from a short disk failure.
const DAMAGED_STARTS: u32 = 3;

/// The last report's text if the member was stopped before etcd had started.
const NOT_STARTED: &str = "etcd was not started";

/// A request to stop the member, with the time that etcd may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StopAsked {
    /// From SIGTERM to SIGKILL.
    pub grace: Duration,
}

/// Runs the member until it is stopped or refused. The last report says which.
pub(crate) async fn run(
    spec: &LaunchSpec,
    sandbox: &Path,
    reporter: &impl Reporter,
    stop: watch::Receiver<Option<StopAsked>>,
) {
    let directories = Directories::resolve(sandbox);
    run_with_findings(spec, &directories, reporter, stop, LogFindings::default()).await;
}

/// As [`run`], and collects etcd's errors in `findings`.
pub(crate) async fn run_with_findings(
    spec: &LaunchSpec,
    directories: &Directories,
    reporter: &impl Reporter,
    stop: watch::Receiver<Option<StopAsked>>,
    findings: LogFindings,
) {
    let Directories { sandbox, data } = directories;
    reporter.report(Phase::Preparing);
    program_check::link_tools(spec, sandbox);
    let refuse = |error: MemberError| {
        let (fault, refusal) = error.into_report();
        reporter.report_with(Phase::Refused(refusal), Some(fault), None);
    };
    if spec.generation.is_reader() {
        return match read_volume(data, reporter, stop).await {
            Ok(exit) => reporter.report(Phase::Stopped { exit }),
            Err(error) => refuse(error),
        };
    }
    let named;
    let spec = match spec.identity.is_unknown() {
        false => spec,
        true => match guard_of_volume(data) {
            Ok(guard) => {
                // On the heap, since it would be part of every outer future.
                named = Box::new(LaunchSpec {
                    identity: guard.identity,
                    ..spec.clone()
                });
                &*named
            }
            Err(error) => return refuse(error),
        },
    };
    let mut member = Member {
        spec,
        directories,
        reporter,
        stop,
        findings,
        version: None,
        crashes: 0,
        damaged_starts: 0,
        reached: spec.history.reached,
        skips_comparison: spec.starts_with_peers,
        is_first_join: false,
        has_started: false,
        compares: true,
    };
    let inventory = BinaryInventory::capture(&spec.etcd, sandbox);
    match member.live().await {
        Ok(exit) => {
            let mut binaries = None;
            // A paused pod has not verified them.
            if let Some(inventory) = inventory.filter(|_| member.has_started) {
                binaries = inventory.into_offer().await;
            }
            reporter.report_with(Phase::Stopped { exit }, None, binaries);
        }
        Err(error) => {
            let (fault, refusal) = error.into_report();
            let mut binaries = None;
            // These are found after the binaries were verified, and a restore may follow.
            let has_lost_data = matches!(
                refusal,
                Refusal::DataMissing { .. }
                    | Refusal::DataBehind { .. }
                    | Refusal::DataDamaged { .. }
            );
            if let Some(inventory) = inventory.filter(|_| has_lost_data) {
                binaries = inventory.into_lasting_offer(sandbox).await;
            }
            reporter.report_with(Phase::Refused(refusal), Some(fault), binaries);
        }
    }
}

/// A reader task starts no etcd. It says whose data is in place, if anybody's, and then only serves the volume's jobs.
async fn read_volume(
    data: &Path,
    reporter: &impl Reporter,
    mut stop: watch::Receiver<Option<StopAsked>>,
) -> Result<String, MemberError> {
    if !files::exists(data)? {
        return Err(data_gate::missing_directory().into());
    }
    reporter.report(match volume::read_guard(data)? {
        Some(guard) => volume::held(data, &guard)?,
        // Files without an owner fail the task, which gives the scheduler the cause.
        None => kept_data::owner_of_current_data(data).map(|_| Phase::Paused)?,
    });
    // Without a sender, the executor is ending anyway.
    let _ = stop.wait_for(Option::is_some).await;
    Ok(NOT_STARTED.to_owned())
}

/// The scheduler has lost its state, and only the volume tells which member has to go on there.
fn guard_of_volume(data: &Path) -> Result<Guard, MemberError> {
    let guard = volume::read_guard(data)?;
    if !files::exists(data)? {
        return Err(data_gate::missing_directory().into());
    }
    let what = "no member has ever started there".to_owned();
    Ok(guard.ok_or(Refusal::DataMissing { what })?)
}

struct Member<'a, R> {
    spec: &'a LaunchSpec,
    directories: &'a Directories,
    reporter: &'a R,
    stop: watch::Receiver<Option<StopAsked>>,
    findings: LogFindings,
    version: Option<EtcdVersion>,
    crashes: u32,
    /// The number of ends in a row with a message about damaged data.
    damaged_starts: u32,
    /// The last known position of the member's log, from the scheduler, from the volume
    /// and from etcd.
    reached: Option<LogPosition>,
    /// Whether the next start of etcd skips the comparison with its peers: that of members that
    /// start together ([`LaunchSpec::starts_with_peers`]), or the restart of a late learner.
    skips_comparison: bool,
    /// Whether the next run of etcd joins a cluster, and is the first one of this member.
    is_first_join: bool,
    /// Whether etcd was started in this container.
    has_started: bool,
    /// Whether etcd compares its data with its peers' at the next start.
    compares: bool,
}

/// How one run of etcd ended.
enum LifeEnd {
    Crashed {
        end: EtcdEnd,
        served: Duration,
    },
    Stopped {
        end: EtcdEnd,
    },
    /// The executor has ended it, and starts it again at once. That is no crash.
    Renewed,
}

impl<R: Reporter> Member<'_, R> {
    fn data(&self) -> &Path {
        &self.directories.data
    }

    /// Runs until a stop is requested. Returns `Err` if etcd must not run.
    async fn live(&mut self) -> Result<String, MemberError> {
        if self.spec.paused {
            self.reporter.report(Phase::Paused);
            self.stop_asked().await;
            return Ok("etcd was paused".to_owned());
        }
        let mut needed = Box::new(self.spec.clone());
        // Only a restore runs the tools, and its staging verifies them itself.
        if std::env::var_os(LINKED_VARIABLE).is_some()
            && needed.restore_from.is_none()
            && needed.reseed_from.is_none()
        {
            needed.etcd.checksums.retain(|name, _| name == "etcd");
        }
        let programs = program_check::check_programs(&needed, &self.directories.sandbox);
        let Some(version) = self.unless_stopped(programs).await else {
            return Ok(NOT_STARTED.to_owned());
        };
        self.version = version?;
        program_check::check_options(self.spec, self.version)?;
        loop {
            let ports = program_check::wait_for_ports(self.spec);
            let Some(free) = self.unless_stopped(ports).await else {
                return Ok(NOT_STARTED.to_owned());
            };
            free?;
            if !self.prepare_data_directory().await? {
                return Ok(NOT_STARTED.to_owned());
            }
            match self.one_life().await? {
                LifeEnd::Stopped { end } => return Ok(end.exit),
                LifeEnd::Renewed => {}
                LifeEnd::Crashed { end, served } => {
                    if self.wait_after_crash(end, served).await {
                        return Ok("etcd was not running".to_owned());
                    }
                }
            }
        }
    }

    /// Refuses data that etcd itself has reported as damaged or incomplete.
    fn judge_data(
        &mut self,
        etcd: &EtcdProcess,
        served: Duration,
    ) -> Result<(), Refusal> {
        let at = |index| LogPosition { term: 0, index };
        match data_signs::of(&etcd.cause) {
            // etcd is not even started once more, since the next leader might not notice.
            Some(DataSign::Behind { acknowledged, last }) => Err(Refusal::DataBehind {
                ends_at: at(last),
                reached: at(acknowledged),
            }),
            Some(DataSign::Damaged { words }) => {
                self.damaged_starts = if served >= backoff::STEADY_AFTER {
                    1
                } else {
                    self.damaged_starts + 1
                };
                if self.damaged_starts < DAMAGED_STARTS {
                    return Ok(());
                }
                let times = self.damaged_starts;
                Err(Refusal::DataDamaged {
                    what: format!("etcd exited {times} times in a row with: {words}"),
                })
            }
            None => {
                self.damaged_starts = 0;
                Ok(())
            }
        }
    }

    /// Reports a crash and waits before the next start. Returns true if a stop was
    /// requested meanwhile.
    async fn wait_after_crash(&mut self, end: EtcdEnd, served: Duration) -> bool {
        self.crashes = if served >= backoff::STEADY_AFTER {
            1
        } else {
            self.crashes + 1
        };
        let pause = backoff::pause(self.crashes);
        self.reporter.report(Phase::Crashed {
            exit: end.exit,
            last_log_lines: end.last_log_lines,
            crashes: self.crashes,
            restart_in_ms: u64::try_from(pause.as_millis()).unwrap_or(u64::MAX),
        });
        tokio::select! {
            () = tokio::time::sleep(pause) => false,
            _ = self.stop_asked() => true,
        }
    }

    /// How etcd is called now, and how many entries of its log that lets it keep.
    fn arguments(&self) -> (EntryLimits, Vec<String>) {
        let mut spec = self.spec.clone();
        let kept = EntryLimits::of(self.data(), self.version, &spec.tuning);
        spec.tuning.snapshot_count = kept.snapshot_count;
        let mut arguments = etcd_arguments(
            &spec,
            self.version,
            &self.data().to_string_lossy(),
            self.compares,
        );
        arguments.extend(kept.flags(self.version));
        (kept, arguments)
    }

    async fn one_life(&mut self) -> Result<LifeEnd, MemberError> {
        let program = self
            .directories
            .sandbox
            .join(&self.spec.etcd.directory)
            .join("etcd");
        // After a clean-up of the sandbox, only a new task gets the binary again.
        if matches!(program.try_exists(), Ok(false)) {
            let path = program.display().to_string();
            return Err(Refusal::ProgramMissing { path }.into());
        }
        let is_first_join = std::mem::take(&mut self.is_first_join);
        let (kept, arguments) = self.arguments();
        let mut etcd = EtcdProcess::start_with_links(
            &program,
            &arguments,
            &self.directories.sandbox,
            self.reporter.links(),
            self.findings.clone(),
        )
        .map_err(|error| Refusal::ProgramNotExecutable {
            path: program.display().to_string(),
            why: error.to_string(),
        })?;
        let process = etcd.id();
        let note = |serves| self.reporter.note(EtcdSeen { process, serves });
        note(false);
        let first_answer = tokio::select! {
            // Boxed, since its large state would be part of every outer future.
            answer = Box::pin(self.first_answer()) => answer,
            never = Box::pin(headroom::sync_periodically(|| self.incoming_snapshot())) => match never {},
            () = Box::pin(self.wait_until_learner_is_late()), if is_first_join => {
                // etcd handles no signal before it is ready, so SIGTERM would end it just as abruptly.
                etcd.kill();
                tracing::info!("the snapshot is applied, and etcd waits for an entry inside it; restarting the learner, which is quicker than etcd's timeout");
                etcd.ended().await;
                // The leader has just sent this data, so a comparison would only cost time.
                self.skips_comparison = true;
                return Ok(LifeEnd::Renewed);
            }
            end = etcd.ended() => {
                self.judge_data(&etcd, Duration::ZERO)?;
                return Ok(LifeEnd::Crashed { end, served: Duration::ZERO });
            }
            asked = self.stop_asked() => return Ok(self.stop(&mut etcd, asked).await),
        };
        let checked = first_answer
            .and_then(|(client, answer)| Ok((client, self.check_identity(answer)?)));
        let (client, answering) = match checked {
            Ok(answer) => answer,
            Err(refusal) => {
                tracing::error!(%refusal, "stopping etcd, which must not continue");
                self.stop_etcd(&mut etcd, self.default_grace()).await;
                return Err(refusal);
            }
        };
        if let Err(error) = volume::mark_initialized(self.data()) {
            tracing::warn!(%error, "the data directory could not be marked as initialized");
        }
        // The cluster has formed, so there is no rollback any more.
        wal_reserve::release(self.data());
        self.reporter.report(answering);
        let answering_since = Instant::now();
        let mut reached = self.reached;
        let follow_log =
            Box::pin(progress::follow(|| self.connect(), note, &mut reached));
        let (url, tls) = (self.client_url(), self.tls_files());
        let publish = |peers| self.reporter.note_silent_peers(peers);
        let follow_peers = Box::pin(super::silent_peers::monitor_followers(
            &url,
            tls.as_ref(),
            publish,
        ));
        let tidy_up = async {
            aside_removal::once_it_votes(self.data(), &client).await;
            std::future::pending::<!>().await
        };
        let end = tokio::select! {
            never = follow_log => match never {},
            never = follow_peers => match never {},
            never = tidy_up => match never {},
            grace = Box::pin(self.wait_until_memory_requires_restart(kept, &client)) => {
                self.stop_etcd(&mut etcd, grace).await;
                LifeEnd::Renewed
            }
            end = etcd.ended() => LifeEnd::Crashed { end, served: answering_since.elapsed() },
            asked = self.stop_asked() => self.stop(&mut etcd, asked).await,
        };
        self.reporter.note(EtcdSeen::default());
        self.reporter.note_silent_peers(Default::default());
        self.reached = reached;
        if let LifeEnd::Crashed { served, .. } = end {
            self.judge_data(&etcd, served)?;
        }
        Ok(end)
    }

    /// Returns the file into which etcd writes the leader's snapshot, while one is arriving.
    fn incoming_snapshot(&self) -> Option<PathBuf> {
        match self.findings.snapshot_progress() {
            SnapshotProgress::Arriving { .. } => incoming_snapshot::find(self.data()),
            _ => None,
        }
    }

    async fn stop(&self, etcd: &mut EtcdProcess, asked: StopAsked) -> LifeEnd {
        self.reporter.report(Phase::Stopping);
        LifeEnd::Stopped {
            end: self.stop_etcd(etcd, asked.grace).await,
        }
    }

    fn default_grace(&self) -> Duration {
        Duration::from_millis(self.spec.stop_grace_ms)
    }

    /// Waits until etcd answers clients, which it does after it has been part of a
    /// quorum. That may take very long, and is no reason to stop etcd.
    /// `None` if it answers only to users that the executor does not have.
    async fn first_answer(
        &self,
    ) -> Result<(MemberClient, Option<MemberStatus>), MemberError> {
        let started = Instant::now();
        let mut wal_seen = false;
        loop {
            if !wal_seen && matches!(data_dir::inspect(self.data()), Ok(DataDir::Wal(_)))
            {
                self.write_guard(true)?;
                wal_seen = true;
            }
            if wal_seen && let Ok(client) = self.connect().await {
                match client.status().await {
                    Ok(status) => return Ok((client, Some(status))),
                    Err(EtcdError::Permission { .. }) => return Ok((client, None)),
                    Err(_) => {}
                }
            }
            tokio::time::sleep(if started.elapsed() < USUAL_START {
                LOOK_AGAIN
            } else {
                LOOK_AGAIN_LATER
            })
            .await;
        }
    }

    async fn connect(&self) -> Result<MemberClient, EtcdError> {
        let url = self.client_url();
        // An operator may renew its certificate with a CA that only the clients know yet.
        MemberClient::connect_to_child(&url, self.tls_files().as_ref(), LIMITS).await
    }

    fn client_url(&self) -> String {
        format!(
            "{}://{}:{}",
            self.spec.tls.client_scheme(),
            self.spec.local_host(),
            self.spec.client_port
        )
    }

    /// The certificates for calls to this member's etcd.
    fn tls_files(&self) -> Option<TlsFiles> {
        if !self.spec.tls.has_certificates() {
            return None;
        }
        let Some(directory) = &self.spec.certificate_directory else {
            let on_volume = Path::new(SELF_SIGNED_FILE)
                .strip_prefix(DATA_DIRECTORY)
                .ok()?;
            return Some(TlsFiles {
                ca: self.data().join(on_volume),
                identity: None,
            });
        };
        let file = |name: &str| self.directories.sandbox.join(directory).join(name);
        Some(TlsFiles {
            ca: file(SERVER_CA_FILE),
            identity: Some(ClientIdentity {
                certificate: file(CLIENT_FILE),
                key: file("server.key"),
            }),
        })
    }

    /// The report of a member that answers, if it is the right one. The data gate has seen whose data
    /// it has, so an etcd that keeps silent about itself is believed.
    fn check_identity(&self, answer: Option<MemberStatus>) -> Result<Phase, Refusal> {
        let identity = &self.spec.identity;
        let answering = |version| Phase::Answering {
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
            version,
        };
        let Some(answer) = answer else {
            let version = self.version.map(|it| it.to_string());
            return Ok(answering(version.unwrap_or_default()));
        };
        if answer.cluster_id == identity.cluster_id.0
            && answer.member_id == identity.member_id.0
        {
            return Ok(answering(answer.version));
        }
        Err(Refusal::ForeignData {
            found: format!(
                "etcd answers as member {:x} of cluster {:x}",
                answer.member_id, answer.cluster_id
            ),
        })
    }

    /// Runs the future. Returns `None` if a stop is requested first.
    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            done = work => Some(done),
            _ = self.stop_asked() => None,
        }
    }

    /// Waits until a stop is requested.
    async fn stop_asked(&self) -> StopAsked {
        let mut stop = self.stop.clone();
        match stop.wait_for(Option::is_some).await.map(|asked| *asked) {
            Ok(Some(asked)) => asked,
            // The sender is gone, so the member has no reason to continue.
            _ => StopAsked {
                grace: self.default_grace(),
            },
        }
    }
}
