//! Options that executors try beside their members: what they are sent.

use etcd_launch::{
    FORMAT, TrialMessage, TrialProgram, TrialRecipe, TrialRequest, Tuning,
};
use etcd_planner::programs::Programs;
use etcd_planner::{Model, room_for_members};
use mesos_v1::scheduler::Call;

use crate::adapters::artifacts::source::{FileSource, NoCall};

/// The program that runs a member, and the one that is tried.
const ETCD: &str = "etcd";

/// A request in the form in which it travels. `programs` hold the etcd to try, unless it
/// is the one that runs.
///
/// # Errors
///
/// When that etcd is not to be had any more.
pub fn request(
    id: &str,
    programs: Option<&Programs>,
    (tuning, user): (&Tuning, Option<&String>),
    source: &FileSource,
) -> Result<Vec<u8>, NoCall> {
    let program = programs.map(|programs| where_to_get(programs, source));
    let request = TrialRequest {
        format: FORMAT,
        id: id.to_owned(),
        recipe: TrialRecipe {
            program: program.transpose()?.flatten(),
            tuning: tuning.clone(),
            user: user.cloned(),
        },
    };
    Ok(serde_json::to_vec(&request)?)
}

/// Adds to the call with a [`request`] whether the member's successor may run on another agent.
pub(crate) fn add_spare_agent(call: &mut Call, model: &Model) {
    if let Some(sent) = &mut call.message
        && let Ok(mut message) = serde_json::from_slice::<TrialMessage>(&sent.data)
    {
        message.has_spare_agent = has_spare_agent(model);
        if let Ok(data) = serde_json::to_vec(&message) {
            sent.data = data.into();
        }
    }
}

/// Whether the constraints allow a further member on an agent that has none. Its free resources are not known here.
fn has_spare_agent(model: &Model) -> bool {
    let (Some(agents), Some(capacity)) =
        (&model.observed.agents, room_for_members(model))
    else {
        return false;
    };
    capacity.min(agents.len()) > model.record.seats.values().count()
}

fn where_to_get(
    programs: &Programs,
    source: &FileSource,
) -> Result<Option<TrialProgram>, NoCall> {
    if let Some(archive) = &programs.archive {
        return Ok(Some(TrialProgram {
            uri: archive.uri.clone(),
            sha256: archive.sha256.clone(),
            archived_in: Some(programs.directory.clone()),
        }));
    }
    let fetch = source.fetch(programs)?;
    let file = fetch.uris.into_iter().find(|file| file.output_file == ETCD);
    let sha256 = programs.checksums.get(ETCD);
    Ok(file.zip(sha256).map(|(file, sha256)| TrialProgram {
        uri: file.uri,
        sha256: sha256.clone(),
        archived_in: None,
    }))
}

#[cfg(test)]
mod tests {
    use etcd_planner::offer::{AgentFacts, AgentId, Hostname};

    use super::*;
    use crate::samples;

    #[test]
    fn a_request_says_whether_an_agent_is_spare() {
        let mut model = samples::healthy_model();
        let request = TrialRequest {
            format: FORMAT,
            id: "t/1".to_owned(),
            recipe: TrialRecipe {
                program: None,
                tuning: model.target.tuning.clone(),
                user: Some("nobody".to_owned()),
            },
        };
        for (count, expected) in [(3, false), (4, true)] {
            let agents = (0..count).map(|number| {
                let facts = AgentFacts {
                    id: AgentId(format!("agent-{number}")),
                    hostname: Hostname(format!("host-{number}")),
                    address: String::new(),
                    attributes: Default::default(),
                    domain: None,
                    tells_of_operations: true,
                    resizes_volumes: true,
                    reservations: Default::default(),
                    unavailable_from: None,
                    is_drained: false,
                    is_deactivated: false,
                };
                (facts.id.clone(), facts)
            });
            model.observed.agents = Some(agents.collect());
            let data = serde_json::to_vec(&request).unwrap();
            let mut call = Call::message(Default::default(), Default::default(), data);
            add_spare_agent(&mut call, &model);
            let data = call.message.unwrap().data;
            let message: TrialMessage = serde_json::from_slice(&data).unwrap();
            assert_eq!(message.has_spare_agent, expected, "{count} agents");
            let for_earlier_release: TrialRequest =
                serde_json::from_slice(&data).unwrap();
            assert_eq!(
                (&message.request, &for_earlier_release),
                (&request, &request)
            );
        }
    }
}
