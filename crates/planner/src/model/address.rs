//! The address of a member on its agent's network.

use std::net::IpAddr;

use crate::model::offer::Attributes;

/// The agent attribute that sets the members' address, in place of the agent's own. Mesos itself
/// supports only IPv4.
pub const ADDRESS_ATTRIBUTE: &str = "etcd_address";

/// Parses the address in the agent's `etcd_address` attribute. Returns `None` without the
/// attribute, and its text as the error if it is not a usable IP address. Link-local addresses are
/// rejected because they need an interface name, which differs between hosts.
pub(crate) fn configured_address(
    attributes: &Attributes,
) -> Option<Result<IpAddr, &str>> {
    let text = attributes.get(ADDRESS_ATTRIBUTE)?.first()?;
    let is_usable = |address: &IpAddr| {
        !address.is_unspecified()
            && !address.is_multicast()
            && !matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local())
    };
    Some(text.parse().ok().filter(is_usable).ok_or(text))
}

/// The host part of a member's URLs, with brackets for IPv6.
pub fn member_host(agent_address: &str, attributes: &Attributes) -> String {
    match configured_address(attributes) {
        Some(Ok(IpAddr::V6(address))) => format!("[{address}]"),
        Some(Ok(address)) => address.to_string(),
        Some(Err(_)) | None => agent_address.to_owned(),
    }
}
