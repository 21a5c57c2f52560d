//! etcd's alarms. Each member's status lists all alarms of the cluster.

use etcd_launch::MemberId;

/// An alarm. It stays until it is cleared.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// The kind of alarm.
    pub kind: AlarmKind,
    /// The member. 0 if etcd cannot say which member it is.
    pub member_id: MemberId,
}

/// Kinds of alarms.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// The database has reached its quota. No member accepts writes.
    NoSpace,
    /// The member's data differs from the others'. No member accepts writes.
    Corrupt,
    /// A kind that this release does not know.
    Other(String),
}

impl AlarmKind {
    /// The kind, as etcd writes it.
    pub fn as_str(&self) -> &str {
        match self {
            AlarmKind::NoSpace => "NOSPACE",
            AlarmKind::Corrupt => "CORRUPT",
            AlarmKind::Other(word) => word,
        }
    }
}

impl Alarm {
    /// Parses an alarm from a status: `memberID:14684413584599728860 alarm:NOSPACE `.
    pub fn parse(error: &str) -> Option<Self> {
        let mut words = error.split_whitespace();
        let member_id = words.next()?.strip_prefix("memberID:")?.parse().ok()?;
        let kind = match words.next()?.strip_prefix("alarm:")? {
            "NOSPACE" => AlarmKind::NoSpace,
            "CORRUPT" => AlarmKind::Corrupt,
            other => AlarmKind::Other(other.to_owned()),
        };
        words.next().is_none().then_some(Alarm {
            kind,
            member_id: MemberId(member_id),
        })
    }
}
