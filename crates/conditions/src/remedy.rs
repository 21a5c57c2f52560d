//! What an operator can do about a condition.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Action, Pod};

/// A fact that only the operator can know, and that must be true before a remedy is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Precondition {
    /// The host never comes back.
    HostLost { host: String },
    /// The pod's log shows no progress.
    NoProgress { pod: Pod },
    /// The remedies before this one are impossible.
    NothingElseHelps,
    /// The data that the remedy deletes is not needed.
    DataNotNeeded,
    /// All clients are prepared for the next stage.
    ClientsReady,
    /// Another agent has the capacity for the member.
    OtherAgentFits,
    /// The operator's work in the pod is done.
    WorkDone,
    /// The service never had data.
    NeverHadData,
    /// A precondition of another release, which this one does not know.
    #[serde(other)]
    Unknown,
}

/// One piece of advice for an operator, both as a sentence and as structured data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Remedy {
    /// The human-readable advice, including the precondition. Commands are in backticks.
    pub text: String,
    /// What must be true before the remedy is applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_if: Option<Precondition>,
    /// The actions to take, in order. Empty if the advice exists only as text.
    pub actions: Vec<Action>,
    /// Why the scheduler would refuse this remedy at present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
}

impl Remedy {
    /// Creates a remedy. `text` should mention the commands among `actions`, formatted with their
    /// `Display`.
    pub fn new(
        text: impl Into<String>,
        actions: impl IntoIterator<Item = Action>,
    ) -> Self {
        Remedy {
            text: text.into(),
            only_if: None,
            actions: actions.into_iter().collect(),
            refused: None,
        }
    }

    /// Creates a remedy that is only advice, without an action.
    pub fn manual(text: impl Into<String>) -> Self {
        Remedy::new(text, [])
    }

    /// Creates a remedy whose text is `introduction` followed by the action's command.
    pub fn command(introduction: impl AsRef<str>, action: Action) -> Self {
        Remedy::new(format!("{} {action}", introduction.as_ref()), [action])
    }

    /// Sets the machine-readable form of the precondition that the remedy's text states.
    #[must_use]
    pub fn only_if(mut self, precondition: Precondition) -> Self {
        self.only_if = Some(precondition);
        self
    }
}

/// Returns the remedies that precede the first one that the scheduler would refuse. Later remedies
/// are left out, because each assumes that the earlier ones were tried.
#[must_use]
pub fn accepted_remedies(remedies: &[Remedy]) -> &[Remedy] {
    let refused = remedies.iter().position(|remedy| remedy.refused.is_some());
    &remedies[..refused.unwrap_or(remedies.len())]
}

/// Returns the reason for the first remedy that the scheduler would refuse, or `None` if all are
/// [`accepted_remedies`].
#[must_use]
pub fn first_refusal(remedies: &[Remedy]) -> Option<&str> {
    remedies.iter().find_map(|remedy| remedy.refused.as_deref())
}

/// Joins the texts of the remedies. The first remedy that the scheduler would refuse is replaced by
/// the reason for the refusal, and ends the text.
#[must_use]
pub fn advice(remedies: &[Remedy]) -> String {
    let mut sentences = Vec::new();
    for remedy in remedies {
        sentences.push(remedy.refused.as_deref().unwrap_or(&remedy.text));
        if remedy.refused.is_some() {
            break;
        }
    }
    sentences.join(". ")
}

/// Returns the cause, followed by the advice from the remedies.
#[must_use]
pub fn explanation(cause: &str, remedies: &[Remedy]) -> String {
    if remedies.is_empty() {
        cause.to_owned()
    } else {
        format!("{}. {}", cause.trim_end_matches('.'), advice(remedies))
    }
}
