//! Asks the Mesos master for its agents.
//!
//! Offers show only agents with free resources. The planner needs all agents to tell
//! whether a pod can be placed at all.

use std::sync::Arc;
use std::time::Duration;

use etcd_planner::changes::rollout::AgentTotals;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::observed::MesosLink;
use etcd_planner::model::offer::AgentFacts;
use etcd_planner::{Event, WaitingReason};
use mesos_v1::master::response::GetAgents;
use mesos_v1::{OperatorClient, OperatorError};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::adapters::mesos::translate::{agents, agents_page, found};
use crate::state::clock;
use crate::state::facts::FactSender;
use crate::state::published::{Published, PublishedReceiver};

/// Pause between two questions, for each agent: the answer of a large cluster has
/// megabytes.
const FOR_EACH_AGENT: Duration = Duration::from_millis(30);

/// The shortest pause.
const AT_LEAST: Duration = Duration::from_secs(1);

/// The longest pause while all members have their places.
const AT_MOST: Duration = Duration::from_secs(30);

/// The same while a member waits for a place: what an operator reads about the
/// agents should be of now.
const WHILE_WAITING: Duration = Duration::from_secs(10);

/// The same while the master does not answer, as between two leaders.
const WHILE_SILENT: Duration = Duration::from_secs(2);

/// The shortest pause while the service waits for nothing and no command comes.
const AT_REST: Duration = Duration::from_secs(10);

/// A command waits no longer for a new list.
const RENEWED_WITHIN: Duration = Duration::from_secs(2);

/// How old the event loop's list of agents is. An operator may add or deactivate an agent, and at
/// once type a command that must know of it.
///
/// It also has the list itself, which is too long to be copied into the published state at every turn.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListAge(watch::Sender<Age>, watch::Sender<Option<Arc<AgentList>>>);

/// All agents in an answer of the master.
#[derive(Debug)]
pub(crate) struct AgentList {
    pub(crate) agents: Vec<AgentFacts>,
    pub(crate) totals: AgentTotals,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Age {
    /// As young as a cluster of this size allows, or the master does not answer.
    #[default]
    Young,
    /// The service rests, and the next question is put off.
    Old,
    /// A command waits for the next answer.
    Awaited,
}

impl ListAge {
    /// The last list. `None` until the master has answered.
    pub(crate) fn latest(&self) -> Option<Arc<AgentList>> {
        self.1.borrow().clone()
    }

    pub(crate) fn set_latest(&self, list: AgentList) {
        self.1.send_replace(Some(Arc::new(list)));
    }

    /// Has the master asked if the list is old, and waits until the event loop has the answer.
    pub(crate) async fn renew(&self) {
        let mut age = self.0.subscribe();
        self.0.send_modify(|age| {
            if *age == Age::Old {
                *age = Age::Awaited;
            }
        });
        let renewed = age.wait_for(|age| *age == Age::Young);
        if timeout(RENEWED_WITHIN, renewed).await.is_err() {
            // No other command waits for a master that hangs.
            self.0.send_replace(Age::Young);
        }
    }

    /// Lets the list grow old, for so long at most, while the service rests.
    pub(crate) async fn rest(
        &self,
        published: &mut PublishedReceiver,
        at_most: Duration,
    ) {
        if at_most.is_zero() || published.borrow().is_waiting() {
            return;
        }
        self.0.send_replace(Age::Old);
        let mut age = self.0.subscribe();
        tokio::select! {
            () = sleep(at_most) => {}
            _ = published.wait_for(|published| published.is_waiting()) => {}
            _ = age.wait_for(|age| *age == Age::Awaited) => {}
        }
    }
}

/// Asks until the event loop ends. After an adoption, it also gets the service's reservations, since those on
/// absent agents were not found.
pub(crate) async fn watch_agents(
    master: OperatorClient,
    service: String,
    age: ListAge,
    mut published: PublishedReceiver,
    facts: FactSender,
) {
    let mut silent = false;
    let mut schedule = mesos_v1::maintenance::Schedule::default();
    loop {
        let asked = clock::monotonic_time();
        let due = match list(&master).await {
            Ok(answer) => {
                let mut agents = agents::agents(&answer, &service);
                // A master may demand a credential for it. A lost answer ends no window.
                schedule = master.get_maintenance_schedule().await.unwrap_or(schedule);
                agents::note_maintenance(&mut agents, &schedule, clock::now());
                if std::mem::take(&mut silent) {
                    info!("the Mesos master lists its agents again");
                }
                age.set_latest(AgentList {
                    agents: agents.clone(),
                    totals: agents::totals(&answer),
                });
                let recovered =
                    agents.iter().filter(|agent| !agents::is_registered(agent));
                let recovered = recovered.map(|agent| agent.id.clone()).collect();
                facts
                    .observe(asked, Observation::RecoveredAgents(recovered))
                    .await;
                let due = Due::after(agents.len());
                let sent = clock::now();
                if facts.send_event(Event::Agents(agents)).await.is_err() {
                    return;
                }
                let now = Arc::clone(&published.borrow());
                let places =
                    found::own_reservations(&answer.agents, &now.state, &now.target);
                facts
                    .observe(asked, Observation::Reservations(places))
                    .await;
                if *age.0.borrow() != Age::Young {
                    // Changes of options are judged by the picture.
                    let shown = published.wait_for(|published| published.at >= sent);
                    let _ = timeout(RENEWED_WITHIN, shown).await;
                }
                due
            }
            Err(error) => {
                let is_connected = is_connected(&published);
                // Before the first subscription that is no news.
                if !std::mem::replace(&mut silent, true) && is_connected {
                    warn!(%error, "the Mesos master does not list its agents");
                }
                let latest = is_connected.then_some(WHILE_WAITING);
                Due {
                    earliest: WHILE_SILENT,
                    latest: latest.unwrap_or(WHILE_SILENT),
                }
            }
        };
        age.0.send_replace(Age::Young);
        if due.pass(&mut published).await.is_err() {
            return;
        }
        if !silent {
            let longer = AT_REST.saturating_sub(due.latest);
            age.rest(&mut published, longer).await;
        }
    }
}

/// All agents. If only the operator API demands a credential, the master's page has them,
/// too.
pub(super) async fn list(master: &OperatorClient) -> Result<GetAgents, OperatorError> {
    let refusal = match master.get_agents().await {
        Ok(answer) => return Ok(answer),
        Err(refusal) if refusal.is_forbidden() => refusal,
        Err(error) => return Err(error),
    };
    let page = master.agents_page().await.ok();
    page.and_then(|page| agents_page::read(&page).ok())
        .ok_or(refusal)
}

/// When the next question is due: at the latest moment, or from the earliest on
/// as soon as a member waits for a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Due {
    earliest: Duration,
    latest: Duration,
}

impl Due {
    /// After an answer with so many agents.
    fn after(agents: usize) -> Self {
        let agents = u32::try_from(agents).unwrap_or(u32::MAX);
        let pause = FOR_EACH_AGENT.saturating_mul(agents);
        Due {
            earliest: pause.clamp(AT_LEAST, WHILE_WAITING),
            latest: pause.clamp(AT_LEAST, AT_MOST),
        }
    }

    async fn pass(
        self,
        published: &mut PublishedReceiver,
    ) -> Result<(), watch::error::RecvError> {
        sleep(self.earliest).await;
        let waits = published.wait_for(|published| waits_for_place(published));
        match timeout(self.latest - self.earliest, waits).await {
            Ok(Err(gone)) => Err(gone),
            Ok(Ok(_)) | Err(_) => Ok(()),
        }
    }
}

fn is_connected(published: &PublishedReceiver) -> bool {
    matches!(published.borrow().mesos, MesosLink::Connected(_))
}

fn waits_for_place(published: &Published) -> bool {
    published.facts.waiting.values().any(|reason| {
        matches!(
            reason,
            WaitingReason::NoOffer { .. }
                | WaitingReason::CollectingOffers { .. }
                | WaitingReason::OffersRefused(_)
                | WaitingReason::CannotBePlaced { .. }
                | WaitingReason::LookingElsewhere { .. }
                | WaitingReason::NoAgentLeft { .. }
        )
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;

    use futures_util::FutureExt;

    use super::*;
    use crate::samples;

    #[test]
    fn small_clusters_are_asked_often() {
        let seconds = |agents: usize| {
            let due = Due::after(agents);
            (due.earliest.as_secs(), due.latest.as_secs())
        };
        assert_eq!(seconds(0), (1, 1));
        assert_eq!(seconds(33), (1, 1));
        assert_eq!(seconds(200), (6, 6));
        assert_eq!(seconds(5_000), (10, 30));
    }

    const LONG: Duration = Duration::from_secs(300);

    fn at_rest() -> watch::Sender<Arc<Published>> {
        watch::Sender::new(Arc::new(samples::published(&samples::healthy_model())))
    }

    #[tokio::test]
    async fn a_command_ends_the_rest_and_waits_for_the_answer() {
        let (age, pictures) = (ListAge::default(), at_rest());
        let mut published = pictures.subscribe();
        let mut rest = pin!(age.rest(&mut published, LONG));
        assert_eq!(
            rest.as_mut().now_or_never(),
            None,
            "the master is asked at rest"
        );
        let mut command = pin!(age.renew());
        assert_eq!(
            command.as_mut().now_or_never(),
            None,
            "it takes the old list"
        );
        assert_eq!(rest.now_or_never(), Some(()), "the master is not asked");
        age.0.send_replace(Age::Young);
        assert_eq!(command.now_or_never(), Some(()));
    }

    #[tokio::test]
    async fn a_service_that_waits_does_not_rest() {
        let (age, pictures) = (ListAge::default(), at_rest());
        let mut published = pictures.subscribe();
        let mut rest = pin!(age.rest(&mut published, LONG));
        assert_eq!(rest.as_mut().now_or_never(), None);
        pictures.send_modify(|it| {
            Arc::make_mut(it).facts.service_waiting =
                Some(WaitingReason::AgentsNotListed);
        });
        assert_eq!(rest.now_or_never(), Some(()));
    }

    #[tokio::test]
    async fn only_one_command_waits_for_a_master_that_hangs() {
        let age = ListAge(watch::Sender::new(Age::Old), watch::Sender::default());
        timeout(LONG, age.renew())
            .await
            .expect("it waits without end");
        assert_eq!(age.renew().now_or_never(), Some(()));
    }
}
