//! The CAs, encrypted once with each key. The first ciphertext also has an entry of its own, which is rewritten with them:
//! the store deletes no entry, and a retired key would open an outdated one.

use serde::{Deserialize, Serialize};

use super::{Store, StoreError, TARGET_LIMIT_BYTES};

const KEY: &str = "certificate-authorities-by-key";
const WHAT: &str = "the CAs";
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Ciphertexts {
    format: u32,
    /// They count only while the first one is that of [`Store::authorities`].
    all: Vec<String>,
}

impl Store {
    /// Empty if there are no CAs.
    pub(crate) fn encrypted_cas(&self) -> Result<Vec<String>, StoreError> {
        let first = self.authorities()?;
        let stored: Option<Ciphertexts> = self.value(KEY, WHAT)?;
        let stored = stored.filter(|stored| {
            stored.format == FORMAT && stored.all.first() == first.as_ref()
        });
        Ok(stored.map_or(Vec::from_iter(first), |stored| stored.all))
    }

    /// A crash between the two writes leaves only the first ciphertext.
    pub(crate) fn put_encrypted_cas(&self, all: Vec<String>) -> Result<(), StoreError> {
        if let Some(first) = all.first() {
            self.put_authorities(first)?;
        }
        self.put_value(
            KEY,
            WHAT,
            &Ciphertexts {
                format: FORMAT,
                all,
            },
            TARGET_LIMIT_BYTES,
        )
    }
}
