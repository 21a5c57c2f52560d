//! The OpenAPI document, made from [`crate::requests`] and the types of this crate.

use std::collections::BTreeMap;

use schemars::generate::{SchemaGenerator, SchemaSettings};
use serde_json::{Map, Value, json};

use crate::events::{Event, Missed};
use crate::requests::catalog::{self, RequestInfo};
use crate::requests::parameters::{Kind, Parameter};
use crate::requests::route::{
    Content, Method, Response, Route, Scope, problem, response, text_or_problem,
};

/// The version of OpenAPI whose schemas are JSON Schema without exceptions.
const OPENAPI: &str = "3.1.0";

/// The document as it is served and checked in: two spaces, a line end.
pub fn text() -> String {
    // A value with text keys can always be written.
    let mut text = serde_json::to_string_pretty(&document()).unwrap_or_default();
    text.push('\n');
    text
}

/// The document.
pub fn document() -> Value {
    let mut generator = SchemaSettings::draft2020_12()
        .with(|settings| {
            settings.definitions_path = "/components/schemas".into();
            settings.meta_schema = None;
        })
        .for_serialize()
        .into_generator();
    let mut paths = Map::new();
    for request in catalog::all() {
        let route = &request.route;
        let operations = paths.entry(route.path).or_insert_with(|| json!({}));
        operations[route.method.as_str()] = operation(request, &mut generator);
    }
    // Told of in words only: OpenAPI cannot say what server-sent events hold.
    generator.subschema_for::<Event>();
    generator.subschema_for::<Missed>();
    let refusals: Map<String, Value> = SHARED
        .iter()
        .map(|shared| {
            (
                shared.name.to_owned(),
                answer_of(&[shared.answer], &mut generator),
            )
        })
        .collect();
    let mut schemas = Value::Object(generator.take_definitions(true));
    unlink(&mut schemas);
    json!({
        "openapi": OPENAPI,
        "info": {
            "title": "etcd scheduler",
            "description": "The API of the scheduler that runs etcd on Apache Mesos.",
            "version": env!("CARGO_PKG_VERSION"),
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "responses": refusals,
            "securitySchemes": {"token": {
                "type": "http",
                "scheme": "bearer",
                "description": "A token of the scheduler's token file. One that may \
                                only read is refused (403) where something is changed, \
                                and where all data is shown.",
            }},
        },
    })
}

fn operation(request: &RequestInfo, generator: &mut SchemaGenerator) -> Value {
    let route = &request.route;
    let description = request.description.as_str();
    let summary = description.lines().next().unwrap_or_default();
    let shared: Vec<&SharedAnswer> = SHARED
        .iter()
        .filter(|shared| (shared.applies)(request))
        .collect();
    let mut answers = Map::new();
    for own in route.responses {
        let same_status = shared
            .iter()
            .map(|shared| shared.answer)
            .filter(|shared| shared.status == own.status);
        let all: Vec<Response> = [*own].into_iter().chain(same_status).collect();
        answers.insert(own.status.to_owned(), answer_of(&all, generator));
    }
    for SharedAnswer { name, answer, .. } in shared {
        answers
            .entry(answer.status)
            .or_insert_with(|| json!({"$ref": format!("#/components/responses/{name}")}));
    }
    let mut operation = json!({
        "tags": [tag(route.path)],
        "summary": summary,
        "operationId": operation_id(route),
        "responses": answers,
    });
    if description != summary {
        operation["description"] = description.into();
    }
    let fields = request.parameters.iter();
    let parameters: Vec<Value> = fields.map(|field| parameter(route, field)).collect();
    if !parameters.is_empty() {
        operation["parameters"] = parameters.into();
    }
    if let Some(content) = &route.body {
        operation["requestBody"] =
            json!({"required": false, "content": contents(&[*content], generator)});
    }
    if route.scope == Scope::Public {
        operation["security"] = json!([]);
    }
    operation
}

/// `get_v1_pod_pod_status`.
fn operation_id(route: &Route) -> String {
    let words = route
        .path
        .split(|char: char| !char.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    [route.method.as_str()]
        .into_iter()
        .chain(words)
        .collect::<Vec<_>>()
        .join("_")
}

/// An answer that comes from the server around the handlers.
struct SharedAnswer {
    name: &'static str,
    answer: Response,
    applies: fn(&RequestInfo) -> bool,
}

const PAGE_OR_TEXT: &[Content] = &[Content::Other("text/html"), Content::Text];

const SHARED: &[SharedAnswer] = &[
    SharedAnswer {
        name: "BadRequest",
        answer: problem("400", "The path, the query or the body is invalid."),
        applies: |request| has_input(request) && !is_page(request),
    },
    SharedAnswer {
        name: "Unauthorized",
        answer: problem("401", "A token is needed, or this one is not known."),
        applies: |request| request.route.scope > Scope::Public && !is_page(request),
    },
    SharedAnswer {
        name: "Forbidden",
        answer: problem(
            "403",
            "The token's scope is too small, or another site sent the request.",
        ),
        applies: |request| {
            let Route { scope, method, .. } = request.route;
            (scope > Scope::Read || method != Method::Get) && !is_page(request)
        },
    },
    SharedAnswer {
        name: "NotFound",
        answer: problem("404", "The path does not exist."),
        applies: |request| request.route.path.contains('{'),
    },
    SharedAnswer {
        name: "SlowBody",
        answer: problem("408", "The body did not arrive in time."),
        applies: |request| request.route.method != Method::Get,
    },
    SharedAnswer {
        name: "TooLarge",
        answer: problem("413", "The body is too large."),
        applies: |request| request.route.method != Method::Get,
    },
    SharedAnswer {
        name: "Unavailable",
        answer: text_or_problem(
            "503",
            "The scheduler is standing by, stopping, or did not answer in time.",
        ),
        applies: |_| true,
    },
    SharedAnswer {
        name: "PageRefused",
        answer: response(
            "4XX",
            "The input is invalid, the token is missing or too weak, or the object does not exist.",
            PAGE_OR_TEXT,
        ),
        applies: is_page,
    },
];

fn has_input(request: &RequestInfo) -> bool {
    request.route.method != Method::Get || !request.parameters.is_empty()
}

fn is_page(request: &RequestInfo) -> bool {
    request.route.path.starts_with("/page/")
}

/// One response for answers that have the same status. The first one describes it.
fn answer_of(answers: &[Response], generator: &mut SchemaGenerator) -> Value {
    let bodies: Vec<Content> = answers
        .iter()
        .flat_map(|answer| answer.bodies)
        .copied()
        .collect();
    json!({
        "description": answers.first().map(|answer| answer.description),
        "content": contents(&bodies, generator),
    })
}

fn contents(bodies: &[Content], generator: &mut SchemaGenerator) -> Value {
    let mut schemas: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for body in bodies {
        let (media_type, schema) = match body {
            Content::Json(schema) => ("application/json", schema(generator).to_value()),
            Content::Lines(schema) => {
                (crate::keys::NDJSON_MEDIA_TYPE, schema(generator).to_value())
            }
            Content::Text => ("text/plain", json!({"type": "string"})),
            Content::Other(media_type) => (*media_type, json!({})),
        };
        let alternatives = schemas.entry(media_type).or_default();
        if !alternatives.contains(&schema) {
            alternatives.push(schema);
        }
    }
    let content = |(media_type, alternatives): (&str, Vec<Value>)| {
        let schema = match alternatives.as_slice() {
            // Some validators refuse the boolean form of the schema that allows anything.
            [Value::Bool(true)] => json!({}),
            [only] => only.clone(),
            all => json!({"anyOf": all}),
        };
        (media_type.to_owned(), json!({"schema": schema}))
    };
    Value::Object(schemas.into_iter().map(content).collect())
}

/// What a route is about.
fn tag(path: &str) -> &str {
    match path.split('/').collect::<Vec<_>>()[1..] {
        ["" | "page", ..] => "page",
        [_, "plan" | "plans", ..] => "plans",
        [_, "pod" | "agents", ..] => "pods",
        [_, tag @ ("configurations" | "state" | "debug"), ..] => tag,
        _ => "service",
    }
}

fn parameter(route: &Route, field: &Parameter) -> Value {
    let is_in_path = route.has_path_parameter(field.name);
    let schema = match &field.kind {
        Kind::Boolean | Kind::LenientBoolean => json!({"type": "boolean"}),
        Kind::Range(min, max) => {
            json!({"type": "integer", "minimum": min, "maximum": max})
        }
        Kind::Integer => json!({"type": "integer", "minimum": 0}),
        Kind::Enum(words) => json!({"type": "string", "enum": words}),
        Kind::Text => json!({"type": "string"}),
    };
    json!({
        "name": field.name,
        "in": if is_in_path { "path" } else { "query" },
        "required": is_in_path,
        "description": field.description,
        "schema": schema,
    })
}

/// Links between Rust's documentation lead nowhere from here.
fn unlink(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            if let Some(Value::String(text)) = fields.get_mut("description") {
                *text = text.replace("[`", "`").replace("`]", "`");
            }
            fields.values_mut().for_each(unlink);
        }
        Value::Array(parts) => parts.iter_mut().for_each(unlink),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Each `$ref` leads to a schema, and each schema is explained.
    #[test]
    fn the_document_is_whole() {
        fn references<'a>(value: &'a Value, found: &mut BTreeSet<&'a str>) {
            match value {
                Value::Object(fields) => {
                    if let Some(Value::String(to)) = fields.get("$ref") {
                        found.insert(to);
                    }
                    fields.values().for_each(|value| references(value, found));
                }
                Value::Array(parts) => {
                    parts.iter().for_each(|value| references(value, found));
                }
                _ => {}
            }
        }
        let document = document();
        let mut found = BTreeSet::new();
        references(&document, &mut found);
        assert!(found.len() > 30, "{found:?}");
        for reference in found {
            let schema = document.pointer(&reference[1..]);
            let schema = schema.unwrap_or_else(|| panic!("{reference}"));
            assert!(schema["description"].is_string(), "{reference}");
        }
        let ids: BTreeSet<String> = catalog::all()
            .iter()
            .map(|request| operation_id(&request.route))
            .collect();
        assert_eq!(ids.len(), catalog::all().len());
    }
}
