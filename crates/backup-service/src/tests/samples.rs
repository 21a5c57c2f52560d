//! Sample cluster views, options and backup services for tests.

use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use etcd_config::Options;
use etcd_launch::{ClusterId, MemberId, SlotName};
use tokio::sync::watch;

use super::Etcd;
use super::stand_ins::{ABSENT_URL, Clock, Instance, StandInHost, StandInStateStore};
use crate::{
    ClusterView, DatabaseUsage, EtcdSettings, MemberEndpoint, MembersView, VolumeData,
    VolumeUpload,
};

/// A fixed time in the past, a few hours after the sample cluster was bootstrapped.
pub(crate) const NOW_MS: u64 = 1_763_700_000_000;

const QUOTA_BYTES: u64 = 2 << 30;

/// The real time in milliseconds since 1970.
pub(crate) fn system_time_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    since_epoch.as_millis().try_into().unwrap()
}

/// Returns the default options with `directory` as the state directory.
pub(crate) fn options_in(directory: &Path) -> Options {
    let mut options = Options::default();
    options.scheduler.state_dir = directory.to_owned();
    options
}

fn single_member_view(member: MemberEndpoint, started_at_ms: u64) -> ClusterView {
    let database = DatabaseUsage {
        pod: member.pod,
        file_bytes: 20_480,
        used_bytes: 16_384,
        quota_bytes: QUOTA_BYTES,
    };
    ClusterView {
        id: Some(member.cluster_id),
        started_at_ms: Some(started_at_ms),
        is_formed: true,
        members: MembersView {
            is_any_healthy: true,
            is_any_serving: true,
            running_urls: vec![member.url.clone()],
            healthy_endpoints: vec![member],
            snapshot_obstacle: None,
            memory_bytes: 1 << 30,
            used_bytes: database.used_bytes,
            file_bytes: database.file_bytes,
            can_hash_keys: true,
            has_no_space_alarm: false,
            databases: vec![database],
        },
        etcd: EtcdSettings {
            quota_bytes: QUOTA_BYTES,
            ..EtcdSettings::default()
        },
        ..ClusterView::default()
    }
}

/// Returns the view of a one-member cluster that is reported as healthy, although its member
/// answers no request.
pub(crate) fn healthy_view() -> ClusterView {
    let member = MemberEndpoint {
        pod: SlotName::of(0),
        member_id: MemberId(0xb0),
        cluster_id: ClusterId(0xc1),
        url: ABSENT_URL.to_owned(),
    };
    single_member_view(member, 1_763_690_000_000)
}

/// Returns the view of the same cluster as [`healthy_view`], but without any healthy member.
pub(crate) fn unhealthy_view() -> ClusterView {
    let mut view = healthy_view();
    view.members.is_any_healthy = false;
    view.members.is_any_serving = false;
    view.members.healthy_endpoints.clear();
    view.members.snapshot_obstacle = Some("no follower is healthy".to_owned());
    view
}

/// Returns the view of a healthy cluster whose only member is `etcd`, reached at `port`.
pub(super) async fn view_of_etcd(
    etcd: &Etcd,
    port: u16,
    started_at_ms: u64,
) -> ClusterView {
    let status = etcd.client.status().await.unwrap();
    let member = MemberEndpoint {
        pod: SlotName::of(0),
        member_id: MemberId(status.member_id),
        cluster_id: ClusterId(status.cluster_id),
        url: format!("http://127.0.0.1:{port}"),
    };
    single_member_view(member, started_at_ms)
}

/// Creates a backup service whose clock starts at the real time, with the default store in
/// `state_dir` and an empty state store.
pub(crate) fn backups(state_dir: &Path, view: ClusterView) -> Instance {
    backups_with_state(&options_in(state_dir), view, &Arc::default())
}

/// Creates a backup service whose clock starts at the real time, and which loads its persisted
/// state from `state`.
pub(crate) fn backups_with_state(
    options: &Options,
    view: ClusterView,
    state: &Arc<StandInStateStore>,
) -> Instance {
    let host = StandInHost::new(Clock::starting_at(system_time_ms()), state);
    Instance::start(options, &watch::Sender::new(Arc::new(view)), host)
}

/// Describes an upload from a retained volume on `volume_host`. If `volume_host` is `None`,
/// describes an upload of the data that a restore has replaced.
pub(crate) fn volume_upload(
    cluster_id: ClusterId,
    volume_host: Option<&str>,
) -> VolumeUpload {
    let data = match volume_host {
        Some(host) => VolumeData::Retained {
            host: host.to_owned(),
            is_database_only: false,
        },
        None => VolumeData::Replaced {
            replaced_by: "a backup".to_owned(),
        },
    };
    VolumeUpload {
        volume: volume_host.unwrap_or_default().to_owned(),
        cluster_id,
        pod: SlotName::of(0),
        etcd_version: None,
        revision: 0,
        data,
    }
}
