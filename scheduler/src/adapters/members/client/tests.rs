//! Tests of the member client against a real etcd, which is taken from `ETCD_TEST_BIN_DIR` or
//! `PATH`.

use etcd_launch::EtcdVersion;
use etcd_planner::Event;
use etcd_planner::model::state::{UnmanagedMember, Update, UpdateAttempt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;

use super::*;
use crate::adapters::store::fence::tests::MockLock;
use crate::etcd_process::Etcd;
use crate::samples;
use crate::state::facts::{self, FactReceiver};

const POD: SlotName = SlotName::of(0);

impl Etcd {
    async fn raft_index(&self) -> u64 {
        self.client.status().await.unwrap().raft_index
    }
}

/// The test fixture: a service whose member is reached through a TCP relay. Changing `target_port`
/// redirects the relay, and closes all of its connections.
struct Fixture {
    etcd: Etcd,
    url: String,
    target_port: watch::Sender<u16>,
    published: watch::Sender<Arc<Published>>,
    observations: FactReceiver,
    lock: Arc<MockLock>,
    client: Client,
}

impl Fixture {
    async fn new() -> Self {
        let etcd = Etcd::start("ours").await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let target_port = watch::Sender::new(etcd.port);
        tokio::spawn(relay(listener, target_port.subscribe()));

        let mut published = published_with_versions(["3.7.4"; 3]);
        let cluster = published.state.edit_cluster().edit_incarnation();
        cluster.cluster_id = ClusterId(etcd.client.status().await.unwrap().cluster_id);
        let placement = published
            .state
            .edit_slots()
            .get_mut(POD)
            .unwrap()
            .edit_placement();
        (placement.address, placement.needs.client_port) =
            (address.ip().to_string(), address.port());
        let published = watch::Sender::new(Arc::new(published));
        let (facts, observations) = facts::channel();
        let lock = Arc::<MockLock>::default();
        let client = Client::new(
            published.subscribe(),
            facts,
            Fence(Some(lock.clone())),
            Breaker::default(),
        );
        Fixture {
            etcd,
            url: format!("http://{address}"),
            target_port,
            published,
            observations,
            lock,
            client,
        }
    }

    async fn connect(&self) -> Connection {
        self.client
            .connect_with(&self.url, CallLimits::default())
            .await
            .unwrap()
    }
}

async fn relay(listener: TcpListener, target_port: watch::Receiver<u16>) {
    while let Ok((mut inbound, _)) = listener.accept().await {
        let mut target_port = target_port.clone();
        let port = *target_port.borrow_and_update();
        tokio::spawn(async move {
            let mut outbound = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            tokio::select! {
                biased;
                _ = target_port.changed() => {}
                _ = tokio::io::copy_bidirectional(&mut inbound, &mut outbound) => {}
            }
        });
    }
}

/// Retries a failing request a few times while it fails with `Unreachable`, as it does just after
/// its connection was closed. Returns the first other error, or else the last error.
async fn error_after_retries<T: fmt::Debug>(
    request: impl AsyncFn() -> Result<T, EtcdError>,
) -> EtcdError {
    for _ in 0..5 {
        match request().await.unwrap_err() {
            EtcdError::Unreachable { .. } => sleep(Duration::from_millis(20)).await,
            error => return error,
        }
    }
    request().await.unwrap_err()
}

#[tokio::test]
async fn another_cluster_is_neither_believed_nor_changed() {
    let (mut fixture, other) = tokio::join!(Fixture::new(), Etcd::start("other"));
    let reading = fixture.connect().await;
    let without_expected_id = Client::default().connect(&fixture.url).await.unwrap();
    let writing = fixture.connect().await;
    reading.status().await.unwrap();
    without_expected_id.status().await.unwrap();
    writing.grant_lease(60).await.unwrap();
    let index_before = other.raft_index().await;

    fixture.target_port.send_replace(other.port);
    for connection in [&reading, &without_expected_id] {
        let error =
            error_after_retries(async || connection.members_as_this_one_knows().await)
                .await;
        assert!(matches!(error, EtcdError::OtherCluster { .. }), "{error}");
    }
    let found = ClusterId(other.client.status().await.unwrap().cluster_id);
    let observation = fixture.observations.try_recv().unwrap();
    assert!(
        matches!(&observation, Fact::Observation(_, Observation::Probe(POD, Ok(answer))) if answer.cluster_id == found),
        "{observation:?}"
    );
    let error = error_after_retries(async || writing.grant_lease(60).await).await;
    assert!(matches!(error, EtcdError::Unreachable { .. }), "{error}");
    let new = fixture.connect().await;
    for error in [
        new.grant_lease(60).await.unwrap_err(),
        new.snapshot().await.map(drop).unwrap_err(),
    ] {
        assert!(matches!(error, EtcdError::OtherCluster { .. }), "{error}");
    }
    assert_eq!(other.raft_index().await, index_before);
}

#[tokio::test]
async fn without_the_lock_every_read_works_and_nothing_is_committed() {
    let fixture = Fixture::new().await;
    let member = fixture.connect().await;
    let before = fixture.etcd.raft_index().await;
    member.alarms().await.unwrap();
    member.auth_status().await.unwrap();
    member.users().await.unwrap();
    assert_eq!(fixture.etcd.raft_index().await, before + 3);

    fixture.lock.lose();
    let revision = member.linearizable_read().await.unwrap();
    member.members().await.unwrap();
    member.check_not_compacted(revision).await.unwrap();
    member.granted_ttl(1).await.unwrap();
    member.lease_ids().await.unwrap();
    assert!(
        !member
            .are_keys_leased(&[(b"lock".to_vec(), 1)])
            .await
            .unwrap()
    );
    member.content(revision).await.unwrap();
    member.snapshot().await.map(drop).unwrap();
    let checked =
        crate::adapters::members::client_check::run(&fixture.client, &fixture.url).await;
    assert_eq!(checked, Ok(Some(revision)));
    for refused in [
        member.users().await.map(drop),
        member.authentication().await.map(drop),
        member.add_learner("http://127.0.0.1:1").await.map(drop),
        member.defragment(Duration::from_secs(9)).await,
    ] {
        assert!(
            matches!(refused, Err(EtcdError::NotSent { .. })),
            "{refused:?}"
        );
    }
    assert_eq!(fixture.etcd.raft_index().await, before + 3);
}

#[tokio::test]
async fn the_checks_commit_nothing_where_that_is_unsafe_and_members_still_change() {
    let fixture = Fixture::new().await;
    let member = fixture.connect().await;
    let before = fixture.etcd.raft_index().await;
    for version in [EtcdVersion::parse("3.5.4"), None] {
        fixture.published.send_modify(|published| {
            Arc::make_mut(published).target.program.version = version
        });
        assert!(
            crate::adapters::members::client_check::run(&fixture.client, &fixture.url)
                .await
                .is_ok()
        );
        assert!(!member.authentication().await.unwrap().is_enabled);
        assert_eq!(fixture.etcd.raft_index().await, before);
    }
    member.add_learner("http://127.0.0.1:1").await.unwrap();
}

#[tokio::test]
async fn root_does_not_log_in_where_that_can_crash_a_member() {
    let fixture = Fixture::new().await;
    let member = fixture.connect().await;
    for (version, is_sent) in [("3.4.3", false), ("3.4.4", true)] {
        fixture.published.send_modify(|published| {
            Arc::make_mut(published).target.program.version = EtcdVersion::parse(version);
        });
        assert_eq!(
            member.refuses_root_password("secret").await.is_ok(),
            is_sent
        );
        assert!(!member.authentication().await.unwrap().is_enabled);
    }
}

#[tokio::test]
async fn a_start_does_not_set_the_password_where_that_can_lose_writes() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "the password of a start").unwrap();
    for (version, is_set, seconds) in [("3.4.8", true, 30), ("3.4.7", false, 1)] {
        let mut published = published_with_versions([version; 3]);
        published.status.health.healthy.clear();
        *published.state.edit_authentication() = true;
        published.target.root_password = Some(file.path().display().to_string());
        let published = tokio::sync::watch::Sender::new(Arc::new(published));
        let (facts, mut events) = facts::channel();
        let client = Client::without_store(&published.subscribe());
        let watcher = tokio::spawn(crate::adapters::members::users::watch_password(
            client,
            crate::adapters::secrets::SecretReader::default(),
            published.subscribe(),
            facts,
        ));
        let event =
            tokio::time::timeout(Duration::from_secs(seconds), events.recv()).await;
        watcher.abort();
        assert_eq!(
            matches!(event, Ok(Some(Fact::Event(Event::RootPasswordRead)))),
            is_set,
            "{version}"
        );
    }
}

/// Returns the published state of three members that both run and are configured with these etcd
/// versions.
fn published_with_versions(versions: [&str; 3]) -> Published {
    let mut published = samples::published(&samples::healthy_model());
    published.target.program.version = EtcdVersion::parse(versions[0]);
    for (slot, version) in published.state.edit_slots().values_mut().zip(versions) {
        slot.edit_launch_config().as_mut().unwrap().program.version =
            EtcdVersion::parse(version);
        published
            .probes
            .get_mut(&slot.pod().slot())
            .unwrap()
            .answer
            .as_mut()
            .unwrap()
            .version = version.to_owned();
    }
    published
}

fn member_status(version: &str, errors: &[&str]) -> MemberStatus {
    MemberStatus {
        cluster_id: 1,
        member_id: 2,
        version: version.to_owned(),
        storage_version: None,
        downgrade_to: None,
        db_size: 0,
        db_size_in_use: 0,
        leader: Some(2),
        raft_term: 1,
        raft_index: 1,
        raft_applied_index: 1,
        revision: 1,
        is_learner: false,
        errors: errors.iter().map(ToString::to_string).collect(),
    }
}

#[test]
fn a_request_is_safe_only_on_every_version_that_may_apply_it() {
    type Change = fn(&mut Published);
    let unchanged: Change = |_| {};
    let last_is_down: Change = |published| drop(published.probes.pop_last());
    let may_roll_back: Change = |published| {
        let slot = published.state.edit_slots().get_mut(POD).unwrap();
        let mut from = slot.launch_config().cloned();
        from.as_mut().unwrap().program.version = EtcdVersion::parse("3.4.16");
        *slot.edit_update() = Update::Restarting(UpdateAttempt {
            since: samples::NOW,
            generation: slot.generation(),
            previous_config: from,
            previous_needs: None,
        });
    };
    let adopted_and_down: Change = |published| {
        *published.state.edit_adopted() = Some(samples::NOW);
        published.probes.pop_last();
    };
    let added_by_hand: Change = |published| {
        published.state.edit_unmanaged().push(UnmanagedMember {
            member_id: MemberId(7),
            peer_urls: Vec::new(),
            is_voter: false,
        });
    };
    // `expected` is whether the first member may be sent `alarm list`, `auth status` and a new
    // password.
    for (running, change, expected) in [
        (["3.7.4"; 3], last_is_down, [true, true, true]),
        (["3.4.16"; 3], unchanged, [true, false, true]),
        (
            ["3.5.36", "3.5.36", "3.4.30"],
            last_is_down,
            [true, false, false],
        ),
        (
            ["3.5.36", "3.4.31", "3.4.31"],
            unchanged,
            [true, true, false],
        ),
        (
            ["3.4.31", "3.5.36", "3.5.36"],
            unchanged,
            [true, true, true],
        ),
        (["3.5.36"; 3], may_roll_back, [true, false, false]),
        (
            ["3.5.36", "3.5.36", "3.5.3"],
            last_is_down,
            [false, false, true],
        ),
        (["3.5.4"; 3], unchanged, [false, false, true]),
        (["3.5.5"; 3], unchanged, [true, true, true]),
        (["3.7.4"; 3], adopted_and_down, [false, false, true]),
        (["3.7.4"; 3], added_by_hand, [false, false, true]),
    ] {
        let mut published = published_with_versions(running);
        change(&mut published);
        let (member, all) = (member_status(running[0], &[]), Versions::of(&published));
        let rules: [versions::SafetyCheck; 3] = [
            versions::for_alarm_list,
            versions::for_auth_status,
            versions::for_password,
        ];
        assert_eq!(
            rules.map(|rule| rule(&member, &all).is_ok()),
            expected,
            "{running:?}: {all:?}"
        );
    }
}

#[test]
fn the_planner_knows_each_version_that_a_defragmentation_can_corrupt() {
    for (minor, patch) in
        (4..=8).flat_map(|minor| (0..60).map(move |patch| (minor, patch)))
    {
        let version = etcd_launch::EtcdVersion::new(3, minor, patch);
        let bug = etcd_admin::known_bugs::triggered_by_defragmentation(version);
        assert_eq!(
            etcd_planner::model::versions::defragmentation_fixed_in(version),
            bug.and_then(|bug| bug.fixed_in(version)),
            "{version}"
        );
    }
}

#[test]
fn an_old_version_is_defragmented_only_while_it_is_full() {
    let is_safe = |version, errors| {
        versions::for_defragment(&member_status(version, errors), &Versions::unknown())
            .is_ok()
    };
    assert!(is_safe("3.5.23", &[]));
    assert!(!is_safe("3.5.22", &[]));
    assert!(is_safe("3.5.22", &["memberID:2 alarm:NOSPACE "]));
}
