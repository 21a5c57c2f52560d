//! Options that executors try beside their members: what they are sent.

use etcd_launch::{FORMAT, TrialConfig, TrialProgram, TrialRequest, Tuning};
use etcd_planner::model::programs::Programs;
use etcd_planner::{Model, room_for_members};

use crate::adapters::artifacts::source::{BuildCallError, FileSource};

/// The program that runs a member, and the one that is tried.
const ETCD: &str = "etcd";

/// A request in the form in which it travels. `programs` hold the etcd to try, unless it
/// is the one that runs.
///
/// # Errors
///
/// When that etcd is not to be had any more.
pub(crate) fn request(
    id: &str,
    programs: Option<&Programs>,
    (tuning, user): (&Tuning, Option<&String>),
    source: &FileSource,
    has_spare_agent: bool,
    trusted_cas: Option<String>,
) -> Result<Vec<u8>, BuildCallError> {
    let program = programs.map(|programs| where_to_get(programs, source));
    let request = TrialRequest {
        format: FORMAT,
        id: id.to_owned(),
        launch_config: TrialConfig {
            program: program.transpose()?.flatten(),
            tuning: tuning.clone(),
            user: user.cloned(),
        },
        has_spare_agent,
        trusted_cas,
    };
    Ok(serde_json::to_vec(&request)?)
}

/// Whether the constraints allow a further member on an agent that has none. Its free resources are not known here.
pub(crate) fn has_spare_agent(model: &Model) -> bool {
    let (Some(agents), Some(capacity)) =
        (&model.observed.agents, room_for_members(model))
    else {
        return false;
    };
    capacity.min(agents.len()) > model.state.slots().values().count()
}

fn where_to_get(
    programs: &Programs,
    source: &FileSource,
) -> Result<Option<TrialProgram>, BuildCallError> {
    if let Some(archive) = &programs.archive {
        return Ok(Some(TrialProgram {
            uri: archive.uri.clone(),
            sha256: archive.sha256.clone(),
            archived_in: Some(programs.directory.clone()),
        }));
    }
    let fetch = source.fetch_spec(programs)?;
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
    use etcd_planner::model::offer::{AgentFacts, AgentId, Hostname};

    use super::*;
    use crate::samples;

    #[test]
    fn only_an_agent_without_a_member_is_spare() {
        let mut model = samples::healthy_model();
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
            assert_eq!(has_spare_agent(&model), expected, "{count} agents");
        }
    }
}
