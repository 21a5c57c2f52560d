//! A digest of all planner decisions in one simulation run, for `make compare-decisions`.
//!
//! The digest is the hash of a text that describes what Mesos, executors, etcd and operators can
//! see. The text contains no `Debug` output and no persisted bytes, so it stays the same when only
//! types change. A run of a single seed prints the text.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::fs::File;
use std::io::Write as _;

use etcd_conditions::{Condition, Verdict};
use etcd_launch::SlotName;
use etcd_planner::plans::{PlanView, Status};
use etcd_planner::{Effect, Event, WaitingReason};

mod effects;

/// The environment variable that names the file to which each run appends its digest. If it is
/// unset, no digest is computed.
const DIGEST_FILE_ENV_VAR: &str = "ETCD_SIMULATION_DIGESTS";

thread_local! {
    /// The name of the suite that this thread runs.
    pub(crate) static SUITE: Cell<&'static str> = const { Cell::new("") };
}

/// An FNV-1a hasher, which gives the same result with every compiler version.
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
    prints_text: bool,
    has_had_quorum: bool,
    seconds_without_quorum: u64,
    commands: u64,
}

impl Digest {
    pub(crate) fn if_requested(prints_text: bool) -> Option<Self> {
        std::env::var_os(DIGEST_FILE_ENV_VAR)?;
        Some(Digest {
            hasher: Hasher(0xcbf2_9ce4_8422_2325),
            prints_text,
            has_had_quorum: false,
            seconds_without_quorum: 0,
            commands: 0,
        })
    }

    fn add_line(&mut self, line: fmt::Arguments<'_>) {
        if self.prints_text {
            println!("{line}");
        }
        writeln!(self.hasher, "{line}").unwrap();
    }

    pub(crate) fn add_effect(&mut self, tick: u64, effect: &Effect) {
        let arguments = effects::arguments(effect);
        self.add_line(format_args!("{tick} effect: {effect} {arguments}"));
    }

    pub(crate) fn add_waiting(
        &mut self,
        pods: &BTreeMap<SlotName, WaitingReason>,
        service: Option<&WaitingReason>,
    ) {
        if let Some(reason) = service {
            // Only the code is added, because the reason's text is part of a condition, which
            // `add_status` adds.
            self.add_line(format_args!("service waits: {}", reason.code()));
        }
        for (pod, reason) in pods {
            self.add_line(format_args!("{pod} waits: {} {reason}", reason.code()));
        }
    }

    /// Adds the health verdict and the conditions with their remedies, in the order and format of
    /// the API.
    pub(crate) fn add_status(&mut self, tick: u64, conditions: &[Condition]) {
        let json =
            serde_json::to_string(&(Verdict::from_conditions(conditions), conditions))
                .unwrap();
        self.add_line(format_args!("{tick} status: {json}"));
    }

    pub(crate) fn add_plans(&mut self, plans: &[PlanView]) {
        for plan in plans {
            self.add_plan_part(plan.name, plan.status, plan.waiting.as_ref());
            for text in plan.errors.iter().chain(&plan.left_undone) {
                self.add_line(format_args!("{text}"));
            }
            for phase in &plan.phases {
                self.add_plan_part(&phase.name, phase.status, phase.waiting.as_ref());
                for step in &phase.steps {
                    self.add_plan_part(&step.name, step.status, step.waiting.as_ref());
                }
            }
        }
    }

    fn add_plan_part(
        &mut self,
        name: &str,
        status: Status,
        waiting: Option<&WaitingReason>,
    ) {
        self.add_line(format_args!("{name}: {}", status.as_str()));
        if let Some(reason) = waiting {
            self.add_line(format_args!("{name} waits: {} {reason}", reason.code()));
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
        if matches!(event, Event::Command { .. }) {
            self.add_command();
        }
    }

    pub(crate) fn add_command(&mut self) {
        self.commands += 1;
    }

    /// Appends the line `SUITE/SEED DIGEST FAILED SECONDS_WITHOUT_QUORUM COMMANDS` to the digest
    /// file, where `FAILED` is 0 or 1.
    pub(crate) fn write(&self, seed: u64, has_failed: bool) {
        let line = format!(
            "{}/{seed} {:016x} {} {} {}\n",
            SUITE.get(),
            self.hasher.0,
            u8::from(has_failed),
            self.seconds_without_quorum,
            self.commands
        );
        let path = std::env::var_os(DIGEST_FILE_ENV_VAR).unwrap();
        let file = File::options().create(true).append(true).open(path);
        // Write the line with a single call, because other suites append to the file at the same
        // time.
        file.unwrap().write_all(line.as_bytes()).unwrap();
    }
}
