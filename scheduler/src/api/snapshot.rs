//! `/v1/snapshot`: a copy of all data, streamed from a member.
//!
//! The scheduler stores nothing. It sends the checksum at the end only if it is right,
//! and breaks off the response after an error. So an incomplete file is never valid.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use etcd_admin::EtcdError;
use etcd_admin::snapshot::SUM_LENGTH;
use etcd_api::requests::backups::TakeSnapshot;
use etcd_api::snapshot::{MEMBER_HEADER, POD_HEADER, REVISION_HEADER, VERSION_HEADER};
use etcd_launch::SlotName;
use etcd_planner::commands::operations::blocking;
use futures_util::{Stream, TryStreamExt, stream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::refusal::{Answer, Refusal};
use super::{ApiState, Authorized, answer, download};
use crate::adapters::members::breaker::Initiator;
use crate::adapters::members::reading::Reading;
use crate::adapters::members::snapshots::{
    Begun, ENDED_WITHIN, GuardedStream, begin_any, file_name, source_candidates,
};
use crate::state::commands::Actor;
use crate::state::published::Published;
use etcd_backup_service::{Donors, MemberEndpoint};

/// One for a backup that runs every night, and one for an operator who cannot wait
/// for it. Each makes a member keep what it would free.
const AT_ONCE: usize = 2;

/// etcd sends smaller pieces, and each takes its time.
const SENT_AT_ONCE: usize = 256 << 10;

/// When one of them may have ended.
const COME_BACK_AFTER: &str = "10";

/// Tells nginx, and so DC/OS' Admin Router, not to keep it on its disk.
pub(crate) const NO_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// How many snapshots may be under way.
#[derive(Debug)]
pub(crate) struct Slots(Arc<Semaphore>);

impl Default for Slots {
    fn default() -> Self {
        Slots(Arc::new(Semaphore::new(AT_ONCE)))
    }
}

impl Slots {
    /// Takes one, if one is free; it is given back when dropped.
    pub(crate) fn take(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0).try_acquire_owned().ok()
    }
}

pub(crate) async fn take(
    _: Authorized<TakeSnapshot>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    let slot = state.snapshots.take().ok_or_else(busy)?;
    let published = source_candidates(&state.published).await;
    if !published.state.cluster().is_formed() {
        return Err(match blocking::restore(&published.state) {
            Some(restore) => Refusal::NoSnapshot(restore.to_string()).into(),
            None => Refusal::NoData.into(),
        });
    }
    let begun = begin_any(
        &published,
        &state.etcd_client,
        &state.database_readers,
        Donors::Healthy,
        Initiator::Scheduler,
    )
    .await;
    let (source, begun, reading) = begun.map_err(|why| {
        tracing::warn!(%by, why, "no member can provide a snapshot");
        Refusal::NoSnapshot(why)
    })?;
    let (pod, member, revision) = (source.pod, source.member_id, begun.revision);
    tracing::info!(%by, %pod, %member, revision, "sending a snapshot");
    Ok(answer_with(&published, &source, begun, (slot, reading)))
}

fn busy() -> Response {
    let retry = HeaderValue::from_static(COME_BACK_AFTER);
    let response = Refusal::SnapshotsBusy(AT_ONCE).into_response();
    answer::with_headers(response, [(header::RETRY_AFTER, retry)])
}

/// What a snapshot under way holds.
type Held = (OwnedSemaphorePermit, Reading);

fn answer_with(
    published: &Published,
    source: &MemberEndpoint,
    begun: Begun,
    held: Held,
) -> Response {
    let name = file_name(&published.target.service, source.pod, begun.revision);
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, begun.length.to_string()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"{name}\""),
        ),
        (NO_BUFFERING, "no".to_owned()),
        (
            HeaderName::from_static(REVISION_HEADER),
            begun.revision.to_string(),
        ),
        (
            HeaderName::from_static(MEMBER_HEADER),
            source.member_id.to_string(),
        ),
        (HeaderName::from_static(POD_HEADER), source.pod.to_string()),
        (HeaderName::from_static(VERSION_HEADER), begun.version),
    ];
    let pieces = pieces(begun.stream, begun.first, source.pod, held);
    let pieces = download::fail_beyond_length(begun.length, pieces);
    (headers, Body::from_stream(held_back(pieces, SENT_AT_ONCE))).into_response()
}

/// What comes from the member, for as long as it may take.
fn pieces(
    stream: GuardedStream,
    first: Vec<u8>,
    pod: SlotName,
    held: Held,
) -> impl Stream<Item = Result<Vec<u8>, EtcdError>> {
    let deadline = Instant::now() + ENDED_WITHIN;
    let begin = (stream, Some(first), held);
    stream::try_unfold(begin, move |(mut stream, first, held)| async move {
        if let Some(first) = first {
            return Ok(Some((first, (stream, None, held))));
        }
        let next = match tokio::time::timeout_at(deadline, stream.next()).await {
            Ok(next) => next,
            Err(_) => Err(EtcdError::BadSnapshot {
                endpoint: pod.to_string(),
                problem: format!("the snapshot was not complete within {ENDED_WITHIN:?}"),
            }),
        };
        match next {
            Ok(Some(piece)) => Ok(Some((piece, (stream, None, held)))),
            Ok(None) => {
                tracing::info!(%pod, "the snapshot is complete");
                Ok(None)
            }
            Err(error) => {
                tracing::warn!(%pod, %error, "the snapshot was interrupted");
                Err(error)
            }
        }
    })
}

/// Holds back the checksum until the member has sent everything. Without it, no tool of
/// etcd accepts the file. Small pieces are sent together.
fn held_back<E>(
    pieces: impl Stream<Item = Result<Vec<u8>, E>>,
    at_once: usize,
) -> impl Stream<Item = Result<Vec<u8>, E>> {
    let begin = (Box::pin(pieces), Some(Vec::new()));
    stream::try_unfold(begin, move |(mut pieces, tail)| async move {
        let Some(mut held) = tail else {
            return Ok(None);
        };
        while let Some(piece) = pieces.try_next().await? {
            held.extend_from_slice(&piece);
            if held.len() >= at_once + SUM_LENGTH {
                let tail = held.split_off(held.len() - SUM_LENGTH);
                return Ok(Some((held, (pieces, Some(tail)))));
            }
        }
        Ok(Some((held, (pieces, None))))
    })
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;

    use super::*;

    type Piece = Result<Vec<u8>, &'static str>;

    async fn sent(pieces: Vec<Piece>) -> (Vec<u8>, Option<&'static str>) {
        let mut sent = Vec::new();
        let mut body = Box::pin(held_back(stream::iter(pieces), 1));
        while let Some(piece) = body.next().await {
            match piece {
                Ok(piece) => sent.extend(piece),
                Err(error) => return (sent, Some(error)),
            }
        }
        (sent, None)
    }

    #[tokio::test]
    async fn the_sum_is_held_back_until_the_end() {
        let whole: Vec<u8> = (0..200).collect();
        for size in 1..=whole.len() {
            let pieces = || whole.chunks(size).map(|piece| Ok(piece.to_vec()));
            assert_eq!(sent(pieces().collect()).await, (whole.clone(), None));
            let cut = pieces().chain([Err("wrong sum")]).collect();
            let (sent, error) = sent(cut).await;
            assert_eq!(error, Some("wrong sum"));
            assert!(sent.len() <= whole.len() - SUM_LENGTH, "{size}");
            assert!(whole.starts_with(&sent));
        }
        assert_eq!(sent(vec![Err("at once")]).await, (vec![], Some("at once")));
    }
}
