//! Each request of the API is a struct that implements [`ApiRequest`].
//!
//! Its fields are the parameters in the path and the query, and its doc comments are written for operators: they become
//! the CLI's help and the OpenAPI document. The CLI sends the struct, and the scheduler's handler receives it.

pub mod agents;
pub mod artifacts;
pub mod backups;
#[expect(missing_docs, reason = "its comments become neither help nor OpenAPI")]
pub mod catalog;
pub mod configurations;
pub mod debug;
pub mod keys;
pub mod operations;
#[expect(missing_docs, reason = "its comments become neither help nor OpenAPI")]
pub mod parameters;
pub mod plan_starts;
pub mod plans;
pub mod pods;
pub mod restores;
#[expect(missing_docs, reason = "its comments become neither help nor OpenAPI")]
pub mod route;
pub mod service;
pub mod state;
pub mod tls;
pub mod web_ui;

use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use route::{Method, Route, Scope};

/// A request of the scheduler's HTTP API.
pub trait ApiRequest: Serialize + DeserializeOwned + JsonSchema {
    /// The request's method, path, required scope and documented responses. `{name}` in the path
    /// stands for the field of that name.
    const ROUTE: Route;

    /// The JSON body of a successful response, or one line of a line-delimited response. `()` if
    /// the response is not JSON.
    type Response: DeserializeOwned;
}

/// Parses a CLI argument that becomes a segment of a URL path.
///
/// # Errors
///
/// Fails if the argument is empty, `.` or `..`.
pub fn parse_name(text: &str) -> Result<String, &'static str> {
    match text {
        "" => Err("a name cannot be empty"),
        // In a URL path, these mean the current and the parent directory, even if percent-encoded.
        "." | ".." => Err("this cannot be used as a name"),
        _ => Ok(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_request_has_its_own_route_and_a_field_for_each_name_in_the_path() {
        let mut seen = BTreeSet::new();
        for request in catalog::all() {
            let Route { method, path, .. } = request.route;
            assert!(seen.insert((method, path)), "{path}");
            assert!(request.description.ends_with('.'), "{path}");
            let in_path = request.parameters.iter();
            let in_path =
                in_path.filter(|field| request.route.has_path_parameter(field.name));
            assert_eq!(in_path.count(), path.matches('{').count(), "{path}");
        }
    }
}
