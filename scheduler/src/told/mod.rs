//! What operators and their tools are told: events, metrics, what became of offers.

pub(crate) mod events;
pub(crate) mod history;
pub(crate) mod metrics;
pub(crate) mod offer_history;
pub(crate) mod past;
pub(crate) mod statsd;

#[cfg(test)]
mod sample_tests;
