//! Measures the scheduler's cost of processing offers from many agents, none of which has the
//! capacity for a member.
//!
//! The Mesos master is a mock, because one machine cannot run thousands of agents. It speaks the
//! scheduler API over HTTP, and ignores all calls except `SUBSCRIBE` and `DECLINE`. The requests
//! with which a starting scheduler searches for an existing service are redirected to a real
//! master.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::post;
use etcd_tests::Service;
use etcd_tests::scheduler::PATIENCE;
use mesos_v1::scheduler::{Call, Event, event};
use mesos_v1::{recordio, v1};
use prost::Message;
use prost::bytes::BytesMut;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::{broadcast, mpsc};
use tokio::task::JoinSet;

use crate::measurement::{Measurement, Unit, milliseconds};
use crate::scheduler::cpu_ticks;
use crate::time_spent::TICK;
use crate::{Build, footprint};

const ROUNDS: u32 = 100;
const FRAMEWORK_ID: &str = "framework";

/// Measures rounds of offers from the given number of agents. `published_ms` is the CPU time per
/// round that is published in `docs/reference/benchmarks.md`.
pub(crate) async fn row(
    build: &Build,
    agents: usize,
    published_ms: f64,
) -> Result<[Measurement; 3]> {
    let mut service = Service::on_agents(3).await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    service.use_programs_in(&build.directory);
    service.set_option("scheduler", "masters", json!([listener.local_addr()?]));
    service.set_option("scheduler", "offer_collection", json!(0));
    let mut master =
        StandInMaster::start(listener, &service.cluster.master_address().to_string());
    service.start_scheduler(None)?;
    master.accept_subscription().await?;
    service
        .wait_for("it is subscribed", |status| status.mesos.since_ms.is_some())
        .await?;

    let pid = service.scheduler_pid().context("no scheduler runs")?;
    let ticks_before = cpu_ticks(pid)?;
    let mut times = Vec::new();
    for round in 0..ROUNDS {
        times.push(master.offer_until_declined(agents, round).await?);
    }
    let cpu = TICK.mul_f64(cpu_ticks(pid)? - ticks_before) / ROUNDS;
    let figure = |what: &str| format!("A round of offers from {agents} agents: {what}");
    Ok([
        Measurement::new(figure("CPU"), Unit::Milliseconds, milliseconds(&[cpu]))
            .with_goal_near(published_ms),
        Measurement::new(
            figure("until all are declined"),
            Unit::Milliseconds,
            milliseconds(&times),
        ),
        Measurement::new(
            figure("peak memory"),
            Unit::Megabytes,
            [footprint::resident_at_most(pid)?],
        ),
    ])
}

struct StandInMaster {
    events: broadcast::Sender<Bytes>,
    calls: mpsc::UnboundedReceiver<Call>,
    /// Aborts the server when dropped.
    _server: JoinSet<std::io::Result<()>>,
}

impl StandInMaster {
    fn start(listener: TcpListener, real_master: &str) -> Self {
        let events = broadcast::Sender::new(4);
        let (call_sender, calls) = mpsc::unbounded_channel();
        let redirect = |path| Redirect::temporary(&format!("//{real_master}{path}"));
        let router = Router::new()
            .route("/api/v1/scheduler", post(handle_call))
            .fallback(redirect("/api/v1"))
            .with_state(HandlerState {
                events: events.clone(),
                calls: call_sender,
                to_real_master: redirect("/api/v1/scheduler"),
            });
        let mut server = JoinSet::new();
        server.spawn(axum::serve(listener, router).into_future());
        StandInMaster {
            events,
            calls,
            _server: server,
        }
    }

    fn send(&self, event: &Event) -> Result<()> {
        let mut record = BytesMut::new();
        recordio::encode_record(&event.encode_to_vec(), &mut record);
        self.events.send(record.freeze())?;
        Ok(())
    }

    async fn next_call(&mut self, since: Instant) -> Result<Call> {
        let call = tokio::time::timeout_at((since + PATIENCE).into(), self.calls.recv());
        call.await
            .ok()
            .flatten()
            .context("the scheduler does not call the master")
    }

    async fn accept_subscription(&mut self) -> Result<()> {
        self.next_call(Instant::now()).await?;
        self.send(&Event {
            r#type: Some(event::Type::Subscribed.into()),
            subscribed: Some(event::Subscribed {
                heartbeat_interval_seconds: Some(PATIENCE.as_secs_f64()),
                framework_id: v1::FrameworkId {
                    value: FRAMEWORK_ID.into(),
                },
                ..Default::default()
            }),
            ..Default::default()
        })
    }

    async fn offer_until_declined(
        &mut self,
        agents: usize,
        round: u32,
    ) -> Result<Duration> {
        let offers = (0..agents).map(|agent| small_offer(agent, round)).collect();
        self.send(&Event {
            r#type: Some(event::Type::Offers.into()),
            offers: Some(event::Offers { offers }),
            ..Default::default()
        })?;
        let started = Instant::now();
        let mut declined = 0;
        while declined < agents {
            let call = self.next_call(started).await?;
            declined += call.decline.map_or(0, |decline| decline.offer_ids.len());
        }
        Ok(started.elapsed())
    }
}

#[derive(Clone)]
struct HandlerState {
    events: broadcast::Sender<Bytes>,
    calls: mpsc::UnboundedSender<Call>,
    to_real_master: Redirect,
}

async fn handle_call(
    State(HandlerState {
        events,
        calls,
        to_real_master,
    }): State<HandlerState>,
    body: Bytes,
) -> Result<Response, StatusCode> {
    let call = Call::decode(body).map_err(|_| StatusCode::BAD_REQUEST)?;
    let response = if let Some(subscribe) = &call.subscribe {
        if subscribe.framework_info.name.ends_with(".starting") {
            return Ok(to_real_master.into_response());
        }
        let stream =
            futures_util::stream::unfold(events.subscribe(), async |mut events| {
                Some((Ok::<_, !>(events.recv().await.ok()?), events))
            });
        let headers = [
            ("mesos-stream-id", "stream"),
            ("content-type", "application/x-protobuf"),
        ];
        (headers, Body::from_stream(stream)).into_response()
    } else {
        StatusCode::ACCEPTED.into_response()
    };
    calls
        .send(call)
        .map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(response)
}

/// Returns an offer that cannot hold a member, because it has no ports and too few CPUs.
fn small_offer(agent: usize, round: u32) -> v1::Offer {
    let scalar = |name: &str, value: f64| v1::Resource {
        name: name.into(),
        r#type: v1::value::Type::Scalar.into(),
        scalar: Some(v1::value::Scalar { value }),
        ..Default::default()
    };
    v1::Offer {
        id: v1::OfferId {
            value: format!("offer-{round}-{agent}"),
        },
        framework_id: v1::FrameworkId {
            value: FRAMEWORK_ID.into(),
        },
        allocation_info: Some(v1::resource::AllocationInfo {
            role: Some("etcd-role".into()),
        }),
        agent_id: v1::AgentId {
            value: format!("agent-{agent}"),
        },
        hostname: format!("host-{agent}"),
        resources: vec![
            scalar("cpus", 0.5),
            scalar("mem", 4096.0),
            scalar("disk", 100_000.0),
        ],
        ..Default::default()
    }
}
