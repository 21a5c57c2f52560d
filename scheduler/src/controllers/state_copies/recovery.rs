//! Lets a scheduler without state find the state copies of earlier installations, and restore one
//! when an operator requests it.

use std::sync::Arc;
use std::time::Duration;

use etcd_backup::store::StateCopyId;
use etcd_backup::{Store, StoreError};
use etcd_planner::model::adoption::AdoptionRefusal;
use etcd_planner::{Event, WaitingReason};
use tokio::sync::watch;

use super::{
    Installation, StateCopies, StateCopy, StateCopyError, copy, random_installation_name,
    read_encrypted_copy,
};
use crate::adapters::mesos::adoption::StateRecovery;
use crate::controllers::certificates::Key;

/// How long a restore waits for the event loop to commit the restored CA numbers to the state
/// store.
const PERSIST_TIMEOUT: Duration = Duration::from_secs(15);

impl Installation {
    fn lost_state(&self) -> StateRecovery {
        if self.has_restored_cas {
            StateRecovery::Restored
        } else {
            StateRecovery::NotRestored
        }
    }
}

fn describe(copy: &StateCopy) -> String {
    format!("{} (Mesos at {})", copy.id, copy.state.masters.join(","))
}

/// Returns the newest state copy of each installation that one of the `keys` decrypts, or only the
/// copy with the ID `requested_id`. Also returns the IDs of all copies in the store.
pub(crate) async fn newest_readable_copies(
    store: &Store,
    keys: &[Key],
    requested_id: Option<&str>,
) -> Result<(Vec<StateCopy>, Vec<StateCopyId>), StoreError> {
    let ids = store.state_copies().await?;
    let mut found = Vec::new();
    for installation in ids.chunk_by(|one, next| one.installation == next.installation) {
        for id in installation.iter().rev().filter(|id| {
            requested_id.is_none_or(|requested_id| requested_id == id.to_string())
        }) {
            let file = read_encrypted_copy(store, id).await?;
            if let Some(copy) = keys.iter().find_map(|key| file.decrypt(id, key)) {
                found.push(copy);
                break;
            }
        }
    }
    Ok((found, ids))
}

impl StateCopies {
    pub(crate) fn lost_state(&self) -> watch::Receiver<StateRecovery> {
        self.lost_state.subscribe()
    }

    pub(super) async fn look_for_lost_state(&self) {
        let mut not_adopted_reason = None;
        if self.installation.lock().await.name.is_none() && self.is_configured() {
            not_adopted_reason = match self.candidates(None).await {
                Ok((found, _)) => {
                    (!found.is_empty()).then_some(AdoptionRefusal::StateCopyFound)
                }
                Err(error) => {
                    Some(AdoptionRefusal::StateCopiesUnreadable(error.to_string()))
                }
            };
        }
        // Checks the installation again, because an operator may have restored or ignored the
        // copies during the search.
        let installation = self.installation.lock().await;
        let new_state = if installation.name.is_none() && not_adopted_reason.is_some() {
            StateRecovery::Undecided(not_adopted_reason)
        } else {
            installation.lost_state()
        };
        self.lost_state.send_if_modified(|state| {
            std::mem::replace(state, new_state.clone()) != new_state
        });
    }

    /// Returns the result of [`newest_readable_copies`]. Copies of uninstalled installations are left out,
    /// unless one is named by `requested_id`.
    async fn candidates(
        &self,
        requested_id: Option<&str>,
    ) -> Result<(Vec<StateCopy>, Vec<StateCopyId>), StateCopyError> {
        let store = self.backups.open_store().await?;
        self.certificates.fetch_key().await;
        let keys = self.certificates.keys_for_reading();
        let (mut found, ids) = newest_readable_copies(
            &store,
            keys.as_deref().unwrap_or_default(),
            requested_id,
        )
        .await?;
        if !ids.is_empty() {
            keys?;
            if found.is_empty() && requested_id.is_none() {
                return Err(StateCopyError::OtherKey);
            }
        }
        found.retain(|copy| requested_id.is_some() || !copy.state.is_uninstalled);
        Ok((found, ids))
    }

    /// Returns the state copy with the ID `requested_id`, or by default the lost installation's
    /// copy, together with warnings for the operator.
    pub(crate) async fn find(
        &self,
        requested_id: Option<&str>,
    ) -> Result<(StateCopy, Vec<String>), StateCopyError> {
        if !self.is_configured() {
            return Err(StateCopyError::NotConfigured);
        }
        let (found, ids) = self.candidates(requested_id).await?;
        let chosen = match copy::choose_copy_to_restore(&found, &self.masters) {
            Some(chosen) => chosen,
            None if found.is_empty() => return Err(StateCopyError::NotFound),
            None => {
                return Err(StateCopyError::Ambiguous(
                    Vec::from_iter(found.iter().map(describe)).join(", "),
                ));
            }
        };
        // The error is ignored here, because `status` shows a failed listing of the backups.
        let _ = self.backups.refresh_listing().await;
        let mut warnings = Vec::from_iter(
            self.backups
                .facts()
                .moved_store
                .map(|moved| format!("{moved}.")),
        );
        if let Some(newest) = ids
            .iter()
            .rfind(|id| id.installation == chosen.id.installation && **id > chosen.id)
        {
            let explanation = if requested_id.is_some() {
                ""
            } else {
                ", but is damaged or needs a newer key"
            };
            warnings.push(format!(
                "Its CAs and options may be outdated: the copy {newest} is newer{explanation}."
            ));
        }
        if chosen.state.masters != self.masters {
            warnings.push("It is from another Mesos cluster. If that installation still runs, each accepts the other's certificates.".to_owned());
        }
        let others = found.iter().filter(|other| other.id != chosen.id);
        warnings.extend(others.map(|other| {
            format!("Another installation has the copy {}.", describe(other))
        }));
        Ok((chosen.clone(), warnings))
    }

    /// Fails unless the scheduler has no state and is waiting for an operator's decision about the
    /// lost state. Only then is it certain that no certificate has been issued and no member
    /// launched.
    pub(crate) fn validate_awaiting_decision(&self) -> Result<(), StateCopyError> {
        let published = self.published();
        let is_waiting =
            matches!(
                published.facts.service_waiting,
                Some(WaitingReason::NotAdopted { .. })
            ) || matches!(*self.lost_state.borrow(), StateRecovery::Undecided(_));
        if published.state.has_begun() {
            Err(StateCopyError::HasState)
        } else if is_waiting {
            Ok(())
        } else {
            Err(StateCopyError::NotWaiting)
        }
    }

    /// Ignores the state copies of earlier installations, so that the scheduler starts with its own
    /// CAs and options.
    pub(crate) async fn ignore(&self) -> Result<(), StateCopyError> {
        let mut installation = self.installation.lock().await;
        self.validate_awaiting_decision()?;
        installation
            .name
            .get_or_insert_with(random_installation_name);
        self.entry.save(|| installation.clone()).await;
        self.lost_state.send_replace(installation.lost_state());
        Ok(())
    }

    /// Restores the CAs from `copy`, and then awaits `set_options` to restore the options. The
    /// decision is stored last, so that the copy is offered to the operator again after an
    /// interruption.
    pub(crate) async fn restore<E: From<StateCopyError>>(
        &self,
        copy: &StateCopy,
        set_options: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let mut installation = self.installation.lock().await;
        self.validate_awaiting_decision()?;
        let is_newest = self.is_newest(&copy.id).await?;
        *installation = Installation::default();
        self.lost_state.send_replace(StateRecovery::Undecided(Some(
            AdoptionRefusal::StateCopyFound,
        )));
        let has_restored_cas = !copy.state.cas.is_empty() && self.certificates.are_own();
        if has_restored_cas {
            self.restore_cas(copy).await?;
        }
        set_options.await?;
        // Continues under the copy's installation name only if that is safe. An installation on
        // other Mesos masters may still be running, and an outdated copy must not become the newest
        // copy of its installation.
        let name = if copy.state.masters == self.masters && is_newest {
            copy.id.installation.clone()
        } else {
            random_installation_name()
        };
        *installation = Installation {
            name: Some(name),
            has_restored_cas,
        };
        self.entry.save(|| installation.clone()).await;
        self.lost_state.send_replace(installation.lost_state());
        Ok(())
    }

    async fn is_newest(&self, id: &StateCopyId) -> Result<bool, StateCopyError> {
        let all = self.backups.open_store().await?.state_copies().await?;
        Ok(all
            .iter()
            .all(|other| other.installation != id.installation || other <= id))
    }

    /// Restores the CAs from `copy`. The CA numbers are persisted before the CAs are imported,
    /// because CAs that the persisted state does not name are dropped.
    async fn restore_cas(&self, copy: &StateCopy) -> Result<(), StateCopyError> {
        let ca_generations = &copy.state.authority;
        let persisted = async {
            self.facts
                .send_event(Event::AuthorityRestored(ca_generations.clone()))
                .await
                .ok()?;
            self.published
                .clone()
                .wait_for(|published| published.state.ca_state() == ca_generations)
                .await
                .ok()
                .map(drop)
        };
        tokio::time::timeout(PERSIST_TIMEOUT, persisted)
            .await
            .ok()
            .flatten()
            .ok_or(StateCopyError::Interrupted)?;
        let (certificates, state) = (Arc::clone(&self.certificates), copy.state.clone());
        let imported = tokio::task::spawn_blocking(move || {
            certificates.import(&state.cas, &state.authority)
        })
        .await;
        imported.map_err(|_| StateCopyError::Interrupted)??;
        self.certificates.renew_own(ca_generations).await?;
        Ok(())
    }
}
