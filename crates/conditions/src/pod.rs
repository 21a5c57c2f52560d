//! A pod reference that is serialized as the pod's name.

use std::fmt;

use etcd_launch::SlotName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A pod. In JSON it is a name such as `etcd-0` or `etcd-0-leaving`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(into = "String", try_from = "String")]
#[schemars(with = "String")]
pub struct Pod(pub SlotName);

impl fmt::Display for Pod {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl From<Pod> for String {
    fn from(pod: Pod) -> Self {
        pod.to_string()
    }
}

impl TryFrom<String> for Pod {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        let slot = match name.strip_suffix("-leaving") {
            Some(successor) => successor.parse().map(SlotName::leaving),
            None => name.parse(),
        };
        slot.map(Pod)
            .map_err(|_| format!("{name:?} is not the name of a pod such as etcd-0"))
    }
}
