//! The DC/OS package passes each option to the scheduler in an environment variable. Mesos' command executor passes
//! all variables to its launcher in one JSON string, so the kernel's limit for a string applies to their sum.

use super::variable_of;
use crate::{Refusal, Value, option_table};

/// Linux refuses to start a process with an argument or environment variable that is longer than
/// this, including the null byte. See `MAX_ARG_STRLEN` in execve(2).
const STRING_LIMIT_BYTES: usize = 128 << 10;

/// The overhead of each variable, in addition to its name and value, in the JSON string in which
/// Mesos passes the environment.
const JSON_OVERHEAD_BYTES: usize = r#"{"name":"","value":""},"#.len();

/// Returns a refusal if the options of a document do not fit into the scheduler's environment. It names the largest one.
///
/// The size is a lower bound, without defaults, escapes and the variables of Mesos and Marathon. So options with which a
/// scheduler has started on DC/OS are never refused.
#[must_use]
pub fn validate_environment(document: &serde_json::Value) -> Vec<Refusal> {
    let mut total = 0;
    let mut lengths = Vec::new();
    for row in option_table().filter(|row| !row.is_set_by_package()) {
        let (section, key) = row.name.split_once('.').unwrap_or_default();
        // The DC/OS package takes lists as strings too, so measuring strings covers them.
        let length = document[section][key].as_str().map_or(0, str::len);
        total += JSON_OVERHEAD_BYTES + variable_of(row.name).len() + length;
        lengths.push((length, row.name));
    }
    if total < STRING_LIMIT_BYTES {
        return Vec::new();
    }
    let (length, option) = lengths.into_iter().max().unwrap_or_default();
    vec![Refusal {
        option,
        from: None,
        to: Value::Text("...".to_owned()),
        reason: format!(
            "it has {length} bytes, and all options together need more than {total} bytes of environment variables. \
             DC/OS can pass at most {STRING_LIMIT_BYTES} to the scheduler, so keep the values below 100 kB in total"
        ),
    }]
}

#[cfg(all(test, target_os = "linux", target_arch = "x86_64"))]
mod tests {
    use std::process::Command;

    use serde_json::json;

    use super::*;

    /// Whether the kernel starts a process whose argument is the smallest JSON string that Mesos
    /// would pass for these options.
    fn process_starts(document: &serde_json::Value) -> bool {
        let variables: Vec<_> = option_table()
            .filter(|row| !row.is_set_by_package())
            .map(|row| {
                let (section, key) = row.name.split_once('.').expect("a section");
                let value = document[section][key].as_str().unwrap_or_default();
                json!({"name": variable_of(row.name), "value": value})
            })
            .collect();
        Command::new("true")
            .arg(json!(variables).to_string())
            .status()
            .is_ok()
    }

    #[test]
    fn the_limit_of_the_kernel_applies_to_all_options_together() {
        for kilobytes in 40..80 {
            let document = json!({
                "etcd": {"tls_extra_names": "a".repeat(kilobytes << 10)},
                "node": {"placement_constraint": "b".repeat(60 << 10)},
            });
            let refusals = validate_environment(&document);
            assert_eq!(
                refusals.is_empty(),
                process_starts(&document),
                "{kilobytes}"
            );
        }
    }

    #[test]
    fn the_largest_option_is_named() {
        let document = json!({
            "etcd": {"tls_extra_names": "a".repeat(60 << 10)},
            "node": {"placement_constraint": "b".repeat(70 << 10)},
        });
        let refusals = validate_environment(&document);
        let options: Vec<_> = refusals.iter().map(|refusal| refusal.option).collect();
        assert_eq!(options, ["node.placement_constraint"]);
    }
}
