//! etcd's own rules about its settings.

use super::Findings;
use crate::Megabytes;

/// etcd refuses to start with fewer heartbeats in an election timeout.
const HEARTBEATS_PER_ELECTION: u64 = 5;
/// etcd's advice for the largest database; above it, etcd itself warns.
const ADVISED_QUOTA: Megabytes = Megabytes(8_192);

/// Members serve nothing while they are defragmented; more often would be a slip.
const SHORTEST_PAUSE_SECONDS: u64 = 60;

impl Findings<'_> {
    pub(super) fn etcd(&mut self) {
        let etcd = &self.options.etcd;
        if etcd.client_port == etcd.peer_port {
            self.refuse(
                "etcd.client_port",
                &["etcd.peer_port"],
                "allowed: a port other than etcd.peer_port",
            );
        }
        if [etcd.client_port, etcd.peer_port]
            .iter()
            .any(|port| u64::from(port.get()) == etcd.metrics_port)
        {
            self.refuse(
                "etcd.metrics_port",
                &["etcd.client_port", "etcd.peer_port"],
                "allowed: a port other than etcd.client_port and etcd.peer_port",
            );
        }
        #[cfg(feature = "load")]
        for flag in crate::extra_flags::parse(&etcd.extra_flags) {
            if let Err(reason) = flag.validate() {
                self.refuse("etcd.extra_flags", &[], reason);
            }
            if let Some(disclosure) = flag.exposure_warning() {
                self.warn("etcd.extra_flags", disclosure);
            }
        }
        // A pre-issued key is on the agents, so its type is not known here.
        #[cfg(feature = "load")]
        if etcd.tls_enabled && etcd.tls_certificate.is_some() {
            let flags = crate::extra_flags::parse(&etcd.extra_flags);
            for key_type in ["ECDSA", "RSA"] {
                if crate::extra_flags::excludes_key_type(&flags, key_type) {
                    self.warn("etcd.extra_flags", format!("--cipher-suites has no {key_type} suite, so TLS 1.2 clients fail if etcd.tls_key is an {key_type} key"));
                }
            }
        }
        if etcd.defragment_every.0 > 0 && !etcd.defragment_schedule.is_empty() {
            self.refuse(
                "etcd.defragment_schedule",
                &["etcd.defragment_every"],
                "allowed: only while etcd.defragment_every is 0",
            );
        }
        let shortest = etcd
            .heartbeat_interval
            .0
            .saturating_mul(HEARTBEATS_PER_ELECTION);
        if etcd.election_timeout.0 < shortest {
            self.refuse(
                "etcd.election_timeout",
                &["etcd.heartbeat_interval"],
                format!(
                    "allowed: at least {shortest} ms, which is five times \
                     etcd.heartbeat_interval"
                ),
            );
        }
        if (1..60).contains(&etcd.auto_compaction_period.0) {
            let seconds = etcd.auto_compaction_period.0;
            self.warn(
                "etcd.auto_compaction_period",
                format!("history is kept for only {seconds} s. The same number in etcd's own flag means hours"),
            );
        }
        if etcd.auto_compaction_period.0 > 0 && etcd.auto_compaction_revisions > 0 {
            self.refuse(
                "etcd.auto_compaction_revisions",
                &["etcd.auto_compaction_period"],
                "allowed: 0 while etcd.auto_compaction_period is set",
            );
        }
        if (1..SHORTEST_PAUSE_SECONDS).contains(&etcd.defragment_every.0) {
            self.refuse(
                "etcd.defragment_every",
                &[],
                format!(
                    "allowed: 0 for never, or at least {SHORTEST_PAUSE_SECONDS} seconds"
                ),
            );
        }
        if etcd.quota > ADVISED_QUOTA {
            self.warn(
                "etcd.quota",
                format!(
                    "{} is more than the {ADVISED_QUOTA} that etcd recommends. \
                     Restarts, snapshots and new members take minutes.",
                    etcd.quota
                ),
            );
        }
    }
}
