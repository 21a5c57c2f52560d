//! Simulates faults that cut the scheduler off from members which still serve clients, and an
//! operator who runs the commands that `status` advises.

use etcd_conditions::{Action, Subject};
use etcd_launch::LogPosition;
use etcd_planner::model::command::Command;
use etcd_planner::model::inventory::{StoredBackup, StoredBackups};
use etcd_planner::model::observed::NoAnswer;
use etcd_planner::model::state::{MemberData, MembersPhase};
use etcd_planner::status::command_for;

use super::*;

/// The scheduler is cut off with a chance of one in this many per tick, while the run still allows
/// that fault.
pub(super) const SHUT_OUT_ONCE_IN: u64 = 60;
const BACKUP_INTERVAL_TICKS: u64 = 3;
/// The user name of the simulated operator who runs only the commands that `status` advises.
pub(super) const ADVISED_OPERATOR: &str = "bob";

/// The faults that keep the scheduler from reaching serving members, and the scheduled backups that
/// the operator can restore.
#[derive(Default)]
pub(super) struct SchedulerLockout {
    /// Maps each agent on which a firewall blocks the scheduler's connections to etcd to the tick
    /// at which the block ends.
    pub(super) firewalled_until: BTreeMap<usize, u64>,
    /// Until this tick, the executors' messages to the scheduler are lost too.
    messages_lost_until: u64,
    /// Whether somebody has enabled etcd's authentication, so that members reject the scheduler's
    /// requests.
    is_auth_enabled: bool,
    /// The position of the last write in the newest scheduled backup of each cluster.
    pub(super) scheduled_backups: BTreeMap<ClusterId, LogPosition>,
    /// When the newest scheduled backup of each cluster was taken.
    backed_up_at: BTreeMap<ClusterId, Timestamp>,
    /// Whether the operator sometimes ignores the advice of `status` and restores a backup at once.
    pub(super) restores_hastily: bool,
    /// Whether each task's etcd was serving when its executor last checked.
    pub(super) last_seen_serving: BTreeMap<TaskId, bool>,
}

impl World {
    /// Cuts the scheduler off from one, several or all members, by a firewall or by enabling
    /// authentication. Executors' reports travel through Mesos and still arrive, except in half of
    /// the firewall cases.
    pub(super) fn shut_the_scheduler_out(&mut self) {
        self.faults.shut_outs -= 1;
        if self.chance.once_in(3) {
            self.note(|| "authentication is enabled".into());
            self.shut_out.is_auth_enabled = true;
            return;
        }
        let blocks_all_agents = self.chance.once_in(2);
        if self.chance.once_in(2) {
            self.shut_out.messages_lost_until = self.tick + 20 + self.chance.below(200);
        }
        for agent in 0..self.agents.len() {
            if blocks_all_agents || self.chance.once_in(2) {
                let until = self.tick + 20 + self.chance.below(200);
                self.note(|| {
                    format!("a wall before etcd on agent-{agent} until {until}")
                });
                self.shut_out.firewalled_until.insert(agent, until);
            }
        }
    }

    /// Whether messages between the scheduler and the executors are currently lost.
    pub(super) fn are_executor_messages_lost(&self) -> bool {
        self.shut_out.messages_lost_until > self.tick
    }

    /// Returns the error with which the scheduler's probes of a member on this agent fail, or
    /// `None` if nothing blocks them.
    pub(super) fn injected_probe_error(&self, agent: usize) -> Option<NoAnswer> {
        if self.hidden.agents_with_expired_certificate.contains(&agent) {
            return Some("invalid peer certificate: Expired".into());
        }
        let blocked_until = self.shut_out.firewalled_until.get(&agent);
        if blocked_until.is_some_and(|until| *until > self.tick) {
            return Some("no route to host".into());
        }
        self.shut_out.is_auth_enabled.then(|| NoAnswer {
            why: "user name is empty".into(),
            wants_user: true,
        })
    }

    /// Whether the scheduler reaches any member that serves.
    pub(super) fn reaches_the_cluster(&self) -> bool {
        let mut tasks = self.tasks.values();
        tasks.any(|task| {
            let answer = self.answer_of(&task.spec.identity);
            let serves = answer.is_some_and(|answer| answer.linearizable);
            serves && self.injected_probe_error(task.agent).is_none()
        })
    }

    /// Returns the undamaged WALs of `cluster`, including set-aside ones, on hosts that are not
    /// permanently lost.
    pub(super) fn surviving_wals(
        &self,
        cluster: ClusterId,
    ) -> impl Iterator<Item = &Wal> {
        let alive = self.agents.iter().filter(|it| !it.gone && !it.is_dead);
        let disks = alive.flat_map(|agent| agent.reserved.values());
        let disks = disks.flat_map(|held| held.volumes.values());
        let disks = disks.chain(self.hidden.unmounted.values().map(|(_, disk)| disk));
        let logs = disks.flat_map(|disk| disk.wal.iter().chain(&disk.kept));
        logs.filter(move |wal| wal.identity.cluster_id == cluster && !wal.is_damaged)
    }

    /// How many writes the newest scheduled backup of a cluster has.
    pub(super) fn scheduled_backup_writes(&self, cluster: ClusterId) -> u64 {
        self.shut_out
            .scheduled_backups
            .get(&cluster)
            .map_or(0, |end| end.index)
    }

    /// Checks that the restore or reseed in progress loses no acknowledged write needlessly: each
    /// write must be in the new cluster, in a backup, or already gone from every disk.
    pub(super) fn check_restore_loses_no_writes(&self) -> Result<(), String> {
        let restore = self.stored.restore().filter(|it| !it.is_saved);
        let Some(RestoreStage::Restoring(from)) = restore.map(|it| &it.stage) else {
            return Ok(());
        };
        let is_begun = self.stored.cluster().phase() == MembersPhase::Stopping
            || self.restores.stopped_at == self.tick;
        let Some(replaced) = self
            .replaced_by_restore(&self.stored)
            .filter(|it| is_begun && *it != ClusterId(0))
        else {
            return Ok(());
        };
        // The operator may replace a cluster without a safety backup only if it serves no clients.
        let cluster = self.etcd.clusters.get(&replaced);
        if restore
            .is_some_and(|it| it.without_saving && it.by.to_string() != ADVISED_OPERATOR)
        {
            let serves = cluster.is_some_and(|it| it.leader.is_some());
            return match serves {
                true => Err("a cluster that serves is given up without a copy".into()),
                false => Ok(()),
            };
        }
        // `check_deleted_wal` covers each deletion of a protected cluster's data. In addition, a source
        // that `status` has advised must have the newest data.
        let is_protected = self.restores.protected_clusters.contains_key(&replaced);
        let is_advised =
            restore.is_some_and(|restore| restore.by.to_string() == ADVISED_OPERATOR);
        let backup = self
            .shut_out
            .scheduled_backups
            .get(&replaced)
            .map(|end| end.index);
        let preserved_writes = match from {
            RestoreSource::Backup { .. } if is_protected && !is_advised => return Ok(()),
            RestoreSource::Backup { .. } => self.best_backup_writes(replaced),
            RestoreSource::Reseed(MemberData { identity, .. })
            | RestoreSource::Rollback(MemberData { identity, .. }) => {
                let is_source = |wal: &&Wal| wal.identity.member_id == identity.member_id;
                // The host of the source member may be switched off only temporarily, so its WALs
                // count too.
                let off = self
                    .agents
                    .iter()
                    .filter(|agent| agent.is_dead && self.lineage.is_checked);
                let off = off.flat_map(|agent| lineage::wals(agent, true));
                let source_wal = self.surviving_wals(replaced).chain(off).find(is_source);
                // The source's data has vanished too recently for the scheduler to know. It will
                // have to choose another copy as the source.
                if source_wal.is_none()
                    && is_protected
                    && !self
                        .hidden
                        .has_had_time_to_notice(None, self.restores.stopped_at)
                {
                    return Ok(());
                }
                source_wal.map_or(0, |wal| wal.log)
            }
        };
        let newest = self
            .surviving_wals(replaced)
            .map(|wal| wal.log)
            .max()
            .max(backup);
        match newest.filter(|newest| *newest > preserved_writes) {
            Some(newest) => Err(format!(
                "{preserved_writes} of {newest} acknowledged writes are left"
            )),
            None => Ok(()),
        }
    }

    /// Simulates an operator who reads `status` and applies the remedies that it names, and does
    /// nothing else.
    pub(super) fn apply_advised_remedies(&mut self) {
        let mut conditions = self.conditions();
        conditions.retain(|condition| {
            condition.subject == Subject::Service && condition.is_work_or_health()
        });
        for action in conditions
            .iter()
            .flat_map(|condition| &condition.remedies)
            .flat_map(|remedy| &remedy.actions)
        {
            match action {
                Action::DisableAuthentication => {
                    self.note(|| "the operator switches etcd's users off".into());
                    self.shut_out.is_auth_enabled = false;
                }
                Action::CheckNetwork => {
                    self.note(|| "the operator opens the firewall".into());
                    self.shut_out.firewalled_until.clear();
                    self.shut_out.messages_lost_until = 0;
                }
                Action::SaveVolume { pod } => {
                    self.save_volumes(pod.0);
                }
                Action::Reseed { .. } | Action::Restore { .. }
                    if self.stored.cluster().is_formed() =>
                {
                    let accepted = command_for(action).and_then(|command| {
                        command.validate(&self.model, ADVISED_OPERATOR.into()).ok()
                    });
                    self.inbox.extend(accepted.map(|(event, _)| event));
                }
                _ => {}
            }
        }
    }

    /// Takes the scheduled backups.
    pub(super) fn take_scheduled_backups(&mut self) {
        let Some(id) = self.stored.cluster().reported_id().filter(|_| self.obeys) else {
            return;
        };
        if self.tick.is_multiple_of(BACKUP_INTERVAL_TICKS)
            && self.reaches_the_cluster()
            && let Some(cluster) = self.etcd.clusters.get(&id)
            && cluster.leader.is_some()
        {
            self.shut_out
                .backed_up_at
                .insert(id, self.liar.wall_clock_time(self.now));
            self.shut_out.scheduled_backups.insert(
                id,
                LogPosition {
                    term: cluster.term,
                    index: cluster.committed,
                },
            );
        }
    }

    /// Reports the most complete backup of each cluster to the planner, unless the persisted state
    /// has a formed cluster whose serving members the scheduler can reach.
    pub(super) fn list_backups(&mut self) {
        if self.stored.cluster().is_formed() && self.reaches_the_cluster() {
            return;
        }
        let (scheduled, safety) = (
            &self.shut_out.scheduled_backups,
            &self.restores.safety_backups,
        );
        let clusters: BTreeSet<ClusterId> =
            scheduled.keys().chain(safety.keys()).copied().collect();
        let all = clusters.into_iter().map(|cluster| {
            let mut backup = StoredBackup::new(cluster, cluster.to_string());
            let ends = scheduled
                .get(&cluster)
                .into_iter()
                .chain(safety.get(&cluster));
            backup.position = ends.max_by_key(|end| end.index).copied();
            backup.served_at_ms = self.shut_out.backed_up_at.get(&cluster).map(|at| at.0);
            backup
        });
        let listed = StoredBackups::Listed(all.collect());
        self.observe(Observation::Backups(listed));
    }

    /// Returns the number of writes in the most complete backup of a cluster, whether scheduled or
    /// a safety backup.
    pub(super) fn best_backup_writes(&self, cluster: ClusterId) -> u64 {
        let safety = self.restores.safety_backups.get(&cluster);
        self.scheduled_backup_writes(cluster)
            .max(safety.map_or(0, |end| end.index))
    }

    /// Simulates an operator who assumes the worst and requests a restore of the latest backup,
    /// whatever `status` advises.
    pub(super) fn restore_hastily(&mut self) {
        let without_saving = self.chance.once_in(2);
        self.note(|| format!("restore, without saving: {without_saving}"));
        self.inbox.push(
            Command::Restore {
                backup: "latest".into(),
                deletes_old: false,
                without_saving,
                fenced: Vec::new(),
            }
            .by("alice"),
        );
    }
}
