//! The OpenAPI document, made from [`crate::asks`] and the types of this crate.

use std::collections::BTreeMap;

use schemars::generate::{SchemaGenerator, SchemaSettings};
use serde_json::{Map, Value, json};

use crate::asks::{Argument, Ask, Kind, Sent, routes};
use crate::events::{Event, Missed};
use crate::routes::{Answer, Content, Method, Who, answer, refuses, says_or_refuses};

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
    for route in routes() {
        let operations = paths.entry(route.path).or_insert_with(|| json!({}));
        operations[route.method.as_str()] = operation(route, &mut generator);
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

fn operation(route: &Ask, generator: &mut SchemaGenerator) -> Value {
    let shared: Vec<&SharedAnswer> = SHARED
        .iter()
        .filter(|shared| (shared.applies)(route))
        .collect();
    let mut answers = Map::new();
    for own in route.answers {
        let same_status = shared
            .iter()
            .map(|shared| shared.answer)
            .filter(|shared| shared.status == own.status);
        let all: Vec<Answer> = [*own].into_iter().chain(same_status).collect();
        answers.insert(own.status.to_owned(), answer_of(&all, generator));
    }
    for SharedAnswer { name, answer, .. } in shared {
        answers
            .entry(answer.status)
            .or_insert_with(|| json!({"$ref": format!("#/components/responses/{name}")}));
    }
    let mut operation = json!({
        "tags": [tag(route.path)],
        "summary": route.summary(),
        "operationId": operation_id(route),
        "responses": answers,
    });
    if route.description() != route.summary() {
        operation["description"] = route.description().into();
    }
    let in_url = route.arguments.iter().filter(|it| it.sent == Sent::Url);
    let parameters: Vec<Value> = in_url.map(|it| parameter(route, it)).collect();
    if !parameters.is_empty() {
        operation["parameters"] = parameters.into();
    }
    if let Some(content) = &route.takes {
        operation["requestBody"] =
            json!({"required": false, "content": contents(&[*content], generator)});
    }
    if route.who == Who::Anyone {
        operation["security"] = json!([]);
    }
    operation
}

/// `get_v1_pod_pod_status`.
fn operation_id(route: &Ask) -> String {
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
    answer: Answer,
    applies: fn(&Ask) -> bool,
}

const PAGE_OR_TEXT: &[Content] = &[Content::Other("text/html"), Content::Text];

const SHARED: &[SharedAnswer] = &[
    SharedAnswer {
        name: "BadRequest",
        answer: refuses("400", "The path, the query or the body is invalid."),
        applies: |route| has_input(route) && !is_page(route),
    },
    SharedAnswer {
        name: "Unauthorized",
        answer: refuses("401", "A token is needed, or this one is not known."),
        applies: |route| route.who > Who::Anyone && !is_page(route),
    },
    SharedAnswer {
        name: "Forbidden",
        answer: refuses(
            "403",
            "The token's scope is too small, or another site sent the request.",
        ),
        applies: |route| {
            (route.who > Who::Readers || route.method != Method::Get) && !is_page(route)
        },
    },
    SharedAnswer {
        name: "NotFound",
        answer: refuses("404", "The path does not exist."),
        applies: |route| route.path.contains('{'),
    },
    SharedAnswer {
        name: "SlowBody",
        answer: refuses("408", "The body did not arrive in time."),
        applies: |route| route.method != Method::Get,
    },
    SharedAnswer {
        name: "TooLarge",
        answer: refuses("413", "The body is too large."),
        applies: |route| route.method != Method::Get,
    },
    SharedAnswer {
        name: "Unavailable",
        answer: says_or_refuses(
            "503",
            "The scheduler is standing by, stopping, or did not answer in time.",
        ),
        applies: |_| true,
    },
    SharedAnswer {
        name: "PageRefused",
        answer: answer(
            "4XX",
            "The input is invalid, the token is missing or too weak, or the object does not exist.",
            PAGE_OR_TEXT,
        ),
        applies: is_page,
    },
];

fn has_input(route: &Ask) -> bool {
    route.method != Method::Get
        || route
            .arguments
            .iter()
            .any(|argument| argument.sent != Sent::Never)
}

fn is_page(route: &Ask) -> bool {
    route.path.starts_with("/page/")
}

/// One response for answers that have the same status. The first one describes it.
fn answer_of(answers: &[Answer], generator: &mut SchemaGenerator) -> Value {
    let bodies: Vec<Content> = answers
        .iter()
        .flat_map(|answer| answer.body)
        .copied()
        .collect();
    json!({
        "description": answers.first().map(|answer| answer.meaning),
        "content": contents(&bodies, generator),
    })
}

fn contents(bodies: &[Content], generator: &mut SchemaGenerator) -> Value {
    let mut schemas: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for body in bodies {
        let (media_type, schema) = match body {
            Content::Json(schema) => ("application/json", schema(generator).to_value()),
            Content::Lines(schema) => (crate::keys::LINES, schema(generator).to_value()),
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

fn parameter(route: &Ask, argument: &Argument) -> Value {
    let is_in_path = route.has_in_path(argument);
    let schema = match argument.kind {
        Kind::Switch => json!({"type": "boolean"}),
        Kind::Range(min, max) => {
            json!({"type": "integer", "minimum": min, "maximum": max})
        }
        Kind::Count | Kind::Since => json!({"type": "integer", "minimum": 0}),
        Kind::OneOf(words) => json!({"type": "string", "enum": words}),
        _ => json!({"type": "string"}),
    };
    json!({
        "name": argument.sent_name(),
        "in": if is_in_path { "path" } else { "query" },
        "required": is_in_path,
        "description": argument.help,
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
        let ids: BTreeSet<String> = routes().map(operation_id).collect();
        assert_eq!(ids.len(), routes().count());
    }
}
