//! One turn: the draft of a decision, and the decision.

pub mod decision;
pub(crate) mod draft;
