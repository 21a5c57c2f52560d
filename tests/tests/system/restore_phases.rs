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
    let (real, slow) = (
        programs::etcd_directory().unwrap(),
        service.root().join("slow"),
    );
    fs::create_dir(&slow).unwrap();
    for (program, seconds) in [("etcd", 0), ("etcdctl", 0), ("etcdutl", 3)] {
        let real = real.join(program);
        let script = format!(
            "#!/bin/sh\nsleep {seconds}\nexec {} \"$@\"\n",
            real.display()
        );
        etcd_local::write_executable(&slow.join(program), script).unwrap();
    }
    service.set_option("scheduler", "etcd_dir", json!(slow));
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
