//! Architecture rules, checked against the source text. The main rule is that a module imports only
//! the modules below it in its layer table in ARCHITECTURE.md.

use std::fs;
use std::path::{Path, PathBuf};

const ARCHITECTURE: &str = include_str!("../../ARCHITECTURE.md");

/// Returns the module paths in the first column of the table under `heading` in ARCHITECTURE.md,
/// from top to bottom.
fn layers(heading: &str) -> Vec<String> {
    let section = ARCHITECTURE.split(heading).nth(1).unwrap();
    let section = section.split("\n## ").next().unwrap();
    let rows = section.lines().filter(|line| line.starts_with("| `"));
    let names =
        rows.flat_map(|row| row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2));
    names
        .map(|name| name.trim_end_matches('/').replace('/', "::"))
        .collect()
}

fn sources(path: PathBuf) -> Vec<PathBuf> {
    match fs::read_dir(&path) {
        Ok(entries) => entries
            .flat_map(|entry| sources(entry.unwrap().path()))
            .collect(),
        Err(_) => vec![path],
    }
}

/// Asserts that no module in `directory` imports from a higher layer of the table under `heading`.
/// Modules that are not in the table count as above all layers. Test code may import any module.
fn assert_no_upward_imports(heading: &str, directory: &str) {
    let layers = layers(heading);
    let depth = |path: &str| {
        layers.iter().position(|layer| {
            let rest = path.strip_prefix(layer);
            rest.is_some_and(|rest| {
                !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_')
            })
        })
    };
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("..")
        .join(directory);
    let (mut imports, mut upward_imports) = (0, Vec::new());
    for file in sources(root.clone()) {
        let module = file
            .strip_prefix(&root)
            .unwrap()
            .to_str()
            .unwrap()
            .replace('/', "::");
        let is_test = module.contains("tests") || module.contains("goldens");
        let Some(own_depth) = depth(&module).filter(|_| !is_test) else {
            continue;
        };
        let text = fs::read_to_string(&file).unwrap();
        let code = text
            .lines()
            .take_while(|line| !line.ends_with("mod tests {"));
        let code = code.filter(|line| !line.trim_start().starts_with("//"));
        for used in code.flat_map(|line| line.split("crate::").skip(1)) {
            imports += 1;
            if depth(used).is_none_or(|used| used < own_depth) {
                upward_imports.push(format!("{module} uses crate::{used}"));
            }
        }
    }
    assert!(imports > 40, "{layers:?}");
    assert!(upward_imports.is_empty(), "{upward_imports:#?}");
}

#[test]
fn planner() {
    assert_no_upward_imports("## Planner layers", "crates/planner/src");
}

#[test]
fn scheduler() {
    assert_no_upward_imports("## Scheduler layers", "scheduler/src");
}

#[test]
fn backup_service() {
    assert_no_upward_imports("## Backup service layers", "crates/backup-service/src");
}

#[test]
fn executor() {
    assert_no_upward_imports("## Executor layers", "executor/src");
}

#[test]
fn cli() {
    assert_no_upward_imports("## CLI layers", "crates/cli/src");
}

/// Returns the path and the non-test code of each Rust file in a directory.
fn production_code(directory: &str) -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("..")
        .join(directory);
    let mut files = Vec::new();
    for file in sources(root.clone()) {
        let path = file.strip_prefix(&root).unwrap().to_str().unwrap();
        if path.ends_with(".rs") && !path.contains("test") {
            let text = fs::read_to_string(&file).unwrap();
            let code = text.split("mod tests {").next().unwrap();
            files.push((path.to_owned(), code.to_owned()));
        }
    }
    files
}

/// A single probe does not show whether a member serves, so the planner's decisions must use the
/// assessment in `health/`.
#[test]
fn only_health_reads_single_probes() {
    for (path, code) in production_code("crates/planner/src") {
        if path == "model/history.rs" {
            continue;
        }
        let writes = code.contains(".probes.") || code.contains(".unavailable_since =");
        assert!(!writes || path == "health/history.rs", "{path}");
        assert!(
            !code.contains("last_probe()") || path.starts_with("health/"),
            "{path}"
        );
        assert!(
            !code.contains("last_answers()") || path.starts_with("status/"),
            "{path}"
        );
    }
}

/// A condition that was created outside `status` would not be covered by the simulation. Conditions
/// are advice for operators, so only the API, the web UI, the events and the metrics may read them,
/// and no decision may depend on them.
#[test]
fn only_status_makes_conditions_and_only_interfaces_read_them() {
    let creates_condition = |code: &str| {
        code.contains("Condition::new(") || code.contains("Condition::of_service(")
    };
    for (path, code) in production_code("crates/planner/src") {
        assert!(
            path.starts_with("status") || !code.contains("Condition"),
            "{path}"
        );
    }
    for (path, code) in production_code("scheduler/src") {
        assert!(!creates_condition(&code), "{path} makes a condition");
        let is_interface = ["api/", "web_ui/", "telemetry/"]
            .iter()
            .any(|layer| path.starts_with(layer));
        assert!(
            is_interface || !code.contains(".conditions"),
            "{path} reads conditions"
        );
    }
}

/// Production code must resolve host names with `etcd_resolver`. The calls listed here would use
/// libc, which in the release binaries queries all name servers at once.
#[test]
fn connections_use_our_resolver() {
    const CALLS: [&str; 6] = [
        "Client::builder()",
        "reqwest::Client::new()",
        "reqwest::get(",
        ".connect_lazy()",
        "lookup_host(",
        "to_socket_addrs(",
    ];
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let parts = [
        "scheduler",
        "executor",
        "crates/backup",
        "crates/backup-service",
        "crates/cli",
        "crates/etcd",
        "crates/mesos",
    ];
    for file in parts
        .iter()
        .flat_map(|part| sources(root.join(part).join("src")))
    {
        let path = file.strip_prefix(&root).unwrap().to_str().unwrap();
        if path.contains("tests") {
            continue;
        }
        let text = fs::read_to_string(&file).unwrap();
        let code = text.split("mod tests {").next().unwrap();
        for call in CALLS {
            assert!(
                !code.contains(call),
                "{path}: replace {call} by etcd_resolver"
            );
        }
    }
}

/// Only `adapters/members/client` may connect to etcd members, because it applies the lock check,
/// the circuit breaker, the version rules and the check of the cluster ID.
#[test]
fn only_the_client_connects_to_members() {
    const MEMBER_ACCESS_PATTERNS: [&str; 6] = [
        "MemberClient",
        "etcd_client::",
        "external::",
        "trust::client_config",
        "etcd_resolver::connect",
        "tonic::",
    ];
    // These files may create HTTP clients, because none of them calls an etcd member.
    const OTHER_HTTP_CLIENTS: [&str; 3] = [
        "adapters/secrets.rs",
        "adapters/service_account.rs",
        "start/plan_update.rs",
    ];
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scheduler/src");
    for file in sources(root.clone()) {
        let path = file.strip_prefix(&root).unwrap().to_str().unwrap();
        if path.starts_with("adapters/members/client/")
            || path == "adapters/members/client.rs"
            || path.contains("tests")
        {
            continue;
        }
        let text = fs::read_to_string(&file).unwrap();
        let code = text.split("mod tests {").next().unwrap();
        let http = (!OTHER_HTTP_CLIENTS.contains(&path)).then_some("http_client()");
        for pattern in MEMBER_ACCESS_PATTERNS.into_iter().chain(http) {
            assert!(
                !code.contains(pattern),
                "{path}: replace {pattern} by adapters/members/client.rs"
            );
        }
    }
}

/// The backup service reaches a member only through its trait `Cluster`, and deletes a backup only with a permit.
#[test]
fn the_backup_service_passes_by_no_gate() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/backup-service/src");
    let mut waivers = Vec::new();
    for file in sources(root.clone()) {
        let path = file
            .strip_prefix(&root)
            .unwrap()
            .to_str()
            .unwrap()
            .to_owned();
        if path.contains("tests") {
            continue;
        }
        let text = fs::read_to_string(&file).unwrap();
        let code = text.split("mod tests {").next().unwrap();
        for pattern in ["MemberClient::", "etcd_client::", "tonic::"] {
            assert!(
                !code.contains(pattern),
                "{path}: replace {pattern} by the trait Cluster"
            );
        }
        waivers.extend(code.matches("disallowed_methods").map(|_| path.clone()));
    }
    waivers.sort();
    // The waiver in `lib.rs` is for tests, and the one in `snapshots.rs` for the cache of built
    // snapshots.
    assert_eq!(
        waivers,
        [
            "lib.rs",
            "repository/deletion.rs",
            "repository/deletion.rs",
            "snapshots.rs"
        ]
    );
}

/// Code must read the typed fields of conditions, and never parse their sentences or commands by
/// splitting strings.
#[test]
fn no_message_is_split() {
    // These files may split text: one shortens an option's help, and the other renders commands as
    // code.
    const RENDERERS: [&str; 2] = ["web_ui/option_form.rs", "web_ui/quantities.rs"];
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let parts = [
        "scheduler",
        "crates/planner",
        "crates/backup-service",
        "crates/api",
        "crates/cli",
        "crates/conditions",
    ];
    for file in parts
        .into_iter()
        .flat_map(|part| sources(root.join(part).join("src")))
    {
        let name = file.strip_prefix(&root).unwrap().to_str().unwrap();
        if name.contains("tests") || RENDERERS.iter().any(|end| name.ends_with(end)) {
            continue;
        }
        let code = String::from_utf8_lossy(&fs::read(&file).unwrap()).into_owned();
        for separator in ["\". ", "\": \"", "'`'", "\"`"] {
            for call in ["split(", "split_once("] {
                assert!(
                    !code.contains(&format!("{call}{separator}")),
                    "{name} has {call}{separator}"
                );
            }
        }
    }
}
