//! The table of which condition explains which other condition. It lets operators read the root
//! cause instead of a guess about its symptom.

use etcd_conditions::{Code, Condition};

use super::facts::PROBER_TASK;
use super::input::Input;
use crate::health::quorum;

/// The WAL fsync duration, in milliseconds, from which a disk counts as stalled and makes its
/// member miss probes.
const STALLED_FSYNC_MS: u64 = 1000;

struct Explanation {
    causes: &'static [Code],
    symptoms: &'static [Code],
    /// Whether a particular `cause` explains a particular `symptom`, given that their codes match.
    applies: fn(&Input<'_>, cause: &Condition, symptom: &Condition) -> bool,
    effect: Effect,
}

/// How the condition of a symptom is changed once its cause is known.
enum Effect {
    /// The symptom is not shown.
    Hide,
    /// The symptom gets the remedies of its cause instead of its own.
    UseRemedies,
    /// The symptom's text also names the cause, and the cause's remedies are listed first.
    AddCause,
    /// The symptom's text is replaced by this sentence followed by the cause, and it gets the
    /// remedies of the cause.
    Restate(&'static str),
}

const EXPLANATIONS: &[Explanation] = &[
    // A fault that blocks the scheduler from all members also explains why each single member seems
    // to fail.
    Explanation {
        causes: &[
            Code::ShutOut,
            Code::UsersAreOn,
            Code::CertificateExpired,
            Code::CertificateUnusable,
        ],
        symptoms: &[Code::Degraded, Code::RepeatedCrashes],
        applies: |input, cause, symptom| {
            cause.pod().is_none() && runs_without_responding(input, symptom)
        },
        effect: Effect::Hide,
    },
    Explanation {
        causes: &[Code::CertificateExpired, Code::CertificateUnusable],
        symptoms: &[Code::CertificateExpired, Code::CertificateUnusable],
        applies: |_, cause, symptom| cause.pod().is_none() && symptom.pod().is_some(),
        effect: Effect::Hide,
    },
    // No firewall is to blame if the others dial a peer URL that was changed by hand.
    Explanation {
        causes: &[Code::SettingDiffers],
        symptoms: &[Code::PeerLinkDown],
        applies: |_, cause, symptom| cause.subject == symptom.subject,
        effect: Effect::UseRemedies,
    },
    // Hide expiry warnings if the scheduler's clock is wrong, because expiry is measured with that
    // clock.
    Explanation {
        causes: &[Code::ClockSkew],
        symptoms: &[
            Code::CaExpired,
            Code::CaExpires,
            Code::CertificateExpires,
            Code::ApiCertificateExpires,
        ],
        applies: |_, cause, _| cause.pod().is_none(),
        effect: Effect::Hide,
    },
    // Only the warning `CaExpires` knows who owns the CA. So the fault `CaExpired` takes over its
    // remedies, and the next entry hides the warning.
    Explanation {
        causes: &[Code::CaExpires],
        symptoms: &[Code::CaExpired],
        applies: |input, _, _| input.model.state.ca_state().rotation.is_none(),
        effect: Effect::UseRemedies,
    },
    Explanation {
        causes: &[Code::CaExpired],
        symptoms: &[Code::CaExpires],
        applies: |_, _, _| true,
        effect: Effect::Hide,
    },
    Explanation {
        causes: &[Code::SlowDisk],
        symptoms: &[Code::ShutOut, Code::NoQuorum, Code::ClientCheckFailed],
        applies: |input, cause, _| is_stalling_quorum(input, cause),
        effect: Effect::AddCause,
    },
    // If the prober task has crashed, the scheduler gets no responses regardless of the network and
    // the members.
    Explanation {
        causes: &[Code::TaskCrashed],
        symptoms: &[Code::ShutOut],
        applies: |input, _, _| {
            let components = input.facts.components.as_ref();
            components
                .is_some_and(|facts| facts.process.crashed_tasks.contains(PROBER_TASK))
        },
        effect: Effect::Restate("The members are not being checked"),
    },
];

/// Applies `EXPLANATIONS` to each condition. Causes are looked up among all conditions that were
/// found, so a hidden condition can still explain another.
pub(super) fn apply(input: &Input<'_>, conditions: &[Condition]) -> Vec<Condition> {
    conditions
        .iter()
        .filter_map(|symptom| explain(input, conditions, symptom))
        .collect()
}

fn explain(
    input: &Input<'_>,
    conditions: &[Condition],
    symptom: &Condition,
) -> Option<Condition> {
    let mut explained = symptom.clone();
    for explanation in EXPLANATIONS
        .iter()
        .filter(|explanation| explanation.symptoms.contains(&symptom.code))
    {
        let mut causes = conditions
            .iter()
            .filter(|cause| explanation.causes.contains(&cause.code));
        let Some(cause) =
            causes.find(|cause| (explanation.applies)(input, cause, symptom))
        else {
            continue;
        };
        match explanation.effect {
            Effect::Hide => return None,
            Effect::UseRemedies => explained.remedies.clone_from(&cause.remedies),
            Effect::AddCause => {
                explained.cause = format!("{}. {}", explained.cause, cause.cause);
                explained
                    .remedies
                    .splice(..0, cause.remedies.iter().cloned());
            }
            Effect::Restate(sentence) => {
                explained.cause = format!("{sentence}. {}", cause.cause);
                explained.remedies.clone_from(&cause.remedies);
            }
        }
    }
    Some(explained)
}

/// Whether the member's task runs, and only its responses are missing. A member that is being
/// updated is excluded, because the update may be the cause of its fault.
fn runs_without_responding(input: &Input<'_>, symptom: &Condition) -> bool {
    symptom.pod().is_some_and(|pod| {
        let slot = &input.model.state.slots()[pod];
        slot.runs()
            && slot.update_attempt().is_none()
            && input.model.status(pod).is_fault()
    })
}

/// Whether the disk in this condition is stalled, and enough disks are stalled that the remaining
/// members have no quorum.
fn is_stalling_quorum(input: &Input<'_>, disk: &Condition) -> bool {
    let Some(facts) = &input.facts.components else {
        return false;
    };
    let stalled = || {
        facts
            .slow_disks
            .iter()
            .filter(|(_, fsync_ms)| *fsync_ms >= STALLED_FSYNC_MS)
    };
    let voters = quorum::voter_count(&input.model.state);
    stalled().any(|(pod, _)| disk.pod() == Some(*pod))
        && stalled().count() + quorum::majority(voters) > voters
}
