//! Measures a backup, and the recovery of a cluster that has lost all its data, both with the
//! resource limits of the DC/OS package and without limits.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use etcd_client::{Client, ConnectOptions};
use etcd_config::Options;
use etcd_local::cluster::{ClusterOptions, Host, Isolation};
use etcd_local::mesos::SchedulerCgroup;
use etcd_tests::witness::client_urls;
use etcd_tests::{Service, programs, service};
use rustix::process::Signal;

use crate::backups::{reset_peak, save_by_hand, wait_until_idle};
use crate::by_hand::{ByHand, Source};
use crate::data::{FillValueKind, fill};
use crate::footprint::resident_at_most;
use crate::measurement::{Measurement, Unit, seconds};
use crate::pairs::{self, Pairs};
use crate::replacement::{LARGE_QUOTA_MB, LARGE_VOLUME_MB};
use crate::scheduler::cpu_ticks;
use crate::time_spent::TICK;
use crate::{Build, Goal, median};

const MEGABYTES: u64 = 500;
const MEMBERS: usize = 3;
/// The reference ratio of our backup's duration to that of a snapshot packed with Python's
/// `tarfile`. It was taken with random values, which Python packs fastest.
const REFERENCE_RATIO_TO_PYTHON: f64 = 0.35;
/// The reference value for the most memory that any of five backups adds to the scheduler. It is
/// the median of the four cases that were published for 1.7.0.
const REFERENCE_ADDED_MEMORY_MB: f64 = 25.6;
/// How long the cluster stays down before the restore begins. This lets the scheduler notice the
/// loss, and is less than an operator would need to decide.
const DOWNTIME_BEFORE_RESTORE: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) async fn rows(build: &Build, rounds: usize) -> Result<Vec<Measurement>> {
    let check = Command::new(programs::own_program("etcd-local")?)
        .arg("can-isolate")
        .output()?;
    let mut rows = Vec::new();
    for isolation in [Isolation::Linux, Isolation::Posix] {
        if isolation == Isolation::Linux && !check.status.success() {
            let why = String::from_utf8_lossy(&check.stderr);
            eprintln!("the shipped limits are not measured: {}", why.trim());
            continue;
        }
        for values in FillValueKind::ALL {
            let measured = Box::pin(measure(build, isolation, values, rounds)).await?;
            // Print the results at once, because the next case takes minutes and may fail.
            measured.iter().for_each(|row| eprintln!("{}", row.row()));
            rows.extend(measured);
        }
    }
    Ok(rows)
}

async fn measure(
    build: &Build,
    isolation: Isolation,
    values: FillValueKind,
    rounds: usize,
) -> Result<Vec<Measurement>> {
    let hosts = vec![Host::new().root_disk(2 * LARGE_VOLUME_MB); MEMBERS];
    let mut service = Service::on(ClusterOptions::of(hosts).isolation(isolation)).await?;
    service.use_programs_in(&build.directory);
    let defaults = Options::default().scheduler;
    let is_limited = isolation == Isolation::Linux;
    let cgroup = is_limited.then(|| {
        let cpus = f64::from(u32::try_from(defaults.cpus.0)?) / 1000.0;
        SchedulerCgroup::create(
            service.cluster.lease().address(1, 8080),
            cpus,
            defaults.mem.0,
        )
    });
    let cgroup = cgroup.transpose()?;
    let limits = cgroup.iter().flat_map(SchedulerCgroup::enter);
    let command_prefix = limits
        .chain(service.cluster.on_schedulers_host().to_vec())
        .collect();
    service.run_within(command_prefix);
    for (section, option) in [("node", "mem"), ("node", "disk"), ("etcd", "quota")] {
        service.remove_option(section, option);
    }
    // Disable backup verification, which would still be running during the next measurement.
    service.set_option("backup", "verify", false.into());
    service.start_scheduler(None)?;
    let urls = client_urls(&service.wait_until_healthy().await?);
    fill(&urls, values, MEGABYTES).await?;
    wait_until_idle(&service).await?;

    let (operator, file) = (service.command_line()?, service.root().join("snapshot.db"));
    let [mut backups, mut python_backups, mut recoveries] = <[Pairs; 3]>::default();
    let (mut cpu, mut recovery_cpu_times, mut python_archive_bytes) =
        (Vec::new(), Vec::new(), 0);
    let scheduler = service.scheduler_pid().context("no scheduler runs")?;
    let mut added_memory = Vec::new();
    for round in 0..pairs::SHORT_OPERATION_RUNS {
        let by_hand = save_by_hand(&urls[0], &file)?;
        let resident = reset_peak(scheduler)?;
        let (before, started) = (scheduler_cpu(&service)?, Instant::now());
        operator.succeed("backup create").await?;
        let ours = started.elapsed();
        added_memory.push(resident_at_most(scheduler)? - resident);
        backups.push(ours, by_hand);
        cpu.push(scheduler_cpu(&service)?.saturating_sub(before));
        // Measure the Python baseline only once: it takes as long as all the other backups
        // together, and hardly varies.
        if round == 0 {
            let started = Instant::now();
            python_archive_bytes = pack_with_python(&file)?;
            python_backups.push(ours, by_hand + started.elapsed());
        }
    }
    let gigabytes = f64::from(u32::try_from(fs::metadata(&file)?.len() >> 20)?) / 1024.0;
    fs::remove_file(file)?;
    let archive = service.root().join("backup.tar.gz");
    operator
        .succeed(&format!("backup download latest {}", archive.display()))
        .await?;
    for round in 1..=rounds {
        let (ours, by_hand, cpu) = Box::pin(recover(&mut service, urls.clone())).await?;
        recoveries.push(ours, by_hand);
        recovery_cpu_times.push(cpu);
        operator.succeed("plan watch restore").await?;
        service.wait_until_healthy().await?;
        if round < rounds {
            operator.succeed("backup create").await?;
        }
    }
    // Stop the scheduler first, because its cgroup cannot be removed while it contains a process.
    service.kill_scheduler()?;

    let case = format!(
        "{}, {}",
        values.name(),
        if is_limited {
            "shipped limits"
        } else {
            "no limits"
        }
    );
    // The published reference values: the duration and CPU time of a backup and of a recovery, each
    // divided by the duration of the manual procedure.
    let [backup, backup_cpu, recovery, recovery_cpu] = if is_limited {
        [1.7, 1.2, 1.2, 0.35]
    } else {
        [1.2, 1.2, 1.3, 0.48]
    };
    let megabytes = |bytes: u64| [(bytes >> 20) as f64];
    let cpu_row = |what: &str, cpu: Vec<Duration>, by_hand: Duration, published: f64| {
        let per_gigabyte = seconds(&cpu).map(|seconds| seconds / gigabytes);
        let row = Measurement::new(
            format!("Scheduler's CPU for a {what}, {case}"),
            Unit::SecondsPerGigabyte,
            per_gigabyte,
        );
        let goal = Goal::near(published, median(cpu).div_duration_f64(by_hand));
        row.with_goal(goal.text, goal.met)
    };
    Ok(vec![
        backups
            .measurement(
                format!("Backup of 570 MB, {case}"),
                "`etcdctl snapshot save`",
            )
            .with_goal_near(backup),
        python_backups
            .measurement(
                format!("The first of these backups, {case}"),
                "snapshot and `tarfile`",
            )
            .with_goal_near(REFERENCE_RATIO_TO_PYTHON),
        Measurement::new(
            format!("Size of the archive, {case}"),
            Unit::Megabytes,
            megabytes(fs::metadata(archive)?.len()),
        )
        .with_baseline("`tarfile`", megabytes(python_archive_bytes)),
        cpu_row("backup", cpu, backups.baseline(), backup_cpu),
        Measurement::new(
            format!("Most memory that one backup adds to the scheduler, {case}"),
            Unit::Megabytes,
            added_memory.into_iter().reduce(f64::max),
        )
        .with_goal_near(REFERENCE_ADDED_MEMORY_MB),
        recoveries
            .measurement(
                format!("All members lost, until the first write, {case}"),
                "by hand",
            )
            .with_goal_near(recovery),
        cpu_row(
            "recovery",
            recovery_cpu_times,
            recoveries.baseline(),
            recovery_cpu,
        ),
    ])
}

/// Packs a snapshot with Python's `tarfile`, as DC/OS' `dcos-etcdctl backup` does. Returns the size
/// of the archive in bytes.
fn pack_with_python(snapshot: &std::path::Path) -> Result<u64> {
    let archive = snapshot.with_extension("tar.gz");
    let status = Command::new("python3")
        .args(["-m", "tarfile", "--create"])
        .args([&archive, snapshot])
        .status()?;
    ensure!(status.success(), "python3: {status}");
    let bytes = fs::metadata(&archive)?.len();
    fs::remove_file(archive)?;
    Ok(bytes)
}

fn scheduler_cpu(service: &Service) -> Result<Duration> {
    Ok(TICK.mul_f64(cpu_ticks(
        service.scheduler_pid().context("no scheduler runs")?,
    )?))
}

/// Destroys the data of all members, and restores the latest backup. Returns our time until the
/// first write, the time of a manual recovery from the same archive, and the scheduler's CPU time.
async fn recover(
    service: &mut Service,
    urls: Vec<String>,
) -> Result<(Duration, Duration, Duration)> {
    let (operator, root) = (service.command_line()?, service.root().to_owned());
    let mut baseline_cluster = ByHand::founded(service, LARGE_QUOTA_MB).await?;
    let baseline_urls = baseline_cluster.urls();
    let members: Vec<_> = (0..MEMBERS)
        .map(|agent| service.process_on("etcd", agent))
        .collect::<Result<_>>()?;
    members
        .iter()
        .try_for_each(|pid| service.signal(*pid, Signal::STOP))?;
    for (number, pid) in members.into_iter().enumerate() {
        let emptied = Command::new("find")
            .arg(service.volume_on(number)?)
            .args(["-mindepth", "1", "-delete"])
            .status()?;
        ensure!(emptied.success(), "find: {emptied}");
        service.signal(pid, Signal::KILL)?;
        baseline_cluster.kill(number);
    }
    tokio::time::sleep(DOWNTIME_BEFORE_RESTORE).await;

    rustix::fs::sync();
    let first_write = tokio::spawn(time_until_first_write(baseline_urls, Instant::now()));
    let unpacked = Command::new("tar")
        .args(["-xzf", "backup.tar.gz"])
        .current_dir(&root)
        .status()?;
    ensure!(unpacked.success(), "tar: {unpacked}");
    baseline_cluster
        .restore(Source::Snapshot(&root.join("etcd_snapshot.db")))
        .await?;
    let by_hand = first_write.await??;
    drop(baseline_cluster);

    rustix::fs::sync();
    let before = scheduler_cpu(service)?;
    let first_write = tokio::spawn(time_until_first_write(urls, Instant::now()));
    operator
        .succeed("restore latest --yes --without-saving-present-data")
        .await?;
    let ours = first_write.await??;
    Ok((
        ours,
        by_hand,
        scheduler_cpu(service)?.saturating_sub(before),
    ))
}

async fn time_until_first_write(urls: Vec<String>, started: Instant) -> Result<Duration> {
    for url in urls
        .iter()
        .cycle()
        .take_while(|_| started.elapsed() < service::PATIENCE)
    {
        let options = ConnectOptions::new().with_timeout(3 * RETRY_INTERVAL);
        if let Ok(mut client) = Client::connect([url], Some(options)).await
            && client.put("back", "yes", None).await.is_ok()
        {
            return Ok(started.elapsed());
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    bail!("no write was acknowledged")
}
