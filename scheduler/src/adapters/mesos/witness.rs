//! A temporary framework with which the scheduler detects whether the Mesos master hides objects
//! from it.
//!
//! A master with an authorizer omits whatever a principal may not view, and still answers 200. So
//! an object that is missing from a response may exist nevertheless. Before the scheduler concludes
//! that no earlier service exists, it registers this framework just as it would register the
//! service, and checks that the master's responses list it.
//!
//! The framework takes no offers, and Mesos removes it as soon as its connection closes.

use std::time::Duration;

use mesos_v1::{SchedulerSession, SessionConfig, SessionEvent, SubscriptionError};
use tokio::sync::mpsc;
use tokio::time::timeout;

/// How long one call of [`Witness::id`] waits for the registration. The next call waits again.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the temporary framework is not registered.
#[derive(Debug)]
pub(crate) enum WitnessError {
    /// No master has accepted the registration yet. The string is the reason.
    NotRegistered(String),
    /// The master has refused the registration permanently.
    Refused(SubscriptionError),
}

/// The temporary framework that tests what the master shows. It registers at the first call of
/// [`Witness::id`].
pub(crate) struct Witness {
    config: SessionConfig,
    session: Option<mpsc::Receiver<SessionEvent>>,
    /// The framework ID at the leading master, or the reason why the framework is not registered.
    id: Result<String, String>,
}

impl Witness {
    /// Creates a temporary framework with the settings of the service's framework in `config`. It
    /// gets another name, so that it is not mistaken for the service.
    pub(crate) fn for_service(mut config: SessionConfig) -> Self {
        let framework = &mut config.framework;
        framework.id = None;
        framework.name.push_str(".starting");
        framework.failover_timeout = None;
        config.gets_offers = false;
        Witness {
            config,
            session: None,
            id: Err("not registered at a Mesos master yet".to_owned()),
        }
    }

    pub(crate) fn roles(&self) -> &[String] {
        &self.config.framework.roles
    }

    pub(crate) fn principal(&self) -> &str {
        self.config.framework.principal()
    }

    /// Returns the framework ID at the leading master, and registers the framework first if
    /// necessary.
    ///
    /// # Errors
    ///
    /// Fails if the framework is not registered at present.
    pub(crate) async fn id(&mut self) -> Result<String, WitnessError> {
        let session = match &mut self.session {
            Some(session) => session,
            none => {
                let started = SchedulerSession::start(self.config.clone());
                let (_, session) = started
                    .map_err(|why| WitnessError::NotRegistered(why.to_string()))?;
                none.insert(session)
            }
        };
        loop {
            let max_wait = match self.id {
                // Once registered, only process the events that have already arrived.
                Ok(_) => Duration::ZERO,
                Err(_) => REGISTRATION_TIMEOUT,
            };
            let Ok(event) = timeout(max_wait, session.recv()).await else {
                return self.id.clone().map_err(WitnessError::NotRegistered);
            };
            match event {
                Some(SessionEvent::Connected { framework_id, .. }) => {
                    self.id = Ok(framework_id);
                }
                Some(
                    SessionEvent::Disconnected { why, .. }
                    | SessionEvent::Waiting { why },
                ) => self.id = Err(why),
                Some(SessionEvent::Event { .. }) => {}
                Some(SessionEvent::Failed {
                    error: SubscriptionError::FrameworkRemoved,
                })
                | None => {
                    // The connection was interrupted, so Mesos has removed the framework. The next
                    // call registers a new one.
                    self.session = None;
                    let why = "Mesos has removed the temporary discovery framework";
                    self.id = Err(why.to_owned());
                    return Err(WitnessError::NotRegistered(why.to_owned()));
                }
                Some(SessionEvent::Failed { error }) => {
                    return Err(WitnessError::Refused(error));
                }
            }
        }
    }
}
