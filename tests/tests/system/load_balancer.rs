//! Tests of `etcd-balancer` in front of plain etcd members without Mesos. The steps are in
//! `tests/load_balancer/run`.

use std::process::Command;

use etcd_local::addresses::Lease;
use etcd_local::setup::applications;
use etcd_tests::programs;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/load_balancer/run");
pub(crate) const BALANCER: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../packages/dcos-etcd/etcd-balancer"
);

fn run_balancer_script(etcd_version: &str, mode: &str) {
    let cache = etcd_local::cache_directory().unwrap();
    let exports =
        applications::ensure_packages(&cache, &|step| println!("{step}")).unwrap();
    let etcd = programs::etcd_of(etcd_version).unwrap().dir;
    let lease = Lease::take().unwrap();
    let address = lease.ip(1).to_string();
    let (network, _) = address.rsplit_once('.').unwrap();
    let directory = tempfile::tempdir().unwrap();
    let status = Command::new("bash")
        .arg("-c")
        .arg(format!("{exports}exec \"$0\" \"$@\""))
        .args([SCRIPT, BALANCER, network, mode])
        .current_dir(directory.path())
        .env_clear()
        .env("PATH", format!("{}:/usr/bin:/bin", etcd.display()))
        .status()
        .unwrap();
    assert!(status.success(), "{status}");
}

#[test]
fn clients_leave_a_hung_member_with_mtls_and_authentication() {
    run_balancer_script("3.7", "mtls");
}

#[test]
fn clients_leave_a_hung_member_during_a_tls_switch() {
    run_balancer_script("3.6", "both");
}

#[test]
fn clients_leave_a_hung_member_without_tls() {
    run_balancer_script("3.5", "http");
}
