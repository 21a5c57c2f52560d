//! Who can call whom.

use etcd_launch::TlsStage;

use super::Cluster;

/// What a member uses and trusts since its newest start.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tls {
    pub(crate) stage: TlsStage,
    /// The authority of its certificate for peers.
    pub(crate) signed_by: u32,
    pub(crate) trusts: Vec<u32>,
}

impl Tls {
    /// Whether a member can call another one at its URL in the member list.
    fn calls(&self, other: &Tls, url: &str) -> bool {
        let serves = url.starts_with(&format!("{}://", other.stage.peer_scheme()));
        let is_trusted = url.starts_with("http://")
            || self.stage.has_certificates()
                && self.trusts.contains(&other.signed_by)
                && other.trusts.contains(&self.signed_by);
        serves && is_trusted
    }
}

impl Cluster {
    /// Whatever is switched or exchanged, all running members can call each other.
    pub(crate) fn check_calls(&self) -> Result<(), String> {
        let running = self.members.iter().filter(|(_, it)| it.running.is_some());
        for (from, caller) in running.clone() {
            for (to, called) in running.clone().filter(|(to, _)| *to != from) {
                if !caller.tls.calls(&called.tls, &called.peer_url) {
                    return Err(format!(
                        "{from} cannot call {to}: {caller:?}, {called:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}
