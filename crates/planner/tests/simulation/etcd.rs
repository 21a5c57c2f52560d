//! A stand-in for etcd: enough of Raft to notice a lost acknowledged write.
//!
//! A cluster is a list of members and a count of committed writes. A member's
//! log is the count of writes that it holds. A majority of running voters
//! elects the one with the longest log; if that log is shorter than what was
//! committed, an acknowledged write is gone.

use std::collections::BTreeMap;

use etcd_launch::{ClusterId, Identity, MemberId, PodIndex, SlotName};
use etcd_planner::model::programs::EtcdVersion;

mod quota;
mod raft;
mod tls;
mod versions;

pub(crate) use raft::FirewallRule;
pub(crate) use tls::Tls;
use versions::Agreed;

/// What lies on a volume.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    pub(crate) guard: Option<(Identity, bool)>,
    pub(crate) wal: Option<Wal>,
    /// When etcd was last started with it, and how many members the cluster had then.
    pub(crate) started: (u64, usize),
    /// The WALs of replaced clusters that are not released.
    pub(crate) kept: Vec<Wal>,
    pub(crate) is_read_only: bool,
    pub(crate) staged: Option<etcd_launch::volume_jobs::Stage>,
}

#[derive(Clone, Debug)]
pub(crate) struct Wal {
    pub(crate) identity: Identity,
    pub(crate) log: u64,
    /// The term of its last entry.
    pub(crate) term: u64,
    /// Entries after `log`, which no client has seen acknowledged.
    pub(crate) uncommitted: u64,
    /// The database is deleted or damaged. A running etcd does not notice.
    pub(crate) is_damaged: bool,
    /// For which minor version of etcd it is.
    pub(crate) data: u16,
    /// The highest pod among the members in its database.
    pub(crate) last_pod: Option<PodIndex>,
}

#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) peer_url: String,
    pub(crate) name: String,
    /// Where it listens, as in a URL: `//10.0.0.1:`.
    listens_at: String,
    pub(crate) is_learner: bool,
    /// Ever had a log under this id.
    pub(crate) had_log: bool,
    /// Its log while it runs.
    pub(crate) running: Option<u64>,
    /// As in [`Wal`].
    pub(crate) term: u64,
    pub(crate) uncommitted: u64,
    /// Its process exists, and does nothing.
    pub(crate) hangs: bool,
    /// It votes and answers, but applies nothing, and so serves no read.
    pub(crate) is_stuck_at: Option<u64>,
    pub(crate) file_bytes: u64,
    /// It does not reach the leader.
    pub(crate) is_cut_off: bool,
    /// Answers clients: it has once been part of a quorum in this run.
    pub(crate) serving: bool,
    /// The tick of its newest start.
    pub(crate) started_at: u64,
    /// It is defragmented until this tick: it serves nothing, and learns nothing.
    pub(crate) busy_until: u64,
    /// The program of its newest start.
    pub(crate) version: EtcdVersion,
    /// For which minor version of etcd its data is.
    pub(crate) data: u16,
    pub(crate) tls: Tls,
}

impl Wal {
    pub(crate) fn new(identity: Identity, log: u64, data: u16) -> Self {
        Wal {
            identity,
            log,
            term: 1,
            uncommitted: 0,
            is_damaged: false,
            data,
            last_pod: None,
        }
    }
}

impl Member {
    /// One that has never run.
    pub(crate) fn new(peer_url: &str, name: &str, is_learner: bool) -> Self {
        Member {
            peer_url: peer_url.to_owned(),
            name: name.to_owned(),
            listens_at: String::new(),
            is_learner,
            had_log: false,
            running: None,
            term: 1,
            uncommitted: 0,
            hangs: false,
            is_stuck_at: None,
            file_bytes: 0,
            is_cut_off: false,
            serving: false,
            started_at: 0,
            busy_until: 0,
            version: EtcdVersion::new(3, 0, 0),
            data: 0,
            tls: Tls::default(),
        }
    }

    pub(crate) fn is_busy(&self, tick: u64) -> bool {
        self.running.is_some() && self.busy_until > tick
    }

    /// Whether others call it where it is. Two members talk if one of them is found.
    fn is_found(&self) -> bool {
        self.peer_url.contains(&self.listens_at)
    }

    /// Whether it takes a client's request, given a leader.
    pub(crate) fn serves(&self, tick: u64) -> bool {
        self.takes_part(tick) && !self.is_cut_off && self.is_stuck_at.is_none()
    }

    fn takes_part(&self, tick: u64) -> bool {
        self.running.is_some() && !self.is_busy(tick) && !self.hangs
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Cluster {
    pub(crate) members: BTreeMap<MemberId, Member>,
    pub(crate) committed: u64,
    pub(crate) term: u64,
    pub(crate) leader: Option<MemberId>,
    pub(crate) agreed: Agreed,
    pub(crate) space: quota::Space,
}

impl Cluster {
    /// The highest pod that has a member with a name.
    pub(crate) fn last_pod(&self) -> Option<PodIndex> {
        let names = self
            .members
            .values()
            .filter_map(|member| SlotName::of_task_name(&member.name));
        names.map(SlotName::pod).max()
    }
}

/// All clusters that ever existed: there must never be two that matter.
#[derive(Clone, Debug, Default)]
pub(crate) struct Etcd {
    pub(crate) clusters: BTreeMap<ClusterId, Cluster>,
    pub(crate) blocks: Vec<FirewallRule>,
}

impl Etcd {
    /// A member starts on a disk. `Err` is a broken safety property.
    pub(crate) fn start(
        &mut self,
        identity: &Identity,
        disk: &mut Disk,
        initial_members: Option<&[(MemberId, String, String)]>,
        (version, tls): (EtcdVersion, Tls),
        tick: u64,
    ) -> Result<(), String> {
        let cluster = self.clusters.entry(identity.cluster_id).or_default();
        if let (true, Some(initial_members)) =
            (cluster.members.is_empty(), initial_members)
        {
            for (id, name, peer_url) in initial_members {
                cluster
                    .members
                    .insert(*id, Member::new(peer_url, name, false));
            }
        }
        let id = identity.member_id;
        if !cluster.members.contains_key(&id) {
            // etcd exits: it is not in the cluster (any more).
            return Ok(());
        }
        let data = disk.wal.as_ref().map_or(0, |wal| wal.data);
        cluster
            .check_start(version, data)
            .map_err(|error| format!("{id}: {error}"))?;
        let Some(member) = cluster.members.get_mut(&id) else {
            return Ok(());
        };
        let log = match &disk.wal {
            Some(wal) if wal.identity == *identity => wal.log,
            Some(wal) => {
                return Err(format!("{id} started on the data of {:?}", wal.identity));
            }
            None if member.had_log => {
                return Err(format!(
                    "{id} started on an empty directory under an old id"
                ));
            }
            None => 0,
        };
        member.had_log = true;
        member.running = Some(log);
        member.serving = false;
        member.started_at = tick;
        member.busy_until = 0;
        member.version = version;
        member.data = data;
        member.tls = tls;
        let wal = disk
            .wal
            .get_or_insert_with(|| Wal::new(identity.clone(), log, data));
        (member.term, member.uncommitted) = (wal.term, wal.uncommitted);
        Ok(())
    }

    /// A member publishes its name once it has started.
    pub(crate) fn name(&mut self, identity: &Identity, name: &str, address: &str) {
        let cluster = self.clusters.get_mut(&identity.cluster_id);
        let member = cluster.and_then(|it| it.members.get_mut(&identity.member_id));
        if let Some(member) = member {
            name.clone_into(&mut member.name);
            member.listens_at = format!("//{address}:");
        }
    }

    pub(crate) fn stop(&mut self, identity: &Identity) {
        if let Some(member) = self
            .clusters
            .get_mut(&identity.cluster_id)
            .and_then(|cluster| cluster.members.get_mut(&identity.member_id))
        {
            member.running = None;
            member.hangs = false;
            member.is_stuck_at = None;
            member.serving = false;
        }
    }

    /// Elections and one client write in every cluster that has quorum.
    pub(crate) fn step(&mut self, tick: u64) -> Result<(), String> {
        for (cluster_id, cluster) in &mut self.clusters {
            cluster.check_calls()?;
            cluster
                .replicate(&self.blocks, tick)
                .map_err(|error| format!("cluster {cluster_id}: {error}"))?;
        }
        Ok(())
    }
}
