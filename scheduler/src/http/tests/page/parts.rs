//! Tests the content of the web UI's sections: the next step, the events, a pod's page and the
//! options form.

use super::*;

fn read_write_browser(service: &Service) -> Browser<'_> {
    let token = Some("write-write-write");
    Browser { service, token }
}

/// Returns the part of `text` between the first `from` and the next `to`.
#[track_caller]
fn between<'a>(text: &'a str, from: &str, to: &str) -> &'a str {
    let (_, rest) = text.split_once(from).expect(from);
    rest.split_once(to).expect(to).0
}

#[tokio::test]
async fn the_next_step_follows_the_headline() {
    let body = read_write_browser(&healthy()).get("/page/").await.body;
    assert!(!body.contains("Next step"), "{body}");
    let mut model = samples::healthy_model();
    for probe in model.observed.probes_mut() {
        let answer = probe.answer.as_mut().unwrap();
        answer.errors = vec!["memberID:177 alarm:NOSPACE ".into()];
        answer.version = "3.7.5".into();
        answer.db_size_bytes = samples::target().tuning.quota_backend_bytes;
    }
    let service = Service::of(&model);
    let body = read_write_browser(&service).get("/page/").await.body;
    let banner = between(&body, "class=\"safety bad\"", "</header>");
    let step = between(banner, "</h1>", "</p>");
    let advice = "Next step: </strong>Run <span class=\"copy\"><code tabindex=\"0\">dcos-etcd defragment --free-space</code>";
    assert!(step.contains(advice), "{step}");
    assert!(banner.contains("value=\"free-space\""), "{banner}");
}

#[tokio::test]
async fn without_a_quorum_nothing_is_in_sync_or_offered_to_stop() {
    let mut model = samples::healthy_model();
    for probe in model.observed.probes_mut() {
        let answer = probe.answer.as_mut().unwrap();
        answer.leader = None;
        answer.linearizable = false;
    }
    let with_quorum = read_write_browser(&healthy()).get("/page/").await.body;
    let without = read_write_browser(&Service::of(&model))
        .get("/page/")
        .await
        .body;
    for part in ["in sync", "Restart all", ">Drain<", ">Back up<"] {
        assert!(
            with_quorum.contains(part) && !without.contains(part),
            "{part}: {without}"
        );
    }
}

#[tokio::test]
async fn a_cause_is_shown_once() {
    let mut model = samples::healthy_model();
    model.update_seen(SlotName::of(1), |seen| {
        seen.task.as_mut().unwrap().state = TaskState::Unreachable;
        seen.probe_mut().unwrap().answer = Err("no answer".into());
    });
    let page = overview_after_a_pass(&model).await;
    assert!(page.contains("Next step"), "{page}");
    assert_eq!(page.matches("is unreachable").count(), 1, "{page}");
}

async fn overview_after_a_pass(model: &etcd_planner::Model) -> String {
    let pass_context = etcd_planner::Turn {
        now: samples::NOW,
        entropy: Default::default(),
        identify_initial_members: crate::simulation::world::identify,
    };
    let decision = etcd_planner::plan(model, &pass_context);
    let published =
        samples::published_with(model, decision.waiting, decision.service_waiting);
    let page = read_write_browser(&Service::showing(published))
        .get("/page/")
        .await
        .body;
    between(&page, "<body", "</body>").to_owned()
}

#[tokio::test]
async fn an_outage_has_one_count_of_voters_and_each_remedy_once() {
    let mut model = samples::healthy_model();
    for pod in [SlotName::of(1), SlotName::of(2)] {
        model.update_seen(pod, |seen| {
            seen.task.as_mut().unwrap().state = TaskState::Unreachable;
            seen.probe_mut().unwrap().answer = Err("no answer".into());
        });
    }
    model.update_seen(SlotName::of(0), |seen| {
        let answer = seen.probe_mut().unwrap().answer.as_mut().unwrap();
        (answer.leader, answer.linearizable) = (None, false);
    });
    let page = overview_after_a_pass(&model).await;
    assert!(page.contains("No quorum: 1 of 3 voters are up"), "{page}");
    assert_eq!(page.matches(" of 3 voters").count(), 1, "{page}");
    assert_eq!(page.matches("Bring back 1 of").count(), 1, "{page}");
    for command in ["agent gone ", r#"<code tabindex="0">dcos-etcd agent gone "#] {
        assert_eq!(
            page.matches(command).count(),
            2,
            "one for each host: {page}"
        );
    }
}

#[tokio::test]
async fn a_serious_warning_is_red_and_the_banner_is_not_green() {
    let mut model = samples::healthy_model();
    for probe in model.observed.probes_mut() {
        probe.answer.as_mut().unwrap().version = "3.5.0".to_owned();
    }
    let body = read_write_browser(&Service::of(&model))
        .get("/page/")
        .await
        .body;
    assert!(body.contains("class=\"safety busy\""), "{body}");
    let warnings = between(&body, "class=\"warnings\"", "</ul>");
    assert!(warnings.contains("class=\"mark serious\""), "{warnings}");
}

#[tokio::test]
async fn the_overview_has_20_lines_of_events() {
    let service = healthy();
    for _ in 0..30 {
        log_restart_request(&service, 0, 0);
    }
    let body = read_only_browser(&service).get("/page/").await.body;
    assert_eq!(body.matches("class=\"event\"").count(), 20);
    assert!(body.contains("Older events"), "{body}");
}

#[tokio::test]
async fn the_footer_has_the_release() {
    let service = healthy();
    let body = read_write_browser(&service).get("/page/").await.body;
    let footer = between(&body, "<footer>", "</footer>");
    assert!(footer.contains(env!("CARGO_PKG_VERSION")), "{footer}");
}

/// Logs an operator's request to restart `pod`, followed by `events` events that are attributed to
/// it. Returns the sequence number of the request.
fn log_restart_request(service: &Service, pod: u16, events: usize) -> u64 {
    let log = &service.state.events;
    let request = format!("restart etcd-{pod}");
    let pod_event = |what, follows| NewEvent {
        pod: Some(SlotName::of(pod)),
        follows,
        ..NewEvent::of_service(what)
    };
    let taken = true;
    let request_event = pod_event(What::OperatorRequest { request, taken }, None);
    log.add(vec![request_event], samples::NOW);
    let sequence = log.after(None, 1).newest;
    let stops = (0..events).map(|number| {
        let task_id = number.to_string();
        pod_event(What::StopAsked { task_id }, sequence)
    });
    log.add(stops.collect(), samples::NOW);
    sequence.unwrap()
}

#[tokio::test]
async fn a_request_is_one_line_and_older_events_come_on_demand() {
    let service = healthy();
    let sequences: Vec<u64> = (0..30)
        .map(|it| log_restart_request(&service, it % 2, 9))
        .collect();
    let count = |body: &str| {
        let lines = body.matches("<summary class=\"event\"").count();
        (lines, body.matches("class=\"event\"").count())
    };
    let body = read_only_browser(&service).get("/page/").await.body;
    assert_eq!(count(&body), (20, 200));
    assert!(body.contains("9 events in 0 s"), "{body}");
    let before = between(&body, "name=\"before\" value=\"", "\"");
    assert_eq!(before, sequences[10].to_string());
    let older = format!("/page/events?before={before}");
    let body = read_only_browser(&service).get(&older).await.body;
    assert_eq!(count(&body), (10, 101), "with the start of the scheduler");
    assert!(!body.contains("name=\"before\""), "{body}");
    let body = read_only_browser(&service)
        .get(&format!("{older}&pod=etcd-1"))
        .await;
    assert_eq!(count(&body.body), (5, 50));
}

#[tokio::test]
async fn the_page_of_a_pod_begins_with_its_events() {
    let service = healthy();
    log_restart_request(&service, 0, 1);
    log_restart_request(&service, 1, 1);
    let body = read_only_browser(&service)
        .get("/page/pod?name=etcd-1")
        .await
        .body;
    let first = between(&body, "<section", "</section>");
    assert!(first.contains("etcd-1 is being stopped"), "{first}");
    assert!(!first.contains("etcd-0"), "{first}");
}

#[tokio::test]
async fn sizes_have_one_unit() {
    let service = healthy();
    store_options_change(&service);
    for path in ["/page/", "/page/pod?name=etcd-1", "/page/options"] {
        let body = read_only_browser(&service).get(path).await.body;
        let words = body.split(|it: char| !it.is_ascii_alphabetic());
        let is_unit = |word: &&str| word.len() <= 3 && word.ends_with('B');
        let units: Vec<&str> = words.filter(is_unit).collect();
        assert!(!units.is_empty(), "{path}");
        assert!(units.iter().all(|it| *it == "MB"), "{path}: {units:?}");
    }
}

#[tokio::test]
async fn all_mistakes_are_beside_their_fields() {
    let service = healthy();
    store_options_change(&service);
    // The four values are: not a number, below the minimum, invalid only in combination with
    // another option, and valid.
    let form = "node.mem=much&etcd.quota=1&etcd.election_timeout=300&node.cpus=0.5";
    let answer = read_write_browser(&service)
        .post("/page/options", form)
        .await;
    assert_eq!(answer.status, 400);
    let option = |name: &str| {
        let label = format!("<label for=\"{name}\"");
        between(&answer.body, &label, "<label")
    };
    for (name, value, expected_text) in [
        ("node.mem", "much", "a whole number of MB"),
        ("etcd.quota", "1", "from 16 to"),
        ("etcd.election_timeout", "300", "heartbeat_interval"),
    ] {
        let option = option(name);
        assert!(option.contains(&format!("value=\"{value}\"")), "{option}");
        let mistake = between(option, "class=\"mistake\"", "</p>");
        assert!(mistake.contains(expected_text), "{mistake}");
        assert!(!mistake.contains("Field:") && !mistake.contains("(request)"));
    }
    assert_eq!(answer.body.matches("aria-invalid").count(), 3);
    assert!(option("node.cpus").contains("value=\"0.5\""));
}

#[tokio::test]
async fn what_cannot_be_changed_says_why() {
    let service = healthy();
    store_options_change(&service);
    let body = read_write_browser(&service).get("/page/options").await.body + "<label";
    for (name, expected_text) in [
        ("service.name", Some("Install a second service")),
        ("service.role", Some("only when it starts")),
        ("backup.credentials", Some("value=\"&lt;hidden&gt;\"")),
        ("node.mem", None),
    ] {
        let option = between(&body, &format!("<label for=\"{name}\""), "<label");
        assert_eq!(
            option.contains(" disabled"),
            expected_text.is_some(),
            "{option}"
        );
        assert!(
            option.contains(expected_text.unwrap_or_default()),
            "{option}"
        );
    }
    let body = read_only_browser(&service).get("/page/options").await.body;
    assert!(body.contains("<fieldset disabled>"), "{body}");
    assert!(body.contains("You can only read here."), "{body}");
}

#[tokio::test]
async fn a_member_that_is_down_has_no_metrics() {
    let service = Service::of(&recovering());
    let answer = service.get("/v1/pod/etcd-1/metrics").await;
    assert_eq!(answer.status, 503, "{}", answer.body);
    assert_eq!(service.get("/v1/pod/etcd-7/metrics").await.status, 404);
}
