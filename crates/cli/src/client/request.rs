//! One request to the scheduler's API.

use std::collections::BTreeMap;
use std::fmt;

use etcd_api::requests::plan_starts::PlanStart;
use etcd_api::requests::plans::ControlPlan;
use etcd_api::requests::service::GetStatus;
use etcd_api::requests::{self, ApiRequest, parameters};
use reqwest::header::{ACCEPT, CONTENT_TYPE, HeaderName, IF_MATCH, RANGE};
use reqwest::{Method, Url};
use serde_json::json;

use crate::arguments::flags::DryRun;

/// A request: what is asked for, and not yet of whom.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    /// The method.
    pub(crate) method: Method,
    /// The parts of the path, not encoded.
    pub(crate) path: Vec<String>,
    /// Names and values, not encoded.
    pub(crate) query: Vec<(String, String)>,
    /// A JSON document, if there is a body.
    pub(crate) body: Option<String>,
    /// Headers beside those of all requests.
    pub(crate) headers: Vec<(HeaderName, String)>,
    /// Whether a scheduler before 2.0.0 may get it. Not even a dry run may by default, since the parameter could be ignored.
    pub(crate) is_for_any_release: bool,
}

/// With this in the query, the scheduler only tells what would change.
pub(crate) const DRY_RUN: &str = "dry_run";

impl Request {
    /// The HTTP request for a request of the API.
    pub(crate) fn of<R: ApiRequest>(request: &R) -> Self {
        Request::for_route(&R::ROUTE, parameters::encode(request))
    }

    fn for_route(route: &requests::Route, values: Vec<(&str, String)>) -> Self {
        let method = match route.method {
            requests::Method::Get => Method::GET,
            requests::Method::Post => Method::POST,
            requests::Method::Put => Method::PUT,
            requests::Method::Delete => Method::DELETE,
        };
        let template: Vec<&str> = route.path.split('/').skip(1).collect();
        let mut http = Request::new(method, &template);
        for (name, value) in values {
            match template
                .iter()
                .position(|part| *part == format!("{{{name}}}"))
            {
                Some(index) => http.path[index] = value,
                None => http.query.push((name.to_owned(), value)),
            }
        }
        http
    }

    /// Makes a command to a plan its dry run, if the operator has asked for that.
    pub(crate) fn or_dry_run(mut self, DryRun { is_set }: DryRun) -> Self {
        self.query
            .extend(is_set.then(|| (DRY_RUN.to_owned(), "true".to_owned())));
        self
    }

    /// The start of a plan with these parameters.
    pub(crate) fn start<P: PlanStart>(request: &P) -> Self {
        let variables = parameters::encode(request).into_iter();
        Request::start_plan(
            P::PLAN,
            &variables
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
        )
    }

    /// The start of any plan.
    pub(crate) fn start_plan(plan: &str, variables: &BTreeMap<String, String>) -> Self {
        let request = ControlPlan {
            plan: plan.to_owned(),
            command: "start".to_owned(),
            ..ControlPlan::default()
        };
        Request::of(&request).with_body(json!(variables))
    }

    /// Whether the command gives the cluster other data. If it came twice, writes between the
    /// two would be lost.
    pub(crate) fn replaces_data(&self) -> bool {
        let is_dry_run = self
            .query
            .iter()
            .any(|(name, value)| *name == DRY_RUN && value == "true");
        let mut parts = self.path.iter();
        !is_dry_run && parts.any(|part| matches!(part.as_str(), "restore" | "reseed"))
    }

    fn new(method: Method, path: &[&str]) -> Self {
        Request {
            is_for_any_release: method == Method::GET,
            method,
            path: path.iter().map(|part| (*part).to_owned()).collect(),
            query: Vec::new(),
            body: None,
            headers: Vec::new(),
        }
    }

    /// A question to Cosmos about a service, or an order.
    pub(crate) fn cosmos(verb: &str, body: String) -> Self {
        let media_type = |kind: &str| {
            format!(
                "application/vnd.dcos.service.{verb}-{kind}+json;charset=utf-8;version=v1"
            )
        };
        Request {
            body: Some(body),
            is_for_any_release: true,
            headers: vec![
                (CONTENT_TYPE, media_type("request")),
                (ACCEPT, media_type("response")),
            ],
            ..Request::new(Method::POST, &["cosmos", "service", verb])
        }
    }

    /// A read of a path that has no request type, such as one of Marathon.
    pub(crate) fn get(path: &[&str]) -> Self {
        Request::new(Method::GET, path)
    }

    #[cfg(test)]
    pub(crate) fn post(path: &[&str]) -> Self {
        Request::new(Method::POST, path)
    }

    /// The rest of a large answer.
    pub(crate) fn starting_at(self, from_byte: u64) -> Self {
        match from_byte {
            0 => self,
            _ => self.with_header(RANGE, format!("bytes={from_byte}-")),
        }
    }

    /// With this value in the query, or with none, in place of the one so far.
    #[cfg(test)]
    pub(crate) fn with(mut self, name: &str, value: Option<impl fmt::Display>) -> Self {
        let value = value.map(|value| (name.to_owned(), value.to_string()));
        self.query.retain(|(known, _)| known != name);
        self.query.extend(value);
        self
    }

    /// With this JSON document.
    pub(crate) fn with_body(mut self, body: impl fmt::Display) -> Self {
        self.body = Some(body.to_string());
        self.with_header(CONTENT_TYPE, "application/json")
    }

    /// Only if what is changed still has this version.
    pub(crate) fn only_if(self, version: &str) -> Self {
        self.with_header(IF_MATCH, format!("\"{}\"", version.trim_matches('"')))
    }

    /// With this header.
    pub(crate) fn with_header(
        mut self,
        name: HeaderName,
        value: impl Into<String>,
    ) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// Whether it only asks.
    pub(crate) fn changes_nothing(&self) -> bool {
        self.method == Method::GET || self.query.iter().any(|(name, _)| *name == DRY_RUN)
    }

    /// Whether it is about a plan's parts, for which the SDK has sentences.
    pub(crate) fn is_about_a_plan(&self) -> bool {
        self.path.get(1).is_some_and(|part| part == "plans")
    }

    /// Where it goes, below the API's address.
    pub(crate) fn url(&self, base: &Url) -> Url {
        let mut url = base.clone();
        // Fails for addresses without a host, which are never taken.
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().extend(&self.path);
        }
        if !self.query.is_empty() {
            url.query_pairs_mut().extend_pairs(&self.query);
        }
        url
    }
}

/// `GET /v1/plans/deploy`, with the body behind it.
impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} /{}", self.method.as_str(), self.path.join("/"))?;
        for (place, (name, value)) in self.query.iter().enumerate() {
            let sign = if place == 0 { '?' } else { '&' };
            write!(f, "{sign}{name}={value}")?;
        }
        match &self.body {
            Some(body) => write!(f, " {body}"),
            None => Ok(()),
        }
    }
}

/// Most of our own commands use this answer.
pub(crate) fn status_request() -> Request {
    Request::of(&GetStatus {})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_encoded() {
        #[track_caller]
        fn check(base: &str, request: &Request, expected: &str) {
            let base = Url::parse(base).unwrap();
            assert_eq!(request.url(&base).as_str(), expected);
        }
        let plans = Request::get(&["v1", "plans"]);
        check("http://h:1", &plans, "http://h:1/v1/plans");
        check(
            "http://h/service/etcd/",
            &plans,
            "http://h/service/etcd/v1/plans",
        );
        check(
            "http://h/service/etcd",
            &plans,
            "http://h/service/etcd/v1/plans",
        );
        check(
            "http://h",
            &Request::get(&["v1", "plans", "a/b?c#d%2e"]),
            "http://h/v1/plans/a%2Fb%3Fc%23d%252e",
        );
        check(
            "http://h",
            &Request::post(&["v1", "plans", "deploy", "restart"])
                .with("phase", Some("a&b"))
                .with("step", Some("etcd-0:[node]")),
            "http://h/v1/plans/deploy/restart?phase=a%26b&step=etcd-0%3A%5Bnode%5D",
        );
    }
}
