//! Stores the CAs, encrypted separately with each encryption key.
//!
//! The first ciphertext is also stored in an entry of its own, which is always rewritten together
//! with the list. The store never deletes entries, so an outdated copy would otherwise remain that
//! a retired key could decrypt.

use serde::{Deserialize, Serialize};

use super::{Store, StoreError, TARGET_LIMIT_BYTES};

const KEY: &str = "certificate-authorities-by-key";
const ENTRY_DESCRIPTION: &str = "the CAs";
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Ciphertexts {
    format: u32,
    /// One ciphertext per encryption key. The list is valid only while its first item equals
    /// [`Store::authorities`].
    all: Vec<String>,
}

impl Store {
    /// Returns the CAs as one ciphertext per encryption key, or an empty list if there are no CAs.
    pub(crate) fn encrypted_cas(&self) -> Result<Vec<String>, StoreError> {
        let first = self.authorities()?;
        let stored: Option<Ciphertexts> = self.value(KEY, ENTRY_DESCRIPTION)?;
        if let Some(stored) = stored
            && stored.format == FORMAT
            && stored.all.first() == first.as_ref()
        {
            return Ok(stored.all);
        }
        Ok(Vec::from_iter(first))
    }

    /// Stores the CAs as one ciphertext per encryption key. This takes two writes, and after a
    /// crash between them only the first ciphertext is valid.
    pub(crate) fn put_encrypted_cas(&self, all: Vec<String>) -> Result<(), StoreError> {
        if let Some(first) = all.first() {
            self.put_authorities(first)?;
        }
        self.put_value(
            KEY,
            ENTRY_DESCRIPTION,
            &Ciphertexts {
                format: FORMAT,
                all,
            },
            TARGET_LIMIT_BYTES,
        )
    }
}
