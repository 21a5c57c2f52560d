//! The stable codes of waiting reasons and of `doctor`. Their references are generated from these tables.

use WaitingKind::{Exceptional, Pending, Queued, Working};

use crate::doctor::Severity::{self, Serious, Warning};

/// What a waiting reason means during planned work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitingKind {
    /// An expected phase, with its name.
    Working(&'static str),
    /// An expected pause between phases.
    Pending,
    /// Another pod or plan has the reason.
    Queued,
    /// No part of routine work.
    Exceptional,
}

impl WaitingKind {
    /// The code of a later release is exceptional.
    #[must_use]
    pub fn of(code: &str) -> Self {
        WAITING_CODES
            .iter()
            .find(|(known, ..)| *known == code)
            .map_or(Exceptional, |(_, kind, _)| *kind)
    }
}

/// Each code with its kind and meaning.
#[rustfmt::skip]
pub const WAITING_CODES: &[(&str, WaitingKind, &str)] = &[
    ("abandoning_birth", Working("stopping"), "All members stop, for a restore or a new bootstrap"),
    ("agent_deactivated", Exceptional, "The pod's agent is deactivated in Mesos, and makes no offers"),
    ("agent_drained", Exceptional, "Mesos has drained the pod's agent"),
    ("agent_unreachable", Exceptional, "Mesos cannot reach the pod's agent; its etcd may still run"),
    ("agents_not_listed", Exceptional, "The master hides its agents, so an earlier service cannot be ruled out"),
    ("awaits_approval", Exceptional, "A canary step is complete, and the plan has to be resumed"),
    ("back_off", Exceptional, "Launches have failed, and the next one is delayed"),
    ("before_another_etcd", Working("preparing the upgrade"), "A precondition of an etcd upgrade, such as its backup, is not met yet"),
    ("cannot_be_placed", Exceptional, "The agents can never hold all members"),
    ("cannot_move", Exceptional, "New options need another agent, and the member cannot be replaced now"),
    ("clients_renew", Exceptional, "Clients need the new CA before its rotation continues"),
    ("clients_switch", Exceptional, "Clients have to change their scheme before the TLS switch continues"),
    ("collecting_offers", Working("finding an agent"), "More offers are awaited briefly, for a better placement"),
    ("comparing_volumes", Working("comparing volumes"), "The volumes with the newest data are being determined"),
    ("data_behind", Exceptional, "The member's data is older than what it has acknowledged"),
    ("data_damaged", Exceptional, "etcd cannot open the member's data"),
    ("data_deleted", Exceptional, "The member runs on deleted files, and would not survive a restart"),
    ("data_differs", Exceptional, "Members have different data at the same revision"),
    ("data_missing", Exceptional, "The volume is empty or not mounted, and is checked again"),
    ("earlier_service", Exceptional, "An earlier service of this name has left reservations"),
    ("earlier_step", Queued, "Another pod's step comes first"),
    ("etcd_refused", Exceptional, "The requested etcd version cannot run on this data"),
    ("growing", Working("resizing"), "More resources are being reserved"),
    ("growth_refused", Exceptional, "The agent did not reserve more resources"),
    ("interrupted", Exceptional, "An operator has paused the plan"),
    ("launching", Working("starting"), "The task or its etcd is starting"),
    ("learner_catching_up", Working("copying data"), "The new member receives the data from the leader"),
    ("looking_elsewhere", Working("finding an agent"), "A replacement looks for another agent, for a limited time"),
    ("maintenance", Working("in maintenance"), "A compaction or defragmentation runs, or waits for its turn or for disk space"),
    ("membership_unsettled", Pending, "etcd would not accept a membership change yet"),
    ("moving_leader", Working("stopping"), "Leadership is transferred before the member stops"),
    ("no_agent_left", Exceptional, "No agent can hold the replacement"),
    ("no_certificates", Exceptional, "The member's certificates cannot be issued or read"),
    ("no_offer", Working("finding an agent"), "No agent has offered resources yet"),
    ("no_place_to_move", Exceptional, "The member has to grow, and no agent has the capacity"),
    ("no_quorum", Exceptional, "Too few voters are up"),
    ("no_room_to_grow", Exceptional, "The member has to grow, and its agent lacks the capacity"),
    ("no_space", Exceptional, "The database has reached its quota, and etcd rejects writes"),
    ("no_store", Exceptional, "The state store does not respond"),
    ("no_suitable_offer", Working("finding an agent"), "All offers so far were unsuitable"),
    ("not_adopted", Exceptional, "The members of an earlier service have not been taken over yet"),
    ("not_connected", Pending, "The scheduler has no connection to a Mesos master"),
    ("not_healthy", Pending, "etcd runs, but does not serve linearizable reads"),
    ("not_started", Queued, "The plan runs only on request"),
    ("one_at_a_time", Queued, "Another member is being changed"),
    ("other_founders", Queued, "Another initial member has no agent yet"),
    ("others_not_well", Pending, "Another member has to be healthy and in sync first"),
    ("own_resources_not_offered", Working("starting"), "The pod's agent has not offered its reservation yet"),
    ("paused", Exceptional, "An operator has paused the pod"),
    ("peer_link_down", Exceptional, "One member cannot connect to another's peer port"),
    ("placement_unconfirmed", Working("finding an agent"), "The agent has not confirmed the reservation yet"),
    ("preparing_restore", Working("checking and staging the data"), "A restore is checked and staged while the members serve"),
    ("program_missing", Exceptional, "A binary cannot be fetched"),
    ("quorum_may_return", Exceptional, "A starting member may bring the quorum back, which cancels the restore"),
    ("reconciling", Pending, "Mesos has not reported the task's status yet"),
    ("removal_blocked", Pending, "The lost member cannot be removed from the cluster yet"),
    ("removing_lost_member", Working("removing the old member"), "The old member is being removed from the cluster"),
    ("resizing_volume", Working("resizing"), "The agent resizes the volume"),
    ("restore_is_staging", Queued, "No member stops while a restore is staged"),
    ("room_unknown", Working("resizing"), "The agent's free capacity is not known yet"),
    ("saving_replaced_data", Working("taking the safety backup"), "The data from before a restore is being saved"),
    ("shut_out", Exceptional, "The scheduler cannot reach or verify members that may be serving"),
    ("stop_would_cost_quorum", Pending, "The other members would have no quorum without this one"),
    ("stopping", Working("stopping"), "The member drains and stops"),
    ("too_little_memory", Exceptional, "etcd was killed at its memory limit"),
    ("trying_options", Working("checking the options"), "A trial etcd is started with the new options or binaries"),
    ("uninstalled", Exceptional, "The service was uninstalled"),
    ("uninstalling", Working("uninstalling"), "The service is being uninstalled"),
    ("unmanaged_member", Exceptional, "A member that was added by hand is down"),
    ("update_failed", Exceptional, "The member did not work with the new options"),
    ("update_stopped", Queued, "The update has failed at another pod"),
    ("users_are_on", Exceptional, "etcd's authentication rejects the scheduler"),
    ("volume_kept", Exceptional, "The volume of a removed pod is retained until an operator releases it"),
    ("volume_unread", Exceptional, "A former volume may have data that is in no backup"),
    ("volume_unwritable", Exceptional, "A former volume is unwritable, and deleting it would make the agent exit"),
];

/// Each code with its severity, if that is fixed, and its meaning.
#[rustfmt::skip]
pub const DOCTOR_CODES: &[(&str, Option<Severity>, &str)] = &[
    ("api_certificate_expires", Some(Serious), "The certificate of the scheduler's API expires soon"),
    ("backup_damaged", Some(Serious), "The backup that was verified last cannot be restored"),
    ("backups_fail", Some(Serious), "Full or continuous backups fail"),
    ("ca_expires", Some(Serious), "A CA expires soon"),
    ("ca_unusable", Some(Serious), "The scheduler cannot sign certificates"),
    ("certificate_expires", Some(Serious), "A member's certificate expires soon"),
    ("data_deleted", Some(Serious), "A member runs on deleted files"),
    ("database_exceeds_memory", Some(Warning), "The database is larger than `node.mem`"),
    ("degraded", Some(Warning), "A voter is unhealthy"),
    ("etcd_bugs", None, "This etcd has known data bugs. Serious if a patch release fixes them"),
    ("local_backups", None, "Backups are on the scheduler's host. Serious without `backup.store`"),
    ("no_api_tls", None, "The API has no TLS. Serious beyond loopback"),
    ("no_auth", Some(Warning), "etcd's authentication is off"),
    ("no_backup", Some(Serious), "The store has no backup"),
    ("no_backup_schedule", Some(Serious), "No backups are scheduled"),
    ("no_client_certificates", Some(Serious), "Clients need no certificate"),
    ("no_compaction", Some(Serious), "History is never compacted, so the database will fill up"),
    ("no_continuous_backup", Some(Warning), "Writes since the newest backup are only on the members"),
    ("no_quorum", Some(Serious), "The scheduler sees no quorum"),
    ("no_standby", Some(Warning), "`scheduler.standby` is set, and no standby runs"),
    ("no_state_store", Some(Serious), "The state store does not respond"),
    ("no_tls", Some(Serious), "Client and peer traffic is not encrypted"),
    ("no_verified_backup", Some(Serious), "No backup has passed a test restore"),
    ("one_member", Some(Serious), "The cluster has a single member"),
    ("one_zone", Some(Warning), "A majority of members is, or may be, in one zone"),
    ("open_api", None, "The API needs no token. Serious beyond loopback"),
    ("open_state", Some(Serious), "Anyone can change the state in ZooKeeper"),
    ("peer_link_down", Some(Serious), "One member cannot connect to another"),
    ("plaintext_accepted", Some(Serious), "The switch to TLS is not complete"),
    ("runs_as_root", Some(Warning), "etcd runs as root"),
    ("self_signed", Some(Serious), "Members use self-signed certificates"),
    ("standby_differs", Some(Warning), "A standby has other options or another version"),
    ("standby_not_ready", Some(Serious), "A standby could not take over"),
    ("standby_not_validated", Some(Warning), "A standby is of a release that does not validate itself"),
    ("state_on_one_disk", Some(Warning), "The scheduler's state is not in ZooKeeper"),
    ("unmanaged_member", Some(Serious), "A member that was added by hand is down"),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::{Path, PathBuf};

    use super::*;

    fn in_repository(path: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../..")
            .join(path)
    }

    fn source_text(path: &Path) -> String {
        match fs::read_dir(path) {
            Ok(entries) => entries
                .map(|entry| source_text(&entry.unwrap().path()))
                .collect(),
            Err(_) => fs::read_to_string(path).unwrap(),
        }
    }

    #[test]
    fn the_table_has_exactly_the_codes_of_the_planner() {
        let source = source_text(&in_repository("crates/planner/src"));
        let in_macros = source
            .split("waits!(")
            .skip(1)
            .filter_map(|call| call.split(',').next());
        let (_, arms) = source.split_once("Said { code, .. } => code,").unwrap();
        let (arms, _) = arms.split_once("\n}").unwrap();
        let used: BTreeSet<_> = in_macros
            .map(str::trim)
            .chain(arms.split('"').skip(1).step_by(2))
            .collect();
        assert_eq!(used, WAITING_CODES.iter().map(|(code, ..)| *code).collect());
    }

    fn assert_page(
        name: &str,
        title: &str,
        introduction: &str,
        rows: impl Iterator<Item = String>,
    ) {
        let page = format!(
            "# {title}\n\n<!-- Generated from crates/api/src/codes.rs: run `UPDATE_EXPECT=1 make test`. -->\n\n\
             {introduction}\n|---|---|---|\n{}",
            rows.collect::<String>()
        );
        expect_test::expect_file![in_repository("docs/reference").join(name)]
            .assert_eq(&page);
    }

    #[test]
    fn the_reference_of_waiting_codes_is_current() {
        let rows = WAITING_CODES.iter().map(|(code, kind, meaning)| {
            let shown = match kind {
                Working(phase) => phase,
                Pending => "waiting",
                Queued => "queued",
                Exceptional => "*the full reason*",
            };
            format!("| `{code}` | {meaning} | {shown} |\n")
        });
        let introduction = "`status --json` has these stable codes in `waiting.code` of the service, a pod or a plan.\n\
            [Troubleshooting](../recovery/troubleshooting.md#waiting-reasons) says what to do.\n\n\
            | Code | Meaning | `--wait` shows |";
        assert_page("waiting-codes.md", "Waiting codes", introduction, rows);
    }

    #[test]
    fn the_reference_of_doctor_codes_is_current() {
        let rows = DOCTOR_CODES.iter().map(|(code, severity, meaning)| {
            let severity = match severity {
                Some(Serious) => "serious",
                Some(Warning) => "warning",
                None => "varies",
            };
            format!("| `{code}` | {severity} | {meaning} |\n")
        });
        let introduction = "`doctor --json` has these stable codes in `findings[].code`, each with the command that fixes it.\n\
            `doctor` exits with 1 if a finding is serious.\n\n\
            | Code | Severity | Meaning |";
        assert_page("doctor-codes.md", "Doctor codes", introduction, rows);
    }
}
