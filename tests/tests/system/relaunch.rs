//! A planned restart links the binaries of the last sandbox, unless they have changed.

use std::fs;
use std::os::unix::fs::MetadataExt;

use etcd_tests::Service;

use crate::shell::Shell;

#[tokio::test]
async fn only_unchanged_binaries_are_linked() {
    let mut service = Service::on_agents(1).await.unwrap();
    service.set_option("node", "count", 1.into());
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    let shell = Shell::for_service(&service, "");
    let sandbox = || service.processes("etcd").unwrap().remove(0).1;
    fs::write(sandbox().join("etcdctl"), "changed").unwrap();
    for links in [1, 2] {
        shell.run("dcos-etcd pod restart etcd-0 --wait");
        for file in ["etcd-executor", "etcd", "etcdctl"] {
            assert_eq!(
                fs::metadata(sandbox().join(file)).unwrap().nlink(),
                links,
                "{file}"
            );
        }
    }
    let events = shell.run("dcos-etcd events");
    assert!(!events.contains("TASK_FAILED"), "{events}");
}
