//! HTTP requests to the scheduler: one attempt each, with limits of time and size.

pub(crate) mod address;
pub(crate) mod dcos_config;
pub(crate) mod event_stream;
pub(crate) mod marathon;
mod proxy;
pub(crate) mod refusal;
mod release;
pub(crate) mod request;
mod tls;

use std::error::Error;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::{io, iter};

use etcd_api::requests::ApiRequest;
use etcd_api::requests::service::GetLiveness;
use etcd_config::text_file;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, LOCATION};
use reqwest::{Identity, Method, Response, Url, redirect};
use serde::de::DeserializeOwned;

use crate::arguments::Common;
use crate::client::address::{Address, Secret, Through, Trust};
use crate::client::marathon::{Deployment, DeploymentWatch, MARATHON_RELAUNCH_TIMEOUT};
use crate::client::refusal::Answered;
use crate::client::request::Request;
use crate::failure::Failure;
pub(crate) use crate::output::answer::Answer;
use proxy::Proxy;

/// A host that accepts no connection by then is treated as down.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);

/// Answers come from the scheduler's memory. One that takes longer will not come.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// A scheduler that was started again answers by then.
const STARTS_WITHIN: Duration = Duration::from_secs(10);
/// The same behind Admin Router, which refreshes its routes every 25 s.
const ROUTED_WITHIN: Duration = Duration::from_secs(30);
/// If Marathon has the app: its scheduler may have to be launched and get the lock before that refresh.
pub(crate) const DEPLOYED_WITHIN: Duration = Duration::from_secs(90);
/// A standby answers by then.
pub(crate) const TAKEOVER_WITHIN: Duration = Duration::from_secs(30);
/// The same after a clean stop, with a margin.
const HANDOVER_WITHIN: Duration = Duration::from_secs(3);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(500);

/// The scheduler's largest answer, a thousand events, is below one megabyte.
const LARGEST_ANSWER: usize = 16 << 20;

/// The SDK's status for a plan with errors, which is shown like any other.
const PLAN_WITH_ERRORS: u16 = 417;

/// The SDK's status for a command that changes nothing.
pub(crate) const NOTHING_TO_DO: u16 = 208;

/// Sends requests to one scheduler.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    http: reqwest::Client,
    base: Url,
    standbys: Vec<Url>,
    /// The address whose scheduler is known to be new enough for changing requests.
    checked_base: Arc<OnceLock<Url>>,
    authorization: Option<Secret>,
    through: Through,
    proxy: Option<Proxy>,
    answer_within: Duration,
    /// For how long a request is repeated at most.
    retry_within: Duration,
    verbose: bool,
    /// Whether only errors are told.
    is_silent: bool,
}

/// A large answer that is read piece by piece.
#[derive(Debug)]
pub(crate) struct Download {
    response: Response,
    answer_within: Duration,
}

impl Download {
    /// The URL of the request.
    pub(crate) fn url(&self) -> String {
        self.response.url().to_string()
    }

    /// A header, if it is there and is text.
    pub(crate) fn header(&self, name: &str) -> Option<String> {
        let value = self.response.headers().get(name)?;
        value.to_str().ok().map(str::to_owned)
    }

    /// The next piece, or none at the end.
    ///
    /// # Errors
    ///
    /// If the connection breaks, or no data comes in time.
    pub(crate) async fn piece(
        &mut self,
    ) -> Result<Option<impl AsRef<[u8]> + use<>>, Failure> {
        let within = self.answer_within;
        let why = match tokio::time::timeout(within, self.response.chunk()).await {
            Ok(Ok(piece)) => return Ok(piece),
            Ok(Err(error)) => {
                format!("the connection broke: {}", chain(&error.without_url()))
            }
            Err(_) => format!("no more data within {} s", within.as_secs_f64()),
        };
        let url = self.url();
        Err(broken(url, why))
    }
}

impl Client {
    /// A client for this address.
    ///
    /// # Errors
    ///
    /// If the certificates cannot be used.
    pub(crate) fn new(
        address: Address,
        identity: Option<&Path>,
        common: &Common,
    ) -> Result<Self, Failure> {
        let builder = builder()
            .connect_timeout(CONNECT_WITHIN)
            // A redirect would send the token to another address.
            .redirect(redirect::Policy::none())
            .user_agent(concat!("dcos-etcd/", env!("CARGO_PKG_VERSION")));
        let builder = match &address.trust {
            // Without TLS no certificates are needed.
            _ if address
                .standbys
                .iter()
                .chain([&address.base])
                .all(|it| it.scheme() == "http") =>
            {
                builder.tls_certs_only([])
            }
            Trust::System => builder,
            Trust::File(file) => {
                builder.tls_backend_preconfigured(tls::config(file, identity)?)
            }
            Trust::Anything => builder.tls_danger_accept_invalid_certs(true),
        };
        let builder = match identity {
            Some(file) if !matches!(address.trust, Trust::File(_)) => {
                builder.identity(in_pem("certificate", file, |pem| {
                    Identity::from_pem(pem).map_err(|why| chain(&why).into())
                })?)
            }
            _ => builder,
        };
        let http = builder.build().map_err(|error| {
            Failure::Usage(format!("cannot set up TLS: {}", chain(&error)))
        })?;
        Ok(Client {
            http,
            proxy: Proxy::before(&address.base),
            base: address.base,
            standbys: address.standbys,
            checked_base: Arc::default(),
            authorization: address.authorization,
            through: address.through,
            answer_within: common.timeout.unwrap_or(ANSWER_WITHIN),
            retry_within: common.timeout.unwrap_or(Duration::MAX),
            verbose: common.verbose,
            is_silent: common.json,
        })
    }

    /// The service's name on DC/OS, if DC/OS runs it.
    pub(crate) fn dcos_service(&self) -> Option<&str> {
        match &self.through {
            Through::Scheduler => None,
            Through::AdminRouter { service, .. } => Some(service),
        }
    }

    /// The same client for the cluster itself, and not for one service.
    pub(crate) fn at_cluster(&self) -> Self {
        let mut client = self.clone();
        if let Through::AdminRouter { cluster, .. } = &self.through {
            client.base = cluster.clone();
        }
        client
    }

    /// For a command that waits for the scheduler by itself, and shows why. On DC/OS, it sends each request only once.
    pub(crate) fn for_polling(&self) -> Self {
        let mut client = self.clone();
        if self.dcos_service().is_some() {
            client.retry_within = Duration::ZERO;
        }
        client
    }

    /// Sends a request and reads the whole answer. DC/OS starts the scheduler again after a
    /// change of options, so questions wait a moment for it. So do commands that have not
    /// arrived.
    ///
    /// # Errors
    ///
    /// If no answer comes in time, or the answer is an error.
    pub(crate) async fn ask(&self, request: &Request) -> Result<Answer, Failure> {
        self.retry(request, || self.ask_once(request)).await
    }

    async fn retry<T, Attempt: Future<Output = Result<T, Failure>>>(
        &self,
        request: &Request,
        attempt: impl Fn() -> Attempt,
    ) -> Result<T, Failure> {
        let direct = if self.standbys.is_empty() {
            STARTS_WITHIN
        } else {
            TAKEOVER_WITHIN
        };
        let usual = self.dcos_service().map_or(direct, |_| ROUTED_WITHIN);
        let (started, mut is_silent) = (Instant::now(), self.is_silent);
        // Queries pass over a restart on DC/OS, and over a clean handover, without a word.
        let explain_after = match (request.changes_nothing(), self.dcos_service()) {
            (false, _) => Duration::ZERO,
            (true, None) => HANDOVER_WITHIN,
            (true, Some(_)) => ROUTED_WITHIN,
        };
        let mut watch = DeploymentWatch::default();
        loop {
            let mut failure = match attempt().await {
                Err(failure) => failure,
                answered => return answered,
            };
            let within = match self.ask_marathon_about(&mut failure, &mut watch).await {
                None => usual,
                Some(Deployment::Down { .. }) => MARATHON_RELAUNCH_TIMEOUT,
                Some(_) => DEPLOYED_WITHIN,
            };
            let within = within.min(self.retry_within);
            if !self.may_repeat(request, &failure) || started.elapsed() >= within {
                return Err(failure);
            }
            let failure = failure.to_string();
            if !is_silent && started.elapsed() >= explain_after {
                let why = failure.lines().next().unwrap_or_default();
                let (why, seconds) =
                    (why.trim_end_matches([':', '.']), within.as_secs_f64());
                eprintln!("{why}. Trying again for up to {seconds} s");
                is_silent = true;
            }
            tokio::time::sleep(ASK_AGAIN_AFTER).await;
        }
    }

    /// If Admin Router has found no scheduler and Marathon has the app, puts Marathon's reason into the failure.
    async fn ask_marathon_about(
        &self,
        failure: &mut Failure,
        watch: &mut DeploymentWatch,
    ) -> Option<Deployment> {
        let (Through::AdminRouter { service, cluster }, Failure::Refused(refusal)) =
            (&self.through, failure)
        else {
            return None;
        };
        let is_unreached =
            refusal.has_no_route || (refusal.status == 502 && refusal.code.is_none());
        if !is_unreached || self.base == *cluster {
            return None;
        }
        let deployment = match self.deployment().await {
            Some(deployment) => watch.observe(deployment),
            None if refusal.has_no_route && self.is_installed().await => {
                Deployment::Starting { failure: None }
            }
            None => return None,
        };
        refusal.text = deployment.explain(service);
        refusal.is_wrong_address = false;
        Some(deployment)
    }

    fn may_repeat(&self, request: &Request, failure: &Failure) -> bool {
        // A dry run is the first step of a change.
        if request.method != reqwest::Method::GET {
            return failure.has_not_arrived(request.replaces_data());
        }
        if !self.standbys.is_empty() {
            return failure.has_not_arrived(false);
        }
        let is_away =
            matches!(failure, Failure::Refused(refusal) if refusal.is_scheduler_away());
        is_away && self.dcos_service().is_some()
    }

    async fn ask_once(&self, request: &Request) -> Result<Answer, Failure> {
        let base = self.destination(request).await?;
        self.ask_at(&base, request).await
    }

    async fn ask_at(&self, base: &Url, request: &Request) -> Result<Answer, Failure> {
        let url = request.url(base).to_string();
        let whole = async {
            let response = self.send(base, request, None).await?;
            self.success(request, response).await
        };
        match tokio::time::timeout(self.answer_within, whole).await {
            Ok(answered) => answered,
            Err(_) => Err(self.too_late(request, url)),
        }
    }

    /// Sends a request and parses the answer.
    ///
    /// # Errors
    ///
    /// As [`Client::ask`], and if the answer cannot be parsed.
    pub(crate) async fn read<T: DeserializeOwned>(
        &self,
        request: &Request,
    ) -> Result<T, Failure> {
        self.ask(request).await?.parse()
    }

    /// Sends a request of the API, and parses its response.
    ///
    /// # Errors
    ///
    /// As [`Client::read`].
    pub(crate) async fn call<R: ApiRequest>(
        &self,
        request: &R,
    ) -> Result<R::Response, Failure> {
        self.read(&Request::of(request)).await
    }

    /// Sends a request whose answer is too large for memory.
    ///
    /// # Errors
    ///
    /// If no answer begins in time, or the answer is an error.
    pub(crate) async fn download(&self, request: &Request) -> Result<Download, Failure> {
        let response = self.begin(request).await?;
        Ok(Download {
            response,
            answer_within: self.answer_within,
        })
    }

    /// Sends data that is too large for memory, and parses the answer.
    ///
    /// # Errors
    ///
    /// If the connection breaks, or the answer is an error.
    pub(crate) async fn upload<T: DeserializeOwned>(
        &self,
        request: &Request,
        data: reqwest::Body,
    ) -> Result<T, Failure> {
        let base = self.destination(request).await?;
        let response = self.send(&base, request, Some(data)).await?;
        self.success(request, response).await?.parse()
    }

    /// Sends a request, and returns once its answer begins.
    ///
    /// # Errors
    ///
    /// If no answer begins in time, or the answer is an error.
    pub(crate) async fn begin(&self, request: &Request) -> Result<Response, Failure> {
        if self.standbys.is_empty() && self.dcos_service().is_none() {
            return self.begin_once(request).await;
        }
        self.retry(request, || self.begin_once(request)).await
    }

    async fn begin_once(&self, request: &Request) -> Result<Response, Failure> {
        let base = self.destination(request).await?;
        let url = request.url(&base).to_string();
        let begun = async {
            let response = self.send(&base, request, None).await?;
            if response.status().is_success() {
                return Ok(response);
            }
            Err(self.refusal(request, response).await)
        };
        match tokio::time::timeout(self.answer_within, begun).await {
            Ok(begun) => begun,
            Err(_) => Err(self.too_late(request, url)),
        }
    }

    /// The address to which the request may be sent.
    async fn destination(&self, request: &Request) -> Result<Url, Failure> {
        let base = self.active().await;
        if !request.is_for_any_release {
            self.check_release(&base).await?;
        }
        Ok(base)
    }

    /// The scheduler that passes its liveness check, or else a standby, or else the first one. A command is only ever sent to one.
    async fn active(&self) -> Url {
        let mut checks = tokio::task::JoinSet::new();
        let all = self.standbys.iter().chain([&self.base]);
        for base in all.filter(|_| !self.standbys.is_empty()).cloned() {
            let check = self
                .http
                .get(Request::of(&GetLiveness {}).url(&base))
                .timeout(CONNECT_WITHIN.min(self.answer_within));
            checks.spawn(async move {
                check.send().await.map(|response| (response.status(), base))
            });
        }
        let mut fallback = self.base.clone();
        while let Some(checked) = checks.join_next().await {
            match checked {
                Ok(Ok((status, base))) if status.is_success() => return base,
                // It can say why no scheduler is active.
                Ok(Ok((reqwest::StatusCode::SERVICE_UNAVAILABLE, base))) => {
                    fallback = base
                }
                _ => {}
            }
        }
        fallback
    }

    async fn send(
        &self,
        base: &Url,
        request: &Request,
        data: Option<reqwest::Body>,
    ) -> Result<Response, Failure> {
        let url = request.url(base);
        let mut sending = self.http.request(request.method.clone(), url.clone());
        if let Some(Secret(authorization)) = &self.authorization {
            let mut value = HeaderValue::from_str(authorization).map_err(|_| {
                Failure::Usage(
                    "the token contains characters that are not allowed".to_owned(),
                )
            })?;
            value.set_sensitive(true);
            sending = sending.header(AUTHORIZATION, value);
        }
        for (name, value) in &request.headers {
            sending = sending.header(name, value);
        }
        if let Some(body) = &request.body {
            sending = sending.body(body.clone());
        }
        if let Some(data) = data {
            sending = sending
                .header(CONTENT_TYPE, "application/octet-stream")
                .body(data);
        }
        let started = Instant::now();
        let answered = sending.send().await;
        if self.verbose {
            let status = match &answered {
                Ok(response) => response.status().to_string(),
                Err(_) => "no answer".to_owned(),
            };
            let method = request.method.as_str();
            eprintln!(
                "{method} {url}: {status}, {} ms",
                started.elapsed().as_millis()
            );
        }
        answered.map_err(|error| {
            let is_refused = is_refused(&error);
            self.not_reached(url.to_string(), chain(&error.without_url()), is_refused)
        })
    }

    fn not_reached(&self, url: String, mut why: String, is_refused: bool) -> Failure {
        why.extend(self.proxy.iter().map(Proxy::to_string));
        if ["UnknownIssuer", "CaUsedAsEndEntity"]
            .iter()
            .any(|error| why.contains(error))
        {
            let setting = match self.through {
                Through::Scheduler => "ETCDFW_CA_FILE",
                Through::AdminRouter { .. } => "core.ssl_verify of `dcos config`",
            };
            why += &format!(
                "\n- The server's certificate is not trusted. Name a file with it, or with its CA, in {setting}"
            );
        }
        Failure::NotReached {
            url,
            why,
            is_refused,
        }
    }

    async fn success(
        &self,
        request: &Request,
        response: Response,
    ) -> Result<Answer, Failure> {
        let status = response.status();
        let shows_errors =
            status.as_u16() == PLAN_WITH_ERRORS && request.method == Method::GET;
        let is_taken = status.is_success() && status.as_u16() != NOTHING_TO_DO;
        if !is_taken && !shows_errors {
            return Err(self.refusal(request, response).await);
        }
        let url = response.url().to_string();
        let kind = response.headers().get(CONTENT_TYPE);
        if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/html")) {
            let why = format!("it is a web page.\n- {}", refusal::WRONG_ADDRESS);
            return Err(Failure::NotUnderstood { url, why });
        }
        let operation = response
            .headers()
            .get(etcd_api::operations::OPERATION_ID_HEADER);
        let operation = operation.and_then(|id| Some(id.to_str().ok()?.to_owned()));
        let body = whole_body(response).await?;
        Ok(Answer {
            url,
            body,
            operation,
        })
    }

    async fn refusal(&self, request: &Request, response: Response) -> Failure {
        let status = response.status();
        let url = response.url().to_string();
        let location = response
            .headers()
            .get(LOCATION)
            .and_then(|location| location.to_str().ok())
            .map(str::to_owned);
        // Without a body, the status alone is reported.
        let body = whole_body(response).await.unwrap_or_default();
        let answered = Answered {
            request,
            url: &url,
            status: status.as_u16(),
            reason: status.canonical_reason().unwrap_or_default(),
            location: location.as_deref(),
            body: &body,
        };
        let mut refusal = refusal::of(&answered, &self.through);
        // Only a standby, or a proxy without an active scheduler, answers so.
        if answered.status == 503
            && refusal.code.is_none()
            && self.standbys.is_empty()
            && self.dcos_service().is_none()
        {
            refusal
                .text
                .push_str("\n- Give --url the URLs of all schedulers.");
        }
        if answered.may_be_of_a_proxy() {
            let proxy = self.proxy.iter().map(Proxy::to_string);
            refusal.text.extend(proxy);
        }
        Failure::Refused(refusal)
    }

    fn too_late(&self, request: &Request, url: String) -> Failure {
        let mut why = format!("no answer within {} s", self.answer_within.as_secs_f64());
        if request.method != Method::GET {
            why.push_str("; the scheduler may still carry out the command");
        }
        self.not_reached(url, why, false)
    }
}

/// The beginning of each HTTP client: with the proxy of the environment, if there is one.
pub(crate) fn builder() -> reqwest::ClientBuilder {
    match proxy::is_switched_off() {
        true => etcd_resolver::http_client().no_proxy(),
        false => etcd_resolver::http_client(),
    }
}

/// What a file in PEM format has.
fn in_pem<Found>(
    what: &str,
    file: &Path,
    parse: impl FnOnce(&[u8]) -> Result<Found, Box<dyn Error>>,
) -> Result<Found, Failure> {
    let found = match text_file::read_pem(file) {
        Ok(pem) => parse(pem.as_bytes()).map_err(|why| why.to_string()),
        Err(why) => Err(why.to_string()),
    };
    found.map_err(|why| {
        let file = file.display();
        Failure::Usage(format!("cannot use the {what} in {file}: {why}"))
    })
}

/// A connection that ended too early.
fn broken(url: String, why: String) -> Failure {
    Failure::NotReached {
        url,
        why,
        is_refused: false,
    }
}

/// Whether nothing listens there.
fn is_refused(error: &reqwest::Error) -> bool {
    let mut of_system = causes(error).filter_map(|it| it.downcast_ref::<io::Error>());
    of_system.any(|it| it.kind() == io::ErrorKind::ConnectionRefused)
}

async fn whole_body(mut response: Response) -> Result<String, Failure> {
    let url = response.url().to_string();
    let mut body = Vec::new();
    loop {
        match response.chunk().await {
            Ok(Some(piece)) => body.extend_from_slice(&piece),
            Ok(None) => return Ok(String::from_utf8_lossy(&body).into_owned()),
            Err(error) => {
                let why =
                    format!("the connection broke: {}", chain(&error.without_url()));
                return Err(broken(url, why));
            }
        }
        if body.len() > LARGEST_ANSWER {
            let why = format!("longer than {LARGEST_ANSWER} bytes");
            return Err(Failure::NotUnderstood { url, why });
        }
    }
}

/// An error with its causes. The last cause tells most.
pub(crate) fn chain(error: &reqwest::Error) -> String {
    let said = causes(error).map(ToString::to_string);
    said.fold(error.to_string(), |text, said| match text.contains(&said) {
        true => text,
        false => format!("{text}: {said}"),
    })
}

fn causes(error: &reqwest::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    iter::successors(error.source(), |cause| (*cause).source())
}
