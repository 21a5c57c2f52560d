//! The extractor with which every handler receives its request.

use axum::extract::{FromRequestParts, Path, Query};
use axum::http::request::Parts;
use axum::response::IntoResponse;
use etcd_api::requests::parameters::{self, Parameter};
use etcd_api::requests::{ApiRequest, Method, Route, Scope};

use super::access::judge_scope;
use super::refusal::Refused;

type ParameterValues = Vec<(String, String)>;

/// A request whose client has the required scope, and whose parameters are valid.
///
/// A request that can change something is refused if it has an unknown query parameter. Otherwise a
/// misspelt `dry_run` would be ignored, and the request carried out. GET requests ignore unknown
/// parameters, as the DC/OS SDK does.
pub(crate) struct Authorized<R>(pub(crate) R);

impl<R: ApiRequest, S: Send + Sync> FromRequestParts<S> for Authorized<R> {
    type Rejection = Refused;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Refused> {
        let values = authorize(parts, &R::ROUTE, parameters::parameters_of::<R>).await?;
        match parameters::decode(&values) {
            Ok(request) => Ok(Authorized(request)),
            Err(error) => Err(bad_request(&R::ROUTE, &error.to_string())),
        }
    }
}

/// Checks the client's scope, and returns the names and values of the request's parameters. It is not
/// generic, so that it is compiled once for all requests.
async fn authorize(
    parts: &mut Parts,
    route: &Route,
    describe: fn() -> Vec<Parameter>,
) -> Result<ParameterValues, Refused> {
    // `http::access_check` has authenticated the client, before any body was read.
    let scope = parts.extensions.get().copied().unwrap_or(Scope::Public);
    judge_scope(scope, route.scope)?;

    let Path(mut values) = Path::<ParameterValues>::from_request_parts(parts, &())
        .await
        .map_err(IntoResponse::into_response)?;
    let Query(query) = Query::<ParameterValues>::try_from_uri(&parts.uri)
        .map_err(IntoResponse::into_response)?;

    let mut known_names: Vec<&str> = describe().iter().map(|field| field.name).collect();
    known_names.retain(|name| !route.has_path_parameter(name));
    for (name, value) in query {
        if known_names.contains(&name.as_str()) {
            values.push((name, value));
        } else if route.method != Method::Get {
            let known_names = if known_names.is_empty() {
                "none".to_owned()
            } else {
                known_names.join(", ")
            };
            let why = format!(
                "Unknown query parameter {name:?}: this operation takes {known_names}"
            );
            return Err(bad_request(route, &why));
        }
    }
    Ok(values)
}

fn bad_request(route: &Route, why: &str) -> Refused {
    match route.method {
        Method::Get => Refused::bad_request(why.to_owned()),
        _ => Refused::bad_request(format!("{why}. Nothing was changed.")),
    }
}
