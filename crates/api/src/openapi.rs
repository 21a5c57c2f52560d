//! The OpenAPI document, made from [`crate::asks`] and the types of this crate.

use schemars::generate::{SchemaGenerator, SchemaSettings};
use serde_json::{Map, Value, json};

use crate::asks::{Argument, Ask, Kind, Sent, routes};
use crate::debug::InvalidInput;
use crate::events::{Event, Missed};
use crate::routes::{Answer, Content, Who, refuses};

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
    generator.subschema_for::<InvalidInput>();
    let refusals: Map<String, Value> = refusals(Who::Writers)
        .iter()
        .map(|(name, answer)| ((*name).to_owned(), answer_of(answer, &mut generator)))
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
    let mut answers = Map::new();
    for answer in route.answers {
        answers.insert(answer.status.to_owned(), answer_of(answer, generator));
    }
    for (name, answer) in refusals(route.who) {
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

/// What every route may answer, by whom it lets in; each under a name.
fn refusals(who: Who) -> &'static [(&'static str, Answer)] {
    const ALL: &[(&str, Answer)] = &[
        (
            "Unavailable",
            refuses(
                "503",
                "The scheduler did not answer in time, or is stopping.",
            ),
        ),
        (
            "Unauthorized",
            refuses("401", "A token is needed, or this one is not known."),
        ),
        ("Forbidden", refuses("403", "This token may only read.")),
    ];
    match who {
        Who::Anyone => &[],
        Who::Readers => &ALL[..2],
        Who::Operators | Who::Writers => ALL,
    }
}

fn answer_of(answer: &Answer, generator: &mut SchemaGenerator) -> Value {
    json!({
        "description": answer.meaning,
        "content": contents(answer.body, generator),
    })
}

fn contents(bodies: &[Content], generator: &mut SchemaGenerator) -> Value {
    let mut contents = Map::new();
    for body in bodies {
        let (media_type, schema) = match body {
            Content::Json(schema) => ("application/json", schema(generator).to_value()),
            Content::Lines(schema) => (crate::keys::LINES, schema(generator).to_value()),
            Content::Text => ("text/plain", json!({"type": "string"})),
            Content::Other(media_type) => (*media_type, json!({})),
        };
        contents.insert(media_type.to_owned(), json!({"schema": schema}));
    }
    Value::Object(contents)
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
    json!({
        "name": argument.sent_name(),
        "in": if is_in_path { "path" } else { "query" },
        "required": is_in_path,
        "description": argument.help,
        "schema": match argument.kind {
            Kind::Switch => json!({"type": "boolean"}),
            Kind::Count | Kind::Since => json!({"type": "integer", "minimum": 0}),
            Kind::OneOf(words) => json!({"type": "string", "enum": words}),
            _ => json!({"type": "string"}),
        },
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
