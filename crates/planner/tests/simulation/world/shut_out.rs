//! The scheduler is shut out while clients are served, and an operator who types what the status says.

use etcd_conditions::{Action, Subject};
use etcd_launch::LogPosition;
use etcd_planner::model::command::Command;
use etcd_planner::model::inventory::{StoredBackup, StoredBackups};
use etcd_planner::model::observed::NoAnswer;
use etcd_planner::model::state::{MemberData, MembersPhase};
use etcd_planner::status::command_for;

use super::*;

/// In a tick, as long as the scheduler may be shut out.
pub(super) const SHUT_OUT_ONCE_IN: u64 = 60;
const BACKUP_EVERY: u64 = 3;
/// The operator who types only what the status advises.
pub(super) const OBEDIENT: &str = "bob";

/// What keeps the scheduler from members that serve.
#[derive(Default)]
pub(super) struct ShutOut {
    /// A firewall lets it not reach etcd on these agents, until these ticks.
    pub(super) walls: BTreeMap<usize, u64>,
    /// What executors tell is lost, too, until this tick.
    deaf_until: u64,
    /// Somebody has switched on etcd's users.
    users_are_on: bool,
    /// The last write in the newest backup of each cluster.
    pub(super) backups: BTreeMap<ClusterId, LogPosition>,
    /// When each of them was taken.
    backed_up_at: BTreeMap<ClusterId, Timestamp>,
    /// Whether the operator believes the worst at times.
    pub(super) panics: bool,
    /// Whether etcd serves, as each executor last saw.
    pub(super) told: BTreeMap<TaskId, bool>,
}

impl World {
    /// One member, some of them or all. Reports of executors still come, since Mesos brings them.
    pub(super) fn shut_the_scheduler_out(&mut self) {
        self.faults.shut_outs -= 1;
        if self.chance.once_in(3) {
            self.note(|| "authentication is enabled".into());
            self.shut_out.users_are_on = true;
            return;
        }
        let is_all = self.chance.once_in(2);
        if self.chance.once_in(2) {
            self.shut_out.deaf_until = self.tick + 20 + self.chance.below(200);
        }
        for agent in 0..self.agents.len() {
            if is_all || self.chance.once_in(2) {
                let until = self.tick + 20 + self.chance.below(200);
                self.note(|| {
                    format!("a wall before etcd on agent-{agent} until {until}")
                });
                self.shut_out.walls.insert(agent, until);
            }
        }
    }

    /// Whether the scheduler hears executors.
    pub(super) fn is_deaf(&self) -> bool {
        self.shut_out.deaf_until > self.tick
    }

    /// Why the scheduler does not hear a member on this agent.
    pub(super) fn why_unheard(&self, agent: usize) -> Option<NoAnswer> {
        if self.hidden.expired.contains(&agent) {
            return Some("invalid peer certificate: Expired".into());
        }
        let wall = self.shut_out.walls.get(&agent);
        if wall.is_some_and(|until| *until > self.tick) {
            return Some("no route to host".into());
        }
        self.shut_out.users_are_on.then(|| NoAnswer {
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
            serves && self.why_unheard(task.agent).is_none()
        })
    }

    /// Logs of the present cluster on hosts that are not lost for good.
    pub(super) fn logs_left(&self, cluster: ClusterId) -> impl Iterator<Item = &Wal> {
        let alive = self.agents.iter().filter(|it| !it.gone && !it.is_dead);
        let disks = alive.flat_map(|agent| agent.reserved.values());
        let disks = disks.flat_map(|held| held.volumes.values());
        let disks = disks.chain(self.hidden.unmounted.values().map(|(_, disk)| disk));
        let logs = disks.flat_map(|disk| disk.wal.iter().chain(&disk.kept));
        logs.filter(move |wal| wal.identity.cluster_id == cluster && !wal.is_damaged)
    }

    /// How many writes the newest scheduled backup of a cluster has.
    pub(super) fn backed_up(&self, cluster: ClusterId) -> u64 {
        self.shut_out
            .backups
            .get(&cluster)
            .map_or(0, |end| end.index)
    }

    /// What clients were promised is in the new cluster, in a backup, or on no disk any more.
    pub(super) fn check_replaced(&self) -> Result<(), String> {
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
        // The operator may give up what no client is served from.
        let cluster = self.etcd.clusters.get(&replaced);
        if restore.is_some_and(|it| it.without_saving && it.by.to_string() != OBEDIENT) {
            let serves = cluster.is_some_and(|it| it.leader.is_some());
            return match serves {
                true => Err("a cluster that serves is given up without a copy".into()),
                false => Ok(()),
            };
        }
        // Each deletion of a protected cluster's data is checked. Beyond that, advice has to name the newest data.
        let is_protected = self.restores.protected.contains_key(&replaced);
        let is_advised =
            restore.is_some_and(|restore| restore.by.to_string() == OBEDIENT);
        let backup = self.shut_out.backups.get(&replaced).map(|end| end.index);
        let kept = match from {
            RestoreSource::Backup { .. } if is_protected && !is_advised => return Ok(()),
            RestoreSource::Backup { .. } => self.best_backup(replaced),
            RestoreSource::Reseed(MemberData { identity, .. })
            | RestoreSource::Rollback(MemberData { identity, .. }) => {
                let is_source = |wal: &&Wal| wal.identity.member_id == identity.member_id;
                // Its host may be off for a while.
                let off = self
                    .agents
                    .iter()
                    .filter(|agent| agent.is_dead && self.lineage.is_checked);
                let off = off.flat_map(|agent| lineage::wals(agent, true));
                let own = self.logs_left(replaced).chain(off).find(is_source);
                // It has just vanished, and another copy has to be the source.
                if own.is_none()
                    && is_protected
                    && !self.hidden.is_seen(None, self.restores.stopped_at)
                {
                    return Ok(());
                }
                own.map_or(0, |wal| wal.log)
            }
        };
        let newest = self
            .logs_left(replaced)
            .map(|wal| wal.log)
            .max()
            .max(backup);
        match newest.filter(|newest| *newest > kept) {
            Some(newest) => {
                Err(format!("{kept} of {newest} acknowledged writes are left"))
            }
            None => Ok(()),
        }
    }

    /// The operator reads the status, and types the command that it names. Nothing else.
    pub(super) fn obey(&mut self) {
        let mut conditions = self.conditions();
        conditions.retain(|condition| {
            condition.subject == Subject::Service && condition.is_current()
        });
        for action in conditions
            .iter()
            .flat_map(|condition| &condition.remedies)
            .flat_map(|remedy| &remedy.actions)
        {
            match action {
                Action::DisableAuthentication => {
                    self.note(|| "the operator switches etcd's users off".into());
                    self.shut_out.users_are_on = false;
                }
                Action::CheckNetwork => {
                    self.note(|| "the operator opens the firewall".into());
                    self.shut_out.walls.clear();
                    self.shut_out.deaf_until = 0;
                }
                Action::SaveVolume { pod } => {
                    self.save_volumes(pod.0);
                }
                Action::Reseed { .. } | Action::Restore { .. }
                    if self.stored.cluster().is_formed() =>
                {
                    let accepted = command_for(action).and_then(|command| {
                        command.judge(&self.model, OBEDIENT.into()).ok()
                    });
                    self.inbox.extend(accepted.map(|(event, _)| event));
                }
                _ => {}
            }
        }
    }

    /// Takes the scheduled backups.
    pub(super) fn take_backups(&mut self) {
        let Some(id) = self.stored.cluster().reported_id().filter(|_| self.obeys) else {
            return;
        };
        if self.tick.is_multiple_of(BACKUP_EVERY)
            && self.reaches_the_cluster()
            && let Some(cluster) = self.etcd.clusters.get(&id)
            && cluster.leader.is_some()
        {
            self.shut_out
                .backed_up_at
                .insert(id, self.liar.calendar(self.now));
            self.shut_out.backups.insert(
                id,
                LogPosition {
                    term: cluster.term,
                    index: cluster.committed,
                },
            );
        }
    }

    /// Tells the planner of the best backup of each cluster, while the state knows none that serves.
    pub(super) fn list_backups(&mut self) {
        if self.stored.cluster().is_formed() && self.reaches_the_cluster() {
            return;
        }
        let (scheduled, safety) = (&self.shut_out.backups, &self.restores.safety_backups);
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

    /// How many writes the best backup of a cluster has, a safety backup included.
    pub(super) fn best_backup(&self, cluster: ClusterId) -> u64 {
        let safety = self.restores.safety_backups.get(&cluster);
        self.backed_up(cluster)
            .max(safety.map_or(0, |end| end.index))
    }

    /// An operator who believes the worst: everything is restored as soon as it is allowed.
    pub(super) fn panic(&mut self) {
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
