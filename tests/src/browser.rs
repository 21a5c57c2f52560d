//! A headless Chromium, driven over WebDriver. It comes from Debian's packages `chromium` and
//! `chromium-driver`.
//!
//! The WebDriver protocol needs only two methods here, `send_command` and `find`. The crate `fantoccini`
//! would replace them, but needs about as much code for Chromium's emulation commands, and adds
//! more than 20 crates to the build, among them ICU and a second version of `http`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use reqwest::Method;
use serde_json::{Value, json};

use crate::programs;
use crate::scheduler::{LOOK_AGAIN, PATIENCE};

/// The JSON key under which WebDriver returns an element's ID.
const ELEMENT_ID_KEY: &str = "element-6066-11e4-a52e-4f735466cecf";

/// A browser session. Dropping it terminates the browser.
pub struct Browser {
    driver: Child,
    client: reqwest::Client,
    session_url: String,
    _profile: tempfile::TempDir,
}

impl Browser {
    /// Starts the browser with an empty profile.
    pub async fn start() -> Result<Self> {
        let mut driver = Command::new(programs::own_program("etcd-local")?)
            .args(["guard", "--die-with", &std::process::id().to_string()])
            .args(["--", "chromedriver", "--port=0"])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = driver.stdout.take().context("chromedriver says nothing")?;
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        let port = lines.find_map(|line| {
            let (_, port) = line.split_once("started successfully on port ")?;
            Some(port.trim_end_matches('.').to_owned())
        });
        let port = port.context("chromedriver does not start. Run `make setup`")?;
        let profile = tempfile::tempdir()?;
        let mut arguments = vec![
            format!("--user-data-dir={}", profile.path().display()),
            "--window-size=1280,900".to_owned(),
        ];
        arguments.extend(CHROMIUM_ARGUMENTS.map(str::to_owned));
        if rustix::process::geteuid().is_root() {
            arguments.push("--no-sandbox".to_owned());
        }
        let mut browser = Browser {
            driver,
            client: reqwest::Client::builder().timeout(PATIENCE).build()?,
            session_url: format!("http://127.0.0.1:{port}/session"),
            _profile: profile,
        };
        let options = json!({
            // Tests create their own CAs.
            "acceptInsecureCerts": true,
            "goog:chromeOptions": {"args": arguments},
            // The driver's default of 30 s is too short for a long script while other test clusters
            // are running.
            "timeouts": {"script": PATIENCE.as_millis()},
        });
        let capabilities = json!({"capabilities": {"alwaysMatch": options}});
        let session = browser
            .send_command(Method::POST, "", &capabilities)
            .await?;
        let id = session["sessionId"].as_str().context("no session")?;
        browser.session_url = format!("{}/{id}", browser.session_url);
        Ok(browser)
    }

    async fn send_command(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Value> {
        let mut request = self
            .client
            .request(method, format!("{}{path}", self.session_url));
        if !body.is_null() {
            request = request.body(body.to_string());
        }
        let answer = request.send().await?;
        let is_good = answer.status().is_success();
        let mut answer: Value = serde_json::from_str(&answer.text().await?)?;
        ensure!(is_good, "{path}: {}", answer["value"]["message"]);
        Ok(answer["value"].take())
    }

    pub async fn open(&self, url: &str) -> Result<()> {
        self.send_command(Method::POST, "/url", &json!({"url": url}))
            .await?;
        Ok(())
    }

    /// Runs JavaScript in the current page, and returns its result. A returned promise is awaited.
    pub async fn run(&self, script: &str) -> Result<Value> {
        let body = json!({"script": script, "args": []});
        self.send_command(Method::POST, "/execute/sync", &body)
            .await
    }

    /// Returns the visible text of the page.
    pub async fn text(&self) -> Result<String> {
        let text = self.run("return document.body.innerText").await?;
        Ok(text.as_str().unwrap_or_default().to_owned())
    }

    /// Waits until the visible text of the page contains `expected`.
    pub async fn wait_for(&self, expected: &str) -> Result<()> {
        let started = Instant::now();
        let mut page_text = String::new();
        while started.elapsed() < PATIENCE {
            // Reading the text fails while the browser navigates between two pages.
            page_text = self.text().await.unwrap_or(page_text);
            if page_text.contains(expected) {
                return Ok(());
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        bail!("not within {PATIENCE:?}: {expected:?}. The page says:\n{page_text}")
    }

    async fn find(&self, xpath: &str) -> Result<String> {
        let started = Instant::now();
        let body = json!({"using": "xpath", "value": xpath});
        loop {
            match self.send_command(Method::POST, "/element", &body).await {
                Ok(found) => {
                    let id = found[ELEMENT_ID_KEY].as_str();
                    return Ok(format!("/element/{}", id.context("no element")?));
                }
                Err(why) if started.elapsed() > PATIENCE => {
                    return Err(why.context(self.text().await?));
                }
                Err(_) => tokio::time::sleep(LOOK_AGAIN).await,
            }
        }
    }

    /// Clicks on the button or link with this text.
    pub async fn click(&self, text: &str) -> Result<()> {
        let xpath = format!(
            "//*[self::button or self::a or self::summary][normalize-space()='{text}']"
        );
        let found = self.find(&xpath).await?;
        self.send_command(Method::POST, &format!("{found}/click"), &json!({}))
            .await?;
        Ok(())
    }

    /// Ticks the page's only checkbox.
    pub async fn tick(&self) -> Result<()> {
        let found = self.find("//input[@type='checkbox']").await?;
        self.send_command(Method::POST, &format!("{found}/click"), &json!({}))
            .await?;
        Ok(())
    }

    /// Replaces the content of the input field `name` with `text`.
    pub async fn fill(&self, name: &str, text: &str) -> Result<()> {
        let found = self.find(&format!("//input[@name='{name}']")).await?;
        self.send_command(Method::POST, &format!("{found}/clear"), &json!({}))
            .await?;
        let body = json!({"text": text});
        self.send_command(Method::POST, &format!("{found}/value"), &body)
            .await?;
        Ok(())
    }

    /// Emulates a colour scheme, `dark` or `light`, and a window size.
    pub async fn emulate_display(
        &self,
        scheme: &str,
        width: u32,
        height: u32,
    ) -> Result<()> {
        let features = json!([{"name": "prefers-color-scheme", "value": scheme}]);
        let size = json!({
            "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false,
        });
        for (command, parameters) in [
            ("Emulation.setEmulatedMedia", json!({"features": features})),
            ("Emulation.setDeviceMetricsOverride", size),
        ] {
            let body = json!({"cmd": command, "params": parameters});
            self.send_command(Method::POST, "/goog/cdp/execute", &body)
                .await?;
        }
        Ok(())
    }

    /// Returns the HTML of the elements that overflow the window or their parent, with all
    /// `<details>` expanded.
    pub async fn overflowing_elements(&self) -> Result<Vec<String>> {
        Ok(serde_json::from_value(
            self.run(FIND_OVERFLOW_SCRIPT).await?,
        )?)
    }

    /// Returns a screenshot of the window, as PNG.
    pub async fn take_screenshot(&self) -> Result<Vec<u8>> {
        let picture = self
            .send_command(Method::GET, "/screenshot", &Value::Null)
            .await?;
        Ok(BASE64_STANDARD.decode(picture.as_str().unwrap_or_default())?)
    }

    pub async fn close(self) -> Result<()> {
        self.send_command(Method::DELETE, "", &Value::Null).await?;
        Ok(())
    }
}

const FIND_OVERFLOW_SCRIPT: &str = "
    const folded = [...document.querySelectorAll('details:not([open])')];
    folded.forEach((part) => { part.open = true; });
    const found = [...document.querySelectorAll('body, body :not(.skip, option, svg *)')].filter((part) => {
        const own = part.getBoundingClientRect();
        const around = part.parentElement.getBoundingClientRect();
        const spills = part.scrollWidth > part.clientWidth + 1 && part.clientWidth > 0;
        return own.width > 0 && (own.left < 0 || own.right > Math.min(innerWidth, around.right + 1)
            || (spills && !part.matches('input, select, code')));
    });
    folded.forEach((part) => { part.open = false; });
    return found.map((part) => part.outerHTML.slice(0, 200));";

const CHROMIUM_ARGUMENTS: [&str; 9] = [
    "--headless",
    // The browser exits when this pipe closes, so it cannot outlive its driver, even if the driver
    // is killed.
    "--remote-debugging-pipe",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--hide-scrollbars",
];

impl Drop for Browser {
    fn drop(&mut self) {
        let pid = rustix::process::Pid::from_child(&self.driver);
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
        let _ = self.driver.wait();
    }
}
