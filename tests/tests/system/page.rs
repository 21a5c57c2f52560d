//! Tests of the web UI in a real browser, against three members on real Mesos. They run once at the
//! scheduler's own address, and once below `/service/etcd/`, where DC/OS serves it.

mod in_trouble;
mod under_load;

use std::path::{Path, PathBuf};
use std::time::Instant;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use etcd_api::ServiceStatus;
use etcd_local::cache_directory;
use etcd_local::setup::browser;
use etcd_tests::Service;
use etcd_tests::browser::Browser;
use etcd_tests::scheduler::{PATIENCE, TOKEN};
use etcd_tests::service::{is_healthy, pod};
use serde_json::Value;
use tokio::net::TcpListener;

const IDLE_TEXT: &str = "Nothing is in progress, and nothing waits.";
const HEALTHY: &str = "3 of 3 voters healthy; tolerates 1 failure";

/// Starts a proxy that forwards requests to the scheduler as DC/OS' Admin Router does: without the
/// path prefix `/service/etcd`, and with the `Host` header unchanged. Returns the proxied URL of
/// the service.
async fn admin_router(scheduler: String) -> String {
    let client = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none());
    let client = client.build().unwrap();
    let forward = async move |request: Request| -> Response {
        let (parts, body) = request.into_parts();
        let path = parts.uri.path_and_query().unwrap().as_str();
        let Some(path) = path.strip_prefix("/service/etcd") else {
            return axum::http::StatusCode::NOT_FOUND.into_response();
        };
        let body = to_bytes(body, 1 << 20).await.unwrap();
        let upstream_request = client.request(parts.method, format!("{scheduler}{path}"));
        match upstream_request
            .headers(parts.headers)
            .body(body)
            .send()
            .await
        {
            Ok(answer) => {
                let (status, mut headers) = (answer.status(), answer.headers().clone());
                headers.remove(header::TRANSFER_ENCODING);
                let body = Body::from_stream(answer.bytes_stream());
                (status, headers, body).into_response()
            }
            Err(_) => axum::http::StatusCode::BAD_GATEWAY.into_response(),
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/service/etcd/", listener.local_addr().unwrap());
    let router = Router::new().fallback(forward);
    tokio::spawn(async move { axum::serve(listener, router).await });
    url
}

async fn sign_in(browser: &Browser, url: &str) {
    browser.open(url).await.unwrap();
    browser.fill("token", TOKEN).await.unwrap();
    browser.click("Sign in").await.unwrap();
    browser.wait_for(HEALTHY).await.unwrap();
    assert_event_stream_opens(browser).await;
}

/// Asserts that the browser can open the event stream that notifies the web UI of changes, also
/// through a proxy.
async fn assert_event_stream_opens(browser: &Browser) {
    let script = "const news = new EventSource('news');
        return new Promise((done) => { news.onopen = done; news.onerror = done; })
            .then((heard) => { news.close(); return heard.type; })";
    assert_eq!(browser.run(script).await.unwrap(), "open");
}

/// Pauses a pod in the web UI, checks that the reason for its waiting is shown, and resumes it.
async fn read_why_a_pod_waits(browser: &Browser) {
    browser.click("etcd-1").await.unwrap();
    browser.click("Pause").await.unwrap();
    browser.wait_for("What comes first:").await.unwrap();
    browser.click("Pause etcd-1").await.unwrap();
    browser.wait_for("has paused the pod").await.unwrap();
    browser
        .wait_for("2 of 3 voters healthy; cannot tolerate another failure")
        .await
        .unwrap();
    browser.click("etcd-0").await.unwrap();
    browser.click("Pause").await.unwrap();
    let refused = "Not possible now. Cannot pause etcd-0: the cluster would lose quorum";
    browser.wait_for(refused).await.unwrap();
    browser.click("Back to the overview").await.unwrap();
    browser.click("etcd-1").await.unwrap();
    browser.click("Resume").await.unwrap();
    browser.click("Resume etcd-1").await.unwrap();
    browser.wait_for(HEALTHY).await.unwrap();
    browser.wait_for(IDLE_TEXT).await.unwrap();
}

async fn replace_a_member(browser: &Browser, service: &mut Service) {
    let before = service.wait_until_healthy().await.unwrap();
    browser.click("etcd-2").await.unwrap();
    browser.click("Replace").await.unwrap();
    browser.tick().await.unwrap();
    browser.click("Replace etcd-2").await.unwrap();
    let id = |status: &ServiceStatus| pod(status, "etcd-2").unwrap().member_id.clone();
    let is_new = |status: &ServiceStatus| is_healthy(status) && id(status) != id(&before);
    browser.wait_for("is being replaced (step").await.unwrap();
    save_screenshot(browser, "page-replace", "light", 1180, 900).await;
    service
        .wait_for("etcd-2 is replaced", is_new)
        .await
        .unwrap();
    browser.wait_for(IDLE_TEXT).await.unwrap();
    // The event list collapses the whole replacement into one entry. Once expanded, the entry stays
    // open when newer events arrive.
    let (request_text, last_event_text) =
        ("request accepted: replace etcd-2", "left the cluster");
    assert!(!browser.text().await.unwrap().contains(last_event_text));
    let open = format!(
        "[...document.querySelectorAll('summary')].find((it) => it.innerText.includes('{request_text}')).click()"
    );
    browser.run(&open).await.unwrap();
    service
        .post("/v1/pod/etcd-0/replace?dry_run=true")
        .await
        .unwrap();
    browser.wait_for("dry run: replace etcd-0").await.unwrap();
    let text = browser.text().await.unwrap();
    assert!(text.contains(last_event_text), "{text}");
}

async fn change_an_option(browser: &Browser, service: &mut Service, value: &str) {
    browser.click("Options").await.unwrap();
    browser.click("Settings of etcd").await.unwrap();
    browser
        .fill("etcd.heartbeat_interval", value)
        .await
        .unwrap();
    browser.click("Show what would change").await.unwrap();
    apply_previewed_change(browser).await;
    assert_eq!(heartbeat(service).await, value);
}

/// Rolls back to the previous options in the web UI: one click previews the change, and the next
/// applies it.
async fn roll_back_options(browser: &Browser, service: &mut Service) {
    let before = heartbeat(service).await;
    browser.click("Options").await.unwrap();
    browser.click("Back to the previous options").await.unwrap();
    apply_previewed_change(browser).await;
    assert_ne!(heartbeat(service).await, before);
}

async fn apply_previewed_change(browser: &Browser) {
    let meaning = "members are restarted in place, one at a time";
    browser.wait_for(meaning).await.unwrap();
    browser.click("Change these options").await.unwrap();
    browser.wait_for("Plan update").await.unwrap();
    browser.wait_for(IDLE_TEXT).await.unwrap();
}

async fn heartbeat(service: &Service) -> String {
    let (_, options) = service
        .get("/v1/configurations/target/options")
        .await
        .unwrap();
    let options: Value = serde_json::from_str(&options).unwrap();
    options["options"]["etcd"]["heartbeat_interval"].to_string()
}

/// Asserts that axe-core finds no serious or critical accessibility violation.
async fn assert_accessible(browser: &Browser, axe_script: &Path) {
    let axe_script = std::fs::read_to_string(axe_script).unwrap();
    browser.run(&axe_script).await.unwrap();
    let script =
        "return axe.run({resultTypes: ['violations']}).then((found) => found.violations
        .filter((it) => ['serious', 'critical'].includes(it.impact))
        .map((it) => it.id + ': ' + it.nodes.map((node) => node.html).join(' ')))";
    let found = browser.run(script).await.unwrap();
    assert_eq!(found, serde_json::json!([]));
}

/// Saves a screenshot for the documentation, if `ETCD_PICTURES` names a directory.
async fn save_screenshot(
    browser: &Browser,
    name: &str,
    scheme: &str,
    width: u32,
    height: u32,
) {
    let Some(directory) = std::env::var_os("ETCD_PICTURES") else {
        return;
    };
    browser
        .emulate_display(scheme, width, height)
        .await
        .unwrap();
    let file = PathBuf::from(directory).join(name).with_extension("png");
    std::fs::write(file, browser.take_screenshot().await.unwrap()).unwrap();
}

/// Checks that the web UI warns when the scheduler is down, instead of looking healthy, and that
/// the last known state stays readable.
async fn a_lost_scheduler_is_noticed(
    browser: &Browser,
    service: &mut Service,
    axe_script: &Path,
) {
    service.kill_scheduler().unwrap();
    let killed = Instant::now();
    browser
        .wait_for("The scheduler has not answered since")
        .await
        .unwrap();
    assert!(killed.elapsed() < PATIENCE / 4, "{:?}", killed.elapsed());
    assert_accessible(browser, axe_script).await;
    service.start_scheduler(None).unwrap();
    browser.wait_for(HEALTHY).await.unwrap();
    let script = "return document.getElementById('lost').hidden";
    let started = Instant::now();
    while browser.run(script).await.unwrap() != true {
        assert!(
            started.elapsed() < PATIENCE,
            "the page does not follow again"
        );
    }
}

/// Takes a backup in the web UI, and waits for the verification that follows it.
async fn back_up(browser: &Browser) {
    browser.click("Back up").await.unwrap();
    browser
        .wait_for("A backup of all data is written")
        .await
        .unwrap();
    browser.click("Back up").await.unwrap();
    browser.wait_for("ago, verified").await.unwrap();
}

/// Makes a restore fail by deleting its backup between the preview and the confirmation, and checks
/// that the web UI shows the cause.
async fn fail_a_restore(browser: &Browser, service: &Service) {
    browser.click("Backups").await.unwrap();
    browser.click("Restore").await.unwrap();
    browser.wait_for("The backup is from").await.unwrap();
    let id = browser
        .run("return document.querySelector('.confirm [name=on]').value")
        .await
        .unwrap();
    let id = id.as_str().unwrap();
    let (status, body) = service.delete(&format!("/v1/backups/{id}")).await.unwrap();
    assert_eq!(status, 200, "{body}");
    browser.tick().await.unwrap();
    browser
        .click(&format!("Restore backup {id}"))
        .await
        .unwrap();
    browser
        .wait_for(&format!("failed restore backup {id}: "))
        .await
        .unwrap();
    let cause = browser.run("return document.querySelector('#operations .serious').parentElement.innerText").await.unwrap();
    assert!(
        cause
            .as_str()
            .unwrap()
            .contains("there is no complete backup"),
        "{cause}"
    );
}

/// Checks that a link with a token in its fragment signs the user in, even in a tab that already
/// has a session.
async fn paste_a_link_with_a_token(browser: &Browser) {
    browser
        .run("location.hash = 'no-token-of-this-scheduler'")
        .await
        .unwrap();
    browser
        .wait_for("The scheduler does not know this token.")
        .await
        .unwrap();
    browser
        .run(&format!("location.hash = '{TOKEN}'"))
        .await
        .unwrap();
    browser.wait_for("You may write").await.unwrap();
    assert_eq!(browser.run("return location.hash").await.unwrap(), "");
}

/// Starts a browser and a service. The service has four agents, so that a new member can join
/// before the old one leaves.
async fn service_and_browser() -> (Service, Browser) {
    let mut service = Service::on_agents(4).await.unwrap();
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    (service, Browser::start().await.unwrap())
}

async fn run_common_scenarios(browser: &Browser, service: &mut Service) {
    read_why_a_pod_waits(browser).await;
    replace_a_member(browser, service).await;
    change_an_option(browser, service, "110").await;
}

#[tokio::test]
async fn at_the_address_of_the_scheduler() {
    let axe_script =
        browser::ensure(&cache_directory().unwrap(), &|step| println!("{step}"));
    let axe_script = axe_script.unwrap();
    let (mut service, browser) = service_and_browser().await;
    sign_in(&browser, &format!("http://{}", service.address())).await;
    assert_accessible(&browser, &axe_script).await;
    run_common_scenarios(&browser, &mut service).await;
    roll_back_options(&browser, &mut service).await;
    back_up(&browser).await;
    fail_a_restore(&browser, &service).await;
    paste_a_link_with_a_token(&browser).await;
    a_lost_scheduler_is_noticed(&browser, &mut service, &axe_script).await;
    browser.click("Options").await.unwrap();
    browser.wait_for("Show what would change").await.unwrap();
    assert_accessible(&browser, &axe_script).await;
    browser.close().await.unwrap();
}

#[tokio::test]
async fn below_the_path_of_dcos() {
    let (mut service, browser) = service_and_browser().await;
    let url = admin_router(format!("http://{}", service.address())).await;
    sign_in(&browser, &url).await;
    run_common_scenarios(&browser, &mut service).await;
    browser.close().await.unwrap();
}
