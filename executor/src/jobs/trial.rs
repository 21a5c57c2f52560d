//! Checks beside the running member whether etcd accepts new options.
//!
//! The new etcd starts with the new options on empty data in its own directory. It is a
//! cluster of one, on loopback ports that the system chooses. It is stopped as soon as it
//! serves. If the container runs out of memory meanwhile, the kernel kills this etcd and
//! not the member's.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_launch::{
    ClusterStart, ClusterToken, InitialMember, LaunchSpec, TlsStage, TrialConfig,
    TrialProgram, TrialRequest, TrialVerdict,
};
use tokio::io::{AsyncRead, BufReader};
use tokio::process::{Child, Command};

use crate::jobs::download::download;
use crate::jobs::user_check::{self, Successor};
use crate::log::log_tail::LogTail;
use crate::log::messages::Finding;
use crate::log::pipeline;
use crate::process::etcd_arguments::etcd_arguments;
use crate::process::{certificate_check, etcd_process, program_check};
use crate::volume::directories::Directories;

/// The directory for the check, below the sandbox. Only one check runs at a time.
const TRIAL_DIRECTORY: &str = "trial";

/// If etcd has not ended after this time, it has accepted its options. It may not serve
/// yet because of a slow disk.
const REFUSES_WITHIN: Duration = Duration::from_secs(20);

/// The time limit for downloading another etcd, some 25 MB.
const FETCHED_WITHIN: Duration = Duration::from_secs(120);

/// Said of members whose data only etcd 3.5 and earlier can read.
const HAS_V2_DATA: &str = "the member has data of the v2 API, with which etcd 3.6 and later do not \
                           start. Copy what you need to keys of the v3 API, then restore a new \
                           backup: it has only those. See docs/operations/upgrade.md";

/// The highest value of `oom_score_adj`: the kernel kills this process first when memory
/// runs out.
const ENDED_FIRST: &str = "1000";

/// Runs the check and removes its files.
///
/// Must be awaited on the main thread, see [`etcd_process`].
pub(crate) async fn try_options(
    request: &TrialRequest,
    spec: &LaunchSpec,
    sandbox: &Path,
) -> TrialVerdict {
    run_trial(
        request,
        spec,
        &Directories::resolve(sandbox),
        Successor::default(),
    )
    .await
}

async fn run_trial(
    request: &TrialRequest,
    spec: &LaunchSpec,
    directories: &Directories,
    successor: Successor,
) -> TrialVerdict {
    if let Err(why) = validate_certificate(request, spec) {
        return refused(why);
    }
    let directory = directories.sandbox.join(TRIAL_DIRECTORY);
    // An earlier executor may have left this directory.
    let _ = std::fs::remove_dir_all(&directory);
    let verdict = match std::fs::create_dir(&directory) {
        Ok(()) => {
            try_in(
                &directory,
                &request.launch_config,
                spec,
                directories,
                successor,
            )
            .await
        }
        Err(error) => Err(format!("{}: {error}", directory.display())),
    };
    if let Err(error) = std::fs::remove_dir_all(&directory) {
        tracing::warn!(%error, "cannot remove the files of the check");
    }
    verdict.unwrap_or_else(|why| TrialVerdict::NotTried { why })
}

async fn try_in(
    directory: &Path,
    launch_config: &TrialConfig,
    spec: &LaunchSpec,
    directories: &Directories,
    successor: Successor,
) -> Result<TrialVerdict, String> {
    if let Some(user) = &launch_config.user {
        let (host, sandbox) = (&spec.advertise_host, &directories.sandbox);
        if let Err(why) = user_check::validate(user, successor, host, sandbox).await {
            return Ok(refused(why));
        }
    }
    let mut spec = trial_spec(launch_config, spec);
    let programs = match &launch_config.program {
        Some(program) => {
            let fetched = tokio::time::timeout(FETCHED_WITHIN, fetch(program, directory));
            let late = |_| format!("the download took longer than {FETCHED_WITHIN:?}");
            if let Err(why) = fetched.await.map_err(late).and_then(|fetched| fetched) {
                return Ok(TrialVerdict::NotHad { why });
            }
            spec.etcd.directory = program.archived_in.clone().unwrap_or(".".to_owned());
            spec.etcd.checksums.clear();
            directory
        }
        None => &directories.sandbox,
    };
    let checked = program_check::check_programs(&spec, programs).await;
    let version = match checked {
        Ok(version) => version,
        // The member runs this etcd already, so only its file can be at fault, as after a clean-up of the sandbox.
        Err(refusal) if launch_config.program.is_none() => {
            return Err(refusal.to_string());
        }
        Err(refusal) => return Ok(refused(refusal.to_string())),
    };
    if let Err(refusal) = program_check::check_options(&spec, version) {
        return Ok(refused(refusal.to_string()));
    }
    if version.is_some_and(|it| !it.accepts_enable_v2())
        && has_v2_data(directories.data.clone()).await
    {
        return Ok(refused(HAS_V2_DATA.to_owned()));
    }
    let program = programs.join(&spec.etcd.directory).join("etcd");
    let arguments = etcd_arguments(&spec, version, "data", true);
    tracing::info!(command = %arguments.join(" "), "checking new options");
    let child = etcd_process::command(&program, &arguments, directory).spawn();
    let child = child.map_err(|error| format!("{}: {error}", program.display()))?;
    Ok(watch(child).await)
}

/// Checks pre-issued files that the member does not use yet against its address and the trusted CAs. The trial's etcd would start with a
/// certificate for any name, and so would the member, which nobody could then verify.
fn validate_certificate(request: &TrialRequest, spec: &LaunchSpec) -> Result<(), String> {
    let Some(files) = &request.launch_config.tuning.certificate else {
        return Ok(());
    };
    if spec.tls.has_certificates() && spec.tuning.certificate.as_ref() == Some(files) {
        return Ok(());
    }
    certificate_check::validate(files, &spec.advertise_host)
        .map_err(|error| error.cause)?;
    match &request.trusted_cas {
        Some(cas) => {
            certificate_check::validate_issuer(&files[0], &spec.advertise_host, cas)
        }
        None => Ok(()),
    }
}

/// Whether the member has data with which the new etcd does not start.
async fn has_v2_data(data: PathBuf) -> bool {
    let looked = tokio::task::spawn_blocking(move || etcd_admin::has_v2_data(&data));
    match looked.await {
        Ok(Ok(found)) => found,
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot look for data of the v2 API");
            false
        }
        Err(_) => false,
    }
}

fn refused(why: String) -> TrialVerdict {
    TrialVerdict::Refused { why }
}

/// The member's launch spec with the new options, as a separate cluster that no other
/// host can reach.
fn trial_spec(launch_config: &TrialConfig, spec: &LaunchSpec) -> LaunchSpec {
    let host = "127.0.0.1".to_owned();
    // The scheduler's certificates are not options, and they lie in another directory.
    let tls = match launch_config.tuning.certificate {
        Some(_) => TlsStage::On,
        None => TlsStage::Off,
    };
    let mut spec = LaunchSpec {
        start: ClusterStart::New,
        tuning: launch_config.tuning.clone(),
        peers: vec![InitialMember {
            name: spec.pod.task_name(),
            peer_url: format!("{}://{host}:0", tls.peer_scheme()),
        }],
        tls,
        service: String::new(),
        certificate_directory: None,
        advertise_host: host,
        listen_host: None,
        client_port: 0,
        peer_port: 0,
        metrics_port: None,
        ..spec.clone()
    };
    spec.identity.token = ClusterToken("trial".to_owned());
    spec
}

/// Waits until etcd serves or ends, then stops it.
async fn watch(mut child: Child) -> TrialVerdict {
    if let Some(pid) = child.id() {
        // Raising the value is always allowed. If it fails, the kernel may kill the
        // member's etcd instead.
        let _ = std::fs::write(format!("/proc/{pid}/oom_score_adj"), ENDED_FIRST);
    }
    let mut tail = LogTail::default();
    let serves = match child.stderr.take() {
        Some(log) => tokio::time::timeout(REFUSES_WITHIN, serves(log, &mut tail)).await,
        None => Ok(false),
    };
    let verdict = match serves {
        Ok(true) | Err(_) => TrialVerdict::Taken,
        Ok(false) => {
            let exit = match child.wait().await {
                Ok(status) => etcd_process::describe(status),
                Err(error) => error.to_string(),
            };
            refused(format!("etcd {exit}: {}", tail.cause().quote()))
        }
    };
    // An error means that it has ended already, which is fine.
    let _ = child.kill().await;
    verdict
}

/// Whether etcd served before its log ended.
async fn serves(log: impl AsyncRead + Unpin, tail: &mut LogTail) -> bool {
    let mut log = BufReader::new(log);
    while let Some(entry) = pipeline::next_entry(&mut log).await {
        if entry.finding == Some(Finding::Serving) {
            return true;
        }
        tail.push(entry);
    }
    false
}

/// Downloads the program into the directory and checks its checksum.
async fn fetch(program: &TrialProgram, directory: &Path) -> Result<(), String> {
    let fetched = directory.join(match program.archived_in {
        Some(_) => "archive",
        None => "etcd",
    });
    let downloaded = download(&program.uri, &fetched).await;
    downloaded.map_err(|error| format!("{error:#}"))?;
    std::fs::set_permissions(&fetched, Permissions::from_mode(0o755))
        .map_err(|error| error.to_string())?;
    program_check::check_program(&fetched, Some(&program.sha256))
        .map_err(|refusal| refusal.to_string())?;
    if let Some(release) = &program.archived_in {
        unpack(&fetched, directory).await?;
        // The sandbox has a whole release already, and the trial's WAL takes half of the executor's disk.
        let tools = ["etcdctl", "etcdutl"].map(|tool| directory.join(release).join(tool));
        for unneeded in tools.iter().chain([&fetched]) {
            let _ = std::fs::remove_file(unneeded);
        }
    }
    Ok(())
}

/// Uses the agent's `tar`, as Mesos' fetcher does.
async fn unpack(archive: &Path, directory: &Path) -> Result<(), String> {
    let status = Command::new("tar")
        .arg("-xf")
        .arg(archive)
        .arg("-C")
        .arg(directory)
        .kill_on_drop(true)
        .status()
        .await
        .map_err(|error| format!("tar: {error}"))?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("tar cannot unpack it: {status}"))
    }
}

/// The last check that has passed. If the answer is lost and the scheduler asks again, it
/// does not run twice.
#[derive(Debug)]
pub(crate) struct Trials {
    directories: Directories,
    successor: Successor,
    last: Option<(TrialRequest, TrialVerdict)>,
}

impl Trials {
    /// Starts without a result.
    pub(crate) fn new(directories: Directories) -> Self {
        Trials {
            directories,
            successor: Successor::default(),
            last: None,
        }
    }

    /// A check that has passed for another kind of successor is run again.
    pub(crate) fn set_successor(&mut self, successor: Successor) {
        if self.successor != successor {
            self.successor = successor;
            self.last = None;
        }
    }

    /// Answers a request, with a check or with the last result.
    pub(crate) async fn answer(
        &mut self,
        request: TrialRequest,
        spec: &LaunchSpec,
    ) -> TrialVerdict {
        match &self.last {
            Some((last, verdict)) if last.id == request.id => verdict.clone(),
            _ => {
                let verdict =
                    run_trial(&request, spec, &self.directories, self.successor).await;
                tracing::info!(id = request.id, ?verdict, "checked new options");
                // An operator can correct the cause of any other result, and files of certificates may change.
                if verdict == TrialVerdict::Taken
                    && request.launch_config.tuning.certificate.is_none()
                {
                    self.last = Some((request, verdict.clone()));
                }
                verdict
            }
        }
    }
}
