//! Tests the web UI in a real browser during six faults, one after the other, at desktop and phone
//! sizes and in the light and dark themes.

use std::time::Instant;

use etcd_local::cache_directory;
use etcd_tests::browser::Browser;
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE};
use etcd_tests::{Service, etcd};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{assert_accessible, save_screenshot, sign_in};

const VIEWPORTS: [(&str, u32, u32); 4] = [
    ("dark", 390, 844),
    ("light", 390, 844),
    ("dark", 1280, 900),
    ("light", 1280, 900),
];

/// A script that returns the first line of text below the headline, by its position on the screen.
/// It also returns whether the banner around both is red, and the banner's buttons.
const READ_BANNER_SCRIPT: &str = "
    const headline = document.querySelector('h1');
    const top = (part) => part.getBoundingClientRect().top;
    const below = [...document.querySelectorAll('main :is(p, li, h2)')]
        .filter((part) => top(part) >= headline.getBoundingClientRect().bottom - 1);
    const first = below.sort((one, other) => top(one) - top(other))[0];
    const banner = headline.parentElement;
    const [red, green] = getComputedStyle(banner).borderLeftColor.match(/\\d+/g);
    // Unlike the status command, the web UI shows whole command lines with copy buttons. Remove
    // that difference.
    const words = first.cloneNode(true);
    words.querySelectorAll('.copy').forEach((copy) =>
        copy.replaceWith(copy.querySelector('code').textContent.replace(/^dcos-etcd /, '')));
    return {
        text: first.getBoundingClientRect().bottom + scrollY < innerHeight ? words.textContent : '',
        is_red: red - green > 80,
        buttons: [...banner.querySelectorAll('.next button:not(.copy button)')].map((it) => it.innerText),
    };";

async fn assert_no_overflow(browser: &Browser) {
    for (scheme, width, height) in VIEWPORTS {
        browser
            .emulate_display(scheme, width, height)
            .await
            .unwrap();
        let found = browser.overflowing_elements().await.unwrap();
        assert_eq!(found, [""; 0], "{scheme}, {width} pixels");
    }
}

/// Waits until `status` gives `advice` as its next step, and the web UI shows the same line below
/// its headline, with the expected colour and buttons.
async fn wait_for_next_step(
    browser: &Browser,
    service: &Service,
    advice: &str,
    is_red: bool,
    buttons: &[&str],
) {
    let operator = service.command_line().unwrap();
    let started = Instant::now();
    for (scheme, width, height) in VIEWPORTS {
        browser
            .emulate_display(scheme, width, height)
            .await
            .unwrap();
        loop {
            let printed = operator.run("status").await.unwrap().out.replace('`', "");
            let line = printed.lines().nth(1).unwrap_or_default();
            let expected = json!({"text": line, "is_red": is_red, "buttons": buttons});
            // The script fails while the browser is between two documents, and the loop then tries
            // again.
            let banner = browser.run(READ_BANNER_SCRIPT).await.unwrap_or(Value::Null);
            if line.starts_with("Next step: ")
                && line.contains(advice)
                && banner == expected
            {
                break;
            }
            let is_in_time = started.elapsed() < PATIENCE;
            assert!(
                is_in_time,
                "{advice}, {scheme}, {width}: {banner}\n{printed}"
            );
            tokio::time::sleep(2 * LOOK_AGAIN).await;
        }
        let found = browser.overflowing_elements().await.unwrap();
        assert_eq!(found, [""; 0], "{advice}, {scheme}, {width} pixels");
    }
}

/// Checks the web UI's advice for a paused member, then for a lost quorum, and then for a lost
/// host.
async fn members_are_down(browser: &Browser, service: &mut Service) {
    let before = service.status().await.unwrap();
    let operator = service.command_line().unwrap();
    operator.succeed("debug pod pause etcd-1").await.unwrap();
    let resume = ["Resume etcd-1"];
    wait_for_next_step(browser, service, "When your work", false, &resume).await;

    let agent = service.agent_of(&before, "etcd-2").unwrap();
    service.cluster.agents()[agent].host_reboot().unwrap();
    wait_for_next_step(browser, service, "Run debug pod resume", true, &resume).await;
    save_screenshot(browser, "page-trouble", "light", 1180, 720).await;
    browser.click("Resume etcd-1").await.unwrap();
    browser.wait_for("Start a paused pod's etcd").await.unwrap();
    assert_no_overflow(browser).await;
    browser.click("Resume etcd-1").await.unwrap();

    wait_for_next_step(browser, service, "pod replace etcd-2", false, &[]).await;
    save_screenshot(browser, "page-dark", "dark", 390, 844).await;
    service.cluster.agents()[agent].start_again().unwrap();
}

async fn the_database_is_full(browser: &Browser, service: &mut Service) {
    let status = service.wait_until_healthy().await.unwrap();
    let mut client = etcd::client(&status).await.unwrap();
    let started = Instant::now();
    loop {
        match client.put("fill", vec![7; 1 << 20], None).await {
            Err(why) if why.to_string().contains("space exceeded") => break,
            other => assert!(started.elapsed() < PATIENCE, "not full: {other:?}"),
        }
    }
    wait_for_next_step(browser, service, "--free-space", true, &["Free space"]).await;
    browser.click("Free space").await.unwrap();
    browser.tick().await.unwrap();
    browser.click("Free space").await.unwrap();
    browser
        .wait_for("healthy; tolerates 1 failure")
        .await
        .unwrap();
}

/// Asks for five members on three agents. The first submission also has two invalid values, which
/// the form must report together.
async fn there_are_too_few_agents(browser: &Browser, service: &Service) {
    browser.click("Options").await.unwrap();
    for (memory, cpus) in [("much", "0"), ("256", "1")] {
        browser.fill("node.mem", memory).await.unwrap();
        browser.fill("node.cpus", cpus).await.unwrap();
        browser
            .run("document.getElementById('node.count').value = 5")
            .await
            .unwrap();
        browser.click("Show what would change").await.unwrap();
        if memory == "much" {
            browser.wait_for("Correct this first").await.unwrap();
            let count_errors =
                "return document.querySelectorAll('.option .mistake').length";
            assert_eq!(browser.run(count_errors).await.unwrap(), 2);
            assert_no_overflow(browser).await;
        }
    }
    browser.wait_for("pods cannot be placed").await.unwrap();
    assert_no_overflow(browser).await;
    browser.click("Change these options").await.unwrap();
    wait_for_next_step(browser, service, "debug offers", false, &[]).await;
}

#[tokio::test]
async fn the_next_step_is_first_and_nothing_sticks_out() {
    let cache = cache_directory().unwrap();
    let axe_script =
        etcd_local::setup::browser::ensure(&cache, &|step| println!("{step}"));
    let mut service = Service::on_agents(3).await.unwrap();
    service.set_option("etcd", "quota", json!(16));
    service.set_option("etcd", "reclaim_history", json!(false));
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    let browser = Browser::start().await.unwrap();
    sign_in(&browser, &format!("http://{}", service.address())).await;
    for (link, sentence) in [("etcd-0", "Last lines of etcd"), ("Backups", "Back up now")]
    {
        browser.click(link).await.unwrap();
        browser.wait_for(sentence).await.unwrap();
        assert_no_overflow(&browser).await;
        assert!(!browser.text().await.unwrap().contains("\"level\""));
    }
    browser.click("Overview").await.unwrap();

    members_are_down(&browser, &mut service).await;
    the_database_is_full(&browser, &mut service).await;
    there_are_too_few_agents(&browser, &service).await;
    service.cluster.master().kill(Signal::KILL).unwrap();
    wait_for_next_step(&browser, &service, "Check the Mesos masters", false, &[]).await;
    browser.emulate_display("dark", 390, 844).await.unwrap();
    assert_accessible(&browser, &axe_script.unwrap()).await;
    browser.close().await.unwrap();
}
