//! Checks and restricts who can write the state in ZooKeeper. Each node has to be handled
//! separately, since ZooKeeper ACLs are not inherited.

use zookeeper_client::{Acl, Acls, Client, Error, Permission};

use super::{ZooKeeperPlace, own_nodes, within};

/// Returns the ACL of the node at `path`. Callers give a new node the ACL of its parent, because an
/// ACL derived from the session could include a retired password.
pub(super) async fn read_acl(client: &Client, path: &str) -> Result<Vec<Acl>, Error> {
    Ok(client.get_acl(path).await?.0)
}

/// Returns the paths of all nodes that belong to the state store. The root is included only if it
/// has no foreign children.
pub(super) async fn own_paths(
    client: &Client,
    location: &ZooKeeperPlace,
) -> Result<Vec<String>, Error> {
    let mut paths = Vec::new();
    let mut is_root_shared = false;
    for name in within(client.list_children(&location.path)).await? {
        if !own_nodes().any(|own| own == name) {
            is_root_shared = true;
            continue;
        }
        let path = format!("{}/{name}", location.path);
        let children = within(client.list_children(&path)).await?;
        paths.extend(children.iter().map(|child| format!("{path}/{child}")));
        paths.push(path);
    }
    if !is_root_shared {
        paths.push(location.path.clone());
    }
    Ok(paths)
}

/// If credentials are configured, restricts the store's world-writable nodes to them. Returns
/// whether any node remains world-writable.
pub(super) async fn restrict(
    client: &Client,
    location: &ZooKeeperPlace,
) -> Result<bool, Error> {
    let mut stays_world_writable = false;
    for path in own_paths(client, location).await? {
        if !is_world_writable(client, &path).await? {
            continue;
        }
        if location.credentials.is_none() {
            return Ok(true);
        }
        match within(client.set_acl(&path, &Acls::creator_all(), None)).await {
            Ok(_) | Err(Error::NoNode) => {}
            Err(Error::NoAuth) => stays_world_writable = true,
            Err(error) => return Err(error),
        }
    }
    Ok(stays_world_writable)
}

async fn is_world_writable(client: &Client, path: &str) -> Result<bool, Error> {
    match within(client.get_acl(path)).await {
        Ok((acls, _)) => Ok(acls.iter().any(|acl| {
            acl.scheme() == "world" && !Permission::READ.has(acl.permission())
        })),
        Err(Error::NoNode | Error::NoAuth) => Ok(false),
        Err(error) => Err(error),
    }
}
