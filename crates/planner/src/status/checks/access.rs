//! Checks who can access the scheduler's API and persisted state, and which credential files cannot
//! be used.

use std::fmt;

use etcd_conditions::{Code, Condition, Remedy, Severity};

use super::fixable_condition;
use crate::status::facts::{
    AccessFacts, ComponentFacts, CredentialProblem, OutdatedContent, OutdatedFile,
};

pub(super) fn conditions(facts: &ComponentFacts) -> Vec<Condition> {
    let mut conditions: Vec<Condition> = facts
        .credential_problems
        .iter()
        .map(credential_problem)
        .collect();
    conditions.extend(api_and_state_conditions(facts));
    conditions.extend(authentication_bypasses(&facts.access));
    conditions
}

fn api_and_state_conditions(facts: &ComponentFacts) -> Vec<Condition> {
    let options = &facts.options.scheduler;
    let is_exposed = !options.listen.ip().is_loopback() || options.insecure_api;
    let severity = if is_exposed {
        Severity::Serious
    } else {
        Severity::Warning
    };
    let mut conditions = Vec::new();
    if facts.access.is_api_open {
        let fix = if facts.process.is_on_dcos {
            ("scheduler.insecure_api", "false")
        } else {
            ("scheduler.token_file", "TOKEN_FILE")
        };
        let cause = "Anyone who reaches the scheduler's API can read and delete all data";
        conditions.push(
            fixable_condition(Code::OpenApi, cause, facts.startup_options_action(&[fix]))
                .with_severity(severity),
        );
    }
    // On DC/OS, Admin Router terminates TLS.
    if options.tls_certificate.is_none() && !facts.process.is_on_dcos {
        let cause = "The API has no TLS, so tokens and backups travel in plaintext";
        let fix = [
            ("scheduler.tls_certificate", "CERTIFICATE_FILE"),
            ("scheduler.tls_key", "KEY_FILE"),
        ];
        conditions.push(
            fixable_condition(Code::NoApiTls, cause, facts.startup_options_action(&fix))
                .with_severity(severity),
        );
    }
    if facts.access.is_state_world_writable {
        let (instruction, placeholder) = if facts.process.is_on_dcos {
            (
                "Put USER:PASSWORD behind a URL, or into a secret, whose place is secret:PATH",
                "CREDENTIALS_URL",
            )
        } else {
            (
                "Give all schedulers the same credentials, the standbys first",
                "CREDENTIALS",
            )
        };
        let cause = format!(
            "Anyone who reaches ZooKeeper can change the scheduler's state. {instruction}"
        );
        let fix = facts
            .startup_options_action(&[("scheduler.zookeeper_credentials", placeholder)]);
        conditions.push(fixable_condition(Code::OpenState, cause, fix));
    }
    let users = Vec::from_iter(facts.access.other_state_users.iter().cloned());
    if !users.is_empty() {
        let cause = format!(
            "Other ZooKeeper users have rights on the scheduler's state: {}",
            users.join(", ")
        );
        let remedy = Remedy::manual(
            "Remove those that you do not need with `setAcl` in ZooKeeper's CLI",
        );
        conditions.push(
            Condition::of_service(Code::SharedState, cause).with_remedies([remedy]),
        );
    }
    conditions
}

/// Reports the ways in which clients can bypass authentication although it is enabled.
fn authentication_bypasses(access: &AccessFacts) -> Vec<Condition> {
    let mut conditions = Vec::new();
    if let Some(why) = &access.unchecked_tokens_warning {
        conditions.push(Condition::of_service(Code::TokensUnchecked, why));
    }
    if access.shares_client_ca {
        let cause = "scheduler.client_ca trusts the CA of etcd's clients, so each application's certificate has write \
                     access to the API, and can issue one for root";
        let remedy = Remedy::manual(
            "Put a CA that signs only for operators into that file. No restart is needed",
        );
        conditions.push(
            Condition::of_service(Code::SharedClientCa, cause).with_remedies([remedy]),
        );
    }
    if !access.users_named_like_members.is_empty() {
        let cause = format!(
            "The client port's certificate has the common name of the etcd user {}, so clients of the JSON gateway can \
             act as that user without a password",
            Vec::from_iter(access.users_named_like_members.iter().cloned()).join(", ")
        );
        let remedy = Remedy::manual(
            "Replace etcd.tls_certificate with one that has no common name, or delete the user",
        );
        conditions.push(
            Condition::of_service(Code::MemberNamesUser, cause).with_remedies([remedy]),
        );
    }
    conditions
}

fn credential_problem(problem: &CredentialProblem) -> Condition {
    match problem {
        CredentialProblem::Unusable(why) => {
            let cause =
                format!("The scheduler still uses the previous credentials: {why}");
            let remedy = Remedy::manual(
                "Correct the file before the scheduler restarts. It is read again by itself",
            );
            Condition::of_service(Code::CredentialsUnusable, cause)
                .with_remedies([remedy])
        }
        CredentialProblem::StandbyLacksSecret { standby, option } => {
            let cause = format!(
                "The standby ({standby}) lacks the last line of {option}, so the old secret is still needed"
            );
            Condition::of_service(Code::RotationWaits, cause)
                .with_remedies([Remedy::manual("Copy the file to its host")])
        }
        CredentialProblem::Outdated(file) => outdated_file(file),
    }
}

fn outdated_file(file: &OutdatedFile) -> Condition {
    let path = file.path.display();
    // Revocations are permanent, because a file that a rollback or an old image has put back must
    // not revive a secret that may have leaked.
    let replacement_advice = |secret: &str| {
        format!(
            "A revoked {secret} stays revoked across restarts and takeovers, on purpose. Replace it in {path} with the current one, \
             or with a new one from `etcd-scheduler secret`"
        )
    };
    let (code, problem, remedies) = match file.content {
        OutdatedContent::Differs => (
            Code::SecretsDiffer,
            "may be outdated, since it differs from the previous scheduler's",
            vec![
                format!("Put the current content into {path}"),
                "If that file is right, restart this scheduler".to_owned(),
            ],
        ),
        OutdatedContent::EarlierPassword => (
            Code::CredentialsUnusable,
            "has an earlier password, so etcd keeps its current one",
            vec![replacement_advice("password")],
        ),
        OutdatedContent::SomeTokensRevoked => (
            Code::CredentialsUnusable,
            "has revoked tokens, which stay rejected",
            vec![replacement_advice("token")],
        ),
        OutdatedContent::AllTokensRevoked => (
            Code::CredentialsUnusable,
            "has only revoked tokens, so the API accepts none",
            vec![replacement_advice("token")],
        ),
    };
    Condition::of_service(
        code,
        format!("{} of {} {problem}", file.option, file.scheduler),
    )
    .with_remedies(remedies.into_iter().map(Remedy::manual))
}

/// Formats the warning for the scheduler's log. It is logged too because nobody can read `status`
/// without a valid token.
impl fmt::Display for OutdatedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        outdated_file(self).fmt(f)
    }
}
