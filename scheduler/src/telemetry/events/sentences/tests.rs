use etcd_conditions::Category;

use super::*;

const POD: Option<SlotName> = Some(SlotName::of(1));

fn events_with(code: &str) -> [What; 4] {
    let code = || code.to_owned();
    [
        What::WaitingChanged { code: Some(code()) },
        What::FaultBegan {
            code: code(),
            severity: Severity::Serious,
        },
        What::FaultEnded { code: code() },
        What::BackupTrouble { code: code() },
    ]
}

/// An event's text must not contain a condition code. The test checks for underscores and
/// parentheses: a one-word code such as `paused` is also plain English, and would read as a code
/// only in parentheses.
#[test]
fn no_text_has_the_name_of_a_code() {
    let names = Code::ALL.iter().map(|code| code.name());
    for name in names.chain(["of_a_later_release"]) {
        for what in events_with(name) {
            for pod in [POD, None] {
                let text = sentence(pod, &what, None);
                assert!(!text.contains(['_', '(', ')']), "{name}: {text}");
            }
        }
    }
}

#[test]
fn each_waiting_reason_and_fault_has_a_predicate_of_its_own() {
    let mut seen_predicates = Vec::new();
    for code in Code::ALL {
        if matches!(code.category(), Category::Waiting(_) | Category::Health) {
            let predicate = code.declaration().predicate;
            assert!(
                !seen_predicates.contains(&predicate),
                "{code} reads like another"
            );
            seen_predicates.push(predicate);
        }
    }
}

#[test]
fn a_code_reads_as_a_wait_a_fault_and_its_end() {
    let texts = |code| events_with(code).map(|what| sentence(POD, &what, None));
    assert_eq!(
        texts("data_damaged")[..3],
        [
            "etcd-1 has damaged data",
            "etcd-1 has a serious fault: it has damaged data",
            "the fault of etcd-1 has ended: it no longer has damaged data",
        ]
    );
    assert_eq!(
        texts("removing_lost_member")[0],
        "etcd-1 is removing its member from the cluster"
    );
}
