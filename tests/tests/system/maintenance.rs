//! Databases on real Mesos with real etcd: filled, emptied and defragmented under
//! checked clients; filled up to their quota, and given room again.

mod history;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use etcd_api::plans::PlanInfo;
use etcd_api::{EventList, ServiceStatus, What};
use etcd_client::{Client, CompactionOptions, DeleteOptions, Error};
use etcd_tests::service::PATIENCE;
use etcd_tests::{Service, UnderClients, etcd};
use serde_json::json;

/// One value, bytes: large enough that a few hundred fill the tests' quota of 64 MB.
const VALUE: usize = 400 * 1024;

const MIB: u64 = 1 << 20;

/// The shortest time that is allowed between two looks at the databases.
const EVERY_SECONDS: u64 = 60;

async fn fill(client: &mut Client, keys: usize) -> Result<(), Error> {
    for key in 0..keys {
        let value = vec![u8::try_from(key % 251).unwrap(); VALUE];
        client.put(format!("fill/{key}"), value, None).await?;
    }
    Ok(())
}

/// Deletes what was filled in, and has it forgotten once clients are well beyond it: a
/// watch that lost its member may be some revisions behind.
async fn empty(client: &mut Client) {
    let all = DeleteOptions::new().with_prefix();
    let deleted = client.delete("fill/", Some(all)).await.unwrap();
    let deleted = deleted.header().unwrap().revision();
    let started = Instant::now();
    loop {
        let newest = client.get("fill/", None).await.unwrap();
        if newest.header().unwrap().revision() > deleted + 200 {
            break;
        }
        assert!(started.elapsed() < PATIENCE, "clients write nothing");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let clear = CompactionOptions::new().with_physical();
    client.compact(deleted, Some(clear)).await.unwrap();
}

fn sizes(status: &ServiceStatus) -> Vec<(u64, u64)> {
    let pods = status.pods.iter();
    pods.map(|pod| {
        (
            pod.db_size_bytes.unwrap_or(u64::MAX),
            pod.db_size_in_use_bytes.unwrap_or(u64::MAX),
        )
    })
    .collect()
}

async fn plan(service: &UnderClients) -> PlanInfo {
    let (_, body) = service.get("/v1/plans/maintenance").await.unwrap();
    serde_json::from_str(&body).unwrap()
}

async fn wait_until_plan_is(service: &UnderClients, status: &str) {
    let words = format!("maintenance (serial strategy) ({status})");
    let said = service
        .wait_until_said("plan status maintenance", &words)
        .await;
    println!("{}", said.unwrap());
}

async fn wait_until_there_is_free_room(service: &mut UnderClients) {
    let is_empty = |status: &ServiceStatus| {
        let mut sizes = sizes(status).into_iter();
        // Executors have told by then how much room there is on the disks.
        let mut pods = status.pods.iter();
        let is_told = pods.all(|pod| pod.disk_free_bytes.is_some_and(|free| free > MIB));
        is_told
            && sizes.all(|(size, in_use)| {
                in_use < 10 * MIB && size > 28 * MIB && size < u64::MAX
            })
    };
    let what = "the room is free, and the files are large";
    let emptied = service.wait_for(what, is_empty).await.unwrap();
    println!("sizes before: {:?}", sizes(&emptied));
}

async fn wait_until_files_are_small(service: &mut UnderClients) {
    let given_back = |status: &ServiceStatus| {
        let mut sizes = sizes(status).into_iter();
        sizes.all(|(size, _)| size < 14 * MIB)
    };
    let what = "the files are small";
    let after = service.wait_for(what, given_back).await.unwrap();
    println!("sizes after: {:?}", sizes(&after));
}

/// Waits until this scheduler has reported so many defragmentations. It reports each one
/// once it has seen the new size, which may be after the plan is complete.
async fn wait_until_defragmented(service: &UnderClients, count: usize) -> Vec<String> {
    let started = Instant::now();
    loop {
        let done = defragmented(service).await;
        if done.len() >= count {
            return done;
        }
        let waited = started.elapsed();
        assert!(waited < PATIENCE, "{count} expected, reported: {done:?}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// The pods that this scheduler has defragmented. None of them led at that moment.
async fn defragmented(service: &UnderClients) -> Vec<String> {
    let (_, body) = service.get("/v1/events").await.unwrap();
    let list: EventList = serde_json::from_str(&body).unwrap();
    let mut done = Vec::new();
    let mut leads = None;
    for event in list.events {
        match (event.what, event.pod) {
            (What::SchedulerStarted { .. }, _) => done.clear(),
            (What::LeaderMoved { to, .. }, _) => leads = Some(to),
            (What::Defragmented { .. }, Some(pod)) => {
                assert_ne!(leads.as_ref(), Some(&pod), "{pod} led meanwhile");
                done.push(pod);
            }
            _ => {}
        }
    }
    done
}

async fn look_every(service: &UnderClients, seconds: u64) {
    let file = service.root().join("defragment_every.json");
    let options = json!({"etcd": {"defragment_every": seconds}});
    std::fs::write(&file, options.to_string()).unwrap();
    let words = format!("update start --options {}", file.display());
    service.dcos_etcd(&words).await.unwrap();
}

/// The schedule begins only when all three databases are worth it. Otherwise a round could
/// begin with the first one that has room to free.
async fn the_schedule_needs_nobody(service: &mut UnderClients, before: usize) {
    look_every(service, EVERY_SECONDS).await;
    wait_until_files_are_small(service).await;
    wait_until_plan_is(service, "COMPLETE").await;
    let done = wait_until_defragmented(service, before + 3).await;
    let done = &done[before..];
    println!("by the schedule: {done:?}");
    let pods: BTreeSet<&String> = done.iter().collect();
    assert_eq!((pods.len(), done.len()), (3, 3), "{done:?}");
    look_every(service, 0).await;
}

#[tokio::test]
async fn databases_are_given_room() {
    let mut service = Service::on_agents(3).await.unwrap();
    service.set_option("etcd", "reclaim_history", json!(false));
    service.start_scheduler(None).unwrap();
    let mut service = UnderClients::of(service).await.unwrap();
    let before = service.before.clone();
    let mut client = etcd::client(&before).await.unwrap();
    fill(&mut client, 75).await.unwrap();
    empty(&mut client).await;
    wait_until_there_is_free_room(&mut service).await;
    a_quota_below_it_is_refused(&service).await;

    // The scheduler is killed while the second one is at it.
    service.kill_scheduler().unwrap();
    service.set_option("etcd", "defragment_from", json!(20));
    let failpoint = Some("after-defragment:2");
    service.start_scheduler(failpoint).unwrap();
    service.wait_until_healthy().await.unwrap();
    assert_eq!(plan(&service).await.status, "WAITING");
    let said = service.dcos_etcd("defragment").await.unwrap();
    assert!(
        said.contains("\"maintenance\" plan has been started."),
        "{said}"
    );
    service.wait_until_scheduler_ends().await.unwrap();
    service.start_scheduler(None).unwrap();
    wait_until_plan_is(&service, "COMPLETE").await;

    wait_until_files_are_small(&mut service).await;
    let done = wait_until_defragmented(&service, 2).await;
    println!("after the scheduler was killed: {done:?}");
    assert_eq!(done.len(), 2, "the one that was begun, and the last");

    fill(&mut client, 75).await.unwrap();
    empty(&mut client).await;
    wait_until_there_is_free_room(&mut service).await;
    the_schedule_needs_nobody(&mut service, done.len()).await;
    let (last, longest_gap) = service.wait_until_well().await.unwrap();
    println!("longest gap {} ms", longest_gap.as_millis());
    a_full_database_is_given_room(&mut service, &last).await;
}

/// The files have 29 MB or so.
async fn a_quota_below_it_is_refused(service: &UnderClients) {
    let file = service.root().join("quota.json");
    std::fs::write(&file, r#"{"etcd": {"quota": 16}}"#).unwrap();
    let words = format!("update start --options {}", file.display());
    let refused = service.refused(&words).await.unwrap();
    println!("{refused}");
    assert!(refused.contains("etcd.quota = 16 is refused"), "{refused}");
    assert!(refused.contains("a database has "), "{refused}");
}

/// Old revisions of few keys fill it; what is live is small.
async fn a_full_database_is_given_room(
    service: &mut UnderClients,
    status: &ServiceStatus,
) {
    let mut client = etcd::client(status).await.unwrap();
    let started = Instant::now();
    let why = loop {
        // Several rounds over the same few keys.
        if let Err(error) = fill(&mut client, 10).await {
            break error.to_string();
        }
        assert!(started.elapsed() < PATIENCE, "the quota is not reached");
    };
    assert!(why.contains("database space exceeded"), "{why}");
    let is_told = |status: &ServiceStatus| {
        let waiting = status.waiting.as_ref();
        waiting.is_some_and(|waiting| waiting.code == "no_space")
    };
    let full = service.wait_for("it is told", is_told).await.unwrap();
    let told = &full.waiting.as_ref().unwrap().text;
    println!("{told}");
    assert!(told.contains("MB of 64 MB"), "{told}");
    let (code, health) = service.get("/v1/health?verbose").await.unwrap();
    assert_eq!(code.as_u16(), 207, "{health}");
    assert!(health.contains("defragment --free-space"), "{health}");
    let health = service.command_line().unwrap().run("health").await.unwrap();
    assert_eq!(health.code, 1, "{health:?}");
    assert!(health.out.contains("alarm NOSPACE of member"), "{health:?}");

    service.dcos_etcd("defragment --free-space").await.unwrap();
    wait_until_plan_is(service, "COMPLETE").await;
    let has_room = |status: &ServiceStatus| {
        let alarms = status.pods.iter().any(|pod| !pod.alarms.is_empty());
        let large = sizes(status).iter().any(|(size, _)| *size > 14 * MIB);
        status.waiting.is_none() && !alarms && !large
    };
    let after = service.wait_for("there is room", has_room).await.unwrap();
    println!("sizes after: {:?}", sizes(&after));
    client.put("again", "written", None).await.unwrap();
    assert!(plan(service).await.errors.is_empty());
}
