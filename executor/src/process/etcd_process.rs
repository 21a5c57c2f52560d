//! One run of the etcd process, from start to end.

use std::io;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use etcd_launch::health::PeerLinks;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::BufReader;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::log::entry::Entry;
use crate::log::log_findings::LogFindings;
use crate::log::log_level::{self, is_passed_to_etcd};
use crate::log::log_tail::LogTail;
use crate::log::pipeline;
use crate::process::container_limits::ContainerLimits;
use crate::process::notify_socket::NotifySocket;

/// The executor's own program, even after its file was moved or deleted.
const THIS_PROGRAM: &str = "/proc/self/exe";

/// A running etcd.
#[derive(Debug)]
pub(crate) struct EtcdProcess {
    child: Child,
    log: JoinHandle<LogTail>,
    /// Once it has ended: how, and what its log says of that.
    pub(crate) status: Option<ExitStatus>,
    pub(crate) cause: Entry,
}

/// How an etcd ended.
#[derive(Clone, Debug)]
pub(crate) struct EtcdEnd {
    /// For example `exited with code 1` or `killed by signal 9`.
    pub exit: String,
    /// The last lines of its log.
    pub last_log_lines: Vec<String>,
}

impl EtcdProcess {
    /// Starts etcd as a child process, through `run-etcd`.
    ///
    /// Must be called on the main thread. The signal at the parent's death is really sent
    /// at the end of the thread that created the child.
    pub(crate) fn start(
        program: &Path,
        arguments: &[String],
        sandbox: &Path,
    ) -> io::Result<Self> {
        let (links, findings) = Default::default();
        Self::start_with_links(program, arguments, sandbox, links, findings)
    }

    /// The same, and publishes its links to its peers and its errors while it runs.
    pub(crate) fn start_with_links(
        program: &Path,
        arguments: &[String],
        sandbox: &Path,
        links: watch::Sender<PeerLinks>,
        findings: LogFindings,
    ) -> io::Result<Self> {
        let command = command(program, arguments, sandbox);
        Self::spawn(command, program, arguments, links, findings)
    }

    /// Like [`Self::start`]. etcd reports to the socket when it handles signals.
    pub(crate) fn start_notifying(
        program: &Path,
        arguments: &[String],
        sandbox: &Path,
        socket: Option<&NotifySocket>,
    ) -> io::Result<Self> {
        let mut command = command(program, arguments, sandbox);
        command.envs(socket.map(NotifySocket::env_variable));
        let (links, findings) = Default::default();
        Self::spawn(command, program, arguments, links, findings)
    }

    fn spawn(
        mut command: Command,
        program: &Path,
        arguments: &[String],
        links: watch::Sender<PeerLinks>,
        findings: LogFindings,
    ) -> io::Result<Self> {
        tracing::info!(command = %arguments.join(" "), "starting {}", program.file_name().unwrap_or_default().display());
        let mut child = command.spawn()?;
        let stderr = child
            .stderr
            .take()
            .ok_or_else(|| io::Error::other("the new process has no standard error"))?;
        let level = log_level::minimum(arguments);
        let log = pipeline::run(BufReader::new(stderr), links, findings, level);
        Ok(EtcdProcess {
            child,
            log: tokio::spawn(log),
            status: None,
            cause: Entry::default(),
        })
    }

    /// The id of the process. `None` once it has ended.
    pub(crate) fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Waits until etcd has ended.
    pub(crate) async fn ended(&mut self) -> EtcdEnd {
        let exit = match self.child.wait().await {
            Ok(status) => describe(*self.status.insert(status)),
            Err(error) => format!("its exit status is unknown: {error}"),
        };
        // The log ends with the process, unless a grandchild holds it open.
        let lines = tokio::time::timeout(Duration::from_secs(1), &mut self.log).await;
        let tail = lines.ok().and_then(Result::ok).unwrap_or_default();
        self.cause = tail.cause();
        EtcdEnd {
            exit,
            last_log_lines: tail.into_lines(),
        }
    }

    /// Sends SIGTERM. etcd then hands over the leadership and ends.
    pub(crate) fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(&self) {
        self.signal(Signal::KILL);
    }

    fn signal(&self, signal: Signal) {
        // Without an id the process has ended already.
        let pid = self
            .child
            .id()
            .and_then(|id| i32::try_from(id).ok())
            .and_then(Pid::from_raw);
        if let Some(pid) = pid
            && let Err(error) = kill_process(pid, signal)
        {
            tracing::warn!(%error, "cannot send a signal to etcd");
        }
    }
}

/// A command for etcd as a child process. It ends with the executor, and its standard
/// error can be read.
pub(crate) fn command(program: &Path, arguments: &[String], directory: &Path) -> Command {
    let mut command = Command::new(THIS_PROGRAM);
    command
        .arg0("etcd-executor")
        .arg("run-etcd")
        .arg("--parent-pid")
        .arg(std::process::id().to_string())
        .arg("--")
        .arg(program)
        .args(
            arguments
                .iter()
                .filter(|argument| is_passed_to_etcd(argument)),
        )
        .current_dir(directory)
        // For the `etcdctl` that restores before 3.5.
        .env("ETCDCTL_API", "3")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    // An operator can set them for all executors of an agent.
    for (name, value) in ContainerLimits::read()
        .or_task_resources()
        .variables_for_go()
    {
        if std::env::var_os(name).is_none() {
            command.env(name, value);
        }
    }
    command
}

pub(crate) fn describe(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exited with code {code}"),
        (None, Some(signal)) => format!("killed by signal {signal}"),
        (None, None) => status.to_string(),
    }
}
