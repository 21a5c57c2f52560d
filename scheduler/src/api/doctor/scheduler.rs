//! The checks of the scheduler itself, and of the service's current health.

use etcd_api::doctor::Severity::{Serious, Warning};
use etcd_api::status::{RISK_CODES, StandbyStatus};

use super::checks::{Facts, Findings, set_at_start};
use crate::api::standbys::{self, StandbyWarning};

const STATUS: &str = "dcos-etcd status";

#[derive(Default)]
pub(super) struct SchedulerFacts {
    pub(super) ca_failure: Option<String>,
    pub(super) is_api_open: bool,
    /// By the ACLs in ZooKeeper.
    pub(super) is_state_world_writable: bool,
    pub(super) standbys: Vec<StandbyStatus>,
}

pub(super) fn health(facts: &Facts<'_>, found: &mut Findings) {
    let published = facts.published;
    let voters = published.serving.len();
    let healthy = published.healthy.len();
    let count = format!("{healthy} of {voters} voters are healthy");
    if let Some(why) = published.store_failure() {
        found.add(
            Serious,
            "no_state_store",
            &format!("The scheduler cannot act: {why}."),
            STATUS,
        );
    }
    if 2 * healthy <= voters {
        found.add(
            Serious,
            "no_quorum",
            &format!("The scheduler sees no quorum: {count}."),
            STATUS,
        );
    } else if healthy < voters {
        found.add(Warning, "degraded", &format!("Only {count}."), STATUS);
    }
    if let Some(reason) = &published.service_waiting
        && RISK_CODES.contains(&reason.code())
    {
        found.add(
            Serious,
            reason.code(),
            &format!("The cluster is at risk: {reason}."),
            STATUS,
        );
    }
    if let Some(why) = &facts.scheduler.ca_failure {
        let text = format!("No member can start or renew its certificates: {why}.");
        let command = match facts.options.scheduler.ca_key_file {
            Some(_) => set_at_start(facts, "scheduler.ca_key_file=KEY_FILE"),
            None => STATUS.to_owned(),
        };
        found.add(Serious, "ca_unusable", &text, &command);
    }
}

pub(super) fn access(facts: &Facts<'_>, found: &mut Findings) {
    let options = &facts.options.scheduler;
    let is_exposed = !options.listen.ip().is_loopback();
    let severity = if is_exposed || options.insecure_api {
        Serious
    } else {
        Warning
    };
    if facts.scheduler.is_api_open {
        let fix = if facts.is_on_dcos {
            "scheduler.insecure_api=false"
        } else {
            "scheduler.token_file=TOKEN_FILE"
        };
        let text = "Anyone who reaches the scheduler's API can read and delete all data.";
        found.add(severity, "open_api", text, &set_at_start(facts, fix));
    }
    // The package has no options for the rest: Admin Router terminates TLS, and DC/OS runs ZooKeeper.
    if facts.is_on_dcos {
        return;
    }
    if options.tls_certificate.is_none() {
        let text = "The API has no TLS, so tokens and backups travel in plaintext.";
        let fix = "scheduler.tls_certificate=CERTIFICATE_FILE scheduler.tls_key=KEY_FILE";
        found.add(severity, "no_api_tls", text, &set_at_start(facts, fix));
    }
    if facts.scheduler.is_state_world_writable {
        let text = "Anyone who reaches ZooKeeper can change the scheduler's state. Give all \
                    schedulers the same credentials, the standbys first.";
        let fix = "scheduler.zookeeper_credentials=CREDENTIALS";
        found.add(Serious, "open_state", text, &set_at_start(facts, fix));
    }
}

pub(super) fn standbys(facts: &Facts<'_>, found: &mut Findings) {
    for warning in
        standbys::warnings(facts.options.scheduler.standby, &facts.scheduler.standbys)
    {
        let (severity, code, step) = match warning {
            StandbyWarning::Missing => {
                (Warning, "no_standby", "Start one on another host")
            }
            StandbyWarning::NotValidated(_) => {
                (Warning, "standby_not_validated", "Upgrade it")
            }
            StandbyWarning::NotReady(..) => {
                (Serious, "standby_not_ready", "Fix that on its host")
            }
            StandbyWarning::Differs(..) => (
                Warning,
                "standby_differs",
                "Give it the same options and binaries",
            ),
        };
        found.add(
            severity,
            code,
            &format!("{warning}. {step}."),
            "systemctl restart etcd-mesos",
        );
    }
}
