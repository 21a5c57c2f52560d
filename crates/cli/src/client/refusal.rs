//! Error messages for error answers: the scheduler's own message if there is one, and the
//! SDK's sentences, which scripts know.

use etcd_api::configurations::ChangeRefused;
use etcd_api::dcos_commands::DcosCommands;
use etcd_api::{PlanInfo, Problem};
use serde::Deserialize;
use serde_json::Value;

use crate::client::address::Through;
use crate::client::request::Request;
use crate::failure::Refusal;
use crate::output::one_line;

pub(crate) const COMPLETE: &str = "COMPLETE";

/// A longer answer is a web page and no message.
const LONGEST_SENTENCE: usize = 2000;

/// The parts of an answer that its message needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answered<'a> {
    /// The request.
    pub(crate) request: &'a Request,
    /// The URL of the request.
    pub(crate) url: &'a str,
    /// The status.
    pub(crate) status: u16,
    /// The status' name, such as `Not Found`.
    pub(crate) reason: &'a str,
    /// The target of a redirect.
    pub(crate) location: Option<&'a str>,
    /// The body.
    pub(crate) body: &'a str,
}

impl Answered<'_> {
    /// Whether a proxy may have answered in place of the scheduler, which says why in JSON.
    pub(crate) fn may_be_of_a_proxy(&self) -> bool {
        let is_page = self.body.trim_start().starts_with('<');
        (is_page || self.status == 407 || self.status >= 500)
            && said(self.body).code.is_none()
    }
}

/// What Admin Router answers for a service that it does not know.
const NO_SERVICE: &str = "service not found";

/// What Cosmos says then.
const NO_APP: &str = "MarathonAppNotFound";

/// What to do if another server has answered.
pub(crate) const WRONG_ADDRESS: &str =
    "Is this the address of the scheduler's API? It is in the option scheduler.listen.";

/// An error of Cosmos.
#[derive(Deserialize)]
struct CosmosProblem {
    r#type: String,
    message: String,
    #[serde(default)]
    data: Value,
}

/// What Cosmos of open DC/OS answers to another package version.
const NO_UPGRADES: &str = "VersionUpgradeNotSupportedInOpen";

impl CosmosProblem {
    /// The message names no option: those of the schema, and Marathon's fields, are in `data.errors`.
    fn text(&self) -> String {
        let mut lines: Vec<String> = self.message.lines().map(one_line).collect();
        let reports = self.data["errors"].as_array().into_iter().flatten();
        // Cosmos also warns that it ignores the schema's keywords for DC/OS' web form.
        for error in reports.filter(|report| report["level"] != "warning") {
            let pointer = error["instance"]["pointer"]
                .as_str()
                .or(error["path"].as_str());
            let name = pointer
                .unwrap_or_default()
                .trim_start_matches('/')
                .replace('/', ".");
            let of_marathon = error["errors"].as_array().into_iter().flatten();
            for reason in of_marathon
                .chain([&error["message"]])
                .filter_map(Value::as_str)
            {
                let line = if name.is_empty() {
                    reason.to_owned()
                } else {
                    format!("{name}: {reason}")
                };
                lines.push(format!(
                    "- {}",
                    one_line(&etcd_config::hide_url_passwords(&line))
                ));
            }
        }
        lines.join("\n")
    }
}

/// Code and message of an error answer.
struct Said {
    code: Option<String>,
    /// None if the body is empty or a web page of a proxy.
    text: Option<String>,
}

fn said(body: &str) -> Said {
    let known = |code, text| Said {
        code: Some(code),
        text: Some(text),
    };
    if let Ok(ChangeRefused { code, reasons, .. }) = serde_json::from_str(body) {
        let reasons = reasons.iter().map(|it| one_line(&it.reason));
        let reasons: Vec<String> =
            reasons.map(|reason| format!("\n- {reason}")).collect();
        let reasons = reasons.concat();
        return known(code, format!("The service was not changed:{reasons}"));
    }
    if let Ok(Problem { code, message }) = serde_json::from_str(body) {
        return known(code, one_line(&message));
    }
    if let Ok(problem) = serde_json::from_str::<CosmosProblem>(body) {
        let text = problem.text();
        return known(problem.r#type, text);
    }
    let text = body.trim();
    let is_sentence =
        !text.is_empty() && text.len() <= LONGEST_SENTENCE && !text.starts_with('<');
    Said {
        code: None,
        text: is_sentence.then(|| one_line(text)),
    }
}

/// The error message for an error answer.
pub(crate) fn of(answered: &Answered<'_>, through: &Through) -> Refusal {
    let said = said(answered.body);
    let is_of_another = is_of_another_server(answered, &said);
    let mut text = text(answered, &said, through);
    if said.code.as_deref() == Some(NO_UPGRADES) {
        text += &upgrade_advice(answered.request).unwrap_or_default();
    }
    if is_of_another && *through == Through::Scheduler {
        text = format!("{text}\n- {WRONG_ADDRESS}");
    }
    Refusal {
        status: answered.status,
        text,
        has_no_route: has_no_route(answered, &said),
        is_wrong_address: is_of_another || said.code.as_deref() == Some(NO_APP),
        code: said.code,
    }
}

/// The commands that do what this request to Cosmos has asked for.
fn upgrade_advice(request: &Request) -> Option<String> {
    let body: Value = serde_json::from_str(request.body.as_ref()?).ok()?;
    let commands = DcosCommands::new(body["appId"].as_str()?);
    let steps = commands.upgrade(body["packageVersion"].as_str()?);
    Some(format!(
        "\n- On open DC/OS, change the Marathon app instead. Run `{}`.",
        steps.join("`,\n- then `")
    ))
}

fn has_no_route(answered: &Answered<'_>, said: &Said) -> bool {
    answered.status == 404
        && said.code.is_none()
        && said
            .text
            .as_ref()
            .is_some_and(|text| text.contains(NO_SERVICE))
}

/// The scheduler does not redirect, says what it has not found, and always has a status.
fn is_of_another_server(answered: &Answered<'_>, said: &Said) -> bool {
    let says_nothing = said.text.as_ref().is_none_or(|it| it.starts_with("404"));
    match answered.status {
        301..=308 => true,
        404 if says_nothing => true,
        400 | 404 | 405 | 501 => answered.request.path == ["v1", "status"],
        _ => false,
    }
}

fn text(answered: &Answered<'_>, said: &Said, through: &Through) -> String {
    let words = said.text.as_deref();
    let behind = |sentence: &str| match words {
        Some(words) => format!("{sentence}: {words}"),
        None => sentence.to_owned(),
    };
    let Answered { url, status, .. } = *answered;
    if let Through::AdminRouter { service, .. } = through
        && (said.code.as_deref() == Some(NO_APP) || has_no_route(answered, said))
    {
        return no_service(service);
    }
    match status {
        208 => "Cannot execute command. Command has already been issued or the plan \
                has completed"
            .to_owned(),
        301..=308 => match answered.location {
            Some(location) => format!("{url} is not the API: it redirects to {location}"),
            None => format!("{url} is not the API: it redirects elsewhere"),
        },
        401 => format!(
            "{}\n- {}",
            behind(&format!("Got 401 Unauthorized response from {url}")),
            through.token_hint()
        ),
        403 => behind(&format!("Got 403 Forbidden response from {url}")),
        404 if !is_of_another_server(answered, said) => {
            match answered.request.is_about_a_plan() {
                true => behind("Plan, phase, and/or step does not exist"),
                false => words.unwrap_or_default().to_owned(),
            }
        }
        404 => match through {
            Through::Scheduler => format!("Got 404 Not Found response from {url}"),
            Through::AdminRouter { service, .. } => format!(
                "Got 404 Not Found response from {url}:\n\
                 - The service scheduler may have been unable to find an item that was \
                 specified in your request.\n\
                 - The DC/OS cluster may have been unable to find a service named \
                 \"{service}\". Specify a service name with '--name=<name>'"
            ),
        },
        413 if said.code.is_none() => format!(
            "{}\n- A proxy, such as Admin Router, limits the size of uploads. Give --url the scheduler's own address, or restore from the backup store.",
            failed(answered, words)
        ),
        500 | 502 | 504 if said.code.is_none() => unreached(answered, words, through),
        _ => match (&said.code, words) {
            (Some(_), Some(words)) => words.to_owned(),
            _ => failed(answered, words),
        },
    }
}

/// The sentence for a plan command that changes nothing. The SDK leaves open which it is.
pub(crate) fn nothing_to_do(request: &Request, plan: &PlanInfo, is_idle: bool) -> String {
    let wanted = |kind: &str, name: &str, id: &str| {
        let wanted = request.query.iter().find(|(it, _)| *it == kind);
        wanted.is_some_and(|(_, wanted)| wanted == name || wanted == id)
    };
    let mut phases = plan.phases.iter();
    let phase = phases.find(|it| wanted("phase", &it.name, &it.id));
    let mut steps = phase.iter().flat_map(|it| &it.steps);
    let (part, status, waiting) =
        match (phase, steps.find(|it| wanted("step", &it.name, &it.id))) {
            (_, Some(step)) => ("step", &step.status, &step.waiting),
            (Some(phase), None) => ("phase", &phase.status, &phase.waiting),
            (None, None) => ("plan", &plan.status, &plan.waiting),
        };
    let is_resume = request.path.last().is_some_and(|verb| verb == "continue");
    let mut phases = plan.phases.iter();
    let awaits_operator =
        phases.find(|phase| phase.status == "WAITING" && phase.waiting.is_some());
    let why = match waiting.as_deref().map(one_line) {
        _ if status == COMPLETE => format!("The {part} has completed"),
        Some(why) if is_idle => format!("The {part} was {why}"),
        None if is_resume
            && part == "plan"
            && let Some(phase) = awaits_operator =>
        {
            format!(
                "Name the phase, which is not resumed with its plan. {}: {}",
                phase.name,
                one_line(phase.waiting.as_deref().unwrap_or_default())
            )
        }
        why if is_resume => format!(
            "The {part} is not paused: {}",
            why.unwrap_or_else(|| format!("it is {status}"))
        ),
        Some(why) => format!("Command has already been issued: {why}"),
        None => format!("Command has already been issued: the {part} is {status}"),
    };
    format!("Cannot execute command. {why}")
}

fn no_service(service: &str) -> String {
    format!(
        "DC/OS knows no service with the name '{service}':\n\
         - Was it installed less than a minute ago? Wait a bit and try again.\n\
         - Is the name right? `dcos package list` lists all names. Specify another one with \
         '--name=<name>'."
    )
}

fn unreached(answered: &Answered<'_>, words: Option<&str>, through: &Through) -> String {
    match through {
        Through::Scheduler => failed(answered, words),
        Through::AdminRouter { service, .. } => format!(
            "Could not reach the service scheduler with name '{service}':\n\
             - Was the service recently installed or updated? It may still be \
             initializing, wait a bit and try again.\n\
             - Does the scheduler keep exiting? Read its log with `{}`\n\
             - Did you provide the correct service name? Specify a different name with \
             '--name=<name>'.",
            DcosCommands::new(service).scheduler_log()
        ),
    }
}

fn failed(answered: &Answered<'_>, words: Option<&str>) -> String {
    let Answered {
        request,
        url,
        status,
        reason,
        ..
    } = *answered;
    let method = request.method.as_str();
    let mut text = format!("HTTP {method} Query for {url} failed: {status} {reason}");
    if let Some(words) = words {
        text.push_str("\nResponse: ");
        text.push_str(words);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(request: &Request, through: &Through, status: u16, body: &str) -> Refusal {
        let answered = Answered {
            request,
            url: "http://h/x",
            status,
            reason: "Reason",
            location: (status == 301).then_some("https://h/x"),
            body,
        };
        of(&answered, through)
    }

    #[test]
    fn a_proxys_upload_limit_has_advice() {
        let refusal = refused(
            &Request::post(&["v1", "backups"]),
            &Through::Scheduler,
            413,
            "<html>",
        );
        assert!(refusal.text.contains("--url"), "{}", refusal.text);
    }

    #[test]
    fn a_refusal_of_cosmos_names_its_reasons() {
        for (body, expected) in [
            (
                r#"{"type": "JsonSchemaMismatch", "message": "Options JSON failed validation", "data": {"errors": [
                    {"level": "warning", "message": "unknown keywords"},
                    {"instance": {"pointer": "/service/log_level"}, "message": "not found in enum"}]}}"#,
                "Options JSON failed validation\n- service.log_level: not found in enum",
            ),
            (
                r#"{"type": "MarathonBadResponse", "message": "Object is not valid", "data": {"errors": [
                    {"path": "/id", "errors": ["must match"]}]}}"#,
                "Object is not valid\n- id: must match",
            ),
        ] {
            let text = said(body).text.unwrap();
            assert!(text.ends_with(expected), "{text}");
        }
    }

    #[test]
    fn the_steps_of_an_upgrade_name_the_service_and_the_version() {
        let body = r#"{"appId": "team/etcd", "packageVersion": "1.7.0"}"#;
        let request = Request::cosmos("update", body.to_owned());
        let answer = r#"{"type": "VersionUpgradeNotSupportedInOpen", "message": "Enterprise only"}"#;
        let text = refused(&request, &Through::Scheduler, 400, answer).text;
        for step in DcosCommands::new("team/etcd").upgrade("1.7.0") {
            assert!(text.contains(&step), "{text}");
        }
    }

    #[test]
    fn sentences() {
        #[track_caller]
        fn check(path: &[&str], status: u16, body: &str, expected: &str) {
            let request = Request::post(path);
            let found = refused(&request, &Through::Scheduler, status, body);
            assert_eq!(found.text, expected, "{status} {body}");
        }
        let (plan, pod) = (&["v1", "plans", "x", "stop"], &["v1", "pod", "p", "y"]);
        check(
            plan,
            208,
            "Command has already been reported or completed",
            "Cannot execute command. Command has already been issued or the plan has completed",
        );
        check(
            plan,
            404,
            "Plan x not found",
            "Plan, phase, and/or step does not exist: Plan x not found",
        );
        let elsewhere =
            format!("Got 404 Not Found response from http://h/x\n- {WRONG_ADDRESS}");
        check(plan, 404, "", &elsewhere);
        check(pod, 404, "Pod p not found", "Pod p not found");
        check(pod, 404, "<html>", &elsewhere);
        check(
            pod,
            409,
            r#"{"code": "not_now", "message": "not now: etcd-1 is down"}"#,
            "not now: etcd-1 is down",
        );
        check(
            pod,
            501,
            r#"{"code": "not_implemented", "message": "nothing was changed"}"#,
            "nothing was changed",
        );
        check(
            pod,
            400,
            "bad\n\u{1b}[2Jbody",
            "HTTP POST Query for http://h/x failed: 400 Reason\nResponse: bad [2Jbody",
        );
        check(
            pod,
            503,
            "",
            "HTTP POST Query for http://h/x failed: 503 Reason",
        );
        check(
            pod,
            301,
            "",
            &format!(
                "http://h/x is not the API: it redirects to https://h/x\n- {WRONG_ADDRESS}"
            ),
        );
        check(
            pod,
            403,
            r#"{"code": "forbidden", "message": "this token may only read"}"#,
            "Got 403 Forbidden response from http://h/x: this token may only read",
        );
    }

    #[test]
    fn why_a_plan_command_changes_nothing() {
        let plan = |status: &str, waiting: Option<&str>| {
            let step = serde_json::json!({
                "id": "2", "name": "etcd-0:[node]", "status": "COMPLETE", "message": "",
            });
            let plan = serde_json::json!({
                "phases": [{"id": "1", "name": "agents", "steps": [step],
                            "strategy": "serial", "status": "STARTING"}],
                "errors": [], "strategy": "serial", "status": status, "waiting": waiting,
            });
            serde_json::from_value(plan).unwrap()
        };
        #[track_caller]
        fn check(query: [Option<&str>; 2], plan: &PlanInfo, expected: &str) {
            let request = Request::post(&["v1", "plans", "x", "interrupt"]);
            let request = request.with("phase", query[0]).with("step", query[1]);
            let expected = format!("Cannot execute command. {expected}");
            let is_idle = plan.waiting.as_deref() == Some("not started. Start it");
            assert_eq!(nothing_to_do(&request, plan, is_idle), expected);
        }
        let (whole, complete) = ([None, None], plan("COMPLETE", None));
        check(whole, &complete, "The plan has completed");
        let by_id = [Some("1"), Some("2")];
        check(by_id, &plan("STARTING", None), "The step has completed");
        check(
            [Some("agents"), None],
            &complete,
            "Command has already been issued: the phase is STARTING",
        );
        check(
            whole,
            &plan("WAITING", Some("alice has paused plan x")),
            "Command has already been issued: alice has paused plan x",
        );
        check(
            whole,
            &plan("WAITING", Some("not started. Start it")),
            "The plan was not started. Start it",
        );
        let resume = Request::post(&["v1", "plans", "x", "continue"]);
        assert_eq!(
            nothing_to_do(&resume, &plan("STARTING", None), false),
            "Cannot execute command. The plan is not paused: it is STARTING"
        );
    }

    #[test]
    fn through_admin_router_the_sdks_hints() {
        #[track_caller]
        fn check(status: u16, expected: &str) {
            let through = Through::AdminRouter {
                service: "etcd-dev".to_owned(),
                cluster: "http://h".parse().unwrap(),
            };
            let request = Request::get(&["v1", "pod"]);
            let found = refused(&request, &through, status, "<html>").text;
            assert!(found.contains(expected), "{status}: {found}");
        }
        let of_router = |path: &[&str], status: u16, body: &str| {
            let through = Through::AdminRouter {
                service: "a/etcd".to_owned(),
                cluster: "http://h".parse().unwrap(),
            };
            refused(&Request::post(path), &through, status, body).text
        };
        let (plan, cosmos) = (["v1", "plans", "x", "stop"], ["cosmos", "service"]);
        let unknown = "404 Not Found: service not found.\n";
        let sentence = "DC/OS knows no service with the name 'a/etcd'";
        assert!(of_router(&plan, 404, unknown).starts_with(sentence));
        let unknown = r#"{"type": "MarathonAppNotFound", "message": "Unable to locate"}"#;
        assert!(of_router(&cosmos, 400, unknown).starts_with(sentence));
        let unknown = of_router(&plan, 404, "Plan x not found");
        assert!(unknown.starts_with("Plan, phase"), "{unknown}");
        let page = of_router(&plan, 404, "<html>");
        assert!(page.contains("unable to find a service named"), "{page}");
        check(401, "Bad auth token? Run 'dcos auth login' to log in");
        check(502, "`dcos task log --all --lines=50 etcd-dev.`");
        check(404, "unable to find a service named \"etcd-dev\"");
        check(
            502,
            "Could not reach the service scheduler with name 'etcd-dev'",
        );
    }
}
