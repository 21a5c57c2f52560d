//! Who signs certificates stays the same as long as members have some: members would not trust
//! those of another authority.

use etcd_config::{Options, Refusal, changes};
use etcd_planner::PersistedState;

/// What decides who signs.
const OPTIONS: [&str; 3] = [
    "etcd.tls_ca",
    "etcd.use_auto_tls",
    "service.service_account_secret",
];

/// Why another authority is refused, if it is.
pub(super) fn judge(
    old: &Options,
    new: &Options,
    state: &PersistedState,
) -> Option<Refusal> {
    let have_certificates = state.launch_configs().any(|it| it.tls.has_certificates());
    if !have_certificates || old.signer() == new.signer() {
        return None;
    }
    let mut changes = changes(old, new).into_iter();
    let change = changes.find(|change| OPTIONS.contains(&change.option))?;
    Some(Refusal {
        option: change.option,
        from: Some(change.from),
        to: change.to,
        reason:
            "members would not trust each other. Set etcd.tls_enabled = false first, and \
                 wait until the plan switch-tls is complete"
                .to_owned(),
    })
}

/// The options of a start that was refused, with the signer of before. The login to Mesos does not
/// use these options.
pub(super) fn kept(old: &Options, options: &Options) -> Options {
    options.with(old, |row| OPTIONS.contains(&row.name))
}
