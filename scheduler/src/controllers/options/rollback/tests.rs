use etcd_config::load::Origin;
use etcd_planner::model::programs::{Archive, ExecutorProgram};
use serde_json::json;

use super::*;
use crate::adapters::marathon::Marathon;
use crate::controllers::options::proposals;
use crate::controllers::options::stored::configuration_of;
use crate::controllers::options::tests::stored_target;
use crate::options_gate::{self, Binaries, ValidationContext};
use crate::samples;

/// The hexadecimal digit that identifies the etcd of the DC/OS package in these tests.
const PACKAGE_ETCD_DIGIT: char = 'a';

fn uri(etcd: char) -> String {
    format!("https://example.org/{etcd}.tar.gz")
}

fn checksum(letter: char) -> String {
    letter.to_string().repeat(64)
}

/// Returns a stored target with these options. `etcd` and `executor` are hexadecimal digits from
/// which the checksums of the two binaries are built.
fn target(etcd: char, executor: char, options: &Value) -> StoredTarget {
    let source = json!({"etcd": {"uri": uri(etcd), "sha256": checksum(etcd), "version": "3.5.30"}});
    let text = etcd_config::merged(source, options).to_string();
    let given = GivenOptions::parse(text.as_bytes(), &Origin::Stored).unwrap();
    let mut base = samples::options();
    base.scheduler.etcd_dir = None;
    let mut programs = samples::target().program;
    programs.archive = Some(Archive {
        uri: uri(etcd),
        sha256: checksum(etcd).parse().unwrap(),
    });
    programs.executor = Some(ExecutorProgram {
        sha256: checksum(executor).parse().unwrap(),
        uri: None,
    });
    let options = given.applied_to(&base);
    stored_target(&options, &given.only(is_service_option), programs)
}

fn start_options(is_on_dcos: bool, target: &StoredTarget) -> StartOptions {
    let marathon = Marathon::new(|name| match name {
        "MARATHON_APP_ID" if is_on_dcos => Some("/etcd".to_owned()),
        "PACKAGE_ETCD_RELEASES" if is_on_dcos => Some(format!(
            "3.5.30 {} {}",
            checksum(PACKAGE_ETCD_DIGIT),
            uri(PACKAGE_ETCD_DIGIT)
        )),
        _ => None,
    });
    StartOptions {
        options: options_of(target).unwrap().0,
        given: GivenOptions::default(),
        marathon,
    }
}

/// Returns the names of the options that `update cancel` changes to roll back from `failed` to
/// `previous`, or the advice for a manual rollback if the command cannot roll back.
fn rollback_outcome(
    is_on_dcos: bool,
    previous: &StoredTarget,
    failed: &StoredTarget,
) -> String {
    let (started, state) = (start_options(is_on_dcos, failed), samples::formed_state());
    let rollback = choose_rollback(&started, failed, previous, &state);
    let Rollback::Cancel(file) = &rollback else {
        return rollback.manual().unwrap().remedy().text;
    };
    let file = file.to_string();
    let current = configuration_of(failed).unwrap();
    let proposal = proposals::cancel(
        &started,
        &current,
        file.as_bytes(),
        options_of(previous).map(|(options, _)| options),
    )
    .unwrap();
    let context = ValidationContext {
        platform: started.platform(),
        state: &state,
        largest_database_bytes: 0,
        findings: &Binaries::from(current.final_binaries.clone()).into(),
    };
    let permit = options_gate::validate(Some(&current), &proposal, &context).unwrap();
    let mut names: Vec<&str> = permit
        .changes()
        .iter()
        .map(|change| change.option)
        .collect();
    names.sort_unstable();
    names.join(" ")
}

#[test]
fn on_plain_mesos_cancel_returns_to_the_previous_etcd() {
    let (previous, failed) = (target('a', 'e', &json!({})), target('b', 'e', &json!({})));
    assert_eq!(
        rollback_outcome(false, &previous, &failed),
        "etcd.sha256 etcd.uri"
    );
}

#[test]
fn on_dcos_the_advice_names_the_previous_etcd() {
    let failed = target('b', 'e', &json!({}));
    let advice =
        rollback_outcome(true, &target(PACKAGE_ETCD_DIGIT, 'e', &json!({})), &failed);
    let cleared = "`update start --set etcd.uri= --set etcd.sha256= --set etcd.version=`";
    assert!(advice.ends_with(cleared), "{advice}");

    let advice = rollback_outcome(true, &target('c', 'e', &json!({})), &failed);
    assert!(
        advice.contains(&format!("etcd.uri={} ", uri('c'))),
        "{advice}"
    );

    let signed =
        json!({"etcd": {"uri": "https://example.org/c.tar.gz?signature=secret"}});
    let advice = rollback_outcome(true, &target('c', 'e', &signed), &failed);
    assert!(advice.contains("etcd.uri=PREVIOUS_URL "), "{advice}");
}

#[test]
fn binaries_of_a_package_or_a_start_are_not_left_to_cancel() {
    let schedule = json!({"backup": {"schedule": "86400"}});
    let upgraded = target(PACKAGE_ETCD_DIGIT, 'f', &schedule);
    let advice = rollback_outcome(true, &target('c', 'e', &json!({})), &upgraded);
    assert!(advice.contains("previous package version"), "{advice}");
    let advice = rollback_outcome(
        false,
        &target(PACKAGE_ETCD_DIGIT, 'e', &json!({})),
        &upgraded,
    );
    assert!(advice.contains("restart the scheduler"), "{advice}");
}

#[test]
fn options_of_the_process_are_rolled_back_only_on_dcos() {
    let previous = target(PACKAGE_ETCD_DIGIT, 'e', &json!({}));
    let options = json!({"service": {"user": "nobody"}, "scheduler": {"mem": 1234}});
    let failed = target(PACKAGE_ETCD_DIGIT, 'e', &options);
    assert_eq!(rollback_outcome(false, &previous, &failed), "service.user");
    assert_eq!(
        rollback_outcome(true, &previous, &failed),
        "scheduler.mem service.user"
    );
}

#[test]
fn members_that_have_joined_since_stay() {
    let previous = target(PACKAGE_ETCD_DIGIT, 'e', &json!({"node": {"count": 1}}));
    let failed = target(
        PACKAGE_ETCD_DIGIT,
        'e',
        &json!({"service": {"user": "nobody"}}),
    );
    assert_eq!(rollback_outcome(false, &previous, &failed), "service.user");
}

#[test]
fn cancel_is_not_advised_if_it_would_change_nothing() {
    let same = target(PACKAGE_ETCD_DIGIT, 'e', &json!({}));
    assert!(rollback_outcome(false, &same, &same).contains("`update start`"));
}

#[test]
fn a_switch_of_tls_that_waits_for_clients_is_not_undone() {
    for (stage, expected) in [(TlsStage::Off, false), (TlsStage::Peers, true)] {
        let mut model = samples::healthy_model();
        model.target.tls = TlsStage::On;
        let launch_config = model.target.launch_config(stage);
        for slot in model.state.edit_slots().values_mut() {
            *slot.edit_launch_config() = Some(launch_config.clone());
        }
        assert_eq!(is_rolled_out(&model), expected, "{stage:?}");
    }
}
