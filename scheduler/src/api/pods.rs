//! `/v1/pod`: what runs.

use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use etcd_api::pods::{
    Command, ContainerStatus, Label, Labels, Resource, ResourceValue, TaskInfo,
    TaskStatus, Wrapped,
};
use etcd_api::requests::pods::{GetPodInfo, GetPodStatus, ListPodStatuses, ListPods};
use etcd_api::{PodInstance, PodTask, PodType, ServicePods, TaskRecord};
use etcd_launch::SlotName;
use etcd_planner::model::state::{Launch, Placement};

use super::refusal::{Answer, Refused};
use super::routes::Routes;
use super::{ApiState, Authorized, answer};
use crate::state::published::Published;

/// The one kind of pod that we have.
const POD_TYPE: &str = "etcd";

pub(crate) fn routes() -> Routes {
    Routes::new()
        .add(list)
        .add(all_status)
        .add(one_status)
        .add(info)
}

async fn list(_: Authorized<ListPods>, State(state): State<ApiState>) -> Response {
    let pods = state.published().pods();
    let names: Vec<String> = pods.iter().map(SlotName::to_string).collect();
    answer::ok(&names)
}

async fn all_status(
    _: Authorized<ListPodStatuses>,
    State(state): State<ApiState>,
) -> Response {
    let published = state.published();
    answer::ok(&ServicePods {
        service: published.target.service.clone(),
        pods: vec![PodType {
            name: POD_TYPE.to_owned(),
            instances: published
                .pods()
                .into_iter()
                .map(|pod| instance(&published, pod))
                .collect(),
        }],
    })
}

async fn one_status(
    Authorized(GetPodStatus { pod }): Authorized<GetPodStatus>,
    State(state): State<ApiState>,
) -> Answer {
    let published = state.published();
    let pod = known_pod(&published, &pod)?;
    Ok(answer::ok(&instance(&published, pod)))
}

async fn info(
    Authorized(GetPodInfo { pod }): Authorized<GetPodInfo>,
    State(state): State<ApiState>,
) -> Answer {
    let published = state.published();
    let pod = known_pod(&published, &pod)?;
    Ok(answer::ok(&task_records(&published, pod)))
}

pub(crate) fn known_pod(published: &Published, name: &str) -> Result<SlotName, Refused> {
    // By name, since one that leaves has none that could be read back.
    let mut pods = published.pods().into_iter();
    let known = pods.find(|pod| pod.to_string() == name);
    known.ok_or_else(|| {
        let pods = published.pods().into_iter().map(|pod| pod.to_string());
        let pods: Vec<String> = pods.collect();
        let pods = pods.join(", ");
        let text = format!("Pod {name} not found. There are {pods}");
        Refused::in_words(StatusCode::NOT_FOUND, text)
    })
}

pub(crate) fn newest_launch(published: &Published, pod: SlotName) -> Option<&Launch> {
    published.state.slots().get(pod)?.launch()
}

/// The task's state as the SDK writes it, which has words of its own for pauses.
fn sdk_state(published: &Published, pod: SlotName) -> Option<&'static str> {
    let state = published.task_state(pod)?.trim_start_matches("TASK_");
    let recorded = published.state.slots().get(pod)?;
    let launch = recorded.launch()?;
    let running = recorded.runs() && state == "RUNNING";
    Some(match (recorded.paused().is_some(), launch.paused) {
        (true, true) if running => "PAUSED",
        (true, _) => "PAUSING",
        (false, true) => "STARTING",
        (false, false) => state,
    })
}

fn instance(published: &Published, pod: SlotName) -> PodInstance {
    let task = newest_launch(published, pod).map(|launch| PodTask {
        id: launch.task_id.0.clone(),
        name: pod.task_name(),
        status: sdk_state(published, pod).map(str::to_owned),
    });
    PodInstance {
        name: pod.to_string(),
        tasks: task.into_iter().collect(),
    }
}

fn task_records(published: &Published, pod: SlotName) -> Vec<TaskRecord> {
    let Some(launch) = newest_launch(published, pod) else {
        return Vec::new();
    };
    let placement = published
        .state
        .slots()
        .get(pod)
        .and_then(|pod| pod.placement());
    let info = TaskInfo {
        name: pod.task_name(),
        task_id: wrapped(&launch.task_id.0),
        slave_id: wrapped(&launch.agent_id.0),
        resources: placement.map(resources).unwrap_or_default(),
        command: Command::default(),
        labels: placement.map(labels).unwrap_or_default(),
    };
    vec![TaskRecord {
        info,
        status: task_status(published, pod, launch),
    }]
}

fn task_status(
    published: &Published,
    pod: SlotName,
    launch: &Launch,
) -> Option<TaskStatus> {
    let state = published.task_state(pod)?;
    let (at, message) = match (&launch.end, published.tasks.get(&pod)) {
        (Some(end), _) => (end.at, &end.why),
        (None, Some(seen)) => (seen.at, &seen.words),
        (None, None) => return None,
    };
    Some(TaskStatus {
        task_id: wrapped(&launch.task_id.0),
        state: state.to_owned(),
        // Whole milliseconds of this century fit a double exactly enough.
        timestamp: Duration::from_millis(at.0).as_secs_f64(),
        message: message.clone(),
        healthy: published.status.health.healthy.contains(&pod),
        container_status: ContainerStatus {},
    })
}

fn wrapped(value: &str) -> Wrapped {
    Wrapped {
        value: value.to_owned(),
    }
}

/// What the pod holds, as Mesos' resources without their reservations.
fn resources(placement: &Placement) -> Vec<Resource> {
    let needs = &placement.needs;
    // Amounts of one machine: far below 2^52, so no digit is lost.
    let values = [
        (
            "cpus",
            ResourceValue::scalar(needs.total_cpus().0 as f64 / 1000.0),
        ),
        ("mem", ResourceValue::scalar(needs.total_mem().0 as f64)),
        ("disk", ResourceValue::scalar(needs.total_disk().0 as f64)),
        ("ports", ResourceValue::ports(&needs.ports())),
    ];
    let resource = |(name, value): (&str, ResourceValue)| Resource {
        name: name.to_owned(),
        value,
    };
    values.map(resource).into()
}

fn labels(placement: &Placement) -> Labels {
    let label = |key: &str, value: &str| Label {
        key: key.to_owned(),
        value: value.to_owned(),
    };
    Labels {
        labels: vec![
            label("offer_hostname", &placement.hostname.0),
            label("reservation_id", &placement.reservation_id.0),
            label("volume_id", &placement.volume_id.0),
        ],
    }
}
