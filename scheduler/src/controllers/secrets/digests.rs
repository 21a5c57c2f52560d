//! Keyed digests of every credential file that the options name.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::path::PathBuf;

use etcd_config::{Options, Value, option_table, text_file};
use serde::{Deserialize, Serialize};

use crate::adapters::retired_secrets::{PASSWORD_ITERATIONS, TokenId, digest};

pub(super) const TOKENS: &str = "scheduler.token_file";
pub(super) const ROOT_PASSWORD: &str = "etcd.root_password";

/// Any other option with a path is a credential file, so a new one cannot be forgotten.
const NO_CREDENTIALS: [&str; 9] = [
    "service.name",
    "service.service_account_secret",
    "etcd.tls_ca_key_secret",
    "backup.restore_from",
    "scheduler.state_dir",
    "scheduler.executor",
    "scheduler.etcd_dir",
    // These are on the agents.
    "etcd.tls_certificate",
    "etcd.tls_key",
];

/// Besides that of `root`, these files have passwords that people may have chosen.
const WITH_PASSWORDS: [&str; 3] = [
    "backup.credentials",
    "scheduler.mesos_credential",
    "scheduler.zookeeper_credentials",
];

/// Begins a digest that was stretched.
const STRETCHED: char = 's';

/// The credential files, by option.
pub(crate) fn files(options: &Options) -> BTreeMap<&'static str, PathBuf> {
    let rows = option_table().filter(|row| !NO_CREDENTIALS.contains(&row.name));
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

/// Each host may have a certificate of its own.
pub(super) fn is_host_specific(option: &str) -> bool {
    matches!(
        option,
        "scheduler.tls_certificate"
            | "scheduler.tls_key"
            | "scheduler.mesos_certificate"
            | "scheduler.mesos_key"
    )
}

/// One line, certificate or key of a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Secret {
    pub(super) digest: String,
    /// Otherwise any secret will do that its peer accepts, which a standby tries.
    pub(super) is_required: bool,
}

impl Secret {
    /// Makes guesses slow. It starts from the digest that 1.4.0 has stored, so it needs no secret.
    pub(super) fn stretched(mut self, option: &str, key: &str) -> Self {
        if WITH_PASSWORDS.contains(&option)
            && !self.is_required
            && !self.digest.starts_with(STRETCHED)
        {
            self.digest = format!(
                "{STRETCHED}{}",
                digest(self.digest.as_bytes(), key, PASSWORD_ITERATIONS)
            );
        }
        self
    }
}

/// By option.
pub(super) type Digests = BTreeMap<String, BTreeSet<Secret>>;

/// All credential files at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Snapshot {
    pub(super) digests: Digests,
    /// The digest of each line's [`TokenId`], by that of the line.
    pub(super) token_ids: BTreeMap<String, String>,
}

impl Snapshot {
    /// Leaves out the files that cannot be read. Their users report that.
    pub(super) fn read(files: &BTreeMap<&'static str, PathBuf>, key: &str) -> Self {
        let mut snapshot = Snapshot::default();
        // A pipe can be read only once.
        for (option, path) in files.iter().filter(|(_, path)| path.is_file()) {
            if let Ok(content) = std::fs::read(path) {
                snapshot.add(option, &content, key);
            }
        }
        snapshot
    }

    pub(super) fn add(&mut self, option: &str, content: &[u8], key: &str) {
        // A file is empty for a moment while it is rewritten. Only the token file may stay so.
        if option != TOKENS && content.trim_ascii().is_empty() {
            return;
        }
        let secrets = self.digests.entry(option.to_owned()).or_default();
        for part in parts(option, content) {
            let secret = secret(option, &part, key);
            if option == TOKENS {
                self.token_ids
                    .insert(secret.digest.clone(), TokenId::of_line(&part).digest(key));
            }
            secrets.insert(secret);
        }
    }
}

fn parts(option: &str, content: &[u8]) -> Vec<String> {
    let text =
        text_file::decode(content).unwrap_or_else(|_| hex::encode(content.trim_ascii()));
    let blocks = pem::parse_many(&text).unwrap_or_default();
    if option == ROOT_PASSWORD {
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

fn secret(option: &str, part: &str, key: &str) -> Secret {
    let iterations = if option == ROOT_PASSWORD {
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
    Secret {
        digest: digest(part.as_bytes(), key, iterations),
        is_required,
    }
    .stretched(option, key)
}
