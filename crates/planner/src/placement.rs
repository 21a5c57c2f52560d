//! Places on agents: which offer is taken, what is reserved, what is given back.

pub(crate) mod amounts;
pub(crate) mod constraints;
pub(crate) mod earlier_service;
pub(crate) mod exclusion;
pub(crate) mod fallback;
pub(crate) mod giving_back;
pub(crate) mod lent_memory;
pub(crate) mod offers_refused;
pub(crate) mod placing;
pub(crate) mod proof_requests;
pub(crate) mod release_guard;
pub(crate) mod reserving;
pub(crate) mod spare_copy;
pub(crate) mod surplus;
pub(crate) mod volume_size;
