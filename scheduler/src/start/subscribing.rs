//! Authenticates to the Mesos masters, and subscribes as a framework.

use std::sync::Arc;

use etcd_config::Signer;
use etcd_planner::{Model, PersistedState};
use mesos_v1::{
    Access, Credential, Masters, OperatorClient, SchedulerSession, SessionConfig,
    SessionEvent, v1,
};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::credentials::service_account;
use super::supervisor::Supervisor;
use super::{StartError, masters};
use crate::adapters::mesos::adoption::{ServiceFinder, StartupAborted, StateRecovery};
use crate::adapters::mesos::fetch_errors::FetchErrors;
use crate::adapters::mesos::witness::Witness;
use crate::adapters::mesos::{agents, fetch_errors, framework, role, task_list};
use crate::adapters::service_account::Login;
use crate::cycle::effects::{self, MesosJob};
use crate::http::ApiState;
use crate::state::facts::{Fact, FactSender};

/// The inputs of the Mesos subscription, other than the options.
pub(super) struct Subscriber {
    pub(super) masters: Masters,
    pub(super) credential: Option<Credential>,
    /// The URL of the web UI, to which Mesos links.
    pub(super) web_url: String,
    pub(super) lost_state: watch::Receiver<StateRecovery>,
    pub(super) fetch_errors: watch::Sender<FetchErrors>,
    /// Cancelling this token ends the Mesos session.
    pub(super) unsubscribe: CancellationToken,
}

impl Subscriber {
    /// Spawns the tasks that talk to the Mesos master. If the scheduler has no persisted state, it
    /// asks the master whether the service is already running before it subscribes.
    pub(super) async fn subscribe(
        self,
        api: &ApiState,
        model: &Model,
        jobs: mpsc::Receiver<MesosJob>,
        supervisor: &Supervisor,
    ) -> Result<(), StartError> {
        let access = self.mesos_access(api, supervisor).await?;
        let operator_client = || OperatorClient::new(self.masters.clone(), &access);
        // This cannot fail, because `api.master` is set only here.
        let _ = api.master.set(operator_client()?);
        supervisor.spawn(
            "agent-list",
            &(operator_client()?, api.clone(), self.fetch_errors.clone()),
            watch_agents_and_tasks,
        );
        supervisor.spawn("mesos-role", &(operator_client()?, api.clone()), watch_role);

        let framework = framework::framework_info(&api.options, &model.state);
        let finder = ServiceFinder {
            witness: Witness::for_service(self.session_config(framework, access.clone())),
            master: operator_client()?,
            published: api.published.clone(),
            facts: api.fact_sender.clone(),
            had_cas: api.options.signer() != Signer::Dcos,
        };
        let (api, state) = (api.clone(), model.state.clone());
        supervisor.spawn_essential("mesos-session", async move {
            let state = if state.has_begun() {
                Ok(state)
            } else {
                finder
                    .find_initial_state(self.lost_state.clone(), &api.etcd_client)
                    .await
            };
            match state {
                Ok(state) => self.run_session(&api, &state, access, jobs).await,
                Err(StartupAborted::Refused(error)) => {
                    let _ = api
                        .fact_sender
                        .send(Fact::Session(SessionEvent::Failed { error }))
                        .await;
                    Ok(())
                }
                Err(StartupAborted::EventLoopEnded) => Ok(()),
            }
        });
        Ok(())
    }

    /// Returns the credential with which the scheduler authenticates to the masters, and the CAs
    /// with which it verifies them.
    async fn mesos_access(
        &self,
        api: &ApiState,
        supervisor: &Supervisor,
    ) -> Result<Access, StartError> {
        let account = service_account(&api.options, &api.start_options.marathon)?;
        let credential = match (&self.credential, account) {
            (Some(credential), _) => Some(credential.clone()),
            (None, Some(account)) => {
                let login = account.first_login().await?;
                supervisor.spawn("dcos-login", &login, Login::keep_renewed);
                Some(login.credential)
            }
            (None, None) => None,
        };
        Ok(Access {
            credential,
            certificate_authorities: masters::authorities(&api.options)?,
        })
    }

    fn session_config(
        &self,
        framework: v1::FrameworkInfo,
        access: Access,
    ) -> SessionConfig {
        SessionConfig {
            access,
            ..SessionConfig::new(self.masters.clone(), framework)
        }
    }

    /// Subscribes, and forwards calls and events between the master and the event loop until the
    /// event loop ends.
    async fn run_session(
        &self,
        api: &ApiState,
        state: &PersistedState,
        access: Access,
        jobs: mpsc::Receiver<MesosJob>,
    ) -> Result<(), StartError> {
        let framework = v1::FrameworkInfo {
            webui_url: Some(self.web_url.clone()),
            ..framework::framework_info(&api.options, state)
        };
        let config = self.session_config(framework, access);
        let (handle, session) =
            SchedulerSession::start_elected(config, api.store.fence().0)?;
        tokio::join!(
            effects::send_to_master(
                handle,
                jobs,
                api.fact_sender.clone(),
                Arc::clone(&api.metrics)
            ),
            forward_events(session, &api.fact_sender, &self.unsubscribe),
        );
        Ok(())
    }
}

/// Forwards the events of the Mesos session to the event loop, which decides how to handle a failed
/// subscription. Panics if the session ends without a `Failed` event, because the event loop would
/// not notice that.
async fn forward_events(
    mut session: mpsc::Receiver<SessionEvent>,
    facts: &FactSender,
    unsubscribe: &CancellationToken,
) {
    loop {
        let event = tokio::select! {
            biased;
            () = facts.closed() => return,
            () = unsubscribe.cancelled() => return,
            event = session.recv() => event,
        };
        let Some(event) = event else {
            panic!("the Mesos session has ended unexpectedly");
        };
        let is_last = matches!(event, SessionEvent::Failed { .. });
        if facts.send(Fact::Session(event)).await.is_err() || is_last {
            return;
        }
    }
}

async fn watch_agents_and_tasks(
    (master, api, errors): (OperatorClient, ApiState, watch::Sender<FetchErrors>),
) {
    let tasks = task_list::watch_tasks(
        &master,
        api.published.clone(),
        &api.fact_sender,
        &api.etcd_client,
    );
    let fetches = fetch_errors::watch_fetches(&master, api.published.clone(), &errors);
    let agents = agents::watch_agents(
        master.clone(),
        api.options.service.name.as_str().to_owned(),
        api.agent_list,
        api.published,
        api.fact_sender.clone(),
    );
    // None of these futures completes before the event loop has ended.
    tokio::select! {
        () = agents => {}
        () = tasks => {}
        () = fetches => {}
    }
}

async fn watch_role((master, api): (OperatorClient, ApiState)) {
    let name = framework::role_of_new_places(&api.options.service);
    let findings = &api.findings;
    let publish = |facts| findings.send_modify(|findings| findings.role = facts);
    role::watch(master, name, api.published.clone(), publish).await;
}
