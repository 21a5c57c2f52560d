//! Time in the planner. It is always an argument, and never read from a clock.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A moment, in milliseconds since the Unix epoch. The planner is given times that never step, and converts them
/// [to the calendar](crate::Model::to_calendar) where they are stored or shown.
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
pub struct Timestamp(pub u64);

impl Timestamp {
    /// The moment `duration` later.
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Timestamp(self.0.saturating_add(millis))
    }

    /// The moment `duration` earlier.
    #[must_use]
    pub fn minus(self, duration: Duration) -> Self {
        let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Timestamp(self.0.saturating_sub(millis))
    }

    /// The time since `earlier`. Zero if the clock was set back in between.
    #[must_use]
    pub fn since(self, earlier: Timestamp) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:03}", self.0 / 1000, self.0 % 1000)
    }
}

/// Adds up the periods in which something holds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stopwatch {
    elapsed: Duration,
    running_since: Option<Timestamp>,
}

impl Stopwatch {
    pub(crate) fn start(&mut self, now: Timestamp) {
        self.running_since.get_or_insert(now);
    }

    pub(crate) fn stop(&mut self, now: Timestamp) {
        if let Some(since) = self.running_since.take() {
            self.elapsed += now.since(since);
        }
    }

    /// When the sum reaches `limit`. `None` while the watch is stopped.
    pub(crate) fn reaches(self, limit: Duration) -> Option<Timestamp> {
        Some(self.running_since?.plus(limit.saturating_sub(self.elapsed)))
    }
}

/// What `plan` needs beside the model, since a pure function cannot create it.
#[derive(Clone, Copy, Debug)]
pub struct Turn {
    /// The present time.
    pub now: Timestamp,
    /// Random bits, new in every turn. Every unique name (task ids, reservations, cluster
    /// tokens) is made from them and a counter.
    pub entropy: u128,
    /// Computes the ids that etcd will give to the initial members of a cluster. This is an
    /// argument because it needs a hash function, which the simulation replaces by a
    /// faster one.
    pub identify_initial_members: IdentifyInitialMembers,
}

/// Computes the cluster id and the member ids as etcd does, from the cluster token and
/// the initial members' names and peer URLs. The member ids are in the initial members' order. Fails if
/// etcd would refuse the initial members.
pub type IdentifyInitialMembers =
    fn(
        &etcd_launch::ClusterToken,
        &[etcd_launch::InitialMember],
    ) -> Result<(etcd_launch::ClusterId, Vec<etcd_launch::MemberId>), String>;

/// Makes unique names from the random bits of one turn.
#[derive(Debug)]
pub(crate) struct FreshNames {
    entropy: u128,
    used: u128,
}

impl FreshNames {
    pub(crate) fn new(entropy: u128) -> Self {
        FreshNames { entropy, used: 0 }
    }

    /// A new name in the form of a UUID. Names of one turn differ in their lowest bits.
    /// Names of different turns differ in their random bits.
    pub(crate) fn next(&mut self) -> String {
        self.used += 1;
        uuid(self.entropy ^ self.used, RANDOM)
    }

    /// The same with the present time in it. [`time_in`] finds it.
    pub(crate) fn next_at(&mut self, now: Timestamp) -> String {
        self.used += 1;
        let random = (self.entropy ^ self.used) & ((1 << TIME_BEGINS_AT) - 1);
        let time = u128::from(now.0) << TIME_BEGINS_AT;
        uuid(time | random, WITH_TIME)
    }
}

/// Versions of UUIDs.
const RANDOM: u128 = 4;
const WITH_TIME: u128 = 7;

/// The bits from here on are milliseconds since the Unix epoch, in version 7.
const TIME_BEGINS_AT: u32 = 80;

/// As tools expect a UUID of this version.
fn uuid(bits: u128, version: u128) -> String {
    let bits = (bits & !(0xf << 76)) | (version << 76);
    let bits = (bits & !(0x3 << 62)) | (0x2 << 62);
    let hex = format!("{bits:032x}");
    format!(
        "{}-{}-{}-{}-{}",
        &hex[0..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..32]
    )
}

/// When a name was made, if it says so.
pub(crate) fn time_in(name: &str) -> Option<Timestamp> {
    let bits = u128::from_str_radix(&name.replace('-', ""), 16).ok()?;
    let millis = u64::try_from(bits >> TIME_BEGINS_AT).ok()?;
    (bits >> 76 & 0xf == WITH_TIME).then_some(Timestamp(millis))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_tell_when_they_were_made() {
        let mut names = FreshNames::new(u128::MAX / 3);
        let now = Timestamp(1_766_000_000_123);
        let (one, other) = (names.next_at(now), names.next_at(now));
        assert_ne!(one, other);
        assert_eq!((one.len(), &one[14..15]), (36, "7"));
        assert_eq!(time_in(&one), Some(now));
        assert_eq!(time_in(&names.next()), None);
        assert_eq!(time_in("reservation-0"), None);
    }
}
