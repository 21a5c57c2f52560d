//! What the scheduler reports to operators and their tools: events, metrics and the offer history.

pub(crate) mod events;
pub(crate) mod history;
pub(crate) mod metrics;
pub(crate) mod offer_history;
pub(crate) mod persisted_history;
pub(crate) mod statsd;

#[cfg(test)]
mod sample_tests;
