//! Tests the certificates, secrets and backup store that proposed options name, so that the options
//! gate can refuse the change before a member is stopped.

mod backup_store;

use std::time::Duration;

use etcd_config::{Change, Options, Refusal, Value};
use futures_util::future::join_all;

use self::backup_store::lacks_key_for_default_store;
use super::zookeeper_location;
use crate::adapters::secrets::{SecretReader, Unusable};
use crate::adapters::store::Fence;
use crate::controllers::certificates::{self, api_tls};
use crate::options_gate::{
    Binaries, Configuration, InspectionFindings, Proposal, ProposalKind, Rule,
};

/// The timeout of each check. The checks run concurrently, and an API client waits 30 s for the
/// response.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);

/// Members begin to use other certificates, keys or passwords when one of these options changes.
const CERTIFICATE_OPTIONS: [&str; 6] = [
    "etcd.tls_enabled",
    "etcd.tls_certificate",
    "etcd.tls_ca_certificate",
    "etcd.tls_ca_key",
    "etcd.auth_enabled",
    "etcd.root_password",
];

/// What the checks need in order to read secrets and to write to the backup store.
#[derive(Clone, Copy)]
pub(crate) struct InspectionAccess<'a> {
    pub(crate) secrets: &'a SecretReader,
    /// Blocks writes to the backup store unless this scheduler holds the state store's lock.
    pub(crate) fence: &'a Fence,
}

/// Tests the certificates, secrets and backup store that the proposal changes. A test is skipped if
/// the gate's rule that needs its result does not apply to this kind of proposal.
pub(crate) async fn inspect(
    current: Option<&Configuration>,
    proposal: &Proposal,
    binaries: Binaries,
    access: InspectionAccess<'_>,
) -> InspectionFindings {
    let (kind, options, secrets) = (proposal.kind, &proposal.requested, access.secrets);
    let changes = proposal.changes(current);
    let mut findings = InspectionFindings::from(binaries);

    let has_no_members =
        matches!(kind, ProposalKind::FirstStart | ProposalKind::RestoredState);
    let changes_certificates = changes
        .iter()
        .any(|change| CERTIFICATE_OPTIONS.contains(&change.option));
    if Rule::Certificates.applies_to(kind) && (has_no_members || changes_certificates) {
        findings.unusable_certificates = unusable_certificates(options, secrets).await;
    }
    if kind == ProposalKind::FirstStart {
        findings
            .unusable_certificates
            .extend(unusable_api_certificate(options));
    }

    findings.lacks_backup_key = lacks_key_for_default_store(options, secrets).await;
    if let Some(current) = current
        && findings.lacks_backup_key
    {
        findings.current_lacks_backup_key =
            lacks_key_for_default_store(&current.options, secrets).await;
    }

    // If the service account changes, the secrets cannot be tested here: only the next scheduler
    // process has the new account and can read its secrets.
    if changes
        .iter()
        .any(|change| change.option.starts_with("service.service_account"))
    {
        return findings;
    }
    let changed = |option| changes.iter().find(|change| change.option == option);
    let credentials_change = changed("backup.credentials");
    let store_change = changed("backup.store").or(credentials_change);
    tokio::join!(
        async {
            if Rule::Secrets.applies_to(kind) {
                findings.unreadable_secrets =
                    unreadable_secrets(options, &changes, secrets).await;
            }
        },
        async {
            if let Some(change) = store_change
                && Rule::BackupStore.applies_to(kind)
            {
                findings.unusable_store =
                    refusal_if_fails(change, backup_store::test_store(options, access))
                        .await;
            }
        },
        async {
            if let (Some(current), Some(change)) = (current, credentials_change)
                && let Err(reason) =
                    backup_store::validate_key_is_kept(&current.options, options, secrets)
                        .await
            {
                findings.lost_backup_key = Some(refuse_change(change, reason));
            }
        },
    );
    findings
}

/// Returns refusals for the first TLS certificate or key in these options that members could not
/// use, and for an unusable root password.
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
        let location = match change.option {
            "etcd.root_password" => &etcd.root_password,
            "etcd.tls_ca_certificate" => &etcd.tls_ca_certificate,
            "etcd.tls_ca_key" => &etcd.tls_ca_key,
            "etcd.tls_ca_key_uri" => &etcd.tls_ca_key_uri,
            "backup.credentials" => &options.backup.credentials,
            "scheduler.zookeeper_credentials" => {
                return refusal_if_fails(
                    change,
                    zookeeper_location::resolve_location(options, secrets),
                )
                .await;
            }
            _ => return None,
        };
        refusal_if_fails(change, secrets.read(location.as_ref()?)).await
    });
    join_all(reads).await.into_iter().flatten().collect()
}

/// Returns a refusal of `change` if `attempt` fails or times out.
async fn refusal_if_fails<T>(
    change: &Change,
    attempt: impl Future<Output = Result<T, impl ToString>>,
) -> Option<Refusal> {
    let reason = match tokio::time::timeout(CHECK_TIMEOUT, attempt).await {
        Ok(Ok(_)) => return None,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {CHECK_TIMEOUT:?}"),
    };
    Some(refuse_change(change, reason))
}

fn refuse_change(change: &Change, reason: String) -> Refusal {
    Refusal {
        option: change.option,
        from: Some(change.from.clone()),
        to: change.to.clone(),
        reason,
    }
}
