//! What an event says about a pod, or about the service, when a waiting reason or a fault begins and ends.

/// The part of a sentence that follows its subject. The verb is separate, so that the end of a fault can negate it.
///
/// A predicate has to be true of every use of its code. The particulars are in the event's `why`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Predicate {
    /// The words follow "is".
    Is(&'static str),
    /// The words follow "has".
    Has(&'static str),
}

impl Predicate {
    /// Says that it holds, as in "has damaged data".
    #[must_use]
    pub fn affirmed(self) -> String {
        match self {
            Predicate::Is(rest) => format!("is {rest}"),
            Predicate::Has(rest) => format!("has {rest}"),
        }
    }

    /// Says that it has ended, as in "no longer has damaged data".
    #[must_use]
    pub fn ended(self) -> String {
        match self {
            Predicate::Is(rest) => format!("is no longer {rest}"),
            Predicate::Has(rest) => format!("no longer has {rest}"),
        }
    }
}
