//! Runs the commands of the manual's runbooks on the local cluster that `make up` starts. Under
//! `make pictures`, the test also writes their output into the manual's code blocks that follow
//! `<!-- output: NAME -->`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use etcd_tests::machine::Machine;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::shell::Shell;

const TMUX: &str = "tmux -u -f /dev/null -S tmux.socket";

/// Runs `line` in a terminal that is `columns` wide, and returns the final screen.
fn in_terminal(shell: &Shell, columns: u16, line: &str) -> String {
    start_in_terminal(shell, columns, line);
    final_screen(shell)
}

fn start_in_terminal(shell: &Shell, columns: u16, line: &str) {
    fs::write(
        shell.0.join("typed"),
        format!(". .local/env; {line}; echo END; sleep 600"),
    )
    .unwrap();
    shell.run(&format!(
        "{TMUX} new-session -d -x {columns} -y 300 bash typed"
    ));
}

fn final_screen(shell: &Shell) -> String {
    let screen = shell.wait_for(&format!("{TMUX} capture-pane -p"), |screen| {
        screen.trim_end().ends_with("\nEND")
    });
    shell.run(&format!("{TMUX} kill-server; rm -f tmux.socket"));
    screen.trim_end().trim_end_matches("END").to_owned()
}

fn assert_no_word_is_wrapped(shell: &Shell) {
    let words = |columns, line| -> Vec<String> {
        // Remove digits, because ages and Raft indexes differ between two runs.
        let screen = in_terminal(shell, columns, line)
            .replace(|letter: char| letter.is_numeric() || letter == '\\', "");
        screen.split_whitespace().map(str::to_owned).collect()
    };
    for line in [
        "dcos-etcd --help",
        "dcos-etcd restore --help",
        "dcos-etcd status",
        "dcos-etcd doctor",
        "dcos-etcd pod replace etcd-2 --dry-run",
        "dcos-etcd update start --set node.count=1 --set node.mem=2048 --dry-run",
        "dcos-etcd restore latest --dry-run",
    ] {
        assert_eq!(words(80, line), words(2000, line), "{line}");
    }
}

/// Checks that the confirmation prompt and the live progress rows also appear through the `dcos`
/// client, although that Python client does not pass the terminal on as stderr.
fn dcos_shows_the_question_and_live_rows(shell: &Shell) {
    let capture = format!("{TMUX} capture-pane -p");
    start_in_terminal(shell, 80, "dcos etcd restore latest --wait");
    shell.wait_for(&capture, |screen| screen.trim_end().ends_with("[yes/no]"));
    shell.run(&format!("{TMUX} send-keys yes Enter"));
    shell.wait_for(&capture, |screen| screen.contains("\netcd-0  "));
    let screen = final_screen(shell);
    assert!(
        screen.contains("is complete") && !screen.contains("starting"),
        "{screen}"
    );
}

/// Runs the manual's commands, and collects their output by the name of the code block it belongs
/// in.
struct Recording {
    shell: Shell,
    outputs: BTreeMap<&'static str, String>,
}

impl Recording {
    fn run_and_record(&mut self, name: &'static str, line: &str, expected: &str) {
        self.assert_and_record(name, in_terminal(&self.shell, 110, line), expected);
    }

    /// Records a command's output with its progress rows. It sets `TERM=dumb`, because a normal
    /// terminal would erase those rows at the end.
    fn record_with_progress(&mut self, name: &'static str, line: &str) {
        self.run_and_record(
            name,
            &format!("TERM=dumb {line}"),
            "is complete. 3 of 3 voters healthy",
        );
    }

    fn assert_and_record(&mut self, name: &'static str, output: String, expected: &str) {
        println!("{output}");
        assert!(output.contains(expected), "{name} lacks {expected:?}");
        self.outputs.insert(name, output);
    }

    fn quickstart(&mut self) {
        self.assert_and_record(
            "install",
            self.shell
                .run("dcos package install etcd --yes | grep -v '^By Deploying'"),
            "Installing",
        );
        self.shell.run("dcos etcd plan watch deploy");
        self.shell.healthy(3);
        self.run_and_record("status", "dcos-etcd status", "3 of 3 voters healthy");
        self.run_and_record(
            "put-get",
            "etcdctl put hello world && etcdctl get hello",
            "world",
        );
        self.run_and_record("member-list", "dcos-etcd member list", "leader");
        self.run_and_record(
            "replace-dry-run",
            "dcos-etcd pod replace etcd-2 --dry-run",
            "Dry run",
        );
        self.record_with_progress("replace", "dcos etcd pod replace etcd-2 --wait");
        self.record_with_progress(
            "update",
            "dcos etcd update start --options=config/examples/tuning.json --wait",
        );
        self.run_and_record("health", "dcos-etcd health", "cluster is healthy");
    }

    fn restores(&mut self) {
        self.shell
            .wait_for("dcos-etcd backup list", |list| list.contains(" yes "));
        let put: Value =
            serde_json::from_str(&self.shell.run("etcdctl put /app/config good -w json"))
                .unwrap();
        self.shell.run("etcdctl put /app/config bad");
        let history = "dcos-etcd backup history /app/config --values";
        self.shell
            .wait_for(history, |changes| changes.contains("bad"));
        self.run_and_record("backup-history", history, "good");
        self.run_and_record("backup-list", "dcos-etcd backup list", "Restorable");
        let point = format!(
            "dcos-etcd restore --prefix /app/ --at-revision {} --dry-run",
            put["header"]["revision"]
        );
        assert!(
            include_str!("../../../docs/recovery/point-in-time.md").contains(&point),
            "{point}"
        );
        self.run_and_record("restore-point-dry-run", &point, "/app/config");
        self.run_and_record(
            "restore-dry-run",
            "dcos-etcd restore latest --dry-run",
            "Dry run",
        );
        assert_no_word_is_wrapped(&self.shell);
        self.shell.run("dcos-etcd restore latest --yes --wait");
        dcos_shows_the_question_and_live_rows(&self.shell);
    }

    fn quorum_loss(&mut self, machine: &Machine) {
        // Wait until the restore's follow-up work is done, so that the manual's example shows an
        // idle service.
        self.shell.wait_for("dcos-etcd status", |status| {
            status.contains("Continuous backup: RPO")
        });
        self.shell
            .wait_for("find .local/ -name 'aside-*' | wc -l", |count| {
                count.trim() == "0"
            });
        self.shell.run("etcdctl put /app/config newest");
        for (pid, volume) in ["etcd-1", "etcd-2"].map(|pod| freeze_member(machine, pod)) {
            fs::remove_dir_all(volume.join("member")).unwrap();
            kill_process(pid, Signal::KILL).unwrap();
        }
        self.shell.wait_for("dcos-etcd status", |status| {
            status.contains("reseed etcd-0")
        });
        self.run_and_record("status-no-quorum", "dcos-etcd status", "Down: no quorum");
        self.run_and_record("reseed", "dcos-etcd reseed etcd-0 --yes", "has started");
        let watched = in_terminal(&self.shell, 80, "dcos-etcd plan watch restore");
        assert!(
            watched.starts_with("restore (") && watched.contains("(COMPLETE)"),
            "{watched}"
        );
        self.shell.run("dcos-etcd backup create");
    }
}

/// Suspends a pod's etcd with SIGSTOP, and returns its process ID and the path of its volume.
fn freeze_member(machine: &Machine, pod: &str) -> (Pid, PathBuf) {
    let found = fs::read_dir("/proc")
        .unwrap()
        .flatten()
        .find_map(|process| {
            let sandbox = fs::read_link(process.path().join("cwd")).ok()?;
            let command = fs::read_to_string(process.path().join("cmdline")).ok()?;
            let pid = Pid::from_raw(process.file_name().to_str()?.parse().ok()?)?;
            (sandbox.starts_with(machine.root())
                && command.contains(&format!("--name={pod}")))
            .then(|| (pid, sandbox.join("etcd-data")))
        });
    let (pid, volume) = found.unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    (pid, volume)
}

fn markdown_files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flat_map(|entry| markdown_files(&entry.unwrap().path()))
            .collect(),
        Err(_) if path.extension().is_some_and(|extension| extension == "md") => {
            vec![path.to_owned()]
        }
        Err(_) => Vec::new(),
    }
}

/// Replaces the code block after each `<!-- output: NAME -->` line with `output(NAME)`.
fn fill_blocks(page: &str, mut output: impl FnMut(&str) -> String) -> String {
    let (mut lines, mut filled) = (page.lines(), String::new());
    while let Some(line) = lines.next() {
        filled += &format!("{line}\n");
        let Some((indent, marker)) = line
            .split_once("<!-- output: ")
            .filter(|(indent, _)| indent.trim().is_empty())
        else {
            continue;
        };
        lines.find(|line| line.trim() == "```").unwrap();
        for line in format!(
            "```text\n{}\n```",
            output(marker.trim_end_matches(" -->")).trim_end()
        )
        .lines()
        {
            filled += format!("{indent}{line}").trim_end();
            filled.push('\n');
        }
    }
    filled
}

#[test]
fn runbooks_work_and_fit_a_terminal() {
    etcd_local::setup::machine::ensure_tmux(
        &etcd_local::cache_directory().unwrap(),
        &|step| eprintln!("{step}"),
    )
    .unwrap();
    let store = tempfile::tempdir().unwrap();
    let store = store.path().to_str().unwrap();
    let enable_backups = format!(
        "dcos-etcd update start --set backup.store=file://{store} --set backup.continuous=true --wait"
    );

    let machine = Machine::new("etcd-manual").unwrap();
    machine.up(&["--no-install"]).unwrap();
    let mut recording = Recording {
        shell: Shell::new(&machine),
        outputs: BTreeMap::new(),
    };
    recording.quickstart();
    recording.shell.run(&enable_backups);
    recording.restores();
    recording.quorum_loss(&machine);
    machine.down(&["--clean"]).unwrap();

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut unused: BTreeSet<_> = recording.outputs.keys().copied().collect();
    for path in markdown_files(&root.join("docs"))
        .into_iter()
        .chain([root.join("README.md")])
    {
        let filled = fill_blocks(&fs::read_to_string(&path).unwrap(), |name| {
            unused.remove(name);
            recording.outputs[name]
                .replace(store, "/mnt/backups")
                .replace(machine.root().to_str().unwrap(), ".local")
        });
        if std::env::var_os("ETCD_PICTURES").is_some() {
            fs::write(path, filled).unwrap();
        }
    }
    assert_eq!(unused, BTreeSet::new());
}
