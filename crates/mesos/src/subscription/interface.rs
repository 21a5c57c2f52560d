//! Outputs of a [`Subscription`](super::Subscription).

use std::fmt;

use thiserror::Error;

use crate::endpoint::Endpoint;
use crate::link::Attempt;
use crate::scheduler::{Call, Event};
use crate::v1::{FrameworkId, MasterInfo};

/// Numbers the successful subscriptions of a session, from 1. Each call carries the epoch
/// in which it was decided. So a call that was decided with an old master's data is never
/// sent to a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u64);

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// What a session reports to the application.
#[derive(Debug, Clone, PartialEq)]
pub enum SessionEvent {
    /// Subscribed: calls of this epoch are now sent.
    Connected {
        /// The new epoch.
        epoch: Epoch,
        /// The framework's id at the master. The application must store it, since the
        /// next process has to subscribe with it.
        framework_id: String,
        /// The leading master, `host:port`.
        master: String,
        /// The master's version, fault domain and so on.
        master_info: Option<Box<MasterInfo>>,
    },
    /// The subscription ended. The session subscribes again.
    Disconnected {
        /// The epoch that ended.
        epoch: Epoch,
        /// What happened.
        why: String,
    },
    /// Any other event of the master: OFFERS, UPDATE, HEARTBEAT and so on. The session itself
    /// handles SUBSCRIBED and ERROR.
    Event {
        /// The epoch in which the event came.
        epoch: Epoch,
        /// The event; its `type` is known and the field of that name, if there is one, is set.
        event: Box<Event>,
    },
    /// Not subscribed. Sent again only when the reason changes.
    Waiting {
        /// One reason for each master that was asked.
        why: String,
    },
    /// The master refuses this framework for good. No event follows.
    Failed {
        /// Why.
        error: SubscriptionError,
    },
}

/// Why a session has failed for good.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SubscriptionError {
    /// The framework was torn down, or its failover timeout has passed. The master
    /// remembers removed ids and refuses them, so a new framework has to subscribe
    /// without an id.
    #[error(
        "the framework has been removed from Mesos: it was torn down, or its failover \
         timeout passed; subscribe without a framework id to start a new one"
    )]
    FrameworkRemoved,
    /// Another process subscribed with the same framework id. In Mesos the last one wins.
    /// So this process must not subscribe again by itself, or the two would take the
    /// framework from each other for ever.
    #[error("another instance of this scheduler has taken the framework over")]
    FailedOver,
    /// The master sent another ERROR event.
    #[error("the master refuses the framework: {message}")]
    Rejected {
        /// The master's message.
        message: String,
    },
    /// The master wants another credential, or any.
    #[error(
        "the master does not accept the credential (status 401: {body}); check the \
         principal and the secret"
    )]
    Unauthenticated {
        /// The master's message.
        body: String,
    },
    /// The master answered SUBSCRIBE with 400 or 403, which a retry cannot change.
    #[error("the master refuses the subscription with status {status}: {body}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The master's message.
        body: String,
    },
}

impl SubscriptionError {
    // Mesos 1.11: both texts are in src/master/master.cpp.
    pub(super) fn of_error_event(message: String) -> Self {
        match message.as_str() {
            "Framework has been removed" => Self::FrameworkRemoved,
            "Framework failed over" => Self::FailedOver,
            _ => Self::Rejected { message },
        }
    }
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    /// POST `call` to `master`, and report what comes under `attempt`.
    Open {
        attempt: Attempt,
        master: Endpoint,
        /// The SUBSCRIBE call.
        call: Box<Call>,
    },
    /// Close the connection of this attempt.
    Close { attempt: Attempt },
    /// Send this event to the application.
    Tell(SessionEvent),
}

/// Where and how to send a call in the current epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CallRoute {
    pub(crate) epoch: Epoch,
    /// The leading master.
    pub(crate) master: Endpoint,
    /// For the `Mesos-Stream-Id` header.
    pub(crate) stream_id: String,
    /// For the call's `framework_id`.
    pub(crate) framework_id: FrameworkId,
}
