//! The shapes of the scheduler's HTTP API: what it answers, for those who ask.
//!
//! Two kinds live here. The paths of the DC/OS SDK (`/v1/plans`, `/v1/pod`,
//! `/v1/endpoints`, `/v1/state`, `/v1/health`, `/v1/configurations`,
//! `/v1/debug`) keep the SDK's field names and oddities, because the `dcos`
//! CLI, Cosmos and years of scripts read them. [`status`] and [`events`] are
//! our own and have none to keep.
//!
//! [`requests`] has a struct for each request, and [`openapi`] the document that
//! is made from those and from the responses.
//!
//! Everything can be written and read: the scheduler writes, the CLI, the
//! one-machine mode and the tests read. Readers ignore fields that they do not
//! know, so a newer scheduler may add some.

// The doc comments of this crate become the help of the CLI and the OpenAPI document.
#![warn(missing_docs)]

pub mod agents;
pub mod backup_id;
pub mod backups;
#[cfg(test)]
mod conditions_page;
pub mod configurations;
pub mod dcos_commands;
pub mod debug;
pub mod diagnostic;
pub mod doctor;
pub mod endpoints;
pub mod events;
pub mod health;
pub mod keys;
pub mod logs;
pub mod message;
#[expect(missing_docs, reason = "its comments become neither help nor OpenAPI")]
pub mod next_step;
pub mod openapi;
pub mod operations;
pub mod plans;
pub mod pods;
pub mod requests;
pub mod retained_volumes;
pub mod sealed;
pub mod snapshot;
pub mod state_copy;
pub mod status;
pub mod summary;
pub mod tls;
pub mod token_file;
pub mod volumes;

pub use configurations::ServiceSpec;
pub use endpoints::{Endpoint, ScrapeTarget};
pub use events::{Event, EventList, What};
pub use health::Health;
pub use message::{DryRun, Message, Problem};
pub use plans::{PhaseInfo, PlanInfo, StepInfo};
pub use pods::{
    PodCommandResult, PodInstance, PodTask, PodType, ServicePods, TaskRecord,
};
pub use status::ServiceStatus;
