//! The order of the steps in one iteration of the event loop: plan, persist, acknowledge, act.
//!
//! A crash between any two steps does no harm: the persisted state is enough to continue, and Mesos
//! resends unacknowledged task statuses.

use crate::model::Model;
use crate::model::effect::{Effect, EffectId};
use crate::model::time::Turn;
use crate::plan::plan;
use crate::reconcile::decision::Decision;

/// The environment that performs the side effects of a planner pass: the scheduler's event loop, or
/// the deterministic simulation. If any step returns an error, the remaining steps are skipped.
pub trait CycleRuntime {
    /// The error with which a step aborts the current iteration.
    type Stop;

    /// Returns the model, with all events received so far already applied.
    fn model(&mut self) -> &mut Model;

    /// Persists the state that the planner has decided on. This may take long, and no event is
    /// applied meanwhile.
    ///
    /// # Errors
    ///
    /// Fails if the state may not have been persisted.
    fn store(
        &mut self,
        decision: &Decision,
    ) -> impl Future<Output = Result<(), Self::Stop>> + Send;

    /// Acknowledges the task statuses and commands that have been applied to the model.
    ///
    /// # Errors
    ///
    /// An error aborts the iteration before any effect is issued.
    fn acknowledge(&mut self) -> Result<(), Self::Stop>;

    /// Issues an effect. Its result comes back as an event.
    ///
    /// # Errors
    ///
    /// An error aborts the iteration, and the remaining effects are not issued.
    fn issue(&mut self, id: EffectId, effect: Effect) -> Result<(), Self::Stop>;
}

/// Runs one planner pass, persists the new state, acknowledges the inputs, and issues the effects,
/// in that order.
///
/// # Errors
///
/// Returns the error of the step that aborted the iteration.
pub async fn run_cycle<S: CycleRuntime>(
    runtime: &mut S,
    turn: &Turn,
) -> Result<(), S::Stop> {
    let decision = plan(runtime.model(), turn);
    runtime.store(&decision).await?;
    runtime.acknowledge()?;
    let effects = runtime.model().absorb(decision, turn.now);
    for (id, effect) in effects {
        runtime.issue(id, effect)?;
    }
    Ok(())
}
