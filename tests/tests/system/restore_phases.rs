//! Tests that `restore --wait` shows what each member is doing, whether or not the cluster serves
//! during the restore.

use std::fs;

use etcd_tests::{Service, programs};
use serde_json::json;

use crate::emptied_volumes::empty;
use crate::hidden_faults::wait_for_advice;
use crate::shell::Shell;

#[tokio::test]
async fn a_slow_etcdutl_is_named() {
    let mut service = Service::on_agents(1).await.unwrap();
    let (real_etcd, slow_etcd) = (
        programs::etcd_directory().unwrap(),
        service.root().join("slow"),
    );
    fs::create_dir(&slow_etcd).unwrap();
    for (binary, seconds) in [("etcd", 0), ("etcdctl", 0), ("etcdutl", 3)] {
        let real_etcd = real_etcd.join(binary);
        let script = format!(
            "#!/bin/sh\nsleep {seconds}\nexec {} \"$@\"\n",
            real_etcd.display()
        );
        etcd_local::write_executable(&slow_etcd.join(binary), script).unwrap();
    }
    service.set_option("scheduler", "etcd_dir", json!(slow_etcd));
    service.set_option("node", "count", json!(1));
    service.set_option("backup", "verify", json!(false));
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    let shell = Shell::for_service(&service, "");
    shell.run("dcos-etcd backup create");

    let printed = shell.run("dcos-etcd restore latest --yes --wait 2>&1");
    assert_eq!(
        printed.matches("etcd-0: running etcdutl").count(),
        1,
        "{printed}"
    );
    assert!(!printed.contains("restoring the data"), "{printed}");

    shell.run("dcos-etcd backup create");
    empty(&service, 0);
    wait_for_advice(&mut service, "Restore the newest backup").await;
    let printed = shell.run("dcos-etcd restore latest --yes --wait 2>&1");
    assert!(printed.contains("etcd-0: restoring the data"), "{printed}");
}
