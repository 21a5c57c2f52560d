//! Exports and imports the CAs, and provides their encryption keys, for the copies of the
//! scheduler's state in the backup store.

use etcd_api::sealed::KeptAuthorities;
use etcd_config::Options;
use etcd_planner::model::state::Authority;

use super::key_file::{self, Key};
use super::sealing::Sealing;
use super::{CertificateError, Certificates};
use crate::adapters::secrets::SecretReader;

/// Returns the keys that decrypt state copies, like [`Certificates::keys_for_reading`] but from the
/// options alone. Returns an empty list if the keys cannot be read.
pub(crate) async fn provided_keys(options: &Options) -> Vec<Key> {
    let sealing = Sealing::new(options);
    sealing.fetch(&SecretReader::without_account()).await;
    sealing.initial_keys().unwrap_or_default()
}

impl Certificates {
    /// Whether an operator has provided the key that encrypts the CAs.
    pub(crate) fn has_provided_key(&self) -> bool {
        self.sealing.is_provided()
    }

    /// Fetches the CA encryption key if it comes from a URL and has not been fetched yet.
    pub(crate) async fn fetch_key(&self) {
        if self.sealing.initial_keys().is_err() {
            self.sealing.fetch(&self.secrets).await;
        }
    }

    /// Returns the keys that decrypt state copies, as a scheduler without state finds them in the
    /// key file. A comment line never counts as a key, because anyone who guessed the comment could
    /// read or forge a copy.
    pub(crate) fn keys_for_reading(&self) -> Result<Vec<Key>, CertificateError> {
        self.sealing.initial_keys()
    }

    /// Returns the keys with which a new state copy is encrypted. Fails while the key file contains
    /// none of the keys that the CAs are encrypted with.
    pub(crate) fn keys_for_writing(&self) -> Result<Vec<Key>, CertificateError> {
        let mut keys = self.sealing.keys_in_file()?;
        keys.retain(|key| key_file::key_lines(key).next().is_some());
        keys.extend(self.keys_for_reading()?);
        keys.sort();
        keys.dedup();
        Ok(keys)
    }

    /// Returns the decrypted CAs from the state store, or an empty map if it has none. This
    /// function blocks.
    pub(crate) fn export(&self) -> Result<KeptAuthorities, CertificateError> {
        let _one_at_a_time = self.opening.lock();
        match self.store.encrypted_cas()?.as_slice() {
            [] => Ok(KeptAuthorities::new()),
            encrypted => self.sealing.open(encrypted),
        }
    }

    /// Replaces the CAs of a scheduler that has issued no certificate yet. This function blocks.
    pub(crate) fn import(
        &self,
        cas: &KeptAuthorities,
        ca_generations: &Authority,
    ) -> Result<(), CertificateError> {
        let one_at_a_time = self.opening.lock();
        self.sealing.set_in_use(self.sealing.initial_keys()?);
        self.store.put_encrypted_cas(self.sealing.seal(cas)?)?;
        self.change(|opened| opened.key_problem = None);
        drop(one_at_a_time);
        self.open(ca_generations)
    }
}
