//! Reads this container's CPU and memory limits from its cgroup, and passes them on to the Go
//! runtime.
//!
//! Go before 1.25 sizes itself for the whole machine. On 64 CPUs, an etcd that is limited to one
//! CPU starts 64 threads, and the kernel throttles it many times a second. No Go version detects
//! the memory limit, so uncollected garbage can get etcd killed at that limit.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use mesos_v1::v1;

/// The mount point of cgroups on an agent, for both v1 and v2.
const CGROUP_MOUNT: &str = "/sys/fs/cgroup";

/// `GOMEMLIMIT` as a percentage of the container's memory limit. Above it, Go collects garbage
/// before it requests more memory. The remainder is for the executor, and for memory that Go does
/// not account for.
const GOMEMLIMIT_PERCENT: u64 = 85;

/// The minimum for `GOMAXPROCS`. Go uses the same minimum, because its garbage collector needs a
/// thread beside the application's.
const MIN_GOMAXPROCS: u64 = 2;

/// The resource limits of a container. A field is `None` if that resource is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ContainerLimits {
    /// The memory limit in bytes.
    pub memory: Option<u64>,
    /// The CPU limit, rounded up to whole CPUs.
    pub cpus: Option<u64>,
}

/// The sum of the resources of the task and its executor, which Mesos sets as the container's
/// limits.
static TASK_RESOURCES: OnceLock<ContainerLimits> = OnceLock::new();

/// Stores the task's resources, as a fallback for limits that cannot be read from the cgroup.
pub(crate) fn set_task_resources(task: &v1::TaskInfo) {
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
    TASK_RESOURCES.get_or_init(|| ContainerLimits {
        memory: sum("mem").map(|megabytes| megabytes << 20),
        cpus: sum("cpus"),
    });
}

impl ContainerLimits {
    /// Reads the limits of the container in which this process runs.
    pub(crate) fn read() -> Self {
        let task_resources = TASK_RESOURCES.get().copied().unwrap_or_default();
        ContainerLimits::from_cgroups(
            &own_cgroups(),
            Path::new(CGROUP_MOUNT),
            task_resources,
            has_image(),
        )
    }

    /// Fills in the task's resources for each limit that the agent does not enforce.
    pub(crate) fn or_task_resources(self) -> Self {
        let task_resources = TASK_RESOURCES.get().copied().unwrap_or_default();
        ContainerLimits {
            memory: self.memory.or(task_resources.memory),
            cpus: self.cpus.or(task_resources.cpus),
        }
    }

    /// Reads the limits from the cgroup file system at `mount_point`, and falls back to
    /// `task_resources` for a limit that cannot be read. `proc_cgroup` is the content of
    /// `/proc/self/cgroup`.
    fn from_cgroups(
        proc_cgroup: &str,
        mount_point: &Path,
        task_resources: Self,
        has_image: bool,
    ) -> Self {
        let read = |controller, v1: &[&str], v2| match Cgroup::find(
            proc_cgroup,
            mount_point,
            controller,
        )? {
            Cgroup::V1(cgroup_dir) => v1
                .iter()
                .map(|file| fs::read_to_string(cgroup_dir.join(file)).ok())
                .collect(),
            // In a container with an image, "max" does not mean unlimited: the limit is on a parent
            // cgroup that is not visible.
            Cgroup::V2Root(cgroup_dir) if has_image => {
                fs::read_to_string(cgroup_dir.join(v2))
                    .ok()
                    .filter(|it| !it.starts_with("max"))
            }
            Cgroup::V2(cgroup_dir) | Cgroup::V2Root(cgroup_dir) => {
                fs::read_to_string(cgroup_dir.join(v2)).ok()
            }
        };
        let memory = read("memory", &["memory.limit_in_bytes"], "memory.max");
        let cpu = read("cpu", &["cpu.cfs_quota_us", "cpu.cfs_period_us"], "cpu.max");
        // If there is no limit, the files contain `max`, -1, or an absurdly large number.
        let parse_limit = |word: &str| {
            word.trim()
                .parse::<u64>()
                .ok()
                .filter(|it| (1..1 << 60).contains(it))
        };
        ContainerLimits {
            memory: memory
                .map_or(task_resources.memory, |bytes: String| parse_limit(&bytes)),
            cpus: cpu.map_or(task_resources.cpus, |text| {
                let (quota, period) = text.split_once(char::is_whitespace)?;
                Some(parse_limit(quota)?.div_ceil(parse_limit(period)?))
            }),
        }
    }

    /// Returns the environment variables that pass these limits to the Go runtime.
    pub(crate) fn variables_for_go(self) -> impl Iterator<Item = (&'static str, String)> {
        let memory = self.memory.map(|bytes| bytes / 100 * GOMEMLIMIT_PERCENT);
        let cpus = self.cpus.map(|count| count.max(MIN_GOMAXPROCS));
        let variables = [("GOMEMLIMIT", memory), ("GOMAXPROCS", cpus)];
        let known = |(name, value): (_, Option<u64>)| Some((name, value?.to_string()));
        variables.into_iter().filter_map(known)
    }
}

/// Returns the bytes that this container uses and that the kernel cannot reclaim. This excludes the
/// page cache.
pub(crate) fn memory_in_use() -> Option<u64> {
    memory_used_by(&own_cgroups(), Path::new(CGROUP_MOUNT))
}

fn memory_used_by(proc_cgroup: &str, mount_point: &Path) -> Option<u64> {
    let (cgroup_dir, field) = match Cgroup::find(proc_cgroup, mount_point, "memory")? {
        Cgroup::V1(cgroup_dir) => (cgroup_dir, "total_rss "),
        Cgroup::V2(cgroup_dir) | Cgroup::V2Root(cgroup_dir) => (cgroup_dir, "anon "),
    };
    let stat = fs::read_to_string(cgroup_dir.join("memory.stat")).ok()?;
    stat.lines()
        .find_map(|line| line.strip_prefix(field)?.parse().ok())
}

/// Whether this container runs from an image. Only then does Mesos mount the sandbox at another
/// path than it has on the agent.
fn has_image() -> bool {
    let [sandbox, on_host] = ["MESOS_SANDBOX", "MESOS_DIRECTORY"].map(std::env::var_os);
    sandbox.is_some() && sandbox != on_host
}

fn own_cgroups() -> String {
    fs::read_to_string("/proc/self/cgroup").unwrap_or_default()
}

/// The directory of the container's cgroup.
enum Cgroup {
    V1(PathBuf),
    /// The cgroup v2 on which Mesos sets the container's limits. The processes run in its child
    /// `leaf`.
    V2(PathBuf),
    /// The root of a cgroup v2 namespace. For a task with an image, this is the `leaf` child of the
    /// task's cgroup. Otherwise it is the Docker or Podman container of the whole agent, whose
    /// usage does not show the task's share.
    V2Root(PathBuf),
}

impl Cgroup {
    fn find(proc_cgroup: &str, mount_point: &Path, controller: &str) -> Option<Self> {
        let path_of = |wanted: &str| {
            proc_cgroup.lines().find_map(|line| {
                let (names, path) = line.split_once(':')?.1.split_once(':')?;
                names
                    .split(',')
                    .any(|name| name == wanted)
                    .then(|| path.trim_start_matches('/'))
            })
        };
        // In a container with an image, the path does not exist below the mount point, because the
        // container's own cgroup is mounted there directly.
        let descendant_dir = |root: &Path, path: &str| {
            let is_descendant = !path.is_empty() && !path.starts_with("..");
            let directory = root.join(path);
            (is_descendant && directory.is_dir()).then_some(directory)
        };
        if let Some(path) = path_of(controller) {
            let root = mount_point.join(controller);
            return Some(Cgroup::V1(descendant_dir(&root, path).unwrap_or(root)));
        }
        match descendant_dir(mount_point, path_of("")?.trim_end_matches("/leaf")) {
            Some(cgroup_dir) => Some(Cgroup::V2(cgroup_dir)),
            // The host's root cgroup has no `memory.max`. It is ignored, since its usage is that of
            // the whole machine.
            None => mount_point
                .join("memory.max")
                .exists()
                .then(|| Cgroup::V2Root(mount_point.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TASK_RESOURCES: ContainerLimits = ContainerLimits {
        memory: Some(500),
        cpus: Some(5),
    };
    const V1: &str = "4:memory:/mesos/a\n2:cpu,cpuacct:/mesos/a\n0::/\n";

    /// Asserts what is read from these cgroup files. `expected` has the memory limit, the CPU limit
    /// and the memory in use, with 0 for `None`.
    #[track_caller]
    fn check(proc_cgroup: &str, files: &[(String, &str)], expected: [u64; 3]) {
        check_task(false, proc_cgroup, files, expected);
    }

    #[track_caller]
    fn check_task(
        has_image: bool,
        proc_cgroup: &str,
        files: &[(String, &str)],
        expected: [u64; 3],
    ) {
        let mount_point = tempfile::tempdir().unwrap();
        for (name, content) in files {
            let path = mount_point.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{content}\n")).unwrap();
        }
        let limits = ContainerLimits::from_cgroups(
            proc_cgroup,
            mount_point.path(),
            TASK_RESOURCES,
            has_image,
        );
        let found = [
            limits.memory,
            limits.cpus,
            memory_used_by(proc_cgroup, mount_point.path()),
        ];
        assert_eq!(found.map(Option::unwrap_or_default), expected);
    }

    #[test]
    fn cgroups_v1() {
        let group = |path, memory, quota| {
            [
                (format!("memory/{path}/memory.limit_in_bytes"), memory),
                (
                    format!("memory/{path}/memory.stat"),
                    "rss 1\ntotal_rss 70\ntotal_rss_huge 0",
                ),
                (format!("cpu/{path}/cpu.cfs_quota_us"), quota),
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
            cpus: Some(1),
        };
        let variables: Vec<_> = limits.variables_for_go().collect();
        assert_eq!(
            variables,
            [("GOMEMLIMIT", "850".into()), ("GOMAXPROCS", "2".into())]
        );
    }
}
