//! From options to the planner's target.

use std::path::PathBuf;

use etcd_config::{DiskType, Options, Seconds, Signer};
use etcd_launch::{AutoCompaction, TlsStage, Tuning};
use etcd_planner::Target;
use etcd_planner::model::offer::MilliCpus;
use etcd_planner::model::programs::Programs;
use etcd_planner::model::target::{
    DefragmentWhen, DiskRequirement, Needs, Network, VirtualNetwork,
};

/// An option that is off at 0.
fn milliseconds(seconds: Seconds) -> Option<u64> {
    (seconds.0 > 0).then(|| seconds.0.saturating_mul(1000))
}

/// What the options ask for, with the programs that are to run.
pub(crate) fn target(options: &Options, program: Programs) -> Target {
    let (node, etcd, scheduler) = (&options.node, &options.etcd, &options.scheduler);
    Target {
        service: options.service.name.as_str().to_owned(),
        members: u16::try_from(node.count.get()).unwrap_or(u16::MAX),
        placement: node.placement_constraint.clone(),
        region: options.service.region.clone(),
        disk: disk(options),
        offer_collection_ms: scheduler.offer_collection.0,
        network: network(options),
        user: options.service.user.clone(),
        needs: Needs {
            cpus: MilliCpus(node.cpus.0),
            mem: node.mem,
            volume: node.disk,
            executor_cpus: MilliCpus(scheduler.executor_cpus.0),
            executor_mem: scheduler.executor_mem,
            executor_disk: scheduler.executor_disk,
            client_port: etcd.client_port.get(),
            peer_port: etcd.peer_port.get(),
            metrics_port: u16::try_from(etcd.metrics_port)
                .ok()
                .filter(|port| *port > 0),
        },
        token_prefix: etcd.initial_cluster_token.clone(),
        tuning: Tuning {
            heartbeat_interval_ms: etcd.heartbeat_interval.0,
            election_timeout_ms: etcd.election_timeout.0,
            snapshot_count: etcd.snapshot_count,
            quota_backend_bytes: etcd.quota.bytes(),
            max_request_bytes: unless_usual(options, |it| it.etcd.max_request_bytes),
            max_txn_ops: unless_usual(options, |it| it.etcd.max_txn_ops),
            auto_compaction: auto_compaction(options),
            enable_v2: etcd.enable_v2,
            client_cert_auth: etcd.client_cert_auth,
            certificate: certificate(options),
            extra_names: etcd.tls_extra_names.clone(),
            extra_flags: etcd_config::extra_flags::parse(&etcd.extra_flags)
                .iter()
                .map(ToString::to_string)
                .collect(),
        },
        program,
        later_programs: Vec::new(),
        tls: match etcd.tls_enabled {
            true => TlsStage::On,
            false => TlsStage::Off,
        },
        stop_grace_ms: etcd.kill_grace_seconds.0.saturating_mul(1000),
        deploy_strategy: options.service.deploy_strategy,
        update_strategy: options.service.update_strategy,
        replace_after_ms: milliseconds(options.service.replace_after),
        reseed_after_ms: milliseconds(options.service.reseed_after),
        new_cluster: options.service.new_cluster,
        restore_from: options.backup.restore_from.clone(),
        allow_scale_in: options.service.allow_scale_in,
        update_timeout_ms: options.service.update_timeout.0.saturating_mul(1000),
        update_rollback: options.service.update_rollback,
        move_on_resize: options.service.move_on_resize,
        defragment: defragment(options),
        defragment_schedule: Some(etcd.defragment_schedule.clone())
            .filter(|schedule| !schedule.is_empty()),
        keeps_history: !etcd.reclaim_history,
        missing_protections: Vec::new(),
        authentication: etcd.auth_enabled,
        root_password: etcd.root_password.clone(),
        members_sign: options.signer() == Signer::Members,
    }
}

fn certificate(options: &Options) -> Option<[String; 2]> {
    let (certificate, key) = (&options.etcd.tls_certificate, &options.etcd.tls_key);
    let text = |path: &PathBuf| path.display().to_string();
    Some([text(certificate.as_ref()?), text(key.as_ref()?)])
}

/// Members that have etcd's own limit need no restart for a flag with the same.
fn unless_usual(options: &Options, limit: fn(&Options) -> u64) -> Option<u64> {
    let wanted = limit(options);
    (wanted != limit(&Options::default())).then_some(wanted)
}

fn auto_compaction(options: &Options) -> Option<AutoCompaction> {
    let etcd = &options.etcd;
    match (
        etcd.auto_compaction_period.0,
        etcd.auto_compaction_revisions,
    ) {
        (0, 0) => None,
        (0, revisions) => Some(AutoCompaction::Revisions(revisions)),
        (seconds, _) => Some(AutoCompaction::Seconds(seconds)),
    }
}

fn defragment(options: &Options) -> Option<DefragmentWhen> {
    // For releases that do not know the schedule.
    const YEAR: Seconds = Seconds(365 * 24 * 3600);
    let etcd = &options.etcd;
    Some(DefragmentWhen {
        every_ms: milliseconds(if etcd.defragment_schedule.is_empty() {
            etcd.defragment_every
        } else {
            YEAR
        })?,
        free_percent: etcd.defragment_free_percent,
        from_bytes: etcd.defragment_from.bytes(),
    })
}

fn disk(options: &Options) -> DiskRequirement {
    match options.node.disk_type {
        DiskType::Root => DiskRequirement::Root,
        DiskType::Path => DiskRequirement::Path,
        DiskType::Mount => DiskRequirement::Mount {
            profiles: options.node.disk_profiles.clone(),
        },
    }
}

fn network(options: &Options) -> Network {
    let service = &options.service;
    if !service.virtual_network_enabled {
        return Network::Host;
    }
    Network::Virtual(VirtualNetwork {
        name: service.virtual_network_name.clone(),
        labels: service.virtual_network_plugin_labels.pairs().to_vec(),
        maps_ports: service.virtual_network_maps_ports(),
        dns_domain: dns_domain(options),
    })
}

/// What follows a task's name in its DNS name.
pub(crate) fn dns_domain(options: &Options) -> String {
    let service = &options.service;
    let name = service.name.without_slashes().replace('_', "-");
    // dcos-net makes one label of the service's name. Mesos-DNS keeps its dots.
    let name = match service.virtual_network_domain.ends_with("dcos.directory") {
        true => name.replace('.', "-"),
        false => name,
    };
    format!("{name}.{}", service.virtual_network_domain)
}

#[cfg(test)]
mod tests {
    use etcd_launch::SlotName;

    use super::*;

    fn target_of(change: impl FnOnce(&mut Options)) -> Target {
        let mut options = Options::default();
        change(&mut options);
        target(&options, crate::samples::target().program)
    }

    #[test]
    fn disks() {
        let check = |disk_type: DiskType, profiles: &[&str], expected: &str| {
            let target = target_of(|options| {
                options.node.disk_type = disk_type;
                options.node.disk_profiles =
                    profiles.iter().map(|profile| (*profile).into()).collect();
            });
            assert_eq!(target.disk.to_string(), expected);
        };
        check(DiskType::Root, &[], "ROOT");
        check(DiskType::Path, &[], "PATH");
        check(DiskType::Mount, &[], "MOUNT");
        check(DiskType::Mount, &["a", "b"], "MOUNT with profile a or b");
    }

    #[test]
    fn larger_requests_become_flags_of_etcd() {
        let limits = |target: Target| -> Vec<String> {
            let flags = target.tuning.flags().into_iter();
            let limits = flags.filter(|(name, _)| name.starts_with("max-"));
            limits
                .map(|(name, value)| format!("{name}={value}"))
                .collect()
        };
        assert_eq!(limits(target_of(|_| {})), [""; 0]);
        let larger = target_of(|options| {
            options.etcd.max_request_bytes = 10_485_760;
            options.etcd.max_txn_ops = 10_240;
        });
        assert_eq!(
            limits(larger),
            ["max-request-bytes=10485760", "max-txn-ops=10240"]
        );
    }

    #[test]
    fn networks() {
        let check = |name: Option<&str>, reserves_ports: bool, expected: &str| {
            let target = target_of(|options| {
                let service = &mut options.service;
                service.name = "/team.a/etcd".parse().unwrap();
                service.virtual_network_enabled = name.is_some();
                service.virtual_network_name = name.unwrap_or("dcos").into();
            });
            assert_eq!(target.reserves_ports(), reserves_ports);
            assert_eq!(target.address_of(SlotName::of(1), "10.0.0.2"), expected);
        };
        let name = "etcd-1-node.team-aetcd.autoip.dcos.thisdcos.directory";
        check(None, true, "10.0.0.2");
        check(Some("dcos"), false, name);
        check(Some("mesos-bridge"), true, name);
    }

    #[test]
    fn mesos_dns_keeps_the_dots_of_a_service_name() {
        let mut options = Options::default();
        options.service.name = "/team.a/etcd".parse().unwrap();
        options.service.virtual_network_domain = "mesos".into();
        assert_eq!(dns_domain(&options), "team.aetcd.mesos");
    }
}
