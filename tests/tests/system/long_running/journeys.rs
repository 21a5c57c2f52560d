//! What operators do, typed as `docs/operations/cli.md` has it: one journey after the other on one
//! cluster of three members on three agents. After each of them nothing waits.

mod at_once;
mod desk;
mod one_command;
mod replacing;
mod updating;

use desk::Desk;

#[tokio::test]
async fn every_command_of_the_handbook() {
    let mut desk = Desk::open().await.unwrap();
    desk.journey("plans", one_command::plans).await;
    desk.journey("defragment", one_command::defragment).await;
    desk.journey("snapshot", one_command::snapshot).await;

    desk.journey("two pauses at once", at_once::two_pauses)
        .await;
    desk.journey("restart and replace at once", at_once::restart_and_replace)
        .await;
    desk.journey("update and pause at once", at_once::update_and_pause)
        .await;

    desk.journey_under_clients("replace a dead member", replacing::a_dead_member)
        .await;
    desk.journey_under_clients("replace all at once", replacing::all_at_once)
        .await;
    desk.journey_under_clients("replace, and cancel", replacing::cancelled)
        .await;
    desk.journey_under_clients("replace amid crashes", replacing::amid_crashes)
        .await;

    desk.journey("a user that does not exist", updating::no_such_user)
        .await;
    desk.journey("an option that etcd refuses", updating::refused_by_etcd)
        .await;
    desk.journey_under_clients("larger disks and back", updating::other_disks)
        .await;
    desk.journey("a paused update", updating::paused).await;
    desk.journey("a stopped update", updating::stopped_and_forced)
        .await;
    desk.close().await;
}
