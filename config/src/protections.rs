//! The options that protect etcd's data, and that are therefore never switched off by omission.

/// The options that an operator can disable only explicitly, with `false` or an empty value.
/// Omitting one of them from new options does not disable it.
pub const PROTECTIONS: [&str; 5] = [
    "etcd.tls_enabled",
    "etcd.client_cert_auth",
    "etcd.auth_enabled",
    "backup.store",
    "backup.credentials",
];

#[cfg(feature = "load")]
mod validation {
    use super::PROTECTIONS;
    use crate::{GivenOptions, Options, Refusal, Value, find_option};

    /// The access control options. Each requires those before it in this list, so setting one to
    /// `false` also counts as explicitly disabling the later ones.
    const ACCESS_CONTROL_OPTIONS: [&str; 3] =
        [PROTECTIONS[0], PROTECTIONS[1], PROTECTIONS[2]];

    fn value_of(option: &str, options: &Options) -> Value {
        find_option(option).map_or(Value::Unset, |row| (row.value)(options))
    }

    fn is_enabled(option: &str, options: &Options) -> bool {
        !matches!(
            value_of(option, options),
            Value::Unset | Value::Switch(false)
        )
    }

    impl GivenOptions {
        /// Returns a refusal for each of the [`PROTECTIONS`] that is enabled in `current` and
        /// disabled in `new`, unless the given options disable it explicitly.
        #[must_use]
        pub fn validate_protections(
            &self,
            current: &Options,
            new: &Options,
        ) -> Vec<Refusal> {
            let mut refusals = Vec::new();
            for option in PROTECTIONS {
                let is_dropped = is_enabled(option, current) && !is_enabled(option, new);
                if !is_dropped || self.disables_explicitly(option) {
                    continue;
                }
                let to = value_of(option, new);
                let disabling_value = match to {
                    Value::Unset => "an empty string",
                    _ => "false",
                };
                refusals.push(Refusal {
                    option,
                    from: Some(value_of(option, current)),
                    to,
                    reason: format!(
                        "it is missing from the options, and a protection is only switched off by name. \
                         Give the complete options again, or set it to {disabling_value}"
                    ),
                });
            }
            refusals
        }

        fn disables_explicitly(&self, option: &str) -> bool {
            let given = self.applied_to(&Options::default());
            let is_explicitly_off = |option: &str| {
                self.rows().any(|row| row.name == option) && !is_enabled(option, &given)
            };
            match ACCESS_CONTROL_OPTIONS
                .iter()
                .position(|other| *other == option)
            {
                Some(index) => ACCESS_CONTROL_OPTIONS[..=index]
                    .iter()
                    .copied()
                    .any(is_explicitly_off),
                None => is_explicitly_off(option),
            }
        }
    }
}
