//! A summary of all that the planner has decided in one run, for `make compare-decisions`.

use std::cell::Cell;
use std::fmt::{self, Write as _};
use std::fs::File;
use std::io::Write as _;

use etcd_conditions::{Condition, Verdict};
use etcd_planner::{Effect, Event, Record};

/// The file to which each run appends its line. Without it, nothing is summarized.
const FILE_VARIABLE: &str = "ETCD_SIMULATION_DIGESTS";

thread_local! {
    /// The name of the suite that this thread runs.
    pub(crate) static SUITE: Cell<&'static str> = const { Cell::new("") };
}

/// FNV-1a, whose result is the same for every compiler.
struct Hasher(u64);

impl fmt::Write for Hasher {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        Ok(())
    }
}

pub(crate) struct Digest {
    hasher: Hasher,
    has_had_quorum: bool,
    seconds_without_quorum: u64,
    commands: u64,
}

impl Digest {
    pub(crate) fn if_requested() -> Option<Self> {
        std::env::var_os(FILE_VARIABLE)?;
        Some(Digest {
            hasher: Hasher(0xcbf2_9ce4_8422_2325),
            has_had_quorum: false,
            seconds_without_quorum: 0,
            commands: 0,
        })
    }

    pub(crate) fn add_effect(&mut self, tick: u64, effect: &Effect) {
        write!(self.hasher, "{tick} {effect:?}").unwrap();
    }

    pub(crate) fn add_state(&mut self, record: &Record) {
        let json = serde_json::to_string(record).unwrap();
        self.hasher.write_str(&json).unwrap();
    }

    pub(crate) fn add_status(&mut self, conditions: &[Condition]) {
        write!(self.hasher, "{:?}", Verdict::of(conditions)).unwrap();
        for condition in conditions {
            let (code, subject) = (condition.code, &condition.subject);
            write!(self.hasher, "{code} {subject} {:?}", condition.remedies).unwrap();
        }
    }

    pub(crate) fn add_second(&mut self, has_quorum: bool) {
        self.has_had_quorum |= has_quorum;
        if self.has_had_quorum && !has_quorum {
            self.seconds_without_quorum += 1;
        }
    }

    /// Counts an event if it is an operator's command.
    pub(crate) fn add_event(&mut self, event: &Event) {
        if matches!(
            event,
            Event::RestartAsked { .. }
                | Event::ForcedRestartAsked { .. }
                | Event::ReplaceAsked { .. }
                | Event::ReplaceCanceled { .. }
                | Event::AgentGone { .. }
                | Event::AgentDrained { .. }
                | Event::PauseAsked { .. }
                | Event::ResumeAsked { .. }
                | Event::PlanCommand(_)
                | Event::MaintenanceAsked(_)
                | Event::UninstallAsked { .. }
                | Event::TargetChanged { .. }
                | Event::RestoreAsked { .. }
                | Event::ReseedAsked { .. }
                | Event::KeptDataDiscarded
                | Event::VolumesDiscarded { .. }
        ) {
            self.add_command();
        }
    }

    pub(crate) fn add_command(&mut self) {
        self.commands += 1;
    }

    /// Appends `SUITE/SEED DIGEST FAILED SECONDS_WITHOUT_QUORUM COMMANDS`, where `FAILED` is 0 or 1.
    pub(crate) fn write(&self, seed: u64, has_failed: bool) {
        let line = format!(
            "{}/{seed} {:016x} {} {} {}\n",
            SUITE.get(),
            self.hasher.0,
            u8::from(has_failed),
            self.seconds_without_quorum,
            self.commands
        );
        let path = std::env::var_os(FILE_VARIABLE).unwrap();
        let file = File::options().create(true).append(true).open(path);
        // One write, since other suites append at the same time.
        file.unwrap().write_all(line.as_bytes()).unwrap();
    }
}
