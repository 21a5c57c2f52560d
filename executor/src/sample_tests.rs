//! Tests that the executor can read what releases 1.7.0 and 2.0.0 have stored on a volume and in
//! Mesos. The sample files are in `scheduler/tests/samples`.

use std::fs;
use std::path::{Path, PathBuf};

use etcd_launch::{ClusterStart, Phase, PodGeneration, Report, SlotName, TlsStage};

use crate::task::spec_reading::read_spec;
use crate::volume::{self, kept_data};

const FIRST_CLUSTER: &str = "b4040983e7d65ab2";
const RESTORED_CLUSTER: &str = "8b29e224b0a0df5c";

fn sample_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../scheduler/tests/samples/1.7.0")
        .join(name)
}

#[test]
fn the_guard_file_names_the_owner_of_the_data() {
    let file = sample_path("executor/guard.json");
    let guard = volume::read_guard(file.parent().unwrap()).unwrap().unwrap();
    assert_eq!(guard.identity.cluster_id.to_string(), RESTORED_CLUSTER);
    assert_eq!(guard.identity.member_id.to_string(), "ae49a49a1ac8a214");
    assert!(guard.wal_seen);
    assert_eq!(guard.members, Some(3));
}

#[test]
fn the_marker_keeps_the_replaced_data() {
    let file = sample_path("executor/kept.json");
    let aside = file.parent().unwrap();
    assert!(kept_data::has_marker(aside));
    let kept = kept_data::read_marker(aside).unwrap().unwrap();
    assert_eq!(kept.owner.cluster_id.to_string(), FIRST_CLUSTER);
    assert_eq!(kept.owner.member_id.to_string(), "c57f9b0e06fe58ba");
    assert_eq!((kept.log_end.term, kept.log_end.index), (3, 46));
    assert!(!kept.lacks_wal);
}

#[test]
fn the_launch_spec_of_a_restored_member() {
    let text = fs::read(sample_path("executor/launch-spec.json")).unwrap();
    let spec = read_spec(&text, "etcd-0-node").unwrap();
    assert_eq!(spec.identity.cluster_id.to_string(), RESTORED_CLUSTER);
    assert_eq!((spec.start, spec.tls), (ClusterStart::New, TlsStage::On));
    assert_eq!(spec.peers.len(), 3);
    assert_eq!(spec.new_revisions, 1_000_000_005);
    assert_eq!(spec.first_raft_index, Some(179_916_187_687_400));
    assert!(spec.snapshot_url.is_some() && spec.tuning.client_cert_auth);
    assert!(!spec.history.superseded_can_go);
}

#[test]
fn the_report_of_a_stopped_member() {
    let text = fs::read(sample_path("executor/report.json")).unwrap();
    let report: Report = serde_json::from_slice(&text).unwrap();
    assert_eq!(
        (report.pod, report.generation),
        (SlotName::of(0), PodGeneration(2))
    );
    assert!(matches!(report.phase, Phase::Stopped { .. }));
    assert!(report.binaries.unwrap().checksums.contains_key("etcdutl"));
}

#[test]
fn the_guard_file_and_the_marker_of_2_0_0_open() {
    let directory = sample_path("../2.0.0/executor");
    let guard = volume::read_guard(&directory).unwrap().unwrap();
    assert_eq!(guard.identity.cluster_id.to_string(), "a28b98e4363112c9");
    assert_eq!((guard.wal_seen, guard.members), (true, Some(4)));
    let kept = kept_data::read_marker(&directory).unwrap().unwrap();
    assert_eq!(kept.owner.cluster_id.to_string(), "77f8de9a41df50af");
    assert_eq!((kept.log_end.term, kept.log_end.index), (3, 59));
}
