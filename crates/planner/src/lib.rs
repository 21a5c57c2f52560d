//! Decisions about members and their data, as pure functions.
//!
//! One value, the [`Model`], holds what is wanted, recorded, observed and in flight. An
//! [`Event`] changes it ([`Model::apply`]). [`plan`] reads it and returns a [`Decision`]:
//! the state to store, then the effects to issue, and the reasons why things wait. This
//! crate uses no clock, random numbers, files or logs. The event loop in `scheduler`
//! does, and so does the simulated world in this crate's tests.
//!
//! `plan.rs` has the order of one turn. The other files are in layers. A file uses only
//! its own layer and the layers below: `status`, `commands`, `plans`, `changes`, `procedure`, `members`,
//! `places`, `floor`, `copies`, `health`, `turn`, `waiting`, `model`.

#![forbid(unsafe_code)]

mod apply;
pub mod changes;
pub mod commands;

mod copies;
pub mod cycle;
mod explain;
pub mod health;
mod members;
pub mod model;
mod offers;
mod placement;
mod plan;
pub mod plans;
mod procedure;
mod quorum_guard;
pub mod reconcile;
pub mod status;
pub mod waiting;

pub use changes::lifecycle::adoption::{adopt, adopt_allowing_minority};
pub use changes::lifecycle::backup_comparison::clusters_to_compare;
pub use changes::lifecycle::rebuild::awaits_backup;
pub use changes::update::rolling::restart_order;
pub use health::newer_members::is_unknown_member_task;
pub use health::other_clusters::needs_task_list;
pub use members::launch_config::has_failed_update;
pub use model::Model;
pub use model::effect::{Effect, EffectId, Outcome};
pub use model::event::Event;
pub use model::state::PersistedState;
pub use model::target::Target;
pub use model::time::{Timestamp, Turn};
pub use placement::placing::{impossible, room_for_members};
pub use placement::release_guard::ReleaseReason;
pub use plan::plan;
pub use reconcile::decision::Decision;
pub use waiting::WaitingReason;
