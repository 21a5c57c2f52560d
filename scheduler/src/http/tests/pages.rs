//! Endpoints, state, health, status, metrics.

use etcd_planner::model::state::{FailureCause, FailureOutcome, UpdateFailure};
use etcd_planner::model::target::{Network, VirtualNetwork};

use super::*;

#[tokio::test]
async fn endpoints() {
    let service = healthy();
    assert_eq!(service.get("/v1/endpoints").await.json(), json!(["api"]));
    let names = |index: u16| {
        format!("etcd-{index}-node.etcd.autoip.dcos.thisdcos.directory:2379")
    };
    assert_eq!(
        service.get("/v1/endpoints/api").await.json(),
        json!({
            "address": ["127.0.0.2:2379", "127.0.0.3:2379", "127.0.0.4:2379"],
            "dns": [names(0), names(1), names(2)],
            "mesos_dns": ([0, 1, 2].map(|n| format!("etcd-{n}-node.etcd.mesos:2379"))),
            "vip": "api.etcd.l4lb.thisdcos.directory:2379",
        })
    );
    assert_eq!(service.get("/v1/endpoints/x").await.status, 404);
    let targets = service.get("/v1/metrics/targets").await.json();
    let labels = json!({"__scheme__": "http", "pod": "etcd-1", "service": "etcd"});
    let second = json!({"targets": ["127.0.0.3:2379"], "labels": labels});
    assert_eq!(targets[1], second);

    let service = deploying();
    assert_eq!(service.get("/v1/endpoints").await.json(), json!([]));
    let answer = service.get("/v1/endpoints/api").await;
    assert_eq!(answer.status, 404);
    assert!(answer.body.contains("has not formed"), "{}", answer.body);

    let mut options = samples::options();
    options.service.name = "/team.a/etcd".parse().unwrap();
    options.service.virtual_network_domain = "example.org".to_owned();
    let mut model = samples::healthy_model();
    // This member is still on the network of before.
    let pod = model.state.edit_slots().get_mut(SlotName::of(1)).unwrap();
    pod.edit_placement().network = Some(Network::Virtual(VirtualNetwork {
        name: "dcos".into(),
        labels: Vec::new(),
        maps_ports: false,
        dns_domain: "etcd.example.net".into(),
    }));
    let mut service = Service::of(&model);
    service.state.options = Arc::new(options);
    let endpoint = service.get("/v1/endpoints/api").await.json();
    assert_eq!(
        endpoint["vip"],
        "api.team.aetcd.l4lb.thisdcos.directory:2379"
    );
    assert_eq!(
        endpoint["dns"],
        json!([
            "etcd-0-node.team.aetcd.example.org:2379",
            "etcd-1-node.etcd.example.net:2379",
            "etcd-2-node.team.aetcd.example.org:2379",
        ])
    );
}

#[tokio::test]
async fn state() {
    let service = healthy();
    assert_eq!(
        service.get("/v1/state/frameworkId").await.json(),
        json!([samples::FRAMEWORK_ID])
    );
    assert_eq!(service.get("/v1/state/properties").await.json(), json!([]));
    assert_eq!(service.get("/v1/state/properties/x").await.status, 404);

    let mut model = samples::healthy_model();
    *model.state.edit_framework_id() = None;
    *model.state.edit_cluster() = Cluster::default();
    model.observed.mesos = MesosLink::Disconnected {
        why: "no answer".into(),
    };
    let service = Service::of(&model);
    assert_eq!(service.get("/v1/state/frameworkId").await.status, 404);
    assert_eq!(service.get("/v1/health").await.status, 318);
}

#[tokio::test]
async fn health() {
    #[track_caller]
    fn check(answer: &Answer, code: u16) {
        assert_eq!(answer.status, code);
        assert_eq!(answer.json(), json!({"value": code}));
    }
    check(&healthy().get("/v1/health").await, 200);
    check(&deploying().get("/v1/health").await, 202);
    check(&Service::of(&recovering()).get("/v1/health").await, 203);

    let mut published = samples::published(&samples::healthy_model());
    published.status.plans[0].phases[0].steps[0].status =
        etcd_planner::plans::Status::Delayed;
    check(&Service::showing(published).get("/v1/health").await, 208);

    let answer = deploying().get("/v1/health?verbose").await.json();
    let reasons: Vec<&str> = answer["reasons"]
        .as_array()
        .unwrap()
        .iter()
        .map(|reason| reason.as_str().unwrap())
        .collect();
    assert_eq!(
        *reasons.last().unwrap(),
        "Priority 3. Status Code 202 is TRUE, Steps: Total(3) Pending(0) Prepared(1) \
         Starting(0) Started(0) Completed(2) Delayed(0)"
    );
    let head = healthy().ask("HEAD", "/v1/health", Some(READ)).await;
    assert_eq!((head.status, head.body.as_str()), (200, ""));
}

#[tokio::test]
async fn quorum_fails_unless_a_majority_is_seen_to_be_healthy() {
    assert_eq!(healthy().get("/v1/quorum").await.status, 200);
    assert_eq!(deploying().get("/v1/quorum").await.status, 503);

    let mut model = recovering();
    assert_eq!(Service::of(&model).get("/v1/quorum").await.status, 200);
    model.update_seen(SlotName::of(2), |observed| observed.set_probe(None));
    let answer = Service::of(&model).get("/v1/quorum").await;
    assert_eq!(answer.status, 503, "{}", answer.body);
}

#[tokio::test]
async fn dcos_gets_the_code_of_its_web_ui_and_nothing_else() {
    let mut failed_update = samples::healthy_model();
    let target = failed_update.target_id.clone();
    let slot = failed_update
        .state
        .edit_slots()
        .get_mut(SlotName::of(1))
        .unwrap();
    *slot.edit_update_failure() = Some(UpdateFailure {
        target,
        why: "etcd exited 3 times in a row".into(),
        cause: FailureCause::Configuration,
        outcome: FailureOutcome::RolledBack,
    });
    let mut forming = samples::healthy_model();
    let incarnation = forming.state.cluster().incarnation().unwrap().clone();
    *forming.state.edit_cluster() = Cluster::bootstrapping(incarnation);
    let mut without_quorum = recovering();
    let end = without_quorum.state.slots()[SlotName::of(1)]
        .launch()
        .cloned()
        .unwrap()
        .end;
    let slot = without_quorum
        .state
        .edit_slots()
        .get_mut(SlotName::of(2))
        .unwrap();
    slot.edit_launch().as_mut().unwrap().end = end;
    without_quorum.update_seen(SlotName::of(2), |seen| {
        seen.task = None;
        seen.set_probe(None);
    });
    without_quorum.update_seen(SlotName::of(0), |seen| {
        let answer = seen.probe_mut().unwrap().answer.as_mut().unwrap();
        (answer.leader, answer.linearizable) = (None, false);
    });
    without_quorum.observed.without_quorum_since =
        Some(samples::NOW.minus(Duration::from_secs(60)));

    for (what, service, code) in [
        ("a deployment", Service::of(&forming), 202),
        ("a deployment without room", deploying(), 204),
        ("a healthy cluster", healthy(), 200),
        ("a failed update", Service::of(&failed_update), 206),
        ("a lost member", Service::of(&recovering()), 205),
        ("a lost quorum", Service::of(&without_quorum), 503),
    ] {
        let answer = service.ask("GET", "/v1/dcos-status", None).await;
        assert_eq!((answer.status, answer.body.as_str()), (code, ""), "{what}");
    }
}

#[tokio::test]
async fn livez_is_open_and_sees_a_loop_that_hangs() {
    let answer = healthy().ask("GET", "/v1/livez", None).await;
    assert_eq!((answer.status, answer.body.as_str()), (200, "ok"));
    let mut published = samples::published(&samples::healthy_model());
    published.taken = std::time::Instant::now() - Duration::from_secs(3600);
    let answer = Service::showing(published)
        .ask("GET", "/v1/livez", None)
        .await;
    assert_eq!(answer.status, 503);
    let seconds = answer
        .body
        .split(' ')
        .find_map(|word| word.parse::<u64>().ok());
    assert!(matches!(seconds, Some(3600..3660)), "{}", answer.body);
}

#[tokio::test]
async fn the_status_page() {
    let body = healthy().get("/v1/status").await.body;
    let status: etcd_api::ServiceStatus = serde_json::from_str(&body).unwrap();
    let value: Value = serde_json::from_str(&body).unwrap();
    assert_eq!(status.service, "etcd");
    assert_eq!(value["mesos"]["state"], "connected");
    assert_eq!(value["mesos"]["offers_suppressed"], true);
    assert_eq!(value["cluster"]["state"], "formed");
    assert_eq!(value["cluster"]["cluster_id"], "c1");
    assert_eq!(value["leader"], json!({"member_id": "b0", "pod": "etcd-0"}));
    assert_eq!(
        value["pods"][1],
        json!({
            "name": "etcd-1",
            "host": "agent-1.example",
            "address": "127.0.0.3",
            "client_url": "http://127.0.0.3:2379",
            "task_id": "etcd__etcd-1-node__1",
            "task_state": "TASK_RUNNING",
            "executor": null,
            "member_id": "b1",
            "role": "voter",
            "healthy": true,
            "serves": true,
            "leader": false,
            "probed_at_ms": samples::NOW.0,
            "etcd_version": "3.4.23",
            "db_size_bytes": 20480,
            "db_size_in_use_bytes": 16384,
            "db_quota_bytes": 2_147_483_648u64,
            "disk_free_bytes": 10_737_418_240u64,
            "raft_term": 2,
            "raft_index": 11,
            "alarms": [],
            "probe_error": null,
            "waiting": null,
            "failures": {"in_a_row": 0, "last": null, "retry_at_ms": null},
            "down_since_ms": null,
            "replaced_from_ms": null,
            "member": {
                "state": "serving",
                "since_ms": null,
                "restarts": 0,
                "last_restart_ms": null,
                "lag_entries": 0,
            },
        })
    );
    assert_eq!(value["pods"][0]["leader"], true);
    assert_eq!(
        value["plans"][0],
        json!({
            "name": "deploy", "status": "COMPLETE",
            "complete_steps": 3, "total_steps": 3, "waiting": null,
        })
    );
    assert!(
        status
            .warnings
            .iter()
            .any(|text| text.contains("3.4.23 has a known data bug")),
        "{:?}",
        status.warnings
    );
    // Whoever knows the token can start a member of this cluster.
    assert!(!body.contains("5d1c"), "{body}");
}

#[tokio::test]
async fn the_status_page_of_trouble() {
    let value = deploying().get("/v1/status").await.json();
    assert_eq!(value["cluster"]["state"], "forming");
    assert_eq!(value["pods"][0]["role"], "founder");
    assert_eq!(value["pods"][2]["role"], "absent");
    assert_eq!(
        value["pods"][2]["waiting"],
        json!({
            "code": "no_suitable_offer",
            "text": "no offer is suitable: hostname UNIQUE (2 agents refused)",
        })
    );

    let mut model = samples::healthy_model();
    model.observed.mesos = MesosLink::Disconnected {
        why: "connection refused".into(),
    };
    model.update_seen(SlotName::of(0), |it| {
        it.set_probe(Some(Probe {
            at: Timestamp(1),
            answer: Err("deadline exceeded".into()),
        }))
    });
    model.observed.unknown_reservations = ["r-9".to_owned()].into();
    let value = Service::of(&model).get("/v1/status").await.json();
    assert_eq!(value["mesos"]["state"], "disconnected");
    assert_eq!(value["mesos"]["why"], "connection refused");
    assert_eq!(value["pods"][0]["probe_error"], "deadline exceeded");
    assert_eq!(value["pods"][0]["etcd_version"], Value::Null);
    assert_eq!(value["pods"][0]["healthy"], false);
    let warnings = value["warnings"].to_string();
    assert!(warnings.contains("Reservation r-9"), "{warnings}");
}

#[tokio::test]
async fn metrics() {
    let service = deploying();
    let metrics = &service.state.metrics;
    metrics.note_offers(5);
    metrics.note_effect_issued(&etcd_planner::Effect::Suppress);
    metrics.note_task_status("TASK_RUNNING");
    metrics.note_mesos_call("SUPPRESS");
    metrics.note_turn(Duration::from_micros(300));
    service.get("/v1/pod").await;
    let answer = service.get("/v1/metrics/prometheus").await;
    assert!(
        answer
            .header(header::CONTENT_TYPE)
            .starts_with("application/openmetrics-text")
    );
    for line in [
        "etcd_scheduler_offers_received_total 5",
        "etcd_scheduler_suppresses_total 1",
        "etcd_scheduler_task_status_total{state=\"task_running\"} 1",
        "etcd_scheduler_mesos_calls_total{type=\"SUPPRESS\"} 1",
        "etcd_scheduler_effects_total{name=\"suppress\",outcome=\"issued\"} 1",
        "etcd_scheduler_turn_duration_seconds_count 1",
        "etcd_scheduler_api_requests_total{method=\"GET\",status=\"200\"} 1",
        "etcd_scheduler_members 3",
        "etcd_scheduler_healthy_voters 2",
        "etcd_scheduler_plan_status{plan=\"deploy\"} 2",
        "etcd_scheduler_plan_status{plan=\"recovery\"} 0",
        "etcd_scheduler_waiting{reason=\"no_suitable_offer\"} 1",
        "etcd_scheduler_is_suppressed 1",
    ] {
        assert!(
            answer.body.lines().any(|found| found == line),
            "{line} is not in\n{}",
            answer.body
        );
    }
    assert!(answer.body.ends_with("# EOF\n"));
    // Each name is described once, or Prometheus refuses the page.
    let mut described: Vec<&str> = answer
        .body
        .lines()
        .filter(|line| line.starts_with("# TYPE"))
        .collect();
    let all = described.len();
    described.sort_unstable();
    described.dedup();
    assert_eq!(described.len(), all);

    let codahale = service.get("/v1/metrics").await.json();
    assert_eq!(codahale["gauges"]["is_suppressed"], json!({"value": true}));
    assert_eq!(
        codahale["gauges"]["plan_status.deploy"],
        json!({"value": 2})
    );
    assert_eq!(codahale["counters"]["offers.received"], json!({"count": 5}));
    assert_eq!(
        codahale["counters"]["task_status.task_running"],
        json!({"count": 1})
    );
}

#[tokio::test]
async fn a_slow_disk_is_named_while_it_is_slow() {
    let service = healthy();
    for (sum, count, is_slow) in
        [(5.0, 20.0, true), (5.0, 900.0, false), (0.25, 1.0, false)]
    {
        let written = [(
            SlotName::of(1),
            crate::adapters::members::metrics_page::HistogramTotals { sum, count },
        )];
        service.state.history.record_sample(
            &service.state.published(),
            written.into(),
            None,
        );
        let status = service.get("/v1/status").await.body;
        assert_eq!(status.contains("was slow"), is_slow, "{status}");
        let said =
            "The disk of etcd-1 was slow in the last minute: a WAL fsync took 250 ms";
        assert_eq!(status.contains(said), is_slow, "{status}");
    }
}
