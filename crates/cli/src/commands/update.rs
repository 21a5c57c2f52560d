//! `update start` and `update cancel`: other options, and what changes with them.

mod arguments;
mod history;
pub(crate) mod rollout;

use std::fs;
use std::path::Path;

use etcd_api::configurations::{ChangePreview, OptionChange};
use etcd_api::requests::configurations::ChangeOptions;
use etcd_config::load::{
    Origin, cleared, options_file_warnings, read_document, read_limited,
};
use serde_json::{Value, json};

pub(crate) use self::arguments::{UpdateArgs, UpdateCommand, run};
use crate::client::Client;
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::table::{self, Cell};
use crate::output::tree;
use crate::output::{Paint, one_line, wrap};

/// As in the SDK, these names mean the standard input.
const STANDARD_INPUT: [&str; 2] = ["stdin", "-"];

/// The SDK's sentence.
pub(crate) const NOTHING_GIVEN: &str =
    "Either --options, --set and/or --package-version must be specified";

/// The request of `update start` and `update cancel`.
///
/// # Errors
///
/// When the options cannot be read.
pub(crate) fn request(args: &UpdateArgs) -> Result<Request, Failure> {
    if args.is_cancel {
        return Ok(Request::of(&args.request()));
    }
    if args.package_version.is_some() {
        return Err(Failure::Usage(
            "--package-version works only for services that DC/OS installed. To change the \
             version, stop this scheduler and start the other version."
                .to_owned(),
        ));
    }
    let Some(options) = options(args)? else {
        return Err(Failure::Usage(NOTHING_GIVEN.to_owned()));
    };
    Ok(request_with(args, options.0, args.dry_run))
}

/// The same with options that were read.
pub(crate) fn request_with(args: &UpdateArgs, options: String, dry_run: bool) -> Request {
    // Through DC/OS, `update cancel` sends the previous options themselves.
    let request = Request::of(&ChangeOptions {
        previous: false,
        dry_run,
        ..args.request()
    })
    .with_body(options);
    match args.if_match.as_deref() {
        Some(id) => request.only_if(id),
        None => request,
    }
}

/// The options that a step back changes, as an options file, and the completed change that it undoes. Where DC/OS keeps the options, they have
/// to come from there.
///
/// # Errors
///
/// When there are no previous options, or the scheduler does not show them.
pub(crate) async fn previous(
    client: &Client,
    args: &UpdateArgs,
) -> Result<(Value, Option<String>), Failure> {
    let tried = Request::of(&ChangeOptions {
        dry_run: true,
        ..args.request()
    });
    let preview: ChangePreview = client.read(&tried).await?;
    Ok((as_file(&preview.change.changes)?, preview.undoes))
}

fn as_file(changes: &[OptionChange]) -> Result<Value, Failure> {
    let mut options = json!({});
    for OptionChange { option, to, .. } in changes {
        if to.as_str().is_some_and(|text| text.contains("://...")) {
            return Err(Failure::Usage(format!(
                "the previous {option} has a password, which the scheduler does not show. Set \
                 {option} with `update start`"
            )));
        }
        if let Some((section, key)) = option.split_once('.') {
            options[section][key] = to.clone();
        }
    }
    Ok(options)
}

/// The text of the options, and what it says: of the file, and of `--set`. `None` if neither is given.
///
/// # Errors
///
/// When they cannot be read.
pub(crate) fn options(args: &UpdateArgs) -> Result<Option<(String, Value)>, Failure> {
    let (file, set) = (args.options.as_deref().map(read).transpose()?, &args.set);
    if set.is_empty() {
        return Ok(file);
    }
    let mut options = file.map_or_else(|| json!({}), |(_, options)| options);
    for (name, text) in set {
        let Some((section, key)) = name.split_once('.') else {
            let why = format!("{name} is no option. An example is node.count=5");
            return Err(Failure::Usage(why));
        };
        // Numbers and switches are JSON. All else is a text.
        let value = match text.as_str() {
            "" => cleared(name),
            // As a number, 3.10 would be 3.1.
            _ if name == "etcd.version" && !text.starts_with('"') && text != "null" => {
                json!(text)
            }
            _ => serde_json::from_str(text).unwrap_or_else(|_| json!(text)),
        };
        let all = options.as_object_mut();
        let place = all.map(|all| all.entry(section).or_insert_with(|| json!({})));
        let Some(Value::Object(section)) = place else {
            let why = format!("{section} is no section in the options file");
            return Err(Failure::Usage(why));
        };
        section.insert(key.to_owned(), value);
    }
    Ok(Some((options.to_string(), options)))
}

/// Reads an options file. The scheduler judges the options.
///
/// # Errors
///
/// When it cannot be read, or is no JSON.
pub(crate) fn read(path: &Path) -> Result<(String, Value), Failure> {
    let named = path.to_str().unwrap_or_default();
    let bytes = if STANDARD_INPUT.contains(&named) {
        read_limited(std::io::stdin())
    } else {
        fs::File::open(path).and_then(read_limited)
    };
    let bytes = bytes.map_err(|error| {
        Failure::Usage(format!(
            "cannot read the options file {}: {error}",
            path.display()
        ))
    })?;
    read_document(&bytes, &Origin::File(path.to_owned()))
        .inspect(|_| {
            options_file_warnings(&bytes)
                .iter()
                .for_each(|line| eprintln!("{line}"))
        })
        .map_err(|why| Failure::Usage(why.to_string()))
}

/// The text for a change that was accepted, which ends with `started`, or for a dry run.
pub(crate) fn told(preview: &ChangePreview, started: &str, paint: Paint) -> String {
    let change = &preview.change;
    let mut text = String::new();
    if let Some(undoes) = &preview.undoes {
        text.push_str(&format!("{}\n\n", one_line(undoes)));
    }
    if change.changes.is_empty() && preview.replaces_unreadable {
        text.push_str("These options replace the stored ones, which cannot be read.");
    } else if change.changes.is_empty() {
        text.push_str("Nothing changes: the service already has these options.");
    } else {
        text.push_str(&changes(&change.changes, paint));
    }
    for restarts in preview.restarts() {
        text.push_str(&format!("\n\n{restarts}"));
    }
    for (title, lines) in [
        ("The change waits for", &preview.waits_for),
        ("Running operations", &preview.running),
        ("Client impact", &change.client_impact),
        ("Warnings", &change.warnings),
    ] {
        let lines: Vec<String> = lines.iter().map(|line| one_line(line)).collect();
        if !lines.is_empty() {
            text.push('\n');
            text.push_str(tree::listed(title, &lines).trim_end());
        }
    }
    if change.dry_run {
        text.push_str("\n\nDry run: nothing was changed.");
    } else if !change.changes.is_empty() {
        text.push_str(&format!("\n\n{started}"));
    }
    text
}

/// The SDK's sentence.
pub(crate) fn started(args: &UpdateArgs, typed: &str) -> String {
    if args.wait.is_set {
        return "Update started.".to_owned();
    }
    format!("Update started. Please use `{typed} update status` to view progress.")
}

/// The table of changes.
pub(crate) fn changes(changes: &[OptionChange], paint: Paint) -> String {
    let columns = wrap::columns(&console::Term::stdout());
    // The two values share what the names and two gaps leave.
    let names = changes
        .iter()
        .map(|change| change.option.len())
        .max()
        .unwrap_or(0);
    let longest = columns.map_or(table::LONGEST_CELL, |columns| {
        columns.saturating_sub(names + 4) / 2
    });
    let rows = changes.iter().map(|change| {
        let [from, to] = change.values();
        [
            Cell::plain(&change.option),
            Cell::shortened(&from, longest),
            Cell::shortened(&to, longest),
            Cell::plain(one_line(&change.meaning)),
        ]
    });
    let heads = ["option", "from", "to", "what it means"];
    table::drawn_within(heads, rows, paint, columns)
        .trim_end()
        .to_owned()
}

#[cfg(test)]
mod tests {
    use etcd_api::configurations::TargetChange;

    use super::*;

    fn change(dry_run: bool, options: &[(&str, u64, u64)]) -> TargetChange {
        TargetChange {
            target_id: "b".into(),
            previous_id: "a".into(),
            dry_run,
            changes: options
                .iter()
                .map(|(option, from, to)| OptionChange {
                    option: (*option).to_owned(),
                    from: (*from).into(),
                    to: (*to).into(),
                    unit: option.ends_with("mem").then(|| "MB".into()),
                    class: "rolling_restart".into(),
                    meaning: "members are restarted".into(),
                })
                .collect(),
            client_impact: Vec::new(),
            restarts_members: !options.is_empty(),
            order: vec!["etcd-1".into(), "etcd-2".into(), "etcd-0".into()],
            warnings: Vec::new(),
        }
    }

    #[test]
    fn what_is_told() {
        #[track_caller]
        fn check(change: &TargetChange, expected: &[&str]) {
            let told = told(
                &change.clone().into(),
                &started(&UpdateArgs::default(), "dcos etcd"),
                Paint::Plain,
            );
            let lines: Vec<&str> = told.lines().map(str::trim_end).collect();
            assert_eq!(lines, expected);
        }
        let mem = [("node.mem", 1024, 2048)];
        check(
            &change(false, &mem),
            &[
                "option    from     to       what it means",
                "node.mem  1024 MB  2048 MB  members are restarted",
                "",
                "Members restart in this order: etcd-1, etcd-2, etcd-0",
                "",
                "Update started. Please use `dcos etcd update status` to view progress.",
            ],
        );
        let mut tried = change(true, &mem);
        tried.changes[0].class = "scale".into();
        tried.restarts_members = false;
        tried.warnings = vec!["node.mem: much".into()];
        check(
            &tried,
            &[
                "option    from     to       what it means",
                "node.mem  1024 MB  2048 MB  members are restarted",
                "",
                "Warnings:",
                "- node.mem: much",
                "",
                "Dry run: nothing was changed.",
            ],
        );
        check(
            &change(false, &[]),
            &["Nothing changes: the service already has these options."],
        );
        let mut back = change(true, &mem);
        (back.restarts_members, back.order) = (false, Vec::new());
        let told = told(&back.into(), "", Paint::Plain);
        assert!(told.contains("No restart needed"), "{told}");
    }

    #[test]
    fn rounds_replacements_and_waits_are_shown_and_long_values_shortened() {
        let mut preview =
            ChangePreview::from(change(true, &[("etcd.tls_extra_names", 0, 0)]));
        preview.change.changes[0].to = "name,".repeat(10_000).into();
        preview.replaced = vec!["etcd-2".into()];
        preview.restart_rounds = 3;
        preview.waits_for = vec!["a backup".into()];
        let text = told(&preview, "", Paint::Plain);
        for expected in [
            "replaced in this order: etcd-2\n",
            "restart in 3 rounds",
            "waits for:\n- a backup",
        ] {
            assert!(text.contains(expected), "{text}");
        }
        assert!(text.len() < 1000, "{text}");
    }

    #[test]
    fn an_order_that_is_not_known_is_shown_as_its_rule() {
        let mut preview = ChangePreview::from(change(true, &[("node.count", 1, 3)]));
        preview.added = vec!["etcd-1".into(), "etcd-2".into()];
        preview.restart_rounds = 3;
        preview.order_rule = Some("the leader last".into());
        let text = told(&preview, "", Paint::Plain);
        for expected in [
            "Members join first: etcd-1, etcd-2\n",
            "Members restart in 3 rounds: etcd-",
            "decided at each step: the leader last\n",
        ] {
            assert!(text.contains(expected), "{text}");
        }
        assert!(!text.contains("in this order"), "{text}");
    }

    #[test]
    fn previous_options_are_sent_as_a_file() {
        let mut changes =
            change(true, &[("node.mem", 2, 1), ("etcd.quota", 4, 3)]).changes;
        let file = json!({"node": {"mem": 1}, "etcd": {"quota": 3}});
        assert_eq!(as_file(&changes).unwrap(), file);
        changes[0].to = json!("http://...@host/password");
        let why = as_file(&changes).unwrap_err().to_string();
        assert!(why.contains("previous node.mem has a password"), "{why}");
    }
}
