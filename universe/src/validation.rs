//! Validates options against a JSON schema as Cosmos does, for the keywords that our schema uses.

use serde_json::Value;

/// Returns each violation as the dotted name of its option or section, and a message. As with
/// Cosmos, the message does not repeat the name.
pub(crate) fn validate(schema: &Value, options: &Value) -> Vec<(String, String)> {
    let mut violations = Vec::new();
    collect(schema, options, "", &mut violations);
    violations
}

fn collect(
    schema: &Value,
    value: &Value,
    name: &str,
    violations: &mut Vec<(String, String)>,
) {
    if let Err(message) = validate_value(schema, value) {
        violations.push((name.to_owned(), message));
    }
    for (key, value) in value.as_object().into_iter().flatten() {
        if let Some(property) = schema["properties"].get(key) {
            let name = format!("{name}.{key}");
            collect(property, value, name.trim_start_matches('.'), violations);
        }
    }
}

fn validate_value(schema: &Value, value: &Value) -> Result<(), String> {
    let wanted = schema["type"].as_str().unwrap_or_default();
    if !has_type(value, wanted) {
        return Err(format!("{value} is not of the type {wanted}"));
    }
    if let Some(allowed) = schema["enum"].as_array()
        && !allowed.iter().any(|other| is_same(value, other))
    {
        return Err(format!("{value} is not one of {}", schema["enum"]));
    }
    if let Some(number) = value.as_f64() {
        let (minimum, maximum) = (&schema["minimum"], &schema["maximum"]);
        let is_low = minimum.as_f64().is_some_and(|minimum| number < minimum);
        let is_high = maximum.as_f64().is_some_and(|maximum| number > maximum);
        if is_low || is_high {
            return Err(format!("{value} is not between {minimum} and {maximum}"));
        }
    }
    if let Some(fields) = value.as_object()
        && schema["additionalProperties"] == false
        && let Some(unknown) = fields
            .keys()
            .find(|key| schema["properties"].get(key).is_none())
    {
        return Err(format!("the schema has no property {unknown:?}"));
    }
    Ok(())
}

pub(crate) fn has_type(value: &Value, wanted: &str) -> bool {
    match wanted {
        "object" => value.is_object(),
        "string" => value.is_string(),
        "boolean" => value.is_boolean(),
        "number" => value.is_number(),
        // 512.0 is one, too.
        "integer" => value.as_f64().is_some_and(|number| number.fract() == 0.0),
        _ => true,
    }
}

pub(crate) fn is_same(value: &Value, other: &Value) -> bool {
    match value.as_f64() {
        Some(number) => other.as_f64() == Some(number),
        None => other == value,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::schema::schema;

    #[test]
    fn only_the_schema_counts() {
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
            let violations = validate(&schema(), &options);
            let names: Vec<&str> =
                violations.iter().map(|(name, _)| name.as_str()).collect();
            assert_eq!(names, Vec::from_iter(refused), "{options}");
        }
    }
}
