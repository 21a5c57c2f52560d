//! Messages as text, for tests: what Mesos is asked for, written down where a
//! reader and a reviewer see it.

use std::fmt::Debug;
use std::path::Path;

use etcd_launch::SlotName;
use etcd_planner::Timestamp;
use etcd_planner::model::effect::{LaunchOrder, OfferOperation};
use etcd_planner::model::offer::{
    BaseReservation, Bundle, Disk, DiskKind, DiskSource, Domain, ExecutorId, Megabytes,
    MilliCpus, PortRange, TaskId,
};
use etcd_planner::model::state::Placement;
use etcd_planner::model::target::{Network, VirtualNetwork};
use mesos_v1::v1;

use super::operations::{self, Feedback};
use super::tasks;
use crate::adapters::artifacts::{Fetch, FetchUri};
use crate::samples;

/// The message without what is absent, two blanks for each level.
fn render(message: &impl Debug) -> String {
    let mut text = String::new();
    let mut levels = Vec::new();
    let mut name = String::new();
    for line in format!("{message:#?}").lines().map(str::trim) {
        if [": None,", ": [],", ": {},"]
            .iter()
            .any(|none| line.ends_with(none))
        {
            continue;
        }
        if let Some(of) = line.strip_suffix("Some(") {
            name.push_str(of);
            levels.push(false);
            continue;
        }
        let closes = line.starts_with(['}', ']', ')']);
        if closes && levels.pop() == Some(false) {
            continue;
        }
        let depth = levels.iter().filter(|shown| **shown).count();
        let shown = line.trim_end_matches(',').trim_start_matches("r#");
        text.push_str(&"  ".repeat(depth));
        text.push_str(&std::mem::take(&mut name).replace("r#", ""));
        text.push_str(shown);
        text.push('\n');
        if line.ends_with(['{', '[', '(']) {
            levels.push(true);
        }
    }
    text
}

fn check(name: &str, message: &impl Debug) {
    let found = render(message);
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(name);
    expect_test::expect_file![path].assert_eq(&found);
}

fn virtual_network(name: &str, maps_ports: bool, labels: &[(&str, &str)]) -> Network {
    let labels = labels.iter();
    Network::Virtual(VirtualNetwork {
        name: name.into(),
        labels: labels
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect(),
        maps_ports,
        dns_domain: "etcd.autoip.dcos.thisdcos.directory".into(),
    })
}

fn placement() -> Placement {
    let mut state = samples::formed_state();
    let pod = state.edit_slots().remove(SlotName::of(0)).unwrap();
    Placement {
        role: Some("etcd-role".into()),
        ..pod.placement().unwrap().clone()
    }
}

fn task(network: Network, advertise_host: &str) -> v1::TaskInfo {
    let target = samples::target();
    let order = LaunchOrder {
        task_id: TaskId("etcd__etcd-0-node__1".into()),
        executor_id: ExecutorId("etcd__etcd__1".into()),
        placement: Placement {
            user: Some("nobody".into()),
            network: Some(network),
            domain: Some(Domain {
                region: "north".into(),
                zone: "n1".into(),
            }),
            ..placement()
        },
        spec: samples::launch_spec(&target, advertise_host),
        programs: target.program.clone(),
    };
    let fetch = Fetch {
        uris: vec![FetchUri {
            uri: "http://10.0.0.9:8080/v1/artifacts/etcd-executor".into(),
            output_file: "etcd-executor".into(),
            executable: true,
            extract: false,
        }],
        checks: Vec::new(),
    };
    let mut task = tasks::task_info(&samples::frame(), &order, &fetch).unwrap();
    // The launch spec has tests of its own.
    assert!(task.data.take().is_some());
    task
}

#[test]
fn launch_on_the_agents_network() {
    check("launch_host.txt", &task(Network::Host, "10.0.0.2"));
}

#[test]
fn launch_on_a_virtual_network() {
    let network = virtual_network("dcos", false, &[("k0", "v0"), ("k1", "v1")]);
    let host = "etcd-0-node.etcd.autoip.dcos.thisdcos.directory";
    check("launch_virtual.txt", &task(network, host));
}

#[test]
fn launch_on_a_bridge() {
    let network = virtual_network("mesos-bridge", true, &[]);
    let host = "etcd-0-node.etcd.autoip.dcos.thisdcos.directory";
    check("launch_bridge.txt", &task(network, host));
}

fn messages(placement: &Placement, feedback: Feedback) -> Vec<v1::offer::Operation> {
    let reserver = &samples::frame().reserver;
    let pod = SlotName::of(0);
    let mut messages = Vec::new();
    for operation in [
        OfferOperation::Reserve(placement.clone()),
        OfferOperation::CreateVolume(placement.clone()),
    ] {
        messages.extend(operations::messages(reserver, pod, &operation, feedback));
    }
    messages.extend(operations::release(
        reserver,
        pod,
        placement,
        (true, &placement.amounts()),
        feedback,
    ));
    messages
}

#[test]
fn a_place_on_the_root_disk() {
    let messages = messages(&placement(), Feedback::Unavailable);
    check("place_root.txt", &messages);
}

/// Mesos knows resources by equality, labels included: a member that leaves can be
/// launched again only with those that were reserved for its pod.
#[test]
fn a_member_that_leaves_keeps_its_reservation() {
    let (reserver, pod) = (&samples::frame().reserver, SlotName::of(0));
    let leaving = reserver.of_task(pod.leaving(), &placement());
    assert_eq!(leaving, reserver.of_task(pod, &placement()));
}

#[test]
fn a_place_on_a_pre_reserved_whole_disk() {
    let place = Placement {
        role: Some("dedicated/etcd-role".into()),
        base: vec![BaseReservation {
            is_static: true,
            role: "dedicated".into(),
            principal: None,
            labels: Vec::new(),
        }],
        disk: Some(Disk {
            source: mounted("/mnt/1"),
            size: Megabytes(8192),
        }),
        ..placement()
    };
    check("place_mount.txt", &messages(&place, Feedback::Available));
}

/// What more is reserved has the very labels of the rest, so that Mesos takes both for
/// one; what is over goes back as it is.
#[test]
fn a_place_that_is_resized() {
    let reserver = &samples::frame().reserver;
    let (pod, placement) = (SlotName::of(0), placement());
    let port = |port: u16| PortRange {
        begin: port,
        end: port,
    };
    let more = Bundle {
        cpus: MilliCpus(500),
        mem: Megabytes(512),
        ports: vec![port(4001), port(4002)],
        ..Bundle::default()
    };
    let less = Bundle {
        disk: Megabytes(128),
        ports: vec![port(2379)],
        ..Bundle::default()
    };
    let asked = Timestamp(7);
    let more = OfferOperation::ReserveMore {
        id: placement.grow_operation(asked),
        placement: Box::new(placement.clone()),
        amount: more,
    };
    let less = OfferOperation::UnreserveSurplus {
        id: placement.shrink_operation(asked),
        placement: Box::new(placement),
        amount: less,
    };
    let mut messages = operations::messages(reserver, pod, &more, Feedback::Available);
    messages.extend(operations::messages(
        reserver,
        pod,
        &less,
        Feedback::Unavailable,
    ));
    check("place_resized.txt", &messages);
}

#[test]
fn a_place_on_a_disk_of_a_provider() {
    let source = DiskSource {
        root: None,
        id: Some("volume-7".into()),
        profile: Some("fast".into()),
        provider_id: Some("provider-1".into()),
        ..mounted("")
    };
    let place = Placement {
        disk: Some(Disk {
            source,
            size: Megabytes(8192),
        }),
        ..placement()
    };
    let messages = messages(&place, Feedback::Available);
    let names: Vec<String> = messages
        .iter()
        .map(|message| {
            let id = message.id.as_ref().unwrap();
            format!("{} {}", message.r#type().as_str_name(), id.value)
        })
        .collect();
    assert_eq!(
        names,
        [
            "RESERVE reserve__reservation-0",
            "RESERVE reserve__reservation-0__of_provider",
            "CREATE create__volume-0__of_provider",
            "DESTROY destroy__volume-0__of_provider",
            "UNRESERVE unreserve__reservation-0",
            "UNRESERVE unreserve__reservation-0__of_provider",
        ]
    );
}

fn mounted(root: &str) -> DiskSource {
    DiskSource {
        kind: DiskKind::Mount,
        root: Some(root.to_owned()),
        id: None,
        profile: None,
        vendor: None,
        provider_id: None,
        metadata: Vec::new(),
    }
}
