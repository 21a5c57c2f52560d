//! Reads the log of a pod from its sandbox on the agent. This works for as long as Mesos keeps the
//! sandbox, even after the executor has exited.
//!
//! The log is paginated: each response has a small part of it, and a cursor for the next part. The
//! scheduler keeps no state between requests.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use etcd_launch::SlotName;
use etcd_planner::model::offer::{AgentFacts, AgentId, ExecutorId, Hostname};
use etcd_planner::model::state::Launch;
use mesos_v1::{FILE_PIECE, OperatorClient, OperatorError};
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::log_lines::{self, LogWriter};
use crate::state::published::Published;

/// Limits how many logs are read concurrently. Each read needs a few hundred kilobytes of memory.
static READ_PERMITS: Semaphore = Semaphore::const_new(8);

const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for reading the remaining lines of an earlier launch. It is short, because the agent
/// of that launch may be lost.
const EARLIER_LAUNCH_TIMEOUT: Duration = Duration::from_secs(3);

/// How many chunks (4 MB in total) are read backwards at most to find the last lines of a log.
const MAX_TAIL_CHUNKS: usize = 64;

/// Why a pod's log cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LogError {
    /// The pod is still waiting for a reservation, or for its turn to be launched.
    #[error(
        "{0} is not launched yet, so it has no log. `status` says what it waits for."
    )]
    NotLaunched(SlotName),
    /// The sandbox or its log file does not exist.
    #[error(
        "Agent {1} has no log of {0}. Mesos deletes logs some time after the end of a task."
    )]
    Deleted(SlotName, Hostname),
    /// The scheduler has not received the list of agents from the master yet.
    #[error(
        "The scheduler does not know the address of any agent yet. Try again in a minute."
    )]
    AgentsNotListed,
    /// The pod's agent is not in the master's list of agents.
    #[error(
        "Agent {0} is not connected to Mesos. Its logs can be read when the agent is back."
    )]
    AgentNotConnected(Hostname),
    /// The agent has answered 401: the scheduler sent no credential, or one that the agent does not
    /// know.
    #[error(
        "Agent {0} demands a credential that it knows. Set scheduler.mesos_credential, and allow \
         its principal on the agents."
    )]
    Unauthenticated(Hostname),
    /// The agent has answered 403, because its ACLs deny access to the sandbox.
    #[error(
        "Agent {0} does not let the scheduler read logs. Allow service.principal in the ACL \
         `access_sandboxes` of the agents."
    )]
    Forbidden(Hostname),
    /// The request to the agent has failed for any other reason.
    #[error("Agent {0} does not show its logs: {1}")]
    Unreadable(Hostname, String),
    /// The read has timed out, because the agent did not respond or too many logs are being read at
    /// once.
    #[error("Agent {0} did not send the log within {1} s.")]
    ReadTimedOut(Hostname, u64),
    /// The client has sent a malformed log cursor.
    #[error("`after` must be the value `next` of an earlier answer.")]
    BadCursor,
}

/// The name of the current log file in the sandbox.
const CURRENT_FILE: &str = "stderr";
/// The name of the previous log file, which exists once Mesos has rotated the log.
const ROTATED_FILE: &str = "stderr.1";

/// A position in a pod's log. Clients get it as a string, and send it back to continue reading.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogCursor {
    agent: AgentId,
    executor: ExecutorId,
    file: &'static str,
    offset: u64,
}

impl LogCursor {
    fn beginning(launch: &Launch) -> Self {
        LogCursor {
            agent: launch.agent_id.clone(),
            executor: launch.executor_id.clone(),
            file: CURRENT_FILE,
            offset: 0,
        }
    }

    fn at(&self, file: &'static str, offset: u64) -> Self {
        LogCursor {
            file,
            offset,
            ..self.clone()
        }
    }
}

impl fmt::Display for LogCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (file, offset) = (self.file, self.offset);
        write!(f, "{}/{}/{file}/{offset}", self.agent, self.executor)
    }
}

impl FromStr for LogCursor {
    type Err = LogError;

    fn from_str(text: &str) -> Result<Self, LogError> {
        let is_id_char =
            |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        let parts: Vec<&str> = text.split('/').collect();
        let [agent, executor, file, offset] = parts[..] else {
            return Err(LogError::BadCursor);
        };
        let files = [CURRENT_FILE, ROTATED_FILE];
        let Some(file) = files.into_iter().find(|it| *it == file) else {
            return Err(LogError::BadCursor);
        };
        let are_ids_valid = [agent, executor]
            .iter()
            .all(|id| id.chars().all(is_id_char));
        if !are_ids_valid {
            return Err(LogError::BadCursor);
        }
        let offset: u64 = offset.parse().map_err(|_| LogError::BadCursor)?;
        Ok(LogCursor {
            agent: AgentId(agent.to_owned()),
            executor: ExecutorId(executor.to_owned()),
            file,
            offset,
        })
    }
}

/// Where to start reading a log.
#[derive(Clone, Debug)]
pub(crate) enum LogStart {
    /// This number of lines before the end of the log.
    Last(usize),
    /// At the cursor that an earlier response has returned.
    After(LogCursor),
}

/// The log lines that one request returns, with the cursor for the next request.
#[derive(Debug)]
pub(crate) struct LogPage {
    /// The host on which the pod was last launched.
    pub(crate) host: Hostname,
    /// The log lines, oldest first.
    pub(crate) lines: Vec<String>,
    /// The cursor at which the next request continues.
    pub(crate) next: LogCursor,
    /// Whether more lines are already available at `next`.
    pub(crate) has_more: bool,
    /// Whether `next` points into the log of a newer launch of the pod.
    pub(crate) restarted: bool,
}

/// Reads the log of one pod from its sandbox.
pub(crate) struct LogReader<'a> {
    /// The client through which files are read from agents.
    pub(crate) master: &'a OperatorClient,
    /// The cluster state, which has the pod's launch and the addresses of the agents.
    pub(crate) published: &'a Published,
    pub(crate) pod: SlotName,
    /// Selects the lines of etcd or those of the executor.
    pub(crate) writer: LogWriter,
}

impl LogReader<'_> {
    /// Reads the next batch of log lines, beginning at `start`.
    ///
    /// # Errors
    ///
    /// Fails if the log does not exist, or if the agent does not return it in time.
    pub(crate) async fn read(&self, start: LogStart) -> Result<LogPage, LogError> {
        let reading = async {
            // `acquire` cannot fail, since the semaphore is never closed.
            let _permit = READ_PERMITS.acquire().await;
            self.read_without_timeout(start).await
        };
        let log_page = timeout(READ_TIMEOUT, reading).await;
        log_page.unwrap_or_else(|_| Err(self.timeout_error(READ_TIMEOUT)))
    }

    /// Reads the last `count` lines of the log.
    ///
    /// # Errors
    ///
    /// Fails for the same reasons as [`LogReader::read`].
    pub(crate) async fn last_lines(&self, count: usize) -> Result<Vec<String>, LogError> {
        let mut start = LogStart::Last(count);
        let mut lines = Vec::new();
        loop {
            let log_page = self.read(start).await?;
            lines.extend(log_page.lines);
            lines.drain(..lines.len().saturating_sub(count));
            if !log_page.has_more {
                return Ok(lines);
            }
            start = LogStart::After(log_page.next);
        }
    }

    /// Returns the error to report when a read has timed out after `limit`.
    pub(crate) fn timeout_error(&self, limit: Duration) -> LogError {
        self.launch()
            .map_or(LogError::NotLaunched(self.pod), |launch| {
                LogError::ReadTimedOut(self.host(&launch.agent_id), limit.as_secs())
            })
    }

    fn launch(&self) -> Option<&Launch> {
        self.published.state.slots().get(self.pod)?.launch()
    }

    async fn read_without_timeout(&self, start: LogStart) -> Result<LogPage, LogError> {
        let launch = self.launch();
        let is_of_launch = |cursor: &LogCursor| {
            launch.is_some_and(|it| it.executor_id == cursor.executor)
        };
        if let LogStart::After(cursor) = &start
            && !is_of_launch(cursor)
        {
            return self.read_earlier_launch(cursor, launch).await;
        }
        let launch = launch.ok_or(LogError::NotLaunched(self.pod))?;
        let beginning = LogCursor::beginning(launch);
        let sandbox = self.sandbox(&beginning)?;
        let cursor = match start {
            LogStart::After(cursor) => Some(cursor),
            LogStart::Last(count) => sandbox.tail_position(&beginning, count).await?,
        };
        let has_ended = launch.end.is_some();
        let log_page = match &cursor {
            Some(cursor) => sandbox.read_from(cursor, has_ended).await?,
            None => None,
        };
        // Mesos creates the sandbox shortly after the launch, so a starting task may have no log
        // yet.
        let state = self.published.task_state(self.pod);
        let is_starting = !has_ended && state != Some("TASK_RUNNING");
        match log_page {
            Some(log_page) => Ok(log_page),
            None if is_starting => Ok(sandbox.log_page(Vec::new(), beginning, false)),
            None => Err(LogError::Deleted(self.pod, sandbox.agent.hostname.clone())),
        }
    }

    /// Continues at a cursor that points into an earlier launch of the pod. Returns the remaining
    /// lines of that launch, or, if there are none, a cursor to the start of the current launch.
    async fn read_earlier_launch(
        &self,
        cursor: &LogCursor,
        launch: Option<&Launch>,
    ) -> Result<LogPage, LogError> {
        let rest = async {
            self.sandbox(cursor)?
                .read_from(cursor, launch.is_some())
                .await
        };
        let rest = timeout(EARLIER_LAUNCH_TIMEOUT, rest).await;
        match (rest, launch) {
            (Ok(Ok(Some(log_page))), _) if log_page.next != *cursor => Ok(LogPage {
                has_more: true,
                ..log_page
            }),
            (_, Some(launch)) => {
                let beginning = LogCursor::beginning(launch);
                let sandbox = self.sandbox(&beginning)?;
                Ok(LogPage {
                    restarted: true,
                    ..sandbox.log_page(Vec::new(), beginning, true)
                })
            }
            // The pod has no launch, since it is waiting for its next reservation.
            (_, None) => Ok(LogPage {
                host: self.host(&cursor.agent),
                lines: Vec::new(),
                next: cursor.clone(),
                has_more: false,
                restarted: false,
            }),
        }
    }

    fn sandbox(&self, cursor: &LogCursor) -> Result<Sandbox<'_>, LogError> {
        let agents = self
            .published
            .agents
            .as_ref()
            .ok_or(LogError::AgentsNotListed)?;
        let framework = self.published.state.framework_id();
        let framework = framework.ok_or(LogError::AgentsNotListed)?;
        let agent = agents
            .get(&cursor.agent)
            .filter(|it| !it.address.is_empty());
        let agent =
            agent.ok_or_else(|| LogError::AgentNotConnected(self.host(&cursor.agent)))?;
        let executor = &cursor.executor;
        Ok(Sandbox {
            master: self.master,
            writer: self.writer,
            restore_from: self.published.target.restore_from.as_deref(),
            agent,
            directory: format!(
                "/frameworks/{framework}/executors/{executor}/runs/latest"
            ),
        })
    }

    /// Returns the hostname of an agent from the persisted reservations, so that it also works for
    /// an agent that the master does not list. Falls back to the agent ID.
    fn host(&self, agent: &AgentId) -> Hostname {
        let pods = self.published.state.slots().values();
        let mut placements = pods.filter_map(|pod| pod.placement());
        let placement = placements.find(|placement| placement.agent_id == *agent);
        placement.map_or_else(|| Hostname(agent.0.clone()), |it| it.hostname.clone())
    }
}

/// The Mesos sandbox of one launch of a pod.
struct Sandbox<'a> {
    master: &'a OperatorClient,
    writer: LogWriter,
    restore_from: Option<&'a str>,
    agent: &'a AgentFacts,
    directory: String,
}

/// An agent's response to a request for part of a sandbox file.
#[derive(Deserialize)]
struct FileChunk {
    /// The size of the file, if the request named no byte range.
    offset: u64,
    /// The requested bytes. They may be cut within a character, so they need not be valid UTF-8.
    #[serde(with = "serde_bytes")]
    data: Vec<u8>,
}

impl Sandbox<'_> {
    fn log_page(&self, lines: Vec<String>, next: LogCursor, more: bool) -> LogPage {
        LogPage {
            host: self.agent.hostname.clone(),
            lines,
            next,
            has_more: more,
            restarted: false,
        }
    }

    /// Requests a byte range of a sandbox file, or only its size if `range` is `None`. Returns
    /// `None` if the file does not exist.
    async fn request_file(
        &self,
        file: &'static str,
        range: Option<Range<u64>>,
    ) -> Result<Option<FileChunk>, LogError> {
        let path = format!("{}/{file}", self.directory);
        let agent = self.agent.hostname.clone();
        self.master
            .set_agent_hostname(&self.agent.address, &agent.0);
        let request = self.master.read_file(&self.agent.address, &path, range);
        let answer = match request.await {
            Ok(answer) => answer,
            Err(OperatorError::Refused { status: 404, .. }) => return Ok(None),
            Err(OperatorError::Refused { status: 401, .. }) => {
                return Err(LogError::Unauthenticated(agent));
            }
            Err(OperatorError::Refused { status: 403, .. }) => {
                return Err(LogError::Forbidden(agent));
            }
            Err(why) => return Err(LogError::Unreadable(agent, why.to_string())),
        };
        let chunk = serde_json::from_slice(&answer);
        chunk.map_err(|why| LogError::Unreadable(agent, why.to_string()))
    }

    async fn size(&self, file: &'static str) -> Result<Option<u64>, LogError> {
        Ok(self
            .request_file(file, None)
            .await?
            .map(|chunk| chunk.offset))
    }

    async fn read_chunk(
        &self,
        file: &'static str,
        range: Range<u64>,
    ) -> Result<Vec<u8>, LogError> {
        let chunk = self.request_file(file, Some(range)).await?;
        Ok(chunk.map(|chunk| chunk.data).unwrap_or_default())
    }

    /// Returns the position at which the last `line_count` lines of the log begin, or `None` if
    /// there is no log.
    async fn tail_position(
        &self,
        beginning: &LogCursor,
        mut line_count: usize,
    ) -> Result<Option<LogCursor>, LogError> {
        let mut found = None;
        let mut chunks = 0;
        for file in [CURRENT_FILE, ROTATED_FILE] {
            let Some(mut end) = self.size(file).await? else {
                break;
            };
            while line_count > 0 && end > 0 && chunks < MAX_TAIL_CHUNKS {
                let from = end.saturating_sub(FILE_PIECE);
                let chunk = self.read_chunk(file, from..end).await?;
                let line = log_lines::count_lines_backwards(
                    &chunk,
                    from == 0,
                    self.writer,
                    &mut line_count,
                );
                end = from + line as u64;
                chunks += 1;
            }
            found = Some(beginning.at(file, end));
            if line_count == 0 || chunks == MAX_TAIL_CHUNKS {
                break;
            }
        }
        Ok(found)
    }

    /// Reads the next lines, beginning at `cursor`. If the launch has ended, an incomplete last line
    /// is included, since nothing will be appended to it. Returns `None` if there is no log.
    async fn read_from(
        &self,
        cursor: &LogCursor,
        has_ended: bool,
    ) -> Result<Option<LogPage>, LogError> {
        let &LogCursor { file, offset, .. } = cursor;
        let continue_at =
            |file, offset| Some(self.log_page(Vec::new(), cursor.at(file, offset), true));
        let size = match (file, self.size(file).await?) {
            (CURRENT_FILE, None) => return Ok(None),
            (CURRENT_FILE, Some(size)) if size == offset => {
                return Ok(Some(self.log_page(Vec::new(), cursor.clone(), false)));
            }
            // The file has shrunk, so Mesos has rotated the log since the last request.
            (CURRENT_FILE, Some(size)) if size < offset => {
                return Ok(continue_at(ROTATED_FILE, offset));
            }
            (ROTATED_FILE, size) if size.is_none_or(|size| size <= offset) => {
                return Ok(continue_at(CURRENT_FILE, 0));
            }
            (_, size) => size.unwrap_or_default(),
        };
        let from = offset.saturating_sub(1);
        let until = size.min(from + FILE_PIECE);
        let chunk = self.read_chunk(file, from..until).await?;
        let is_last = until == size && (has_ended || file == ROTATED_FILE);
        let lines = log_lines::whole_lines(&chunk, offset == 0, is_last);
        let end = from + lines.end as u64;
        let more = file == ROTATED_FILE || (offset < end && until < size);
        let lines =
            log_lines::visible_lines(&chunk[lines], self.writer, self.restore_from);
        Ok(Some(self.log_page(lines, cursor.at(file, end), more)))
    }
}
