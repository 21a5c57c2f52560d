//! Released items that others have superseded. They keep their paths and their behaviour, and are deprecated so that
//! the compiler stops our own code from using them.

use std::sync::Arc;

use etcd_config::load::{self, LoadErrors, Loaded};
use etcd_planner::{Event, Record};
use mesos_v1::{OperatorClient, SessionEvent};
use tokio::sync::{mpsc, watch};

use crate::adapters::members::client::Client;
use crate::adapters::members::hashing::compare_members_with;
use crate::adapters::members::probing::probe_members_with;
use crate::adapters::members::users::watch_password_with;
use crate::adapters::mesos::adoption::{Looker, LostState, look_and_subscribe_after};
use crate::adapters::mesos::agents::{ListAge, watch_agents};
use crate::controllers::certificates::{Certificates, watch_with};
use crate::start::command_line::CommandLine;
use crate::state::observer::Observer;
use crate::state::published::{Published, PublishedReceiver};

/// Probes until the loop is gone.
#[deprecated(
    note = "its member client has no lock fence and no breaker; use `start::run`"
)]
pub async fn probe_members(
    published: watch::Receiver<Arc<Published>>,
    results: mpsc::Sender<Event>,
) {
    probe_members_with(
        Client::without_store(&published, &results),
        published,
        results,
    )
    .await;
}

/// Compares until the event loop ends.
#[deprecated(
    note = "its member client has no lock fence and no breaker; use `start::run`"
)]
pub async fn compare_members(
    published: watch::Receiver<Arc<Published>>,
    results: mpsc::Sender<Event>,
) {
    compare_members_with(
        Client::without_store(&published, &results),
        published,
        results,
    )
    .await;
}

/// Tells the event loop of each new password until the loop ends. Other places than files are
/// read once: they may count requests. Also reads back what etcd has.
#[deprecated(
    note = "its member client has no lock fence and no breaker; use `start::run`"
)]
pub async fn watch_password(published: PublishedReceiver, results: mpsc::Sender<Event>) {
    let client = Client::without_store(&published, &results);
    watch_password_with(client, published, results).await;
}

/// Looks at all members until the event loop ends. Also renews the scheduler's own certificate.
#[deprecated(
    note = "its member client has no lock fence and no breaker; use `start::run`"
)]
pub async fn watch(
    certificates: Arc<Certificates>,
    published: PublishedReceiver,
    results: mpsc::Sender<Event>,
) {
    let client = Client::without_store(&published, &results);
    watch_with(client, certificates, published, results).await;
}

/// Asks until the event loop ends.
#[deprecated(note = "it reports no reservations after an adoption; use `start::run`")]
pub async fn ask_for_agents(
    master: OperatorClient,
    service: String,
    age: ListAge,
    published: PublishedReceiver,
    results: mpsc::Sender<Event>,
) {
    let observer = Observer::Events(results.clone());
    watch_agents(master, service, age, published, results, observer).await;
}

/// Looks for an earlier service, and subscribes then.
#[deprecated(note = "it does not wait for a state copy; use `start::run`")]
pub fn look_and_subscribe<E: std::fmt::Display + Send>(
    looker: Looker,
    subscribe: impl FnOnce(&Record) -> Result<mpsc::Receiver<SessionEvent>, E>
    + Send
    + 'static,
) -> mpsc::Receiver<SessionEvent> {
    look_and_subscribe_after(watch::channel(LostState::NotRestored).1, looker, subscribe)
}

impl CommandLine {
    /// Loads the options, with the defaults in place of options that are refused. A service that never
    /// started because of them can be removed so.
    #[deprecated(note = "use `UninstallOptions::load`")]
    pub fn load_leniently(&self) -> Result<Loaded, LoadErrors> {
        let mut sources = self.sources();
        loop {
            match load::load(&sources) {
                Err(errors) if sources.leave_out_refused(&errors) => {}
                loaded => return loaded,
            }
        }
    }
}
