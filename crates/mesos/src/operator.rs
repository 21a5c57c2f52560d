//! The operator API of masters, and the files that agents show.

use std::ops::Range;

use bytes::Bytes;
use prost::Message;
use reqwest::header::LOCATION;
use thiserror::Error;

use crate::AgentFiles;
use crate::endpoint::{Endpoint, Masters};
use crate::http::{
    Access, CALL_TIMEOUT, ClientSetupError, HttpClient, error_body, explain, header,
};
use crate::master::call::Type;
use crate::master::response::{GetAgents, GetExecutors, GetFrameworks, GetTasks};
use crate::master::{self, call};
use crate::scheduler_session::SCHEDULER_PATH;
use crate::v1::{AgentId, FrameworkId, Resource};

/// The path of the operator API.
const OPERATOR_PATH: &str = "/api/v1";

/// The master's page with all agents.
const AGENTS_PAGE: &str = "/slaves";

/// The master's page with all roles that are in use.
const ROLES_PAGE: &str = "/roles";

/// Where agents show files of sandboxes.
const FILES: &str = "/files/read";

/// An agent gives at most so much of a file at once, in bytes.
pub const FILE_PIECE: u64 = 64 * 1024;

/// The same as JSON, where a byte can take six.
const LARGEST_PIECE: usize = 400 * 1024;

/// A follower knows the leader directly, so more redirects than this are a loop.
const MAX_REDIRECTS: usize = 5;

/// Why an operator call failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum OperatorError {
    /// The server answered with an error.
    #[error("{server} refused {call} with status {status}: {body}")]
    Refused {
        /// The server.
        server: String,
        /// The call.
        call: &'static str,
        /// The HTTP status.
        status: u16,
        /// The server's message.
        body: String,
    },
    /// No server answered. The call may have taken effect.
    #[error("no answer to {call}: {reasons}")]
    Unreachable {
        /// The call.
        call: &'static str,
        /// One reason for each server that was tried.
        reasons: String,
    },
    /// The answer does not fit the type of the call.
    #[error("{server} gave an answer to {call} that cannot be read: {why}")]
    BadAnswer {
        /// The server.
        server: String,
        /// The call.
        call: &'static str,
        /// The problem.
        why: String,
    },
}

impl OperatorError {
    /// Whether the server wants another credential, or permits this one too little.
    pub fn is_forbidden(&self) -> bool {
        matches!(
            self,
            OperatorError::Refused {
                status: 401 | 403,
                ..
            }
        )
    }
}

fn call_of(kind: Type) -> master::Call {
    master::Call {
        r#type: Some(kind.into()),
        ..Default::default()
    }
}

/// A client for the leading master.
#[derive(Debug, Clone)]
pub struct OperatorClient {
    masters: Masters,
    http: HttpClient,
}

impl OperatorClient {
    /// Creates a client that looks for the leader in each call.
    pub fn new(masters: Masters, access: &Access) -> Result<Self, ClientSetupError> {
        let http =
            HttpClient::new(masters.scheme(), access, masters.tls(), Some(CALL_TIMEOUT))?;
        Ok(Self { masters, http })
    }

    /// Lets the agent at `host:port` present a certificate for the name under which it is registered.
    pub fn set_agent_hostname(&self, agent: &str, hostname: &str) {
        if let Ok(agent) = agent.parse::<Endpoint>() {
            self.masters.tls().add_alias(agent.host(), hostname);
        }
    }

    /// A client for the files of the agent at `host:port`.
    pub fn agent_files(&self, agent: &str) -> AgentFiles {
        AgentFiles {
            http: self.http.clone(),
            agent: format!("{}://{agent}", self.masters.scheme()),
        }
    }

    /// Sends a call. The answer is `None` for calls that only change something (202 or an
    /// empty 200).
    async fn call(
        &self,
        call: &master::Call,
    ) -> Result<Option<master::Response>, OperatorError> {
        let name = call.r#type().as_str_name();
        let request =
            |server: &Endpoint| self.http.post(&server.url(OPERATOR_PATH), call);
        let (server, body) = self.ask(name, request).await?;
        if body.is_empty() {
            return Ok(None);
        }
        let answer = master::Response::decode(body);
        answer.map(Some).map_err(|error| OperatorError::BadAnswer {
            server: server.to_string(),
            call: name,
            why: error.to_string(),
        })
    }

    async fn get<T>(
        &self,
        kind: Type,
        pick: impl FnOnce(master::Response) -> Option<T>,
    ) -> Result<T, OperatorError> {
        let response = self.call(&call_of(kind)).await?;
        response
            .and_then(pick)
            .ok_or_else(|| OperatorError::BadAnswer {
                server: self.masters.to_string(),
                call: kind.as_str_name(),
                why: "it does not hold what was asked for".to_owned(),
            })
    }

    /// Whether the scheduler API accepts the credential. Nothing is registered: a master authenticates a request before
    /// it reads the call (`ProcessBase::_consume` in libprocess), and refuses an empty call with 400.
    pub async fn authenticates_framework(&self) -> Result<bool, OperatorError> {
        let request =
            |server: &Endpoint| self.http.post(&server.url(SCHEDULER_PATH), &());
        match self.ask(SCHEDULER_PATH, request).await {
            Ok(_) | Err(OperatorError::Refused { status: 400, .. }) => Ok(true),
            Err(OperatorError::Refused { status: 401, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// All agents with their resources.
    pub async fn get_agents(&self) -> Result<GetAgents, OperatorError> {
        self.get(Type::GetAgents, |it| it.get_agents).await
    }

    /// The page that shows all agents, as JSON. Masters that demand a credential for the
    /// operator API alone (`--authenticate_http_readwrite`) show it without one.
    pub async fn agents_page(&self) -> Result<Bytes, OperatorError> {
        let request = |server: &Endpoint| self.http.get(&server.url(AGENTS_PAGE));
        Ok(self.ask(AGENTS_PAGE, request).await?.1)
    }

    /// The page that shows the roles, as JSON: [`Self::agents_page`] says why a page.
    pub async fn roles_page(&self) -> Result<Bytes, OperatorError> {
        let request = |server: &Endpoint| self.http.get(&server.url(ROLES_PAGE));
        Ok(self.ask(ROLES_PAGE, request).await?.1)
    }

    /// All frameworks, completed ones included.
    pub async fn get_frameworks(&self) -> Result<GetFrameworks, OperatorError> {
        self.get(Type::GetFrameworks, |it| it.get_frameworks).await
    }

    /// All executors.
    pub async fn get_executors(&self) -> Result<GetExecutors, OperatorError> {
        self.get(Type::GetExecutors, |it| it.get_executors).await
    }

    /// All tasks, including completed ones that the master still remembers.
    pub async fn get_tasks(&self) -> Result<GetTasks, OperatorError> {
        self.get(Type::GetTasks, |it| it.get_tasks).await
    }

    /// The maintenance schedule.
    pub async fn get_maintenance_schedule(
        &self,
    ) -> Result<crate::maintenance::Schedule, OperatorError> {
        let pick = |response: master::Response| {
            Some(response.get_maintenance_schedule?.schedule)
        };
        self.get(Type::GetMaintenanceSchedule, pick).await
    }

    /// Ends a framework and all its tasks for good.
    pub async fn teardown(&self, framework_id: FrameworkId) -> Result<(), OperatorError> {
        let mut call = call_of(Type::Teardown);
        call.teardown = Some(call::Teardown { framework_id });
        self.call(&call).await.map(drop)
    }

    /// Marks an agent as gone for good. Its tasks become TASK_GONE_BY_OPERATOR, and the
    /// master refuses it if it returns. This cannot be undone.
    pub async fn mark_agent_gone(&self, agent_id: AgentId) -> Result<(), OperatorError> {
        let mut call = call_of(Type::MarkAgentGone);
        call.mark_agent_gone = Some(call::MarkAgentGone { agent_id });
        self.call(&call).await.map(drop)
    }

    /// Destroys persistent volumes and their data. Mesos refuses it while a task uses one.
    pub async fn destroy_volumes(
        &self,
        agent_id: AgentId,
        volumes: Vec<Resource>,
    ) -> Result<(), OperatorError> {
        let mut call = call_of(Type::DestroyVolumes);
        call.destroy_volumes = Some(call::DestroyVolumes { agent_id, volumes });
        self.call(&call).await.map(drop)
    }

    /// Removes the innermost reservation of resources. Mesos refuses it while a task uses them.
    pub async fn unreserve_resources(
        &self,
        agent_id: AgentId,
        resources: Vec<Resource>,
    ) -> Result<(), OperatorError> {
        let mut call = call_of(Type::UnreserveResources);
        call.unreserve_resources = Some(call::UnreserveResources {
            agent_id,
            resources,
        });
        self.call(&call).await.map(drop)
    }

    /// Reads a part of a file in a sandbox, at most [`FILE_PIECE`]. Without a part, only the size is
    /// asked for.
    ///
    /// `agent` is `host:port`. `path` begins with `/frameworks/`, as agents since Mesos 1.5 show
    /// sandboxes. The answer is JSON: `data`, and `offset`, which is the size if no part was named.
    pub async fn read_file(
        &self,
        agent: &str,
        path: &str,
        part: Option<Range<u64>>,
    ) -> Result<Vec<u8>, OperatorError> {
        let part = match part {
            Some(Range { start, end }) => {
                format!("offset={start}&length={}", end - start)
            }
            None => "offset=-1".to_owned(),
        };
        let scheme = self.masters.scheme();
        let url = format!("{scheme}://{agent}{FILES}?path={path}&{part}");
        let broken = |error: reqwest::Error| OperatorError::Unreachable {
            call: FILES,
            reasons: format!("{agent}: {}", explain(&error)),
        };
        let mut response = self.http.get(&url).send().await.map_err(broken)?;
        if !response.status().is_success() {
            return Err(OperatorError::Refused {
                server: agent.to_owned(),
                call: FILES,
                status: response.status().as_u16(),
                body: error_body(response).await,
            });
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(broken)? {
            body.extend_from_slice(&chunk);
            if body.len() > LARGEST_PIECE {
                return Err(OperatorError::BadAnswer {
                    server: agent.to_owned(),
                    call: FILES,
                    why: format!("it is longer than {LARGEST_PIECE} bytes"),
                });
            }
        }
        Ok(body)
    }

    /// Asks the masters one after the other until one of them, or the target of its redirect,
    /// answers. After a 503 (no leader yet, or still recovering) the next master is asked.
    async fn ask(
        &self,
        call: &'static str,
        request: impl Fn(&Endpoint) -> crate::http::Request,
    ) -> Result<(Endpoint, Bytes), OperatorError> {
        let mut reasons = Vec::new();
        for mut server in self.masters.get() {
            let mut redirects = 0;
            let reason = loop {
                let response = match request(&server).send().await {
                    Ok(response) => response,
                    Err(error) => break explain(&error),
                };
                match response.status().as_u16() {
                    200..=299 => match response.bytes().await {
                        Ok(body) => return Ok((server, body)),
                        Err(error) => break explain(&error),
                    },
                    307 if redirects < MAX_REDIRECTS => {
                        let location =
                            header(&response, LOCATION.as_str()).unwrap_or_default();
                        match server.redirected(&location) {
                            Ok(leader) => server = leader,
                            Err(error) => break error.to_string(),
                        }
                        redirects += 1;
                    }
                    307 => break format!("redirected more than {MAX_REDIRECTS} times"),
                    503 => break error_body(response).await,
                    status => {
                        let (server, body) =
                            (server.to_string(), error_body(response).await);
                        return Err(OperatorError::Refused {
                            server,
                            call,
                            status,
                            body,
                        });
                    }
                }
            };
            reasons.push(format!("{server}: {reason}"));
        }
        Err(OperatorError::Unreachable {
            call,
            reasons: reasons.join("; "),
        })
    }
}
