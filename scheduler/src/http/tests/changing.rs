//! `PUT /v1/configurations/target`, with a loop that does what the event loop does
//! with it.

use std::sync::Mutex;

use etcd_launch::TlsStage;
use etcd_planner::model::command::Command;
use etcd_planner::model::programs::Programs;
use etcd_planner::model::state::{FailureCause, FailureOutcome, TargetId, UpdateFailure};

use super::*;
use crate::adapters::marathon::Marathon;
use crate::adapters::store::StoredTarget;
use crate::options_gate::target::target;

mod protections;
mod secrets;

const TARGET: &str = "/v1/configurations/target";

/// A service whose target was made from options, and its loop.
struct Changing {
    state: ApiState,
    model: Arc<Mutex<Model>>,
    published: watch::Sender<Arc<Published>>,
    _service_directory: TempDir,
}

fn first_target(program: Programs) -> StoredTarget {
    let options = samples::options();
    StoredTarget {
        target: target(&options, program),
        options: serde_json::to_value(&options).unwrap(),
        given: Some(json!({"scheduler": {"etcd_dir": options.scheduler.etcd_dir}})),
        defaults_revision: etcd_config::DEFAULTS_REVISION,
        etcd_choice: Some(Default::default()),
    }
}

impl Changing {
    fn new() -> Self {
        Changing::started_by(None)
    }

    fn started_by(marathon_app: Option<&str>) -> Self {
        Changing::with_target(marathon_app, |_| {})
    }

    fn with_target(marathon_app: Option<&str>, change: fn(&mut StoredTarget)) -> Self {
        let mut model = samples::healthy_model();
        let Service {
            mut state,
            mut commands,
            publisher: sender,
            _directory,
        } = Service::of(&model);
        let mut wanted = first_target(state.artifacts.served().clone());
        change(&mut wanted);
        state
            .store
            .put_sample_target(&wanted.id(), &wanted)
            .unwrap();
        model.target_id = wanted.id();
        model.target = wanted.target;
        state.start_options = Arc::new(StartOptions {
            options: samples::options(),
            given: GivenOptions::default(),
            marathon: Marathon::new(|name| {
                let app = marathon_app.filter(|_| name == "MARATHON_APP_ID");
                app.map(str::to_owned)
            }),
        });
        sender.send_replace(Arc::new(samples::published(&model)));
        let model = Arc::new(Mutex::new(model));
        let owned = Arc::clone(&model);
        let published = sender.clone();
        tokio::spawn(async move {
            while let Some(order) = commands.recv().await {
                let answer = judge(&mut owned.lock().unwrap(), order.command);
                sender.send_replace(Arc::new(samples::published(&owned.lock().unwrap())));
                order
                    .reply
                    .send(answer.map(|()| Default::default()))
                    .unwrap();
            }
        });
        Changing {
            state,
            model,
            published,
            _service_directory: _directory,
        }
    }

    async fn send(
        &self,
        method: &str,
        path: &str,
        if_match: Option<&str>,
        body: Vec<u8>,
    ) -> Answer {
        let mut request = Request::builder().method(method).uri(path);
        request = request.header(header::AUTHORIZATION, WRITE);
        if let Some(tag) = if_match {
            request = request.header(header::IF_MATCH, tag);
        }
        let response = router(self.state.clone())
            .oneshot(request.body(Body::from(body)).unwrap())
            .await
            .unwrap();
        let (parts, body) = response.into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        Answer {
            status: parts.status.as_u16(),
            headers: parts.headers,
            body: String::from_utf8(body.to_vec()).unwrap(),
        }
    }

    async fn put(&self, query: &str, if_match: Option<&str>, body: &Value) -> Answer {
        let path = format!("{TARGET}{query}");
        self.send("PUT", &path, if_match, body.to_string().into_bytes())
            .await
    }

    async fn get(&self, path: &str) -> Answer {
        self.send("GET", path, None, Vec::new()).await
    }

    /// Leaves no running member, so that no request makes the scheduler connect to a sample's address.
    fn without_tasks(self) -> Self {
        self.change_model(|model| {
            for slot in model.state.edit_slots().values_mut() {
                *slot.edit_launch() = None;
            }
        });
        self
    }

    /// Gives all members the current target.
    fn complete_update(&self) {
        self.change_model(|model| {
            for slot in model.state.edit_slots().values_mut() {
                *slot.edit_launch_config() =
                    Some(model.target.launch_config(model.target.tls));
                let placement = slot.edit_placement();
                placement.needs = model.target.needs;
                placement.user = Some(model.target.user.clone());
            }
        });
    }

    /// Has the trial refuse the current target.
    fn fail_update(&self) {
        self.change_model(|model| {
            let slot = model.state.edit_slots().values_mut().next().unwrap();
            *slot.edit_update_failure() = Some(UpdateFailure {
                target: model.target_id.clone(),
                why: "the trial refused it".to_owned(),
                cause: FailureCause::Configuration,
                outcome: FailureOutcome::RolledBack,
            });
        });
    }

    fn change_model(&self, change: impl FnOnce(&mut Model)) {
        let mut model = self.model.lock().unwrap();
        change(&mut model);
        let published = Arc::new(samples::published(&model));
        self.published.send_replace(published);
    }

    async fn set(&self, options: Value) {
        let answer = self.put("", None, &options).await;
        assert_eq!(answer.status, 200, "{}", answer.body);
    }

    async fn cancel(&self) -> Answer {
        self.put("?previous=true", None, &json!({})).await
    }

    /// The first remedy for the failed update in `status`.
    async fn advice(&self) -> Option<String> {
        let status: etcd_api::ServiceStatus =
            serde_json::from_value(self.get("/v1/status").await.json()).unwrap();
        let mut conditions = status.conditions.into_iter();
        let failure = conditions
            .find(|condition| condition.code == etcd_conditions::Code::UpdateFailed)?;
        Some(failure.remedies[0].text.clone())
    }

    fn members(&self) -> u16 {
        self.model.lock().unwrap().target.members
    }
}

/// As the event loop does.
fn judge(model: &mut Model, command: Command) -> Result<(), CommandRefusal> {
    let Command::ChangeTarget {
        from,
        id,
        target,
        previous,
        options,
    } = command
    else {
        panic!("not asked for here: {command}");
    };
    if from.is_some_and(|from| from != model.target_id) {
        return Err(CommandRefusal::TargetChanged(model.target_id.clone()));
    }
    model.apply(
        Command::ChangeTarget {
            id,
            target,
            previous,
            options,
            from: None,
        }
        .by("alice"),
        samples::NOW,
    );
    Ok(())
}

fn count(members: u64) -> Value {
    json!({"node": {"count": members}})
}

#[tokio::test]
async fn a_change_and_what_is_told_of_it() {
    let service = Changing::new();
    let tag = service.get(TARGET).await.header(header::ETAG).to_owned();
    let tried = service.put("?dry_run=true", None, &count(5)).await;
    assert_eq!((tried.status, service.members()), (200, 3));
    assert_eq!(tried.header(header::ETAG), tag);
    let mut body = count(5);
    body["node"]["mem"] = json!(2048);
    let done = service.put("", Some(&tag), &body).await;
    assert_eq!((done.status, service.members()), (200, 5), "{}", done.body);
    let told = done.json();
    assert_eq!(
        format!("\"{}\"", told["previous_id"].as_str().unwrap()),
        tag
    );
    assert_eq!(
        done.header(header::ETAG),
        format!("\"{}\"", told["target_id"].as_str().unwrap())
    );
    assert_eq!(
        told["changes"],
        json!([
            {"option": "node.count", "from": 3, "to": 5, "class": "scale",
             "meaning": "members are added or removed, one at a time"},
            {"option": "node.mem", "from": 1024, "to": 2048, "unit": "MB", "class": "resize",
             "meaning": "members are restarted in place, one at a time, if their agents have \
              enough resources"},
        ])
    );
    // The leader is the last.
    assert_eq!(told["restarts_members"], json!(true));
    let order = told["order"].as_array().unwrap();
    // The sample's members run another etcd, so the added ones join with that, and restart afterwards.
    assert_eq!(order[3..], [json!("etcd-3"), json!("etcd-4")]);
    let leader = samples::published(&service.model.lock().unwrap())
        .status
        .health
        .leader
        .unwrap();
    let last = order[2].as_str().unwrap();
    let last: SlotName = last.parse().unwrap();
    let model = service.model.lock().unwrap().clone();
    let member = model.state.slots()[last]
        .membership()
        .enrolled()
        .unwrap()
        .member_id;
    assert_eq!(member, leader);

    let options = service.get("/v1/configurations/target/options").await;
    assert_eq!(
        options.json()["given"],
        json!({"node": {"count": 5, "mem": 2048}, "scheduler": {"etcd_dir": "/opt/etcd"}})
    );
    assert_eq!(options.json()["options"]["node"]["mem"], json!(2048));
    assert_eq!(options.header(header::ETAG), done.header(header::ETAG));
    let old = tag.trim_matches('"');
    let diff = service
        .get(&format!("/v1/configurations/{old}/diff/target"))
        .await
        .json();
    assert_eq!(diff["changes"], told["changes"]);
    assert_eq!(diff["restarts_members"], json!(true));

    // Nothing to do is done.
    let again = service.put("", None, &body).await;
    assert_eq!(again.status, 200);
    assert_eq!(again.json()["changes"], json!([]));
    assert_eq!(again.json()["target_id"], told["target_id"]);
    // In place of what was given.
    let replaced = service
        .put("?replace=true", None, &json!({"node": {"count": 5}}))
        .await;
    assert_eq!(replaced.json()["changes"][0]["option"], json!("node.mem"));
}

#[tokio::test]
async fn changes_that_are_not_taken() {
    let service = Changing::new();
    let before = service.model.lock().unwrap().target_id.clone();
    for (body, status, code, words) in [
        ("{", 400, "not_understood", "request:1:1: invalid JSON"),
        ("", 400, "not_understood", "it is empty"),
        ("\u{1}\u{2}", 400, "not_understood", "not UTF-8 text"),
        ("7", 400, "not_understood", "the whole file is 7"),
        (
            r#"{"node": {"count": "5"}}"#,
            400,
            "not_understood",
            "without quotes",
        ),
        (
            r#"{"node": {"size": 5}}"#,
            400,
            "not_understood",
            "no option node.size",
        ),
        (
            r#"{"node": {"cpus": 1, "cpus": 2}}"#,
            400,
            "not_understood",
            "node.cpus is given twice",
        ),
        (
            r#"{"etcd": {"election_timeout": 60}}"#,
            400,
            "refused",
            "etcd.election_timeout = 60 is refused; allowed",
        ),
        (
            r#"{"node": {"count": 1}}"#,
            409,
            "refused",
            "node.count = 1 is refused; ",
        ),
        (
            r#"{"scheduler": {"listen": "127.0.0.1:1"}}"#,
            409,
            "refused",
            "restart the scheduler with scheduler.listen",
        ),
    ] {
        let answer = service
            .send("PUT", TARGET, None, body.as_bytes().to_vec())
            .await;
        assert_eq!(answer.status, status, "{body}: {}", answer.body);
        let refused: etcd_api::configurations::ChangeRefused =
            serde_json::from_str(&answer.body).unwrap();
        assert_eq!(refused.code, code, "{body}");
        assert!(refused.message.contains(words), "{body}: {refused:?}");
        assert!(!refused.reasons.is_empty(), "{body}");
    }
    let many = r#"{"service": {"name": "x"}, "node": {"count": 1}}"#;
    let answer = service.send("PUT", TARGET, None, many.into()).await;
    let options: Vec<Value> = answer.json()["reasons"]
        .as_array()
        .unwrap()
        .iter()
        .map(|reason| reason["option"].clone())
        .collect();
    assert_eq!(options, ["service.name", "node.count"]);
    for (bytes, status) in [(1024 * 1024, 400), (1024 * 1024 + 1, 413)] {
        let answer = service.send("PUT", TARGET, None, vec![b' '; bytes]).await;
        assert_eq!(answer.status, status, "{bytes}");
    }
    for tag in ["\"another\"", "", "W/\"x\"", "\"a\", \"b\""] {
        let answer = service.put("", Some(tag), &count(5)).await;
        assert_eq!(answer.status, 412, "{tag}");
    }
    assert_eq!(service.model.lock().unwrap().target_id, before);
    let star = service.put("", Some("*"), &count(5)).await;
    assert_eq!((star.status, service.members()), (200, 5));
}

/// Of changes that were made looking at the same target, one is taken.
#[tokio::test]
async fn one_of_many_at_once_is_taken() {
    let service = Arc::new(Changing::new());
    let tag = service.get(TARGET).await.header(header::ETAG).to_owned();
    let asked = [5, 7, 9, 5, 7, 9].map(|members| {
        let (service, tag) = (Arc::clone(&service), tag.clone());
        tokio::spawn(async move {
            let answer = service.put("", Some(&tag), &count(members)).await;
            (answer.status, members)
        })
    });
    let mut taken = Vec::new();
    for asked in asked {
        match asked.await.unwrap() {
            (200, members) => taken.push(members),
            // One command fits into this service's queue.
            (status, _) => assert!([412, 503].contains(&status), "{status}"),
        }
    }
    // Two that ask for the same are one target.
    taken.dedup();
    assert_eq!(taken, [u64::from(service.members())]);
}

#[tokio::test]
async fn under_marathon_dcos_keeps_the_options() {
    let service = Changing::started_by(Some("/team/etcd"));
    let answer = service.put("", None, &count(5)).await;
    assert_eq!(answer.status, 409);
    assert_eq!(answer.json()["code"], json!("managed_elsewhere"));
    assert!(
        answer.body.contains("scheduler as /team/etcd"),
        "{}",
        answer.body
    );
    let tried = service.put("?dry_run=true", None, &count(5)).await;
    assert_eq!((tried.status, service.members()), (200, 3));
}

#[tokio::test]
async fn cancel_does_not_reach_past_a_change_that_the_start_refused() {
    let mut service = Changing::new();
    let changed = json!({"etcd": {"heartbeat_interval": 200}});
    assert_eq!(service.put("", None, &changed).await.status, 200);
    let mut model = service.model.lock().unwrap().clone();
    model.observed.target_errors = vec!["refused".to_owned()];
    let (_sender, published) =
        tokio::sync::watch::channel(Arc::new(samples::published(&model)));
    service.state.published = published;
    let path = format!("{TARGET}?previous=true");
    let refused = service.send("PUT", &path, None, Vec::new()).await;
    assert_eq!(refused.json()["code"], "no_previous");
}

#[tokio::test]
async fn a_scale_in_to_the_earlier_count_can_be_cancelled_once() {
    let service = Changing::new();
    let shrink = json!({"node": {"count": 1}, "service": {"allow_scale_in": true}});
    for options in [&shrink, &json!({"node": {"count": 3}}), &shrink] {
        let answer = service.put("", None, options).await;
        assert_eq!(answer.status, 200, "{}", answer.body);
    }
    let cancel = async || service.put("?previous=true", None, &json!({})).await;
    let answer = cancel().await;
    assert_eq!(
        (answer.status, service.members()),
        (200, 3),
        "{}",
        answer.body
    );
    assert_eq!(cancel().await.json()["code"], "no_previous");
}

#[tokio::test]
async fn one_step_back() {
    let service = Changing::new();
    // etcd-1 already has what comes next, and the others have what is there.
    let programs = service.state.artifacts.served().clone();
    for pod in service
        .model
        .lock()
        .unwrap()
        .state
        .edit_slots()
        .values_mut()
    {
        let index = pod.name();
        let mut options = samples::options();
        options.etcd.heartbeat_interval.0 = if index.pod().0 == 1 { 200 } else { 100 };
        *pod.edit_launch_config() =
            Some(target(&options, programs.clone()).launch_config(TlsStage::Off));
    }
    let back = async |query: &str| {
        let path = format!("{TARGET}?previous=true{query}");
        service.send("PUT", &path, None, Vec::new()).await
    };
    let none = back("").await;
    assert_eq!(
        (none.status, &none.json()["code"]),
        (409, &json!("no_previous"))
    );

    let changed = json!({"etcd": {"heartbeat_interval": 200}});
    assert_eq!(service.put("", None, &changed).await.status, 200);
    let tried = back("&dry_run=true").await.json();
    assert_eq!(tried["changes"][0]["to"], json!(100));
    assert_eq!(tried["order"], json!(["etcd-1"]));
    assert_eq!(back("").await.status, 200);
    let options = service.get("/v1/configurations/target/options").await;
    assert_eq!(
        options.json()["given"],
        json!({"scheduler": {"etcd_dir": "/opt/etcd"}})
    );
    assert_eq!(back("").await.status, 409, "it was already rolled back");

    assert_eq!(service.put("", None, &count(5)).await.status, 200);
    assert_eq!(
        (back("").await.status, service.members()),
        (200, 3),
        "no new member votes"
    );
    let refused = service.put("", None, &count(1)).await;
    assert_eq!((refused.status, service.members()), (409, 3));
    assert!(refused.body.contains("allow_scale_in"), "{}", refused.body);
}

#[tokio::test]
async fn cancel_ends_a_failure_that_an_unrelated_change_has_followed() {
    for fails_before_next_change in [true, false] {
        let service = Changing::new();
        service
            .set(json!({"etcd": {"heartbeat_interval": 120}}))
            .await;
        service.complete_update();
        let working = service.state.published().target.clone();
        service
            .set(json!({"service": {"user": "nosuchuser"}}))
            .await;
        if fails_before_next_change {
            service.fail_update();
        }
        service.set(json!({"backup": {"schedule": "86400"}})).await;
        service.fail_update();

        assert!(
            service
                .advice()
                .await
                .unwrap()
                .ends_with("run `update cancel`")
        );
        let cancelled = service.cancel().await;
        assert_eq!(cancelled.status, 200, "{}", cancelled.body);
        assert_eq!(service.state.published().target, working);
        assert_eq!(service.advice().await, None);
        assert_eq!(service.cancel().await.status, 409, "it would fail again");
    }
}

#[tokio::test]
async fn a_rollback_needs_no_approval_but_the_next_update_does() {
    let service = Changing::new();
    service
        .set(json!({"service": {"update_strategy": "serial-canary"}}))
        .await;
    service.complete_update();
    let tuned = json!({"etcd": {"heartbeat_interval": 170}});
    let waits_for_approval = |answer: Answer| {
        assert_eq!(answer.status, 200, "{}", answer.body);
        let waits = answer.json()["waits_for"]
            .to_string()
            .contains("plan resume update");
        assert_eq!(
            service
                .state
                .published()
                .state
                .previous_targets()
                .is_rollback,
            !waits
        );
        waits
    };
    assert!(waits_for_approval(service.put("", None, &tuned).await));
    service.change_model(|model| {
        for slot in model.state.edit_slots().values_mut().take(2) {
            *slot.edit_launch_config() =
                Some(model.target.launch_config(model.target.tls));
        }
    });
    assert!(!waits_for_approval(service.cancel().await));
    let other = json!({"etcd": {"heartbeat_interval": 180}});
    assert!(waits_for_approval(service.put("", None, &other).await));
}

#[tokio::test]
async fn cancel_ends_the_failure_of_a_rollback() {
    let service = Changing::new();
    service.complete_update();
    service.set(json!({"service": {"user": "nobody"}})).await;
    service.complete_update();
    assert_eq!(service.cancel().await.status, 200);
    service.fail_update();
    assert_eq!(service.cancel().await.status, 200);
    assert_eq!(service.state.published().target.user, "nobody");
}

#[tokio::test]
async fn a_cancel_that_would_be_refused_is_not_advised() {
    let service = Changing::new();
    service.complete_update();
    service
        .set(json!({"service": {"user": "nosuchuser"}}))
        .await;
    service.fail_update();
    assert_eq!(service.cancel().await.status, 200);
    service.fail_update();
    let advice = service.advice().await.unwrap();
    assert!(!advice.contains("update cancel"), "{advice}");
    let refused = service.cancel().await;
    assert_eq!(refused.json()["code"], "no_previous");
    assert!(refused.body.contains(&advice), "{}", refused.body);
}

#[tokio::test]
async fn diffs_of_what_is_not_there() {
    let service = Changing::new();
    let none = "00000000-0000-0000-0000-000000000000";
    for (path, status) in [
        ("target/diff/target".to_owned(), 200),
        (format!("{none}/diff/target"), 404),
        (format!("target/diff/{none}"), 404),
        ("7/diff/target".to_owned(), 400),
    ] {
        let answer = service.get(&format!("/v1/configurations/{path}")).await;
        assert_eq!(answer.status, status, "{path}: {}", answer.body);
    }
    let other = StoredTarget {
        options: json!({"node": {"of": "another release"}}),
        ..first_target(service.state.artifacts.served().clone())
    };
    let id: TargetId = other.id();
    service.state.store.put_sample_target(&id, &other).unwrap();
    let path = format!("/v1/configurations/target/diff/{}", id.0);
    let answer = service.get(&path).await;
    assert_eq!(answer.status, 409);
    assert_eq!(answer.json()["code"], json!("other_release"));
}

#[tokio::test]
async fn readers_change_nothing() {
    let service = healthy();
    for (token, status) in [(None, 401), (Some(READ), 403)] {
        let answer = service.ask("PUT", TARGET, token).await;
        assert_eq!(answer.status, status);
    }
}

#[tokio::test]
async fn costly_options_get_a_short_refusal() {
    let service = Changing::new();
    let pattern = "hostname:LIKE:((a{1000}){1000}){1000}";
    let long_flag = format!("--name={}", "a".repeat(50_000));
    for (options, reason) in [
        (
            json!({"node": {"placement_constraint": pattern}}),
            "at most",
        ),
        (
            json!({"etcd": {"extra_flags": vec!["--a"; 60_000]}}),
            "at most",
        ),
        (
            json!({"etcd": {"extra_flags": long_flag}}),
            "cannot be passed on",
        ),
    ] {
        let Answer { status, body, .. } =
            service.put("?dry_run=true", None, &options).await;
        assert_eq!(status, 400);
        assert!(body.contains(reason) && body.len() < 5000, "{body}");
    }
}

#[tokio::test]
async fn unreadable_options_can_only_be_replaced() {
    for (app, later_status) in [(None, 200), (Some("/etcd"), 409)] {
        let service = Changing::with_target(app, |stored| {
            stored.options = json!("of another release");
            stored.target.members = 5;
        });
        let merged = service.put("?dry_run=true", None, &count(7)).await;
        assert!(merged.body.contains("--replace"), "{}", merged.body);
        let smaller = service.put("?replace=true", None, &count(1)).await;
        assert!(smaller.body.contains("allow_scale_in"), "{}", smaller.body);
        assert_eq!(service.members(), 5);

        let replaced = service.put("?replace=true", None, &count(7)).await;
        assert_eq!(
            replaced.json()["replaces_unreadable"],
            true,
            "{}",
            replaced.body
        );
        assert_eq!(service.members(), 7);
        let later = service.put("?replace=true", None, &count(7)).await;
        assert_eq!(later.status, later_status);
    }
}

#[tokio::test]
async fn a_switch_is_true_or_false() {
    let service = Changing::new();
    for query in ["?replace=0", "?previous=no", "?dry_run=", "?replace=False"] {
        let answer = service.put(query, None, &count(5)).await;
        assert_eq!((answer.status, service.members()), (400, 3), "{query}");
    }
    let query = "?replace=false&previous=false&dry_run=false";
    let answer = service.put(query, None, &count(5)).await;
    assert_eq!((answer.status, service.members()), (200, 5));
}
