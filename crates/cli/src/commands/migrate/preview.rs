//! The preview of `migrate`: what the source cluster contains, and which options this service needs
//! to take over that data.

use std::{fmt, io};

use etcd_api::keys::{KeyCounts, format_size};
use etcd_api::status::ServiceStatus;
use etcd_keys::migration::MemberReport;
use etcd_keys::{Database, key_listing};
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
    members: MemberReport,
    /// This service's current data, which the migration replaces.
    replaces: Option<Contents>,
    /// Changes that the operator must make first. The migration is refused while there are any.
    pub(super) required: Vec<String>,
    /// Recommended changes, without which clients of the source would fail after the migration.
    advised: Vec<String>,
}

/// The state of this service before the migration.
pub(super) struct Destination {
    pub(super) service: ServiceStatus,
    /// The `etcd` section of the service's options.
    pub(super) options: Value,
    /// A summary of the service's current data, or `None` if no member responds.
    pub(super) contents: Option<Contents>,
}

impl Destination {
    pub(super) fn has_v2(&self) -> bool {
        self.options["enable_v2"] == true
    }
}

#[derive(Clone, Copy, Serialize)]
pub(super) struct Contents {
    pub(super) revision: i64,
    pub(super) database_bytes: u64,
    /// The number of keys. `None` if they were not counted, as in a large database.
    pub(super) keys: Option<u64>,
}

pub(super) fn describe_replaced(contents: Option<&Contents>) -> String {
    let Some(&Contents {
        revision,
        database_bytes,
        keys,
    }) = contents
    else {
        return "This service: no member says what it holds. ITS KEYS WILL BE REPLACED"
            .to_owned();
    };
    let amount = match keys {
        Some(0) => return format!("This service: no keys, revision {revision}"),
        Some(keys) => keys.to_string(),
        None => format!("{} OF", format_size(database_bytes)),
    };
    format!(
        "This service: {amount} KEYS WILL BE REPLACED, with all that clients have written here (revision {revision})"
    )
}

/// Returns the error message that blocks the migration if members of the source differ or could not
/// be compared.
pub(super) fn member_obstacle(members: &MemberReport) -> Option<String> {
    (!members.problems.is_empty()).then(|| {
        format!(
            "{}. Repair the source, or add the URLs of unreachable members to --from. To ignore members, name them in \
             --skip-members, and in --from one that has all writes",
            members.problems.join(". ")
        )
    })
}

pub(super) fn describe_members(members: &MemberReport) -> String {
    let mut text = format!(
        "Members of the source: {} equal ({})",
        members.equal.len(),
        members.equal.join(", ")
    );
    if !members.skipped.is_empty() {
        text += &format!(", skipped: {}", members.skipped.join(", "));
    }
    if !members.problems.is_empty() {
        text += &format!(", {} DIFFERENT OR NOT COMPARED", members.problems.len());
    }
    text
}

pub(super) fn build(
    database: &Database,
    version: String,
    v2: &v2::Keys,
    members: MemberReport,
    destination: &Destination,
) -> io::Result<Preview> {
    let Destination {
        service,
        options,
        contents,
    } = destination;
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
    required.extend(member_obstacle(&members));
    let bytes =
        database.live_bytes() + v2.v3_sizes().map(|(_, bytes)| bytes).sum::<u64>();
    if Some(bytes >> 20) >= options["quota"].as_u64() {
        required.push(format!("Set etcd.quota above {}", bytes.div_ceil(1 << 20)));
    }
    if let Some((key, bytes)) = v2.v3_sizes().max_by_key(|(_, bytes)| *bytes)
        && Some(bytes) > options["max_request_bytes"].as_u64()
    {
        required.push(format!(
            "Set etcd.max_request_bytes above {bytes}, which the v2 key {} needs",
            one_line(key)
        ));
    }
    required.extend(auth_obstacle(database.has_auth(), options));
    let mut largest = 0;
    database.for_each_key(0, &mut |_, key| {
        largest = key
            .current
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
        required.push(
            "Set etcd.auth_enabled, or authentication would be disabled".to_owned(),
        );
    }
    Ok(Preview {
        version,
        database_bytes: database.file_bytes,
        counts: key_listing::counts(database)?,
        auth_enabled: database.has_auth(),
        v2_keys: v2.count(),
        v2: v2.describe(destination.has_v2()),
        members,
        replaces: *contents,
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
            format_size(self.database_bytes)
        )?;
        writeln!(
            formatter,
            "Keys: {keys} ({leased_keys} leased)\nLeases: {leases}\nUsers: {} (authentication {auth})\nv2 keys: {}",
            users.len(),
            self.v2
        )?;
        writeln!(formatter, "{}", describe_members(&self.members))?;
        writeln!(formatter, "{}", describe_replaced(self.replaces.as_ref()))?;
        self.required
            .iter()
            .try_for_each(|line| writeln!(formatter, "Required: {line}."))?;
        self.advised
            .iter()
            .try_for_each(|line| writeln!(formatter, "Advised: {line}."))
    }
}
