//! Requests of the web UI.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ApiRequest;
use super::route::{
    BACKUP_NOT_FOUND, BACKUP_STORE_UNAVAILABLE, BINARY, Content, Response, Route, Scope,
    response, text,
};

/// Redirects to the web UI.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OpenWebUi {}

impl ApiRequest for OpenWebUi {
    const ROUTE: Route = Route::get("/", Scope::Public, REDIRECT_RESPONSES);
    type Response = ();
}

/// The overview page of the web UI.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OverviewPage {}

impl ApiRequest for OverviewPage {
    const ROUTE: Route = Route::get("/page/", Scope::Read, HTML_RESPONSES);
    type Response = ();
}

/// Tells the web UI when to refresh.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PageNews {}

impl ApiRequest for PageNews {
    const ROUTE: Route = Route::get(
        "/page/news",
        Scope::Read,
        &[
            response(
                "200",
                "Events, as they happen.",
                &[Content::Other("text/event-stream")],
            ),
            text(
                "429",
                "Too many web UI streams are open. This client has to poll.",
            ),
        ],
    );
    type Response = ();
}

/// The web UI's page for one pod.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PodPage {
    /// The name of the pod.
    pub name: String,
}

impl ApiRequest for PodPage {
    const ROUTE: Route = Route::get("/page/pod", Scope::Read, HTML_RESPONSES);
    type Response = ();
}

/// The web UI's page of older events.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EventsPage {
    /// Show only events before this sequence number.
    pub before: Option<u64>,
    /// Show only events of this pod.
    pub pod: Option<String>,
}

impl ApiRequest for EventsPage {
    const ROUTE: Route = Route::get("/page/events", Scope::Read, HTML_RESPONSES);
    type Response = ();
}

/// The web UI's page of backups.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupsPage {
    /// List all backups, and not only the newest 100.
    #[serde(default)]
    #[schemars(extend("lenient" = true))]
    pub all: bool,
}

impl ApiRequest for BackupsPage {
    const ROUTE: Route = Route::get("/page/backups", Scope::Read, HTML_RESPONSES);
    type Response = ();
}

/// The archive of a backup, for a browser.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DownloadInBrowser {
    /// An id from `backup list`, or latest.
    pub id: String,
}

impl ApiRequest for DownloadInBrowser {
    const ROUTE: Route = Route::get(
        "/page/download/{id}",
        Scope::Write,
        &[
            response("200", "A tar.gz archive.", &[BINARY]),
            BACKUP_NOT_FOUND,
            BACKUP_STORE_UNAVAILABLE,
        ],
    );
    type Response = ();
}

/// The web UI's page that shows which prefixes fill the database.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UsagePage {
    /// Only keys with this prefix. `\xNN` stands for one byte.
    pub prefix: Option<String>,
}

impl ApiRequest for UsagePage {
    const ROUTE: Route = Route::get("/page/usage", Scope::Operate, HTML_RESPONSES);
    type Response = ();
}

/// The web UI's form for changing options.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OptionsPage {}

impl ApiRequest for OptionsPage {
    const ROUTE: Route = Route::get("/page/options", Scope::Read, HTML_RESPONSES);
    type Response = ();
}

/// Previews a change of options. Submitting the form in the response starts the change.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SubmitOptions {}

impl ApiRequest for SubmitOptions {
    const ROUTE: Route =
        Route::post("/page/options", Scope::Write, FORM_SUBMISSION_RESPONSES)
            .with_body(FORM_BODY);
    type Response = ();
}

/// Previews an action.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PreviewAction {
    /// The action.
    #[serde(rename = "do")]
    pub action: String,
    /// The action's target: a pod, an agent, a plan or a backup.
    #[serde(default)]
    pub on: String,
}

impl ApiRequest for PreviewAction {
    const ROUTE: Route = Route::get("/page/ask", Scope::Operate, HTML_RESPONSES);
    type Response = ();
}

/// Runs the previewed action.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SubmitAction {}

impl ApiRequest for SubmitAction {
    const ROUTE: Route =
        Route::post("/page/do", Scope::Operate, FORM_SUBMISSION_RESPONSES)
            .with_body(FORM_BODY);
    type Response = ();
}

/// Styles, script and icon of the web UI.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetPageFile {
    /// The file's name.
    pub file: String,
}

impl ApiRequest for GetPageFile {
    const ROUTE: Route = Route::get(
        "/page/files/{file}",
        Scope::Public,
        &[response("200", "The file.", &[Content::Other("text/css")])],
    );
    type Response = ();
}

/// Stores the submitted token in a cookie.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SignIn {}

impl ApiRequest for SignIn {
    const ROUTE: Route = Route::post("/page/sign-in", Scope::Public, REDIRECT_RESPONSES)
        .with_body(FORM_BODY);
    type Response = ();
}

/// Deletes the cookie with the token.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SignOut {}

impl ApiRequest for SignOut {
    const ROUTE: Route = Route::post("/page/sign-out", Scope::Public, REDIRECT_RESPONSES);
    type Response = ();
}

const HTML_RESPONSES: &[Response] = &[
    response("200", "The document.", &[Content::Other("text/html")]),
    response("304", "`If-None-Match` names what would be sent.", &[]),
];

const REDIRECT_RESPONSES: &[Response] =
    &[response("303", "Redirects to the web UI.", &[])];

const FORM_SUBMISSION_RESPONSES: &[Response] = &[
    response("200", "What would change.", &[Content::Other("text/html")]),
    response("303", "Done. Redirects to the web UI.", &[]),
];

const FORM_BODY: Content = Content::Other("application/x-www-form-urlencoded");
