//! From a package and an operator's options to a Marathon app, as Cosmos does it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use etcd_config::GivenOptions;
use etcd_config::load::{LoadErrors, Origin, validate_environment};
use serde_json::{Map, Value, json};

pub use etcd_config::merged;

use crate::Package;
use crate::mustache::{self, Cosmos, TemplateError};
use crate::{schema, validation};

/// Why there is no app.
#[derive(Debug, thiserror::Error)]
pub enum RenderError {
    /// The options are wrong.
    #[error("{0}")]
    Options(LoadErrors),
    /// The package's schema refuses them.
    #[error("{}", lines(.0))]
    Schema(Vec<(String, String)>),
    /// The app itself sets the option.
    #[error("the package sets {0}")]
    SetByTheApp(&'static str),
    /// The template is wrong.
    #[error(transparent)]
    Template(#[from] TemplateError),
    /// The template makes something else than a JSON object.
    #[error("the rendered app is not a JSON object: {0}")]
    NotAnObject(String),
}

fn lines(refused: &[(String, String)]) -> String {
    let lines: Vec<&str> = refused.iter().map(|(_, why)| why.as_str()).collect();
    lines.join("\n")
}

/// The options of a service: the package's defaults, and what the operator gave.
///
/// # Errors
///
/// When an option is wrong.
pub fn resolved(package: &Package, given: &Value) -> Result<Value, RenderError> {
    let text = given.to_string();
    let parsed = GivenOptions::parse(text.as_bytes(), &Origin::Request)
        .map_err(RenderError::Options)?;
    let of_package = |name| schema::options().any(|row| row.name == name);
    if let Some(row) = parsed.rows().find(|row| !of_package(row.name)) {
        return Err(RenderError::SetByTheApp(row.name));
    }
    let mut refused = schema::refused(package.config(), given);
    refused.extend(validate_environment(given).into_iter().map(|refusal| {
        (
            refusal.option.to_owned(),
            format!("{}: {}", refusal.option, refusal.reason),
        )
    }));
    if !refused.is_empty() {
        return Err(RenderError::Schema(refused));
    }
    Ok(with_defaults(package, given))
}

/// The package's defaults with the given options, without any check.
#[must_use]
pub fn with_defaults(package: &Package, given: &Value) -> Value {
    merged(defaults(package.config()), given)
}

/// The Marathon app after the only check that Cosmos makes: that of the package's schema. The
/// scheduler may refuse its options.
///
/// # Errors
///
/// When the schema refuses an option, or the template is wrong.
pub fn app_by_schema(
    package: &Package,
    given: &Value,
    app_id: Option<&str>,
    source: &str,
) -> Result<Value, RenderError> {
    let violations =
        validation::validate(package.config(), &with_defaults(package, given));
    if !violations.is_empty() {
        let refused = violations.into_iter();
        let refused = refused.map(|violation| (violation.name, violation.message));
        return Err(RenderError::Schema(refused.collect()));
    }
    render_app(Cosmos::V0_6, package, given, app_id, source)
}

/// The Marathon app, as the newest DC/OS makes it. `source` is the address of the package's
/// repository.
///
/// # Errors
///
/// When an option or the template is wrong.
pub fn app(
    package: &Package,
    given: &Value,
    app_id: Option<&str>,
    source: &str,
) -> Result<Value, RenderError> {
    app_by(Cosmos::V0_6, package, given, app_id, source)
}

/// The same as an older or newer DC/OS makes it.
///
/// # Errors
///
/// As [`app`].
pub fn app_by(
    cosmos: Cosmos,
    package: &Package,
    given: &Value,
    app_id: Option<&str>,
    source: &str,
) -> Result<Value, RenderError> {
    resolved(package, given)?;
    render_app(cosmos, package, given, app_id, source)
}

fn render_app(
    cosmos: Cosmos,
    package: &Package,
    given: &Value,
    app_id: Option<&str>,
    source: &str,
) -> Result<Value, RenderError> {
    let mut context = with_defaults(package, given);
    context["resource"] = package.resource().clone();
    let text = mustache::render(&package.template(), &context, cosmos)?;
    let app = serde_json::from_str(&text);
    let mut app: Map<String, Value> =
        app.map_err(|error| RenderError::NotAnObject(error.to_string()))?;
    let id = app_id.or(app.get("id").and_then(Value::as_str));
    let id = format!("/{}", id.unwrap_or_default().trim_matches('/'));
    app.insert("id".to_owned(), id.into());
    let labels = json!({
        "DCOS_PACKAGE_NAME": package.name(),
        "DCOS_PACKAGE_VERSION": package.version(),
        "DCOS_PACKAGE_SOURCE": source,
        "DCOS_PACKAGE_OPTIONS": BASE64.encode(given.to_string()),
    });
    let own = app.remove("labels").unwrap_or_else(|| json!({}));
    app.insert("labels".to_owned(), merged(own, &labels));
    Ok(app.into())
}

/// The defaults in a schema. One of an object counts before those of its parts.
fn defaults(schema: &Value) -> Value {
    let mut found = Map::new();
    let properties = schema.get("properties").and_then(Value::as_object);
    for (name, property) in properties.into_iter().flatten() {
        match property.get("default") {
            Some(default) => {
                found.insert(name.clone(), default.clone());
            }
            None if property.get("properties").is_some() => {
                found.insert(name.clone(), defaults(property));
            }
            None => {}
        }
    }
    found.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_found_through_properties() {
        let schema = json!({"properties": {
            "a": {"properties": {"b": {"default": 1}, "c": {"type": "string"}}},
            "d": {"default": {"e": 2}, "properties": {"e": {"default": 3}}},
        }});
        assert_eq!(defaults(&schema), json!({"a": {"b": 1}, "d": {"e": 2}}));
    }
}
