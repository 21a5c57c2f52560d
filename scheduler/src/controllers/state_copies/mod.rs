//! Copies the CAs and the options in use to the backup store, encrypted with the CA encryption key,
//! so that they can be restored if the state store is lost.

mod copy;
mod recovery;

use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) use copy::StateCopy;
use copy::{EncryptedCopy, SavedState};
use etcd_backup::store::StateCopyId;
use etcd_config::Options;
pub(crate) use recovery::newest_readable_copies;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::{info, warn};

use super::certificates::{self, CertificateError, Certificates};
use super::findings::ControllerFindings;
use crate::adapters::credential_file;
use crate::adapters::mesos::adoption::StateRecovery;
use crate::adapters::store::{Entry, Store, StoreError};
use crate::state::clock;
use crate::state::facts::FactSender;
use crate::state::published::{Published, PublishedReceiver};
use etcd_backup_service::BackupError;
use etcd_backup_service::BackupService;

const ENTRY_KEY: &str = "installation";
/// How often the newest copy is read back, to detect that it was deleted or damaged.
const READ_BACK_INTERVAL: Duration = Duration::from_secs(600);
const RETRY_INTERVAL: Duration = Duration::from_secs(20);

#[derive(Debug, thiserror::Error)]
pub(crate) enum StateCopyError {
    #[error(transparent)]
    Repository(#[from] BackupError),
    #[error(transparent)]
    BackupStore(#[from] etcd_backup::StoreError),
    #[error(transparent)]
    StateStore(#[from] StoreError),
    #[error(transparent)]
    Certificates(#[from] CertificateError),
    #[error("it was interrupted. Try again")]
    Interrupted,
    #[error(
        "copies of the state need backup.store, and a key such as scheduler.ca_key_file"
    )]
    NotConfigured,
    #[error(
        "this scheduler already has a state, so nothing is left to restore or ignore. See `status`"
    )]
    HasState,
    #[error(
        "this scheduler needs no decision now: it is looking for the members of an earlier service. See `status`"
    )]
    NotWaiting,
    #[error(
        "the backup store has no such copy that the CA encryption key opens. Check backup.store, service.name and the key"
    )]
    NotFound,
    #[error(
        "the CA encryption key opens none of the copies. They need the ca.key that was kept last"
    )]
    OtherKey,
    #[error("several installations have copies. Name one: {0}")]
    Ambiguous(String),
}

/// Identifies this installation's state copies in the backup store. The name is `None` until a
/// scheduler without state has decided whether to restore an earlier installation's copy.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Installation {
    name: Option<String>,
    has_restored_cas: bool,
}

/// The parts of the scheduler that [`StateCopies`] uses.
pub(crate) struct StateCopyDependencies {
    pub(crate) backups: Arc<BackupService>,

    pub(crate) certificates: Arc<Certificates>,
    pub(crate) store: Arc<Store>,
    pub(crate) published: PublishedReceiver,
    pub(crate) facts: FactSender,
    pub(crate) findings: watch::Sender<ControllerFindings>,
}

pub(crate) struct StateCopies {
    backups: Arc<BackupService>,

    published: PublishedReceiver,
    facts: FactSender,
    findings: watch::Sender<ControllerFindings>,
    certificates: Arc<Certificates>,
    store: Arc<Store>,
    masters: Vec<String>,
    entry: Entry<Installation>,
    /// This lock is held while an operator's decision to restore or ignore the lost state is
    /// carried out.
    installation: tokio::sync::Mutex<Installation>,
    lost_state: watch::Sender<StateRecovery>,
}

impl StateCopies {
    pub(crate) fn open(
        dependencies: StateCopyDependencies,
        options: &Options,
    ) -> Result<Self, StoreError> {
        let (entry, installation) = Entry::open(&dependencies.store, ENTRY_KEY)?;
        Ok(StateCopies {
            backups: dependencies.backups,

            published: dependencies.published,
            facts: dependencies.facts,
            findings: dependencies.findings,
            certificates: dependencies.certificates,
            store: dependencies.store,
            masters: options.scheduler.masters.clone(),
            entry,
            installation: tokio::sync::Mutex::new(installation),
            lost_state: watch::Sender::new(StateRecovery::Undecided(None)),
        })
    }

    fn published(&self) -> Arc<Published> {
        Arc::clone(&self.published.borrow())
    }

    fn is_configured(&self) -> bool {
        self.certificates.has_provided_key()
            && self.backups.facts().options().store.is_some()
    }

    fn report_failure(&self, failure: Option<String>) {
        self.findings
            .send_modify(|findings| findings.state_copy_failure = failure);
    }

    /// Keeps the state copy in the backup store up to date, until the event loop ends. While the
    /// scheduler has no state yet, it searches for the copies of a lost installation instead.
    pub(crate) async fn run(self: Arc<Self>) {
        let copied_parts = |published: &Published| {
            let state = &published.state;
            (
                published.target_id.clone(),
                state.ca_state().clone(),
                state.has_begun(),
                state.uninstall().is_some(),
            )
        };
        let mut updates = self.published.clone();
        let (mut last_inputs, mut next_attempt_at) = (None, Instant::now());
        let mut changes = credential_file::Changes::subscribe();
        while !self.facts.is_closed() {
            let published = self.published();
            if !published.state.has_begun() {
                self.look_for_lost_state().await;
            } else if self.is_configured() {
                let inputs = Some((
                    copied_parts(&published),
                    self.backups.facts().options().store.clone(),
                    self.certificates.keys_for_writing().ok(),
                ));
                if inputs != last_inputs || Instant::now() >= next_attempt_at {
                    let saved = self
                        .backups
                        .supervise_state_copy(self.save(&published))
                        .await;
                    let failure = saved
                        .unwrap_or_else(|error| Err(error.into()))
                        .err()
                        .map(|error| error.to_string());
                    next_attempt_at = Instant::now()
                        + failure
                            .as_ref()
                            .map_or(READ_BACK_INTERVAL, |_| RETRY_INTERVAL);
                    last_inputs = inputs;
                    self.report_failure(failure);
                }
            } else {
                last_inputs = None;
                self.report_failure(None);
            }
            tokio::select! {
                () = changes.next_or_retry() => {}
                _ = updates.wait_for(|newer| copied_parts(newer) != copied_parts(&published)) => {}
            }
        }
    }

    async fn current_state(
        &self,
        published: &Published,
    ) -> Result<SavedState, StateCopyError> {
        let (certificates, store, target) = (
            Arc::clone(&self.certificates),
            Arc::clone(&self.store),
            published.target_id.clone(),
        );
        let read = tokio::task::spawn_blocking(move || {
            (certificates.export(), store.target(&target))
        })
        .await;
        let (cas, target) = read.map_err(|_| StateCopyError::Interrupted)?;
        let (cas, state) = (cas?, &published.state);
        let needs_cas = self.certificates.are_own()
            && certificates::are_needed(&published.target, state);
        if needs_cas
            && !state
                .ca_state()
                .trusted_by_clients()
                .iter()
                .all(|number| cas.contains_key(number))
        {
            return Err(CertificateError::NoAuthority.into());
        }
        Ok(SavedState {
            masters: self.masters.clone(),
            is_uninstalled: state.uninstall().is_some(),
            options: target?
                .and_then(|target| target.given)
                .ok_or(StateCopyError::Interrupted)?,
            authority: state.ca_state().clone(),
            cas,
        })
    }

    /// Writes a new state copy unless the newest one is up to date, and deletes the copies that no
    /// backup needs.
    async fn save(&self, published: &Published) -> Result<(), StateCopyError> {
        self.certificates.fetch_key().await;
        let (state, keys) = (
            self.current_state(published).await?,
            self.certificates.keys_for_writing()?,
        );
        let mut installation = self.installation.lock().await;
        let name = installation
            .name
            .get_or_insert_with(random_installation_name)
            .clone();
        self.entry.save(|| installation.clone()).await;
        drop(installation);

        let store = self.backups.open_store().await?;
        let mut own_copies = store.state_copies().await?;
        own_copies.retain(|id| id.installation == name);
        let is_current = match own_copies.last() {
            // A copy that cannot be read, for example in an archive storage class, is useless and
            // counts as outdated.
            Some(id) => read_encrypted_copy(&store, id)
                .await
                .is_ok_and(|file| file.is_current(id, &state, &keys)),
            None => false,
        };
        if !is_current {
            let number = clock::now().0.max(
                own_copies
                    .last()
                    .map_or(0, |id| id.number.saturating_add(1)),
            );
            let copy = StateCopy {
                id: StateCopyId {
                    installation: name,
                    number,
                },
                state,
            };
            let file =
                EncryptedCopy::new(&copy, &keys).map_err(CertificateError::from)?;
            store
                .put_state_copy(&copy.id, serde_json::to_vec(&file).unwrap_or_default())
                .await?;
            info!(id = %copy.id, "copied the CAs and options to the backup store");
        }
        let catalog = self.backups.facts().catalog;
        let listing = catalog.listing();
        let oldest_backup_ms = if listing.has_backups_listed {
            listing
                .backups
                .iter()
                .map(|entry| entry.manifest.begun_at_ms)
                .min()
        } else {
            None
        };
        for id in copy::expired_copies(&own_copies, oldest_backup_ms.unwrap_or_default())
        {
            if let Err(error) = store.delete_state_copy(id).await {
                warn!(%id, %error, "cannot delete an old copy of the state");
                break;
            }
        }
        Ok(())
    }
}

/// Reads a state copy from the backup store. A damaged file is returned as a copy without
/// ciphertexts, which no key decrypts.
async fn read_encrypted_copy(
    store: &etcd_backup::Store,
    id: &StateCopyId,
) -> Result<EncryptedCopy, etcd_backup::StoreError> {
    Ok(serde_json::from_slice(&store.read_state_copy(id).await?).unwrap_or_default())
}

fn random_installation_name() -> String {
    hex::encode(&uuid::Uuid::new_v4().as_bytes()[..6])
}

#[cfg(test)]
mod sample_tests;
