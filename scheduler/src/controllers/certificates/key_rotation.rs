//! Follows the file of the CA encryption key: a key that is added to it replaces the one in use.

use std::sync::{Arc, PoisonError};

use etcd_api::sealed;
use etcd_conditions::Condition;
use tracing::info;

use super::{CertificateError, Certificates};
use crate::adapters::credential_file::{self, Fingerprint};
use crate::adapters::store::StandbyReport;

impl Certificates {
    pub(crate) async fn watch_key(self: Arc<Self>) {
        let mut reloads = credential_file::reloads();
        loop {
            credential_file::next_check().await;
            // A URL may count requests, so it is fetched again only on a reload.
            if std::mem::replace(&mut reloads, credential_file::reloads()) != reloads {
                self.sealing.fetch().await;
            }
            let Some(standbys) = self.store.standby_reports() else {
                continue;
            };
            let certificates = Arc::clone(&self);
            // A panic there is logged, and the next check repeats it.
            let _ =
                tokio::task::spawn_blocking(move || certificates.follow_key(&standbys))
                    .await;
        }
    }

    pub(crate) fn key_condition(&self) -> Option<Condition> {
        self.opened().key_condition.clone()
    }

    /// The stored CAs have one key, so a standby without the new one could not take over.
    pub(crate) fn follow_key(&self, standbys: &[StandbyReport]) {
        let _one_at_a_time = self.opening.lock().unwrap_or_else(PoisonError::into_inner);
        let option = self.sealing.option();
        let followed = self.sealing.new_key().and_then(|key| {
            let Some(key) = key else {
                return Ok(None);
            };
            match StandbyReport::lacking(standbys, &Fingerprint::of(&key), option) {
                None => self.encrypt_with(&key).map(|()| None),
                waiting => Ok(waiting),
            }
        });
        let condition = followed.unwrap_or_else(|error| {
            Some(credential_file::unusable(&format!("{option}: {error}")))
        });
        self.change(|opened| opened.key_condition = condition);
    }

    fn encrypt_with(&self, key: &[u8]) -> Result<(), CertificateError> {
        let stored = self
            .store
            .authorities()?
            .ok_or(CertificateError::NoAuthority)?;
        let encrypted = sealed::seal(&self.sealing.open(&stored)?, key)?;
        self.store.put_authorities(&encrypted)?;
        self.sealing.open(&encrypted)?;
        info!("the CAs are now encrypted with the new key; the old one can be removed");
        Ok(())
    }
}
