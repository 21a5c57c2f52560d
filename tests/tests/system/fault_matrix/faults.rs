//! The faults of the fault matrix, and how each is injected and repaired. A fault of a single
//! member always hits `etcd-1`.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::time::{Duration, SystemTime};

use etcd_api::status::{Role, ServiceStatus};
use etcd_tests::service::pod;
use etcd_tests::{etcd, tls};
use futures_util::{StreamExt, stream};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use rustix::process::Signal;
use serde_json::json;

use super::InjectionTime;
use super::hosts::{LoopDisk, Site};

const ROOT_PASSWORD: &str = "only-for-this-test";
const CA_VALIDITY: Duration = Duration::from_secs(60);
pub(super) const DROP_PEER_TRAFFIC: &str = "tcp dport 2380 drop; tcp sport 2380 drop";
const DROP_LARGE_PEER_PACKETS: &str =
    "meta length > 1000 tcp dport 2380 drop; meta length > 1000 tcp sport 2380 drop";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    PeerTrafficStops,
    RackIsLost,
    PeerPortIsClosed,
    DiskHangs,
    CrashLoop,
    LearnerCrashes,
    CaExpires,
    AuthIsDisabled,
    DatabaseBelongsToRoot,
    SnapshotNeverArrives,
    ClockIsAhead,
    MemberIsSuspended,
    AllAreSuspended,
    ExecutorIsSuspended,
    MasterIsSuspended,
    SchedulerIsCutOff,
    ClientPortRejects,
    PeerUrlIsChanged,
    RootPasswordIsChanged,
    DatabaseIsFull,
    AgentIsSuspended,
    KeyDoesNotMatch,
    CertificateOfAnotherHost,
    HostIsFrozen,
    AgentPortIsClosed,
    /// The scheduler's connections to one member are redirected to another member.
    ConnectionIsMisled,
}

impl Fault {
    pub(super) fn injection_times(self) -> &'static [InjectionTime] {
        match self {
            // The CA's expiry time decides when this fault begins.
            Fault::CaExpires => &[InjectionTime::AtRest],
            // A replacement member could not start with the broken certificate or key.
            Fault::KeyDoesNotMatch | Fault::CertificateOfAnotherHost => {
                &[InjectionTime::AtRest, InjectionTime::AfterRollingRestart]
            }
            // These faults start a member replacement themselves.
            Fault::LearnerCrashes | Fault::SnapshotNeverArrives => {
                &[InjectionTime::AtRest, InjectionTime::AfterRollingRestart]
            }
            _ => &[
                InjectionTime::AtRest,
                InjectionTime::AfterRollingRestart,
                InjectionTime::DuringReplacement,
            ],
        }
    }

    /// Returns the text that the reported faults must contain 45 s after the injection. For a fault
    /// that the scheduler repairs by itself, the text is in the events.
    pub(super) fn expected_report(self) -> &'static str {
        match self {
            Fault::PeerTrafficStops | Fault::AllAreSuspended => "no_quorum",
            Fault::RackIsLost => "has no leader",
            Fault::PeerPortIsClosed => "2380",
            Fault::DiskHangs => "blocked on disk I/O",
            Fault::CrashLoop => "repeated_crashes",
            Fault::LearnerCrashes => "cannot fetch cluster info",
            Fault::CaExpires => "rotate-ca",
            Fault::AuthIsDisabled => "disabled by hand",
            Fault::DatabaseBelongsToRoot => "permission denied",
            Fault::SnapshotNeverArrives => "receives no data from the leader",
            Fault::ClockIsAhead => "400 days ahead",
            Fault::MemberIsSuspended => "process is suspended",
            Fault::ExecutorIsSuspended => "executor_silent",
            Fault::MasterIsSuspended => "master_silent",
            Fault::SchedulerIsCutOff => "shut_out",
            Fault::ClientPortRejects => "port 2379",
            Fault::PeerUrlIsChanged => "etcdctl member update",
            Fault::RootPasswordIsChanged => "etcdctl user passwd root",
            Fault::DatabaseIsFull => "no_space",
            Fault::AgentIsSuspended | Fault::HostIsFrozen => "agent_unreachable",
            Fault::KeyDoesNotMatch => "server.key does not match",
            Fault::CertificateOfAnotherHost => "server.crt is not valid for",
            Fault::AgentPortIsClosed => "Mesos keeps losing agent",
            Fault::ConnectionIsMisled => "another member",
        }
    }

    /// Whether the members keep working under this fault, and only the connections of the scheduler
    /// or of Mesos fail.
    pub(super) fn only_breaks_connections(self) -> bool {
        matches!(
            self,
            Fault::SchedulerIsCutOff
                | Fault::MasterIsSuspended
                | Fault::AgentIsSuspended
                | Fault::AgentPortIsClosed
                | Fault::ConnectionIsMisled
        )
    }

    /// Whether the members keep working under this fault, but refuse the test observer's new
    /// connections or its writes.
    pub(super) fn refuses_observer(self) -> bool {
        matches!(
            self,
            Fault::CaExpires
                | Fault::KeyDoesNotMatch
                | Fault::CertificateOfAnotherHost
                | Fault::ClientPortRejects
                | Fault::DatabaseIsFull
        )
    }

    /// Whether this fault takes down exactly one member. The other members keep their quorum, so
    /// `service.replace_after` has no reason to delay the replacement.
    pub(super) fn takes_one_member_down(self) -> bool {
        matches!(
            self,
            Fault::PeerPortIsClosed
                | Fault::DiskHangs
                | Fault::DatabaseBelongsToRoot
                | Fault::MemberIsSuspended
                | Fault::HostIsFrozen
        )
    }

    /// Whether this fault runs with `service.replace_after` for every seed. That applies to faults
    /// under which the sources of a member's health (the scheduler's probe, the executor, the peers
    /// and Mesos) disagree.
    pub(super) fn always_has_replace_after(self) -> bool {
        matches!(
            self,
            Fault::HostIsFrozen | Fault::AgentPortIsClosed | Fault::ConnectionIsMisled
        )
    }

    /// How long the status may still report the fault after its repair. The time counts from when
    /// the members accept writes again, because TCP and the executor back off until then.
    pub(super) fn clear_timeout(self) -> Duration {
        match self {
            // The agent waits up to 60 s before it registers again, and is reported as faulty for
            // another 45 s.
            Fault::AgentPortIsClosed => Duration::from_secs(135),
            _ => Duration::from_secs(30),
        }
    }

    pub(super) fn is_repaired_automatically(self) -> bool {
        self == Fault::AuthIsDisabled
    }

    /// Sets up the options, files and disks that the fault needs. Must be called before the
    /// scheduler first starts.
    pub(super) fn prepare(self, site: &mut Site) {
        let root = site.service.root().to_owned();
        match self {
            Fault::DiskHangs => {
                let agents = site.service.cluster.agents().iter();
                site.disks = agents
                    .map(|agent| {
                        LoopDisk::mount(&site.shell, agent.work_dir().join("volumes"))
                    })
                    .collect();
            }
            Fault::DatabaseBelongsToRoot => {
                site.service.set_option("service", "user", json!("nobody"))
            }
            Fault::DatabaseIsFull => {
                site.service
                    .set_option("etcd", "reclaim_history", json!(false))
            }
            Fault::CaExpires => {
                let ca = write_ca(site, CA_VALIDITY);
                site.service.set_option("etcd", "tls_enabled", json!(true));
                site.service.set_option(
                    "etcd",
                    "tls_ca_certificate",
                    json!(root.join("ca.crt")),
                );
                site.service
                    .set_option("etcd", "tls_ca_key", json!(root.join("ca.key")));
                set_observer_tls(site, &ca, []);
            }
            Fault::KeyDoesNotMatch | Fault::CertificateOfAnotherHost => {
                set_observer_tls(site, &tls::authority().unwrap().0, []);
                issue_server_certificate(site, &site.addresses);
                site.service.set_option("etcd", "tls_enabled", json!(true));
                for (option, file) in [
                    ("tls_certificate", "server.crt"),
                    ("tls_key", "server.key"),
                    ("tls_ca_certificate", "observer-ca.crt"),
                ] {
                    site.service
                        .set_option("etcd", option, json!(root.join(file)));
                }
            }
            Fault::AuthIsDisabled
            | Fault::RootPasswordIsChanged
            | Fault::ClockIsAhead => {
                tls::switch_on(&mut site.service);
                let password = root.join("root-password");
                fs::write(&password, ROOT_PASSWORD).unwrap();
                fs::set_permissions(&password, fs::Permissions::from_mode(0o600))
                    .unwrap();
                site.service.set_option("etcd", "auth_enabled", json!(true));
                site.service
                    .set_option("etcd", "root_password", json!(password));
                set_observer_tls(site, &tls::authority().unwrap().0, tls::flags());
            }
            _ => {}
        }
    }

    /// Injects the fault, and returns the agents whose members it may keep from serving.
    pub(super) async fn inject(self, site: &mut Site) -> Vec<usize> {
        let (victim, all_agents) = (site.member_agents[1], 0..site.addresses.len());
        let status = site.service.status().await.unwrap();
        let member_id = |name| pod(&status, name).unwrap().member_id.clone().unwrap();
        match self {
            Fault::PeerTrafficStops => {
                all_agents.for_each(|agent| site.add_input_rule(agent, DROP_PEER_TRAFFIC))
            }
            Fault::RackIsLost => {
                site.service.cluster.master().kill(Signal::STOP).unwrap();
                for agent in all_agents.filter(|agent| *agent != site.member_agents[0]) {
                    site.service.cluster.agents()[agent].host_reboot().unwrap();
                }
            }
            Fault::PeerPortIsClosed => site.add_input_rule(victim, DROP_PEER_TRAFFIC),
            Fault::DiskHangs => assert!(site.disks[victim].set_frozen(true)),
            Fault::CrashLoop => site.signal("etcd", victim, Signal::KILL),
            Fault::LearnerCrashes => {
                // With this rule, the learner cannot fetch the member list, and exits.
                site.add_input_rule(victim, "tcp sport 2380 reject with tcp reset");
                site.run_etcdctl(&["member", "remove", &member_id("etcd-1")])
                    .await;
                let is_launched = |now: &ServiceStatus| {
                    pod(now, "etcd-1").is_ok_and(|pod| {
                        pod.role == Role::Learner && pod.executor.is_some()
                    })
                };
                site.service
                    .wait_for("the learner is launched", is_launched)
                    .await
                    .unwrap();
                site.run_etcdctl(&["member", "remove", &member_id("etcd-2")])
                    .await;
            }
            Fault::CaExpires => {
                let written = fs::metadata(site.service.root().join("ca.crt"))
                    .unwrap()
                    .modified()
                    .unwrap();
                tokio::time::sleep(
                    CA_VALIDITY.saturating_sub(written.elapsed().unwrap()),
                )
                .await;
            }
            Fault::AuthIsDisabled => {
                wait_for_authentication(site);
                // Disable authentication twice. The scheduler sets root's password after it first
                // reads the password file, which may undo the first attempt without a report.
                site.run_etcdctl(&["auth", "disable"]).await;
                wait_for_authentication(site);
                site.run_etcdctl(&["auth", "disable"]).await;
            }
            Fault::DatabaseBelongsToRoot => {
                let database = site
                    .service
                    .volume_on(victim)
                    .unwrap()
                    .join("member/snap/db");
                chown(database, Some(0), None).unwrap();
                site.signal("etcd", victim, Signal::KILL);
            }
            Fault::SnapshotNeverArrives => {
                // Write more than the 5,000 entries that the leader retains for slow followers, so
                // that the learner needs a snapshot.
                write(&status, 5_500, 10).await;
                let spare = all_agents
                    .into_iter()
                    .find(|agent| !site.member_agents.contains(agent))
                    .unwrap();
                site.add_input_rule(spare, DROP_LARGE_PEER_PACKETS);
                site.shell.run("dcos-etcd pod replace etcd-1 --elsewhere");
                let has_started = |now: &ServiceStatus| {
                    pod(now, "etcd-1").is_ok_and(|pod| {
                        pod.role == Role::Learner && pod.executor.is_some()
                    })
                };
                site.service
                    .wait_for("the learner starts", has_started)
                    .await
                    .unwrap();
            }
            Fault::ClockIsAhead => site.shift_scheduler_clock(400 * 86_400),
            Fault::MemberIsSuspended => site.signal("etcd", victim, Signal::STOP),
            Fault::AllAreSuspended => signal_all_members(site, Signal::STOP),
            Fault::ExecutorIsSuspended => signal_executors(site, victim, Signal::STOP),
            Fault::MasterIsSuspended => {
                site.service.cluster.master().kill(Signal::STOP).unwrap();
            }
            Fault::SchedulerIsCutOff => {
                let scheduler = site.service.cluster.scheduler_address(0);
                let rule = format!("ip saddr {} tcp dport 2379 drop", scheduler.ip());
                all_agents.for_each(|agent| site.add_input_rule(agent, &rule));
            }
            Fault::ClientPortRejects => {
                site.add_input_rule(
                    victim,
                    "iif != lo tcp dport 2379 tcp flags == syn reject with tcp reset",
                );
            }
            Fault::PeerUrlIsChanged => {
                let url = format!("--peer-urls=http://{}:2381", site.addresses[victim]);
                site.run_etcdctl(&["member", "update", &member_id("etcd-1"), &url])
                    .await;
            }
            Fault::RootPasswordIsChanged => {
                wait_for_authentication(site);
                set_root_password(site, "changed-by-hand");
            }
            Fault::KeyDoesNotMatch => {
                let key = KeyPair::generate().unwrap().serialize_pem();
                fs::write(site.service.root().join("server.key"), key).unwrap();
            }
            Fault::CertificateOfAnotherHost => {
                issue_server_certificate(site, &[site.addresses[site.member_agents[0]]])
            }
            Fault::DatabaseIsFull => write(&status, 90, 1 << 20).await,
            Fault::AgentIsSuspended => {
                site.service.cluster.agents()[victim]
                    .kill(Signal::STOP)
                    .unwrap();
            }
            Fault::HostIsFrozen => signal_host(site, victim, Signal::STOP),
            Fault::AgentPortIsClosed => {
                let master = *site.service.cluster.master_address().ip();
                let port = site.service.cluster.agents()[victim]
                    .config()
                    .address
                    .port();
                site.add_input_rule(
                    victim,
                    &format!("ip saddr {master} tcp dport {port} reject with tcp reset"),
                );
            }
            Fault::ConnectionIsMisled => {
                site.redirect_scheduler(victim, site.member_agents[0])
            }
        }
        vec![victim]
    }

    /// Keeps the fault going, by killing a crash-looping member again. Called before each sample.
    pub(super) fn sustain(self, site: &mut Site) {
        if self == Fault::CrashLoop
            && let Ok(etcd) = site.service.process_on("etcd", site.member_agents[1])
        {
            let process = fs::metadata(format!("/proc/{}", etcd.as_raw_nonzero()));
            let age = process
                .and_then(|process| process.modified())
                .map(|started| started.elapsed());
            if matches!(age, Ok(Ok(age)) if age > Duration::from_secs(3)) {
                site.service.signal(etcd, Signal::KILL).unwrap();
            }
        }
    }

    /// Repairs only the host: its firewall, disk and suspended processes. Used instead of `repair`
    /// once the member has been replaced, because the member's processes and files may be gone.
    pub(super) fn repair_host(self, site: &mut Site) {
        let victim = site.member_agents[1];
        site.remove_filters();
        if self == Fault::DiskHangs {
            assert!(site.disks[victim].set_frozen(false));
        }
        signal_host(site, victim, Signal::CONT);
    }

    pub(super) async fn repair(self, site: &mut Site) {
        let victim = site.member_agents[1];
        site.remove_filters();
        match self {
            Fault::RackIsLost => {
                site.service.cluster.master().kill(Signal::CONT).unwrap();
                for agent in site.service.cluster.agents() {
                    if !agent.is_running() {
                        agent.start_again().unwrap();
                    }
                }
            }
            Fault::DiskHangs => assert!(site.disks[victim].set_frozen(false)),
            Fault::KeyDoesNotMatch | Fault::CertificateOfAnotherHost => {
                issue_server_certificate(site, &site.addresses)
            }
            Fault::LearnerCrashes => {}
            Fault::CaExpires => {
                let ca = write_ca(site, Duration::from_secs(365 * 86_400));
                site.shell.run("dcos-etcd plan start rotate-ca");
                crate::hidden_faults::wait_for_advice(
                    &mut site.service,
                    "connect again only after",
                )
                .await;
                set_observer_tls(site, &ca, []);
                site.shell.run("dcos-etcd plan resume rotate-ca");
            }
            Fault::AuthIsDisabled => wait_for_authentication(site),
            Fault::DatabaseBelongsToRoot => {
                let volume = site.service.volume_on(victim).unwrap();
                let owner = fs::metadata(volume.join("member")).unwrap().uid();
                chown(volume.join("member/snap/db"), Some(owner), None).unwrap();
            }
            Fault::AgentIsSuspended => {
                site.service.cluster.agents()[victim]
                    .kill(Signal::CONT)
                    .unwrap();
            }
            Fault::HostIsFrozen => signal_host(site, victim, Signal::CONT),
            Fault::ClockIsAhead => site.shift_scheduler_clock(0),
            Fault::MemberIsSuspended => site.signal("etcd", victim, Signal::CONT),
            Fault::AllAreSuspended => signal_all_members(site, Signal::CONT),
            Fault::ExecutorIsSuspended => signal_executors(site, victim, Signal::CONT),
            Fault::MasterIsSuspended => {
                site.service.cluster.master().kill(Signal::CONT).unwrap();
            }
            Fault::PeerUrlIsChanged => {
                let status = site.service.status().await.unwrap();
                let id = pod(&status, "etcd-1").unwrap().member_id.clone().unwrap();
                let url = format!("--peer-urls=http://{}:2380", site.addresses[victim]);
                site.run_etcdctl(&["member", "update", &id, &url]).await;
            }
            Fault::RootPasswordIsChanged => set_root_password(site, ROOT_PASSWORD),
            Fault::DatabaseIsFull => {
                drop(site.shell.run("dcos-etcd defragment --free-space"))
            }
            _ => {}
        }
    }
}

/// Overwrites one key `times` times with a value of `bytes` bytes. Errors are ignored, because a
/// full database is expected to refuse writes.
async fn write(status: &ServiceStatus, times: usize, bytes: usize) {
    let serving = status.pods.iter().filter(|pod| pod.name == "etcd-0");
    let client =
        etcd::client_at(serving.filter_map(|pod| pod.client_url.clone()).collect())
            .await
            .unwrap();
    let put = |_| {
        let mut client = client.clone();
        async move { drop(client.put("filler", vec![b'x'; bytes], None).await) }
    };
    let concurrency = if bytes > 1000 { 1 } else { 50 };
    stream::iter(0..times)
        .for_each_concurrent(concurrency, put)
        .await;
}

/// Writes a new CA to `ca.crt` and `ca.key`, and returns its certificate as PEM.
fn write_ca(site: &Site, valid_for: Duration) -> String {
    let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
    params
        .distinguished_name
        .push(DnType::CommonName, format!("valid for {valid_for:?}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = (SystemTime::now() + valid_for).into();
    let certificate = params.self_signed(&key).unwrap().pem();
    fs::write(site.service.root().join("ca.crt"), &certificate).unwrap();
    fs::write(site.service.root().join("ca.key"), key.serialize_pem()).unwrap();
    certificate
}

/// Writes `server.crt` and `server.key`, the pre-issued certificate that all members share. It is
/// valid for `hosts`.
fn issue_server_certificate(site: &Site, hosts: &[std::net::Ipv4Addr]) {
    let key = KeyPair::generate().unwrap();
    let params =
        CertificateParams::new(Vec::from_iter(hosts.iter().map(ToString::to_string)))
            .unwrap();
    let certificate = params
        .signed_by(&key, &tls::authority().unwrap().1)
        .unwrap();
    fs::write(site.service.root().join("server.crt"), certificate.pem()).unwrap();
    fs::write(site.service.root().join("server.key"), key.serialize_pem()).unwrap();
}

/// Makes the test's etcdctl use TLS, trust `ca`, and present the client certificate that the flags
/// in `identity` name.
fn set_observer_tls(
    site: &mut Site,
    ca: &str,
    identity: impl IntoIterator<Item = String>,
) {
    let file = site.service.root().join("observer-ca.crt");
    fs::write(&file, ca).unwrap();
    let flags = [format!("--cacert={}", file.display())];
    site.tls_flags = Some(flags.into_iter().chain(identity).collect());
}

fn etcdctl_line(site: &Site) -> String {
    let flags = site.tls_flags.as_deref().unwrap_or_default().join(" ");
    format!(
        "etcdctl --endpoints=https://{}:2379 {flags}",
        site.addresses[site.member_agents[0]]
    )
}

fn wait_for_authentication(site: &Site) {
    let line = format!("{} auth status", etcdctl_line(site));
    site.shell
        .wait_for(&line, |status| status.contains("Status: true"));
}

fn set_root_password(site: &Site, password: &str) {
    site.shell.run(&format!(
        "echo {password} | {} user passwd root --interactive=false",
        etcdctl_line(site)
    ));
}

fn signal_all_members(site: &Site, signal: Signal) {
    for (etcd, _) in site.service.processes("etcd").unwrap() {
        site.service.signal(etcd, signal).unwrap();
    }
}

/// Sends `signal` to the etcd, the executors and the Mesos agent of one host. While they are
/// suspended, the host's kernel still acknowledges packets.
fn signal_host(site: &mut Site, agent: usize, signal: Signal) {
    // Signal child processes first, because a resumed agent or executor may kill its children.
    if let Ok(etcd) = site.service.process_on("etcd", agent) {
        site.service.signal(etcd, signal).unwrap();
    }
    signal_executors(site, agent, signal);
    site.service.cluster.agents()[agent].kill(signal).unwrap();
}

/// Sends `signal` to all executor processes on an agent. There can be several, because a
/// container's first process may be a copy of the executor that only reaps children.
fn signal_executors(site: &Site, agent: usize, signal: Signal) {
    let directory = site
        .service
        .root()
        .join(format!("mesos-agent-{}", agent + 1));
    for (executor, sandbox) in site.service.processes("etcd-executor").unwrap() {
        if sandbox.starts_with(&directory) {
            site.service.signal(executor, signal).unwrap();
        }
    }
}
