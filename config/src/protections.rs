//! The options that protect etcd's data, and that a start therefore never switches off by omission.

/// Each needs those before it.
pub const PROTECTIONS: [&str; 3] = [
    "etcd.tls_enabled",
    "etcd.client_cert_auth",
    "etcd.auth_enabled",
];

#[cfg(feature = "load")]
impl crate::GivenOptions {
    /// Refuses each protection that `current` has, and that would end only because these options do not name it.
    /// A `false` also counts for the protections that need that one.
    #[must_use]
    pub fn validate_protections(&self, current: &crate::Options) -> Vec<crate::Refusal> {
        use crate::{Options, Refusal, Value, find_option};

        let given = self.applied_to(&Options::default());
        let is_named = |option: &str| self.rows().any(|row| row.name == option);
        let is_on = |option: &str, options: &Options| {
            find_option(option)
                .is_some_and(|row| (row.value)(options) == Value::Switch(true))
        };
        PROTECTIONS
            .into_iter()
            .take_while(|option| !is_named(option) || is_on(option, &given))
            .filter(|option| !is_named(option) && is_on(option, current))
            .map(|option| Refusal {
                option,
                from: Some(Value::Switch(true)),
                to: Value::Switch(false),
                reason: "it is missing from the options of this start, so the service keeps all its stored \
                         options. Give the complete options again, or set it to false"
                    .to_owned(),
            })
            .collect()
    }
}
