//! What `status` and `doctor` say about standby schedulers.

use etcd_api::status::StandbyStatus;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum StandbyWarning<'a> {
    #[error("scheduler.standby is set, but no other scheduler stands by")]
    Missing,
    #[error(
        "The standby ({0}) has not validated its setup: it is starting, or older than 1.2.0"
    )]
    NotValidated(&'a str),
    #[error("The standby ({0}) is not ready: {1}")]
    NotReady(&'a str, String),
    #[error("A takeover by the standby ({0}) would change {1}")]
    Differs(&'a str, String),
}

pub(super) fn warnings(
    is_enabled: bool,
    standbys: &[StandbyStatus],
) -> Vec<StandbyWarning<'_>> {
    const VERSION: &str = env!("CARGO_PKG_VERSION");
    let mut warnings = Vec::new();
    if is_enabled && standbys.is_empty() {
        warnings.push(StandbyWarning::Missing);
    }
    for standby in standbys {
        let label = standby.label();
        let mut differences = standby.differences.clone();
        match standby.version.as_deref() {
            None => warnings.push(StandbyWarning::NotValidated(label)),
            Some(VERSION) => {}
            Some(other) => {
                differences.insert(0, format!("the scheduler: {VERSION} => {other}"))
            }
        }
        if !standby.problems.is_empty() {
            warnings.push(StandbyWarning::NotReady(label, standby.problems.join("; ")));
        }
        if !differences.is_empty() {
            warnings.push(StandbyWarning::Differs(label, differences.join("; ")));
        }
    }
    warnings
}
