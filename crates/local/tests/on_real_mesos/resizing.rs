//! A persistent volume grows and shrinks in place, and is offered anew after that.

use mesos_v1::scheduler::Call;
use mesos_v1::v1::agent_info::capability::Type as AgentCapability;
use mesos_v1::v1::framework_info::{Capability, capability::Type as FrameworkCapability};
use mesos_v1::v1::offer::Operation;
use mesos_v1::v1::resource::disk_info::Persistence;
use mesos_v1::v1::resource::{DiskInfo, ReservationInfo, reservation_info};
use mesos_v1::v1::{FrameworkInfo, Resource, Volume, value, volume};
use mesos_v1::{
    Access, Masters, OperatorClient, SchedulerSession, SessionConfig, SessionEvent,
};

use crate::support::{LIMIT, cluster};

const US: &str = "test";

fn reserved(megabytes: f64) -> Resource {
    let mut disk = Resource {
        name: "disk".to_owned(),
        scalar: Some(value::Scalar { value: megabytes }),
        reservations: vec![ReservationInfo {
            role: Some(US.to_owned()),
            principal: Some(US.to_owned()),
            ..Default::default()
        }],
        ..Default::default()
    };
    disk.set_type(value::Type::Scalar);
    disk.reservations[0].set_type(reservation_info::Type::Dynamic);
    disk
}

fn volume(megabytes: f64) -> Resource {
    let mut mounted = Volume {
        container_path: "data".to_owned(),
        ..Default::default()
    };
    mounted.set_mode(volume::Mode::Rw);
    let disk = DiskInfo {
        persistence: Some(Persistence {
            id: "volume".to_owned(),
            principal: Some(US.to_owned()),
        }),
        volume: Some(mounted),
        ..Default::default()
    };
    Resource {
        disk: Some(disk),
        ..reserved(megabytes)
    }
}

#[tokio::test]
async fn a_volume_grows_and_shrinks() {
    let cluster = cluster(1).await;
    let masters: Masters = cluster.master_address().to_string().parse().unwrap();
    let operator = OperatorClient::new(masters.clone(), &Access::default()).unwrap();
    let agents = operator.get_agents().await.unwrap().agents;
    let mut able = agents[0].capabilities.iter().map(|one| one.r#type());
    assert!(able.any(|one| one == AgentCapability::ResizeVolume));

    let mut framework = FrameworkInfo {
        user: "root".to_owned(),
        name: US.to_owned(),
        principal: Some(US.to_owned()),
        roles: vec![US.to_owned()],
        ..Default::default()
    };
    for able in [
        FrameworkCapability::MultiRole,
        FrameworkCapability::ReservationRefinement,
    ] {
        let mut capability = Capability::default();
        capability.set_type(able);
        framework.capabilities.push(capability);
    }
    let config = SessionConfig::new(masters, framework);
    let (handle, mut events) = SchedulerSession::start(config).unwrap();

    // What is done, and what reserved disk is offered then.
    let steps = [
        (
            vec![
                Operation::reserve(vec![reserved(150.0)]),
                Operation::create(vec![volume(100.0)]),
            ],
            vec![reserved(50.0), volume(100.0)],
        ),
        (
            vec![Operation::grow_volume(volume(100.0), reserved(50.0))],
            vec![volume(150.0)],
        ),
        (
            vec![Operation::shrink_volume(volume(150.0), 30.0)],
            vec![reserved(30.0), volume(120.0)],
        ),
        // Operations behind it in one ACCEPT do not see what it made.
        (
            vec![
                Operation::grow_volume(volume(120.0), reserved(30.0)),
                Operation::destroy(vec![volume(150.0)]),
            ],
            vec![volume(150.0)],
        ),
        (
            vec![Operation::destroy(vec![volume(150.0)])],
            vec![reserved(150.0)],
        ),
    ];
    let (mut steps, mut awaited) = (steps.into_iter(), Vec::new());
    let all_steps = async {
        while let Some(event) = events.recv().await {
            let SessionEvent::Event { epoch, event } = event else {
                continue;
            };
            for offer in event.offers.into_iter().flat_map(|offers| offers.offers) {
                let mut disks = offer.resources;
                disks.retain(|one| !one.reservations.is_empty());
                disks.iter_mut().for_each(|one| one.allocation_info = None);
                disks.sort_by_key(|one| one.disk.is_some());
                let call = if disks != awaited {
                    Call::decline([offer.id], 0.0)
                } else if let Some((operations, then)) = steps.next() {
                    awaited = then;
                    Call::accept([offer.id], operations, 0.0)
                } else {
                    return;
                };
                handle.call(epoch, call).await.unwrap();
            }
        }
    };
    let done = tokio::time::timeout(LIMIT, all_steps).await;
    assert!(done.is_ok(), "never offered: {awaited:?}");
}
