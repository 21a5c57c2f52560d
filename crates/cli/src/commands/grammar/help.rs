//! Groups the commands under headings in the top-level `--help`, and adds usage examples to the
//! help of common commands.

use clap::Command;

const GROUPS: [(&str, &str); 6] = [
    (
        "Inspect",
        "status health doctor member endpoints events logs usage",
    ),
    ("Configure", "update describe config tls"),
    (
        "Operate",
        "pod agent volume plan operation defragment stop start uninstall",
    ),
    (
        "Back up and recover",
        "backup restore partial-restore reseed snapshot state migrate",
    ),
    ("Troubleshoot", "diagnostic debug"),
    ("About this CLI", "version completion manual"),
];

/// Example command lines. Each appears in the help of its command and in the help of the parent
/// command.
const EXAMPLES: &[&str] = &[
    "status",
    "status --watch",
    "status --json",
    "events --tail 20",
    "events --since 1h --follow",
    "logs etcd-0 --follow",
    "update start --options=options.json --dry-run",
    "update start --options=options.json --wait",
    "update start --set node.count=5 --wait",
    "pod replace etcd-2 --dry-run",
    "pod replace etcd-2 --wait",
    "pod restart etcd-0 --wait",
    "agent drain 10.0.0.7 --wait",
    "plan watch deploy",
    "backup create",
    "backup list",
    "backup get latest /app/config",
    "restore latest --dry-run",
    "restore latest --wait",
    "restore --prefix /app/ --at 10m",
    "migrate --from http://10.0.0.9:2379 --dry-run",
];

const MAIN_EXAMPLES: [&str; 3] = [
    "status",
    "pod replace etcd-2 --wait",
    "update start --options=options.json --wait",
];

/// The text that precedes each example in the help: a line break, the indent and the name of the
/// binary.
pub(crate) const EXAMPLE_PREFIX: &str = "\n  dcos-etcd ";

/// Adds the examples to the help of each command below `group`. `command_path` is the full name of
/// `group`, such as `debug pod`.
pub(super) fn with_examples(group: Command, command_path: &str) -> Command {
    group.mut_subcommands(|command| {
        let command_path = format!("{command_path} {}", command.get_name());
        let command_path = command_path.trim_start();
        let command = with_examples(command, command_path);
        match examples(command_path) {
            Some(examples) => command.after_help(examples),
            None => command,
        }
    })
}

fn examples(command_path: &str) -> Option<String> {
    let matching = EXAMPLES
        .iter()
        .filter(|example| format!("{example} ").starts_with(&format!("{command_path} ")));
    let lines: String = matching
        .flat_map(|example| [EXAMPLE_PREFIX, example])
        .collect();
    (!lines.is_empty()).then(|| format!("Examples:{lines}"))
}

/// Lists the subcommands under the headings of `GROUPS` in the top-level help. This takes a custom
/// template, because clap cannot group subcommands.
pub(super) fn with_groups(cli: Command) -> Command {
    let width = cli
        .get_subcommands()
        .map(|command| command.get_name().len())
        .max()
        .unwrap_or_default();
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        template += &format!("\n{title}:\n");
        for command in names
            .split(' ')
            .filter_map(|name| cli.find_subcommand(name))
        {
            let about = command.get_about().unwrap_or_default();
            template += &format!("  {:width$}  {about}\n", command.get_name());
        }
    }
    template += &format!(
        "\nExamples:{EXAMPLE_PREFIX}{}",
        MAIN_EXAMPLES.join(EXAMPLE_PREFIX)
    );
    cli.help_template(template + "\n\nOptions of all commands:\n{options}{after-help}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::called_as::Call;
    use crate::commands::grammar::{grammar, parse_command_line};

    #[test]
    fn every_command_is_in_one_group() {
        let grammar = grammar();
        let mut commands: Vec<_> =
            grammar.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS
            .iter()
            .flat_map(|(_, names)| names.split(' '))
            .collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }

    #[test]
    fn every_example_parses() {
        for example in EXAMPLES.iter().chain(&MAIN_EXAMPLES) {
            let words = ["dcos-etcd"].into_iter().chain(example.split(' '));
            if let Err(error) = parse_command_line(&Call::new(words.map(Into::into))) {
                panic!("{example}: {error}");
            }
        }
    }
}
