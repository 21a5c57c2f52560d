//! Checks that each CLI command and each option is covered by the tables of the long-running system
//! tests, or is listed here as an exception.

#[path = "../system/aged/changes.rs"]
mod aged;
#[path = "../../../crates/cli/tests/fixtures/reference.rs"]
mod reference;
#[path = "../system/update_wait/rows.rs"]
#[expect(dead_code, reason = "only the options' names are read here")]
mod update_wait;

use etcd_config::ChangeClass;

use self::aged::CHANGES;
use self::update_wait::{MEMBERSHIP, RESOURCES, SECURITY, TUNING, VERSIONS};

/// The state-changing commands that the test `aged` does not repeat after each step. They cannot be
/// undone, interrupt clients, need a running plan or TLS, or are themselves steps of that test.
const COMMANDS_NOT_REPEATED: [&str; 21] = [
    "backup save",
    "debug reservations",
    "state",
    "agent",
    "migrate",
    "debug dismiss-migration",
    "backup discard-kept-data",
    "plan force",
    "plan start",
    "plan stop",
    "pod replace",
    "pod reset",
    "reseed",
    "restore",
    "start",
    "stop",
    "tls issue",
    "uninstall",
    "update force",
    "update pause",
    "update resume",
];

#[test]
fn every_command_that_changes_something_is_classified() {
    let recorded =
        include_str!("../../../crates/cli/tests/against_a_stand_in/requests.txt");
    let is_read = |request: &str| request.starts_with("GET ");
    for (command, _) in reference::commands() {
        let mut runs = recorded.split("$ ").filter(|run| run.starts_with(command));
        if runs.all(|run| run.lines().skip(1).all(is_read)) {
            continue;
        }
        let is_run = CHANGES
            .concat()
            .iter()
            .any(|line| line.starts_with(command));
        assert!(
            is_run
                || COMMANDS_NOT_REPEATED
                    .iter()
                    .any(|words| command.starts_with(words)),
            "{command}"
        );
    }
}

/// The options that have no row in the tables of the test `update_wait`, because they need special
/// agents or files. Each has the same change rule, and so the same plan, as an option that has a
/// row.
const OPTIONS_WITHOUT_A_ROW: &[&str] = &[
    "service.virtual_network_enabled",
    "service.virtual_network_name",
    "service.virtual_network_plugin_labels",
    "service.virtual_network_domain",
    "node.disk_type",
    "node.disk_profiles",
    "etcd.tls_certificate",
    "etcd.tls_key",
    "etcd.uri",
    "etcd.sha256",
    "etcd.version",
];

#[test]
fn no_option_is_forgotten() {
    let rows = [TUNING, RESOURCES, MEMBERSHIP, SECURITY, VERSIONS].concat();
    let forgotten: Vec<&str> = etcd_config::option_table()
        .filter(|option| {
            option.change.class.restarts_members()
                || option.change.class == ChangeClass::Scale
        })
        .filter(|option| !option.change.only_at_start)
        .map(|option| option.name)
        .filter(|name| {
            !OPTIONS_WITHOUT_A_ROW.contains(name) && rows.iter().all(|row| row.0 != *name)
        })
        .collect();
    assert!(forgotten.is_empty(), "{forgotten:?}");
}
