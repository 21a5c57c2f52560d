//! Validates options against a package's JSON schema as Cosmos does, by the rules of JSON Schema
//! draft 4.

use boon::{Compiler, Draft, ErrorKind, Schemas, ValidationError};
use serde_json::Value;

const SCHEMA_URI: &str = "urn:etcd:config";

/// An option or section that does not conform to the schema.
#[derive(Debug)]
pub(crate) struct Violation {
    /// The dotted name of the option or section.
    pub(crate) name: String,
    /// What is wrong. As in Cosmos' messages, the text does not repeat the option's name.
    pub(crate) message: String,
    /// The types or enum values that the schema allows, or `None` if the violation is of another
    /// kind.
    pub(crate) expected: Option<String>,
}

/// Returns all violations in `options`, sorted by name. If the schema itself is invalid, that is
/// returned as a violation.
pub(crate) fn validate(schema: &Value, options: &Value) -> Vec<Violation> {
    let mut schema = schema.clone();
    // The package's `$schema` refers to the latest draft, which for Cosmos is always draft 4.
    // Remove it, so that the default draft below applies.
    if let Some(keywords) = schema.as_object_mut() {
        keywords.remove("$schema");
    }
    let (mut compiler, mut schemas) = (Compiler::new(), Schemas::new());
    compiler.set_default_draft(Draft::V4);
    let compiled = match compiler.add_resource(SCHEMA_URI, schema) {
        Ok(()) => compiler.compile(SCHEMA_URI, &mut schemas),
        Err(error) => Err(error),
    };

    let mut violations = Vec::new();
    match compiled {
        Ok(index) => {
            if let Err(error) = schemas.validate(options, index) {
                collect(&error, &mut violations);
            }
        }
        Err(error) => violations.push(Violation {
            name: String::new(),
            message: format!("the package's schema is not valid: {error:#}"),
            expected: None,
        }),
    }
    violations.sort_by(|one, other| one.name.cmp(&other.name));
    violations
}

fn collect(error: &ValidationError<'_, '_>, violations: &mut Vec<Violation>) {
    for cause in &error.causes {
        collect(cause, violations);
    }
    if !error.causes.is_empty() {
        return;
    }
    let expected = match &error.kind {
        ErrorKind::Type { want, .. } => {
            let types: Vec<String> = want.iter().map(|kind| kind.to_string()).collect();
            Some(format!("a value of the type {}", types.join(" or ")))
        }
        ErrorKind::Enum { want } => {
            let words: Vec<String> = want.iter().map(Value::to_string).collect();
            Some(words.join(", "))
        }
        _ => None,
    };
    let pointer = error.instance_location.to_string();
    violations.push(Violation {
        name: pointer.trim_start_matches('/').replace('/', "."),
        message: error.kind.to_string(),
        expected,
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::render::merged;
    use crate::schema::schema;

    #[test]
    fn only_the_schema_counts() {
        let package = crate::Package(json!({"config": schema()}));
        let defaults = crate::render::with_defaults(&package, &json!({}));
        for (options, refused) in [
            (json!({"etcd": {"tls_enabled": true, "quota": 8192}}), None),
            (json!({"service": {"name": "Not A Name"}}), None),
            (json!({"node": {"mem": 512.0}}), None),
            (json!({"node": {"mem": 1}}), Some("node.mem")),
            (json!({"node": {"count": 4}}), Some("node.count")),
            (
                json!({"service": {"log_level": "debug"}}),
                Some("service.log_level"),
            ),
            (json!({"backup": {"store": null}}), Some("backup.store")),
            (json!({"node": {"cuont": 3}}), Some("node")),
            (json!({"nodes": {}}), Some("")),
        ] {
            let violations = validate(&schema(), &merged(defaults.clone(), &options));
            let names: Vec<&str> = violations
                .iter()
                .map(|violation| violation.name.as_str())
                .collect();
            assert_eq!(names, Vec::from_iter(refused), "{options}");
        }
    }
}
