//! The CLI commands that the test `aged` runs after each major operation.

/// Groups of reversible commands. After each group, the test waits until the service is healthy and
/// idle.
pub(crate) const CHANGES: [&[&str]; 7] = [
    &[
        "backup create",
        "backup verify latest",
        "backup accept latest",
        "backup pin latest --for 1h",
        "backup unpin latest",
        "backup download latest FILE --force",
        "backup import FILE",
        "backup delete latest",
        "backup create",
    ],
    &[
        "restore latest --prefix /step/ --yes",
        "partial-restore stop",
    ],
    &[
        "update start --set service.update_timeout=700 --wait",
        "update cancel --wait",
    ],
    &["debug pod pause etcd-2", "debug pod resume etcd-2"],
    &["pod restart etcd-1 --wait"],
    &["defragment etcd-0", "plan watch maintenance"],
    &[
        "defragment --free-space",
        "plan pause maintenance",
        "plan resume maintenance",
        "plan watch maintenance",
    ],
];
