//! The extractor with which every handler receives its request.

use axum::extract::{FromRequestParts, Path, Query};
use axum::http::request::Parts;
use axum::response::IntoResponse;
use etcd_api::requests::{ApiRequest, Method, Scope, parameters};

use super::access::judge_scope;
use super::refusal::Refused;

type Pairs = Vec<(String, String)>;

/// A request whose client has the required scope, and whose parameters are valid.
///
/// A request that can change something is refused if it has an unknown query parameter. Otherwise a
/// misspelt `dry_run` would be ignored, and the request carried out. GET requests ignore unknown
/// parameters, as the DC/OS SDK does.
pub(crate) struct Authorized<R>(pub(crate) R);

impl<R: ApiRequest, S: Send + Sync> FromRequestParts<S> for Authorized<R> {
    type Rejection = Refused;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Refused> {
        // `http::access_check` has already authenticated the client and stored its scope, before
        // any body was read.
        let scope = parts.extensions.get().copied().unwrap_or(Scope::Public);
        judge_scope(scope, R::ROUTE.scope)?;

        let Path(path) = Path::<Pairs>::from_request_parts(parts, state)
            .await
            .map_err(IntoResponse::into_response)?;
        let Query(query) = Query::<Pairs>::try_from_uri(&parts.uri)
            .map_err(IntoResponse::into_response)?;
        match parse(path, query) {
            Ok(request) => Ok(Authorized(request)),
            Err(why) if R::ROUTE.method == Method::Get => Err(Refused::bad_request(why)),
            Err(why) => Err(Refused::bad_request(format!("{why}. Nothing was changed."))),
        }
    }
}

fn parse<R: ApiRequest>(path: Pairs, query: Pairs) -> Result<R, String> {
    let mut known: Vec<&str> = parameters::describe::<R>()
        .iter()
        .map(|field| field.name)
        .collect();
    known.retain(|name| !R::ROUTE.has_in_path(name));
    let mut values = path;
    for (name, value) in query {
        if known.contains(&name.as_str()) {
            values.push((name, value));
        } else if R::ROUTE.method != Method::Get {
            let known = if known.is_empty() {
                "none".to_owned()
            } else {
                known.join(", ")
            };
            return Err(format!(
                "Unknown query parameter {name:?}: this operation takes {known}"
            ));
        }
    }
    parameters::decode(&values).map_err(|error| error.to_string())
}
