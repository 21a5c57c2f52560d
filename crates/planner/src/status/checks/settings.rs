//! Checks for settings in etcd that differ from what the scheduler has configured.
//!
//! Members that were added or removed by hand are handled in `members/by_hand.rs`.

use etcd_conditions::{Action, Code, Condition, Remedy, Severity};

use crate::changes::authentication;
use crate::health::member_list;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::evidence::AuthState;

pub(super) fn conditions(model: &Assessment<'_>) -> Vec<Condition> {
    let mut conditions = changed_peer_urls(model);
    conditions.extend(authentication_differs(model));
    conditions
}

fn shell_action(command: impl Into<String>) -> Action {
    Action::Shell {
        command: command.into(),
    }
}

fn authentication_differs(model: &Model) -> Option<Condition> {
    let differs = |cause: &str| Condition::of_service(Code::SettingDiffers, cause);
    Some(match authentication::difference(model)? {
        AuthState::Disabled => differs(
            "authentication was disabled by hand, so every client can read and write all keys",
        )
        .with_severity(Severity::Serious)
        .with_remedies([
            Remedy::command("If the scheduler does not enable authentication again, run", shell_action("etcdctl auth enable")),
            Remedy::command("To keep it off, run", Action::set_options(&[("etcd.auth_enabled", "false")])),
        ]),
        AuthState::Enabled => differs("authentication is enabled, although etcd.auth_enabled is false").with_remedies([
            Remedy::command("To keep authentication, run", Action::set_options(&[("etcd.auth_enabled", "true")])),
            Remedy::command("Otherwise run", Action::DisableAuthentication),
        ]),
        AuthState::RootPasswordDiffers => differs("the password of root is not that of etcd.root_password").with_remedies([
            Remedy::manual("To keep the new password of root, store it where etcd.root_password points"),
            Remedy::command("Otherwise set the configured one with", shell_action("etcdctl user passwd root")),
        ]),
    })
}

/// Reports members whose peer URL was changed by hand. Such a member keeps working while it can
/// dial the other members, but they cannot reach it.
fn changed_peer_urls(model: &Assessment<'_>) -> Vec<Condition> {
    let listed_members = member_list::members_now(model).unwrap_or_default();
    let mut conditions = Vec::new();
    for (pod, slot) in model.state.slots().iter() {
        let Some(enrolled) = slot.membership().enrolled() else {
            continue;
        };
        if slot.has_moved() {
            continue;
        }
        let (id, url) = (enrolled.member_id, &enrolled.peer_url);
        let member = listed_members.iter().find(|member| member.member_id == id);
        if let Some(member) = member.filter(|member| !member.peer_urls.contains(url)) {
            let cause = format!(
                "its peer URL was changed by hand to {}",
                member.peer_urls.join(", ")
            );
            let update =
                shell_action(format!("etcdctl member update {id} --peer-urls={url}"));
            let remedy =
                Remedy::command(format!("Restore the peer URL of {pod} with"), update);
            conditions.push(
                Condition::new(Code::SettingDiffers, pod, cause).with_remedies([remedy]),
            );
        }
    }
    conditions
}
