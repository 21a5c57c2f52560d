//! Accepts connections, and bounds what clients may take before any token is checked.
//!
//! A request has to come soon, and one address has only so many connections. If an address
//! wants one more, its connection that has waited longest for a request makes room. So
//! liveness checks get through, whatever others do from the same host. If all are busy, the new
//! connection waits for its turn: it may be an agent that fetches programs, beside many open pages.

use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes, HttpBody};
use axum::{Extension, Router};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};

use super::drain::DrainOnDrop;
use super::silence::Watched;
use crate::controllers::certificates::api_tls::{Shown, Tls};
use crate::state::task::spawn_detached;

/// A dashboard, an operator with several commands, and an agent that fetches programs.
const PER_ADDRESS: usize = 64;
/// The usual limit of file descriptors is 1024, and the state store needs some too.
const IN_ALL: usize = 512;
/// Connections that may wait for their turn, beside the others.
const MAY_WAIT: usize = 256;
const TURN_WITHIN: Duration = Duration::from_secs(60);
/// How often they look for it.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// For the first byte of a request to the end of its headers.
const HEAD_WITHIN: Duration = Duration::from_secs(10);
/// Paths and tokens are short.
const LARGEST_HEAD: usize = 16 * 1024;
/// After a failed accept, which means that the process or the system is out of file
/// descriptors: time for some to come back.
const AFTER_FAILED_ACCEPT: Duration = Duration::from_secs(1);

/// Serves until `stop` is done. Requests under way are then answered.
pub(crate) async fn serve(
    listener: TcpListener,
    router: Router,
    tls: Option<Arc<Tls>>,
    stop: impl Future<Output = ()>,
) {
    let slots = Arc::new(Slots {
        all: Mutex::default(),
        may_wait: Semaphore::new(MAY_WAIT),
    });
    let graceful = GracefulShutdown::new();
    let mut stop = std::pin::pin!(stop);
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = &mut stop => break,
        };
        match accepted {
            Ok((stream, address)) => {
                let (slots, tls) = (Arc::clone(&slots), tls.clone());
                let (router, watcher) = (router.clone(), graceful.watcher());
                spawn_detached(async move {
                    // Who takes too much is cut off without an answer.
                    if let Some(taken) = Slots::wait(&slots, address.ip()).await {
                        converse(stream, tls, taken, router, watcher).await;
                    }
                });
            }
            Err(error) if is_of_one_connection(&error) => {}
            Err(error) => {
                tracing::warn!(%error, "the API cannot accept connections; trying again in 1 s");
                tokio::time::sleep(AFTER_FAILED_ACCEPT).await;
            }
        }
    }
    drop(listener);
    graceful.shutdown().await;
}

fn is_of_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionRefused
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
    )
}

/// Answers the requests of one connection.
async fn converse(
    stream: TcpStream,
    tls: Option<Arc<Tls>>,
    taken: Taken,
    router: Router,
    watcher: Watcher,
) {
    let stream = Watched::new(stream);
    let Some(tls) = tls else {
        return answer(stream, taken, router, watcher).await;
    };
    let handshake = tls.acceptor().accept(stream);
    let greeted = tokio::select! {
        greeted = tokio::time::timeout(HEAD_WITHIN, handshake) => greeted,
        () = taken.slot.leave.notified() => return,
    };
    // A client that speaks no TLS, or does not trust us, is no event.
    if let Ok(Ok(stream)) = greeted {
        let router = match Shown::of(stream.get_ref().1) {
            Some(shown) => router.layer(Extension(shown)),
            None => router,
        };
        let chain = stream
            .get_ref()
            .1
            .peer_certificates()
            .unwrap_or_default()
            .to_vec();
        tokio::select! {
            () = answer(stream, taken, router, watcher) => {}
            () = tls.revoked(&chain) => {}
        }
    }
}

async fn answer(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    taken: Taken,
    router: Router,
    watcher: Watcher,
) {
    let service = TowerToHyperService::new(router);
    let slot = Arc::clone(&taken.slot);
    let service = service_fn(move |request: hyper::Request<Incoming>| {
        let answering = Answering::begin(&slot);
        let answer = service.call(request.map(|body| DrainOnDrop(Body::new(body))));
        async move {
            let answer = answer.await?;
            Ok::<_, !>(answer.map(|body| Counted {
                body,
                _answering: answering,
            }))
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_WITHIN)
        .max_buf_size(LARGEST_HEAD)
        .serve_connection(TokioIo::new(stream), service);
    tokio::select! {
        // A client that breaks off, or sends nonsense, is no event.
        _ = watcher.watch(connection) => {}
        () = taken.slot.leave.notified() => {}
    }
}

/// All connections.
struct Slots {
    all: Mutex<Vec<Arc<Slot>>>,
    may_wait: Semaphore,
}

/// One connection.
struct Slot {
    address: IpAddr,
    /// Since when it has waited for a request. `None` while one is answered.
    waits_since: Mutex<Option<Instant>>,
    /// Told when it has to make room.
    leave: Notify,
}

/// A slot that is given back at the end of the connection.
struct Taken {
    slot: Arc<Slot>,
    slots: Arc<Slots>,
}

impl Drop for Taken {
    fn drop(&mut self) {
        lock(&self.slots.all).retain(|slot| !Arc::ptr_eq(slot, &self.slot));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Slots {
    /// A slot for one more connection, once there is one. `None` if that takes too long, or too
    /// many wait already.
    async fn wait(slots: &Arc<Self>, address: IpAddr) -> Option<Taken> {
        if let Some(taken) = Slots::take(slots, address) {
            return Some(taken);
        }
        let _waits = slots.may_wait.try_acquire().ok()?;
        let turn = async {
            loop {
                tokio::time::sleep(LOOK_AGAIN).await;
                if let Some(taken) = Slots::take(slots, address) {
                    return taken;
                }
            }
        };
        tokio::time::timeout(TURN_WITHIN, turn).await.ok()
    }

    /// A slot for one more connection. `None` if all others are busy with requests.
    fn take(slots: &Arc<Self>, address: IpAddr) -> Option<Taken> {
        let mut all = lock(&slots.all);
        let of_address = all.iter().filter(|slot| slot.address == address).count();
        if of_address >= PER_ADDRESS {
            make_room(&mut all, |slot| slot.address == address)?;
        } else if all.len() >= IN_ALL {
            make_room(&mut all, |_| true)?;
        }
        let slot = Arc::new(Slot {
            address,
            waits_since: Mutex::new(Some(Instant::now())),
            leave: Notify::new(),
        });
        all.push(Arc::clone(&slot));
        let slots = Arc::clone(slots);
        Some(Taken { slot, slots })
    }
}

/// Ends the connection that has waited longest for a request.
fn make_room(all: &mut Vec<Arc<Slot>>, may_leave: impl Fn(&Slot) -> bool) -> Option<()> {
    let may_leave = all.iter().enumerate().filter(|(_, slot)| may_leave(slot));
    let waiting =
        may_leave.filter_map(|(place, slot)| Some(((*lock(&slot.waits_since))?, place)));
    let (_, place) = waiting.min()?;
    all.swap_remove(place).leave.notify_one();
    Some(())
}

/// A request is being answered, to the last byte of the answer.
struct Answering(Arc<Slot>);

impl Answering {
    fn begin(slot: &Arc<Slot>) -> Self {
        *lock(&slot.waits_since) = None;
        Answering(Arc::clone(slot))
    }
}

impl Drop for Answering {
    fn drop(&mut self) {
        *lock(&self.0.waits_since) = Some(Instant::now());
    }
}

/// The body of an answer.
struct Counted {
    body: Body,
    _answering: Answering,
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
