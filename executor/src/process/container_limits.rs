//! What the kernel lets this container use, and what a program in Go has to know of it.
//!
//! Go before 1.25 looks at the whole machine. On 64 processors, an etcd that may use one of them
//! starts 64 threads, and the kernel stops it many times a second. And no version knows the
//! limit of memory: garbage that is still there when etcd reaches it ends etcd.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use mesos_v1::v1;

/// Where agents mount cgroups, v1 or v2.
const CONTROL_GROUPS: &str = "/sys/fs/cgroup";

/// From here on, Go collects garbage before it asks for more memory. The rest is for the executor,
/// and for what Go does not count.
const GO_MAY_USE_PERCENT: u64 = 85;

/// Go itself does not go below that: its garbage collection needs one beside the program.
const LEAST_PROCESSORS: u64 = 2;

/// The limits of a container. `None` where there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ContainerLimits {
    /// In bytes.
    pub memory: Option<u64>,
    /// Full processors, rounded up.
    pub processors: Option<u64>,
}

/// The resources of the task and its executor, which is what Mesos sets as limits.
static OF_TASK: OnceLock<ContainerLimits> = OnceLock::new();

/// Remembers the task's resources, for limits that cannot be read.
pub(crate) fn set_task(task: &v1::TaskInfo) {
    let sum = |name: &str| {
        let of_executor = task.executor.iter().flat_map(|it| &it.resources);
        let named = task
            .resources
            .iter()
            .chain(of_executor)
            .filter(|it| it.name == name);
        let sum: f64 = named.filter_map(|it| Some(it.scalar.as_ref()?.value)).sum();
        (sum > 0.0).then_some(sum.ceil() as u64)
    };
    OF_TASK.get_or_init(|| ContainerLimits {
        memory: sum("mem").map(|megabytes| megabytes << 20),
        processors: sum("cpus"),
    });
}

impl ContainerLimits {
    /// Those of the container in which this process is.
    pub(crate) fn read() -> Self {
        let of_task = OF_TASK.get().copied().unwrap_or_default();
        ContainerLimits::of(
            &own_groups(),
            Path::new(CONTROL_GROUPS),
            of_task,
            has_image(),
        )
    }

    /// The same with the task's resources also where the agent enforces no limit.
    pub(crate) fn or_of_task(self) -> Self {
        let of_task = OF_TASK.get().copied().unwrap_or_default();
        ContainerLimits {
            memory: self.memory.or(of_task.memory),
            processors: self.processors.or(of_task.processors),
        }
    }

    /// `groups` is the content of `/proc/self/cgroup`.
    fn of(groups: &str, mounted: &Path, of_task: Self, has_image: bool) -> Self {
        let read = |controller, v1: &[&str], v2| match Cgroup::find(
            groups, mounted, controller,
        )? {
            Cgroup::V1(own) => v1
                .iter()
                .map(|file| fs::read_to_string(own.join(file)).ok())
                .collect(),
            // The limit is on a parent that cannot be seen.
            Cgroup::V2Root(own) if has_image => fs::read_to_string(own.join(v2))
                .ok()
                .filter(|it| !it.starts_with("max")),
            Cgroup::V2(own) | Cgroup::V2Root(own) => {
                fs::read_to_string(own.join(v2)).ok()
            }
        };
        let memory = read("memory", &["memory.limit_in_bytes"], "memory.max");
        let cpu = read("cpu", &["cpu.cfs_quota_us", "cpu.cfs_period_us"], "cpu.max");
        // Without a limit, the files have `max`, -1, or a number that no machine has.
        let number = |word: &str| {
            word.trim()
                .parse::<u64>()
                .ok()
                .filter(|it| (1..1 << 60).contains(it))
        };
        ContainerLimits {
            memory: memory.map_or(of_task.memory, |bytes: String| number(&bytes)),
            processors: cpu.map_or(of_task.processors, |text| {
                let (time, period) = text.split_once(char::is_whitespace)?;
                Some(number(time)?.div_ceil(number(period)?))
            }),
        }
    }

    /// The variables by which a program in Go learns of them.
    pub(crate) fn variables_for_go(self) -> impl Iterator<Item = (&'static str, String)> {
        let memory = self.memory.map(|bytes| bytes / 100 * GO_MAY_USE_PERCENT);
        let processors = self.processors.map(|count| count.max(LEAST_PROCESSORS));
        let variables = [("GOMEMLIMIT", memory), ("GOMAXPROCS", processors)];
        let known = |(name, value): (_, Option<u64>)| Some((name, value?.to_string()));
        variables.into_iter().filter_map(known)
    }
}

/// The bytes that this container uses and that the kernel cannot take back, as it can cached files.
pub(crate) fn memory_in_use() -> Option<u64> {
    memory_used_by(&own_groups(), Path::new(CONTROL_GROUPS))
}

fn memory_used_by(groups: &str, mounted: &Path) -> Option<u64> {
    let (own, field) = match Cgroup::find(groups, mounted, "memory")? {
        Cgroup::V1(own) => (own, "total_rss "),
        Cgroup::V2(own) | Cgroup::V2Root(own) => (own, "anon "),
    };
    let numbers = fs::read_to_string(own.join("memory.stat")).ok()?;
    numbers
        .lines()
        .find_map(|line| line.strip_prefix(field)?.parse().ok())
}

/// Mesos mounts the sandbox at another path only in a container with an image.
fn has_image() -> bool {
    let [sandbox, on_host] = ["MESOS_SANDBOX", "MESOS_DIRECTORY"].map(std::env::var_os);
    sandbox.is_some() && sandbox != on_host
}

fn own_groups() -> String {
    fs::read_to_string("/proc/self/cgroup").unwrap_or_default()
}

/// The directory of the container's cgroup.
enum Cgroup {
    V1(PathBuf),
    /// Mesos sets limits here, and runs the processes in the child `leaf`.
    V2(PathBuf),
    /// The top of a cgroup namespace. For a task with an image it is that child. Otherwise it is the Docker or
    /// Podman container of the whole agent, whose usage says nothing about the task's share.
    V2Root(PathBuf),
}

impl Cgroup {
    fn find(groups: &str, mounted: &Path, controller: &str) -> Option<Self> {
        let path_of = |wanted: &str| {
            groups.lines().find_map(|line| {
                let (names, path) = line.split_once(':')?.1.split_once(':')?;
                names
                    .split(',')
                    .any(|name| name == wanted)
                    .then(|| path.trim_start_matches('/'))
            })
        };
        // A container with an image has its own cgroup at the mount point.
        let below = |root: &Path, path: &str| {
            Some(root.join(path))
                .filter(|it| !path.is_empty() && !path.starts_with("..") && it.is_dir())
        };
        if let Some(path) = path_of(controller) {
            let root = mounted.join(controller);
            return Some(Cgroup::V1(below(&root, path).unwrap_or(root)));
        }
        match below(mounted, path_of("")?.trim_end_matches("/leaf")) {
            Some(own) => Some(Cgroup::V2(own)),
            // The root cgroup, whose usage is that of the machine, has no such file.
            None => mounted
                .join("memory.max")
                .exists()
                .then(|| Cgroup::V2Root(mounted.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_TASK: ContainerLimits = ContainerLimits {
        memory: Some(500),
        processors: Some(5),
    };
    const V1: &str = "4:memory:/mesos/a\n2:cpu,cpuacct:/mesos/a\n0::/\n";

    /// `expected` has the memory limit, the CPU limit and the memory in use. 0 stands for none.
    #[track_caller]
    fn check(groups: &str, files: &[(String, &str)], expected: [u64; 3]) {
        check_task(false, groups, files, expected);
    }

    #[track_caller]
    fn check_task(
        has_image: bool,
        groups: &str,
        files: &[(String, &str)],
        expected: [u64; 3],
    ) {
        let mounted = tempfile::tempdir().unwrap();
        for (name, content) in files {
            let path = mounted.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{content}\n")).unwrap();
        }
        let limits = ContainerLimits::of(groups, mounted.path(), OF_TASK, has_image);
        let found = [
            limits.memory,
            limits.processors,
            memory_used_by(groups, mounted.path()),
        ];
        assert_eq!(found.map(Option::unwrap_or_default), expected);
    }

    #[test]
    fn cgroups_v1() {
        let group = |path, memory, time| {
            [
                (format!("memory/{path}/memory.limit_in_bytes"), memory),
                (
                    format!("memory/{path}/memory.stat"),
                    "rss 1\ntotal_rss 70\ntotal_rss_huge 0",
                ),
                (format!("cpu/{path}/cpu.cfs_quota_us"), time),
                (format!("cpu/{path}/cpu.cfs_period_us"), "100000"),
            ]
        };
        let agent = [
            group(".", "9223372036854771712", "-1"),
            group("mesos/a", "1000", "110000"),
        ]
        .concat();
        check(V1, &agent, [1000, 2, 70]);
        check("4:memory:/\n2:cpu,cpuacct:/\n", &agent, [0, 0, 70]);
        let image = group(".", "1000", "110000");
        check(V1, &image, [1000, 2, 70]);
        check(V1, &[], [500, 5, 0]);
    }

    #[test]
    fn cgroups_v2() {
        let group = |path, memory, cpu| {
            [
                (format!("{path}/memory.max"), memory),
                (
                    format!("{path}/memory.stat"),
                    "anon 70\nfile 900\nanon_thp 0",
                ),
                (format!("{path}/cpu.max"), cpu),
            ]
        };
        let unlimited = |path| group(path, "max", "max 100000");
        let agent = [
            group("mesos/a", "1000", "110000 100000"),
            unlimited("mesos/a/leaf"),
            unlimited("system.slice"),
        ]
        .concat();
        check("0::/mesos/a/leaf\n", &agent, [1000, 2, 70]);
        check("0::/system.slice\n", &agent, [0, 0, 70]);
        for in_image in ["0::/\n", "0::/../../mesos/a/leaf\n"] {
            check_task(true, in_image, &unlimited("."), [500, 5, 70]);
        }
        // The agent is in a Docker container, with and without limits.
        check("0::/\n", &unlimited("."), [0, 0, 70]);
        check(
            "0::/\n",
            &group(".", "9000", "300000 100000"),
            [9000, 3, 70],
        );
        check("0::/\n", &[("memory.stat".into(), "anon 70")], [500, 5, 0]);
    }

    #[test]
    fn variables_for_go() {
        let limits = ContainerLimits {
            memory: Some(1000),
            processors: Some(1),
        };
        let variables: Vec<_> = limits.variables_for_go().collect();
        assert_eq!(
            variables,
            [("GOMEMLIMIT", "850".into()), ("GOMAXPROCS", "2".into())]
        );
    }
}
