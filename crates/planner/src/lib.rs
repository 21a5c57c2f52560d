//! Decisions about members and their data, as pure functions.
//!
//! One value, the [`Model`], holds what is wanted, recorded, observed and in flight. An
//! [`Event`] changes it ([`Model::apply`]). [`plan`] reads it and returns a [`Decision`]:
//! the record to store, then the effects to issue, and the reasons why things wait. This
//! crate uses no clock, random numbers, files or logs. The event loop in `scheduler`
//! does, and so does the simulated world in this crate's tests.
//!
//! `plan.rs` has the order of one turn. The other files are in layers. A file uses only
//! its own layer and the layers below: `commands`, `view`, `changes`, `procedure`, `members`,
//! `places`, `floor`, `copies`, `health`, `turn`, `words`, `model`.

#![forbid(unsafe_code)]

#[macro_use]
pub mod words;

mod apply;
pub mod changes;
pub mod commands;
pub mod conditions;
mod copies;
pub mod cycle;
mod floor;
pub mod health;
mod members;
pub mod model;
mod offers;
mod places;
mod plan;
mod procedure;
pub mod turn;
pub mod view;

pub use changes::lifecycle::adoption::{adopt, adopt_remaining};
pub use changes::lifecycle::rebuild::awaits_backup;
pub use changes::update::rolling::restart_order;
pub use commands::plan_commands;
pub use health::newer_members::is_unknown_member_task;
pub use health::other_clusters::needs_task_list;
pub use health::{alarms, quorum};
pub use members::recipe::has_failed_update;
pub use model::{
    Model, adoption, alarm, effect, event, observed, offer, overrides, plan_command,
    programs, record, refusal, target, time, versions,
};
pub use places::placing::{impossible, room_for_members};
pub use places::release_guard::{ReleaseGround, release_ground};
pub use turn::decision;
pub use view::plans;

pub use decision::Decision;
pub use effect::{Effect, EffectId, Outcome};
pub use event::Event;
pub use plan::plan;
pub use record::Record;
pub use target::Target;
pub use time::{Timestamp, Turn};
pub use words::WaitingReason;
