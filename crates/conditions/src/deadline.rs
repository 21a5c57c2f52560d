//! How long a wait may last without progress, like `progressDeadlineSeconds` of a Kubernetes Deployment.

use std::fmt;
use std::time::Duration;

/// The extra time that a deadline allows per GiB of database, which is enough to copy and load it
/// on a slow disk.
const SECONDS_PER_GIB: u64 = 120;

/// How long a waiting reason may last before it is reported as a fault. The numbers are in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deadline {
    /// There is no deadline, because the reason is already a fault, or waits for an operator's
    /// decision.
    Operator,
    /// A fixed time.
    Fixed(u64),
    /// A base time, plus `SECONDS_PER_GIB` for each GiB of the database.
    BySize(u64),
    /// A base time, plus the grace period that a member gets for stopping.
    AfterGrace(u64),
}

impl Deadline {
    /// Returns the allowed time for a service with this database size and stop grace period, or
    /// `None` if there is no deadline.
    #[must_use]
    pub fn duration(
        self,
        database_bytes: u64,
        grace_period: Duration,
    ) -> Option<Duration> {
        match self {
            Deadline::Operator => None,
            Deadline::Fixed(seconds) => Some(Duration::from_secs(seconds)),
            Deadline::BySize(seconds) => {
                let for_size = database_bytes.saturating_mul(SECONDS_PER_GIB) >> 30;
                Some(Duration::from_secs(seconds + for_size))
            }
            Deadline::AfterGrace(seconds) => {
                Some(Duration::from_secs(seconds) + grace_period)
            }
        }
    }
}

/// Formats the deadline for the reference documentation.
impl fmt::Display for Deadline {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Deadline::Operator => formatter.write_str("operator"),
            Deadline::Fixed(seconds) => write!(formatter, "{seconds} s"),
            Deadline::BySize(seconds) => {
                write!(formatter, "{seconds} s + {SECONDS_PER_GIB} s/GiB")
            }
            Deadline::AfterGrace(seconds) => {
                write!(formatter, "{seconds} s + grace period")
            }
        }
    }
}
