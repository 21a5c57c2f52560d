//! The authorities' private keys are encrypted in the state store, with a key that is not
//! there.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use etcd_api::sealed::{self, KeptAuthorities};
use etcd_config::{Options, Signer};
use rcgen::KeyPair;

use super::{CertificateError, write};
use crate::adapters::credential_file::Fingerprint;
use crate::adapters::secrets;

/// As `openssl rand -hex 16` prints.
pub(super) const SHORTEST_KEY: usize = 32;
/// The key file beside the state store, if an operator gives no key.
const KEY_FILE: &str = "certificate-authorities.key";

/// Where the DC/OS package has the secret of `etcd.tls_ca_key_secret` put.
const SECRET_FILE: &str = "secrets/authorities.key";

/// The encryption key of the CAs.
pub(super) struct Sealing {
    source: Source,
    /// The key that has decrypted or encrypted them last. It outlives a file that becomes unusable.
    in_use: Mutex<Option<Vec<u8>>>,
    /// The key that was last seen below that one. The rotation continues if the old line is removed too early.
    added: Mutex<Option<Vec<u8>>>,
}

/// Where the encryption key comes from.
enum Source {
    /// A URL of the operator, and the key from there or why it could not be fetched.
    Url(String, Mutex<Result<Vec<u8>, String>>),
    /// A file of the operator.
    File(PathBuf),
    /// A file beside the state store, which is made when it is first needed.
    OwnFile(PathBuf),
}

/// Checks that the key decrypts the stored CAs, or could encrypt the first ones. Writes nothing. Returns the
/// fingerprints of the keys in its file.
pub(crate) async fn validate_key(
    options: &Options,
    sealed: Option<&str>,
) -> Result<Vec<Fingerprint>, CertificateError> {
    if options.signer() != Signer::Scheduler {
        return Ok(Vec::new());
    }
    let sealing = Sealing::new(options);
    sealing.fetch().await;
    let validated = sealing.read().and_then(|file| {
        if let Some(sealed) = sealed {
            sealing.open(sealed)?;
        }
        Ok(sealed::candidate_keys(&file)
            .into_iter()
            .map(Fingerprint::of)
            .collect())
    });
    if options.etcd.tls_enabled {
        validated
    } else {
        Ok(validated.unwrap_or_default())
    }
}

impl Sealing {
    pub(super) fn new(options: &Options) -> Self {
        let scheduler = &options.scheduler;
        let source = match (&options.etcd.tls_ca_key_uri, &scheduler.ca_key_file) {
            (Some(url), _) => {
                let not_yet = "not fetched yet".to_owned();
                Source::Url(url.clone(), Mutex::new(Err(not_yet)))
            }
            (None, Some(path)) => Source::File(path.clone()),
            (None, None) if !options.etcd.tls_ca_key_secret.is_empty() => {
                Source::File(SECRET_FILE.into())
            }
            (None, None) => Source::OwnFile(scheduler.state_dir.join(KEY_FILE)),
        };
        Sealing {
            source,
            in_use: Mutex::default(),
            added: Mutex::default(),
        }
    }

    /// Fetches the key. The one that is known stays until there is another.
    pub(super) async fn fetch(&self) {
        let Source::Url(url, key) = &self.source else {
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
        let mut in_use = lock(&self.in_use);
        let key = match &mut *in_use {
            Some(key) => key,
            none => {
                if let Source::OwnFile(path) = &self.source
                    && !path.exists()
                {
                    make_key(path)?;
                }
                none.insert(self.read()?.trim_ascii().to_vec())
            }
        };
        Ok(sealed::seal(kept, key)?)
    }

    pub(super) fn open(&self, text: &str) -> Result<KeptAuthorities, CertificateError> {
        let mut in_use = lock(&self.in_use);
        if let Some(kept) = in_use.as_ref().and_then(|key| sealed::open(text, key)) {
            return Ok(kept);
        }
        let file = self.read()?;
        let opened = sealed::candidate_keys(&file)
            .into_iter()
            .find_map(|key| Some((key, sealed::open(text, key)?)));
        let (key, kept) = opened.ok_or(CertificateError::OtherKey)?;
        *in_use = Some(key.to_vec());
        Ok(kept)
    }

    /// The key that an operator has added below the one in use.
    pub(super) fn new_key(&self) -> Result<Option<Vec<u8>>, CertificateError> {
        let Some(in_use) = lock(&self.in_use).clone() else {
            return Ok(None);
        };
        let file = self.read()?;
        let keys = sealed::candidate_keys(&file);
        let (whole, last) = (file.trim_ascii(), keys.last().copied().unwrap_or_default());
        let mut added = lock(&self.added);
        if whole == in_use || last == in_use {
            *added = None;
        } else if !keys.contains(&in_use.as_slice()) && added.as_deref() != Some(last) {
            return Err(CertificateError::OtherKey);
        } else if last.len() < SHORTEST_KEY {
            return Err(CertificateError::ShortKey("its last line".to_owned()));
        } else {
            *added = Some(last.to_vec());
        }
        Ok(added.clone())
    }

    /// The option that names the key.
    pub(super) fn option(&self) -> &'static str {
        match self.source {
            Source::Url(..) => "etcd.tls_ca_key_uri",
            Source::File(_) | Source::OwnFile(_) => "scheduler.ca_key_file",
        }
    }

    fn read(&self) -> Result<Vec<u8>, CertificateError> {
        let (text, name) = match &self.source {
            Source::Url(_, key) => {
                let key = lock(key).clone().map_err(CertificateError::NoKey)?;
                (key, "the key at etcd.tls_ca_key_uri".to_owned())
            }
            Source::File(path) | Source::OwnFile(path) => {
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
