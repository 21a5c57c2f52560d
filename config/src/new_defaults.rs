//! Lists the defaults that a release has changed, and the new options that are enabled by default.
//!
//! An existing service gets each new default, and logs an event, when it first starts with that
//! release, unless an operator has set the option. So no new default may restart or replace a
//! member.

use crate::Value;

/// The highest `revision` in [`NEW_DEFAULTS`]. It is stored with the options that were made from these defaults.
pub const DEFAULTS_REVISION: u32 = 1;

/// An option that behaves differently than in earlier releases if nobody sets it. Its default is in the option table.
#[derive(Debug)]
pub struct NewDefault {
    /// The option's full name, such as `backup.schedule`.
    pub option: &'static str,
    /// The default in earlier releases. For a new option, this is the value that reproduces their
    /// behavior.
    pub previous_default: Value,
    /// The revision of the defaults that introduced this default. Options that were stored with a
    /// lower revision predate it. Each release that adds rows takes the next number: 1 is release
    /// 2.0.0.
    pub revision: u32,
}

/// All new defaults. Never remove a row, because an upgrade may skip releases.
pub const NEW_DEFAULTS: &[NewDefault] = &[
    NewDefault {
        option: "backup.schedule",
        previous_default: Value::Text(String::new()),
        revision: 1,
    },
    NewDefault {
        option: "etcd.reclaim_history",
        previous_default: Value::Switch(false),
        revision: 1,
    },
    NewDefault {
        option: "scheduler.framework_failover_timeout",
        previous_default: Value::Whole(1_209_600),
        revision: 1,
    },
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ChangeClass, Options, find_option};

    #[test]
    fn a_new_default_differs_from_the_earlier_one_and_touches_no_member() {
        for new in NEW_DEFAULTS {
            let row = find_option(new.option).expect("an option");
            assert!(row.kind.accepts(&new.previous_default), "{new:?}");
            assert_ne!(
                (row.value)(&Options::default()),
                new.previous_default,
                "{new:?}"
            );
            assert!(
                matches!(row.change.class, ChangeClass::Free | ChangeClass::Scheduler),
                "{new:?}"
            );
        }
        let highest = NEW_DEFAULTS.iter().map(|new| new.revision).max();
        assert_eq!(highest, Some(DEFAULTS_REVISION));
    }
}
