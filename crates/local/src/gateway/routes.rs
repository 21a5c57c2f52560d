//! Emulates how Admin Router routes `/service/NAME/...` to a scheduler.
//!
//! The rules are those of `service.lua`, `cache.lua` and `util.lua` in DC/OS `79b9a39b4`.

use std::collections::BTreeMap;

use super::Gateway;
use super::services::{Service, Services};
use super::strict::ROUTE_REFRESH_DELAY;

/// The URL of each service's API, by the service's name.
#[derive(Clone, Debug, Default)]
pub(super) struct Routes(BTreeMap<String, String>);

/// The service that a request is routed to.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Route<'a> {
    pub(super) name: &'a str,
    pub(super) url: &'a str,
    /// The path below the service, without its first slash.
    pub(super) rest: &'a str,
}

impl Routes {
    /// Returns up-to-date routes without any caching, for `make up`, where each scheduler keeps its
    /// port.
    pub(super) fn current(services: &Services) -> Self {
        let all = services.all();
        let routes = all
            .iter()
            .filter(|service| is_routable(service))
            .map(|service| (service.name().to_owned(), services.api_url(service.port)));
        Routes(routes.collect())
    }

    /// Finds the route for `path`, which is what follows `/service/`. If several service names
    /// match, the shortest wins.
    pub(super) fn find<'a>(&'a self, path: &'a str) -> Option<Route<'a>> {
        let ends = path
            .match_indices('/')
            .map(|(at, _)| at)
            .chain([path.len()]);
        for end in ends {
            let (name, rest) = path.split_at(end);
            if let Some(url) = self.0.get(name) {
                let rest = rest.strip_prefix('/').unwrap_or(rest);
                return Some(Route { name, url, rest });
            }
        }
        None
    }

    fn insert(&mut self, name: &str, url: String) {
        self.0.insert(route_name(name).to_owned(), url);
    }
}

/// Refreshes the cached routes of a gateway in strict mode, in an endless loop.
pub(super) async fn refresh(gateway: Gateway) {
    loop {
        let routes = build_routes(&gateway).await;
        tokio::time::sleep(ROUTE_REFRESH_DELAY).await;
        gateway.cached_routes.send_replace(routes);
    }
}

/// Builds the routes from Mesos frameworks and Marathon apps. An app's running task takes
/// precedence over a framework's `webui_url`. If two apps have the same name, the later one wins.
async fn build_routes(gateway: &Gateway) -> Routes {
    let mut routes = Routes::default();
    let summary = gateway
        .ask(gateway.master_url("master/state-summary"))
        .await;
    let summary = summary.unwrap_or_default();
    for framework in summary["frameworks"].as_array().into_iter().flatten() {
        if let (Some(name), Some(url)) =
            (framework["name"].as_str(), framework["webui_url"].as_str())
        {
            routes.insert(name, url.trim_end_matches('/').to_owned());
        }
    }
    let services = &gateway.services;
    for service in services.all().iter().filter(|service| is_routable(service)) {
        if let Some(task) = services.instance(service).running_task() {
            routes.insert(service.name(), services.api_url(task.port));
        }
    }
    routes
}

/// Whether an app has the scheme and port index labels, without which Admin Router skips it.
fn is_routable(service: &Service) -> bool {
    let labels = &service.app["labels"];
    labels["DCOS_SERVICE_SCHEME"].is_string()
        && labels["DCOS_SERVICE_PORT_INDEX"].is_string()
}

/// Returns the name under which Admin Router routes a service. Admin Router drops a last segment
/// that has only one character.
fn route_name(name: &str) -> &str {
    let name = name.trim_matches('/');
    let (folder, last) = name.rsplit_once('/').unwrap_or(("", name));
    if last.len() == 1 { folder } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_routed_as_by_admin_router() {
        let mut routes = Routes::default();
        for name in ["etcd", "/team/etcd", "other/b", "e"] {
            routes.insert(name, name.to_owned());
        }
        for (path, expected) in [
            ("etcd/v1/status", Some(("etcd", "v1/status"))),
            ("etcd2/v1/status", None),
            ("team/etcd", Some(("/team/etcd", ""))),
            ("other/b/v1/livez", Some(("other/b", "b/v1/livez"))),
            ("e/v1/livez", None),
        ] {
            let found = routes.find(path).map(|route| (route.url, route.rest));
            assert_eq!(found, expected, "{path}");
        }
    }
}
