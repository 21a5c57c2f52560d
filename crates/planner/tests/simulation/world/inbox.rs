//! The queue of events and observations that wait for the simulated scheduler's next planner pass.

use std::collections::VecDeque;

use etcd_planner::Event;
use etcd_planner::model::observation::Observation;

#[derive(Clone)]
pub(super) enum Input {
    Event(Event),
    /// An observation reaches the scheduler in the tick in which it was made.
    Observation(Observation),
}

impl From<Event> for Input {
    fn from(event: Event) -> Self {
        Input::Event(event)
    }
}

impl From<Observation> for Input {
    fn from(observation: Observation) -> Self {
        Input::Observation(observation)
    }
}

#[derive(Default)]
pub(super) struct Inbox(VecDeque<Input>);

impl Inbox {
    pub(super) fn push(&mut self, input: impl Into<Input>) {
        self.0.push_back(input.into());
    }

    pub(super) fn extend(&mut self, inputs: impl IntoIterator<Item: Into<Input>>) {
        self.0.extend(inputs.into_iter().map(Into::into));
    }

    pub(super) fn pop(&mut self) -> Option<Input> {
        self.0.pop_front()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
