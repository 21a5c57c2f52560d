//! Computes keyed digests of the secrets in every credential file that the options name.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::path::PathBuf;

use etcd_config::{Options, Value, option_table, text_file};
use serde::{Deserialize, Serialize};

use crate::adapters::retired_secrets::{PASSWORD_ITERATIONS, TokenId, digest};

pub(super) const TOKEN_FILE_OPTION: &str = "scheduler.token_file";
pub(super) const ROOT_PASSWORD_OPTION: &str = "etcd.root_password";

/// The options that can contain a path, but do not name a credential file on the scheduler's host.
/// Every other option with a path counts as a credential file, so that a new one cannot be
/// forgotten.
const NON_CREDENTIAL_OPTIONS: [&str; 9] = [
    "service.name",
    "service.service_account_secret",
    "etcd.tls_ca_key_secret",
    "backup.restore_from",
    "scheduler.state_dir",
    "scheduler.executor",
    "scheduler.etcd_dir",
    // These two files are on the agents, not on the scheduler's host.
    "etcd.tls_certificate",
    "etcd.tls_key",
];

/// The options, apart from `etcd.root_password`, whose files contain passwords that a person may
/// have chosen. Their digests are stretched to slow down guessing.
const PASSWORD_OPTIONS: [&str; 3] = [
    "backup.credentials",
    "scheduler.mesos_credential",
    "scheduler.zookeeper_credentials",
];

/// The prefix that marks a stretched digest, which was hashed again with many iterations.
const STRETCHED_PREFIX: char = 's';

/// Returns the path of each credential file, by the name of its option.
pub(crate) fn credential_files(options: &Options) -> BTreeMap<&'static str, PathBuf> {
    let rows = option_table().filter(|row| !NON_CREDENTIAL_OPTIONS.contains(&row.name));
    rows.filter_map(|row| match (row.value)(options) {
        _ if row.name == "scheduler.zookeeper_credentials" => {
            let file = options.scheduler.zookeeper_credentials_file()?;
            Some((row.name, file.to_owned()))
        }
        Value::Text(path) if path.starts_with('/') || row.kind.type_name() == "path" => {
            Some((row.name, path.into()))
        }
        _ => None,
    })
    .collect()
}

/// Whether the option names a certificate or key that may differ between the schedulers' hosts.
pub(super) fn is_host_specific(option: &str) -> bool {
    matches!(
        option,
        "scheduler.tls_certificate"
            | "scheduler.tls_key"
            | "scheduler.mesos_certificate"
            | "scheduler.mesos_key"
    )
}

/// The digest of one secret in a credential file: a line, a certificate or a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct SecretDigest {
    pub(super) digest: String,
    /// Whether a standby must have exactly this secret. If false, any secret that the remote
    /// service accepts will do, and the standby tests its own.
    pub(super) is_required: bool,
}

impl SecretDigest {
    /// Stretches the digest of a password with many iterations, to slow down guessing. The input is
    /// the fast digest that release 1.4.0 stored, so stored digests can be converted without
    /// knowing the password.
    pub(super) fn stretched(mut self, option: &str, key: &str) -> Self {
        if PASSWORD_OPTIONS.contains(&option)
            && !self.is_required
            && !self.digest.starts_with(STRETCHED_PREFIX)
        {
            self.digest = format!(
                "{STRETCHED_PREFIX}{}",
                digest(self.digest.as_bytes(), key, PASSWORD_ITERATIONS)
            );
        }
        self
    }
}

/// The digests of the secrets in each credential file, by the name of its option.
pub(super) type Digests = BTreeMap<String, BTreeSet<SecretDigest>>;

/// The digests of all credential files at one point in time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct DigestSnapshot {
    pub(super) digests: Digests,
    /// Maps the digest of each line of the token file to the digest of that line's [`TokenId`].
    pub(super) token_ids: BTreeMap<String, String>,
}

impl DigestSnapshot {
    /// Reads and digests the credential files. Skips files that cannot be read, because the
    /// components that use them report the error.
    pub(super) fn read(files: &BTreeMap<&'static str, PathBuf>, key: &str) -> Self {
        let mut snapshot = DigestSnapshot::default();
        // Only regular files are read, because a pipe can be read only once.
        for (option, path) in files.iter().filter(|(_, path)| path.is_file()) {
            if let Ok(content) = std::fs::read(path) {
                snapshot.add_file(option, &content, key);
            }
        }
        snapshot
    }

    pub(super) fn add_file(&mut self, option: &str, content: &[u8], key: &str) {
        // Ignores an empty file, because a file is briefly empty while it is rewritten. Only the
        // token file may be empty on purpose.
        if option != TOKEN_FILE_OPTION && content.trim_ascii().is_empty() {
            return;
        }
        let secrets = self.digests.entry(option.to_owned()).or_default();
        for part in split_into_secrets(option, content) {
            let secret = digest_secret(option, &part, key);
            if option == TOKEN_FILE_OPTION {
                self.token_ids
                    .insert(secret.digest.clone(), TokenId::of_line(&part).digest(key));
            }
            secrets.insert(secret);
        }
    }
}

fn split_into_secrets(option: &str, content: &[u8]) -> Vec<String> {
    let text =
        text_file::decode(content).unwrap_or_else(|_| hex::encode(content.trim_ascii()));
    let blocks = pem::parse_many(&text).unwrap_or_default();
    if option == ROOT_PASSWORD_OPTION {
        vec![text.trim().to_owned()]
    } else if blocks.is_empty() || option == "scheduler.ca_key_file" {
        text.lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(str::to_owned)
            .collect()
    } else {
        blocks.iter().map(pem::encode).collect()
    }
}

fn digest_secret(option: &str, part: &str, key: &str) -> SecretDigest {
    let iterations = if option == ROOT_PASSWORD_OPTION {
        PASSWORD_ITERATIONS
    } else {
        NonZeroU32::MIN
    };
    let is_required = match option {
        "scheduler.ca_key_file"
        | "scheduler.zookeeper_credentials"
        | "scheduler.mesos_credential" => false,
        "backup.credentials" => part.contains("AGE_SECRET_KEY"),
        _ => true,
    };
    SecretDigest {
        digest: digest(part.as_bytes(), key, iterations),
        is_required,
    }
    .stretched(option, key)
}
