//! Tests the circuit breaker that suspends the scheduler's own snapshots after a member has crashed
//! during a snapshot. The repairs that an operator requests must still be able to take snapshots.

use etcd_backup::catalog::Warning;
use etcd_backup_service::Job;
use etcd_launch::SlotName;

use super::*;
use crate::adapters::members::breaker::{Initiator, Request};
use crate::adapters::members::min_memory_limit_bytes;
use crate::controllers::backups::reports::warnings;

async fn crash_member_during_snapshot(fixture: &mut BackupFixture) {
    // The circuit breaker ignores databases that are smaller than 1/64 of a member's memory, so the
    // probes report a larger one.
    let in_use = min_memory_limit_bytes(&fixture.published.borrow()) / 48;
    fixture.publish(|published| {
        for probe in published.probes.values_mut() {
            probe.answer.as_mut().unwrap().db_size_in_use_bytes = in_use;
        }
    });
    let (breaker, url) = (fixture.wiring.members.breaker.clone(), fixture.url());
    let admitted = breaker.admit(
        Request::Snapshot,
        SlotName::of(1),
        &url,
        in_use,
        Initiator::Scheduler,
    );
    let permit = admitted.await.unwrap();
    fixture.etcd.crash_and_restart().await;
    drop(permit);

    let Err(refusal) = fixture.backups.create_before_upgrade("t").await else {
        panic!("the service's own snapshots are not suspended");
    };
    assert!(refusal.to_string().contains("suspended"), "{refusal}");
    let warnings = warnings(&fixture.backups.facts(), &breaker);
    assert!(
        warnings
            .iter()
            .any(|warning| matches!(warning, Warning::RequestsSuspended(_))),
        "{warnings:?}"
    );
    // Lets time pass, so that the operator's command that follows is later than the failure.
    tokio::time::sleep(Duration::from_millis(50)).await;
}

#[tokio::test]
async fn an_operator_frees_space_after_a_crash() {
    let mut fixture = BackupFixture::new().await;
    for value in ["1", "2", "3"] {
        etcdctl(&fixture.etcd, &["put", "key", value]);
    }
    crash_member_during_snapshot(&mut fixture).await;
    assert_ne!(fixture.compact(true).await, Outcome::Done);
    assert_eq!(fixture.compact(false).await, Outcome::Done);
}

#[tokio::test]
async fn an_operator_restores_a_prefix_after_a_crash() {
    for is_previewed in [true, false] {
        let mut fixture = BackupFixture::new().await;
        etcdctl(&fixture.etcd, &["put", "/app/key", "saved"]);
        let backup = fixture.back_up().await.id;
        etcdctl(&fixture.etcd, &["del", "/app/key"]);
        crash_member_during_snapshot(&mut fixture).await;

        let mut order = PrefixOrder {
            backup,
            prefix: "/app/".to_owned(),
            only_missing: true,
            cluster_id: fixture.cluster_id(),
            ..PrefixOrder::default()
        };
        if is_previewed {
            order = fixture
                .backups
                .preview_prefix_restore(order, &Job::default())
                .await
                .unwrap()
                .order;
        } else {
            order.revision = fixture.etcd.client.status().await.unwrap().revision;
        }
        fixture
            .backups
            .begin_prefix_restore(order, "alice")
            .await
            .unwrap();
        wait_until("the end of the restore", || {
            fixture.prefix_restore().state != PartialState::Running
        })
        .await;
        assert_eq!(
            fixture.prefix_restore().state,
            PartialState::Complete,
            "{:?}",
            fixture.prefix_restore()
        );
        assert!(etcdctl(&fixture.etcd, &["get", "/app/key"]).contains("saved"));
    }
}
