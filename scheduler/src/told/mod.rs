//! What operators and their tools are told: events, metrics, what became of offers.

pub mod events;
pub mod history;
pub mod metrics;
pub mod offer_history;
pub mod past;
pub mod statsd;

#[cfg(test)]
mod sample_tests;
