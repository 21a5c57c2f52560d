//! Tries the certificates, secrets and backup store that a proposal names, so that the gate can refuse it before a
//! member stops.

use std::time::Duration;

use etcd_config::{Change, Options, Refusal, Value};
use futures_util::future::join_all;

use super::zookeeper_place;
use crate::adapters::secrets::{SecretReader, Unusable};
use crate::controllers::backups::settings;
use crate::controllers::certificates::{self, api_tls};
use crate::controllers::workers::probe_store;
use crate::options_gate::{Binaries, Configuration, Findings, Proposal, Rule, Way};

/// The time limit of each check. They run at once, and a client waits 30 s for the answer.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Members begin to use other certificates, keys or passwords when one of these options changes.
const CERTIFICATE_OPTIONS: [&str; 6] = [
    "etcd.tls_enabled",
    "etcd.tls_certificate",
    "etcd.tls_ca_certificate",
    "etcd.tls_ca_key",
    "etcd.auth_enabled",
    "etcd.root_password",
];

/// Tries what the proposal changes, as far as a rule of its way depends on that.
pub(crate) async fn inspect(
    current: Option<&Configuration>,
    proposal: &Proposal,
    binaries: Binaries,
    secrets: &SecretReader,
) -> Findings {
    let (way, options) = (proposal.way, &proposal.requested);
    let changes = proposal.changes(current);
    let mut findings = Findings::from(binaries);

    let has_no_members = matches!(way, Way::FirstStart | Way::RestoredState);
    let changes_certificates = changes
        .iter()
        .any(|change| CERTIFICATE_OPTIONS.contains(&change.option));
    if Rule::Certificates.applies_to(way) && (has_no_members || changes_certificates) {
        findings.unusable_certificates = unusable_certificates(options, secrets).await;
    }
    if way == Way::FirstStart {
        findings
            .unusable_certificates
            .extend(unusable_api_certificate(options));
    }

    findings.lacks_backup_key = lacks_key_for_default_store(options, secrets).await;
    if let Some(current) = current
        && findings.lacks_backup_key
    {
        findings.lacked_backup_key =
            lacks_key_for_default_store(&current.options, secrets).await;
    }

    // Only the next scheduler has the new account, and so access to its secrets.
    if changes
        .iter()
        .any(|change| change.option.starts_with("service.service_account"))
    {
        return findings;
    }
    tokio::join!(
        async {
            if Rule::Secrets.applies_to(way) {
                findings.unreadable_secrets =
                    unreadable_secrets(options, &changes, secrets).await;
            }
        },
        async {
            if Rule::BackupStore.applies_to(way) {
                findings.unusable_store =
                    unusable_store(options, &changes, secrets).await;
            }
        },
    );
    findings
}

/// The certificates, keys and passwords of these options that members could not use.
pub(crate) async fn unusable_certificates(
    options: &Options,
    secrets: &SecretReader,
) -> Vec<Refusal> {
    let etcd = &options.etcd;
    let mut unusable = Vec::new();
    if etcd.tls_enabled {
        unusable.extend(certificates::validate_given(etcd, secrets).await.err());
    }
    if etcd.auth_enabled {
        unusable.extend(
            secrets
                .root_password(etcd.root_password.as_deref())
                .await
                .err(),
        );
    }
    unusable.into_iter().map(refusal).collect()
}

/// Whether a service with client certificates has credentials without a key for its default store. Credentials that
/// cannot be read let no backup be written, so they expose none.
async fn lacks_key_for_default_store(options: &Options, secrets: &SecretReader) -> bool {
    let backup = &options.backup;
    if !options.etcd.client_cert_auth
        || backup.store.is_some()
        || backup.credentials.is_none()
    {
        return false;
    }
    let read = tokio::time::timeout(
        TIMEOUT,
        settings::read(secrets, backup.credentials.as_deref()),
    )
    .await;
    matches!(read, Ok(Ok(settings)) if !etcd_backup::settings::has_key(&settings))
}

fn unusable_api_certificate(options: &Options) -> Option<Refusal> {
    let scheduler = &options.scheduler;
    let (certificate, key) = (
        scheduler.tls_certificate.as_ref()?,
        scheduler.tls_key.as_ref()?,
    );
    api_tls::judge(certificate, key).err().map(refusal)
}

fn refusal(unusable: Unusable) -> Refusal {
    Refusal {
        option: unusable.option,
        from: None,
        to: Value::Text(unusable.place),
        reason: unusable.why,
    }
}

async fn unreadable_secrets(
    options: &Options,
    changes: &[Change],
    secrets: &SecretReader,
) -> Vec<Refusal> {
    let etcd = &options.etcd;
    let reads = changes.iter().map(async |change| {
        let place = match change.option {
            "etcd.root_password" => &etcd.root_password,
            "etcd.tls_ca_certificate" => &etcd.tls_ca_certificate,
            "etcd.tls_ca_key" => &etcd.tls_ca_key,
            "etcd.tls_ca_key_uri" => &etcd.tls_ca_key_uri,
            "backup.credentials" => &options.backup.credentials,
            "scheduler.zookeeper_credentials" => {
                return check(change, zookeeper_place::place(options, secrets)).await;
            }
            _ => return None,
        };
        check(change, secrets.read(place.as_ref()?)).await
    });
    join_all(reads).await.into_iter().flatten().collect()
}

async fn unusable_store(
    options: &Options,
    changes: &[Change],
    secrets: &SecretReader,
) -> Option<Refusal> {
    let change = changes
        .iter()
        .find(|change| matches!(change.option, "backup.store" | "backup.credentials"))?;
    check(change, probe_store(options, secrets)).await
}

/// Refuses the change if `attempt` fails or takes too long.
async fn check<T>(
    change: &Change,
    attempt: impl Future<Output = Result<T, impl ToString>>,
) -> Option<Refusal> {
    let reason = match tokio::time::timeout(TIMEOUT, attempt).await {
        Ok(Ok(_)) => return None,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {TIMEOUT:?}"),
    };
    Some(Refusal {
        option: change.option,
        from: Some(change.from.clone()),
        to: change.to.clone(),
        reason,
    })
}
