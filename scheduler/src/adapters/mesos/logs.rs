//! The log of a pod, read from its sandbox on the agent. This works for as long as Mesos keeps the
//! sandbox, also after the executor has ended.
//!
//! Each answer is a small part of the log, and says where the next part begins. The scheduler
//! remembers nothing between two answers.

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

use super::log_lines::{self, Writer};
use crate::state::published::Published;

/// How many logs are read at the same time. Each needs some hundred kilobytes.
static READERS: Semaphore = Semaphore::const_new(8);

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The same for the end of the log of an earlier launch, whose agent may be lost.
const REST_WITHIN: Duration = Duration::from_secs(3);

/// The last lines are looked for in so many pieces: 4 MB.
const PIECES_BACK: usize = 64;

/// Why there is no log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NoLog {
    /// It waits for a place, or for its turn.
    #[error(
        "{0} is not launched yet, so it has no log. `status` says what it waits for."
    )]
    NotLaunched(SlotName),
    /// The sandbox, or the file in it, does not exist.
    #[error(
        "Agent {1} has no log of {0}. Mesos deletes logs some time after the end of a task."
    )]
    Deleted(SlotName, Hostname),
    /// The master has not listed its agents.
    #[error(
        "The scheduler does not know the address of any agent yet. Try again in a minute."
    )]
    NotListed,
    /// The master does not list the agent.
    #[error(
        "Agent {0} is not connected to Mesos. Its logs can be read when the agent is back."
    )]
    Away(Hostname),
    /// The agent does not know the scheduler's credential, or got none.
    #[error(
        "Agent {0} demands a credential that it knows. Set scheduler.mesos_credential, and allow \
         its principal on the agents."
    )]
    Credential(Hostname),
    /// An ACL of the agent.
    #[error(
        "Agent {0} does not let the scheduler read logs. Allow service.principal in the ACL \
         `access_sandboxes` of the agents."
    )]
    Forbidden(Hostname),
    /// Anything else.
    #[error("Agent {0} does not show its logs: {1}")]
    Unreadable(Hostname, String),
    /// No answer, or too many ask.
    #[error("Agent {0} did not send the log within {1} s.")]
    Late(Hostname, u64),
    /// A place in a log that no answer has named.
    #[error("`after` must be the value `next` of an earlier answer.")]
    BadMark,
}

/// The file with the log.
const PRESENT: &str = "stderr";
/// Mesos can begin a new one when it is large, and keeps the one before.
const BEFORE: &str = "stderr.1";

/// A place in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    agent: AgentId,
    executor: ExecutorId,
    file: &'static str,
    offset: u64,
}

impl Mark {
    fn beginning(launch: &Launch) -> Self {
        Mark {
            agent: launch.agent_id.clone(),
            executor: launch.executor_id.clone(),
            file: PRESENT,
            offset: 0,
        }
    }

    fn at(&self, file: &'static str, offset: u64) -> Self {
        Mark {
            file,
            offset,
            ..self.clone()
        }
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (file, offset) = (self.file, self.offset);
        write!(f, "{}/{}/{file}/{offset}", self.agent, self.executor)
    }
}

impl FromStr for Mark {
    type Err = NoLog;

    fn from_str(text: &str) -> Result<Self, NoLog> {
        let is_part =
            |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        let parts: Vec<&str> = text.split('/').collect();
        let [agent, executor, file, offset] = parts[..] else {
            return Err(NoLog::BadMark);
        };
        let files = [PRESENT, BEFORE];
        let file = files.into_iter().find(|it| *it == file);
        let is_sound = [agent, executor].iter().all(|id| id.chars().all(is_part));
        let place = file.zip(offset.parse().ok()).filter(|_| is_sound);
        let (file, offset) = place.ok_or(NoLog::BadMark)?;
        Ok(Mark {
            agent: AgentId(agent.to_owned()),
            executor: ExecutorId(executor.to_owned()),
            file,
            offset,
        })
    }
}

/// Where to begin.
#[derive(Clone, Debug)]
pub(crate) enum Start {
    /// So many lines before the end.
    Last(usize),
    /// After an earlier answer.
    After(Mark),
}

/// A part of a log.
#[derive(Debug)]
pub(crate) struct Part {
    /// Where the pod was launched last.
    pub(crate) host: Hostname,
    /// The lines, oldest first.
    pub(crate) lines: Vec<String>,
    /// Where the next part begins.
    pub(crate) next: Mark,
    /// Whether there is a next part already.
    pub(crate) more: bool,
    /// Whether the next part is from a newer launch.
    pub(crate) restarted: bool,
}

/// Reads the log of a pod.
pub(crate) struct Reader<'a> {
    /// Knows the way to the agents.
    pub(crate) master: &'a OperatorClient,
    /// Says where the pod is and was.
    pub(crate) published: &'a Published,
    /// The pod.
    pub(crate) pod: SlotName,
    /// Whose lines are wanted.
    pub(crate) writer: Writer,
}

impl Reader<'_> {
    /// Reads a part of the log.
    ///
    /// # Errors
    ///
    /// When there is no log, or the agent does not show it.
    pub(crate) async fn read(&self, start: Start) -> Result<Part, NoLog> {
        let reading = async {
            // It is never closed.
            let _turn = READERS.acquire().await;
            self.read_now(start).await
        };
        let part = timeout(ANSWER_WITHIN, reading).await;
        part.unwrap_or_else(|_| Err(self.late(ANSWER_WITHIN)))
    }

    /// Reads the last lines.
    ///
    /// # Errors
    ///
    /// As [`Reader::read`].
    pub(crate) async fn last_lines(&self, count: usize) -> Result<Vec<String>, NoLog> {
        let mut start = Start::Last(count);
        let mut lines = Vec::new();
        loop {
            let part = self.read(start).await?;
            lines.extend(part.lines);
            lines.drain(..lines.len().saturating_sub(count));
            if !part.more {
                return Ok(lines);
            }
            start = Start::After(part.next);
        }
    }

    /// Why there is no log when the time is over.
    pub(crate) fn late(&self, within: Duration) -> NoLog {
        self.launch()
            .map_or(NoLog::NotLaunched(self.pod), |launch| {
                NoLog::Late(self.host(&launch.agent_id), within.as_secs())
            })
    }

    fn launch(&self) -> Option<&Launch> {
        self.published.state.slots().get(self.pod)?.launch()
    }

    async fn read_now(&self, start: Start) -> Result<Part, NoLog> {
        let launch = self.launch();
        let is_of_launch =
            |mark: &Mark| launch.is_some_and(|it| it.executor_id == mark.executor);
        if let Start::After(mark) = &start
            && !is_of_launch(mark)
        {
            return self.after_other_launch(mark, launch).await;
        }
        let launch = launch.ok_or(NoLog::NotLaunched(self.pod))?;
        let beginning = Mark::beginning(launch);
        let sandbox = self.sandbox(&beginning)?;
        let mark = match start {
            Start::After(mark) => Some(mark),
            Start::Last(count) => sandbox.last(&beginning, count).await?,
        };
        let has_ended = launch.end.is_some();
        let part = match &mark {
            Some(mark) => sandbox.after(mark, has_ended).await?,
            None => None,
        };
        // Mesos makes the sandbox a moment after the launch.
        let state = self.published.task_state(self.pod);
        let is_starting = !has_ended && state != Some("TASK_RUNNING");
        match part {
            Some(part) => Ok(part),
            None if is_starting => Ok(sandbox.part(Vec::new(), beginning, false)),
            None => Err(NoLog::Deleted(self.pod, sandbox.agent.hostname.clone())),
        }
    }

    /// What an earlier launch has written since, and then the newest launch.
    async fn after_other_launch(
        &self,
        mark: &Mark,
        launch: Option<&Launch>,
    ) -> Result<Part, NoLog> {
        let rest = async { self.sandbox(mark)?.after(mark, launch.is_some()).await };
        let rest = timeout(REST_WITHIN, rest).await;
        match (rest, launch) {
            (Ok(Ok(Some(part))), _) if part.next != *mark => {
                Ok(Part { more: true, ..part })
            }
            (_, Some(launch)) => {
                let beginning = Mark::beginning(launch);
                let sandbox = self.sandbox(&beginning)?;
                Ok(Part {
                    restarted: true,
                    ..sandbox.part(Vec::new(), beginning, true)
                })
            }
            // The pod waits for its next place.
            (_, None) => Ok(Part {
                host: self.host(&mark.agent),
                lines: Vec::new(),
                next: mark.clone(),
                more: false,
                restarted: false,
            }),
        }
    }

    fn sandbox(&self, mark: &Mark) -> Result<Sandbox<'_>, NoLog> {
        let agents = self.published.agents.as_ref().ok_or(NoLog::NotListed)?;
        let framework = self.published.state.framework_id();
        let framework = framework.ok_or(NoLog::NotListed)?;
        let agent = agents.get(&mark.agent).filter(|it| !it.address.is_empty());
        let agent = agent.ok_or_else(|| NoLog::Away(self.host(&mark.agent)))?;
        let executor = &mark.executor;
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

    /// The name of an agent that the master does not list.
    fn host(&self, agent: &AgentId) -> Hostname {
        let pods = self.published.state.slots().values();
        let mut places = pods.filter_map(|pod| pod.placement());
        let place = places.find(|place| place.agent_id == *agent);
        place.map_or_else(|| Hostname(agent.0.clone()), |it| it.hostname.clone())
    }
}

/// The sandbox of one launch.
struct Sandbox<'a> {
    master: &'a OperatorClient,
    writer: Writer,
    restore_from: Option<&'a str>,
    agent: &'a AgentFacts,
    directory: String,
}

/// What an agent gives of a file.
#[derive(Deserialize)]
struct Piece {
    /// The size of the file, if only that was asked for.
    offset: u64,
    /// Cut anywhere, so it may be no text.
    #[serde(with = "serde_bytes")]
    data: Vec<u8>,
}

impl Sandbox<'_> {
    fn part(&self, lines: Vec<String>, next: Mark, more: bool) -> Part {
        Part {
            host: self.agent.hostname.clone(),
            lines,
            next,
            more,
            restarted: false,
        }
    }

    /// `None` if there is no such file.
    async fn ask(
        &self,
        file: &'static str,
        part: Option<Range<u64>>,
    ) -> Result<Option<Piece>, NoLog> {
        let path = format!("{}/{file}", self.directory);
        let agent = self.agent.hostname.clone();
        self.master
            .set_agent_hostname(&self.agent.address, &agent.0);
        let asked = self.master.read_file(&self.agent.address, &path, part);
        let answer = match asked.await {
            Ok(answer) => answer,
            Err(OperatorError::Refused { status: 404, .. }) => return Ok(None),
            Err(OperatorError::Refused { status: 401, .. }) => {
                return Err(NoLog::Credential(agent));
            }
            Err(OperatorError::Refused { status: 403, .. }) => {
                return Err(NoLog::Forbidden(agent));
            }
            Err(why) => return Err(NoLog::Unreadable(agent, why.to_string())),
        };
        let piece = serde_json::from_slice(&answer);
        piece.map_err(|why| NoLog::Unreadable(agent, why.to_string()))
    }

    async fn size(&self, file: &'static str) -> Result<Option<u64>, NoLog> {
        Ok(self.ask(file, None).await?.map(|piece| piece.offset))
    }

    async fn piece(
        &self,
        file: &'static str,
        part: Range<u64>,
    ) -> Result<Vec<u8>, NoLog> {
        let piece = self.ask(file, Some(part)).await?;
        Ok(piece.map(|piece| piece.data).unwrap_or_default())
    }

    /// Where the last lines begin. `None` if there is no log.
    async fn last(
        &self,
        beginning: &Mark,
        mut wanted: usize,
    ) -> Result<Option<Mark>, NoLog> {
        let mut found = None;
        let mut pieces = 0;
        for file in [PRESENT, BEFORE] {
            let Some(mut end) = self.size(file).await? else {
                break;
            };
            while wanted > 0 && end > 0 && pieces < PIECES_BACK {
                let from = end.saturating_sub(FILE_PIECE);
                let piece = self.piece(file, from..end).await?;
                let line =
                    log_lines::count_back(&piece, from == 0, self.writer, &mut wanted);
                end = from + line as u64;
                pieces += 1;
            }
            found = Some(beginning.at(file, end));
            if wanted == 0 || pieces == PIECES_BACK {
                break;
            }
        }
        Ok(found)
    }

    /// The lines from there on. If the launch has ended, nothing follows them. `None` if there is
    /// no log.
    async fn after(&self, mark: &Mark, has_ended: bool) -> Result<Option<Part>, NoLog> {
        let &Mark { file, offset, .. } = mark;
        let leads_to =
            |file, offset| Some(self.part(Vec::new(), mark.at(file, offset), true));
        let size = match (file, self.size(file).await?) {
            (PRESENT, None) => return Ok(None),
            (PRESENT, Some(size)) if size == offset => {
                return Ok(Some(self.part(Vec::new(), mark.clone(), false)));
            }
            // Mesos has begun a new file since.
            (PRESENT, Some(size)) if size < offset => {
                return Ok(leads_to(BEFORE, offset));
            }
            (BEFORE, size) if size.is_none_or(|size| size <= offset) => {
                return Ok(leads_to(PRESENT, 0));
            }
            (_, size) => size.unwrap_or_default(),
        };
        let from = offset.saturating_sub(1);
        let until = size.min(from + FILE_PIECE);
        let piece = self.piece(file, from..until).await?;
        let is_last = until == size && (has_ended || file == BEFORE);
        let lines = log_lines::whole_lines(&piece, offset == 0, is_last);
        let end = from + lines.end as u64;
        let more = file == BEFORE || (offset < end && until < size);
        let lines = log_lines::shown(&piece[lines], self.writer, self.restore_from);
        Ok(Some(self.part(lines, mark.at(file, end), more)))
    }
}
