//! Clients that make one request after the other, as applications do: what fails is
//! retried at the other members for one second, and then given up. How many are given up?

use std::fmt;
use std::ops::AddAssign;
use std::time::Duration;

use anyhow::{Result, ensure};
use etcd_client::{Client, ConnectOptions};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// What a request may take before it is tried elsewhere. A member that was just stopped
/// refuses at once; one that loses the lead may say nothing.
const FIRST_LIMIT: Duration = Duration::from_secs(1);

/// For how long a request is retried after its first failure. etcd drops proposals during a leadership transfer, so a single
/// retry can fail on any cluster.
const RETRY_LIMIT: Duration = Duration::from_secs(1);

/// What one retry may take, so that a member that says nothing does not use up all of [`RETRY_LIMIT`].
const ATTEMPT_LIMIT: Duration = Duration::from_millis(250);

/// Between the end of a request and the next one.
const PAUSE: Duration = Duration::from_millis(10);

/// Fewer say nothing.
const ENOUGH: usize = 100;

/// What became of requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Asked {
    /// All of them.
    pub(crate) requests: usize,
    /// The requests that were retried.
    pub(crate) again: usize,
    /// Those that failed then, too.
    pub(crate) failed: usize,
}

impl AddAssign for Asked {
    fn add_assign(&mut self, other: Asked) {
        self.requests += other.requests;
        self.again += other.again;
        self.failed += other.failed;
    }
}

impl fmt::Display for Asked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Asked {
            requests,
            again,
            failed,
        } = self;
        write!(f, "{failed} of {requests} ({again} tried again)")
    }
}

/// At work until they are finished.
pub(crate) struct Requests {
    over: watch::Sender<bool>,
    clients: JoinSet<Asked>,
}

impl Requests {
    /// One client for each member, which asks that one first: writes and linearizable
    /// reads by turns.
    pub(crate) fn start(urls: &[String]) -> Self {
        let (over, is_over) = watch::channel(false);
        let mut clients = JoinSet::new();
        for first in 0..urls.len() {
            clients.spawn(ask_on(urls.to_vec(), first, is_over.clone()));
        }
        Requests { over, clients }
    }

    /// What became of all that was asked.
    pub(crate) async fn finish(self) -> Result<Asked> {
        self.over.send_replace(true);
        let mut all = Asked::default();
        for asked in self.clients.join_all().await {
            all += asked;
        }
        ensure!(all.requests >= ENOUGH, "only {} requests", all.requests);
        Ok(all)
    }
}

async fn ask_on(urls: Vec<String>, first: usize, over: watch::Receiver<bool>) -> Asked {
    let mut members: Vec<Member> = urls.into_iter().map(Member::at).collect();
    members.rotate_left(first);
    let key = format!("requests/{first}");
    let mut asked = Asked::default();
    while !*over.borrow() {
        asked += request(&mut members, &key, asked.requests).await;
        tokio::time::sleep(PAUSE).await;
    }
    asked
}

/// One request with its retries. Whoever does not answer goes to the end of `members`.
async fn request(members: &mut [Member], key: &str, number: usize) -> Asked {
    let mut asked = Asked {
        requests: 1,
        ..Asked::default()
    };
    let (mut limit, mut first_failure) = (FIRST_LIMIT, None);
    while let Err(error) = members[0].ask_within(limit, key, number).await {
        asked.again = 1;
        let failed_at = *first_failure.get_or_insert_with(Instant::now);
        members.rotate_left(1);
        tokio::time::sleep(PAUSE).await;
        let Some(next_limit) = retry_limit(failed_at.elapsed()) else {
            eprintln!("request failed: {error}");
            asked.failed = 1;
            break;
        };
        limit = next_limit;
    }
    asked
}

/// What the next retry may take, or `None` if the request is given up.
fn retry_limit(since_first_failure: Duration) -> Option<Duration> {
    let left = RETRY_LIMIT.checked_sub(since_first_failure)?;
    Some(left.min(ATTEMPT_LIMIT))
}

/// A member, and the connection to it while it is good.
struct Member {
    url: String,
    connection: Option<Client>,
}

impl Member {
    fn at(url: String) -> Self {
        Member {
            url,
            connection: None,
        }
    }

    /// Asks, and says why there was no answer in time.
    async fn ask_within(
        &mut self,
        limit: Duration,
        key: &str,
        number: usize,
    ) -> Result<(), String> {
        // A large future, of etcd's client: not on the stack.
        let asked = timeout(limit, Box::pin(self.ask(key, number))).await;
        let late = |_| format!("no answer within {limit:?}");
        asked.map_err(late)?.map_err(|error| error.to_string())
    }

    async fn ask(&mut self, key: &str, number: usize) -> Result<(), etcd_client::Error> {
        // A connection that fails, or is given up on the way, is not used again.
        let mut client = match self.connection.take() {
            Some(client) => client,
            None => {
                let options = ConnectOptions::new().with_connect_timeout(FIRST_LIMIT);
                Client::connect([&self.url], Some(options)).await?
            }
        };
        if number.is_multiple_of(2) {
            client.put(key, number.to_string(), None).await?;
        } else {
            client.get(key, None).await?;
        }
        self.connection = Some(client);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_retries_end_within_one_second() {
        for (elapsed_ms, limit_ms) in [(0, Some(250)), (900, Some(100)), (1001, None)] {
            assert_eq!(
                retry_limit(Duration::from_millis(elapsed_ms)),
                limit_ms.map(Duration::from_millis)
            );
        }
    }

    #[tokio::test]
    async fn clients_without_anybody_to_ask_count_it() {
        // Nobody listens on these.
        let urls = [
            "http://127.0.0.1:1".to_owned(),
            "http://127.0.0.1:2".to_owned(),
        ];
        let (over, is_over) = watch::channel(false);
        let asking = tokio::spawn(ask_on(urls.to_vec(), 1, is_over));
        tokio::time::sleep(PAUSE * 10).await;
        over.send_replace(true);
        let asked = asking.await.unwrap();
        assert!(asked.requests > 0, "{asked}");
        assert_eq!(
            (asked.again, asked.failed),
            (asked.requests, asked.requests)
        );
    }
}
