//! The commands of the table by name, so that a dispatch is exhaustive.

use super::{Ask, Given, named};

macro_rules! commands {
    ($($id:ident = $words:literal,)+) => {
        /// A command of the CLI.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum CommandId {
            $(#[doc = concat!("`", $words, "`")] $id,)+
        }

        impl CommandId {
            /// Its row of the table.
            #[must_use]
            pub fn ask(self) -> &'static Ask {
                named(match self {
                    $(CommandId::$id => $words,)+
                })
            }
        }

        impl Ask {
            /// `None` for a group of commands, and for a route that only the API has.
            #[must_use]
            pub fn id(&self) -> Option<CommandId> {
                match self.words {
                    $($words => Some(CommandId::$id),)+
                    _ => None,
                }
            }
        }

        #[cfg(test)]
        const ALL: &[CommandId] = &[$(CommandId::$id),+];
    };
}

impl Given {
    /// Whether it is this command.
    #[must_use]
    pub fn is_command(&self, id: CommandId) -> bool {
        self.ask.id() == Some(id)
    }
}

commands! {
    Status = "status",
    Health = "health",
    Doctor = "doctor",
    PlanList = "plan list",
    PlanStatus = "plan status",
    PlanWatch = "plan watch",
    PlanStart = "plan start",
    PlanStop = "plan stop",
    PlanPause = "plan pause",
    PlanResume = "plan resume",
    PlanForceRestart = "plan force-restart",
    PlanForceComplete = "plan force-complete",
    PodList = "pod list",
    PodStatus = "pod status",
    PodStatusOfOne = "pod status <pod>",
    PodInfo = "pod info",
    PodRestart = "pod restart",
    PodReplace = "pod replace",
    PodReplaceCancel = "pod replace --cancel",
    PodReset = "pod reset",
    AgentList = "agent list",
    AgentGone = "agent gone",
    AgentDrain = "agent drain",
    AgentMayDelete = "agent may-delete",
    VolumeList = "volume list",
    MemberList = "member list",
    Endpoints = "endpoints",
    Endpoint = "endpoints <name>",
    TlsStatus = "tls status",
    TlsAuthority = "tls authority",
    TlsIssue = "tls issue",
    TlsExportCa = "tls export-ca",
    Events = "events",
    Logs = "logs",
    BackupCreate = "backup create",
    BackupList = "backup list",
    BackupShow = "backup show",
    BackupKeys = "backup keys",
    BackupGet = "backup get",
    BackupDiff = "backup diff",
    BackupHistory = "backup history",
    BackupDownload = "backup download",
    BackupSave = "backup save",
    BackupImport = "backup import",
    BackupVerify = "backup verify",
    BackupAccept = "backup accept",
    BackupPin = "backup pin",
    BackupUnpin = "backup unpin",
    BackupDelete = "backup delete",
    BackupDiscardKeptData = "backup discard-kept-data",
    Restore = "restore",
    RestorePrefix = "restore --prefix",
    Migrate = "migrate",
    PartialRestoreStatus = "partial-restore status",
    PartialRestoreStop = "partial-restore stop",
    Reseed = "reseed",
    SnapshotSave = "snapshot save",
    ConfigList = "config list",
    ConfigShow = "config show",
    ConfigTarget = "config target",
    ConfigTargetId = "config target_id",
    ConfigDiff = "config diff",
    Describe = "describe",
    UpdateStart = "update start",
    UpdateCancel = "update cancel",
    UpdatePackageVersions = "update package-versions",
    UpdateStatus = "update status",
    UpdatePause = "update pause",
    UpdateResume = "update resume",
    UpdateForceComplete = "update force-complete",
    UpdateForceRestart = "update force-restart",
    Usage = "usage",
    Defragment = "defragment",
    DefragmentFreeSpace = "defragment --free-space",
    Diagnostic = "diagnostic",
    Uninstall = "uninstall",
    DebugPodPause = "debug pod pause",
    DebugPodResume = "debug pod resume",
    DebugStateFrameworkId = "debug state framework_id",
    DebugStateProperties = "debug state properties",
    DebugStateProperty = "debug state property",
    DebugStateRefreshCache = "debug state refresh_cache",
    DebugDismissMigration = "debug dismiss-migration",
    DebugOffers = "debug offers",
    DebugPlans = "debug plans",
    DebugReservations = "debug reservations",
    DebugTaskStatuses = "debug task_statuses",
    Version = "version",
    Completion = "completion",
    Manual = "manual",
    StateRestore = "state restore",
    StateIgnore = "state ignore",
    StateKept = "state kept",
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The CLI's tests show the reverse: each command that can be typed has an ID.
    #[test]
    fn each_id_has_its_row() {
        for id in ALL {
            assert_eq!(id.ask().id(), Some(*id));
        }
    }
}
