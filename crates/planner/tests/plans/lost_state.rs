//! Tests of which volumes a scheduler that has lost its state starts members on, and what it
//! advises if it cannot tell which data is the newest.

use etcd_conditions::{Action, Code, Pod};
use etcd_launch::{ClusterId, SlotName};
use etcd_planner::changes::volumes::save::{self, SaveError};
use etcd_planner::model::command::Command;
use etcd_planner::model::inventory::{StoredBackup, StoredBackups};
use etcd_planner::model::observation::Observation;
use etcd_planner::model::programs::ExecutorProgram;
use etcd_planner::model::state::{RestoreSource, TargetId, VolumeFault};

use super::hosts::{Host, Hosts};

const OLD_CLUSTER: u64 = 1;
const NEW_CLUSTER: u64 = 2;

fn started_agents(hosts: &Hosts) -> Vec<u16> {
    hosts.started_agents.iter().copied().collect()
}

/// Returns the commands that the `NoQuorum` condition advises.
fn advised_commands(hosts: &Hosts) -> Vec<Action> {
    let remedies = &hosts.condition(Code::NoQuorum).remedies;
    let actions = remedies.iter().flat_map(|remedy| remedy.actions.clone());
    actions
        .filter(|action| action.command_line("").is_some())
        .collect()
}

fn candidate_table(hosts: &Hosts) -> Vec<String> {
    let rows = hosts.condition(Code::NoQuorum).candidates.iter();
    rows.map(|row| row.cells().join(" | ")).collect()
}

fn agent_gone_action(agent: u16) -> Action {
    Action::AgentGone {
        host: format!("10.0.0.{agent}"),
    }
}

fn reseed(pod: u16) -> Action {
    Action::Reseed {
        pod: Pod(SlotName::of(pod)),
    }
}

/// Returns the hosts after a restore that fenced two hosts of the old cluster. The two fenced hosts
/// are back, and the three hosts of the restored cluster are off.
fn after_fenced_restore(has_label: bool) -> [Host; 5] {
    let new = |pod| Host {
        has_label,
        ..Host::new(pod, NEW_CLUSTER, 30 + u64::from(pod)).off()
    };
    [
        Host::new(0, OLD_CLUSTER, 90),
        Host::new(1, OLD_CLUSTER, 91),
        new(0),
        new(1),
        new(2),
    ]
}

#[test]
fn a_majority_of_the_only_cluster_starts_also_with_a_host_off() {
    let hosts = [
        Host::new(0, OLD_CLUSTER, 9),
        Host::new(1, OLD_CLUSTER, 9),
        Host::new(2, OLD_CLUSTER, 9).off(),
    ];
    assert_eq!(started_agents(&Hosts::adopted(&hosts)), [0, 1]);
}

/// Returns a host with the volume of `pod`, whose etcd was last started in a five-member cluster.
fn five_member_host(pod: u16, last_pod: u16, index: u64) -> Host {
    Host {
        members: 5,
        last_pod,
        ..Host::new(pod, OLD_CLUSTER, index)
    }
}

#[test]
fn the_volumes_of_a_scale_in_are_retained_and_not_started() {
    let hosts = Hosts::adopted(&[
        five_member_host(0, 2, 20),
        five_member_host(1, 2, 20),
        five_member_host(2, 2, 20).off(),
        five_member_host(3, 3, 12),
        five_member_host(4, 4, 10),
    ]);
    assert_eq!(started_agents(&hosts), [0, 1]);
    let retained = hosts.run.model.state.left_volumes();
    assert_eq!(retained.len(), 2);
    assert!(retained.iter().all(|volume| volume.awaits_operator()));
}

#[test]
fn the_volumes_of_a_scale_in_make_no_majority() {
    let hosts = Hosts::adopted(&[
        five_member_host(0, 2, 20),
        five_member_host(1, 2, 20).off(),
        five_member_host(2, 2, 20).off(),
        five_member_host(3, 3, 12),
        five_member_host(4, 4, 10),
    ]);
    assert_eq!(started_agents(&hosts), [0; 0]);
}

#[test]
fn members_beyond_the_count_start_if_the_newest_data_lists_them() {
    let mut hosts = Hosts::adopted(&[
        five_member_host(0, 4, 20),
        five_member_host(1, 4, 20).off(),
        five_member_host(2, 4, 20).off(),
        five_member_host(3, 4, 20),
        five_member_host(4, 4, 20).off(),
    ]);
    assert_eq!(started_agents(&hosts), [0; 0]);
    hosts.power_on(4);
    assert_eq!(started_agents(&hosts), [0, 3, 4]);
}

#[test]
fn a_replaced_cluster_waits_for_the_hosts_of_a_later_one() {
    for has_label in [true, false] {
        let mut hosts = Hosts::adopted(&after_fenced_restore(has_label));
        assert_eq!(started_agents(&hosts), [0; 0], "label: {has_label}");
        assert!(
            matches!(advised_commands(&hosts)[..], [Action::AgentGone { .. }]),
            "{:?}",
            advised_commands(&hosts)
        );
        hosts.power_on(2);
        hosts.power_on(3);
        assert_eq!(started_agents(&hosts), [2, 3], "label: {has_label}");
    }
}

#[test]
fn the_table_has_a_command_for_each_candidate() {
    let mut hosts = Hosts::adopted(&after_fenced_restore(true));
    assert_eq!(
        candidate_table(&hosts),
        [
            "etcd-0 on 10.0.0.2 | 2 | unreachable | agent gone 10.0.0.2",
            "etcd-1 on 10.0.0.3 | 2 | unreachable | agent gone 10.0.0.3",
            "etcd-2 on 10.0.0.4 | 2 | unreachable | agent gone 10.0.0.4",
            "etcd-1 on 10.0.0.1, retained | 1 | term 2, index 91 | -",
            "etcd-0 on 10.0.0.0, retained | 1 | term 2, index 90 | -",
        ]
    );
    for agent in 2..5 {
        hosts.run_advised_command(&agent_gone_action(agent));
    }
    assert_eq!(
        candidate_table(&hosts)[3..],
        [
            "etcd-1 on 10.0.0.1, retained | 1 | term 2, index 91 | reseed etcd-1",
            "etcd-0 on 10.0.0.0, retained | 1 | term 2, index 90 | reseed etcd-0",
        ]
    );
}

#[test]
fn one_survivor_of_the_later_cluster_is_advised_over_a_majority_of_the_earlier_one() {
    let mut hosts = Hosts::adopted(&after_fenced_restore(false));
    hosts.power_on(4);
    for agent in [2, 3] {
        assert_eq!(advised_commands(&hosts), [agent_gone_action(agent)]);
        hosts.run_advised_command(&agent_gone_action(agent));
    }
    assert_eq!(
        (started_agents(&hosts), advised_commands(&hosts)),
        (vec![], vec![reseed(2)])
    );
    hosts.run_advised_command(&reseed(2));
    assert_eq!(started_agents(&hosts), [4]);
}

#[test]
fn the_earlier_cluster_starts_only_on_request_when_the_later_one_is_gone() {
    let mut hosts = Hosts::adopted(&after_fenced_restore(true));
    for agent in 2..5 {
        hosts.run_advised_command(&agent_gone_action(agent));
    }
    assert_eq!(
        (started_agents(&hosts), advised_commands(&hosts)),
        (vec![], vec![reseed(1)])
    );
    hosts.run_advised_command(&reseed(1));
    assert_eq!(started_agents(&hosts), [1]);
    let source = hosts.run.model.state.restore().unwrap().source();
    assert!(
        matches!(source, Some(RestoreSource::Reseed(member)) if member.identity.cluster_id == ClusterId(OLD_CLUSTER))
    );
}

#[test]
fn a_backup_of_a_later_cluster_is_evidence_too() {
    let unlisted = |pod| Host {
        is_up: false,
        ..Host::new(pod, OLD_CLUSTER, 90)
    };
    let mut hosts = Hosts::adopted(&[Host::new(0, OLD_CLUSTER, 90), unlisted(1)]);
    let mut backup = StoredBackup::new(ClusterId(NEW_CLUSTER), "b".into());
    backup.served_at_ms = Some(NEW_CLUSTER * 1000);
    hosts.observe(Observation::Backups(StoredBackups::Listed(vec![backup])));
    hosts.power_on(1);
    assert_eq!(started_agents(&hosts), [0; 0]);
    assert!(
        matches!(&advised_commands(&hosts)[..], [Action::Restore { backup, .. }] if backup == "b")
    );
}

#[test]
fn a_backup_of_another_installation_is_no_evidence() {
    let unlisted = Host {
        is_up: false,
        ..Host::new(1, OLD_CLUSTER, 90)
    };
    let mut hosts = Hosts::adopted(&[Host::new(0, OLD_CLUSTER, 90), unlisted]);
    let backups =
        [(OLD_CLUSTER, "production"), (NEW_CLUSTER, "drill")].map(|(cluster, name)| {
            let mut backup = StoredBackup::new(ClusterId(cluster), name.into());
            (backup.served_at_ms, backup.installation) =
                (Some(cluster * 1000), Some(name.into()));
            backup
        });
    hosts.observe(Observation::Backups(StoredBackups::Listed(backups.into())));
    hosts.power_on(1);
    assert_eq!(started_agents(&hosts), [0, 1]);
}

#[test]
fn a_volume_with_only_data_that_is_set_aside_is_no_voter_with_a_missing_disk() {
    let adopted = |set_aside| {
        Hosts::adopted(&[
            Host {
                set_aside,
                ..Host::new(0, 0, 0)
            },
            Host::new(1, OLD_CLUSTER, 9),
            Host::new(2, OLD_CLUSTER, 9),
        ])
    };
    let empty = adopted(None).run.model.state;
    assert_eq!(
        empty.volume_fault(SlotName::of(0)),
        Some(VolumeFault::Missing)
    );

    let hosts = adopted(Some(OLD_CLUSTER));
    assert_eq!(started_agents(&hosts), [1, 2]);
    assert_eq!(
        hosts.run.model.state.left_volumes()[0].pod(),
        etcd_launch::PodIndex(0)
    );
}

#[test]
fn a_minority_starts_only_with_a_reseed_or_a_returning_host() {
    let unlisted = Host {
        is_up: false,
        ..Host::new(1, OLD_CLUSTER, 9)
    };
    let mut hosts = Hosts::adopted(&[Host::new(0, OLD_CLUSTER, 9), unlisted]);
    assert_eq!(
        (started_agents(&hosts), advised_commands(&hosts)),
        (vec![], vec![reseed(0)])
    );
    hosts.power_on(1);
    assert_eq!(started_agents(&hosts), [0, 1]);
}

#[test]
fn an_uninstall_is_advised_only_if_no_volume_has_had_a_leader() {
    for (index, is_advised) in [(0, true), (9, false)] {
        let hosts = Hosts::adopted(&[Host::new(0, OLD_CLUSTER, index)]);
        let advice = hosts.condition(Code::NoQuorum).to_string();
        assert_eq!(advice.contains("uninstall"), is_advised, "{advice}");
    }
}

/// Mesos lists the tasks of fenced hosts for as long as they are off.
#[test]
fn an_older_task_on_another_host_holds_no_volume_back() {
    let mut hosts = Hosts::adopted(&[
        Host::new(0, OLD_CLUSTER, 90).off(),
        Host::new(0, NEW_CLUSTER, 30).off(),
        Host::new(1, NEW_CLUSTER, 30),
    ]);
    hosts.power_on(1);
    assert_eq!(started_agents(&hosts), [1, 2]);
}

#[test]
fn a_pods_volume_of_the_later_cluster_gets_its_first_slot() {
    let mut hosts = Hosts::adopted(&[
        Host::new(0, OLD_CLUSTER, 90),
        Host::new(0, NEW_CLUSTER, 30),
        Host::new(1, NEW_CLUSTER, 30),
    ]);
    hosts.run_for(10);
    assert_eq!(
        (started_agents(&hosts), hosts.second_slot_launches),
        (vec![1, 2], 0)
    );
    // The old cluster's volume, which has lost the slot, is still listed with its data among the
    // recovery candidates.
    hosts.run_for(120);
    let table = candidate_table(&hosts);
    assert!(
        table
            .iter()
            .any(|row| row.contains("retained") && row.contains("90")),
        "{table:?}"
    );
}

/// The pod was being replaced, and either of its two members may be needed for a quorum.
#[test]
fn two_volumes_of_one_pod_and_cluster_both_start() {
    let hosts = Hosts::adopted(&[
        Host::new(0, OLD_CLUSTER, 9),
        Host::new(1, OLD_CLUSTER, 9),
        Host::new(1, OLD_CLUSTER, 9),
    ]);
    assert_eq!(
        (started_agents(&hosts), hosts.second_slot_launches),
        (vec![0, 1, 2], 1)
    );
}

/// The etcd on the returning host has no quorum and never answers, so only its executor shows that
/// the host is back.
#[test]
fn a_host_that_returns_after_it_was_declared_gone_counts_again() {
    let mut hosts = Hosts::adopted(&[
        Host::new(0, OLD_CLUSTER, 9),
        Host::new(1, NEW_CLUSTER, 5).off(),
        Host::new(2, NEW_CLUSTER, 5).off(),
    ]);
    hosts.run_advised_command(&agent_gone_action(1));
    hosts.run_advised_command(&agent_gone_action(2));
    assert_eq!(advised_commands(&hosts), [reseed(0)]);
    hosts.power_on(2);
    assert_eq!(advised_commands(&hosts), [reseed(2)]);
}

#[test]
fn a_retained_volume_is_saved_without_a_member() {
    let mut hosts = Hosts::adopted(&after_fenced_restore(true));
    let save =
        |hosts: &mut Hosts, pod| save::request(&mut hosts.run.model, SlotName::of(pod));
    assert_eq!(
        save(&mut hosts, 2),
        Err(SaveError::NoVolume(SlotName::of(2)))
    );
    assert_eq!(save(&mut hosts, 1).unwrap().len(), 1);
    hosts.run_for(90);
    assert_eq!(hosts.uploads, [(1, OLD_CLUSTER)].into());
    assert_eq!(started_agents(&hosts), [0; 0]);
    assert_eq!(
        save(&mut hosts, 1),
        Err(SaveError::AlreadySaved(SlotName::of(1)))
    );
}

/// Returns the hosts after two have died and their pods were replaced. Mesos still lists the old
/// tasks as unreachable.
fn after_two_replacements(cluster_of_tasks: u64, has_label: bool) -> [Host; 5] {
    let dead = |pod| Host {
        has_label,
        ..Host::new(pod, cluster_of_tasks, 10).off()
    };
    [
        Host::new(0, NEW_CLUSTER, 30),
        Host::new(1, NEW_CLUSTER, 30),
        Host::new(2, NEW_CLUSTER, 30),
        dead(1),
        dead(2),
    ]
}

#[test]
fn a_task_of_the_same_or_an_earlier_cluster_holds_no_volume_back() {
    for cluster in [NEW_CLUSTER, OLD_CLUSTER] {
        let hosts = Hosts::adopted(&after_two_replacements(cluster, true));
        assert_eq!(
            started_agents(&hosts),
            [0, 1, 2],
            "tasks of cluster {cluster}"
        );
    }
}

#[test]
fn an_unlabelled_task_holds_a_volume_back_until_its_host_is_gone() {
    let mut hosts = Hosts::adopted(&after_two_replacements(NEW_CLUSTER, false));
    assert_eq!(started_agents(&hosts), [0; 0]);
    hosts.run_advised_command(&agent_gone_action(3));
    assert_eq!(started_agents(&hosts), [0, 1]);
}

#[test]
fn a_volume_that_the_adoption_may_still_start_is_not_exported() {
    let mut hosts = Hosts::adopted(&after_two_replacements(NEW_CLUSTER, false));
    let refusal = save::request(&mut hosts.run.model, SlotName::of(1)).unwrap_err();
    assert!(matches!(refusal, SaveError::MayStillStart(_)), "{refusal}");
}

/// Only one of a pod's dead hosts gets a slot, which records the cluster label of that host's task.
/// The label of the other host's task has to count too.
#[test]
fn the_label_of_each_task_counts_if_a_pod_was_replaced_twice() {
    let dead = |started_ms| Host {
        has_label: true,
        started_ms,
        ..Host::new(1, NEW_CLUSTER, 10).off()
    };
    let intact = |pod| Host::new(pod, NEW_CLUSTER, 30);
    let hosts = Hosts::adopted(&[intact(0), intact(1), dead(1_500), dead(1_800)]);
    assert_eq!(started_agents(&hosts), [0, 1]);
}

#[test]
fn new_options_bring_another_executor_to_volumes_that_are_compared() {
    let mut hosts = Hosts::adopted(&[
        Host::new(0, OLD_CLUSTER, 9),
        Host::new(1, OLD_CLUSTER, 9).off(),
        Host::new(2, OLD_CLUSTER, 9).off(),
    ]);
    let model = &mut hosts.run.model;
    let tuning = model.target.tuning.clone();
    let mut target = Box::new(model.target.clone());
    target.tuning.heartbeat_interval_ms += 1;
    let (sha256, uri) = (
        "0".repeat(64).parse().unwrap(),
        Some("http://10.0.0.9/etcd-executor".to_owned()),
    );
    target.program.executor = Some(ExecutorProgram { sha256, uri });
    let (id, previous) = (TargetId("other".into()), Default::default());
    model.apply(
        Command::ChangeTarget {
            id,
            target,
            options: Default::default(),
            previous,
            from: None,
        }
        .by("alice"),
        hosts.run.now,
    );

    hosts.power_on(1);
    assert_eq!(started_agents(&hosts), [0, 1]);
    let model = &hosts.run.model;
    let config = model.state.slots()[SlotName::of(0)]
        .launch_config()
        .unwrap();
    assert_eq!(config.program.executor, model.target.program.executor);
    assert_eq!(
        config.tuning, tuning,
        "new options are not tried on all members"
    );
}
