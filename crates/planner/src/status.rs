//! What operators see of the service.

pub mod checks;
pub mod volumes;
