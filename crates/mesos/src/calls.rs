//! Functions that build a scheduler's calls, and the operations of an ACCEPT.
//!
//! They belong to the generated types [`Call`] and [`Operation`]. They do not set the
//! framework's id, which [`crate::SchedulerHandle::call`] does.

use bytes::Bytes;

use crate::scheduler::{Call, call};
use crate::v1::offer::{Operation, operation};
use crate::v1::value::Scalar;
use crate::v1::{
    AgentId, ExecutorId, Filters, KillPolicy, OfferId, OperationId, OperationStatus,
    Resource, TaskId, TaskInfo, TaskStatus,
};

/// A call or operation of this type, with the field that belongs to it.
macro_rules! of {
    ($module:ident::$kind:ident, $field:ident: $value:expr) => {
        Self {
            r#type: Some($module::Type::$kind.into()),
            $field: Some($value),
            ..Self::default()
        }
    };
}

fn filters(refuse_seconds: f64) -> Option<Filters> {
    Some(Filters {
        refuse_seconds: Some(refuse_seconds),
    })
}

impl Call {
    /// Uses offers of one agent, and applies `operations` in order. Mesos does not offer
    /// the unused rest again for `refuse_seconds`.
    pub fn accept(
        offer_ids: impl IntoIterator<Item = OfferId>,
        operations: Vec<Operation>,
        refuse_seconds: f64,
    ) -> Self {
        of!(call::Accept, accept: call::Accept {
            offer_ids: offer_ids.into_iter().collect(),
            operations,
            filters: filters(refuse_seconds),
        })
    }

    /// Declines offers. Mesos does not offer the same resources again for
    /// `refuse_seconds`, unless a REVIVE comes first.
    pub fn decline(
        offer_ids: impl IntoIterator<Item = OfferId>,
        refuse_seconds: f64,
    ) -> Self {
        of!(call::Decline, decline: call::Decline {
            offer_ids: offer_ids.into_iter().collect(),
            filters: filters(refuse_seconds),
        })
    }

    /// Says that the framework gives an agent's resources back in time. Mesos does not ask again
    /// for `refuse_seconds`.
    pub fn accept_inverse_offers(
        inverse_offer_ids: Vec<OfferId>,
        refuse_seconds: f64,
    ) -> Self {
        of!(call::AcceptInverseOffers, accept_inverse_offers: call::AcceptInverseOffers {
            inverse_offer_ids,
            filters: filters(refuse_seconds),
        })
    }

    /// Says that the framework cannot give an agent's resources back.
    pub fn decline_inverse_offers(
        inverse_offer_ids: Vec<OfferId>,
        refuse_seconds: f64,
    ) -> Self {
        of!(call::DeclineInverseOffers, decline_inverse_offers: call::DeclineInverseOffers {
            inverse_offer_ids,
            filters: filters(refuse_seconds),
        })
    }

    /// Asks for offers again, and removes all filters.
    pub fn revive() -> Self {
        of!(call::Revive, revive: call::Revive::default())
    }

    /// Stops offers until the next REVIVE.
    pub fn suppress() -> Self {
        of!(call::Suppress, suppress: call::Suppress::default())
    }

    /// Stops a task.
    pub fn kill(
        task_id: TaskId,
        agent_id: AgentId,
        kill_policy: Option<KillPolicy>,
    ) -> Self {
        of!(call::Kill, kill: call::Kill {
            task_id,
            agent_id: Some(agent_id),
            kill_policy,
        })
    }

    /// Acknowledges a status. `None` if it needs no acknowledgement, because it has no
    /// uuid or no agent.
    pub fn acknowledge(status: &TaskStatus) -> Option<Self> {
        Some(of!(call::Acknowledge, acknowledge: call::Acknowledge {
            agent_id: status.agent_id.clone()?,
            task_id: status.task_id.clone(),
            uuid: status.uuid.clone().filter(|uuid| !uuid.is_empty())?,
        }))
    }

    /// Acknowledges an operation's status. `None` if it needs no acknowledgement.
    pub fn acknowledge_operation_status(status: &OperationStatus) -> Option<Self> {
        let acknowledge = call::AcknowledgeOperationStatus {
            agent_id: status.agent_id.clone(),
            resource_provider_id: status.resource_provider_id.clone(),
            uuid: status.uuid.clone()?.value,
            operation_id: status.operation_id.clone()?,
        };
        Some(of!(
            call::AcknowledgeOperationStatus,
            acknowledge_operation_status: acknowledge
        ))
    }

    /// Asks for the state of these tasks. No tasks means all that the master knows.
    pub fn reconcile(tasks: impl IntoIterator<Item = (TaskId, AgentId)>) -> Self {
        let task = |(task_id, agent_id)| call::reconcile::Task {
            task_id,
            agent_id: Some(agent_id),
        };
        let tasks = tasks.into_iter().map(task).collect();
        of!(call::Reconcile, reconcile: call::Reconcile { tasks })
    }

    /// Sends data to an executor. Mesos may lose it.
    pub fn message(
        agent_id: AgentId,
        executor_id: ExecutorId,
        data: impl Into<Bytes>,
    ) -> Self {
        of!(call::Message, message: call::Message {
            agent_id,
            executor_id,
            data: data.into(),
        })
    }

    /// Ends the framework for good: kills its executors and tasks, and removes its id.
    /// Reservations and volumes stay.
    pub fn teardown() -> Self {
        Self {
            r#type: Some(call::Type::Teardown.into()),
            ..Self::default()
        }
    }
}

impl Operation {
    /// Asks for UPDATE_OPERATION_STATUS with this id. Use it only for agents with the
    /// capability AGENT_OPERATION_FEEDBACK. Others drop such operations.
    #[must_use]
    pub fn with_id(self, id: OperationId) -> Self {
        Self {
            id: Some(id),
            ..self
        }
    }

    /// Starts tasks.
    pub fn launch(task_infos: Vec<TaskInfo>) -> Self {
        of!(operation::Launch, launch: operation::Launch { task_infos })
    }

    /// Reserves resources. They are given in their reserved form.
    pub fn reserve(resources: Vec<Resource>) -> Self {
        let source = Vec::new();
        of!(operation::Reserve, reserve: operation::Reserve { resources, source })
    }

    /// Removes the innermost reservation of resources.
    pub fn unreserve(resources: Vec<Resource>) -> Self {
        of!(operation::Unreserve, unreserve: operation::Unreserve { resources })
    }

    /// Creates persistent volumes on reserved disk.
    pub fn create(volumes: Vec<Resource>) -> Self {
        of!(operation::Create, create: operation::Create { volumes })
    }

    /// Deletes persistent volumes and their data.
    pub fn destroy(volumes: Vec<Resource>) -> Self {
        of!(operation::Destroy, destroy: operation::Destroy { volumes })
    }

    /// Adds reserved disk to a persistent volume, whose data stays. The larger volume can
    /// be used from the next offer on, but not later in the same ACCEPT. Use it only for
    /// agents with the capability RESIZE_VOLUME.
    pub fn grow_volume(volume: Resource, addition: Resource) -> Self {
        let grow = operation::GrowVolume { volume, addition };
        of!(operation::GrowVolume, grow_volume: grow)
    }

    /// Makes a persistent volume smaller by this number of MB, which stay reserved.
    /// Otherwise like [`Operation::grow_volume`].
    pub fn shrink_volume(volume: Resource, megabytes: f64) -> Self {
        let subtract = Scalar { value: megabytes };
        let shrink = operation::ShrinkVolume { volume, subtract };
        of!(operation::ShrinkVolume, shrink_volume: shrink)
    }
}
