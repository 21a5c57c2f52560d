//! Tests of a pod's reserved resources that are no longer in use, or have been unreserved.

use etcd_planner::model::offer::Bundle;
use etcd_planner::model::target::VirtualNetwork;

use super::resizing::{Run, bundle, whole};
use super::*;

/// A task has ended, and its executor still holds the volume. Mesos resends older status updates
/// first, so the task's resources are offered before the scheduler learns that it has ended.
#[test]
fn a_task_that_has_ended_keeps_its_reservation() {
    let task_resources = Bundle {
        disk: Megabytes(0),
        ..whole(&needs())
    };
    let mut run = Run::new(|_| {});
    run.wait(1);
    run.offers(1, Bundle::default(), task_resources.clone(), false);
    run.turn(1, "");

    let mut run = Run::new(|_| {});
    let pod = run
        .model
        .state
        .edit_slots()
        .get_mut(SlotName::of(1))
        .unwrap();
    let placement = pod.edit_placement();
    placement.network = Some(Network::Virtual(VirtualNetwork {
        name: "dcos".into(),
        maps_ports: false,
        labels: Vec::new(),
        dns_domain: String::new(),
    }));
    run.wait(1);
    let without_ports = Bundle {
        ports: Vec::new(),
        ..task_resources
    };
    run.offers(1, Bundle::default(), without_ports, false);
    run.turn(1, "");
}

/// Somebody has unreserved all of the pod's resources except the volume.
#[test]
fn what_a_place_has_lost_is_reserved_again() {
    let waiting_text =
        "etcd-1: waiting for agent 10.0.0.1 to offer the pod's reserved resources";
    let mut run = Run::new(|_| {});
    run.ends(1);
    run.wait(2);
    let offer = |run: &mut Run| run.offers(1, whole(&needs()), bundle(32), true);
    offer(&mut run);
    run.turn(1, waiting_text);
    run.wait(10);
    offer(&mut run);
    run.turn(
        1,
        &format!(
            "accept agent-1 for etcd-1: reserve 1.1 cpus, 1024 MB of memory, 256 MB of disk, port \
             2379, port 2380 more\n{waiting_text}"
        ),
    );
    run.wait(1);
    run.offers(1, bundle(0), whole(&needs()), true);
    run.turn(
        1,
        "accept agent-1 for etcd-1: launch as existing\n\
         etcd-1: starting: the offer is being accepted",
    );
}
