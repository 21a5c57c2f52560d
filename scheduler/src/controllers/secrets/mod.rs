//! Watches all credential files and stores digests of their secrets. This way each change is logged
//! as an event, revocations survive a takeover, standbys can compare their files with the active
//! scheduler's, and `doctor` can report when the operator's safe copy of the files is outdated.

mod digests;
mod history;
mod revocation;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) use digests::credential_files;
use digests::{DigestSnapshot, ROOT_PASSWORD_OPTION};
use etcd_api::What;
use etcd_config::Options;
use etcd_planner::model::state::TargetId;
use etcd_planner::status::facts::{OutdatedContent, OutdatedFile};
use history::{Comparison, History};
use parking_lot::{Mutex, MutexGuard};
use revocation::{OutdatedKind, Revocations};
use tokio::sync::watch;
use tracing::warn;

use super::findings::ControllerFindings;
use crate::adapters::credential_file::{self, CredentialFile};
use crate::adapters::retired_secrets::RevokedSecrets;
use crate::adapters::store::{Entry, Store, StoreError, this_scheduler};
use crate::state::clock;
use crate::state::facts::FactSender;
use crate::state::published::PublishedReceiver;
use crate::telemetry::events::{EventLog, NewEvent};

const ENTRY_KEY: &str = "secret-digests";

/// The digests of the active scheduler's credential files, as a standby reads them from the state
/// store.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct ActiveSecrets(History);

impl ActiveSecrets {
    /// Reads the digests from the state store. The result is empty if they were not written by the
    /// scheduler `active`, for example because it runs a release before 1.4.0.
    pub(crate) fn read(store: &Store, active: Option<&str>) -> Self {
        let history = Entry::<History>::read(store, ENTRY_KEY).ok();
        ActiveSecrets(
            history
                .filter(|history| active.is_none_or(|active| active == history.scheduler))
                .unwrap_or_default(),
        )
    }

    pub(crate) fn compare(&self, standby: &Options) -> Comparison {
        let history = &self.0;
        history.compare(
            &DigestSnapshot::read(&credential_files(standby), &history.key).digests,
        )
    }
}

pub(crate) struct SecretWatcher {
    published: PublishedReceiver,
    facts: FactSender,
    revoked: RevokedSecrets,
    events: Arc<EventLog>,
    findings: watch::Sender<ControllerFindings>,
    store: Arc<Store>,
    entry: Entry<History>,
    options: Options,
    /// This lock is held while the files are read, so that an older snapshot is never applied after
    /// a newer one.
    watched_files: Mutex<WatchedFiles>,
    revocations: Mutex<Revocations>,
}

/// The credential files that the options of one target name.
struct WatchedFiles {
    target: TargetId,
    paths: BTreeMap<&'static str, PathBuf>,
    snapshot: Arc<CredentialFile<DigestSnapshot>>,
}

impl WatchedFiles {
    fn new(target: TargetId, options: &Options, key: String) -> Self {
        let (paths, paths_to_read) =
            (credential_files(options), credential_files(options));
        let read = move || Ok(DigestSnapshot::read(&paths_to_read, &key));
        WatchedFiles {
            target,
            snapshot: CredentialFile::new(
                paths.values().cloned().collect(),
                DigestSnapshot::default(),
                read,
            ),
            paths,
        }
    }
}

impl SecretWatcher {
    /// Loads the history and reads the credential files once. Revoked secrets are rejected only
    /// after this has returned, so it must be called before the API and the event loop start.
    pub(crate) fn open(
        published: PublishedReceiver,
        facts: FactSender,
        revoked: RevokedSecrets,
        events: Arc<EventLog>,
        findings: watch::Sender<ControllerFindings>,
        store: &Arc<Store>,
        options: &Options,
    ) -> Result<Self, StoreError> {
        let (entry, mut history) = Entry::<History>::open(store, ENTRY_KEY)?;
        if history.key.is_empty() {
            history.key = uuid::Uuid::new_v4().to_string();
        }
        history.scheduler = this_scheduler();
        let target = published.borrow().target_id.clone();
        let watched = WatchedFiles::new(target, options, history.key.clone());
        let watcher = SecretWatcher {
            published,
            facts,
            revoked,
            events,
            findings,
            store: Arc::clone(store),
            entry,
            options: options.clone(),
            revocations: Mutex::new(Revocations::new(
                history,
                &watched.snapshot.current(),
            )),
            watched_files: Mutex::new(watched),
        };
        watcher.read_files()?;
        Ok(watcher)
    }

    fn revocations(&self) -> MutexGuard<'_, Revocations> {
        self.revocations.lock()
    }

    /// Records each change of the credential files, until the event loop ends.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut changes = credential_file::Changes::subscribe();
        while !self.facts.is_closed() {
            self.refresh().await;
            changes.next_or_retry().await;
        }
    }

    /// Reads the credential files and saves their digests in the state store. After a failure, the
    /// next call tries again.
    pub(crate) async fn refresh(self: &Arc<Self>) {
        let watcher = Arc::clone(self);
        let _ = tokio::task::spawn_blocking(move || watcher.read_files()).await;
        self.entry.save(|| self.revocations().history.clone()).await;
    }

    /// Reads the credential files, updates the revoked secrets, and publishes the changes as events
    /// and findings. This function blocks.
    pub(crate) fn read_files(&self) -> Result<(), StoreError> {
        let mut watched = self.watched_files.lock();
        let target = self.published.borrow().target_id.clone();
        if target != watched.target
            && let Some(stored) = self.store.options(&target)?
        {
            let key = self.revocations().history.key.clone();
            *watched =
                WatchedFiles::new(target, &stored.in_process_of(&self.options), key);
        }
        let snapshot = watched.snapshot.current();
        let host = format!(
            "{} {}",
            rustix::system::uname().nodename().to_string_lossy(),
            self.options.scheduler.listen
        );

        let mut revocations = self.revocations();
        revocations
            .history
            .current
            .retain(|option, _| watched.paths.contains_key(option.as_str()));
        let changes = revocations.update(&host, &snapshot);
        self.revoked.replace(revocations.retired_secrets());
        for (option, description) in changes {
            let event = NewEvent::of_service(What::SecretChanged { option })
                .because(Some(description));
            self.events.add(vec![event], clock::now());
        }
        let outdated: Vec<OutdatedFile> = watched
            .paths
            .iter()
            .filter_map(|(option, path)| {
                Some(outdated_file(
                    option,
                    path,
                    *revocations.outdated.get(*option)?,
                ))
            })
            .collect();
        self.findings.send_modify(|findings| {
            // Outdated files are also logged, because nobody can read `status` if all tokens are
            // revoked.
            for new in outdated
                .iter()
                .filter(|new| !findings.outdated_files.contains(new))
            {
                warn!("{new}");
            }
            findings.outdated_files = outdated;
            findings.changed_since_safe_copy = revocations
                .history
                .changed_since_safe_copy()
                .into_iter()
                .map(str::to_owned)
                .collect();
        });
        Ok(())
    }

    /// Records that the operator has made a safe copy of the credential files in the state in which
    /// they were last read.
    pub(crate) async fn mark_safe_copy_current(self: &Arc<Self>) {
        self.revocations().history.mark_safe_copy_current();
        self.refresh().await;
    }
}

fn outdated_file(option: &str, path: &Path, outdated: OutdatedKind) -> OutdatedFile {
    OutdatedFile {
        option: option.to_owned(),
        path: path.to_owned(),
        scheduler: this_scheduler(),
        content: match outdated {
            OutdatedKind::Unfiltered => OutdatedContent::Differs,
            _ if option == ROOT_PASSWORD_OPTION => OutdatedContent::EarlierPassword,
            OutdatedKind::SomeRetired => OutdatedContent::SomeTokensRevoked,
            OutdatedKind::AllRetired => OutdatedContent::AllTokensRevoked,
        },
    }
}

#[cfg(test)]
mod sample_tests;
