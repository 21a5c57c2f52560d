//! A copy of a member's database, as a stream.
//!
//! etcd sends the database file, followed by the SHA-256 of the whole file in 32 bytes. A
//! stream can end early without an error, so only this checksum shows whether a snapshot
//! is complete. (etcd: `Snapshot` of its maintenance server; all versions from 3.0 on.)

use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use etcd_client::SnapshotStreaming;

use crate::EtcdError;
use crate::cluster_check::ClusterCheck;
use crate::member::MemberClient;

/// Length of the checksum after the database, in bytes.
pub const SUM_LENGTH: usize = 32;

/// The smallest page size of bbolt's files, in bytes.
const SMALLEST_PAGE: u64 = 512;

/// The time limit for each part. Before the first one, etcd writes out what it has in
/// memory. The others come from its disk or page cache.
const PIECE_LIMIT: Duration = Duration::from_secs(30);

/// SHA-256, twice as fast as in plain Rust where the processor has no instructions for it.
#[derive(Clone)]
struct Sha256(Context);

impl Default for Sha256 {
    fn default() -> Self {
        Sha256(Context::new(&SHA256))
    }
}

impl std::fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sha256")
    }
}

/// Computes the checksum of a database while it is received, and compares it with the
/// last 32 bytes.
#[derive(Clone, Debug, Default)]
pub struct SnapshotSum {
    database: Sha256,
    /// The last bytes so far. At the end, they are the checksum.
    tail: Vec<u8>,
    length: u64,
}

impl SnapshotSum {
    /// Adds the next part.
    pub fn feed(&mut self, piece: &[u8]) {
        self.length += piece.len() as u64;
        // Only what may be the checksum is copied.
        let (data, last) = piece.split_at(piece.len().saturating_sub(SUM_LENGTH));
        let pushed_out = (self.tail.len() + last.len()).saturating_sub(SUM_LENGTH);
        self.database
            .0
            .update(self.tail.drain(..pushed_out).as_slice());
        self.database.0.update(data);
        self.tail.extend_from_slice(last);
    }

    /// The number of received bytes, including the checksum.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Checks that the received data is a complete snapshot.
    ///
    /// # Errors
    ///
    /// The problem, as text.
    pub fn finish(self) -> Result<(), String> {
        let database = self.length.saturating_sub(SUM_LENGTH as u64);
        if database == 0 || !database.is_multiple_of(SMALLEST_PAGE) {
            return Err(format!(
                "{} bytes cannot be a database and a sum of {SUM_LENGTH} bytes",
                self.length
            ));
        }
        match self.tail == self.database.0.finish().as_ref() {
            true => Ok(()),
            false => Err(format!(
                "the last {SUM_LENGTH} of {} bytes are not the SHA-256 of the others",
                self.length
            )),
        }
    }
}

/// A snapshot that is being received. The member keeps a fixed view of its database for
/// as long as this exists, and its file grows meanwhile. So read it without delay.
#[derive(Debug)]
pub struct SnapshotStream {
    endpoint: String,
    cluster_check: ClusterCheck,
    pieces: SnapshotStreaming,
    /// `None` after the end of the snapshot.
    sum: Option<SnapshotSum>,
    /// How much of the database is still to come, in bytes.
    left: u64,
}

impl MemberClient {
    /// Begins to copy the member's database. The copy has at least everything that the
    /// member had applied at the time of the call.
    ///
    /// # Errors
    ///
    /// [`EtcdError::Unreachable`], [`EtcdError::TimedOut`],
    /// [`EtcdError::LearnerCannotServe`] from a learner of old versions.
    pub async fn snapshot(&self) -> Result<SnapshotStream, EtcdError> {
        let mut maintenance = self.client.maintenance_client();
        let pieces = self
            .bounded("snapshot", PIECE_LIMIT, maintenance.snapshot())
            .await?;
        Ok(SnapshotStream {
            endpoint: self.endpoint().to_owned(),
            cluster_check: self.cluster_check.clone(),
            pieces,
            sum: Some(SnapshotSum::default()),
            left: 0,
        })
    }
}

impl SnapshotStream {
    /// The length of the whole snapshot in bytes, known after its first part.
    pub fn length(&self) -> u64 {
        let received = self.sum.as_ref().map_or(0, SnapshotSum::length);
        received + self.left + SUM_LENGTH as u64
    }

    /// The next part, some ten kilobytes. Returns `None` only after everything has
    /// arrived with the right checksum. If an error comes first, discard the earlier
    /// parts.
    ///
    /// etcd sends only a few parts ahead, and waits until they are read.
    ///
    /// # Errors
    ///
    /// [`EtcdError::BadSnapshot`] if the stream ends too early or the checksum is wrong;
    /// [`EtcdError::Unreachable`], [`EtcdError::TimedOut`].
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, EtcdError> {
        let Some(sum) = &mut self.sum else {
            return Ok(None);
        };
        let message = tokio::time::timeout(PIECE_LIMIT, self.pieces.message()).await;
        let message = message.map_err(|_| EtcdError::TimedOut {
            endpoint: self.endpoint.clone(),
            call: "snapshot",
            limit: PIECE_LIMIT,
        })?;
        let message = message
            .map_err(|error| EtcdError::from_client(&self.endpoint, "snapshot", error))?;
        if let Some(message) = message {
            self.cluster_check.validate(&self.endpoint, &message)?;
            sum.feed(message.blob());
            self.left = message.remaining_bytes();
            return Ok(Some(message.blob().to_vec()));
        }
        match self.sum.take().unwrap_or_default().finish() {
            Ok(()) => Ok(None),
            Err(problem) => Err(EtcdError::BadSnapshot {
                endpoint: self.endpoint.clone(),
                problem,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use sha2::Digest;

    use super::*;

    /// A database with one page and its checksum.
    fn sample() -> Vec<u8> {
        let database = vec![7; 512];
        let sum = sha2::Sha256::digest(&database);
        [database.as_slice(), sum.as_slice()].concat()
    }

    fn judge<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Result<(), String> {
        let mut sum = SnapshotSum::default();
        for piece in pieces {
            sum.feed(piece);
        }
        sum.finish()
    }

    #[test]
    fn however_it_is_cut_into_pieces() {
        let whole = sample();
        for size in 1..=whole.len() {
            assert_eq!(judge(whole.chunks(size)), Ok(()), "{size}");
        }
    }

    #[test]
    fn a_part_is_no_snapshot() {
        let whole = sample();
        for length in 0..whole.len() {
            assert!(judge([&whole[..length]]).is_err(), "{length}");
        }
        // Also if the stream ends between two pages, where the length looks right.
        assert_eq!(
            judge([[3; 1024].as_slice(), &[4; 32]]),
            Err("the last 32 of 1056 bytes are not the SHA-256 of the others".into())
        );
        assert_eq!(
            judge([[].as_slice()]),
            Err("0 bytes cannot be a database and a sum of 32 bytes".into())
        );
    }

    #[test]
    fn every_flipped_byte_shows() {
        let whole = sample();
        for place in 0..whole.len() {
            let mut other = whole.clone();
            other[place] ^= 1;
            assert!(judge([other.as_slice()]).is_err(), "{place}");
        }
        let more = [whole.as_slice(), &[0]].concat();
        assert!(judge([more.as_slice()]).is_err());
    }
}
