//! The page for operators: is the cluster safe, and what does the scheduler wait for?
//!
//! It is rendered here, from what the API answers, and works without JavaScript. Everything lies below
//! `/page/`, and all links are relative. So it also works behind a proxy that adds a path, as DC/OS'
//! Admin Router does.
//!
//! | question | file |
//! |---|---|
//! | how safe is the cluster, and what is under way? | `overview.rs` |
//! | what should an operator do first? | `next_step.rs` |
//! | which member is where? | `members.rs` |
//! | what is known of one pod? | `pod.rs`, `log.rs` |
//! | how far are plans, and what happened? | `plans.rs`, `events.rs` |
//! | how was the service in the last hours? | `plots.rs` |
//! | what can operators do, and what would come of it? | `actions.rs`, `options.rs`, `option_form.rs`, `backups.rs` |
//! | who looks, and does this page send the request? | `session.rs` |
//! | how are times, sizes and commands written? | `quantities.rs` |
//! | what does a browser get? | `document.rs`, `files/` |

mod actions;
mod backups;
mod clients;
mod document;
mod events;
mod findings;
mod log;
mod members;
mod next_step;
mod option_form;
mod options;
mod overview;
mod plans;
mod plots;
mod pod;
mod quantities;
mod remedies;
mod session;
mod timeline;
mod usage;

use crate::api::ApiState;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;

use crate::api::routes::Routes;

pub(crate) use document::refused;
pub(crate) use session::{is_foreign, is_own, token};

/// What the paths of the page begin with, except for the one that leads there.
const PATH: &str = "/page/";

/// Whether a route belongs to the page.
pub(crate) fn has(route: &str) -> bool {
    route.starts_with(PATH)
}

pub(crate) fn routes() -> Routes {
    Routes::new()
        .get("/", lead)
        .get(PATH, overview::show)
        .get("/page/news", crate::api::events::news)
        .get("/page/pod", pod::show)
        .get("/page/events", events::older)
        .get("/page/backups", backups::show)
        .get("/page/download/{id}", crate::api::backups::archive)
        .get("/page/usage", usage::show)
        .get("/page/options", options::show)
        .post("/page/options", options::change)
        .get("/page/ask", actions::ask)
        .post("/page/do", actions::carry_out)
        .post("/page/sign-in", session::sign_in)
        .post("/page/sign-out", session::sign_out)
        .get("/page/files/{file}", document::file)
}

/// Mesos and DC/OS link to the address of the scheduler without a path.
///
/// Admin Router adds no last slash to a name in a folder, so a relative path would lose that name.
/// It does put the service's prefix before an absolute path, which other proxies may not.
async fn lead(State(state): State<ApiState>) -> impl IntoResponse {
    let is_on_dcos = state.started.marathon.app.is_some();
    let location = if is_on_dcos { "/page/" } else { "page/" };
    (StatusCode::SEE_OTHER, [(header::LOCATION, location)])
}
