//! Which scheduler Admin Router sends `/service/NAME/...` to.
//!
//! The rules are those of `service.lua`, `cache.lua` and `util.lua` in DC/OS `79b9a39b4`.

use std::collections::BTreeMap;

use super::Gateway;
use super::services::{Service, Services};
use super::strict::ROUTE_AGE;

/// The URL of each service's API, by the service's name.
#[derive(Clone, Debug, Default)]
pub(super) struct Routes(BTreeMap<String, String>);

/// Where a request goes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Route<'a> {
    pub(super) name: &'a str,
    pub(super) url: &'a str,
    /// The path below the service, without its first slash.
    pub(super) rest: &'a str,
}

impl Routes {
    /// The routes of `make up`, whose schedulers keep their ports.
    pub(super) fn current(services: &Services) -> Self {
        let all = services.all();
        let routes = all
            .iter()
            .filter(|service| is_routable(service))
            .map(|service| (service.name().to_owned(), services.api_url(service.port)));
        Routes(routes.collect())
    }

    /// The shortest name counts. `path` is what follows `/service/`.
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

/// Renews the cached routes of a strict gateway, for as long as that runs.
pub(super) async fn refresh(gateway: Gateway) {
    loop {
        let routes = collect(&gateway).await;
        tokio::time::sleep(ROUTE_AGE).await;
        gateway.cached_routes.send_replace(routes);
    }
}

/// A running task counts before the URL of a framework. Of two apps with one name, the later wins.
async fn collect(gateway: &Gateway) -> Routes {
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

/// Admin Router skips an app that lacks one of these labels.
fn is_routable(service: &Service) -> bool {
    let labels = &service.app["labels"];
    labels["DCOS_SERVICE_SCHEME"].is_string()
        && labels["DCOS_SERVICE_PORT_INDEX"].is_string()
}

/// Admin Router overlooks a last segment of one character.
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
