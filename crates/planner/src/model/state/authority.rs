//! Which certificate authorities the cluster uses.

use serde::{Deserialize, Serialize};

use crate::model::time::Timestamp;

/// The present authorities, by number. Their keys are elsewhere.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// The number of the present ones. Each rotation adds one.
    pub number: u32,
    /// The exchange for the next ones, if one is under way.
    #[serde(default)]
    pub rotation: Option<Rotation>,
}

impl Authority {
    /// The authorities that members trust after their next start.
    pub fn trusted(&self) -> Vec<u32> {
        match self.stage() {
            None => vec![self.number],
            Some(RotationStage::Trust | RotationStage::Renew) => {
                vec![self.number, self.number + 1]
            }
            Some(RotationStage::Forget) => vec![self.number + 1],
        }
    }

    /// The authorities that clients have to trust.
    pub fn trusted_by_clients(&self) -> Vec<u32> {
        let next = self.stage().map(|_| self.number + 1);
        [self.number].into_iter().chain(next).collect()
    }

    /// The authority that signs certificates for the port for peers.
    pub fn signs_for_peers(&self) -> u32 {
        match self.stage() {
            None | Some(RotationStage::Trust) => self.number,
            Some(RotationStage::Renew | RotationStage::Forget) => self.number + 1,
        }
    }

    /// The authority that signs certificates for the port for clients. Clients may not trust
    /// the next one before an operator says so.
    pub fn signs_for_client_port(&self) -> u32 {
        match self.stage() {
            Some(RotationStage::Forget) => self.number + 1,
            _ => self.number,
        }
    }

    /// The authority that signs certificates of clients: the newest one that members trust.
    pub fn signs_for_clients(&self) -> u32 {
        self.signs_for_peers()
    }

    fn stage(&self) -> Option<RotationStage> {
        self.rotation.as_ref().map(|rotation| rotation.stage)
    }
}

/// An exchange of the certificate authorities.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// The operator.
    pub by: String,
    /// Since when it is in this stage.
    pub since: Timestamp,
    /// How far it is.
    pub stage: RotationStage,
}

/// The stages of an exchange of the certificate authorities.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RotationStage {
    /// Members are restarted, and then trust both authorities.
    Trust,
    /// Members get certificates of the new authority for their peers. Then an operator has to
    /// say that clients are ready.
    Renew,
    /// Members are restarted, and then trust only the new authority.
    Forget,
}
