//! The Mesos task: the session with the agent, and the messages to and from the scheduler.

pub(crate) mod agent_session;
pub(crate) mod health_report;
pub mod mesos_task;
pub mod spec_reading;
