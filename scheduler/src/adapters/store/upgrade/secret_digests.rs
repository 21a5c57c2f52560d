//! Applies key stretching to the password digests of release 1.4.0, which were fast to compute and
//! so allowed brute-force guessing. The stored digest itself is stretched, so the passwords are not
//! needed.

use serde_json::{Value, json};

use crate::adapters::retired_secrets::{PASSWORD_ITERATIONS, digest};
use crate::adapters::store::{Entry, Store, StoreError};

const KEY: &str = "secret-digests";

/// The options whose files contained passwords in release 1.4.0.
const PASSWORD_OPTIONS: [&str; 3] = [
    "backup.credentials",
    "scheduler.mesos_credential",
    "scheduler.zookeeper_credentials",
];

/// The prefix of a digest that has been stretched.
const STRETCHED_PREFIX: char = 's';

impl Store {
    pub(super) fn upgrade_secret_digests(&self) -> Result<(), StoreError> {
        let stored = Entry::<Value>::read(self, KEY)?;
        let key = stored["key"].as_str().unwrap_or_default();
        let mut converted = stored.clone();
        for list in ["current", "kept", "retired"] {
            for option in PASSWORD_OPTIONS {
                let secrets = converted.pointer_mut(&format!("/{list}/{option}"));
                if let Some(Value::Array(secrets)) = secrets {
                    secrets.iter_mut().for_each(|secret| stretch(secret, key));
                }
            }
        }
        if converted == stored {
            return Ok(());
        }
        Entry::write(self, KEY, &converted)
    }
}

fn stretch(secret: &mut Value, key: &str) {
    if let Some(fast_digest) = secret["digest"].as_str()
        && !fast_digest.starts_with(STRETCHED_PREFIX)
        && secret["is_required"] == false
    {
        let stretched = digest(fast_digest.as_bytes(), key, PASSWORD_ITERATIONS);
        secret["digest"] = json!(format!("{STRETCHED_PREFIX}{stretched}"));
    }
}
