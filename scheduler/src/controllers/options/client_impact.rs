//! Describes how a change of options affects etcd's clients, and what the clients need before the
//! change.

use etcd_config::{Change, Value};
use etcd_launch::SlotName;
use etcd_planner::Target;
use etcd_planner::changes::rollout::{Prerequisite, Rollout, RolloutOutage};
use etcd_planner::health::serving::Serving;
use etcd_planner::model::target::LaunchConfig;
use etcd_planner::waiting::{ENDS_PASSWORD_SESSIONS, RENEWS_LEASES};

use crate::adapters::members::client::Client;
use crate::state::published::Published;

const NEW_ENDPOINTS_ADVICE: &str =
    "Clients with a fixed list need the new output of `endpoints api`.";

/// Returns one paragraph of text for each way in which these option changes affect etcd's clients.
pub(crate) async fn describe_impact(
    changes: &[Change],
    target: &Target,
    rollout: &Rollout,
    client: &Client,
    published: &Published,
) -> Vec<String> {
    let mut impact: Vec<String> = Vec::new();
    for change in changes
        .iter()
        .filter(|change| affects_members(change, target, published))
    {
        let text = match (change.option, &change.to) {
            ("etcd.auth_enabled", Value::Switch(true)) => Some(authentication_impact(
                Box::pin(client.users(published)).await,
            )),
            ("etcd.tls_enabled", _) if change.from != Value::Unset => {
                Some(tls_impact(target, rollout))
            }
            ("etcd.client_port", _) => client_port_impact(target, published),
            _ => change_impact(change, published),
        };
        if let Some(text) = text
            && !impact.contains(&text)
        {
            impact.push(text);
        }
    }
    let is_replaced = |pod| {
        rollout
            .members
            .iter()
            .any(|member| member.pod == pod && member.is_replaced)
    };
    let retired_addresses = addresses(published, |pod| {
        is_replaced(pod) && has_client_port(published, pod, target)
    });
    if !retired_addresses.is_empty() {
        impact.push(format!(
            "These addresses may go away: {retired_addresses}. {NEW_ENDPOINTS_ADVICE}"
        ));
    }
    let gets_new_member = !rollout.added.is_empty()
        || rollout.members.iter().any(|member| member.is_replaced);
    if gets_new_member
        && target.authentication
        && published.state.is_authentication_enabled()
    {
        impact.push(ENDS_PASSWORD_SESSIONS.to_owned());
    }
    impact.extend(restart_impact(rollout));
    let stopped = rollout.members.iter().map(|member| &member.pod);
    if stopped
        .chain(&rollout.removed)
        .any(|pod| published.leads(*pod))
    {
        impact.push(RENEWS_LEASES.to_owned());
    }
    impact
}

/// Whether the change affects a member, that is, whether a member runs with a value other than the
/// new one. A change that reverts an unfinished update may affect no member.
fn affects_members(change: &Change, target: &Target, published: &Published) -> bool {
    let new = &target.tuning;
    let differs = |config: &LaunchConfig| match change.option {
        "etcd.tls_enabled" => config.tls != target.tls,
        "etcd.client_cert_auth" => config.tuning.client_cert_auth != new.client_cert_auth,
        "etcd.tls_certificate" => config.tuning.certificate != new.certificate,
        "etcd.enable_v2" => config.tuning.enable_v2 != new.enable_v2,
        "etcd.max_request_bytes" => {
            config.tuning.max_request_bytes != new.max_request_bytes
        }
        "etcd.max_txn_ops" => config.tuning.max_txn_ops != new.max_txn_ops,
        "etcd.auto_compaction_period" | "etcd.auto_compaction_revisions" => {
            config.tuning.auto_compaction != new.auto_compaction
        }
        _ => true,
    };
    !published.state.cluster().is_formed()
        || published.state.launch_configs_in_use().any(differs)
}

fn tls_impact(target: &Target, rollout: &Rollout) -> String {
    let (requirement, old_scheme) = if target.tls.has_certificates() {
        (
            "Clients need https and the output of `tls authority`; most need a restart for it.",
            "http",
        )
    } else {
        (
            "Access opens: traffic is no longer encrypted. Clients need http.",
            "https",
        )
    };
    if rollout
        .prerequisites
        .contains(&Prerequisite::ClientApproval)
    {
        format!(
            "{requirement} {old_scheme} works until you run `plan resume switch-tls`."
        )
    } else {
        requirement.to_owned()
    }
}

fn client_port_impact(target: &Target, published: &Published) -> Option<String> {
    let retired_addresses =
        addresses(published, |pod| !has_client_port(published, pod, target));
    if retired_addresses.is_empty() {
        return None;
    }
    let which = if retired_addresses == addresses(published, |_| true) {
        "All"
    } else {
        "These"
    };
    Some(format!(
        "{which} addresses go away: {retired_addresses}. {NEW_ENDPOINTS_ADVICE}"
    ))
}

/// Whether the pod's member listens on the target's client port already.
fn has_client_port(published: &Published, pod: SlotName, target: &Target) -> bool {
    let placement = published
        .state
        .slots()
        .get(pod)
        .and_then(|slot| slot.placement());
    placement
        .is_some_and(|placement| placement.needs.client_port == target.needs.client_port)
}

fn restart_impact(rollout: &Rollout) -> Option<String> {
    let stops = rollout
        .members
        .iter()
        .map(|member| member.restarts + usize::from(member.is_replaced));
    let times = match stops.max()? {
        1 => "once".to_owned(),
        count => format!("up to {count} times"),
    };
    Some(match rollout.outage {
        RolloutOutage::Certain => format!(
            "The only member restarts {times}, so clients are not served for some seconds."
        ),
        RolloutOutage::Possible => format!(
            "The member that stays restarts {times}. If it is alone by then, clients are not served for some seconds."
        ),
        _ => format!(
            "Connections to each member close {times}. Clients must retry on another member."
        ),
    })
}

/// Returns the comma-separated client addresses (`host:port`) of the pods for which `is_listed` is
/// true.
fn addresses(published: &Published, is_listed: impl Fn(SlotName) -> bool) -> String {
    let slots = published
        .state
        .slots()
        .values()
        .filter(|slot| is_listed(slot.pod().slot()));
    slots
        .filter_map(|slot| slot.placement())
        .map(|placement| format!("{}:{}", placement.address, placement.needs.client_port))
        .collect::<Vec<_>>()
        .join(", ")
}

fn change_impact(change: &Change, published: &Published) -> Option<String> {
    use Value::{Switch, Whole};
    let addresses_from = |first: u64| {
        addresses(published, |pod| {
            pod.is_leaving() || u64::from(pod.pod().0) >= first
        })
    };
    Some(match (change.option, &change.from, &change.to) {
        ("etcd.tls_enabled" | "etcd.client_cert_auth", Value::Unset, _) => "Access opens: everyone who reaches the client port can read and \
            delete all keys.".to_owned(),
        ("etcd.auth_enabled", _, Switch(false)) => "Access opens: users and roles are no longer checked, so every client that connects can read \
            and write all keys.".to_owned(),
        ("etcd.client_cert_auth", _, Switch(false)) => "Access opens: clients no longer need a certificate, so everyone who reaches the client \
            port can connect.".to_owned(),
        ("etcd.client_cert_auth", _, Switch(true)) => "Clients without a certificate are rejected. Run `tls issue` for each, and restart it with \
            the certificate first.".to_owned(),
        ("etcd.tls_certificate" | "etcd.tls_ca_certificate", ..) => "Clients must trust the CA of the new certificate. Most read their CA file only at their \
            start, so restart them with it first.".to_owned(),
        ("node.count", Whole(from), Whole(to)) if to < from && !addresses_from(*to).is_empty() => format!("These addresses go away: {}. {NEW_ENDPOINTS_ADVICE}{}", addresses_from(*to), describe_scale_in_blockers(published, *to)),
        ("etcd.enable_v2", _, Switch(false)) => "Requests to /v2/keys fail.".to_owned(),
        ("etcd.max_request_bytes" | "etcd.max_txn_ops", Whole(from), Whole(to)) if to < from => format!("Requests above the new {} fail.", change.option),
        ("etcd.auto_compaction_period" | "etcd.auto_compaction_revisions", _, Whole(1..)) => "Reads and watches of compacted revisions fail. \
            etcd's own compaction can also crash all members and lose keys (etcd#22376), so use it only for a client that needs it.".to_owned(),
        _ => return None,
    })
}

/// Returns sentences that name the unhealthy members that would delay a scale-in to `count`
/// members. Returns an empty string if all remaining members are healthy.
fn describe_scale_in_blockers(published: &Published, count: u64) -> String {
    let health = &published.status.health;
    let (mut down, mut unknown) = (Vec::new(), Vec::new());
    for pod in published.state.slots().names() {
        if pod.is_leaving()
            || u64::from(pod.pod().0) >= count
            || health.healthy.contains(&pod)
        {
            continue;
        }
        match health.serving.get(&pod) {
            Some(Serving::Unknown(_) | Serving::Observed(_)) => {
                unknown.push(pod.to_string())
            }
            Some(Serving::NotServing(_)) | None => down.push(pod.to_string()),
        }
    }
    let mut text = String::new();
    if !down.is_empty() {
        text += &format!(
            " All voters that stay must be healthy, so the shrink ends only after the repair or replacement of {}.",
            down.join(", ")
        );
    }
    if !unknown.is_empty() {
        text += &format!(
            " The scheduler cannot check {} now, and the shrink waits until it can. See `status`.",
            unknown.join(", ")
        );
    }
    text
}

fn authentication_impact(users: Option<Vec<(String, bool)>>) -> String {
    let user_names = |with_access: bool| {
        let users = users
            .iter()
            .flatten()
            .filter(|(_, has_access)| *has_access == with_access);
        users.map(|it| it.0.as_str()).collect::<Vec<_>>().join(", ")
    };
    let finding = match (user_names(true), user_names(false)) {
        _ if users.is_none() => "The users cannot be read now.".to_owned(),
        (_, denied) if !denied.is_empty() => {
            format!("WARNING: these users have no role with a permission: {denied}.")
        }
        (allowed, _) if allowed.is_empty() => {
            "WARNING: there is no user besides root.".to_owned()
        }
        (allowed, _) => format!("These users have permissions: {allowed}."),
    };
    format!(
        "Each client first needs a user with a role (`etcdctl role grant-permission`, `etcdctl user grant-role`), or \
         all its requests are denied. {finding}"
    )
}

#[cfg(test)]
mod tests {
    use etcd_config::GivenOptions;
    use etcd_config::load::Origin;

    use super::*;
    use crate::options_gate::target::target;
    use crate::samples;

    #[tokio::test]
    async fn changes_name_what_clients_lose() {
        let (published, old) = (
            samples::published(&samples::healthy_model()),
            samples::options(),
        );
        for (change, expected, addresses) in [
            (r#"{"node": {"count": 1}}"#, "These addresses go away", 2),
            (
                r#"{"etcd": {"client_port": 2479}}"#,
                "All addresses go away",
                3,
            ),
            (
                r#"{"service": {"user": "etcd"}, "etcd": {"peer_port": 2480}}"#,
                "may go away",
                3,
            ),
            (r#"{"etcd": {"client_cert_auth": true}}"#, "restart it", 0),
        ] {
            let new = GivenOptions::parse(change.as_bytes(), &Origin::Request)
                .unwrap()
                .applied_to(&old);
            let mut model = samples::healthy_model();
            model.target.needs.peer_port = new.etcd.peer_port.get();
            let impact = describe_impact(
                &etcd_config::changes(&old, &new),
                &target(&new, samples::target().program),
                &etcd_planner::changes::rollout::preview_offline(&model),
                &Client::default(),
                &published,
            )
            .await
            .concat();
            assert!(impact.contains(expected), "{impact}");
            assert_eq!(impact.matches(":2379").count(), addresses, "{impact}");
        }
    }

    #[test]
    fn a_change_that_opens_access_says_so() {
        let published = samples::published(&samples::healthy_model());
        let open = samples::options();
        for (option, expected) in [
            ("auth_enabled", "can read and write all keys"),
            ("client_cert_auth", "no longer need a certificate"),
        ] {
            let options = |is_on: bool| {
                let file = serde_json::json!({"etcd": {option: is_on}}).to_string();
                let given = GivenOptions::parse(file.as_bytes(), &Origin::Request);
                given.unwrap().applied_to(&open)
            };
            let impact = |from, to| -> String {
                let changes = etcd_config::changes(&options(from), &options(to));
                let texts = changes
                    .iter()
                    .map(|change| change_impact(change, &published));
                texts.flatten().collect()
            };
            let opening = impact(true, false);
            assert!(
                opening.starts_with("Access opens") && opening.contains(expected),
                "{opening}"
            );
            assert!(!impact(false, true).contains("Access opens"), "{option}");
        }
    }

    /// Returns the client impact of changing from the options `old` back to the sample options,
    /// after `prepare` has modified the model.
    async fn cancel_impact(
        old: &str,
        prepare: impl FnOnce(&mut etcd_planner::Model),
    ) -> String {
        let mut model = samples::healthy_model();
        prepare(&mut model);
        let old = GivenOptions::parse(old.as_bytes(), &Origin::Request)
            .unwrap()
            .applied_to(&samples::options());
        let changes = etcd_config::changes(&old, &samples::options());
        let rollout = etcd_planner::changes::rollout::preview_offline(&model);
        describe_impact(
            &changes,
            &model.target,
            &rollout,
            &Client::default(),
            &samples::published(&model),
        )
        .await
        .concat()
    }

    #[tokio::test]
    async fn a_cancel_affects_only_the_members_that_the_update_has_reached() {
        let new_port = r#"{"etcd": {"client_port": 31379}}"#;
        let impact = cancel_impact(new_port, |model| {
            let slot = model.state.edit_slots().values_mut().next().unwrap();
            slot.edit_placement().needs.client_port = 31379;
        })
        .await;
        assert!(impact.starts_with("These addresses go away"), "{impact}");
        assert!(
            impact.contains(":31379") && !impact.contains(":2379"),
            "{impact}"
        );

        let tls = r#"{"etcd": {"tls_enabled": true, "client_cert_auth": true}}"#;
        for old in [new_port, tls] {
            assert_eq!(cancel_impact(old, |_| {}).await, "");
        }
        let impact = cancel_impact(tls, |model| {
            for slot in model.state.edit_slots().values_mut() {
                slot.edit_launch_config().as_mut().unwrap().tls =
                    etcd_launch::TlsStage::On;
            }
        })
        .await;
        assert!(
            impact.starts_with("Access opens: traffic is no longer encrypted"),
            "{impact}"
        );
        assert!(impact.contains("https works until"), "{impact}");
    }

    #[test]
    fn users_without_a_role_are_named() {
        let users = vec![("a".to_owned(), true), ("b".to_owned(), false)];
        assert!(
            authentication_impact(Some(users)).ends_with("no role with a permission: b.")
        );
        assert!(authentication_impact(Some(Vec::new())).contains("WARNING"));
    }
}
