//! Compares the preview of each options change with the rollout that follows it. The planner's
//! simulation stands in for Mesos and etcd.

mod installation;
mod upgrades;

use etcd_config::{ChangeClass, option_table};

use self::installation::{Installation, Platform};

/// A sequence of option changes. Each string is one `update start`, applied to the result of the
/// previous one.
type Changes = &'static [&'static str];

const IN_PLACE_CHANGES: Changes = &[
    "etcd.heartbeat_interval=110",
    "etcd.election_timeout=1200",
    "etcd.snapshot_count=7000",
    "etcd.quota=1024",
    "etcd.max_request_bytes=2000000",
    "etcd.max_txn_ops=256",
    "etcd.auto_compaction_period=77",
    "etcd.auto_compaction_revisions=900 etcd.auto_compaction_period=0",
    "etcd.extra_flags=--max-concurrent-streams=5000",
    "etcd.enable_v2=true",
    "node.cpus=0.6",
    "node.mem=1500",
    "node.disk=6000",
    "scheduler.executor_cpus=0.2",
    "scheduler.executor_mem=48",
    "scheduler.executor_disk=300",
    "etcd.client_port=2382",
    "etcd.metrics_port=2381",
    "service.update_strategy=serial-canary",
    "etcd.kill_grace_seconds=17",
];

const MEMBERSHIP_CHANGES: Changes = &[
    "node.count=5",
    "node.count=3 service.allow_scale_in=true etcd.heartbeat_interval=110",
    "node.placement_constraint=hostname:MAX_PER:1",
    "etcd.peer_port=2383",
    "service.user=nobody",
    "node.disk_type=MOUNT",
    "node.disk_profiles=fast",
    "node.disk=6000",
    "service.virtual_network_name=calico",
    "service.virtual_network_plugin_labels=a:b",
    "service.virtual_network_enabled=true",
    "service.virtual_network_domain=example.org",
];

const TLS_CHANGES: Changes = &[
    "etcd.tls_enabled=true",
    "etcd.tls_extra_names=etcd.example.org",
    "etcd.client_cert_auth=true",
    "etcd.tls_enabled=false etcd.client_cert_auth=false etcd.tls_extra_names=",
];

const CERTIFICATE_CHANGES: Changes =
    &["etcd.tls_certificate=/b.crt", "etcd.tls_key=/b.key"];

/// The settings that return to the default etcd, exactly as a refusal message recommends them.
const DEFAULT_ETCD_SETTINGS: &str = "etcd.uri= etcd.sha256= etcd.version=";

const ARCHIVE_SETTINGS: &str =
    "etcd.uri=http://127.0.0.1/a/etcd-v3.5.33.tar.gz etcd.sha256=SUM etcd.version=3.5.33";

const BINARY_CHANGES: Changes = &[
    DEFAULT_ETCD_SETTINGS,
    ARCHIVE_SETTINGS,
    "etcd.uri=http://127.0.0.1/mirror/etcd-v3.5.33.tar.gz",
    DEFAULT_ETCD_SETTINGS,
    ARCHIVE_SETTINGS,
    "--replace service.update_timeout=700",
];

/// An etcd upgrade and a downgrade through `scheduler.etcd_dir`, which is possible only on plain
/// Mesos.
const ETCD_DIR_CHANGES: Changes =
    &["scheduler.etcd_dir=ROOT/3.6.17", "scheduler.etcd_dir="];

async fn assert_preview_matches_rollout(installation: &mut Installation, line: &str) {
    let preview = installation
        .preview(line)
        .await
        .unwrap_or_else(|refusal| panic!("{line}: {refusal}"));
    let context = format!("{line}, on {:?}: {preview:#?}", installation.platform);
    let snapshot = installation
        .simulation
        .stored
        .pre_upgrade_snapshot()
        .cloned();
    installation.apply(line).await;
    let world = &mut installation.simulation;
    let observed = world
        .roll_out()
        .unwrap_or_else(|error| panic!("{context}: {error}"));
    let names = |pods: &[_]| pods.iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(preview.change.order, names(&observed.order), "{context}");
    assert_eq!(preview.replaced, names(&observed.replaced), "{context}");
    assert_eq!(preview.restart_rounds, observed.restart_rounds, "{context}");
    assert_eq!(
        preview.change.restarts_members,
        !observed.order.is_empty(),
        "{context}"
    );
    let (state, target) = (&world.stored, Some(world.model.target_id.clone()));
    for (wait, has_happened) in [
        (
            "a backup",
            state.pre_upgrade_snapshot() != snapshot.as_ref(),
        ),
        (
            "`plan resume update`",
            state.overrides().update_approved == target,
        ),
        (
            "`plan resume switch-tls`",
            state.overrides().tls_approved == target,
        ),
    ] {
        assert_eq!(
            preview.waits_for.concat().contains(wait),
            has_happened,
            "{wait}: {context}"
        );
    }
}

async fn assert_previews_match_rollouts(platforms: &[Platform], changes: Changes) {
    for platform in platforms {
        let mut installation = Installation::deploy(*platform, "").await;
        for line in changes {
            assert_preview_matches_rollout(&mut installation, line).await;
        }
    }
}

#[tokio::test]
async fn restarts_in_place() {
    assert_previews_match_rollouts(&Platform::ALL, IN_PLACE_CHANGES).await;
}

#[tokio::test]
async fn scaling_and_replacements() {
    assert_previews_match_rollouts(&Platform::ALL, MEMBERSHIP_CHANGES).await;
}

#[tokio::test]
async fn tls() {
    assert_previews_match_rollouts(&Platform::ALL, TLS_CHANGES).await;
}

#[tokio::test]
async fn pre_issued_certificates() {
    let first =
        "etcd.tls_ca_certificate=/ca.crt etcd.tls_certificate=/a.crt etcd.tls_key=/a.key";
    for platform in Platform::ALL {
        let mut installation = Installation::deploy(platform, first).await;
        for line in CERTIFICATE_CHANGES {
            assert_preview_matches_rollout(&mut installation, line).await;
        }
    }
}

#[tokio::test]
async fn another_etcd() {
    assert_previews_match_rollouts(&Platform::ALL, BINARY_CHANGES).await;
    assert_previews_match_rollouts(&[Platform::Mesos], ETCD_DIR_CHANGES).await;
}

#[tokio::test]
async fn options_that_fit_no_agent_get_a_warning() {
    let mut installation = Installation::deploy(Platform::Mesos, "").await;
    for (line, expected) in [
        ("node.mem=1500", None),
        (
            "node.mem=100000",
            Some("no allowed agent has the resources"),
        ),
        ("etcd.client_port=4000", Some("port 4000 not offered")),
        ("node.count=7", Some("1 of 7 pods cannot be placed")),
        (
            "node.placement_constraint=hostname:LIKE:nosuchhost.*",
            Some("allows 0 members on the 6 agents"),
        ),
    ] {
        let mut warnings = installation.preview(line).await.unwrap().change.warnings;
        warnings.retain(|warning| warning.contains("agent"));
        assert_eq!(
            warnings.len(),
            usize::from(expected.is_some()),
            "{line}: {warnings:?}"
        );
        assert!(
            warnings.concat().contains(expected.unwrap_or_default()),
            "{line}: {warnings:?}"
        );
    }
    let applied = installation.put("node.mem=100000", false).await;
    assert!(
        applied.body.contains("no allowed agent has the resources"),
        "{}",
        applied.body
    );
}

#[tokio::test]
async fn added_members_restart_for_tls_too() {
    let mut installation = Installation::deploy(Platform::Mesos, "node.count=1").await;
    let line = "node.count=3 etcd.tls_enabled=true";
    let preview = installation.preview(line).await.unwrap();
    assert_eq!(
        preview.member_changes(),
        [
            "Members join first: etcd-1, etcd-2",
            "Members restart in 3 rounds: etcd-0, etcd-1, etcd-2",
            "The order is decided at each step: members that are down first, then followers, and the leader last"
        ]
    );
    let impact = preview.change.client_impact.concat();
    assert!(!impact.contains("not served"), "{impact}");
}

#[tokio::test]
async fn the_advice_of_a_refusal_works() {
    for platform in Platform::ALL {
        let mut installation = Installation::deploy(platform, "").await;
        assert_preview_matches_rollout(&mut installation, ARCHIVE_SETTINGS).await;
        for line in ["etcd.version=3.5.34", "etcd.uri="] {
            let refusal = installation.preview(line).await.unwrap_err();
            assert!(
                refusal
                    .replace("--set ", "")
                    .contains(DEFAULT_ETCD_SETTINGS),
                "{refusal}"
            );
        }
        let too_new = ARCHIVE_SETTINGS
            .replace("3.5.33", "3.7.4")
            .replace("SUM", &"b".repeat(64));
        assert!(
            installation
                .preview(&too_new)
                .await
                .unwrap_err()
                .contains("3.6")
        );
        assert_preview_matches_rollout(&mut installation, DEFAULT_ETCD_SETTINGS).await;
        assert_eq!(
            installation
                .simulation
                .model
                .target
                .program
                .version
                .unwrap()
                .to_string(),
            "3.5.32"
        );
    }
}

#[test]
fn no_option_is_forgotten() {
    let lines = [
        IN_PLACE_CHANGES,
        MEMBERSHIP_CHANGES,
        TLS_CHANGES,
        CERTIFICATE_CHANGES,
        BINARY_CHANGES,
        ETCD_DIR_CHANGES,
    ]
    .concat()
    .join(" ");
    for option in option_table().filter(|option| !option.change.only_at_start) {
        let class = option.change.class;
        if class.restarts_members() || class == ChangeClass::Scale {
            assert!(
                lines.contains(&format!("{}=", option.name)),
                "{}",
                option.name
            );
        }
    }
}
