//! Sign-in for the web UI. The API token is stored in a cookie that browsers send only to the web
//! UI.
//!
//! The cookie has no `Path` attribute, so browsers restrict it to the web UI's directory, whatever
//! prefix a proxy adds. It contains the token itself, so it works as long as the token does, even
//! across scheduler restarts.

use axum::extract::{Form, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use etcd_api::requests::Scope;
use etcd_api::requests::web_ui::{SignIn, SignOut};
use maud::{Html, html};
use serde::Deserialize;

use super::document::Location;
use crate::api::refusal::Refusal;
use crate::api::{ApiState, Authorized};

/// The lifetime of the cookie in seconds, which is enough for a long shift.
const COOKIE_MAX_AGE_SECONDS: u32 = 12 * 3600;

/// Returns the name of the cookie. The name includes the port, because browsers share cookies
/// between all ports of a host, where other schedulers may listen.
fn cookie_name(headers: &HeaderMap) -> String {
    let host = headers.get(header::HOST).and_then(|it| it.to_str().ok());
    let port = host.and_then(|host| host.rsplit_once(':'));
    let port = port.filter(|(_, port)| port.bytes().all(|it| it.is_ascii_digit()));
    format!("etcd-token{}", port.map_or("", |(_, port)| port))
}

/// Returns the API token from the sign-in cookie, if the request has one.
pub(crate) fn token(headers: &HeaderMap) -> Option<String> {
    let expected_name = cookie_name(headers);
    let cookies = headers.get_all(header::COOKIE).iter();
    let cookies = cookies.filter_map(|it| it.to_str().ok());
    let mut pairs = cookies
        .flat_map(|it| it.split(';'))
        .filter_map(|it| it.trim().split_once('='));
    let (_, value) = pairs.find(|(name, _)| *name == expected_name)?;
    String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(value).ok()?).ok()
}

/// The header in which browsers report where a request originates. They send it only over HTTPS and
/// to localhost.
const SEC_FETCH_SITE: &str = "sec-fetch-site";

/// Whether the browser reports that the request comes from a page of another site.
pub(crate) fn reports_cross_site(headers: &HeaderMap) -> bool {
    headers
        .get(SEC_FETCH_SITE)
        .is_some_and(|site| site == "cross-site")
}

/// Whether the browser reports that the request comes from this scheduler's own web UI. Without
/// `Sec-Fetch-Site`, this compares `Host` with `Origin`, which browsers send with every
/// state-changing request.
pub(crate) fn reports_same_origin(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get(SEC_FETCH_SITE) {
        return site == "same-origin";
    }
    let text = |name| {
        headers
            .get(name)
            .and_then(|it: &HeaderValue| it.to_str().ok())
    };
    let origin = text(header::ORIGIN).and_then(|origin| origin.split_once("://"));
    origin.is_some_and(|(_, host)| Some(host) == text(header::HOST))
}

#[derive(Deserialize)]
pub(super) struct Credentials {
    token: String,
    /// The page to return to after signing in.
    #[serde(default)]
    page: String,
}

pub(super) async fn sign_in(
    _: Authorized<SignIn>,
    State(state): State<ApiState>,
    headers: HeaderMap,
    Form(Credentials { token, page }): Form<Credentials>,
) -> Response {
    let token = token.trim();
    let authorization = state.access.judge(Scope::Read, "", Some(token)).await;
    match authorization {
        Ok(_) => {
            let value = BASE64_URL_SAFE_NO_PAD.encode(token);
            redirect_with_cookie(&headers, &page, &value, COOKIE_MAX_AGE_SECONDS)
        }
        Err(refusal) => {
            let answer = StatusCode::UNAUTHORIZED.into_response();
            super::error_page_at(
                &Location { root: "", page },
                &refusal.to_string(),
                answer,
            )
        }
    }
}

pub(super) async fn sign_out(_: Authorized<SignOut>, headers: HeaderMap) -> Response {
    redirect_with_cookie(&headers, "", "", 0)
}

/// Returns a redirect to `page` that sets the sign-in cookie to `value`.
fn redirect_with_cookie(
    headers: &HeaderMap,
    page: &str,
    value: &str,
    seconds: u32,
) -> Response {
    let origin = headers.get(header::ORIGIN);
    let is_secure = origin.is_some_and(|it| it.as_bytes().starts_with(b"https:"));
    let cookie = format!(
        "{}={value}; Max-Age={seconds}; HttpOnly; SameSite=Strict{}",
        cookie_name(headers),
        if is_secure { "; Secure" } else { "" }
    );
    // The redirect target starts with `./`, so `page` cannot lead to another site.
    let page = if page.bytes().all(|byte| byte.is_ascii_graphic()) {
        page
    } else {
        ""
    };
    let headers = [
        (header::LOCATION, format!("./{page}")),
        (header::SET_COOKIE, cookie),
    ];
    (StatusCode::SEE_OTHER, headers).into_response()
}

/// Renders the sign-in form, which asks for an API token.
pub(super) fn form(location: &Location, message: &str) -> Html {
    html! {
        h1 { "Sign in to etcd" }
        @if message != Refusal::NoToken.to_string() {
            p.trouble role="alert" { (message) }
        }
        form #sign-in method="post" action={ (location.root) "sign-in" } {
            input type="hidden" name="page" value=(location.page);
            label for="token" { "Token" }
            input #token name="token" type="password" autocomplete="current-password"
                required autofocus aria-describedby="which";
            p #which.faint {
                "One of the scheduler's token file. On DC/OS, open this page from there, or use \
                 the output of " code { "dcos config show core.dcos_acs_token" } "."
            }
            button { "Sign in" }
        }
    }
}
