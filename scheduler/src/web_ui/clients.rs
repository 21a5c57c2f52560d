//! The section of the overview that lists the etcd client endpoints.

use maud::{Html, html};

use super::quantities::copyable;
use crate::api::ApiState;
use crate::api::endpoints::endpoint;
use crate::state::published::Published;

pub(super) fn endpoints(state: &ApiState, published: &Published) -> Html {
    let endpoint = endpoint(published, &state.options);
    // While TLS is being switched on or off, show the scheme that all members accept.
    let has_tls = published
        .state
        .slots()
        .values()
        .all(|it| published.client_scheme(it) == "https");
    let scheme = if has_tls { "https" } else { "http" };
    let stable_endpoint = match state.start_options.marathon.app {
        Some(_) => ("VIP", vec![endpoint.vip]),
        None => ("Mesos-DNS", endpoint.mesos_dns),
    };
    html! {
        @if published.state.cluster().is_formed() {
            section aria-labelledby="clients" {
                h2 #clients { "Client endpoints" }
                dl.facts {
                    @for (name, hosts) in [("Members", endpoint.address), stable_endpoint] {
                        @let urls: Vec<_> = hosts.iter().map(|it| format!("{scheme}://{it}")).collect();
                        dt { (name) } dd { (copyable(&urls.join(","))) }
                    }
                }
            }
        }
    }
}
