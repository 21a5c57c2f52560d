//! Shared by all clients of this crate: HTTP clients, credentials, Protobuf bodies, and a
//! task that reads one event stream.

use std::error::Error;
use std::time::Duration;
use std::{fmt, iter};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use reqwest::header::{
    ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue, InvalidHeaderValue, LOCATION,
};
use reqwest::{Client, RequestBuilder, Response};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::endpoint::Scheme;
use crate::link::{Answer, Attempt, Input};
use crate::subscription::Epoch;
use crate::tls::{self, TlsSettings};

/// The only content type that is sent and accepted. If the client also accepted JSON,
/// Mesos would send JSON.
const PROTOBUF: HeaderValue = HeaderValue::from_static("application/x-protobuf");

/// The header that connects calls with a subscription.
pub(crate) const STREAM_ID: &str = "Mesos-Stream-Id";

/// A host that is down does not answer at all. Within one data centre a connection takes
/// milliseconds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The time limit for one call with its complete answer. Mesos answers scheduler calls as
/// soon as it has read them. Operator calls wait for the master's registrar, which has a
/// limit of 20 s (`--registry_store_timeout`).
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Idle connections are closed before a firewall drops them.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Detects broken connections that send no other data.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// How much of an error's body is shown. Mesos sends one sentence, but a proxy may send a
/// whole web page.
const MAX_ERROR_BODY_CHARS: usize = 500;

/// How much of an error's body is read.
const MAX_ERROR_BODY_BYTES: usize = 16 * 1024;

/// A credential for Mesos: the value of the `Authorization` header. `Debug` never shows it.
/// Clones share it.
#[derive(Clone)]
pub struct Credential(watch::Sender<Vec<String>>);

impl Credential {
    /// Any value of the header, for example `token=...` on DC/OS.
    pub fn new(value: String) -> Self {
        Self(watch::Sender::new(vec![value]))
    }

    /// HTTP basic authentication, which masters check with
    /// `--authenticate_http_frameworks`.
    pub fn basic(principal: &str, secret: &str) -> Self {
        let pair = BASE64.encode(format!("{principal}:{secret}"));
        Self::new(format!("Basic {pair}"))
    }

    /// A bearer token, which agents check for executors.
    pub fn bearer(token: &str) -> Self {
        Self::new(format!("Bearer {token}"))
    }

    /// For credentials that expire: everything that uses this one sends another value from
    /// now on.
    pub fn renew(&self, value: String) {
        self.0.send_replace(vec![value]);
    }

    /// Everything that uses this one tries these from now on, in order, until a server accepts one. Masters know only
    /// one secret for each principal, so a client needs both while it changes.
    pub fn replace_with(&self, credentials: &[Credential]) {
        let values = credentials
            .iter()
            .flat_map(|credential| credential.0.borrow().clone())
            .collect();
        self.0.send_replace(values);
    }

    fn headers(&self) -> Result<Vec<HeaderValue>, InvalidHeaderValue> {
        let header = |value: &String| {
            let mut value = HeaderValue::from_str(value)?;
            value.set_sensitive(true);
            Ok(value)
        };
        self.0.borrow().iter().map(header).collect()
    }
}

impl PartialEq for Credential {
    fn eq(&self, other: &Self) -> bool {
        *self.0.borrow() == *other.0.borrow()
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credential(hidden)")
    }
}

/// The client's credential, and the certificate authorities that it trusts.
#[derive(Debug, Clone, Default)]
pub struct Access {
    /// Sent with every request, if set.
    pub credential: Option<Credential>,
    /// For HTTPS: the certificates of trusted authorities in PEM format. They replace the
    /// machine's own store.
    pub certificate_authorities: Option<Vec<u8>>,
}

/// The HTTP client could not be created: invalid certificates or credential.
#[derive(Debug, thiserror::Error)]
#[error("cannot set up the HTTP client: {0}")]
pub struct ClientSetupError(pub(crate) String);

/// An HTTP client with the headers, redirects and time limits of this crate.
#[derive(Debug, Clone)]
pub(crate) struct HttpClient {
    client: Client,
    credential: Option<Credential>,
}

impl HttpClient {
    /// For calls with this time limit. Without one, for a long stream.
    pub(crate) fn new(
        scheme: Scheme,
        access: &Access,
        tls: &TlsSettings,
        timeout: Option<Duration>,
    ) -> Result<Self, ClientSetupError> {
        let builder = match timeout {
            Some(timeout) => etcd_resolver::http_client().timeout(timeout),
            // Each subscription has its own connection.
            None => etcd_resolver::http_client().pool_max_idle_per_host(0),
        };
        let failed = |error: reqwest::Error| {
            let causes: Vec<String> = causes(&error).map(ToString::to_string).collect();
            ClientSetupError(causes.join(": "))
        };
        let mut builder = builder
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .tcp_keepalive(KEEPALIVE)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none());
        match (&access.certificate_authorities, scheme) {
            // A minimal container has no certificate store, and plain HTTP must still
            // work there.
            (None, Scheme::Http) => builder = builder.tls_certs_only([]),
            (authorities, _) => {
                let config = tls
                    .client_config(authorities.as_deref())
                    .map_err(|error| ClientSetupError(error.to_string()))?;
                builder = builder.tls_backend_preconfigured(config);
            }
        }
        if let Some(credential) = &access.credential {
            credential.headers().map_err(|_| {
                let why = "the credential has characters that a header cannot carry";
                ClientSetupError(why.to_owned())
            })?;
        }
        let client = builder.build().map_err(failed)?;
        Ok(Self {
            client,
            credential: access.credential.clone(),
        })
    }

    pub(crate) fn without_credential(self) -> Self {
        HttpClient {
            credential: None,
            ..self
        }
    }

    /// A request that posts one Protobuf message.
    pub(crate) fn post(&self, url: &str, message: &impl prost::Message) -> Request {
        let request = self
            .client
            .post(url)
            .header(CONTENT_TYPE, PROTOBUF)
            .header(ACCEPT, PROTOBUF)
            .body(message.encode_to_vec());
        self.with_credential(request)
    }

    /// A request for a page, in the form that the server prefers.
    pub(crate) fn get(&self, url: &str) -> Request {
        self.with_credential(self.client.get(url))
    }

    /// Whether a server responds at all. No credential is sent.
    pub(crate) async fn responds(&self, url: &str, within: Duration) -> bool {
        self.client.get(url).timeout(within).send().await.is_ok()
    }

    fn with_credential(&self, builder: RequestBuilder) -> Request {
        // Wrong characters were refused when the client was created.
        let credentials = self
            .credential
            .iter()
            .flat_map(|credential| credential.headers().unwrap_or_default());
        Request {
            builder,
            credentials: credentials.collect(),
        }
    }
}

/// A request with the credentials to try for it.
pub(crate) struct Request {
    builder: RequestBuilder,
    credentials: Vec<HeaderValue>,
}

impl Request {
    pub(crate) fn header(mut self, name: &'static str, value: impl AsRef<str>) -> Self {
        self.builder = self.builder.header(name, value.as_ref());
        self
    }

    pub(crate) fn timeout(mut self, timeout: Duration) -> Self {
        self.builder = self.builder.timeout(timeout);
        self
    }

    /// A request that is refused with 401 has had no effect, so it can be repeated.
    pub(crate) async fn send(mut self) -> reqwest::Result<Response> {
        let Some(last) = self.credentials.pop() else {
            return self.builder.send().await;
        };
        for credential in self.credentials {
            if let Some(builder) = self.builder.try_clone() {
                let response = builder.header(AUTHORIZATION, credential).send().await?;
                if response.status() != reqwest::StatusCode::UNAUTHORIZED {
                    return Ok(response);
                }
            }
        }
        self.builder.header(AUTHORIZATION, last).send().await
    }
}

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// Not sent: the call was decided in an earlier subscription, which has ended.
    #[error("the call was decided in subscription {asked}, which has ended")]
    StaleEpoch {
        /// The epoch that the call carries.
        asked: Epoch,
    },
    /// Not sent: there is no subscription.
    #[error("not subscribed to a Mesos master")]
    NotConnected,
    /// The master answered with an error. The call had no effect.
    #[error("the master refused the call with status {status}: {body}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The master's message.
        body: String,
    },
    /// No answer: whether the call took effect is unknown.
    #[error("no answer to the call: {0}")]
    Transport(String),
}

/// Sends a call that has no answer but that it was accepted.
pub(crate) async fn send(request: Request) -> Result<(), CallError> {
    let response = request.send().await;
    let response = response.map_err(|error| CallError::Transport(explain(&error)))?;
    if response.status().is_success() {
        return Ok(());
    }
    Err(CallError::Refused {
        status: response.status().as_u16(),
        body: error_body(response).await,
    })
}

/// How many pieces of the stream can wait for the session.
const STREAM_QUEUE: usize = 16;

/// The connection of the newest attempt to subscribe, and what comes from it.
pub(crate) struct Streams {
    client: HttpClient,
    /// Reads the stream. Dropping it closes the connection.
    reading: JoinSet<()>,
    sender: mpsc::Sender<(Attempt, Input)>,
    pub(crate) inputs: mpsc::Receiver<(Attempt, Input)>,
}

impl Streams {
    pub(crate) fn new(client: HttpClient) -> Self {
        let (sender, inputs) = mpsc::channel(STREAM_QUEUE);
        Self {
            client,
            reading: JoinSet::new(),
            sender,
            inputs,
        }
    }

    /// Sends SUBSCRIBE.
    pub(crate) fn open(
        &mut self,
        attempt: Attempt,
        url: &str,
        call: &impl prost::Message,
    ) {
        let (request, inputs) = (self.client.post(url, call), self.sender.clone());
        self.close();
        self.reading.spawn(async move {
            let end = match carry(request, attempt, &inputs).await {
                Ok(()) => "the other side closed the event stream".to_owned(),
                Err(error) => explain(&error),
            };
            let _ = inputs.send((attempt, Input::End(end))).await;
        });
    }

    pub(crate) fn close(&mut self) {
        self.reading = JoinSet::new();
    }
}

/// Reports the headers of the answer, then the pieces of the stream. Nobody waits for them only
/// if the session has ended, and this with it.
async fn carry(
    request: Request,
    attempt: Attempt,
    inputs: &mpsc::Sender<(Attempt, Input)>,
) -> Result<(), reqwest::Error> {
    let mut response = request.send().await?;
    let mut answer = Answer {
        status: response.status().as_u16(),
        location: header(&response, LOCATION.as_str()),
        stream_id: header(&response, STREAM_ID),
        body: String::new(),
    };
    if answer.status != 200 {
        answer.body = error_body(response).await;
        let _ = inputs.send((attempt, Input::Answer(answer))).await;
        return Ok(());
    }
    let _ = inputs.send((attempt, Input::Answer(answer))).await;
    while let Some(chunk) = response.chunk().await? {
        let _ = inputs.send((attempt, Input::Data(chunk))).await;
    }
    Ok(())
}

pub(crate) fn header(response: &Response, name: &str) -> Option<String> {
    response
        .headers()
        .get(name)?
        .to_str()
        .ok()
        .map(str::to_owned)
}

/// The message of an error answer, short enough for a log line.
pub(crate) async fn error_body(mut response: Response) -> String {
    let mut body = Vec::new();
    while body.len() < MAX_ERROR_BODY_BYTES {
        match response.chunk().await {
            Ok(Some(chunk)) => body.extend_from_slice(&chunk),
            Ok(None) | Err(_) => break,
        }
    }
    let text = String::from_utf8_lossy(&body);
    match text.trim() {
        "" => "(no explanation)".to_owned(),
        text => text.chars().take(MAX_ERROR_BODY_CHARS).collect(),
    }
}

/// An error and its causes, the outermost first.
fn causes(error: &reqwest::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    iter::successors(Some(error as &dyn Error), |error| (*error).source())
}

/// Describes an error for operators. reqwest shows the outermost error ("error sending
/// request for url ..."). The innermost one ("Connection refused") is more helpful.
pub(crate) fn explain(error: &reqwest::Error) -> String {
    let innermost = causes(error).last().map(ToString::to_string);
    let mut innermost = innermost.unwrap_or_default();
    if let Some(advice) = causes(error).find_map(tls::handshake_advice) {
        innermost.extend([". ", advice]);
    }
    match (error.is_connect(), error.is_timeout()) {
        (true, true) => format!("no connection within {} s", CONNECT_TIMEOUT.as_secs()),
        (true, false) => format!("cannot connect: {innermost}"),
        (false, true) => "timed out".to_owned(),
        (false, false) if error.is_builder() => format!("cannot be sent: {innermost}"),
        (false, false) => format!("the connection broke: {innermost}"),
    }
}
