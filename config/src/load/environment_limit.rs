//! The DC/OS package passes each option to the scheduler in an environment variable.

use super::variable_of;
use crate::{Refusal, Value, option_table};

/// Linux starts no process with a longer `NAME=value`, including its null byte: `MAX_ARG_STRLEN` in execve(2).
const VARIABLE_LIMIT_BYTES: usize = 128 << 10;

/// Returns a refusal for each value of an options document that does not fit into its variable.
#[must_use]
pub fn validate_environment(document: &serde_json::Value) -> Vec<Refusal> {
    let refusals = option_table().filter_map(|row| {
        let (section, key) = row.name.split_once('.')?;
        // The package takes lists as strings too.
        let text = document[section][key].as_str()?;
        let limit = VARIABLE_LIMIT_BYTES - variable_of(row.name).len() - "=\0".len();
        (text.len() > limit).then(|| Refusal {
            option: row.name,
            from: None,
            to: Value::Text("...".to_owned()),
            reason: format!(
                "it has {} bytes, and DC/OS can pass at most {limit} to the scheduler in an environment variable",
                text.len()
            ),
        })
    });
    refusals.collect()
}

#[cfg(all(test, target_os = "linux", target_arch = "x86_64"))]
mod tests {
    use std::process::Command;

    use serde_json::json;

    use super::*;

    #[test]
    fn the_limit_is_that_of_the_kernel() {
        let variable = variable_of("etcd.tls_extra_names");
        for length in VARIABLE_LIMIT_BYTES - variable.len() - 3
            ..VARIABLE_LIMIT_BYTES - variable.len() + 1
        {
            let value = "a".repeat(length);
            let starts = Command::new("true").env(&variable, &value).status().is_ok();
            let refusals =
                validate_environment(&json!({"etcd": {"tls_extra_names": value}}));
            assert_eq!(refusals.is_empty(), starts, "{length}");
        }
    }
}
