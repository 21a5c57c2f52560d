//! The preview of a restore. It runs the same checks as `restore --dry-run`, and has buttons for
//! the choices about leased keys and users.

use axum::body::Body;
use etcd_api::backup_id::{self, UNLEASED_SUFFIX, UserChoice, WITH_LEASED_SUFFIX};
use etcd_api::backups::{Backup, RESTORE_IMPACT};
use etcd_api::requests::Scope;
use etcd_api::requests::restores::CheckRestore;
use maud::{Html, html};

use super::actions::{Preview, button};
use super::quantities::{format_elapsed, timestamp};
use crate::api::refusal::{Refusal, Refused};
use crate::api::{ApiState, backups, diagnostic};
use crate::state::clock;
use crate::state::commands::Actor;

/// Returns the preview of a restore. `request` is a backup ID with suffixes that encode the
/// operator's choices about users and leases.
pub(super) async fn preview(
    state: &ApiState,
    actor: Actor,
    request: &str,
    scope: Scope,
) -> Preview {
    let check = parse_check_request(request);
    let backup = match state
        .backups
        .show(check.backup.as_deref().unwrap_or_default())
        .await
    {
        Ok(backup) => backup,
        Err(error) => {
            return Preview::without_details(Err(Refusal::from(error).to_string()));
        }
    };
    if let Some(cause) = &backup.unrestorable {
        return Preview::without_details(Err(format!(
            "Backup {} cannot be restored: {cause}",
            backup.id
        )));
    }
    let result = match backups::check_restore(state, actor, check, Body::empty()).await {
        Ok(checked) => Ok(checked.remarks.into_iter().chain(checked.running).collect()),
        Err(refused) => Err(Refused::in_text(refused).await.1),
    };
    let published = state.published();
    // Show the buttons for the choices after a refusal too, since the refusal may ask the operator
    // to make one of them.
    let details = html! {
        (contents(&backup))
        p.panel { (diagnostic::staging(&published).outage(Some(backup.database_bytes))) }
        (restore_impact(request, scope))
        @if published.state.is_authentication_enabled() { (user_choice(request, scope)) }
    };
    Preview { result, details }
}

fn parse_check_request(request: &str) -> CheckRestore {
    let (id, users) = backup_id::split_user_choice(request);
    let (id, with_leased) = backup_id::split_with_leased(id);
    CheckRestore {
        backup: Some(id.trim_end_matches(UNLEASED_SUFFIX).to_owned()),
        drop_leased_keys: id.ends_with(UNLEASED_SUFFIX),
        with_leased,
        users,
        delete_old_data: false,
        without_saving_present_data: false,
        fenced: None,
    }
}

fn contents(backup: &Backup) -> Html {
    let now = clock::now().0;
    html! {
        p.panel {
            "The backup is from " (timestamp(backup.begun_at_ms, now)) ", " (format_elapsed(backup.begun_at_ms, now)) " ago. "
            @match backup.content.as_ref().and_then(|content| content.keys) {
                Some(1) => "It has 1 key.",
                Some(keys) => { "It has " (keys) " keys." }
                None => "The number of its keys is not known.",
            }
        }
        @for warning in backup.doubt.iter().chain(&backup.notes) { p.trouble { (warning) } }
    }
}

fn restore_impact(request: &str, scope: Scope) -> Html {
    let (id, choice) = backup_id::split_user_choice(request);
    let choose = |suffix, label| {
        let request = backup_id::with_user_choice(&format!("{id}{suffix}"), choice);
        button(scope, "restore", &request, label)
    };
    html! {
        p.panel { (RESTORE_IMPACT) }
        @if id.ends_with(UNLEASED_SUFFIX) {
            p.panel { "Leased keys are left out, so locks are free." }
        } @else if id.ends_with(WITH_LEASED_SUFFIX) {
            p.panel { "Leased keys return to their former owners, even locks that others hold now." }
        } @else {
            p.panel { "Leased keys return to their former owners. If one was released and its lease is still alive, the restore is refused until you choose." }
            (choose(UNLEASED_SUFFIX, "Leave out leased keys"))
            (choose(WITH_LEASED_SUFFIX, "Keep all leased keys"))
        }
    }
}

fn user_choice(request: &str, scope: Scope) -> Html {
    let (id, choice) = backup_id::split_user_choice(request);
    let choose = |choice, label| {
        button(
            scope,
            "restore",
            &backup_id::with_user_choice(id, Some(choice)),
            label,
        )
    };
    html! {
        @match choice {
            Some(UserChoice::Current) => p.panel { "The cluster keeps its current users, passwords and roles." },
            Some(UserChoice::Backup) => p.panel { "The cluster gets the backup's users, passwords and roles." },
            None => {
                p.panel { "If the backup would give access that the cluster does not give now, the restore is refused until you choose whose users count." }
                (choose(UserChoice::Current, "Keep the current users"))
                (choose(UserChoice::Backup, "Take the backup's users"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_choices_of_a_restore_combine_in_either_order() {
        for leases in ["7_unleased", "7_leased"] {
            let both = format!(r#"value="{leases}_users-current""#);
            let users_first = restore_impact("7_users-current", Scope::Write);
            let leases_first = user_choice(leases, Scope::Write);
            assert!(
                users_first.into_string().contains(&both)
                    && leases_first.into_string().contains(&both)
            );
        }
    }
}
