//! The Mesos task: the session with the agent, and the messages to and from the scheduler.

pub(crate) mod agent_session;
pub(crate) mod health_report;
pub(crate) mod mesos_task;
pub(crate) mod spec_reading;
