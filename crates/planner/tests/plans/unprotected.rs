//! Tests that a new service is not bootstrapped while a protection such as TLS is missing, unless
//! an operator has waived it.

use etcd_conditions::Code;
use etcd_planner::model::target::MissingProtection::{
    self, BackupEncryption, ClientCertificates, Tls,
};

use super::*;

/// Returns whether the bootstrap of three pods with addresses in `network` is held back because the
/// protections in `missing` are missing.
fn is_bootstrap_held_back(network: &str, missing: &[MissingProtection]) -> bool {
    let mut model = service(DeployStrategy::Parallel, 0);
    model.target.missing_protections = missing.to_vec();
    for index in 0..3 {
        let mut slot = pod(index);
        (*slot.edit_membership(), *slot.edit_launch()) = (Membership::Absent, None);
        slot.edit_placement().address = format!("{network}.{}", index + 1);
        model
            .state
            .edit_slots()
            .insert(etcd_launch::PodIndex(index), slot);
    }
    let turn = Turn {
        identify_initial_members: |_, members| {
            Ok((
                ClusterId(1),
                (0..).map(member_id).take(members.len()).collect(),
            ))
        },
        ..turn_at(NOW)
    };
    let decision = plan(&model, &turn);
    let code = decision
        .service_waiting
        .as_ref()
        .map(|reason| reason.condition_code());
    model.absorb(decision, NOW);
    assert_eq!(
        code == Some(Code::Unprotected),
        model.state.cluster().id().is_none()
    );
    code == Some(Code::Unprotected)
}

#[test]
fn an_open_cluster_is_bootstrapped_only_on_loopback() {
    for missing in [Tls, ClientCertificates] {
        assert!(is_bootstrap_held_back("10.0.0", &[missing]));
        assert!(!is_bootstrap_held_back("127.0.0", &[missing]));
    }
    assert!(!is_bootstrap_held_back("10.0.0", &[]));
}

#[test]
fn client_certificates_that_can_be_bypassed_are_bootstrapped_nowhere() {
    assert!(is_bootstrap_held_back("127.0.0", &[BackupEncryption]));
}

#[test]
fn a_cluster_that_exists_runs_on() {
    let mut model = service(DeployStrategy::Parallel, 3);
    let unchanged = plan(&model, &turn_at(NOW));
    model.target.missing_protections = vec![Tls, BackupEncryption];
    let decision = plan(&model, &turn_at(NOW));
    assert_eq!(
        (decision.waiting, decision.service_waiting),
        (unchanged.waiting, None)
    );
}
