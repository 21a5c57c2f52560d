//! Names and numbers that identify things. They are parsed once, when they arrive.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The number of a pod: 2 for `etcd-2`.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
)]
pub struct PodIndex(pub u16);

impl PodIndex {
    /// The name of the pod's task and of its etcd member.
    pub fn task_name(self) -> String {
        format!("{self}-node")
    }

    /// The name of the pod's current member slot.
    pub const fn slot(self) -> SlotName {
        SlotName::Current(self)
    }
}

impl fmt::Display for PodIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "etcd-{}", self.0)
    }
}

/// What operators call a member slot. A pod has two slots while a new member joins beside the old one.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(from = "u16", into = "u16")]
pub enum SlotName {
    /// `etcd-2`: the pod's only slot, or that of its new member.
    Current(PodIndex),
    /// `etcd-2-leaving`: the slot of the old member, which leaves after the new one has joined.
    Leaving(PodIndex),
}

impl SlotName {
    /// The current slot of the pod with this number.
    pub const fn of(pod: u16) -> Self {
        SlotName::Current(PodIndex(pod))
    }

    /// The pod that has the slot.
    pub const fn pod(self) -> PodIndex {
        match self {
            SlotName::Current(pod) | SlotName::Leaving(pod) => pod,
        }
    }

    /// The current slot of the same pod.
    #[must_use]
    pub fn current(self) -> Self {
        SlotName::Current(self.pod())
    }

    /// The leaving slot of the same pod.
    #[must_use]
    pub fn leaving(self) -> Self {
        SlotName::Leaving(self.pod())
    }

    /// Whether this is the older one of a pod's two slots.
    pub fn is_leaving(self) -> bool {
        matches!(self, SlotName::Leaving(_))
    }

    /// The name of the task and of the etcd member. Both slots of a pod have the same.
    pub fn task_name(self) -> String {
        self.pod().task_name()
    }

    /// The name of a task that only reads one of the pod's volumes. It differs from a member's, so that it gets no DNS
    /// name of one and is never adopted.
    #[must_use]
    pub fn reader_name(self) -> String {
        format!("{}-reader", self.pod())
    }

    /// The current slot for a task name such as `etcd-2-node`.
    pub fn of_task_name(name: &str) -> Option<Self> {
        name.strip_suffix("-node")?.parse().ok()
    }
}

impl fmt::Display for SlotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SlotName::Current(pod) => write!(f, "{pod}"),
            SlotName::Leaving(pod) => write!(f, "{pod}-leaving"),
        }
    }
}

/// Only the current slot can be named in a command.
impl FromStr for SlotName {
    type Err = NotAPodName;

    fn from_str(text: &str) -> Result<Self, NotAPodName> {
        text.parse().map(SlotName::Current)
    }
}

/// The executors' protocol has one number for a slot, and adds this to the pod's for a leaving one.
const LEAVING_OFFSET: u16 = 10_000;

impl From<u16> for SlotName {
    fn from(number: u16) -> Self {
        match number.checked_sub(LEAVING_OFFSET) {
            Some(pod) => SlotName::Leaving(PodIndex(pod)),
            None => SlotName::of(number),
        }
    }
}

impl From<SlotName> for u16 {
    fn from(name: SlotName) -> u16 {
        match name {
            SlotName::Current(pod) => pod.0,
            SlotName::Leaving(pod) => pod.0 + LEAVING_OFFSET,
        }
    }
}

/// The text is not a valid pod name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a pod name such as etcd-0")]
pub struct NotAPodName;

impl FromStr for PodIndex {
    type Err = NotAPodName;

    fn from_str(text: &str) -> Result<Self, NotAPodName> {
        let digits = text.strip_prefix("etcd-").ok_or(NotAPodName)?;
        let index: u16 = digits.parse().map_err(|_| NotAPodName)?;
        // `etcd-01` and `etcd-+1` contain numbers but are not valid names.
        if index < LEAVING_OFFSET && PodIndex(index).to_string() == text {
            Ok(PodIndex(index))
        } else {
            Err(NotAPodName)
        }
    }
}

/// Counts a pod's places and launches. It is incremented with each new place and each
/// launch. An effect with an older generation is void.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
)]
pub struct PodGeneration(pub u64);

impl PodGeneration {
    /// No member's generation counts this far.
    const FIRST_READER: u64 = 1 << 48;

    /// The generation of a reader task, which reports and exports an idle volume and starts no member. `random` tells its
    /// reports from those of the pod's other readers.
    #[must_use]
    pub fn of_reader(random: u32) -> Self {
        PodGeneration(Self::FIRST_READER + u64::from(random))
    }

    /// Whether this is the generation of a reader task.
    #[must_use]
    pub fn is_reader(self) -> bool {
        self.0 >= Self::FIRST_READER
    }

    /// The generation after this one.
    #[must_use]
    pub fn next(self) -> Self {
        PodGeneration(self.0 + 1)
    }
}

impl fmt::Display for PodGeneration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "g{}", self.0)
    }
}

macro_rules! hexadecimal_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({:x})"), self.0)
            }
        }

        impl FromStr for $name {
            type Err = std::num::ParseIntError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                u64::from_str_radix(text, 16).map($name)
            }
        }

        // Serialized as text, since some JSON readers lose digits of 64-bit numbers.
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = String::deserialize(deserializer)?;
                text.parse().map_err(|error| {
                    de::Error::custom(format!("{text:?} is not a hexadecimal id: {error}"))
                })
            }
        }
    };
}

hexadecimal_id! {
    /// etcd's member id. Written as in etcdctl: hexadecimal, without leading zeros.
    MemberId
}

hexadecimal_id! {
    /// etcd's cluster id, which is computed from the initial members' member ids.
    ClusterId
}

impl ClusterId {
    /// Stands for a cluster that is being adopted, where a protocol needs an ID. etcd uses no ID 0.
    pub const UNKNOWN: ClusterId = ClusterId(0);
}

/// The `initial-cluster-token` of one attempt to form the cluster. It is never used
/// twice, since etcd could not tell apart two clusters with the same token.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterToken(pub String);

impl fmt::Display for ClusterToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The SHA-256 of a file, as 64 lower-case hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Sha256(String);

impl Sha256 {
    /// The digits.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<[u8; 32]> for Sha256 {
    fn from(sum: [u8; 32]) -> Self {
        Sha256(sum.iter().map(|byte| format!("{byte:02x}")).collect())
    }
}

/// The text is not a SHA-256 in hexadecimal.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a SHA-256: 64 hexadecimal digits")]
pub struct NotASha256;

impl FromStr for Sha256 {
    type Err = NotASha256;

    fn from_str(text: &str) -> Result<Self, NotASha256> {
        if text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            Ok(Sha256(text.to_ascii_lowercase()))
        } else {
            Err(NotASha256)
        }
    }
}

impl<'de> Deserialize<'de> for Sha256 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_names() {
        #[track_caller]
        fn check(text: &str, expected: Option<u16>) {
            assert_eq!(text.parse().ok(), expected.map(PodIndex), "{text}");
        }
        check("etcd-0", Some(0));
        check("etcd-12", Some(12));
        check("etcd-01", None);
        check("etcd-", None);
        check("etcd-+1", None);
        check("etcd-70000", None);
        check("kafka-1", None);
        assert_eq!(PodIndex(2).task_name(), "etcd-2-node");
        assert_eq!("etcd-10002".parse::<PodIndex>(), Err(NotAPodName));
    }

    #[test]
    fn slot_names() {
        let (current, leaving) = (SlotName::of(2), SlotName::Leaving(PodIndex(2)));
        assert_eq!(leaving.task_name(), "etcd-2-node");
        assert_eq!(leaving.to_string(), "etcd-2-leaving");
        assert_eq!(SlotName::of_task_name("etcd-2-node"), Some(current));
        assert_eq!(SlotName::of_task_name("etcd-2"), None);
        assert_eq!("etcd-2-leaving".parse::<SlotName>(), Err(NotAPodName));

        let json = serde_json::to_string(&[current, leaving]).unwrap();
        assert_eq!(json, "[2,10002]");
        let parsed: [SlotName; 2] = serde_json::from_str(&json).unwrap();
        assert_eq!(parsed, [current, leaving]);
    }

    #[test]
    fn ids_are_hexadecimal_text() {
        let id = MemberId(0x8e9e_05c5_2164_694d);
        let json = serde_json::to_string(&id).unwrap();
        assert_eq!(json, "\"8e9e05c52164694d\"");
        assert_eq!(serde_json::from_str::<MemberId>(&json).unwrap(), id);
        assert!(serde_json::from_str::<MemberId>("\"xyz\"").is_err());
    }

    #[test]
    fn checksums() {
        assert!("ab".parse::<Sha256>().is_err());
        let text = "AB".repeat(32);
        assert_eq!(text.parse(), Ok(Sha256::from([0xab; 32])));
        assert_eq!(Sha256::from([7; 32]).as_str(), "07".repeat(32));
    }
}
