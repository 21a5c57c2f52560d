//! How long a wait may last without progress, like `progressDeadlineSeconds` of a Kubernetes Deployment.

use std::fmt;
use std::time::Duration;

/// Copying and loading a database on a slow disk.
const SECONDS_PER_GIB: u64 = 120;

/// When a waiting reason becomes a fault. Numbers are seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deadline {
    /// Never: it is a fault already, or waits for an operator's decision.
    Operator,
    /// The same for every service.
    Fixed(u64),
    /// Longer for a larger database.
    BySize(u64),
    /// After the grace period of a stop.
    AfterGrace(u64),
}

impl Deadline {
    /// The time for a service with this database and grace period. `None` if an operator is waited for.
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

/// For the reference.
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
