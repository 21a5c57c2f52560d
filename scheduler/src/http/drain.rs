//! Drains unread request bodies, so that a client can receive the error response to an upload that
//! it is still sending.
//!
//! A connection that is closed with unread data is reset, and the client then loses the response
//! (RFC 9112, 9.6).

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use futures_util::StreamExt;
use hyper::body::{Frame, SizeHint};

const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Wraps a request body. When it is dropped, the rest of the body is read and discarded for up to
/// [`DRAIN_TIMEOUT`].
pub(super) struct DrainOnDrop(pub(super) Body);

impl Drop for DrainOnDrop {
    fn drop(&mut self) {
        if !self.0.is_end_stream()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let mut rest = std::mem::take(&mut self.0).into_data_stream();
            runtime.spawn(async move {
                let drain = async { while let Some(Ok(_)) = rest.next().await {} };
                tokio::time::timeout(DRAIN_TIMEOUT, drain).await
            });
        }
    }
}

impl HttpBody for DrainOnDrop {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.0).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}
