//! Tests that the current planner completes procedures that an earlier release began and persisted.

use etcd_launch::SlotName;
use etcd_planner::Target;
use etcd_planner::model::state::{Replacement, RestoreStage};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::world::earlier_release::{self, Sample, world_from_sample};
use crate::world::earlier_restores;
use crate::{Ending, Service, run_world, service};

#[path = "../../../../scheduler/src/adapters/store/upgrade/state/mod.rs"]
mod migration;

/// Parses a sample, and converts its persisted state as the scheduler does at its first start after
/// an upgrade.
fn parse<Sample: DeserializeOwned>(line: &str) -> Sample {
    let mut sample: Value = serde_json::from_str(line).unwrap();
    let id = String::deserialize(&sample["record"]["target"]).unwrap();
    let targets = [(id, Target::deserialize(&sample["target"]).unwrap())].into();
    let state = migration::convert(
        &sample["record"],
        migration::SeparateEntries::default(),
        &targets,
        None,
    )
    .unwrap();
    sample["record"] = serde_json::to_value(state).unwrap();
    serde_json::from_value(sample).unwrap()
}

fn samples() -> impl Iterator<Item = Sample> {
    earlier_release::SAMPLES
        .into_iter()
        .flat_map(str::lines)
        .map(parse)
}

#[test]
fn each_goes_on_to_its_end() {
    assert_eq!(samples().count(), 15);
    for (sample, seed) in samples().zip(100..) {
        let (procedure, mut world) = (
            sample.amid.as_str(),
            world_from_sample(&sample, seed, service(3, 2)),
        );
        let ending =
            run_world(&mut world, 0).unwrap_or_else(|why| panic!("{procedure}: {why}"));
        assert!(ending == Ending::Well, "{procedure}");
        assert_eq!(world.is_uninstalled(), procedure == "uninstall");
        let state = &world.stored;
        let member = state.identity_of(SlotName::of(1)).map(|it| it.member_id);
        let keeps_member = ["update", "cancelled replacement"].contains(&procedure);
        assert_eq!(
            member == Some(sample.old_member),
            keeps_member,
            "{procedure}"
        );
        let restore = state.restore().map(|it| &it.stage);
        assert_eq!(
            restore == Some(&RestoreStage::Complete),
            procedure == "restore"
        );
    }
}

#[test]
fn a_replacement_of_format_1_is_converted() {
    for Sample { amid, state, .. } in samples() {
        if ["replacement", "drain", "repair"].contains(&amid.as_str()) {
            let mut slots = state.slots().values();
            assert!(
                slots.any(|slot| *slot.replacement() != Replacement::Idle),
                "{amid}"
            );
        }
    }
}

#[test]
fn a_restore_of_the_previous_release_finishes_from_each_stage() {
    let mut stages = 0;
    for (sample, seed) in earlier_restores::SAMPLES
        .lines()
        .map(parse::<earlier_restores::Sample>)
        .zip(200..)
    {
        let procedure = &sample.amid;
        let mut world = earlier_restores::world_from_sample(&sample, seed, service(3, 2));
        let ending =
            run_world(&mut world, 0).unwrap_or_else(|why| panic!("{procedure}: {why}"));
        assert!(ending == Ending::Well, "{procedure}");
        let (before, after) = (sample.state.restore(), world.stored.restore());
        let (before, after) = (before.unwrap(), after.unwrap());
        assert_eq!(after.stage, RestoreStage::Complete, "{procedure}");
        assert_eq!(after.number, before.number, "{procedure}");
        stages += 1;
    }
    assert_eq!(stages, 16);
}

#[test]
fn each_procedure_of_1_7_0_finishes_from_each_state() {
    let lines = earlier_restores::samples_of_1_7_0();
    let mut failures = Vec::new();
    for (sample, seed) in lines
        .lines()
        .map(parse::<earlier_restores::Sample>)
        .zip(300..)
    {
        let service = Service {
            agents: sample.agents.unwrap(),
            ..service(sample.target.members, 0)
        };
        let mut world = earlier_restores::world_from_sample(&sample, seed, service);
        match run_world(&mut world, 0) {
            Ok(Ending::Well) => {
                assert_eq!(world.is_uninstalled(), sample.state.uninstall().is_some())
            }
            Ok(Ending::WithoutQuorum) => {
                failures.push(format!("{}: no quorum", sample.amid))
            }
            Err(why) => failures.push(format!("{}: {why}", sample.amid)),
        }
    }
    assert_eq!(lines.lines().count(), 92);
    assert!(failures.is_empty(), "{failures:#?}");
}
