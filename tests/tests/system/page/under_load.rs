//! Tests the web UI of the production example while clients write. The README's screenshot comes
//! from this test.

use std::time::{Duration, Instant};

use etcd_local::cluster::Isolation;
use etcd_tests::browser::Browser;
use etcd_tests::programs;
use etcd_tests::scheduler::PATIENCE;

use super::{HEALTHY, IDLE_TEXT, save_screenshot, sign_in};
use crate::production::site::{Site, connect, wait_for_active_scheduler};

/// How long the clients write before the test reads the web UI. A rate needs two samples, which are
/// 30 s apart. For the screenshot, the load nearly fills the 10 minutes that the charts show.
fn load_duration() -> Duration {
    let is_for_picture = std::env::var_os("ETCD_PICTURES").is_some();
    Duration::from_secs(if is_for_picture { 500 } else { 70 })
}

// Shell commands block the test's thread, so the writer needs a worker thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_charts_show_the_load_of_a_cluster_with_mtls() {
    let mut site =
        Site::start(4, Isolation::Posix, &programs::etcd_directory().unwrap()).await;
    let mut client =
        connect(&site.wait_until_settled().await, &site.issue_certificate()).await;
    let started = Instant::now();
    let writer = tokio::spawn(async move {
        while started.elapsed() < load_duration() + PATIENCE {
            let key = format!("/app/{}", fastrand::u16(..));
            // The test asserts the rate, so single failures do not matter.
            let _ = client.put(key, [b'x'; 600], None).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    let browser = Browser::start().await.unwrap();
    let active = wait_for_active_scheduler(&mut site.schedulers, PATIENCE).await;
    let url = format!("https://{}", site.schedulers[active].address());
    tokio::time::sleep_until((started + load_duration()).into()).await;
    site.shell.run("dcos-etcd backup create");
    sign_in(&browser, &url).await;
    for text in ["ago, verified", HEALTHY, IDLE_TEXT] {
        browser.wait_for(text).await.unwrap();
    }
    save_screenshot(&browser, "page", "light", 1180, 1330).await;
    let text = browser.text().await.unwrap();
    writer.abort();

    assert!(text.contains("check: 0 serious"), "{text}");
    let rate = text
        .split_once("Requests: last ")
        .and_then(|(_, rest)| rest.split_once("/s")?.0.parse::<u32>().ok());
    assert!(rate >= Some(10), "{text}");
    browser.close().await.unwrap();
}
