//! The DC/OS cluster at `DCOS_URL`: the real `dcos` client, and HTTP requests through Admin Router.

use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use reqwest::{Certificate, Method, Url};
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::cli::TIME_LIMIT;

pub(crate) struct Dcos {
    url: Url,
    token: String,
    client: PathBuf,
    /// A temporary directory for the `dcos` client's configuration and subcommands, so that the
    /// user's own stay untouched.
    home: TempDir,
    /// The value of the `dcos` client's setting `core.ssl_verify`.
    ssl_verify: String,
    http: reqwest::Client,
    runtime: Runtime,
}

impl Dcos {
    /// Reads the `DCOS_*` environment variables, and installs the Python `dcos` client into the
    /// cache if it is missing.
    pub(crate) fn from_environment() -> Result<Self> {
        let required = |name: &str| env::var(name).with_context(|| format!("set {name}"));
        let (url, token) = (required("DCOS_URL")?.parse()?, required("DCOS_ACS_TOKEN")?);
        let mut http = reqwest::Client::builder().timeout(TIME_LIMIT);
        let mut ssl_verify = "true".to_owned();
        if env::var("DCOS_TLS_INSECURE").is_ok_and(|value| value == "1") {
            http = http.tls_danger_accept_invalid_certs(true);
            ssl_verify = "false".to_owned();
        } else if let Ok(file) = env::var("DCOS_TLS_CA_PATH") {
            http = http.tls_certs_only(Certificate::from_pem_bundle(&fs::read(&file)?)?);
            ssl_verify = file;
        }
        let cache = etcd_local::cache_directory()?;
        let client =
            etcd_local::setup::python::dcos_client(&cache, &|step| eprintln!("{step}"))?;
        Ok(Dcos {
            url,
            token,
            client,
            home: tempfile::tempdir()?,
            ssl_verify,
            http: http.build()?,
            runtime: Runtime::new()?,
        })
    }

    /// A path for a file that is deleted when the test ends.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// The `dcos` client, without arguments.
    pub(crate) fn command(&self) -> Command {
        let client_dir = self.client.parent().map(Path::to_owned);
        let path = env::var_os("PATH").unwrap_or_default();
        let path = env::join_paths(client_dir.into_iter().chain(env::split_paths(&path)));
        let mut command = Command::new(&self.client);
        command
            .env("PATH", path.unwrap_or_default())
            .env("DCOS_DIR", self.home.path())
            .env("DCOS_SSL_VERIFY", &self.ssl_verify)
            // Silence Python's warnings, because the client's libraries are older than the
            // interpreter.
            .env("PYTHONWARNINGS", "ignore")
            .env_remove("DCOS_CONFIG")
            .env_remove("DCOS_CLUSTER")
            .stdin(Stdio::null());
        command
    }

    /// Runs a command of the `dcos` client that has to succeed.
    pub(crate) fn run(&self, arguments: &[&str]) -> Result<()> {
        let line = arguments.join(" ");
        eprintln!("$ dcos {line}");
        let output = self.command().args(arguments).output()?;
        ensure!(
            output.status.success(),
            "dcos {line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }

    /// Sends a request through Admin Router, and returns the response body. Fails on an error
    /// status.
    pub(crate) fn request(&self, method: Method, path: &str) -> Result<Vec<u8>> {
        let request = self.http.request(method, self.url.join(path)?);
        let request = request.header("Authorization", format!("token={}", self.token));
        self.runtime.block_on(async {
            let response = request.send().await?.error_for_status()?;
            Ok(response.bytes().await?.into())
        })
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        serde_json::from_slice(&self.request(Method::GET, path)?)
            .with_context(|| path.to_owned())
    }

    /// Serves `text` over HTTP until the test ends, on the local address that routes to the
    /// cluster. Returns the URL, whose path cannot be guessed.
    pub(crate) fn serve(&self, text: String) -> Result<String> {
        let cluster = self.url.socket_addrs(|| None)?;
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        // Connecting a UDP socket sends nothing. It only selects the local address from the routing
        // table.
        socket.connect(&cluster[..])?;
        let address = (socket.local_addr()?.ip(), 0);
        let listener = self
            .runtime
            .block_on(tokio::net::TcpListener::bind(address))?;
        let path = format!("/{:032x}", fastrand::u128(..));
        let url = format!("http://{}{path}", listener.local_addr()?);
        let router =
            axum::Router::new().route(&path, axum::routing::get(async move || text));
        self.runtime
            .spawn(async move { axum::serve(listener, router).await });
        Ok(url)
    }
}
