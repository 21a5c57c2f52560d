//! A service whose hosts each have their own network namespace, and helpers that inject faults into
//! those hosts.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

use etcd_api::status::ServiceStatus;
use etcd_conditions::Verdict;
use etcd_local::cluster::ClusterOptions;
use etcd_tests::{Service, programs};
use futures_util::future::join_all;
use rustix::process::Signal;
use serde_json::json;

use super::faults::Fault;
use super::policy::REPLACE_AFTER;
use crate::shell::Shell;

const AGENTS: u8 = 4;

pub(super) struct Site {
    /// The agents' volume disks. This field is dropped first, because the members cannot exit while
    /// their file system is frozen.
    pub(super) disks: Vec<LoopDisk>,
    pub(super) service: Service,
    pub(super) shell: Shell,
    /// The IP address of each agent's host, by agent index.
    pub(super) addresses: Vec<Ipv4Addr>,
    /// The TLS flags for etcdctl, or `None` if the members serve plain HTTP.
    pub(super) tls_flags: Option<Vec<String>>,
    /// The agents of `etcd-0`, `etcd-1` and `etcd-2` after the deployment.
    pub(super) member_agents: Vec<usize>,
    /// Whether `service.replace_after` is on.
    pub(super) has_replace_after: bool,
}

impl Site {
    pub(super) async fn deploy(fault: Fault) -> Self {
        Site::deploy_with_replace_after(fault, false).await
    }

    pub(super) async fn deploy_with_replace_after(
        fault: Fault,
        has_replace_after: bool,
    ) -> Self {
        let cache = etcd_local::cache_directory().unwrap();
        etcd_local::setup::machine::ensure_firewall(&cache, &|step| eprintln!("{step}"))
            .unwrap();
        let options = ClusterOptions::with_agents(AGENTS).with_host_networks();
        let mut service = Service::on(options).await.unwrap();
        let agents = service.cluster.agents().iter();
        let mut site = Site {
            disks: Vec::new(),
            addresses: agents.map(|agent| *agent.config().address.ip()).collect(),
            shell: Shell::for_service(&service, ""),
            service,
            tls_flags: None,
            member_agents: Vec::new(),
            has_replace_after,
        };
        if has_replace_after {
            site.service.set_option(
                "service",
                "replace_after",
                json!(REPLACE_AFTER.as_secs()),
            );
        }
        fault.prepare(&mut site);
        site.service.start_scheduler(None).unwrap();
        let is_healthy = |status: &ServiceStatus| status.verdict == Verdict::Healthy;
        let status = site
            .service
            .wait_for("the verdict is healthy", is_healthy)
            .await
            .unwrap();
        site.member_agents = site.service.hosts_of(&status);
        site
    }

    /// Returns an etcdctl command for the member on `agent`. With etcdctl, certificates are
    /// verified as Go clients verify them.
    pub(super) fn etcdctl(&self, agent: usize) -> tokio::process::Command {
        let scheme = if self.tls_flags.is_some() {
            "https"
        } else {
            "http"
        };
        let mut command = tokio::process::Command::new(
            programs::etcd_directory().unwrap().join("etcdctl"),
        );
        command
            .arg(format!(
                "--endpoints={scheme}://{}:2379",
                self.addresses[agent]
            ))
            .args(["--dial-timeout=2s", "--command-timeout=2s"])
            .args(self.tls_flags.iter().flatten())
            .kill_on_drop(true);
        command
    }

    /// Tries a write on the etcd of each agent, and returns the agents on which it succeeded. This
    /// is the observer that the scheduler's verdict is compared with.
    pub(super) async fn agents_accepting_writes(&self) -> BTreeSet<usize> {
        let write = async |agent| {
            let output = self
                .etcdctl(agent)
                .args(["put", "/observer", "1"])
                .output()
                .await
                .unwrap();
            output.status.success().then_some(agent)
        };
        join_all((0..self.addresses.len()).map(write))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Runs etcdctl against `etcd-0` as an operator would. Retries until it succeeds, because etcd
    /// refuses some changes for a few seconds.
    pub(super) async fn run_etcdctl(&self, arguments: &[&str]) {
        for _ in 0..60 {
            let output = self
                .etcdctl(self.member_agents[0])
                .args(arguments)
                .output()
                .await
                .unwrap();
            if output.status.success() {
                return;
            }
            println!("etcdctl {arguments:?}: {output:?}");
            tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        }
        panic!("etcdctl {arguments:?} keeps failing");
    }

    fn nft(&self, host: Ipv4Addr, script: &str) {
        let network = self.service.cluster.lease().network().unwrap();
        let enter = network.enter(host);
        let status = Command::new(&enter[0])
            .args(&enter[1..])
            .args(["nft", script])
            .status();
        assert!(status.unwrap().success(), "nft {script}");
    }

    /// Adds an nftables rule for the incoming packets of an agent's host.
    pub(super) fn add_input_rule(&self, agent: usize, rule: &str) {
        self.nft(self.addresses[agent], &format!("table ip faults {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}"));
    }

    fn scheduler_host(&self) -> Ipv4Addr {
        *self.service.cluster.scheduler_address(0).ip()
    }

    /// Redirects the scheduler's connections to the etcd client port of agent `from`, so that they
    /// reach agent `to`.
    pub(super) fn redirect_scheduler(&self, from: usize, to: usize) {
        let (from, to) = (self.addresses[from], self.addresses[to]);
        let rule = format!("ip daddr {from} tcp dport 2379 dnat to {to}");
        self.nft(self.scheduler_host(), &format!("table ip faults {{ chain output {{ type nat hook output priority -100; {rule}; }}; }}"));
    }

    pub(super) fn remove_filters(&self) {
        for host in self.addresses.iter().chain([&self.scheduler_host()]) {
            self.nft(*host, "flush ruleset");
        }
    }

    pub(super) fn signal(&self, binary: &str, agent: usize, signal: Signal) {
        let process = self.service.process_on(binary, agent).unwrap();
        self.service.signal(process, signal).unwrap();
    }

    /// Shifts the wall clock of the scheduler's process by `seconds`. Works on x86-64 only.
    ///
    /// No Linux namespace shifts the wall clock, and the binary is statically linked. So this
    /// patches `clock_gettime` in the process's private copy of the vDSO to add an offset to the
    /// kernel's result.
    pub(super) fn shift_scheduler_clock(&self, seconds: i32) {
        let scheduler = self.service.scheduler_pid().unwrap();
        let process = PathBuf::from(format!("/proc/{}", scheduler.as_raw_nonzero()));
        let maps = fs::read_to_string(process.join("maps")).unwrap();
        let mapping = maps.lines().find(|line| line.ends_with("[vdso]")).unwrap();
        let hex = |digits: &str| u64::from_str_radix(digits, 16).unwrap();
        let mut bounds = mapping.split(['-', ' ']).map(hex);
        let (start, end) = (bounds.next().unwrap(), bounds.next().unwrap());
        let memory = fs::File::options()
            .read(true)
            .write(true)
            .open(process.join("mem"))
            .unwrap();

        let mut image = vec![0; usize::try_from(end - start).unwrap()];
        memory.read_exact_at(&mut image, start).unwrap();
        fs::write(self.shell.0.join("vdso.so"), image).unwrap();
        let symbols = self.shell.run(
            "nm --dynamic vdso.so | awk '$3 ~ /^__vdso_clock_gettime/ { print $1 }'",
        );
        let (entry, replacement) = (start + hex(symbols.trim()), end - 24);

        let code = [
            &[0xb8, 228, 0, 0, 0][..], // mov eax, SYS_clock_gettime
            &[0x0f, 0x05],             // syscall
            &[0x85, 0xff],             // test edi, edi: CLOCK_REALTIME is 0
            &[0x75, 0x07],             // jnz to the end
            &[0x48, 0x81, 0x06],       // add qword [rsi], seconds
            &seconds.to_le_bytes(),
            &[0xc3], // ret
        ];
        let jump = i32::try_from(replacement - entry - 5)
            .unwrap()
            .to_le_bytes();
        memory.write_all_at(&code.concat(), replacement).unwrap();
        memory
            .write_all_at(&[&[0xe9][..], &jump].concat(), entry)
            .unwrap();
    }
}

/// An ext4 file system on a loop device, which a test can freeze to simulate a hanging disk.
pub(crate) struct LoopDisk(PathBuf);

impl LoopDisk {
    pub(crate) fn mount(shell: &Shell, directory: PathBuf) -> Self {
        let path = directory.display();
        shell.run(&format!(
            "PATH=$PATH:/usr/sbin; mkdir -p {path}; truncate -s 1G {path}.image; mkfs.ext4 -q -m 0 {path}.image; \
             mount -o loop {path}.image {path}"
        ));
        LoopDisk(directory)
    }

    /// Freezes or thaws the file system, and returns whether `fsfreeze` succeeded. It fails if the
    /// file system is already in that state.
    pub(super) fn set_frozen(&self, is_frozen: bool) -> bool {
        let flag = if is_frozen { "--freeze" } else { "--unfreeze" };
        let output = Command::new("/usr/sbin/fsfreeze")
            .arg(flag)
            .arg(&self.0)
            .output();
        output.is_ok_and(|output| output.status.success())
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        self.set_frozen(false);
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).output();
    }
}
