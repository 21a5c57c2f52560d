//! A stage of a pipeline: it processes one chunk on the blocking pool while its caller fetches the next.

use std::io;

use tokio::task::{JoinHandle, spawn_blocking};

/// Transforms a byte stream chunk by chunk, replacing each chunk in place with its output.
pub(super) trait Transform: Send + 'static {
    fn transform(&mut self, chunk: &mut Vec<u8>) -> io::Result<()>;
}

/// Runs a [`Transform`] on the blocking pool, one chunk at a time.
///
/// Each chunk is a separate blocking job that never waits. So no thread is occupied while the
/// source or the store stalls, and no thread has to be stopped when the stage is dropped.
pub(super) struct Stage<T>(State<T>);

enum State<T> {
    Idle(Box<T>),
    Busy(JoinHandle<io::Result<(Box<T>, Vec<u8>)>>),
    /// A chunk has been lost, because its transformation failed or the caller was cancelled. All
    /// further calls fail.
    Failed,
}

impl<T: Transform> Stage<T> {
    pub(super) fn new(transform: T) -> Self {
        Stage(State::Idle(Box::new(transform)))
    }

    /// Starts to process `chunk`, and returns the output for the previous chunk.
    pub(super) async fn push(&mut self, mut chunk: Vec<u8>) -> io::Result<Vec<u8>> {
        let (mut transform, output) = self.finish().await?;
        self.0 = if chunk.is_empty() {
            State::Idle(transform)
        } else {
            State::Busy(spawn_blocking(move || {
                transform.transform(&mut chunk)?;
                Ok((transform, chunk))
            }))
        };
        Ok(output)
    }

    /// Returns the transform, and the output for the last chunk.
    pub(super) async fn finish(&mut self) -> io::Result<(Box<T>, Vec<u8>)> {
        match std::mem::replace(&mut self.0, State::Failed) {
            State::Idle(transform) => Ok((transform, Vec::new())),
            State::Busy(job) => job.await?,
            State::Failed => Err(io::Error::other("an earlier write has failed")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, channel};
    use std::time::Duration;

    use futures_util::FutureExt;

    use super::*;

    /// A transform that blocks on each chunk until the test sends a message, and fails once the
    /// sender is dropped.
    struct Gated(Receiver<()>);

    impl Transform for Gated {
        fn transform(&mut self, _: &mut Vec<u8>) -> io::Result<()> {
            let opened = self.0.recv_timeout(Duration::from_secs(30));
            opened.map_err(io::Error::other)
        }
    }

    #[tokio::test]
    async fn the_caller_goes_on_while_a_chunk_is_processed() {
        let (open, gate) = channel();
        let mut stage = Stage::new(Gated(gate));
        assert_eq!(stage.push(vec![1]).await.unwrap(), b"");
        open.send(()).unwrap();
        assert_eq!(stage.push(vec![2]).await.unwrap(), [1]);
        open.send(()).unwrap();
        assert_eq!(stage.finish().await.unwrap().1, [2]);
    }

    #[tokio::test]
    async fn nothing_follows_a_lost_chunk() {
        for is_cancelled in [false, true] {
            let (open, gate) = channel();
            let mut stage = Stage::new(Gated(gate));
            stage.push(vec![1]).await.unwrap();
            if is_cancelled {
                assert!(stage.push(vec![2]).now_or_never().is_none());
                open.send(()).unwrap();
            } else {
                drop(open);
                assert!(stage.push(vec![2]).await.is_err());
            }
            assert!(stage.push(vec![3]).await.is_err());
            assert!(stage.finish().await.is_err());
        }
    }
}
