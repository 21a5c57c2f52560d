//! Judges what options name: certificates, keys and passwords in files, behind URLs, or in the
//! secret store of DC/OS. So new options are refused before a member stops for them.

use etcd_config::{Change, Options, Refusal, Value};

use crate::adapters::secrets::{SecretReader, Unusable};
use crate::controllers::certificates;
use crate::controllers::certificates::api_tls;

/// Members begin to use what options name when one of these changes.
const SWITCHES: [&str; 6] = [
    "etcd.tls_enabled",
    "etcd.tls_certificate",
    "etcd.tls_ca_certificate",
    "etcd.tls_ca_key",
    "etcd.auth_enabled",
    "etcd.root_password",
];

/// Whether a change makes members use other certificates, keys or passwords.
#[must_use]
pub(crate) fn is_touched(changes: &[Change]) -> bool {
    changes.iter().any(|it| SWITCHES.contains(&it.option))
}

/// What members could not use.
pub(crate) async fn validate(options: &Options, secrets: &SecretReader) -> Vec<Refusal> {
    let etcd = &options.etcd;
    let mut found = Vec::new();
    if etcd.tls_enabled {
        found.extend(certificates::validate_given(etcd, secrets).await.err());
    }
    if etcd.auth_enabled {
        let password = secrets.root_password(etcd.root_password.as_deref());
        found.extend(password.await.err());
    }
    found.into_iter().map(refusal).collect()
}

/// What the API of a new service could not use.
#[must_use]
pub(crate) fn judge_api(options: &Options) -> Option<Refusal> {
    let scheduler = &options.scheduler;
    let (certificate, key) = (&scheduler.tls_certificate, &scheduler.tls_key);
    let judged = api_tls::judge(certificate.as_ref()?, key.as_ref()?);
    judged.err().map(refusal)
}

fn refusal(unusable: Unusable) -> Refusal {
    Refusal {
        option: unusable.option,
        from: None,
        to: Value::Text(unusable.place),
        reason: unusable.why,
    }
}
