//! Receives the body of a request that uploads a snapshot.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, iter};

use axum::body::Body;
use futures_util::{StreamExt, TryStreamExt};

use crate::api::refusal::{Refusal, Refused};
use etcd_backup_service::Upload;

/// Passes the request body to `receive`. If `receive` fails because the client has stopped sending,
/// the error is replaced with a request timeout.
pub(super) async fn receive<T, E, F>(
    body: Body,
    length: Option<u64>,
    receive: impl FnOnce(Upload) -> F,
) -> Result<T, Refused>
where
    F: Future<Output = Result<T, E>>,
    Refused: From<E>,
{
    let has_stalled = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_stalled);
    let data = body.into_data_stream().map_err(move |error| {
        if is_timeout(&error) {
            flag.store(true, Ordering::Relaxed);
            "the client stopped sending".to_owned()
        } else {
            error.to_string()
        }
    });
    let data = data.boxed();
    match receive(Upload { data, length }).await {
        Err(_) if has_stalled.load(Ordering::Relaxed) => Err(Refusal::StalledBody.into()),
        result => Ok(result?),
    }
}

/// Whether `error` was caused by a read timeout, which the HTTP server raises when a client stops
/// sending.
fn is_timeout(error: &(dyn Error + 'static)) -> bool {
    iter::successors(Some(error), |error| (*error).source())
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .any(|error| error.kind() == io::ErrorKind::TimedOut)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::response::IntoResponse;
    use bytes::Bytes;
    use futures_util::stream;

    use super::*;
    use crate::adapters::store::Store;
    use crate::samples;

    #[tokio::test]
    async fn a_stalled_upload_is_a_timeout() {
        let state = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(state.path()).unwrap());
        let backups = samples::backups(
            state.path(),
            &store,
            samples::published(&samples::healthy_model()),
        );
        for (kind, status) in [
            (io::ErrorKind::TimedOut, 408),
            (io::ErrorKind::ConnectionReset, 409),
        ] {
            let body =
                Body::from_stream(stream::iter([Err::<Bytes, _>(io::Error::from(kind))]));
            let import = |upload| Box::pin(backups.import(upload, "alice", false));
            let refused = receive(body, None, import).await.unwrap_err();
            assert_eq!(refused.into_response().status(), status);
        }
    }
}
