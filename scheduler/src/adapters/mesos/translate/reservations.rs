//! Resources under our reservations, built so that the same placement always
//! gives the same protobuf: Mesos compares resources by equality, and one that
//! differs from what was reserved is not ours to use.

use etcd_launch::{DATA_DIRECTORY, SlotName};
use etcd_planner::model::offer::{Bundle, Megabytes, PortRange};
use etcd_planner::model::state::{IdLabel, Placement};
use mesos_v1::v1;

use super::{bases, disks};

/// Label that names the framework that reserved. The SDK's name.
pub(crate) const FRAMEWORK_ID: &str = "framework_id";
/// Marathon launches no app on resources with this label, and releases only those whose value is its own framework ID.
const MARATHON_FRAMEWORK_ID: &str = "marathon_framework_id";
/// Label that names the service.
pub(crate) const SERVICE: &str = "service";
/// Label that names the pod.
pub(crate) const POD: &str = "pod";

/// Who reserves.
#[derive(Clone, Debug)]
pub(crate) struct Reserver {
    /// The service's name, slashes included.
    pub(crate) service: String,
    /// The role of placements that do not name theirs.
    pub(crate) role: String,
    /// The principal that reserves; it must be the framework's.
    pub(crate) principal: String,
    /// The framework's id.
    pub(crate) framework_id: String,
    /// The framework that reservations name.
    pub(crate) reserved_as: String,
}

impl Reserver {
    /// All resources of a placement before its volume is created.
    pub(crate) fn reserved(
        &self,
        pod: SlotName,
        placement: &Placement,
    ) -> Vec<v1::Resource> {
        self.with_volume(pod, placement, &placement.amounts())
    }

    /// What the volume of a placement is made of, and these amounts.
    pub(crate) fn with_volume(
        &self,
        pod: SlotName,
        placement: &Placement,
        amounts: &Bundle,
    ) -> Vec<v1::Resource> {
        let volume = placement.of_volumes_disk(placement.volume_size());
        self.amounts(pod, placement, &amounts.with(&volume))
    }

    /// Amounts of resources under the reservation of a placement.
    pub(crate) fn amounts(
        &self,
        pod: SlotName,
        placement: &Placement,
        amounts: &Bundle,
    ) -> Vec<v1::Resource> {
        let mut resources: Vec<v1::Resource> = scalars(amounts).collect();
        if amounts.volume_disk.0 > 0 {
            resources.push(volumes_disk(placement, amounts.volume_disk));
        }
        resources.extend(ports(&amounts.ports));
        let resources = resources.into_iter();
        resources
            .map(|resource| self.own(pod, placement, resource))
            .collect()
    }

    /// The placement's persistent volume.
    pub(crate) fn volume(&self, pod: SlotName, placement: &Placement) -> v1::Resource {
        let mut volume = volumes_disk(placement, placement.volume_size());
        let disk = volume.disk.get_or_insert_default();
        disk.persistence = Some(v1::resource::disk_info::Persistence {
            id: placement.volume_id.0.clone(),
            principal: Some(self.principal.clone()),
        });
        disk.volume = Some(v1::Volume {
            container_path: DATA_DIRECTORY.to_owned(),
            mode: v1::volume::Mode::Rw.into(),
            ..Default::default()
        });
        self.own(pod, placement, volume)
    }

    /// What the executor uses: its own share, and the volume, so that the
    /// volume is there for as long as the container is.
    pub(crate) fn of_executor(
        &self,
        pod: SlotName,
        placement: &Placement,
    ) -> Vec<v1::Resource> {
        let share = Bundle {
            cpus: placement.needs.executor_cpus,
            mem: placement.needs.executor_mem,
            disk: placement.needs.executor_disk,
            ..Bundle::default()
        };
        let mut resources = self.amounts(pod, placement, &share);
        resources.push(self.volume(pod, placement));
        resources
    }

    /// What the task uses.
    pub(crate) fn of_task(
        &self,
        pod: SlotName,
        placement: &Placement,
    ) -> Vec<v1::Resource> {
        let share = Bundle {
            cpus: placement.needs.cpus,
            mem: placement.needs.mem,
            ports: placement.amounts().ports,
            ..Bundle::default()
        };
        self.amounts(pod, placement, &share)
    }

    /// Resources without a reservation, from an offer for this role.
    pub(crate) fn unreserved(role: &str, amounts: &Bundle) -> Vec<v1::Resource> {
        let resources = scalars(amounts).map(|resource| v1::Resource {
            allocation_info: Some(v1::resource::AllocationInfo {
                role: Some(role.to_owned()),
            }),
            ..resource
        });
        resources.collect()
    }

    /// A resource under the stack that the placement was found under, and our reservation on top.
    fn own(
        &self,
        pod: SlotName,
        placement: &Placement,
        resource: v1::Resource,
    ) -> v1::Resource {
        let label = |key: &str, value: &str| v1::Label {
            key: key.to_owned(),
            value: Some(value.to_owned()),
        };
        let role = placement.role.as_ref().unwrap_or(&self.role);
        let mut labels = vec![
            label(placement.id_label.key(), &placement.reservation_id.0),
            label(FRAMEWORK_ID, &self.reserved_as),
            label(SERVICE, &self.service),
            // A member that leaves keeps the reservation of its pod as it is.
            label(POD, &pod.current().to_string()),
        ];
        if placement.id_label == IdLabel::EtcdReservationId {
            labels.push(label(MARATHON_FRAMEWORK_ID, &self.reserved_as));
        }
        let ours = v1::resource::ReservationInfo {
            r#type: Some(v1::resource::reservation_info::Type::Dynamic.into()),
            role: Some(role.clone()),
            principal: Some(self.principal.clone()),
            labels: Some(v1::Labels { labels }),
        };
        let below = placement.base.iter().map(bases::message);
        v1::Resource {
            reservations: below.chain([ours]).collect(),
            allocation_info: Some(v1::resource::AllocationInfo {
                role: Some(role.clone()),
            }),
            ..resource
        }
    }
}

/// CPUs, memory and the ROOT disk, as far as there are any.
fn scalars(amounts: &Bundle) -> impl Iterator<Item = v1::Resource> {
    // Amounts of one machine: far below 2^52, so no digit is lost.
    let amounts = [
        ("cpus", amounts.cpus.0 as f64 / 1000.0),
        ("mem", amounts.mem.0 as f64),
        ("disk", amounts.disk.0 as f64),
    ];
    let amounts = amounts.into_iter().filter(|(_, value)| *value > 0.0);
    amounts.map(|(name, value)| scalar(name, value))
}

fn scalar(name: &str, value: f64) -> v1::Resource {
    v1::Resource {
        name: name.to_owned(),
        r#type: v1::value::Type::Scalar.into(),
        scalar: Some(v1::value::Scalar { value }),
        ..Default::default()
    }
}

/// So much of the disk that the volume of a placement lies on.
fn volumes_disk(placement: &Placement, size: Megabytes) -> v1::Resource {
    let mut resource = scalar("disk", size.0 as f64);
    if let Some(disk) = &placement.disk {
        let provider_id = disk.source.provider_id.clone();
        resource.provider_id = provider_id.map(|value| v1::ResourceProviderId { value });
        resource.disk = Some(v1::resource::DiskInfo {
            source: Some(disks::message(&disk.source)),
            ..Default::default()
        });
    }
    resource
}

fn ports(ports: &[PortRange]) -> Option<v1::Resource> {
    // Mesos joins neighbouring ranges; ours must look as its own do.
    let mut joined: Vec<v1::value::Range> = Vec::new();
    for range in ports {
        let (begin, end) = (u64::from(range.begin), u64::from(range.end));
        match joined.last_mut() {
            Some(last) if last.end + 1 >= begin => last.end = last.end.max(end),
            _ => joined.push(v1::value::Range { begin, end }),
        }
    }
    (!joined.is_empty()).then(|| v1::Resource {
        name: "ports".to_owned(),
        r#type: v1::value::Type::Ranges.into(),
        ranges: Some(v1::value::Ranges { range: joined }),
        ..Default::default()
    })
}
