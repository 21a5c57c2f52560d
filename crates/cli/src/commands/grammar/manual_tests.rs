//! Tests of the documentation: its CLI commands parse, its links resolve, and its CLI reference
//! matches the clap definitions.

use std::fs;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{Arg, Command};

use super::{Call, grammar, parse_command_line};

fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns all files below `directory` that have the given extension, sorted.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|it| it == extension) {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn markdown_pages() -> Vec<(PathBuf, String)> {
    let mut pages = files(&repository_root().join("docs"), "md");
    pages.extend(
        [
            "README.md",
            "ARCHITECTURE.md",
            "CHANGELOG.md",
            "CONTRIBUTING.md",
        ]
        .map(|name| repository_root().join(name)),
    );
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap();
        (path, text)
    };
    pages.into_iter().map(read).collect()
}

/// `docs/operations/connect.md` exports etcdctl's environment variables for the endpoints and
/// certificates. etcdctl rejects a flag whose variable is also set, so no documented command may
/// use these flags.
#[test]
fn etcdctl_gets_its_cluster_from_variables() {
    for (path, page) in markdown_pages() {
        let typed = page.lines().flat_map(|line| line.split('`'));
        for command in typed.filter(|it| it.contains("etcdctl ")) {
            let flags = ["--endpoints", "--cacert", "--cert", "--key="];
            let has_flag = flags.iter().any(|flag| command.contains(flag));
            assert!(!has_flag, "{}: {command}", path.display());
        }
    }
}

/// Returns the arguments of each CLI invocation in the code blocks and inline code of a Markdown
/// page.
fn cli_invocations(page: &str) -> Vec<Vec<String>> {
    let page = page
        .replace("\\\n", " ")
        .replace("dcos etcd ", "dcos-etcd ");
    let mut code = Vec::new();
    for (index, part) in page.split("```").enumerate() {
        match index % 2 {
            0 => code.extend(part.split('`').skip(1).step_by(2)),
            _ => code.extend(part.strip_prefix("sh").unwrap_or_default().lines()),
        }
    }
    let code = code.iter().filter_map(|line| line.split(" #").next());
    let calls = code.flat_map(|line| line.trim_end().split("dcos-etcd ").skip(1));
    let calls =
        calls.filter_map(|call| call.split(['|', '&', ';', '>', '<', ')', '\\']).next());
    calls
        .map(|call| {
            shlex::split(call).unwrap_or_else(|| panic!("unbalanced quotes: {call}"))
        })
        .collect()
}

fn parse_errors(page: &str) -> Vec<String> {
    let errors = cli_invocations(page).into_iter().filter_map(|call| {
        let typed = std::iter::once("dcos-etcd").chain(call.iter().map(String::as_str));
        let error = parse_command_line(&Call::new(typed.map(Into::into))).err()?;
        let is_help_or_version = matches!(
            error.kind(),
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
        );
        (!is_help_or_version).then(|| format!("{call:?}: {}", error.kind()))
    });
    errors.collect()
}

#[test]
fn every_command_parses() {
    let wrong = "`dcos etcd frobnicate everything`\n```sh\ndcos-etcd status && dcos-etcd health --fenced\n```";
    assert_eq!(parse_errors(wrong).len(), 2);
    let errors = markdown_pages()
        .into_iter()
        .map(|(path, page)| (path, parse_errors(&page)));
    let errors: Vec<_> = errors.filter(|(_, errors)| !errors.is_empty()).collect();
    assert!(errors.is_empty(), "{errors:#?}");
}

fn has_anchor(page: &str, anchor: &str) -> bool {
    let prose = page.split("```").step_by(2).flat_map(str::lines);
    prose.filter(|line| line.starts_with('#')).any(|heading| {
        let mut slug = heading
            .trim_start_matches('#')
            .trim()
            .to_lowercase()
            .replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || "-_".contains(c));
        slug == anchor
    })
}

#[test]
fn every_link_resolves_with_its_anchor() {
    let mut broken = Vec::new();
    for (path, page) in markdown_pages() {
        let links = page
            .split("](")
            .skip(1)
            .filter_map(|it| it.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() {
                path.clone()
            } else {
                path.with_file_name(file)
            };
            let resolves = match anchor {
                "" => target.exists(),
                _ => fs::read_to_string(target).is_ok_and(|it| has_anchor(&it, anchor)),
            };
            if !resolves {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

fn argument_table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    // List the arguments in the same order as `--help`.
    let mut arguments: Vec<&Arg> = arguments.filter(|it| it.get_id() != "help").collect();
    arguments.sort_by_key(|it| (!it.is_positional(), it.get_display_order()));
    let rows: String = arguments
        .into_iter()
        .map(|argument| {
            let mut help = argument
                .get_help()
                .map(ToString::to_string)
                .unwrap_or_default();
            if let ([default], true) = (
                argument.get_default_values(),
                argument.get_action().takes_values(),
            ) {
                help += &format!(" (default: {})", default.display());
            }
            format!(
                "| `{}` | {help} |\n",
                argument.to_string().replace('|', "\\|")
            )
        })
        .collect();
    match rows.is_empty() {
        true => rows,
        false => format!("\n| argument | meaning |\n|---|---|\n{rows}"),
    }
}

/// The flags that many commands have with the same help, which the reference explains once.
const SHARED_FLAGS: [(&str, &str); 3] = [
    ("--dry-run", "Show what would be done, and change nothing"),
    ("--wait", "Wait until it is done, and show the progress"),
    ("--yes", "Do not ask for confirmation"),
];

fn is_shared(argument: &Arg) -> bool {
    let help = argument
        .get_help()
        .map(ToString::to_string)
        .unwrap_or_default();
    SHARED_FLAGS.contains(&(&argument.to_string(), &help))
}

fn append_reference(group: &Command, command_path: &str, page: &mut String) {
    for command in group.get_subcommands().filter(|it| it.get_name() != "help") {
        let level = if command_path.is_empty() { "##" } else { "###" };
        let command_path = format!("{command_path} {}", command.get_name());
        let about = command.get_long_about().or(command.get_about()).unwrap();
        *page += &format!("\n{level}{command_path}\n\n{about}\n");
        let own = command.get_arguments().filter(|it| !it.is_global_set());
        let (shared, own): (Vec<&Arg>, Vec<&Arg>) = own.partition(|it| is_shared(it));
        *page += &argument_table(own.into_iter());
        if !shared.is_empty() {
            let flags: Vec<String> = shared.iter().map(|it| format!("`{it}`")).collect();
            *page += &format!("\nShared flags: {}\n", flags.join(", "));
        }
        append_reference(command, &command_path, page);
    }
}

#[test]
fn the_reference_matches_the_grammar() {
    let mut grammar = grammar();
    grammar.build();
    let mut page = "# CLI reference\n\n<!-- Generated from the grammar: run `UPDATE_EXPECT=1 make test`. -->\n\n\
        [Using the CLI](../operations/cli.md) covers the address, the token and exit codes.\n\n\
        ## Global options\n".to_owned();
    page += &argument_table(grammar.get_arguments());
    page += "\nThese flags mean the same for each command that lists them as shared:\n\n| flag | meaning |\n|---|---|\n";
    for (flag, help) in SHARED_FLAGS {
        page += &format!("| `{flag}` | {help} |\n");
    }
    append_reference(&grammar, "", &mut page);
    expect_test::expect_file![repository_root().join("docs/reference/cli.md")]
        .assert_eq(&page);
}
