//! From arguments and environment to an address.

use super::*;
use crate::commands::grammar::{grammar, parse_command_line};

fn found(typed: &str, variables: &str) -> Result<Address, Failure> {
    let words = typed.split_whitespace().map(std::ffi::OsString::from);
    let call = Call::new(words);
    let (common, _) = parse_command_line(&call).unwrap();
    let environment = |name: &str| {
        let mut pairs = variables.split_whitespace();
        pairs.find_map(|pair| pair.strip_prefix(&format!("{name}=")).map(str::to_owned))
    };
    find(&common, &call, &environment)
}

#[test]
fn the_api_is_found() {
    #[track_caller]
    fn check(typed: &str, variables: &str, expected: &str) {
        let said = match found(typed, variables) {
            Ok(address) => {
                let token = address.authorization.map_or_else(
                    || "no token".to_owned(),
                    |Secret(authorization)| authorization,
                );
                format!("{} {token}", address.base)
            }
            Err(failure) => failure.to_string(),
        };
        assert_eq!(said, expected, "{typed} | {variables}");
    }
    check(
        "dcos-etcd health --url http://h:8080",
        "",
        "http://h:8080/ no token",
    );
    check(
        "dcos-etcd health --url h:8080",
        "",
        "http://h:8080/ no token",
    );
    check(
        "dcos-etcd health --url https://h/a?b#c",
        "",
        "https://h/a no token",
    );
    check(
        "dcos-etcd --url h health --token t",
        "ETCDFW_URL=http://x ETCDFW_TOKEN=y",
        "http://h/ Bearer t",
    );
    check(
        "dcos-etcd health",
        "ETCDFW_URL=h ETCDFW_TOKEN=t",
        "http://h/ Bearer t",
    );
    check(
        "dcos-etcd health",
        "ETCDFW_URL=h ETCDFW_TOKEN=\u{feff}write:t",
        "http://h/ Bearer t",
    );
    check(
        "dcos-etcd health",
        "SCHEDULER_URL=http://h:1 SCHEDULER_TOKEN=t DCOS_URL=http://d",
        "http://h:1/ Bearer t",
    );
    check(
        "dcos-etcd health",
        "SCHEDULER_URL=s ETCDFW_URL=e SCHEDULER_TOKEN=t ETCDFW_TOKEN=u",
        "http://e/ Bearer u",
    );
    check(
        "dcos-etcd health",
        "DCOS_URL=http://d/ DCOS_ACS_TOKEN=t",
        "http://d/service/etcd token=t",
    );
    check(
        "dcos-etcd health --name=/a/etcd",
        "DCOS_URL=http://d",
        "http://d/service/a/etcd no token",
    );
    check(
        "dcos-etcd health --name=a__b__etcd",
        "DCOS_URL=http://d",
        "http://d/service/a/b/etcd no token",
    );
    check(
        "dcos-etcd etcd health",
        "DCOS_URL=http://d SCHEDULER_URL=s SCHEDULER_TOKEN=t",
        "http://d/service/etcd no token",
    );
    check(
        "dcos-etcd etcd health",
        "DCOS_URL=http://d DCOS_ETCD_SERVICE_NAME=etcd-dev",
        "http://d/service/etcd-dev no token",
    );
    check(
        "dcos-etcd etcd --name etcd2 health",
        "DCOS_URL=http://d DCOS_ETCD_SERVICE_NAME=etcd-dev",
        "http://d/service/etcd2 no token",
    );
    check(
        "dcos-etcd etcd health",
        "SCHEDULER_URL=s",
        "http://s/ no token",
    );
    check(
        "dcos-etcd health --name a/../b",
        "DCOS_URL=http://d",
        "\"a/../b\" is not a service name",
    );
    check(
        "dcos-etcd health --url ftp://h",
        "",
        "\"ftp://h\" is not an API address: must begin with http:// or https://",
    );
    check(
        "dcos-etcd health --url ftp://me:secret@h",
        "",
        "\"h\" is not an API address: must begin with http:// or https://",
    );
    check(
        "dcos-etcd health --url http://me:secret@h",
        "",
        "Remove the password from the address. Use --token-file for a token.",
    );
    check(
        "dcos-etcd health",
        "ETCDFW_TOKEN=t",
        "no scheduler address. Set --url or ETCDFW_URL, for example http://10.0.0.1:8080. \
         On DC/OS, set DCOS_URL and DCOS_ACS_TOKEN.",
    );
    check(
        "dcos-etcd health --url h --token-file /nowhere/token",
        "",
        "cannot read the token file /nowhere/token: No such file or directory (os error 2)",
    );
}

#[test]
fn whose_certificates_are_believed() {
    #[track_caller]
    fn check(variables: &str, expected: Trust) {
        let variables = format!("DCOS_URL=https://d {variables}");
        assert_eq!(
            found("dcos-etcd health", &variables).unwrap().trust,
            expected
        );
    }
    check("", Trust::System);
    check("DCOS_TLS_CA_PATH=/ca.pem", Trust::File("/ca.pem".into()));
    check(
        "DCOS_TLS_INSECURE=1 DCOS_TLS_CA_PATH=/ca.pem",
        Trust::Anything,
    );
    check("DCOS_TLS_INSECURE=0", Trust::System);
}

/// A scheduler takes no variable of them for an option.
#[test]
fn variables_are_listed_in_one_place() {
    let help = grammar().render_help().to_string();
    let is_name = |c: char| c.is_ascii_uppercase() || c == '_';
    let named = help.split(|c| !is_name(c));
    let named: Vec<&str> = named.filter(|it| it.starts_with("ETCDFW_")).collect();
    assert_eq!(named, etcd_config::load::CLI_VARIABLES);
}

#[test]
fn a_token_is_never_printed() {
    let address = found("dcos-etcd health --url h --token s3cret", "").unwrap();
    assert!(!format!("{address:?}").contains("s3cret"));
}

#[test]
fn a_character_that_no_token_has_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("token");
    for (text, character) in [
        ("write:abc\u{200b}", "U+200B"),
        ("\u{201c}abc\u{201d}", "U+201C"),
    ] {
        std::fs::write(&file, text).unwrap();
        let failure = token_in(&file).unwrap_err().to_string();
        assert!(failure.contains(character), "{failure}");
    }
}
