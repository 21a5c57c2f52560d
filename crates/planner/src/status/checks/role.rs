//! Checks the quota of the service's Mesos role, and the other frameworks that share the role.

use crate::model::Model;
use crate::model::state::IdLabel;
use crate::model::target::Needs;
use crate::status::facts::{ComponentFacts, RoleFacts};
use crate::status::input::Input;
use etcd_conditions::{Action, Code, Condition, Pod, Remedy};

pub(super) fn conditions(model: &Model, facts: &ComponentFacts) -> Vec<Condition> {
    let mut conditions = shared_role_conditions(model, facts);
    if let Some((cause, remedy)) =
        quota_shortage(&facts.role, &model.target.needs, 1, &[])
    {
        let cause = format!(
            "{cause} for another member. No member can move to another agent, and a backup's verification may wait"
        );
        conditions
            .push(Condition::of_service(Code::RoleQuota, cause).with_remedies([remedy]));
    }
    conditions
}

/// Reports the members whose volumes another framework in the same role may destroy.
fn shared_role_conditions(model: &Model, facts: &ComponentFacts) -> Vec<Condition> {
    // Ignore Marathon, which subscribes with the role of each group but leaves volumes alone.
    let names = facts.role.other_frameworks.values().map(String::as_str);
    let names: Vec<&str> = names.filter(|name| *name != "marathon").collect();
    let mut exposed = Vec::new();
    for (pod, slot) in model.state.slots().iter() {
        let id_label = slot.placement().map(|placement| placement.id_label);
        // A leaving member needs no move, because it already has a successor.
        if id_label == Some(IdLabel::ResourceId) && !pod.is_leaving() {
            exposed.push(pod);
        }
    }
    if names.is_empty() || exposed.is_empty() {
        return Vec::new();
    }

    let pods: Vec<String> = exposed.iter().map(ToString::to_string).collect();
    let cause = format!(
        "The service shares its role with {}, and release 2.0.0 or earlier has reserved the resources of {}. A service \
         built on DC/OS SDK 0.57.0 to 0.57.2 destroys such a volume while its member is stopped",
        names.join(", "),
        pods.join(", ")
    );
    let moves: Vec<Action> = exposed
        .into_iter()
        .map(|pod| Action::ReplacePod {
            pod: Pod(pod),
            elsewhere: true,
        })
        .collect();
    let commands: Vec<String> = moves.iter().map(ToString::to_string).collect();
    let text = format!(
        "Provide a spare agent, and move one member at a time to a new reservation: {}",
        commands.join(", then ")
    );
    vec![
        Condition::of_service(Code::SharedRole, cause)
            .with_remedies([Remedy::new(text, moves)]),
    ]
}

/// Returns how much of a Mesos resource one member needs, in the unit of quotas: CPUs or megabytes.
fn amount(needs: &Needs, resource: &str) -> f64 {
    match resource {
        "cpus" => (needs.cpus.0 + needs.executor_cpus.0) as f64 / 1000.0,
        "mem" => (needs.mem.0 + needs.executor_mem.0) as f64,
        "disk" => (needs.volume.0 + needs.executor_disk.0) as f64,
        _ => 0.0,
    }
}

/// Checks whether the role's quotas leave enough for `members` members with these `needs`, beyond
/// what is already `reserved`. Returns the cause and the remedy for the first quota that is too
/// small.
#[must_use]
pub fn quota_shortage(
    role: &RoleFacts,
    needs: &Needs,
    members: u16,
    reserved: &[Needs],
) -> Option<(String, Remedy)> {
    let round = |amount: f64| (amount * 1000.0).round() / 1000.0;
    role.headroom.iter().find_map(|quota| {
        let (role, resource, unused) = (&quota.role, &quota.resource, round(quota.unused));
        let already_reserved: f64 = reserved.iter().map(|needs| amount(needs, resource)).sum();
        let needed = round(amount(needs, resource) * f64::from(members) - already_reserved);
        let unit = if resource == "cpus" { "" } else { "MB of " };
        let cause = format!("The quota of role {role} leaves {unused} {unit}{resource} of the {needed} needed");
        (unused < needed).then(|| (cause, Remedy::manual(format!("Raise the Mesos quota of role {role}"))))
    })
}

/// Adds the role's quota to a condition that waits for resources, if the quota explains the wait.
/// Mesos trims each offer to what the quota leaves, so the agent looks full, but adding capacity
/// there would not help.
pub(super) fn with_quota(input: &Input<'_>, wait: Condition) -> Condition {
    let (model, Some(facts)) = (input.model, &input.facts.components) else {
        return wait;
    };
    let slot = wait.pod().and_then(|pod| model.state.slots().get(pod));
    let reserved = slot.and_then(|slot| Some(slot.placement()?.needs));
    let already_reserved = match wait.code {
        Code::NoRoomToGrow | Code::NoPlaceToMove => reserved,
        Code::NoOffer
        | Code::NoSuitableOffer
        | Code::LookingElsewhere
        | Code::NotReplaced => None,
        Code::Overdue if slot.is_some() && reserved.is_none() => None,
        _ => return wait,
    };
    match quota_shortage(
        &facts.role,
        &model.target.needs,
        1,
        already_reserved.as_slice(),
    ) {
        Some((cause, remedy)) => Condition {
            cause: format!("{}. {cause}", wait.cause),
            remedies: vec![remedy],
            ..wait
        },
        None => wait,
    }
}
