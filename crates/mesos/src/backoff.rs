//! Growing delays between attempts. Without a clock, and with a random seed from the
//! caller.

use std::time::Duration;

/// Delays that double from `first` to `longest`. Each one is a random value from the
/// upper half of its step. So clients that lost the same master at the same time do not
/// all return at the same time.
#[derive(Debug, Clone)]
pub(crate) struct Backoff {
    steps: etcd_backoff::Backoff,
    failures: u32,
    random: fastrand::Rng,
}

impl Backoff {
    pub(crate) fn new(first: Duration, longest: Duration, seed: u64) -> Self {
        Self {
            steps: etcd_backoff::Backoff::new(first, longest),
            failures: 0,
            random: fastrand::Rng::with_seed(seed),
        }
    }

    /// The next delay: between half of the present step and all of it.
    pub(crate) fn next_delay(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        let step = self.steps.delay(self.failures);
        step / 2 + (step / 2).mul_f64(self.random.f64())
    }

    pub(crate) fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_the_longest_and_stay_within_the_upper_half() {
        for seed in 0..200 {
            let mut backoff = Backoff::new(
                Duration::from_millis(100),
                Duration::from_millis(1500),
                seed,
            );
            for step in [100, 200, 400, 800, 1500, 1500, 1500] {
                let delay = backoff.next_delay();
                let step = Duration::from_millis(step);
                assert!(delay >= step / 2 && delay <= step, "{delay:?} of {step:?}");
            }
            backoff.reset();
            assert!(backoff.next_delay() <= Duration::from_millis(100));
        }
    }

    #[test]
    fn seeds_give_different_delays_and_the_same_seed_the_same() {
        let delay = |seed| {
            Backoff::new(Duration::from_secs(1), Duration::from_secs(1), seed)
                .next_delay()
        };
        assert_eq!(delay(7), delay(7));
        assert_ne!(delay(7), delay(8));
    }
}
