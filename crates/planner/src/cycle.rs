//! The order in which a turn is carried out. A crash between any two steps does no harm: the
//! stored state is enough to continue, and Mesos repeats unacknowledged statuses.

use crate::model::Model;
use crate::model::effect::{Effect, EffectId};
use crate::model::time::Turn;
use crate::plan::plan;
use crate::turn::decision::Decision;

/// What carries out the steps: the event loop, or a simulated world. Any step can end the
/// turn; nothing further is done then.
pub trait Shell {
    /// Why a turn has ended early.
    type Stop;

    /// The model. It has taken in all events that have come.
    fn model(&mut self) -> &mut Model;

    /// Stores the state of the decision. It may take long, and no event is taken in meanwhile.
    ///
    /// # Errors
    ///
    /// When it may not be stored.
    fn store(
        &mut self,
        decision: &Decision,
    ) -> impl Future<Output = Result<(), Self::Stop>> + Send;

    /// Acknowledges the task statuses and commands that the model has taken in.
    ///
    /// # Errors
    ///
    /// When the turn ends here.
    fn acknowledge(&mut self) -> Result<(), Self::Stop>;

    /// Issues an effect. Its result comes back as an event.
    ///
    /// # Errors
    ///
    /// When the turn ends here.
    fn issue(&mut self, id: EffectId, effect: Effect) -> Result<(), Self::Stop>;
}

/// Plans, stores, acknowledges, acts: in this order.
///
/// # Errors
///
/// When a step has ended the turn.
pub async fn carry_out<S: Shell>(shell: &mut S, turn: &Turn) -> Result<(), S::Stop> {
    let decision = plan(shell.model(), turn);
    shell.store(&decision).await?;
    shell.acknowledge()?;
    let effects = shell.model().absorb(decision, turn.now);
    for (id, effect) in effects {
        shell.issue(id, effect)?;
    }
    Ok(())
}
