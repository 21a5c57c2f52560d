//! Released items that others have superseded. They keep their paths and still work, and are deprecated so that
//! the compiler stops our own code from using them.

use std::sync::Arc;

use etcd_admin::TlsFiles;
use etcd_config::load::{self, LoadErrors, Loaded};
use etcd_config::{EtcdOptions, Options, Refusal};
use etcd_planner::{Event, Record};
use mesos_v1::{Credential, Masters, OperatorClient, Scheme, SessionEvent};
use tokio::sync::{mpsc, watch};

use crate::adapters::members::client::Client;
use crate::adapters::members::hashing::compare_members_with;
use crate::adapters::members::probing::probe_members_with;
use crate::adapters::members::tls::{MemberTls, PROCESS_FILES};
use crate::adapters::members::users::watch_password_with;
use crate::adapters::mesos::adoption::{EVENT_QUEUE, Looker, LostState, NoStart};
use crate::adapters::mesos::agents::{ListAge, watch_agents};
use crate::adapters::secrets::{PROCESS_ACCOUNT, SecretReader, Unusable};
use crate::adapters::service_account::{ServiceAccount, ServiceAccountError};
use crate::adapters::store::Store;
use crate::controllers::certificates::{
    Certificates, client_files, validate_given, watch_with,
};
use crate::controllers::options::brought;
use crate::controllers::workers::Backups;
use crate::start::command_line::CommandLine;
use crate::start::masters;
use crate::state::observer::Observer;
use crate::state::published::{Published, PublishedReceiver};
use crate::state::task::spawn_detached;
use crate::told::history::History;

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
    let lost = watch::channel(LostState::NotRestored).1;
    let (sender, session) = mpsc::channel(EVENT_QUEUE);
    spawn_detached(async move {
        let record = match looker.record_to_begin_with(lost, &Client::default()).await {
            Ok(record) => record,
            Err(NoStart::LoopEnded) => return,
            Err(NoStart::Refused(error)) => {
                let _ = sender.send(SessionEvent::Failed { error }).await;
                return;
            }
        };
        let mut events = match subscribe(&record) {
            Ok(events) => events,
            Err(error) => {
                tracing::error!(%error, "cannot subscribe");
                return;
            }
        };
        loop {
            let event = tokio::select! {
                event = events.recv() => event,
                () = sender.closed() => return,
            };
            let Some(event) = event else { return };
            if sender.send(event).await.is_err() {
                return;
            }
        }
    });
    session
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

impl Certificates {
    /// Reads and writes nothing yet. DC/OS signs for an account if there is one. The first call also decides with
    /// which files this process calls members.
    #[deprecated(note = "it relies on state of the whole process; use `start::run`")]
    #[must_use]
    pub fn new(
        store: Arc<Store>,
        options: &Options,
        dcos: Option<ServiceAccount>,
    ) -> Self {
        let _ = PROCESS_FILES.set(client_files(options));
        Certificates::with_secrets(store, options, dcos, SecretReader::default())
    }
}

/// What the scheduler needs to call this member.
#[deprecated(note = "it relies on state of the whole process; use `start::run`")]
pub fn for_url(url: &str) -> Option<&'static TlsFiles> {
    PROCESS_FILES.get().filter(|_| url.starts_with("https://"))
}

impl History {
    /// Takes samples for as long as the event loop runs.
    #[deprecated(note = "it relies on state of the whole process; use `start::run`")]
    pub async fn keep(self: Arc<Self>, published: PublishedReceiver) {
        self.record(published, MemberTls::default()).await;
    }
}

/// From now on, this account reads secrets of DC/OS.
#[deprecated(note = "it relies on state of the whole process; use `start::run`")]
pub fn ask_as(account: ServiceAccount) {
    let _ = PROCESS_ACCOUNT.set(account);
}

/// Reads a file, a URL or `secret:PATH`. Keys for the encryption count byte by byte.
///
/// # Errors
///
/// Why it cannot be read. The URL may have a password, so it is not repeated.
#[deprecated(note = "it relies on state of the whole process; use `start::run`")]
pub async fn read(place: &str) -> Result<Vec<u8>, String> {
    SecretReader::default().read(place).await
}

/// Reads text that people wrote, with any program: see [`etcd_config::text_file`].
///
/// # Errors
///
/// Why it cannot be read. Nothing of the text is repeated.
#[deprecated(note = "it relies on state of the whole process; use `start::run`")]
pub async fn read_text(place: &str) -> Result<String, String> {
    SecretReader::default().read_text(place).await
}

/// The password of etcd's user `root`, if there is one.
///
/// # Errors
///
/// Why it cannot be read.
#[deprecated(note = "it relies on state of the whole process; use `start::run`")]
pub async fn root_password(place: Option<&str>) -> Result<Option<String>, Unusable> {
    SecretReader::default().root_password(place).await
}

/// Whether members can use the certificates that these options name.
///
/// # Errors
///
/// What is wrong, and what would be right.
#[deprecated(note = "it relies on state of the whole process; use `start::run`")]
pub async fn judge_given(etcd: &EtcdOptions) -> Result<(), Unusable> {
    validate_given(etcd, &SecretReader::default()).await
}

/// The certificates, keys and passwords that members could not use.
#[deprecated(note = "it relies on state of the whole process; use `start::run`")]
pub async fn judge(options: &Options) -> Vec<Refusal> {
    brought::validate(options, &SecretReader::default()).await
}

impl Backups {
    /// Takes and verifies backups when they are due, for as long as the scheduler runs.
    #[deprecated(note = "a panic ends it unnoticed; use `start::run`")]
    pub async fn keep_schedule(self: Arc<Self>) {
        tokio::join!(
            Arc::clone(&self.schedule).run(),
            Arc::clone(&self.schedule).keep_listed(),
            self.monitor.run()
        );
    }

    /// Takes the full backups that the continuous backup needs, and any other that is due. Runs as long as the event loop.
    #[deprecated(note = "`keep_schedule` takes these backups too")]
    pub async fn keep_continuous(self: Arc<Self>) {
        tokio::select! {
            () = Arc::clone(&self.schedule).run() => {}
            () = self.context.results.closed() => {}
        }
    }
}

impl ServiceAccount {
    /// Logs in, and stays so. Waits for DC/OS if it does not answer.
    ///
    /// # Errors
    ///
    /// When DC/OS refuses the account.
    #[deprecated(note = "nothing supervises its task; use `start::run`")]
    pub async fn log_in(self) -> Result<Credential, ServiceAccountError> {
        let login = self.first_login().await?;
        spawn_detached(login.clone().keep_renewed());
        Ok(login.credential)
    }
}

/// The masters that the option `scheduler.masters` means. Those in ZooKeeper are looked for
/// from now on, while they are used. ZooKeeper does not tell whether they use TLS, so
/// `scheme` does.
///
/// # Errors
///
/// When the option has no address that can be understood.
#[deprecated(note = "nothing supervises its task; use `start::run`")]
pub fn find(option: &[String], scheme: Scheme) -> Result<Masters, Unusable> {
    let (masters, discovery) = masters::parse(option, scheme)?;
    if let Some(discovery) = discovery {
        spawn_detached(discovery.run());
    }
    Ok(masters)
}
