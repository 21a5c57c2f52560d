//! The v2 API: the two requests of the original package's quick start. etcd 3.5 is the
//! last that has it.

use std::time::{Duration, Instant};

use etcd_api::ServiceStatus;
use etcd_tests::service::{PATIENCE, task_ids};
use etcd_tests::{Service, etcd, programs, tls};
use serde_json::{Value, json};

use crate::etcd_versions::{all_run, restart_with_etcd};

/// etcd 3.6 does not start with this data. It is found before a member changes, and the way out of
/// `docs/operations/upgrade.md` works.
#[tokio::test]
async fn the_quick_start_works_with_v2_enabled() {
    let mut service = Service::on_agents(3).await.unwrap();
    let [older, newer] = ["3.5", "3.6"].map(|it| programs::etcd_of(it).unwrap());
    service.set_option("scheduler", "etcd_dir", json!(older.dir));
    service.set_option("etcd", "enable_v2", json!(true));
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let key = |pod: usize| {
        let url = status.pods[pod].client_url.clone().unwrap();
        format!("{url}/v2/keys/hello")
    };
    let client = tls::http_client().unwrap();
    let form = "application/x-www-form-urlencoded";
    let put = client.put(key(0)).header("content-type", form);
    let put = answer(put.body("value=world")).await;
    assert_eq!(put["action"], "set");
    // A quorum read, since the other member may be a moment behind.
    let got = answer(client.get(format!("{}?quorum=true", key(1)))).await;
    assert_eq!(got["action"], "get");
    assert_eq!(got["node"]["key"], "/hello");
    assert_eq!(got["node"]["value"], "world");

    etcd::put(&status, "v3", "stays").await.unwrap();
    service.set_option("etcd", "enable_v2", json!(false));
    restart_with_etcd(&mut service, &newer.dir).await;
    let operator = service.command_line().unwrap();
    let started = Instant::now();
    loop {
        let told = operator.run("plan status update").await.unwrap().out;
        if told.contains("data of the v2 API") {
            break;
        }
        assert!(started.elapsed() < PATIENCE, "{told}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(
        task_ids(&service.status().await.unwrap()),
        task_ids(&status)
    );

    restart_with_etcd(&mut service, &older.dir).await;
    let what = "all run the old version without the v2 API";
    let is_old = |status: &ServiceStatus| all_run(status, &older.version);
    operator
        .succeed("plan watch update --for 180")
        .await
        .unwrap();
    service.wait_for(what, is_old).await.unwrap();
    operator.succeed("backup create").await.unwrap();
    operator.succeed("restore latest --yes").await.unwrap();
    operator
        .succeed("plan watch restore --for 120")
        .await
        .unwrap();
    service
        .wait_for("the restore is over", is_old)
        .await
        .unwrap();
    restart_with_etcd(&mut service, &newer.dir).await;
    let what = "all run the new version";
    let is_new = |status: &ServiceStatus| all_run(status, &newer.version);
    let status = service.wait_for(what, is_new).await.unwrap();
    let kept = etcd::get(&status, "v3").await.unwrap();
    assert_eq!(kept.as_deref(), Some("stays"));
}

async fn answer(request: reqwest::RequestBuilder) -> Value {
    let answer = request.send().await.unwrap();
    let text = answer.error_for_status().unwrap().text().await.unwrap();
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
}
