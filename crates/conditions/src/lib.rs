//! Conditions: typed statements about the service's state, with their severity and what an operator
//! can do about them.
//!
//! The scheduler's checks produce a list of [`Condition`]s, and every interface filters and renders
//! that list. Code should read only the typed fields. The texts are meant for people.

mod action;
mod candidate;
mod code;
mod condition;
mod deadline;
mod pod;
mod predicate;
mod remedy;

pub use action::{Action, PlanCommand, Report};
pub use candidate::Candidate;
pub use code::{Category, Code, Declaration, Progress};
pub use condition::{Condition, Severity, Subject, Verdict, capitalized};
pub use deadline::Deadline;
pub use pod::Pod;
pub use predicate::Predicate;
pub use remedy::{
    Precondition, Remedy, accepted_remedies, advice, explanation, first_refusal,
};
