//! The CAs and their encryption keys, for copies of the scheduler's state.

use std::sync::PoisonError;

use etcd_api::sealed::KeptAuthorities;
use etcd_config::Options;
use etcd_planner::model::state::Authority;

use super::key_file::{self, Key};
use super::sealing::Sealing;
use super::{CertificateError, Certificates};
use crate::adapters::secrets::SecretReader;

/// As [`Certificates::keys_for_reading`]. Empty if they cannot be read.
pub(crate) async fn provided_keys(options: &Options) -> Vec<Key> {
    let sealing = Sealing::new(options);
    sealing.fetch(&SecretReader::without_account()).await;
    sealing.initial_keys().unwrap_or_default()
}

impl Certificates {
    pub(crate) fn has_provided_key(&self) -> bool {
        self.sealing.is_provided()
    }

    /// Has a key at a URL fetched, unless that was done.
    pub(crate) async fn fetch_key(&self) {
        if self.sealing.initial_keys().is_err() {
            self.sealing.fetch(&self.secrets).await;
        }
    }

    /// The keys of copies, as a scheduler without state finds them. No comment is among them, since anyone who guessed it
    /// could read or forge a copy.
    pub(crate) fn keys_for_reading(&self) -> Result<Vec<Key>, CertificateError> {
        self.sealing.initial_keys()
    }

    /// Fails while the file has none of the CAs' keys.
    pub(crate) fn keys_for_writing(&self) -> Result<Vec<Key>, CertificateError> {
        let mut keys = self.sealing.keys_in_file()?;
        keys.retain(|key| key_file::lines(key).next().is_some());
        keys.extend(self.keys_for_reading()?);
        keys.sort();
        keys.dedup();
        Ok(keys)
    }

    /// Empty if there are none. It blocks.
    pub(crate) fn export(&self) -> Result<KeptAuthorities, CertificateError> {
        let _one_at_a_time = self.opening.lock().unwrap_or_else(PoisonError::into_inner);
        match self.store.encrypted_cas()?.as_slice() {
            [] => Ok(KeptAuthorities::new()),
            encrypted => self.sealing.open(encrypted),
        }
    }

    /// Replaces the CAs of a scheduler that has issued no certificate yet. It blocks.
    pub(crate) fn import(
        &self,
        cas: &KeptAuthorities,
        numbers: &Authority,
    ) -> Result<(), CertificateError> {
        let one_at_a_time = self.opening.lock().unwrap_or_else(PoisonError::into_inner);
        self.sealing.set_in_use(self.sealing.initial_keys()?);
        self.store.put_encrypted_cas(self.sealing.seal(cas)?)?;
        self.change(|opened| opened.key_problem = None);
        drop(one_at_a_time);
        self.open(numbers)
    }
}
