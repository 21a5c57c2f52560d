//! Tests that the scheduler uploads the buffered changes of the continuous backup before it stops
//! or switches to another backup store.

use etcd_tests::{Service, etcd};
use rustix::process::Signal;
use serde_json::json;

use crate::shell::Shell;

#[tokio::test]
async fn the_open_segment_is_stored_first() {
    let mut service = Service::on_agents(1).await.unwrap();
    let shell = Shell::for_service(&service, "");
    shell.run("mkdir former next");
    service.set_option("node", "count", json!(1));
    service.set_option(
        "backup",
        "store",
        json!(format!("file://{}/former", shell.0.display())),
    );
    service.set_option("backup", "continuous", json!(true));
    service.set_option("backup", "verify", json!(false));
    service.start_scheduler(None).unwrap();
    let status = shell.healthy(1);

    for store in ["former", "next"] {
        shell.wait_for(&format!("find {store} -name '*.json'"), |manifests| {
            !manifests.is_empty()
        });
        shell.wait_for("dcos-etcd status", |status| status.contains("RPO"));
        let key = format!("/last-in-{store}");
        etcd::put(&status, &key, "1").await.unwrap();
        if store == "former" {
            shell.run("dcos-etcd update start --set backup.store=file://$PWD/next && grep -r /next former/*@state");
        } else {
            service
                .signal(service.scheduler_pid().unwrap(), Signal::TERM)
                .unwrap();
            service.wait_until_scheduler_ends().await.unwrap();
        }
        shell.run(&format!(
            "find {store} -type f -exec zcat -f {{}} + | grep -ac {key}"
        ));
    }
}
