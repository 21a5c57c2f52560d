//! The authorities' private keys are encrypted in the state store, with a key that is not
//! there.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use etcd_api::sealed::{self, KeptAuthorities};
use etcd_config::{Options, Signer};
use rcgen::KeyPair;

use super::key_file::{self, Key, MIN_KEY_BYTES};
use super::{CertificateError, write};
use crate::adapters::credential_file::Fingerprint;
use crate::adapters::secrets::SecretReader;

/// The key file beside the state store, if an operator gives no key.
pub(crate) const KEY_FILE: &str = "certificate-authorities.key";

/// Where the DC/OS package has the secret of `etcd.tls_ca_key_secret` put.
const SECRET_FILE: &str = "secrets/authorities.key";

/// The encryption key of the CAs.
pub(super) struct Sealing {
    source: Source,
    /// The keys of the stored ciphertexts, as far as they are known. They outlive a file that becomes unusable.
    in_use: Mutex<Vec<Key>>,
    /// Every key that has been in use in this process, so that a rotation can be undone after its last step.
    known: Mutex<Vec<Key>>,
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
    secrets: &SecretReader,
    sealed: &[String],
) -> Result<Vec<Fingerprint>, CertificateError> {
    if options.signer() != Signer::Scheduler {
        return Ok(Vec::new());
    }
    let sealing = Sealing::new(options);
    sealing.fetch(secrets).await;
    let validated = sealing.read().and_then(|file| {
        if !sealed.is_empty() {
            sealing.open(sealed)?;
        }
        sealing.keys_in_file()?;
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
            known: Mutex::default(),
        }
    }

    /// Fetches the key. The one that is known stays until there is another.
    pub(super) async fn fetch(&self, secrets: &SecretReader) {
        let Source::Url(url, key) = &self.source else {
            return;
        };
        let fetched = secrets.read(url).await;
        let mut key = lock(key);
        if fetched.is_ok() || key.is_err() {
            *key = fetched;
        }
    }

    /// One ciphertext for each key in use.
    pub(super) fn seal(
        &self,
        kept: &KeptAuthorities,
    ) -> Result<Vec<String>, CertificateError> {
        if self.in_use().is_empty() {
            if let Source::OwnFile(path) = &self.source
                && !path.exists()
            {
                make_key(path)?;
            }
            self.set_in_use(self.keys_in_file()?);
        }
        encrypt(kept, &self.in_use())
    }

    pub(super) fn open(
        &self,
        texts: &[String],
    ) -> Result<KeptAuthorities, CertificateError> {
        let file = self.read();
        let mut keys = lock(&self.known).clone();
        keys.extend(
            file.iter()
                .flat_map(|file| sealed::candidate_keys(file))
                .map(Key::from),
        );
        let open = |text: &String| {
            keys.iter()
                .find_map(|key| Some((key.clone(), sealed::open(text, key)?)))
        };
        let (in_use, mut opened): (Vec<Key>, Vec<KeptAuthorities>) =
            texts.iter().filter_map(open).unzip();
        let kept = opened
            .pop()
            .ok_or_else(|| file.err().unwrap_or(CertificateError::OtherKey))?;
        self.set_in_use(in_use);
        Ok(kept)
    }

    pub(super) fn in_use(&self) -> Vec<Key> {
        lock(&self.in_use).clone()
    }

    pub(super) fn set_in_use(&self, keys: Vec<Key>) {
        let mut known = lock(&self.known);
        for key in &keys {
            if !known.contains(key) {
                known.push(key.clone());
            }
        }
        drop(known);
        *lock(&self.in_use) = keys;
    }

    /// Whether an operator has provided the key, and so may have a copy of it.
    pub(super) fn is_provided(&self) -> bool {
        !matches!(self.source, Source::OwnFile(_))
    }

    /// The keys that a scheduler without state finds in the file.
    pub(super) fn initial_keys(&self) -> Result<Vec<Key>, CertificateError> {
        key_file::initial_keys(&self.read()?)
    }

    /// The oldest first. Never empty.
    pub(super) fn keys_in_file(&self) -> Result<Vec<Key>, CertificateError> {
        let file = self.read()?;
        match lock(&self.known).as_slice() {
            [] => key_file::initial_keys(&file),
            known => key_file::keys(&file, known),
        }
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
        if text.trim_ascii().len() < MIN_KEY_BYTES {
            return Err(CertificateError::ShortKey(name));
        }
        Ok(text)
    }
}

pub(super) fn encrypt(
    kept: &KeptAuthorities,
    keys: &[Key],
) -> Result<Vec<String>, CertificateError> {
    keys.iter()
        .map(|key| Ok(sealed::seal(kept, key)?))
        .collect()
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
