//! What the source has, and which options the service needs for it.

use std::{fmt, io};

use etcd_api::keys::{KeyCounts, size};
use etcd_api::status::ServiceStatus;
use etcd_keys::{Database, looks};
use serde::Serialize;
use serde_json::Value;

use super::v2;
use crate::output::one_line;

#[derive(Serialize)]
pub(super) struct Preview {
    version: String,
    database_bytes: u64,
    #[serde(flatten)]
    counts: KeyCounts,
    auth_enabled: bool,
    v2_keys: usize,
    v2: String,
    /// Without these changes, the migration is refused.
    pub(super) required: Vec<String>,
    /// Without these, clients of the source would fail.
    advised: Vec<String>,
}

/// `options` is the service's section `etcd`.
pub(super) fn of(
    database: &Database,
    version: String,
    v2: &v2::Keys,
    service: &ServiceStatus,
    options: &Value,
) -> io::Result<Preview> {
    let minor = |version: &str| version.split('.').nth(1)?.parse::<u32>().ok();
    let (mut required, mut advised) = (Vec::new(), Vec::new());
    let oldest = service
        .pods
        .iter()
        .filter_map(|pod| minor(pod.etcd_version.as_ref()?))
        .min();
    if oldest.is_some() && oldest < minor(&version) {
        required.push(format!("Upgrade this service to etcd {version}"));
    }
    if Some(database.live_bytes() >> 20) >= options["quota"].as_u64() {
        required.push(format!(
            "Set etcd.quota above {}",
            database.live_bytes().div_ceil(1 << 20)
        ));
    }
    required.extend(auth_obstacle(database.has_auth(), options));
    let mut largest = 0;
    database.keys(0, &mut |_, key| {
        largest = key
            .now
            .map_or(0, |version| version.stored_bytes)
            .max(largest);
        Ok(())
    })?;
    if Some(largest) > options["max_request_bytes"].as_u64() {
        advised.push(format!(
            "Set etcd.max_request_bytes above {largest}, the size of the largest key"
        ));
    }
    if database.has_auth() && options["auth_enabled"] != true {
        advised
            .push("Set etcd.auth_enabled, or authentication will be disabled".to_owned());
    }
    Ok(Preview {
        version,
        database_bytes: database.file_bytes,
        counts: looks::counts(database)?,
        auth_enabled: database.has_auth(),
        v2_keys: v2.count(),
        v2: v2.to_string(),
        required,
        advised,
    })
}

fn auth_obstacle(has_auth: bool, options: &Value) -> Option<String> {
    (has_auth && options["client_cert_auth"] != true).then(|| "Set etcd.tls_enabled and etcd.client_cert_auth, with which the scheduler logs in".to_owned())
}

impl fmt::Display for Preview {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let KeyCounts {
            revision,
            keys,
            leased_keys,
            leases,
            users,
            ..
        } = &self.counts;
        let auth = if self.auth_enabled {
            "enabled"
        } else {
            "disabled"
        };
        writeln!(
            formatter,
            "Source: etcd {}, {}, revision {revision}",
            one_line(&self.version),
            size(self.database_bytes)
        )?;
        writeln!(
            formatter,
            "Keys: {keys} ({leased_keys} leased)\nLeases: {leases}\nUsers: {} (authentication {auth})\nv2 keys: {}",
            users.len(),
            self.v2
        )?;
        self.required
            .iter()
            .try_for_each(|line| writeln!(formatter, "Required: {line}."))?;
        self.advised
            .iter()
            .try_for_each(|line| writeln!(formatter, "Advised: {line}."))
    }
}
