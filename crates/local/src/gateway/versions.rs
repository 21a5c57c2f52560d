//! Lists the versions of a package, and those to which a service may be upgraded or downgraded, as
//! Cosmos does on DC/OS Enterprise.

use etcd_universe::Package;
use serde_json::{Value, json};

use super::problem::Problem;

/// Packages, each with the address of its repository.
type AvailablePackages = [(Package, String)];

/// Each version of a package, with its `releaseVersion`.
pub(super) fn list_versions(available: &AvailablePackages, package: &Package) -> Value {
    let same = available
        .iter()
        .filter(|(it, _)| it.name() == package.name());
    same.map(|(it, _)| (it.version(), it.0["releaseVersion"].to_string()))
        .collect()
}

/// Returns the versions to which a service of this package may be upgraded or downgraded, in
/// Cosmos' JSON format.
pub(super) fn update_paths(available: &AvailablePackages, package: &Package) -> Value {
    let versions = |has_path: fn(&Package, &Package) -> bool| -> Vec<&str> {
        let reachable = available.iter().filter(|(it, _)| has_path(package, it));
        reachable.map(|(it, _)| it.version()).collect()
    };
    json!({
        "upgradesTo": versions(Package::upgrades_to),
        "downgradesTo": versions(Package::downgrades_to),
    })
}

/// Rejects a version change that neither package declares as an upgrade or downgrade path.
pub(super) fn validate_version_change(
    from: &Package,
    to: &Package,
) -> Result<(), Problem> {
    if from.version() == to.version() || from.upgrades_to(to) || from.downgrades_to(to) {
        return Ok(());
    }
    let message = format!(
        "A service of version {} cannot go to {}. `update package-versions` lists the versions",
        from.version(),
        to.version()
    );
    Err(Problem::new("BadVersionUpdate", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_goes_only_where_a_package_says() {
        let [one, two, three] = [
            json!({"version": "1"}),
            json!({"version": "2", "upgradesFrom": ["1"]}),
            json!({"version": "3", "upgradesFrom": ["1", "2"], "downgradesTo": ["2"]}),
        ]
        .map(Package);
        let available = [&three, &two, &one].map(|it| (it.clone(), String::new()));
        let expected = json!({"upgradesTo": ["3", "2"], "downgradesTo": []});
        assert_eq!(update_paths(&available, &one), expected);
        let allowed =
            [&one, &two, &three].map(|to| validate_version_change(&three, to).is_ok());
        assert_eq!(allowed, [false, true, true]);
    }
}
