//! Validates options against a package's JSON schema as Cosmos does, which follows draft 4.

use boon::{Compiler, Draft, ErrorKind, Schemas, ValidationError};
use serde_json::Value;

const LOCATION: &str = "urn:etcd:config";

/// Something that a schema refuses.
#[derive(Debug)]
pub(crate) struct Violation {
    /// The dotted name of the option or section.
    pub(crate) name: String,
    /// As with Cosmos, it does not repeat the name.
    pub(crate) message: String,
    /// What the schema takes instead, if the type or the word is wrong.
    pub(crate) expected: Option<String>,
}

/// All violations, ordered by their names. A schema that is not valid itself refuses everything.
pub(crate) fn validate(schema: &Value, options: &Value) -> Vec<Violation> {
    let mut schema = schema.clone();
    // Ours names the draft of the day, which for Cosmos is always the same.
    if let Some(keywords) = schema.as_object_mut() {
        keywords.remove("$schema");
    }
    let (mut compiler, mut schemas) = (Compiler::new(), Schemas::new());
    compiler.set_default_draft(Draft::V4);
    let compiled = match compiler.add_resource(LOCATION, schema) {
        Ok(()) => compiler.compile(LOCATION, &mut schemas),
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
