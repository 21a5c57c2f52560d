//! The web UI, which shows operators whether the cluster is safe and what the scheduler is waiting
//! for.
//!
//! It is rendered on the server from the API's data, and works without JavaScript. All pages are
//! below `/page/`, and all links are relative, so it also works behind a proxy that adds a path
//! prefix, as DC/OS' Admin Router does.
//!
//! | topic | file |
//! |---|---|
//! | the cluster's health, and the work in progress | `overview.rs` |
//! | the operator's most urgent next step | `next_step.rs` |
//! | running operations and their results | `operations.rs` |
//! | members by zone and agent | `members.rs` |
//! | the details of one pod | `pod.rs`, `log.rs` |
//! | plan progress, and events | `plans.rs`, `events.rs` |
//! | plots of the last hours | `plots.rs` |
//! | actions and their previews | `actions.rs`, `restore_preview.rs`, `options.rs`, `option_form.rs`, `backups.rs` |
//! | sign-in, and protection from cross-site requests | `session.rs` |
//! | formatting of times, sizes and commands | `quantities.rs` |
//! | page layout and static files | `document.rs`, `files/` |

mod actions;
mod backups;
mod buttons;
mod clients;
mod document;
mod events;
mod findings;
mod log;
mod members;
mod next_step;
mod operations;
mod option_form;
pub(crate) mod options;
mod overview;
mod plans;
mod plots;
mod pod;
mod quantities;
mod remedies;
mod restore_preview;
mod session;
mod timeline;
mod usage;

use crate::api::{ApiState, Authorized};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use etcd_api::requests::web_ui::OpenWebUi;

use crate::api::routes::Routes;

pub(crate) use document::{Location, error_page_at, refused};
pub(crate) use session::{reports_cross_site, reports_same_origin, token};

/// The prefix of all paths of the web UI, except for `/`, which redirects to it.
const PATH: &str = "/page/";

/// Whether a route belongs to the web UI.
pub(crate) fn owns_route(route: &str) -> bool {
    route.starts_with(PATH)
}

pub(crate) fn routes() -> Routes {
    Routes::new()
        .add(redirect_to_web_ui)
        .add(overview::show)
        .add(crate::api::events::news)
        .add(pod::show)
        .add(events::show_older)
        .add(backups::show)
        .add(backups::download)
        .add(usage::show)
        .add(options::show)
        .add(options::change)
        .add(actions::show_preview)
        .add(actions::submit)
        .add(session::sign_in)
        .add(session::sign_out)
        .add(document::serve_static_file)
}

/// Redirects to the web UI, because Mesos and DC/OS link to the scheduler's address without a path.
///
/// On DC/OS the redirect is absolute. Admin Router adds no trailing slash to the name of a service
/// in a folder, so a relative redirect would lose that name, but it does prepend the service's
/// prefix to an absolute path. Other proxies may not, so the redirect is relative elsewhere.
async fn redirect_to_web_ui(
    _: Authorized<OpenWebUi>,
    State(state): State<ApiState>,
) -> impl IntoResponse {
    let is_on_dcos = state.start_options.marathon.app.is_some();
    let location = if is_on_dcos { "/page/" } else { "page/" };
    (StatusCode::SEE_OTHER, [(header::LOCATION, location)])
}
