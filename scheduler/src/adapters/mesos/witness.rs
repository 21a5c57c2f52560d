//! A framework by which this scheduler sees whether the master hides something.
//!
//! A master with an authorizer leaves out what a principal may not view, and answers 200 all the same. So
//! what an answer lacks may still exist. Before anything counts as absent, the scheduler registers this
//! framework just as it would register the service, and looks for it in the master's answers.
//!
//! The framework takes no offers, and Mesos removes it as soon as its connection ends.

use std::time::Duration;

use mesos_v1::{SchedulerSession, SessionConfig, SessionEvent, SubscriptionError};
use tokio::sync::mpsc;
use tokio::time::timeout;

/// For one look. The next one waits again.
const REGISTERED_WITHIN: Duration = Duration::from_secs(1);

/// Why there is no such framework.
#[derive(Debug)]
pub(crate) enum NoWitness {
    /// No master has taken it yet.
    NotYet(String),
    /// The master refuses frameworks like this one for good.
    Refused(SubscriptionError),
}

/// The framework. It is registered from the first question on.
pub(crate) struct Witness {
    config: SessionConfig,
    session: Option<mpsc::Receiver<SessionEvent>>,
    /// Its id at the leading master, or why it has none.
    id: Result<String, String>,
}

impl Witness {
    /// One that resembles this framework. It has another name, so that nobody takes it for the service.
    pub(crate) fn of(mut config: SessionConfig) -> Self {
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

    /// The roles that it is registered with.
    pub(crate) fn roles(&self) -> &[String] {
        &self.config.framework.roles
    }

    /// The principal that the service names to the master.
    pub(crate) fn principal(&self) -> &str {
        self.config.framework.principal()
    }

    /// The id under which the leading master knows it.
    ///
    /// # Errors
    ///
    /// When the master does not know it now.
    pub(crate) async fn id(&mut self) -> Result<String, NoWitness> {
        let session = match &mut self.session {
            Some(session) => session,
            none => {
                let started = SchedulerSession::start(self.config.clone());
                let (_, session) =
                    started.map_err(|why| NoWitness::NotYet(why.to_string()))?;
                none.insert(session)
            }
        };
        loop {
            let patience = match self.id {
                // Only what has come already.
                Ok(_) => Duration::ZERO,
                Err(_) => REGISTERED_WITHIN,
            };
            let Ok(event) = timeout(patience, session.recv()).await else {
                return self.id.clone().map_err(NoWitness::NotYet);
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
                    // Its connection had ended for a moment.
                    self.session = None;
                    let why = "Mesos has removed the temporary discovery framework";
                    self.id = Err(why.to_owned());
                    return Err(NoWitness::NotYet(why.to_owned()));
                }
                Some(SessionEvent::Failed { error }) => {
                    return Err(NoWitness::Refused(error));
                }
            }
        }
    }
}
