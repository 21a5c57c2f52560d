//! The table of which condition explains which. An operator then reads the cause, and not a guess about its symptom.

use etcd_conditions::{Code, Condition};

use super::facts::PROBER_TASK;
use super::input::Input;
use crate::health::quorum;

/// A disk whose WAL fsyncs take this long makes a member miss its probes.
const STALLED_FSYNC_MS: u64 = 1000;

struct Explanation {
    causes: &'static [Code],
    symptoms: &'static [Code],
    /// Whether this very cause explains this very symptom.
    applies: fn(&Input<'_>, cause: &Condition, symptom: &Condition) -> bool,
    effect: Effect,
}

/// What becomes of a symptom whose cause is known.
enum Effect {
    /// The symptom is not shown.
    Hide,
    /// The symptom has the remedies of its cause in place of its own.
    UseRemedies,
    /// The symptom also names its cause, whose remedies come first.
    AddCause,
    /// The symptom says this sentence and then its cause, and has the remedies of that cause.
    Restate(&'static str),
}

const EXPLANATIONS: &[Explanation] = &[
    // Whatever keeps the scheduler from all members also keeps it from each of them.
    Explanation {
        causes: &[
            Code::ShutOut,
            Code::UsersAreOn,
            Code::CertificateExpired,
            Code::CertificateUnusable,
        ],
        symptoms: &[Code::Degraded, Code::RepeatedCrashes],
        applies: |input, cause, symptom| {
            cause.pod().is_none() && runs_unseen(input, symptom)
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
    // The scheduler measures expiry by its own clock, which is the one that is wrong.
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
    // Only the warning knows whose CA it is, so the fault takes over its remedies, and replaces it.
    Explanation {
        causes: &[Code::CaExpires],
        symptoms: &[Code::CaExpired],
        applies: |input, _, _| input.model.state.authority().rotation.is_none(),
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
    // Without its prober, the scheduler has no answers whatever the network and the members do.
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

/// Applies the table to each condition. Causes are looked up among all that were found, so a hidden one still explains.
pub(super) fn apply(input: &Input<'_>, found: &[Condition]) -> Vec<Condition> {
    found
        .iter()
        .filter_map(|symptom| explain(input, found, symptom))
        .collect()
}

fn explain(
    input: &Input<'_>,
    found: &[Condition],
    symptom: &Condition,
) -> Option<Condition> {
    let mut explained = symptom.clone();
    for row in EXPLANATIONS
        .iter()
        .filter(|row| row.symptoms.contains(&symptom.code))
    {
        let mut causes = found
            .iter()
            .filter(|cause| row.causes.contains(&cause.code));
        let Some(cause) = causes.find(|cause| (row.applies)(input, cause, symptom))
        else {
            continue;
        };
        match row.effect {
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

/// Whether the member's task runs, and only its answers are missing. One that is being updated may have a cause of its own.
fn runs_unseen(input: &Input<'_>, symptom: &Condition) -> bool {
    symptom.pod().is_some_and(|pod| {
        let slot = &input.model.state.slots()[pod];
        slot.runs() && slot.updating().is_none() && input.model.status(pod).is_fault()
    })
}

/// Whether this disk is one of so many stalled ones that the other members have no quorum.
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
