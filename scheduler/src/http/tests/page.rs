//! Tests the web UI: what it shows, who may sign in, and which requests it accepts.

use etcd_api::What;
use etcd_planner::commands::operations;
use etcd_planner::model::state::Goal;
use etcd_planner::model::state::TargetId;
use etcd_planner::waiting::Cause;

use super::*;
use crate::adapters::store::StoredTarget;
use crate::options_gate::target::target;
use crate::state::commands::Mode;
use crate::telemetry::events::NewEvent;

mod parts;

const SCRIPT_INJECTION: &str = "<script>alert('x')</script>";

/// A simulated browser. If it has a token, it signs in and sends the session cookie with each
/// request.
struct Browser<'a> {
    service: &'a Service,
    token: Option<&'static str>,
}

impl Browser<'_> {
    async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        form: &str,
    ) -> Answer {
        let mut request = Request::builder().method(method).uri(path);
        request = request.header(header::HOST, "10.0.0.5:8080");
        request =
            request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(token) = self.token {
            let cookie = self.cookie(token).await;
            request = request.header(header::COOKIE, format!("other=1; {cookie}"));
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::from(form.to_owned())).unwrap();
        let response = router(self.service.state.clone()).oneshot(request).await;
        let (parts, body) = response.unwrap().into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        Answer {
            status: parts.status.as_u16(),
            headers: parts.headers,
            body: String::from_utf8(body.to_vec()).unwrap(),
        }
    }

    async fn get(&self, path: &str) -> Answer {
        self.send("GET", path, &[], "").await
    }

    /// Posts a form with the scheduler's own origin, as the web UI does.
    async fn post(&self, path: &str, form: &str) -> Answer {
        let same_origin = [("origin", "http://10.0.0.5:8080")];
        self.send("POST", path, &same_origin, form).await
    }

    async fn cookie(&self, token: &str) -> String {
        let anonymous = Browser {
            service: self.service,
            token: None,
        };
        let form = format!("token={token}");
        let answer = Box::pin(anonymous.post("/page/sign-in", &form)).await;
        assert_eq!(answer.status, 303, "{}", answer.body);
        let cookie = answer.header(header::SET_COOKIE).to_owned();
        let (pair, rest) = cookie.split_once("; ").unwrap();
        // The cookie has no `Path` attribute, so browsers restrict it to the path of the web UI.
        assert_eq!(rest, "Max-Age=43200; HttpOnly; SameSite=Strict");
        pair.to_owned()
    }
}

fn read_only_browser(service: &Service) -> Browser<'_> {
    let token = Some("read-read-read-read");
    Browser { service, token }
}

fn anonymous_browser(service: &Service) -> Browser<'_> {
    let token = None;
    Browser { service, token }
}

#[tokio::test]
async fn the_first_sentence_and_what_is_waited_for() {
    let service = healthy();
    let answer = read_only_browser(&service).get("/page/").await;
    assert_eq!(answer.status, 200);
    for part in [
        "3 of 3 voters healthy; tolerates 1 failure; no backup yet",
        "Nothing is in progress, and nothing waits.",
        "agent-1.example",
        "href=\"pod?name=etcd-1\"",
    ] {
        assert!(answer.body.contains(part), "{part}: {}", answer.body);
    }
    let service = deploying();
    let answer = read_only_browser(&service).get("/page/").await;
    let why = "no offer is suitable: hostname UNIQUE (2 agents refused)";
    assert!(answer.body.contains(why), "{}", answer.body);
    let answer = read_only_browser(&service)
        .get("/page/pod?name=etcd-2")
        .await;
    assert!(answer.body.contains(why), "{}", answer.body);
    assert_eq!(
        read_only_browser(&service)
            .get("/page/pod?name=x")
            .await
            .status,
        404
    );
    let answer = anonymous_browser(&service).get("/").await;
    assert_eq!(answer.header(header::LOCATION), "page/");
}

/// The Content Security Policy allows only the web UI's own files to run, so that an escaping bug
/// cannot lead to script injection.
#[tokio::test]
async fn the_browser_is_told_to_run_nothing_else() {
    let service = healthy();
    let answer = read_only_browser(&service).get("/page/").await;
    let policy = answer.header(header::CONTENT_SECURITY_POLICY);
    assert!(policy.starts_with("default-src 'none'"), "{policy}");
    assert!(!policy.contains("unsafe"), "{policy}");
    for part in [" style=", " onclick=", "=\"http", "=\"/"] {
        assert!(!answer.body.contains(part), "{part}: {}", answer.body);
    }
    let tag = answer.header(header::ETAG);
    let if_none_match = [("if-none-match", tag)];
    let again = read_only_browser(&service)
        .send("GET", "/page/", &if_none_match, "")
        .await;
    assert_eq!((again.status, again.body.as_str()), (304, ""));
    for file in ["style.css", "script.js", "icon.svg"] {
        let path = format!("/page/files/{file}");
        assert_eq!(
            anonymous_browser(&service).get(&path).await.status,
            200,
            "{file}"
        );
    }
}

#[tokio::test]
async fn names_and_reasons_are_text() {
    let mut model = samples::healthy_model();
    let pod = model.state.edit_slots().get_mut(SlotName::of(1)).unwrap();
    pod.edit_placement().hostname.0 = SCRIPT_INJECTION.to_owned();
    let why = Cause::Silent(SCRIPT_INJECTION.to_owned());
    let waiting = BTreeMap::from([(SlotName::of(1), WaitingReason::NotHealthy { why })]);
    let published = samples::published_with(&model, waiting, None);
    let service = Service::showing(published);
    let event = NewEvent::of_service(What::OperatorRequest {
        request: SCRIPT_INJECTION.to_owned(),
        taken: true,
    });
    let event = event.because(Some(SCRIPT_INJECTION));
    service.state.events.add(vec![event], samples::NOW);
    for path in ["/page/", "/page/pod?name=etcd-1"] {
        let body = read_only_browser(&service).get(path).await.body;
        assert!(!body.contains("<script>"), "{body}");
        assert!(body.contains("&lt;script&gt;alert("), "{body}");
    }
    let missing = "/page/pod?name=%3Cscript%3E";
    let body = read_only_browser(&service).get(missing).await.body;
    assert!(body.contains("Pod &lt;script&gt; not found"), "{body}");
}

#[tokio::test]
async fn signing_in() {
    let service = healthy();
    let answer = anonymous_browser(&service).get("/page/").await;
    assert_eq!(answer.status, 401);
    assert!(
        answer.body.contains("action=\"sign-in\""),
        "{}",
        answer.body
    );
    assert!(!answer.body.contains("role=\"alert\""), "{}", answer.body);
    let wrong = "token=wrong-wrong-wrong";
    let answer = anonymous_browser(&service)
        .post("/page/sign-in", wrong)
        .await;
    assert_eq!(answer.status, 401);
    let why = "The scheduler does not know this token.";
    assert!(answer.body.contains(why), "{}", answer.body);
    let sets_cookie = |answer: &Answer| answer.headers.contains_key(header::SET_COOKIE);
    assert!(!sets_cookie(&answer));
    let answer = read_only_browser(&service).post("/page/sign-out", "").await;
    let cookie = answer.header(header::SET_COOKIE);
    assert!(
        cookie.starts_with("etcd-token8080=; Max-Age=0;"),
        "{cookie}"
    );
    // The session cookie is valid only for the web UI, not for the API.
    assert_eq!(
        read_only_browser(&service).get("/v1/status").await.status,
        401
    );
    let secure = [("origin", "https://10.0.0.5:8080")];
    let form = "token=read-read-read-read";
    let anonymous = anonymous_browser(&service);
    let answer = anonymous.send("POST", "/page/sign-in", &secure, form).await;
    assert!(answer.header(header::SET_COOKIE).ends_with("; Secure"));
}

#[tokio::test]
async fn other_sites_send_nothing() {
    let service = healthy();
    let form = "token=read-read-read-read";
    for (headers, expected) in [
        (&[("origin", "http://10.0.0.5:8080")][..], 303),
        (&[("sec-fetch-site", "same-origin")], 303),
        (&[], 403),
        (&[("origin", "null")], 403),
        // Another port on the same host is a different origin.
        (&[("origin", "http://10.0.0.5:9090")], 403),
        (
            &[
                ("origin", "http://10.0.0.5:8080"),
                ("sec-fetch-site", "same-site"),
            ],
            403,
        ),
    ] {
        let anonymous = anonymous_browser(&service);
        let answer = anonymous.send("POST", "/page/sign-in", headers, form).await;
        assert_eq!(answer.status, expected, "{headers:?}");
    }
    // A cross-site request is refused even with a valid token, because Admin Router would add the
    // logged-in user's token.
    let foreign = [("authorization", WRITE), ("sec-fetch-site", "cross-site")];
    let restart = "/v1/pod/etcd-0/restart";
    let answer = anonymous_browser(&service)
        .send("POST", restart, &foreign, "")
        .await;
    let why = "Another web page sent this request, so nothing was done.";
    assert_eq!(
        (answer.status, &*answer.json()["message"].to_string()),
        (403, &*format!("{why:?}"))
    );
}

/// If the API requires no tokens, the web UI is read-only, because the sender of a command would be
/// unknown.
#[tokio::test]
async fn an_open_scheduler_is_only_shown() {
    let mut service = healthy();
    service.state.access = Arc::new(Access::Open);
    let answer = anonymous_browser(&service).get("/page/").await;
    assert_eq!(answer.status, 200);
    assert!(!answer.body.contains("action=\"ask\""), "{}", answer.body);
    let restart = "do=restart&on=etcd-1";
    let answer = anonymous_browser(&service).post("/page/do", restart).await;
    assert_eq!(answer.status, 403);
    assert!(answer.body.contains("Set scheduler.token_file"));
}

/// Spawns a fake event loop that accepts every command. Returns the list in which it records each
/// command's text and whether it was a preview.
fn accept_commands(service: &mut Service) -> Arc<std::sync::Mutex<Vec<(String, bool)>>> {
    let mut commands = std::mem::replace(&mut service.commands, Orders::channel().1);
    let received_commands = Arc::new(std::sync::Mutex::new(Vec::new()));
    let recorder = Arc::clone(&received_commands);
    tokio::spawn(async move {
        while let Some(order) = commands.recv().await {
            let prefix = if order.mode == Mode::DryRun {
                "dry run: "
            } else {
                ""
            };
            let entry = (
                format!("{prefix}{}", order.command),
                order.mode == Mode::Preview,
            );
            recorder.lock().unwrap().push(entry);
            order
                .reply
                .send(Ok(crate::state::commands::Accepted::without_operation(
                    Some(SCRIPT_INJECTION.to_owned()),
                )))
                .unwrap();
        }
    });
    received_commands
}

#[tokio::test]
async fn an_action_is_shown_before_it_is_done() {
    let mut service = healthy();
    let received_commands = accept_commands(&mut service);
    let token = Some("write-write-write");
    let writer = Browser {
        service: &service,
        token,
    };
    let pod = writer.get("/page/pod?name=etcd-1").await.body;
    assert!(pod.contains("value=\"replace\""), "{pod}");
    let replace = "do=replace&on=etcd-1";
    let answer = writer.get(&format!("/page/ask?{replace}")).await;
    assert!(answer.body.contains("&lt;script&gt;"), "{}", answer.body);
    let answer = writer.post("/page/do", replace).await;
    assert_eq!(answer.status, 400, "nobody has confirmed it");
    let sure = format!("{replace}&sure=yes");
    assert_eq!(writer.post("/page/do", &sure).await.status, 303);
    let command = "replace etcd-1".to_owned();
    let expected = [(command.clone(), true), (command, false)];
    assert_eq!(*received_commands.lock().unwrap(), expected);
    let unknown = writer.get("/page/ask?do=jump&on=etcd-1").await;
    assert_eq!(unknown.status, 404);
}

/// Each button of the web UI sends the same command as the corresponding API route.
#[tokio::test]
async fn buttons_and_routes_come_from_the_table() {
    let mut service = healthy();
    let received_commands = accept_commands(&mut service);
    let token = Some("write-write-write");
    let writer = Browser {
        service: &service,
        token,
    };
    let buttons = [
        ("restart", "etcd-1", "", "restart etcd-1 in place"),
        ("replace", "etcd-1", "", "replace etcd-1"),
        ("reset", "etcd-1", "", "replace etcd-1 in place"),
        ("keep", "etcd-1", "", "cancel the replacement of etcd-1"),
        ("pause", "etcd-1", "", "pause etcd-1"),
        ("resume", "etcd-1", "", "resume etcd-1"),
        ("drain", "h", "", "drain agent h"),
        ("start", "deploy", "", "start plan deploy"),
        ("interrupt", "deploy", "", "interrupt plan deploy"),
        ("continue", "deploy", "", "continue plan deploy"),
        ("defragment", "", "", "defragment all members"),
        (
            "free-space",
            "",
            r#"{"FREE_SPACE": "true"}"#,
            "compact all history and defragment",
        ),
        ("restore", "7", r#"{"BACKUP": "7"}"#, "restore backup 7"),
    ];
    for (name, subject, body, expected) in buttons {
        writer
            .post("/page/do", &format!("do={name}&on={subject}&sure=yes"))
            .await;
        let method = if name == "keep" { "DELETE" } else { "POST" };
        let path = match name {
            "keep" => format!("/v1/pod/{subject}/replace"),
            "drain" => format!("/v1/agents/{subject}/drain"),
            "start" | "interrupt" | "continue" => format!("/v1/plans/{subject}/{name}"),
            "defragment" | "free-space" => "/v1/plans/maintenance/start".to_owned(),
            "restore" => "/v1/plans/restore/start".to_owned(),
            _ => format!("/v1/pod/{subject}/{name}"),
        };
        service
            .ask_with(method, &path, Some(WRITE), body.into())
            .await;
        let received = std::mem::take(&mut *received_commands.lock().unwrap());
        assert_eq!(received, vec![(expected.to_owned(), false); 2]);
    }
    for (path, status) in [
        ("/v1/uninstall?service=etcd&skip_lost_agents=true", 200),
        ("/v1/agents/h/gone?dry_run=true", 200),
        ("/v1/agents/h/gone?dry_run=true&host=other", 400),
        ("/v1/uninstall", 400),
        ("/v1/uninstall?service=", 400),
        ("/v1/agents/h/gone?dry_run", 400),
        ("/v1/agents/h/gone?dry_run=true&dry_run=false", 400),
        ("/v1/pod/etcd-1/replace?place=here", 400),
    ] {
        assert_eq!(
            service.ask("POST", path, Some(WRITE)).await.status,
            status,
            "{path}"
        );
    }
    let expected = ["uninstall etcd", "dry run: mark agent h as gone"];
    assert_eq!(
        *received_commands.lock().unwrap(),
        expected.map(|it| (it.to_owned(), false))
    );
}

#[tokio::test]
async fn only_the_result_of_a_dry_run_says_that_it_is_one() {
    let mut service = healthy();
    let _commands = accept_commands(&mut service);
    for is_dry_run in [true, false] {
        let reseed = json!({"POD": "etcd-1", "DRY_RUN": is_dry_run.to_string()});
        let in_query = |path| (format!("{path}?dry_run={is_dry_run}"), String::new());
        for (path, body) in [
            in_query("/v1/pod/etcd-1/replace"),
            in_query("/v1/agents/h/gone"),
            in_query("/v1/agents/h/drain"),
            ("/v1/plans/restore/start".to_owned(), reseed.to_string()),
        ] {
            let answer = service
                .ask_with("POST", &path, Some(WRITE), body.into())
                .await;
            assert_eq!(answer.status, 200, "{path}: {}", answer.body);
            let expected = is_dry_run.then_some(json!(true));
            assert_eq!(answer.json().get("dry_run"), expected.as_ref(), "{path}");
        }
    }
}

/// Stores a change of options in which `etcd.heartbeat_interval` went from 150 ms in the previous
/// target to 200 ms in the current one.
fn store_options_change(service: &Service) {
    let previous_id = TargetId("before".to_owned());
    let current_id = service.state.published().target_id.clone();
    for (id, interval) in [(&previous_id, 150), (&current_id, 200)] {
        let mut options = samples::options();
        options.etcd.heartbeat_interval.0 = interval;
        options.backup.credentials = Some("https://vault/hunter2".to_owned());
        let stored = StoredTarget {
            target: target(&options, samples::target().program),
            options: serde_json::to_value(&options).unwrap(),
            given: Some(json!({"etcd": {"heartbeat_interval": interval}})),
            defaults_revision: 0,
            etcd_choice: None,
        };
        service.state.store.put_sample_target(id, &stored).unwrap();
    }
    let mut published = Published::clone(&service.state.published());
    *published.state.edit_target() = current_id;
    published.state.edit_previous_targets().before_last_change = Some(previous_id);
    service.publisher.send_replace(Arc::new(published));
}

#[tokio::test]
async fn back_to_the_previous_options() {
    const BUTTON: &str = "Back to the previous options";
    let mut service = healthy();
    let received_commands = accept_commands(&mut service);
    let token = Some("write-write-write");
    let writer = Browser {
        service: &service,
        token,
    };
    store_options_change(&service);
    let options_page = read_only_browser(&service).get("/page/options").await;
    assert!(!options_page.body.contains(BUTTON), "{}", options_page.body);
    let options_page = writer.get("/page/options").await;
    assert!(options_page.body.contains(BUTTON), "{}", options_page.body);
    let preview = writer.post("/page/options", "previous=show").await.body;
    let meaning = "<code>200 ms</code> becomes <code>150 ms</code>";
    assert!(preview.contains(meaning), "{preview}");
    assert!(
        preview.contains("name=\"previous\" value=\"change\""),
        "{preview}"
    );
    assert!(received_commands.lock().unwrap().is_empty());
    let done = writer.post("/page/options", "previous=change").await;
    assert_eq!(
        (done.status, received_commands.lock().unwrap().len()),
        (303, 1)
    );
}

#[tokio::test]
async fn a_form_that_was_left_open_undoes_no_change_of_somebody_else() {
    let service = healthy();
    let writer = Browser {
        service: &service,
        token: Some("write-write-write"),
    };
    store_options_change(&service);
    let form = writer.get("/page/options").await.body;
    let current = &service.state.published().target_id.0;
    assert!(
        form.contains(&format!("name=\"shown\" value=\"{current}\"")),
        "{form}"
    );

    let fields = "shown=before&etcd.heartbeat_interval=150&backup.keep_last=9";
    let preview = writer.post("/page/options", fields).await.body;
    assert!(preview.contains("<h2>backup.keep_last</h2>"), "{preview}");
    // Ignores the hidden form behind the back button, which contains every field that was
    // submitted.
    let (confirmed, _) = preview.split_once("<form id=\"typed\"").unwrap();
    assert!(!confirmed.contains("heartbeat_interval"), "{preview}");
}

#[tokio::test]
async fn readers_see_no_buttons_and_change_nothing() {
    let mut service = healthy();
    let received_commands = accept_commands(&mut service);
    let reader = read_only_browser(&service);
    for path in ["/page/", "/page/pod?name=etcd-1", "/page/backups"] {
        let answer = reader.get(path).await;
        assert_eq!(answer.status, 200, "{path}");
        assert!(!answer.body.contains("action=\"ask\""), "{path}");
    }
    let restart = "do=restart&on=etcd-1";
    let asked = reader.get(&format!("/page/ask?{restart}")).await;
    let sent = reader.post("/page/do", restart).await;
    let options = reader.post("/page/options", "node.count=5").await;
    assert_eq!([asked.status, sent.status, options.status], [403; 3]);
    assert!(received_commands.lock().unwrap().is_empty());
}

#[tokio::test]
async fn the_overview_shows_each_operation_and_then_its_result() {
    let mut model = samples::healthy_model();
    let id = operations::add(&mut model, "take backup 7".to_owned(), "alice", Goal::Job);
    let overview = async |model: &etcd_planner::Model| {
        let service =
            Service::showing(samples::published_with(model, BTreeMap::new(), None));
        read_only_browser(&service).get("/page/").await.body
    };
    let page = overview(&model).await;
    assert!(page.contains("running</span> take backup 7"), "{page}");
    assert!(!page.contains("Nothing is in progress"), "{page}");

    operations::finish_job(&mut model, id, Err(SCRIPT_INJECTION.to_owned()));
    let page = overview(&model).await;
    assert!(
        page.contains("failed</span> take backup 7: &lt;script&gt;"),
        "{page}"
    );
}

#[tokio::test]
async fn a_sign_in_returns_to_its_page_and_never_to_another_site() {
    let service = healthy();
    let anonymous = anonymous_browser(&service);
    let form = anonymous.get("/page/pod?name=etcd-1").await.body;
    assert!(
        form.contains(r#"name="page" value="pod?name=etcd-1""#),
        "{form}"
    );
    let form = anonymous.get("/page/download/7").await.body;
    for part in [
        r#"action="../sign-in""#,
        r#"href="../files/style.css""#,
        r#"name="page" value="backups""#,
    ] {
        assert!(form.contains(part), "{part}: {form}");
    }
    for (page, location) in [
        ("backups", "./backups"),
        ("//x.example", ".///x.example"),
        ("a%0Ab", "./"),
    ] {
        let form = format!("token=read-read-read-read&page={page}");
        let answer = anonymous.post("/page/sign-in", &form).await;
        assert_eq!(answer.header(header::LOCATION), location);
    }
    assert!(
        read_only_browser(&service)
            .get("/page/")
            .await
            .body
            .contains("You may read")
    );
}

#[tokio::test]
async fn a_backup_that_is_gone_is_refused_on_a_page() {
    let mut service = healthy();
    let _commands = accept_commands(&mut service);
    let writer = Browser {
        service: &service,
        token: Some("write-write-write"),
    };
    let download = writer.get("/page/download/20270101-000000").await;
    assert_eq!(download.status, 404);
    assert!(
        download.body.contains("<h1>This was not done</h1>"),
        "{}",
        download.body
    );
    let preview = writer
        .get("/page/ask?do=restore&on=20270101-000000")
        .await
        .body;
    assert!(
        preview.contains("Not possible now.") && !preview.contains("action=\"do\""),
        "{preview}"
    );
}

#[tokio::test]
async fn the_page_of_a_member_that_has_left_says_so_and_stays_live() {
    let answer = read_only_browser(&healthy())
        .get("/page/pod?name=etcd-1-leaving")
        .await;
    assert_eq!(answer.status, 404);
    assert!(
        answer
            .body
            .contains("data-live><h1>etcd-1-leaving: the member has left"),
        "{}",
        answer.body
    );
}

#[tokio::test]
async fn back_from_a_preview_keeps_what_was_typed() {
    let service = healthy();
    let writer = Browser {
        service: &service,
        token: Some("write-write-write"),
    };
    store_options_change(&service);
    let preview = writer
        .post("/page/options", "backup.keep_last=97")
        .await
        .body;
    assert!(preview.contains(r#"name="edit" value=""><input type="hidden" name="backup.keep_last" value="97""#), "{preview}");
    let form = writer
        .post("/page/options", "edit=&backup.keep_last=97")
        .await
        .body;
    assert!(
        form.contains("Show what would change") && form.contains(r#"value="97""#),
        "{form}"
    );
}

#[tokio::test]
async fn a_flag_that_a_preview_names_comes_with_its_whole_command() {
    let mut service = healthy();
    let mut commands = std::mem::replace(&mut service.commands, Orders::channel().1);
    tokio::spawn(async move {
        let remarks = Some("Agents that --to can name: h".to_owned());
        let accepted = crate::state::commands::Accepted::without_operation(remarks);
        commands
            .recv()
            .await
            .unwrap()
            .reply
            .send(Ok(accepted))
            .unwrap();
    });
    let writer = Browser {
        service: &service,
        token: Some("write-write-write"),
    };
    let page = writer.get("/page/ask?do=replace&on=etcd-1").await.body;
    assert!(
        page.contains("dcos-etcd pod replace etcd-1 --to HOST")
            && !page.contains("--force"),
        "{page}"
    );
}
