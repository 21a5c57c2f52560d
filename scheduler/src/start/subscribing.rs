//! How the scheduler finds the masters, proves who it is, and subscribes.

use std::sync::Arc;

use etcd_config::{Options, Signer};
use etcd_planner::{Event, Model, Record};
use mesos_v1::{
    Access, ClientSetupError, Credential, OperatorClient, SchedulerSession,
    SessionConfig, SessionEvent, v1,
};
use tokio::sync::{mpsc, watch};

use crate::adapters::mesos::adoption::{self, Looker};
use crate::adapters::mesos::agents;
use crate::adapters::mesos::framework;
use crate::adapters::mesos::witness::Witness;
use crate::controllers::options::marathon::Marathon;
use crate::cycle::effects::{self, MesosJob};
use crate::cycle::event_loop::is_removed;
use crate::http::ApiState;
use crate::start::credentials::service_account;
use crate::start::{StartError, masters};

/// Subscribes, and sends the jobs to the master. Without a record, the master is asked first
/// whether the service runs already.
pub(super) async fn subscribe(
    api: &ApiState,
    lost_state: watch::Receiver<adoption::LostState>,
    credential: Option<Credential>,
    web_url: String,
    model: &Model,
    results: &mpsc::Sender<Event>,
    jobs: mpsc::Receiver<MesosJob>,
) -> Result<mpsc::Receiver<SessionEvent>, StartError> {
    let options = &*api.options;
    if is_removed(model) {
        // A framework that subscribes would exist again.
        return Ok(mpsc::channel(1).1);
    }
    let access = masters_access(options, credential, &api.started.marathon).await?;
    let masters = masters::of_options(options)?;
    // It is set only here.
    let _ = api
        .master
        .set(OperatorClient::new(masters.clone(), &access)?);
    tokio::spawn(agents::watch_agents(
        OperatorClient::new(masters.clone(), &access)?,
        options.service.name.as_str().to_owned(),
        api.agent_list.clone(),
        api.published.clone(),
        results.clone(),
        api.readers.client.observer(results),
    ));
    let findings = api.backups.context.findings.clone();
    tokio::spawn(crate::adapters::mesos::role::watch(
        OperatorClient::new(masters.clone(), &access)?,
        framework::role_of_new_places(&options.service),
        api.published.clone(),
        move |role| findings.send_modify(|findings| findings.role = role),
    ));
    let framework = framework::framework_info(options, &model.record);
    let as_service = SessionConfig {
        access: access.clone(),
        ..SessionConfig::new(masters.clone(), framework)
    };
    let looker = Looker {
        witness: Witness::of(as_service),
        master: OperatorClient::new(masters.clone(), &access)?,
        published: api.published.clone(),
        results: results.clone(),
        had_authorities: options.signer() != Signer::Dcos,
    };
    let (options, results) = (options.clone(), results.clone());
    let metrics = Arc::clone(&api.metrics);
    let election = api.store.fence().0;
    let subscribe = move |record: &Record| {
        let framework = v1::FrameworkInfo {
            webui_url: Some(web_url),
            ..framework::framework_info(&options, record)
        };
        let config = SessionConfig {
            access,
            ..SessionConfig::new(masters, framework)
        };
        let (handle, session) = SchedulerSession::start_elected(config, election)?;
        tokio::spawn(effects::send_to_master(handle, jobs, results, metrics));
        Ok::<_, ClientSetupError>(session)
    };
    Ok(if model.record.has_begun() {
        subscribe(&model.record)?
    } else {
        adoption::look_and_subscribe_after(
            lost_state,
            api.readers.client.clone(),
            looker,
            subscribe,
        )
    })
}

/// How the scheduler proves to the masters who it is, and how they prove it.
async fn masters_access(
    options: &Options,
    credential: Option<Credential>,
    marathon: &Marathon,
) -> Result<Access, StartError> {
    let account = service_account(options, marathon)?;
    let credential = match (credential, account) {
        (Some(credential), _) => Some(credential),
        (None, Some(account)) => Some(account.log_in().await?),
        (None, None) => None,
    };
    Ok(Access {
        credential,
        certificate_authorities: masters::authorities(options)?,
    })
}
