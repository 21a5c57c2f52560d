//! The authorities' private keys are encrypted in the state store, with a key that is not
//! there.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use etcd_api::sealed::{self, KeptAuthorities};
use etcd_config::{Options, Signer};
use rcgen::KeyPair;

use super::{CertificateError, write};
use crate::adapters::secrets;

/// As `openssl rand -hex 16` prints.
pub(super) const SHORTEST_KEY: usize = 32;
/// The key file beside the state store, if an operator gives no key.
const KEY_FILE: &str = "certificate-authorities.key";

/// Where the DC/OS package has the secret of `etcd.tls_ca_key_secret` put.
const SECRET_FILE: &str = "secrets/authorities.key";

/// Where the encryption key comes from.
pub(super) enum Sealing {
    /// A URL of the operator, and the key from there or why it could not be fetched.
    Url(String, Mutex<Result<Vec<u8>, String>>),
    /// A file of the operator.
    File(PathBuf),
    /// A file beside the state store, which is made when it is first needed.
    OwnFile(PathBuf),
}

/// Checks that the key decrypts the stored CAs, or could encrypt the first ones. Writes nothing.
pub(crate) async fn validate_key(
    options: &Options,
    sealed: Option<&str>,
) -> Result<(), CertificateError> {
    if !options.etcd.tls_enabled || options.signer() != Signer::Scheduler {
        return Ok(());
    }
    let sealing = Sealing::new(options);
    sealing.fetch().await;
    match sealed {
        Some(sealed) => sealing.open(sealed).map(drop),
        None => sealing.key().map(drop),
    }
}

impl Sealing {
    pub(super) fn new(options: &Options) -> Self {
        let scheduler = &options.scheduler;
        match (&options.etcd.tls_ca_key_uri, &scheduler.ca_key_file) {
            (Some(url), _) => {
                let not_yet = "not fetched yet".to_owned();
                Sealing::Url(url.clone(), Mutex::new(Err(not_yet)))
            }
            (None, Some(path)) => Sealing::File(path.clone()),
            (None, None) if !options.etcd.tls_ca_key_secret.is_empty() => {
                Sealing::File(SECRET_FILE.into())
            }
            (None, None) => Sealing::OwnFile(scheduler.state_dir.join(KEY_FILE)),
        }
    }

    /// Fetches the key. The one that is known stays until there is another.
    pub(super) async fn fetch(&self) {
        let Sealing::Url(url, key) = self else {
            return;
        };
        let fetched = secrets::read(url).await;
        let mut key = lock(key);
        if fetched.is_ok() || key.is_err() {
            *key = fetched;
        }
    }

    pub(super) fn seal(
        &self,
        kept: &KeptAuthorities,
    ) -> Result<String, CertificateError> {
        if let Sealing::OwnFile(path) = self
            && !path.exists()
        {
            make_key(path)?;
        }
        Ok(sealed::seal(kept, &self.key()?)?)
    }

    pub(super) fn open(&self, text: &str) -> Result<KeptAuthorities, CertificateError> {
        sealed::open(text, &self.key()?).ok_or(CertificateError::OtherKey)
    }

    fn key(&self) -> Result<Vec<u8>, CertificateError> {
        let (text, name) = match self {
            Sealing::Url(_, key) => {
                let key = lock(key).clone().map_err(CertificateError::NoKey)?;
                (key, "the key at etcd.tls_ca_key_uri".to_owned())
            }
            Sealing::File(path) | Sealing::OwnFile(path) => {
                let read = fs::read(path).map_err(|source| CertificateError::File {
                    path: path.clone(),
                    source,
                });
                (read?, path.display().to_string())
            }
        };
        if text.trim_ascii().len() < SHORTEST_KEY {
            return Err(CertificateError::ShortKey(name));
        }
        Ok(text)
    }
}

fn lock<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A key beside the state store, for operators who give none.
fn make_key(path: &Path) -> Result<(), CertificateError> {
    write(path, &KeyPair::generate()?.serialize_pem())?;
    tracing::warn!(
        file = %path.display(),
        "generated an encryption key for the CAs. Keep a copy of this file"
    );
    Ok(())
}
