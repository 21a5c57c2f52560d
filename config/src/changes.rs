//! What a change of options does to a running service, and which changes are refused. The
//! option table has the rule for each option.

use std::fmt;

use crate::table::{Value, option_table};
use crate::text_rules::is_remote;
use crate::{MemberCount, OptionRow, Options, Problem, redact};

/// What becomes of members when an option changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeClass {
    /// No member restarts.
    Free,
    /// Each member is restarted in place, on its volume, one at a time.
    RollingRestart,
    /// Each member is restarted in place with other amounts of resources, one at a time,
    /// where its agent has room.
    Resize,
    /// Each member is exchanged for a new one on a new volume, one at a time; the
    /// new one joins before the old one leaves.
    RollingReplace,
    /// Members are added or removed.
    Scale,
    /// It is about the scheduler's process, not about members.
    Scheduler,
    /// The change is refused.
    Refused {
        /// Why, and what to do instead.
        reason: &'static str,
    },
}

impl ChangeClass {
    /// Fixed, for programs.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Free => "free",
            Self::RollingRestart => "rolling_restart",
            Self::Resize => "resize",
            Self::RollingReplace => "rolling_replace",
            Self::Scale => "scale",
            Self::Scheduler => "scheduler",
            Self::Refused { .. } => "refused",
        }
    }

    /// Whether members that run are restarted or exchanged for it.
    #[must_use]
    pub const fn restarts_members(self) -> bool {
        matches!(
            self,
            Self::RollingRestart | Self::Resize | Self::RollingReplace
        )
    }
}

impl fmt::Display for ChangeClass {
    /// One sentence for operators.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Free => "no member restarts",
            Self::RollingRestart => "members are restarted in place, one at a time",
            Self::Resize => {
                "members are restarted in place, one at a time, if their agents have enough \
                 resources"
            }
            Self::RollingReplace => {
                "members are replaced one at a time, and get new volumes"
            }
            Self::Scale => "members are added or removed, one at a time",
            Self::Scheduler => "only the scheduler changes; members keep running",
            Self::Refused { reason } => return write!(out, "refused: {reason}"),
        })
    }
}

/// The rule for changes of one option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeRule {
    /// What becomes of members.
    pub class: ChangeClass,
    /// Whether only a start of the scheduler can change it: it says what the
    /// process itself is made of, or what it serves.
    pub only_at_start: bool,
}

const fn rule(class: ChangeClass) -> ChangeRule {
    ChangeRule {
        class,
        only_at_start: false,
    }
}

const fn at_start(class: ChangeClass) -> ChangeRule {
    ChangeRule {
        class,
        only_at_start: true,
    }
}

const fn refused(reason: &'static str) -> ChangeRule {
    rule(ChangeClass::Refused { reason })
}

pub(crate) const FREE: ChangeRule = rule(ChangeClass::Free);
pub(crate) const RESTART: ChangeRule = rule(ChangeClass::RollingRestart);
pub(crate) const RESIZE: ChangeRule = rule(ChangeClass::Resize);
pub(crate) const REPLACE: ChangeRule = rule(ChangeClass::RollingReplace);
pub(crate) const SCALE: ChangeRule = rule(ChangeClass::Scale);
pub(crate) const PROCESS: ChangeRule = at_start(ChangeClass::Scheduler);
/// Who signs certificates. It stays as long as members have some.
pub(crate) const SIGNER: ChangeRule = at_start(ChangeClass::Free);
/// What members run, served by the scheduler.
pub(crate) const PROGRAM: ChangeRule = at_start(ChangeClass::RollingRestart);
pub(crate) const BACKUP: ChangeRule = rule(ChangeClass::Scheduler);
pub(crate) const NAME: ChangeRule = refused(
    "reservations, volumes and DNS names contain the service name. Install a second \
     service with the new name and move the data",
);
pub(crate) const PRINCIPAL: ChangeRule = refused(NO_OTHER_PRINCIPAL);
const NO_OTHER_PRINCIPAL: &str = "a framework cannot change its Mesos principal. Install \
                                  a second service and move the data";
pub(crate) const TOKEN: ChangeRule = refused(
    "the token is part of the cluster's identity and cannot change. Only a new cluster \
     gets a new token",
);
/// One option that two configurations differ in.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// Which.
    pub option: &'static str,
    /// Its value so far.
    pub from: Value,
    /// Its new value.
    pub to: Value,
    /// What becomes of members.
    pub class: ChangeClass,
}

impl Change {
    /// Whether an operator can have meant the change. On DC/OS, each scheduler gets another port and sandbox by itself.
    #[must_use]
    pub fn is_asked_for(&self) -> bool {
        !self.is_host_specific() || self.class.restarts_members()
    }

    /// Whether two schedulers of one service may differ so: each host has its own addresses, and may keep the same
    /// files at other paths.
    #[must_use]
    pub fn is_host_specific(&self) -> bool {
        const ADDRESSES: [&str; 3] = [
            "scheduler.listen",
            "scheduler.advertise_url",
            "scheduler.programs_listen",
        ];
        let is_file =
            |value: &Value| matches!(value, Value::Text(text) if !is_remote(text));
        let is_path = if self.option == "scheduler.zookeeper_credentials" {
            is_file(&self.from) && is_file(&self.to)
        } else {
            crate::find_option(self.option)
                .is_some_and(|row| row.kind.type_name() == "path")
        };
        let is_moved = is_path
            && self.option.starts_with("scheduler.")
            && self.from != Value::Unset
            && self.to != Value::Unset;
        is_moved || ADDRESSES.contains(&self.option)
    }
}

impl fmt::Display for Change {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Change {
            option,
            from,
            to,
            class,
        } = self.redacted();
        write!(out, "{option}: {from} => {to} ({class})")
    }
}

/// Why a change is refused: one reason of perhaps several.
#[derive(Clone, Debug, PartialEq)]
pub struct Refusal {
    /// Which option.
    pub option: &'static str,
    /// Its value so far, where the change of value is what is refused; none where
    /// the new value is wrong by itself or beside others.
    pub from: Option<Value>,
    /// Its new value.
    pub to: Value,
    /// Why, and what to do instead.
    pub reason: String,
}

impl fmt::Display for Refusal {
    /// The form in which the DC/OS SDK reports a refused configuration.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let option = self.option;
        let to = redact(option, &self.to);
        write!(out, "Field: '{option}'; ")?;
        match self.from.as_ref().map(|from| redact(option, from)) {
            Some(from) => write!(out, "Transition: '{from}' => '{to}'; ")?,
            None => write!(out, "Value: '{to}'; ")?,
        }
        write!(out, "Message: '{}'; Fatal: false", self.reason)
    }
}

impl From<Problem> for Refusal {
    fn from(problem: Problem) -> Self {
        Refusal {
            option: problem.option,
            from: None,
            to: problem.value,
            reason: problem.message,
        }
    }
}

/// Who asks for a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asked {
    /// The options that a scheduler is started with.
    AtStart,
    /// An operator, of a scheduler that runs.
    WhileRunning,
}

/// What differs between two configurations, in the order of the option table.
#[must_use]
pub fn changes(old: &Options, new: &Options) -> Vec<Change> {
    option_table()
        .filter_map(|row| {
            let (from, to) = ((row.value)(old), (row.value)(new));
            (from != to).then_some(Change {
                option: row.name,
                from: from.without_passwords(),
                to: to.without_passwords(),
                class: if is_without_effect(row.name, old, new) {
                    ChangeClass::Free
                } else {
                    row.change.class
                },
            })
        })
        .collect()
}

/// Whether the service does not use the option, or the new value means the same.
fn is_without_effect(option: &str, old: &Options, new: &Options) -> bool {
    let (before, after) = (&old.service, &new.service);
    match option {
        "service.principal" => before.principal() == after.principal(),
        "service.virtual_network_name"
        | "service.virtual_network_plugin_labels"
        | "service.virtual_network_domain" => {
            !before.virtual_network_enabled && !after.virtual_network_enabled
        }
        _ => false,
    }
}

/// All differences, or every reason why the change is refused.
///
/// # Errors
///
/// Every reason, each with its option.
pub fn judge_change(
    old: &Options,
    new: &Options,
    asked: Asked,
) -> Result<Vec<Change>, Vec<Refusal>> {
    let changes = changes(old, new);
    let mut refusals: Vec<Refusal> = changes
        .iter()
        .filter_map(|change| {
            let reason = why_not(change, old, new, asked)?;
            Some(Refusal {
                option: change.option,
                from: Some(change.from.clone()),
                to: change.to.clone(),
                reason,
            })
        })
        .collect();
    let (problems, _) = new.check();
    let unchangeable: Vec<&str> = refusals.iter().map(|refusal| refusal.option).collect();
    for problem in problems {
        if !unchangeable.contains(&problem.option) {
            refusals.push(problem.into());
        }
    }
    if refusals.is_empty() {
        Ok(changes)
    } else {
        Err(refusals)
    }
}

/// Why one change is refused, if it is.
fn why_not(
    change: &Change,
    old: &Options,
    new: &Options,
    asked: Asked,
) -> Option<String> {
    if asked == Asked::WhileRunning && is_only_at_start(change.option) {
        let to = &change.to;
        return Some(format!(
            "only a restart can change this option: restart the scheduler with {} = {to}",
            change.option
        ));
    }
    match change.option {
        "service.service_account" | "service.principal" => {
            why_not_this_principal(old, new)
        }
        #[cfg(feature = "load")]
        "etcd.extra_flags" => {
            crate::extra_flags::hazards(&new.etcd.extra_flags, &old.etcd.extra_flags)
                .pop()
        }
        "node.count" => why_not_so_many(old.node.count, new),
        "service.user"
        | "service.virtual_network_name"
        | "service.virtual_network_plugin_labels" => why_no_successor(old, new),
        _ => match change.class {
            ChangeClass::Refused { reason } => Some(reason.to_owned()),
            _ => None,
        },
    }
}

/// The principal follows from the account, unless it is given itself.
fn why_not_this_principal(old: &Options, new: &Options) -> Option<String> {
    let (before, after) = (old.service.principal(), new.service.principal());
    (before != after).then(|| {
        format!("the principal would become {after:?}, but {NO_OTHER_PRINCIPAL}")
    })
}

fn why_not_so_many(old: MemberCount, new: &Options) -> Option<String> {
    (new.node.count < old && !new.service.allow_scale_in).then(|| {
        format!(
            "expected at least {old} members. To remove members, set service.allow_scale_in = true in the same request, \
             as in `update start --set node.count={} --set service.allow_scale_in=true`", new.node.count
        )
    })
}

/// Such a change replaces members. The new member joins before the old one leaves, so the
/// two need different addresses.
fn why_no_successor(old: &Options, new: &Options) -> Option<String> {
    let (before, after) = (&old.service, &new.service);
    let names_stay = before.virtual_network_enabled
        && after.virtual_network_enabled
        && before.virtual_network_domain == after.virtual_network_domain;
    names_stay.then(|| {
        "on a virtual network, the old and the new member would have the same DNS name. \
         Install a second service and move the data"
            .to_owned()
    })
}

impl OptionRow {
    /// Whether it is one of the options that together say which etcd members run.
    #[must_use]
    pub fn is_etcd_source(&self) -> bool {
        matches!(
            self.name,
            "etcd.uri" | "etcd.sha256" | "etcd.version" | "scheduler.etcd_dir"
        )
    }

    /// Whether it says where etcd or the executor comes from.
    #[must_use]
    pub fn names_a_binary(&self) -> bool {
        self.is_etcd_source() || self.change == PROGRAM
    }

    /// Whether it says how backups are taken and kept.
    #[must_use]
    pub fn configures_backups(&self) -> bool {
        self.change == BACKUP
    }
}

fn is_only_at_start(option: &str) -> bool {
    crate::find_option(option).is_some_and(|row| row.change.only_at_start)
}

impl Options {
    /// These options, with those that only a start of the scheduler can change as
    /// they are in `process`.
    #[must_use]
    pub fn in_process_of(&self, process: &Options) -> Options {
        self.with(process, |row| row.change.only_at_start)
    }

    /// These options, with some as they are in another configuration.
    #[must_use]
    pub fn with(&self, other: &Options, which: impl Fn(&OptionRow) -> bool) -> Options {
        let mut options = self.clone();
        for row in option_table().filter(|row| which(row)) {
            (row.copy)(other, &mut options);
        }
        options
    }
}
