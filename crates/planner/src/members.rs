//! How one member is launched, joined, promoted, removed and given up.

pub(crate) mod by_hand;
pub(crate) mod ended_launches;
pub(crate) mod giving_up;
pub(crate) mod joining;
pub(crate) mod launch_choice;
pub(crate) mod launch_config;
pub(crate) mod launching;
pub(crate) mod own_places;
pub(crate) mod peer_url;
pub(crate) mod reached;
pub(crate) mod reconciling;
pub(crate) mod removal;
