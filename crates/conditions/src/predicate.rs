//! The phrases with which events describe a pod or the service when a waiting reason or a fault
//! begins or ends.

/// The grammatical predicate of an event's sentence, such as "has damaged data" in "etcd-0 has
/// damaged data". The verb is stored separately, so that it can be negated when the fault ends.
///
/// A predicate must be true wherever its condition code is used. Specific details belong in the
/// event's `why`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Predicate {
    /// A phrase that follows "is".
    Is(&'static str),
    /// A phrase that follows "has".
    Has(&'static str),
}

impl Predicate {
    /// Returns the phrase for a condition that holds, such as "has damaged data".
    #[must_use]
    pub fn holds_phrase(self) -> String {
        match self {
            Predicate::Is(rest) => format!("is {rest}"),
            Predicate::Has(rest) => format!("has {rest}"),
        }
    }

    /// Returns the phrase for a condition that has ended, such as "no longer has damaged data".
    #[must_use]
    pub fn ended_phrase(self) -> String {
        match self {
            Predicate::Is(rest) => format!("is no longer {rest}"),
            Predicate::Has(rest) => format!("no longer has {rest}"),
        }
    }
}
