//! Searches Mesos for a running service whose scheduler state is lost, before the scheduler
//! subscribes as a new framework.
//!
//! The state store may have been deleted, or lost with its host. Mesos keeps the members running
//! for `scheduler.framework_failover_timeout`. If they are found, the scheduler adopts them: it
//! rebuilds its state from them ([`etcd_planner::adopt`]), the event loop stores that state, and
//! the scheduler subscribes with the existing framework's ID.
//!
//! A master can hide objects from a principal. A service therefore counts as absent only after the
//! master has shown a framework that is known to exist: see [`Witness`].

use std::sync::Arc;
use std::time::Duration;

use etcd_planner::health::quorum;
use etcd_planner::model::adoption::{AdoptionRefusal, FoundService, FoundTask};
use etcd_planner::model::offer::FrameworkId;
use etcd_planner::{Event, PersistedState, Target, adopt, adopt_allowing_minority};
use futures_util::future::join_all;
use mesos_v1::master::response::get_frameworks::Framework;
use mesos_v1::{OperatorClient, OperatorError, SubscriptionError, v1};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::adapters::members::client::Client;
use crate::adapters::members::probing;
use crate::adapters::mesos::translate::found::{self, FrameworkView};
use crate::adapters::mesos::translate::hidden;
use crate::adapters::mesos::translate::unused::IdleReservation;
use crate::adapters::mesos::unused;
use crate::adapters::mesos::witness::{Witness, WitnessError};
use crate::state::clock;
use crate::state::facts::FactSender;
use crate::state::published::{Published, PublishedReceiver};

/// How soon the search is repeated, since members and masters may come back at any time.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Searches Mesos for an earlier service of the same name, in order to adopt it.
pub(crate) struct ServiceFinder {
    pub(crate) master: OperatorClient,
    /// A temporary framework that must appear in the master's answers. It reveals whether the
    /// master hides frameworks.
    pub(crate) witness: Witness,
    /// The scheduler's current state, as the event loop publishes it.
    pub(crate) published: PublishedReceiver,
    /// The channel to the event loop.
    pub(crate) facts: FactSender,
    /// Whether the lost state store held the CAs that members with TLS use.
    pub(crate) had_cas: bool,
}

/// Whether the lost scheduler state was restored from its copy in the backup store. Nothing is
/// adopted or bootstrapped until that is decided, because the members would otherwise get different
/// CAs and options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StateRecovery {
    /// Not decided yet. Holds the reason to show to the operator, or `None` while the scheduler
    /// itself is still working on it.
    Undecided(Option<AdoptionRefusal>),
    NotRestored,
    /// The copy was restored, including its CAs.
    Restored,
}

/// The result of one search for an earlier service.
enum SearchResult {
    NoService,
    Service(Box<PersistedState>),
    Inconclusive(AdoptionRefusal),
}

/// Why the search for an earlier service could not be carried out.
enum SearchError {
    NoAnswer(OperatorError),
    NoWitness(WitnessError),
    /// The master hides this kind of object, such as "tasks" or "roles", from the scheduler's
    /// principal.
    Hidden(&'static str),
}

impl From<OperatorError> for SearchError {
    fn from(error: OperatorError) -> Self {
        SearchError::NoAnswer(error)
    }
}

/// Why the scheduler cannot go on to subscribe.
pub(crate) enum StartupAborted {
    EventLoopEnded,
    /// The master permanently refuses to register the service's framework.
    Refused(SubscriptionError),
}

impl ServiceFinder {
    /// Searches until an earlier service is adopted or none is found, and returns the persisted
    /// state with which the scheduler subscribes.
    pub(crate) async fn find_initial_state(
        mut self,
        mut recovery: watch::Receiver<StateRecovery>,
        members: &Client,
    ) -> Result<PersistedState, StartupAborted> {
        loop {
            let state = recovery.borrow_and_update().clone();
            let published = Arc::clone(&self.published.borrow());
            if published.state.has_begun() {
                return Ok(published.state.clone());
            }
            if let StateRecovery::Undecided(why) = state {
                if let Some(why) = why {
                    self.facts
                        .send_event(Event::NotAdopted(why))
                        .await
                        .map_err(|_| StartupAborted::EventLoopEnded)?;
                }
                if let Ok(Err(_)) =
                    tokio::time::timeout(RETRY_INTERVAL, recovery.changed()).await
                {
                    return Err(StartupAborted::EventLoopEnded);
                }
                continue;
            }
            if published.waits_for_state_copy() {
                let why = "looking for the members of an earlier service".to_owned();
                self.facts
                    .send_event(Event::Disconnected { why })
                    .await
                    .map_err(|_| StartupAborted::EventLoopEnded)?;
            }
            let event = match self.search(&published, &state, members).await {
                _ if recovery.has_changed().is_ok_and(|has_changed| has_changed) => {
                    continue;
                }
                Ok(SearchResult::NoService) => return Ok(published.state.clone()),
                Ok(SearchResult::Service(persisted)) => {
                    info!("found a running service without its persisted state");
                    Event::Adopted(persisted)
                }
                // The operator has asked for a new cluster with `service.new_cluster`, so the
                // search need not be conclusive.
                Ok(SearchResult::Inconclusive(_)) | Err(SearchError::Hidden(_))
                    if published.target.new_cluster =>
                {
                    return Ok(published.state.clone());
                }
                Ok(SearchResult::Inconclusive(why)) => Event::NotAdopted(why),
                Err(SearchError::Hidden(what)) => {
                    let principal = self.witness.principal().to_owned();
                    Event::NotAdopted(AdoptionRefusal::Hidden { what, principal })
                }
                // If the master denies the query, start anyway. Only offers can then reveal what an
                // earlier service has left behind.
                Err(SearchError::NoAnswer(error)) if error.is_forbidden() => {
                    warn!(
                        %error,
                        "the master does not say whether the service runs already"
                    );
                    return Ok(published.state.clone());
                }
                Err(SearchError::NoWitness(WitnessError::Refused(error))) => {
                    return Err(StartupAborted::Refused(error));
                }
                Err(SearchError::NoWitness(WitnessError::NotRegistered(why))) => {
                    Event::Disconnected { why }
                }
                Err(SearchError::NoAnswer(error)) => {
                    let why = error.to_string();
                    Event::Disconnected { why }
                }
            };
            let sent = self.facts.send_event(event).await;
            sent.map_err(|_| StartupAborted::EventLoopEnded)?;
            let is_stored = self.published.wait_for(|it| it.state.has_begun());
            if let Ok(Err(_)) = tokio::time::timeout(RETRY_INTERVAL, is_stored).await {
                return Err(StartupAborted::EventLoopEnded);
            }
        }
    }

    /// Returns all frameworks, after verifying that the master hides neither the service's roles
    /// nor the witness framework.
    async fn frameworks(&mut self) -> Result<Vec<Framework>, SearchError> {
        let witness = self.witness.id().await.map_err(SearchError::NoWitness)?;
        let witness = Some(v1::FrameworkId { value: witness });
        let roles = self.master.roles_page().await;
        if let Ok(response) = &roles
            && hidden::are_roles_hidden(response, self.witness.roles())
        {
            return Err(SearchError::Hidden("roles"));
        }
        let frameworks = self.master.get_frameworks().await?.frameworks;
        if !frameworks.iter().any(|it| it.framework_info.id == witness) {
            return Err(SearchError::Hidden("frameworks"));
        }
        match roles {
            Err(refusal) if refusal.is_forbidden() => Err(SearchError::Hidden("roles")),
            Err(error) => Err(error.into()),
            Ok(_) => Ok(frameworks),
        }
    }

    async fn search(
        &mut self,
        published: &Published,
        recovery: &StateRecovery,
        members: &Client,
    ) -> Result<SearchResult, SearchError> {
        let own_framework_id = published.state.framework_id();
        let own_framework_id = own_framework_id.map(|id| v1::FrameworkId {
            value: id.0.clone(),
        });
        let mut frameworks = self.frameworks().await?;
        frameworks.retain(|it| {
            let info = &it.framework_info;
            info.name == published.target.service && info.id != own_framework_id
        });
        let id = |info: &v1::FrameworkInfo| {
            info.id
                .as_ref()
                .map_or(String::new(), |id| id.value.clone())
        };
        if let Some(connected) = frameworks.iter().find(|it| it.connected) {
            let id = FrameworkId(id(&connected.framework_info));
            let why = format!(
                "its scheduler is connected from host {}",
                connected.framework_info.hostname()
            );
            // This fails only if the event loop has ended.
            let _ = self.facts.send_event(Event::Disconnected { why }).await;
            return Ok(SearchResult::Inconclusive(AdoptionRefusal::HasScheduler(
                id,
            )));
        }
        let task_list = self.master.get_tasks().await?;
        if hidden::are_tasks_hidden(&frameworks, &task_list) {
            return Err(SearchError::Hidden("tasks"));
        }
        let mut tasks = task_list.tasks;
        tasks.extend(task_list.unreachable_tasks);
        tasks.retain(found::is_live_member_task);
        let belongs_to = |task: &v1::Task, info: &v1::FrameworkInfo| {
            Some(&task.framework_id) == info.id.as_ref()
        };
        let agents = self.master.get_agents().await?;
        let unregistered_hosts = agents.recovered_agents.iter();
        let unregistered_hosts: Vec<&str> =
            unregistered_hosts.map(|it| it.hostname.as_str()).collect();
        // If no framework has member tasks, search with a placeholder, since the framework may be
        // gone while its volumes still exist.
        let placeholder = v1::FrameworkInfo {
            id: own_framework_id.clone(),
            user: published.target.user.clone(),
            ..Default::default()
        };
        let infos = frameworks.iter().map(|it| &it.framework_info);
        let mut running =
            infos.filter(|info| tasks.iter().any(|task| belongs_to(task, info)));
        let framework = match (running.next(), running.next()) {
            (None, _) if !unregistered_hosts.is_empty() => {
                return Ok(SearchResult::Inconclusive(
                    AdoptionRefusal::AgentsNotRegistered(unregistered_hosts.join(", ")),
                ));
            }
            (None, _) if published.target.new_cluster => {
                self.release_reported_leftovers(&published.state).await?;
                return Ok(SearchResult::NoService);
            }
            (None, _) => &placeholder,
            (Some(one), None) => one,
            (Some(one), Some(other)) => {
                let ids = format!("{}, {}", id(one), id(other));
                return Ok(SearchResult::Inconclusive(
                    AdoptionRefusal::SeveralFrameworks(ids),
                ));
            }
        };
        let tasks: Vec<v1::Task> = tasks
            .iter()
            .filter(|it| belongs_to(it, framework))
            .cloned()
            .collect();
        let executors = self.master.get_executors().await?;
        if hidden::are_executors_hidden(&tasks, &executors) {
            return Err(SearchError::Hidden("executors"));
        }
        let executors = executors.executors.into_iter();
        let executors: Vec<v1::ExecutorInfo> = executors
            .map(|it| it.executor_info)
            .filter(|it| it.framework_id == framework.id)
            .collect();
        let view = FrameworkView {
            framework,
            agents: &agents.agents,
            tasks: &tasks,
            executors: &executors,
        };
        Ok(
            match self
                .build_adopted_state(&view, published, recovery, members)
                .await
            {
                Ok(None) => SearchResult::NoService,
                // A member whose reservation was not found may still be running on an agent that has
                // not re-registered.
                Ok(Some(state))
                    if !unregistered_hosts.is_empty()
                        && state.slots().values().any(|it| it.placement().is_none()) =>
                {
                    SearchResult::Inconclusive(AdoptionRefusal::AgentsNotRegistered(
                        unregistered_hosts.join(", "),
                    ))
                }
                Ok(Some(state)) => SearchResult::Service(Box::new(state)),
                Err(why) => SearchResult::Inconclusive(why),
            },
        )
    }

    /// Releases the reservations that an earlier service has left behind, but only those that had
    /// been shown to the operator when a new cluster was requested.
    async fn release_reported_leftovers(
        &self,
        state: &PersistedState,
    ) -> Result<(), OperatorError> {
        if state.reported_leftover_reservations().is_empty() {
            return Ok(());
        }
        let leftovers = unused::find(&self.master, &self.published).await?;
        let reported = leftovers
            .into_iter()
            .filter(|it| state.reported_leftover_reservations().contains(&it.id));
        for leftover in reported.filter_map(IdleReservation::into_freeable_if_removed) {
            unused::free(&self.master, &leftover).await?;
        }
        Ok(())
    }

    /// Builds the persisted state of the adopted service from the master's data and the members'
    /// answers. Returns `None` if the service has no reservations.
    async fn build_adopted_state(
        &self,
        view: &FrameworkView<'_>,
        published: &Published,
        recovery: &StateRecovery,
        members: &Client,
    ) -> Result<Option<PersistedState>, AdoptionRefusal> {
        let mut found = view.found_service(&published.target);
        if found.tasks.len() < view.tasks.len() {
            return Err(AdoptionRefusal::MemberVolumesUnknown);
        }
        if found.reservations.is_empty() {
            return Ok(None);
        }
        let urls = view.client_urls();
        let needs_cas =
            self.had_cas && urls.iter().any(|url| url.starts_with("https://"));
        if needs_cas && *recovery != StateRecovery::Restored {
            return Err(AdoptionRefusal::CasMissing(found.framework_id));
        }
        let answers =
            join_all(urls.iter().map(|url| probing::ask_once(members, url))).await;
        found.answers = answers.into_iter().flatten().collect();
        // If no member answers although enough are running, the restored CAs may predate a CA
        // rotation.
        if needs_cas
            && found.answers.is_empty()
            && may_have_quorum(&found, &published.target)
        {
            return Err(AdoptionRefusal::CasMissing(found.framework_id));
        }
        let target = (&published.target_id, &published.target);
        if published.state.may_adopt_minority() {
            adopt_allowing_minority(&found, target, clock::monotonic()).map(Some)
        } else {
            adopt(&found, target, clock::monotonic()).map(Some)
        }
    }
}

/// Whether enough members are running and reachable that their silence may mean that they reject
/// the scheduler's certificate.
///
/// If fewer are running, silence is expected, since an etcd that has restarted without a quorum
/// answers no requests.
fn may_have_quorum(found: &FoundService, target: &Target) -> bool {
    let is_reachable = |task: &FoundTask| {
        found.reservations.iter().any(|reservation| {
            reservation.placement.reservation_id == task.reservation_id
                && !reservation.placement.address.is_empty()
        })
    };
    let running = found
        .tasks
        .iter()
        .filter(|task| task.has_answered && is_reachable(task));
    running.count() >= quorum::majority(target.members.into())
}

#[cfg(test)]
mod tests;
