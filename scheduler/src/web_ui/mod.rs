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
//! | what has become of each command? | `operations.rs` |
//! | which member is where? | `members.rs` |
//! | what is known of one pod? | `pod.rs`, `log.rs` |
//! | how far are plans, and what happened? | `plans.rs`, `events.rs` |
//! | how was the service in the last hours? | `plots.rs` |
//! | what can operators do, and what would come of it? | `actions.rs`, `restore_preview.rs`, `options.rs`, `option_form.rs`, `backups.rs` |
//! | who looks, and does this page send the request? | `session.rs` |
//! | how are times, sizes and commands written? | `quantities.rs` |
//! | what does a browser get? | `document.rs`, `files/` |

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

pub(crate) use document::{Location, refused, refused_at};
pub(crate) use session::{is_foreign, is_own, token};

/// What the paths of the page begin with, except for the one that leads there.
const PATH: &str = "/page/";

/// Whether a route belongs to the page.
pub(crate) fn has(route: &str) -> bool {
    route.starts_with(PATH)
}

pub(crate) fn routes() -> Routes {
    Routes::new()
        .add(lead)
        .add(overview::show)
        .add(crate::api::events::news)
        .add(pod::show)
        .add(events::older)
        .add(backups::show)
        .add(backups::download)
        .add(usage::show)
        .add(options::show)
        .add(options::change)
        .add(actions::ask)
        .add(actions::carry_out)
        .add(session::sign_in)
        .add(session::sign_out)
        .add(document::file)
}

/// Mesos and DC/OS link to the address of the scheduler without a path.
///
/// Admin Router adds no last slash to a name in a folder, so a relative path would lose that name.
/// It does put the service's prefix before an absolute path, which other proxies may not.
async fn lead(
    _: Authorized<OpenWebUi>,
    State(state): State<ApiState>,
) -> impl IntoResponse {
    let is_on_dcos = state.started.marathon.app.is_some();
    let location = if is_on_dcos { "/page/" } else { "page/" };
    (StatusCode::SEE_OTHER, [(header::LOCATION, location)])
}
