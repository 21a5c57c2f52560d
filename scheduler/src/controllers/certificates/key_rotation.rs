//! Rotates the key that encrypts the CAs: watches the key file, and keeps the stored CAs encrypted
//! with each key in that file.

use std::sync::Arc;

use etcd_planner::status::facts::CredentialProblem;
use tracing::info;

use super::{CertificateError, Certificates, sealing};
use crate::adapters::credential_file::{self, Fingerprint};
use crate::adapters::store::StandbyReport;

impl Certificates {
    pub(crate) async fn watch_key(self: Arc<Self>) {
        let mut reloads = credential_file::reload_count();
        let mut changes = credential_file::Changes::subscribe();
        loop {
            changes.next_or_retry().await;
            // The server of a key URL may count requests, so the key is fetched again only when a
            // reload of the credentials was requested.
            if std::mem::replace(&mut reloads, credential_file::reload_count()) != reloads
            {
                self.sealing.fetch(&self.secrets).await;
            }
            let Some(standbys) = self.store.standby_reports() else {
                continue;
            };
            let certificates = Arc::clone(&self);
            // A panic in the blocking task is logged, and the next iteration tries again.
            let _ = tokio::task::spawn_blocking(move || {
                certificates.sync_with_key_file(&standbys)
            })
            .await;
        }
    }

    pub(crate) fn key_problem(&self) -> Option<CredentialProblem> {
        self.opened().key_problem.clone()
    }

    pub(crate) fn sync_with_key_file(&self, standbys: &[StandbyReport]) {
        let _one_at_a_time = self.opening.lock();
        let option = self.sealing.option();
        let problem = self
            .reencrypt_with_file_keys(standbys)
            .unwrap_or_else(|error| {
                Some(CredentialProblem::Unusable(format!("{option}: {error}")))
            });
        self.change(|opened| opened.key_problem = problem);
    }

    /// Re-encrypts the stored CAs if the keys in the key file have changed. A removed key stays in
    /// use until every standby scheduler has one of the file's keys.
    ///
    /// Returns a problem that names a standby if that standby lacks the newest of several keys.
    fn reencrypt_with_file_keys(
        &self,
        standbys: &[StandbyReport],
    ) -> Result<Option<CredentialProblem>, CertificateError> {
        let keys_in_use = self.sealing.in_use();
        if keys_in_use.is_empty() {
            return Ok(None);
        }
        let mut keys = self.sealing.keys_in_file()?;
        let fingerprints = Vec::from_iter(keys.iter().map(|key| Fingerprint::of(key)));
        let has_a_key = |standby: &StandbyReport| {
            fingerprints.iter().any(|key| standby.secrets.contains(key))
        };
        let can_retire = standbys.iter().all(has_a_key);
        if !can_retire {
            let retired: Vec<_> = keys_in_use
                .iter()
                .filter(|key| !keys.contains(key))
                .cloned()
                .collect();
            keys.extend(retired);
        }
        // Also compares the number of ciphertexts, because a key that was removed from the file
        // while no scheduler ran still has a stored ciphertext.
        if keys != keys_in_use || can_retire && self.opened().ciphertexts != keys.len() {
            let encrypted = sealing::encrypt(
                &self.sealing.open(&self.store.encrypted_cas()?)?,
                &keys,
            )?;
            self.store.put_encrypted_cas(encrypted.clone())?;
            self.sealing.open(&encrypted)?;
            self.change(|opened| opened.ciphertexts = keys.len());
            info!(
                keys = keys.len(),
                "encrypted the CAs with each key of the file"
            );
        }
        let is_rotating = keys.len() > 1;
        if !is_rotating {
            return Ok(None);
        }
        let newest = fingerprints.last();
        Ok(newest.and_then(|key| {
            StandbyReport::missing_secret_problem(standbys, key, self.sealing.option())
        }))
    }
}
