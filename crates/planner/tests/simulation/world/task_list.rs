//! Simulates the Mesos master's task list, from which the scheduler reads the tasks' labels.

use etcd_planner::model::observation::Observation;
use etcd_planner::model::task_list::{LabelledTask, TaskList};
use etcd_planner::{is_unknown_member_task, needs_task_list};

use super::World;

/// In runs that involve earlier, replaced clusters, the master answers only every this many ticks.
const ANSWER_INTERVAL_TICKS: u64 = 3;

impl World {
    /// Gives the planner the master's task list, if the planner needs it and the master answers in
    /// this tick.
    pub(super) fn list_tasks(&mut self) {
        if std::mem::take(&mut self.is_scheduler_new) {
            self.observe(Observation::Tasks(TaskList::Pending));
        }
        let is_slow =
            self.lineage.is_checked && !self.tick.is_multiple_of(ANSWER_INTERVAL_TICKS);
        if is_slow || self.masters_off_until > self.tick || !needs_task_list(&self.model)
        {
            return;
        }
        let labelled = self.member_tasks().into_iter().filter_map(|mut found| {
            let task = &self.tasks[&found.task_id];
            found.since = self.liar.wall_clock_time(task.since);
            let mut listed =
                LabelledTask::new(&found, task.spec.pod.current(), task.label?);
            listed.is_reachable = !task.told_unreachable;
            if listed.is_reachable && is_unknown_member_task(&self.model.state, &listed) {
                listed.member_response = self.answer_of(&task.spec.identity);
            }
            Some(listed)
        });
        let list = TaskList::Listed(labelled.collect());
        self.observe(Observation::Tasks(list));
    }
}
