//! Lets tests build a history without the probes that lead to it.

use crate::model::observed::{Observed, Probe};
use crate::model::seen::SlotObservations;
use crate::model::time::Timestamp;

impl SlotObservations {
    pub fn probe(&self) -> Option<&Probe> {
        self.probes.last.as_ref()
    }

    pub fn probe_mut(&mut self) -> Option<&mut Probe> {
        self.probes.last.as_mut()
    }

    pub fn set_probe(&mut self, probe: Option<Probe>) {
        self.probes.last = probe;
    }

    pub fn set_answering_since(&mut self, since: Option<Timestamp>) {
        self.probes.answering_since = since;
    }

    pub fn set_healthy_since(&mut self, since: Option<Timestamp>) {
        self.probes.healthy_since = since;
    }

    pub fn set_silent_since(&mut self, since: Option<Timestamp>) {
        self.probes.silent_since = since;
    }
}

impl Observed {
    pub fn probes_mut(&mut self) -> impl Iterator<Item = &mut Probe> {
        self.slots
            .values_mut()
            .filter_map(SlotObservations::probe_mut)
    }
}
