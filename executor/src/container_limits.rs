//! What the kernel lets this container use, and what a program in Go has to know of it.
//!
//! Go before 1.25 looks at the whole machine. On 64 processors, an etcd that may use one of them
//! starts 64 threads, and the kernel stops it many times a second. And no version knows the
//! limit of memory: garbage that is still there when etcd reaches it ends etcd.

use std::fs;
use std::path::Path;

/// Where agents have the control groups of Linux (version 1, the only one that Mesos 1.x knows).
const CONTROL_GROUPS: &str = "/sys/fs/cgroup";

/// From here on, Go collects garbage before it asks for more memory. The rest is for the executor,
/// and for what Go does not count.
const GO_MAY_USE_PERCENT: u64 = 85;

/// Go itself does not go below that: its garbage collection needs one beside the program.
const LEAST_PROCESSORS: u64 = 2;

/// The limits of a container. `None` where there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContainerLimits {
    /// In bytes.
    pub memory: Option<u64>,
    /// Full processors, rounded up.
    pub processors: Option<u64>,
}

impl ContainerLimits {
    /// Those of the container in which this process is.
    pub fn read() -> Self {
        ContainerLimits::of(&own_groups(), Path::new(CONTROL_GROUPS))
    }

    /// `groups` is the content of `/proc/self/cgroup`.
    fn of(groups: &str, mounted: &Path) -> Self {
        let number = |controller: &str, file: &str| -> Option<u64> {
            // Without a limit of time there is -1.
            read(groups, mounted, controller, file)?.trim().parse().ok()
        };
        let memory = number("memory", "memory.limit_in_bytes");
        let time = number("cpu", "cpu.cfs_quota_us");
        let period = number("cpu", "cpu.cfs_period_us").filter(|period| *period > 0);
        ContainerLimits {
            // Without a limit there is a number that no machine has.
            memory: memory.filter(|bytes| *bytes < 1 << 60),
            processors: time.zip(period).map(|(time, period)| time.div_ceil(period)),
        }
    }

    /// The variables by which a program in Go learns of them.
    pub fn variables_for_go(self) -> impl Iterator<Item = (&'static str, String)> {
        let memory = self.memory.map(|bytes| bytes / 100 * GO_MAY_USE_PERCENT);
        let processors = self.processors.map(|count| count.max(LEAST_PROCESSORS));
        let variables = [("GOMEMLIMIT", memory), ("GOMAXPROCS", processors)];
        let known = |(name, value): (_, Option<u64>)| Some((name, value?.to_string()));
        variables.into_iter().filter_map(known)
    }
}

/// The bytes that this container uses and that the kernel cannot take back, as it can cached files.
pub fn memory_in_use() -> Option<u64> {
    memory_used_by(&own_groups(), Path::new(CONTROL_GROUPS))
}

fn memory_used_by(groups: &str, mounted: &Path) -> Option<u64> {
    let numbers = read(groups, mounted, "memory", "memory.stat")?;
    let mut lines = numbers.lines();
    lines.find_map(|line| line.strip_prefix("total_rss ")?.parse().ok())
}

fn own_groups() -> String {
    fs::read_to_string("/proc/self/cgroup").unwrap_or_default()
}

fn read(groups: &str, mounted: &Path, controller: &str, file: &str) -> Option<String> {
    let path = groups.lines().find_map(|line| {
        let (_, line) = line.split_once(':')?;
        let (names, path) = line.split_once(':')?;
        let is_it = names.split(',').any(|name| name == controller);
        is_it.then(|| path.trim_start_matches('/'))
    })?;
    fs::read_to_string(mounted.join(controller).join(path).join(file)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_container() {
        let mounted = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &str| {
            let path = mounted.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        };
        write("memory/mesos/a/memory.limit_in_bytes", "1107296256\n");
        write("cpu/mesos/a/cpu.cfs_quota_us", "110000\n");
        write("cpu/mesos/a/cpu.cfs_period_us", "100000\n");
        write("memory/memory.limit_in_bytes", "9223372036854771712\n");
        write("cpu/cpu.cfs_quota_us", "-1\n");
        write("cpu/cpu.cfs_period_us", "100000\n");
        let variables = |groups: &str| {
            let limits = ContainerLimits::of(groups, mounted.path());
            let variables = limits.variables_for_go();
            let words = variables.map(|(name, value)| format!("{name}={value}"));
            words.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            variables("4:memory:/mesos/a\n2:cpu,cpuacct:/mesos/a\n0::/\n"),
            "GOMEMLIMIT=941201770 GOMAXPROCS=2"
        );
        assert_eq!(variables("4:memory:/\n2:cpu,cpuacct:/\n"), "");
        // With version 2, or where they cannot be seen.
        assert_eq!(variables("0::/user.slice\n"), "");
        assert_eq!(variables("4:memory:/elsewhere\n"), "");

        let numbers = "rss 1\ntotal_cache 900\ntotal_rss 70\ntotal_rss_huge 0\n";
        write("memory/mesos/a/memory.stat", numbers);
        let used = memory_used_by("4:memory:/mesos/a\n", mounted.path());
        assert_eq!(used, Some(70));
    }
}
