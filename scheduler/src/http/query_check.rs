//! The middleware that validates the query of each request that could change something.
//!
//! A handler reads only the parameters that it knows. Without this check, a misspelt `dry_run`, or one that the operation
//! lacks, would be dropped, and the request really carried out.

use axum::extract::{MatchedPath, Query, Request};
use axum::middleware::Next;
use etcd_api::asks::{self, Ask, Given};
use etcd_api::routes::Method;

use crate::api::refusal::{Answer, Refused};

/// Refuses with 400 what the operation's row in the request table does not declare.
pub(super) async fn check(request: Request, next: Next) -> Answer {
    if let Some(operation) = mutating_operation(&request) {
        let Query(query) = Query::<Vec<(String, String)>>::try_from_uri(request.uri())
            .map_err(|rejection| Refused::bad_request(rejection.body_text()))?;
        validate(operation, &query).map_err(|why| {
            Refused::bad_request(format!("{why}. Nothing was changed."))
        })?;
    }
    Ok(next.run(request).await)
}

/// `None` for a read, and for a request that no handler gets.
fn mutating_operation(request: &Request) -> Option<&'static Ask> {
    let path = request.extensions().get::<MatchedPath>()?.as_str();
    let method = request.method().as_str();
    asks::routes().find(|row| {
        row.method != Method::Get
            && row.path == path
            && row.method.as_str().eq_ignore_ascii_case(method)
    })
}

fn validate(operation: &'static Ask, query: &[(String, String)]) -> Result<(), String> {
    let mut given = Given::to(operation);
    for (name, value) in query {
        let mut known = operation.query_parameters();
        match known.find(|parameter| parameter.sent_name() == *name) {
            Some(parameter) => given.receive(parameter, value)?,
            None => return Err(describe_unknown(operation, name)),
        }
    }
    Ok(())
}

fn describe_unknown(operation: &Ask, name: &str) -> String {
    let known: Vec<String> = operation
        .query_parameters()
        .map(|parameter| parameter.sent_name())
        .collect();
    let known = if known.is_empty() {
        "none".to_owned()
    } else {
        known.join(", ")
    };
    format!("Unknown query parameter {name:?}: this operation takes {known}")
}
