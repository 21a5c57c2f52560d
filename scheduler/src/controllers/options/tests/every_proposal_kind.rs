//! Tests every rule of the options gate by submitting a forbidden change as every kind of proposal.

use std::fs;

use etcd_config::merged;

use super::*;
use crate::adapters::marathon::Marathon;
use crate::adapters::secrets::SecretReader;
use crate::controllers::options::inspection::{self, InspectionAccess};
use crate::controllers::options::startup;
use crate::options_gate::{ProposalKind, Rule};

/// The kinds of proposal, in the order of the characters in [`Case::refused_in`]. That string has
/// one more character, for the form in the web UI.
const KINDS: [ProposalKind; 9] = [
    ProposalKind::FirstStart,
    ProposalKind::Removal,
    ProposalKind::Start,
    ProposalKind::Restart,
    ProposalKind::Merge,
    ProposalKind::Replace,
    ProposalKind::Rollback,
    ProposalKind::Undo,
    ProposalKind::RestoredState,
];

struct Case {
    /// The service's current options and etcd version.
    current: (Value, &'static str),
    /// The complete options and the etcd version after the forbidden change.
    proposed: (Value, &'static str),
    is_on_dcos: bool,
    /// Text that the refusal must contain.
    expected_text: &'static str,
    /// One character for each kind of proposal: `x` if the change is refused, and `.` if the rule
    /// is skipped, only warns, or that kind of proposal cannot express the change.
    refused_in: &'static str,
}

/// Returns the test case for `rule`. The match is exhaustive, so a new rule does not compile
/// without a test case.
fn case_of(rule: Rule, directory: &TempDir) -> Case {
    let file = |name: &str, content: &str| {
        fs::write(directory.path().join(name), content).unwrap();
        directory.path().join(name)
    };
    let missing = directory.path().join("missing");
    let (no_options, tls) = (json!({}), json!({"etcd": {"tls_enabled": true}}));
    let with_tls = |etcd: Value| merged(tls.clone(), &json!({"etcd": etcd}));
    let case = |current: &Value, proposed: Value, expected_text, refused_in| Case {
        current: (current.clone(), "3.5.32"),
        proposed: (proposed, "3.5.32"),
        is_on_dcos: false,
        expected_text,
        refused_in,
    };
    let on_dcos = |case| Case {
        is_on_dcos: true,
        ..case
    };
    let upgrade = |options: Value, expected_text, refused_in| Case {
        proposed: (options.clone(), "3.6.17"),
        ..case(&options, Value::Null, expected_text, refused_in)
    };
    match rule {
        Rule::Protection => case(
            &tls,
            no_options.clone(),
            "only switched off by name",
            "..x..xxxx.",
        ),
        Rule::Transition => case(
            &no_options,
            json!({"node": {"count": 1}}),
            "allow_scale_in",
            "..x.xxxx.x",
        ),
        Rule::Combination => case(
            &no_options,
            json!({"etcd": {"election_timeout": 60}}),
            "five times",
            "x.x.xxxx.x",
        ),
        Rule::Signer => on_dcos(case(
            &tls,
            with_tls(json!({"use_auto_tls": true})),
            "would not trust",
            "..xxxxxx..",
        )),
        Rule::Etcd => upgrade(
            json!({"etcd": {"enable_v2": true}}),
            "has no v2 API",
            "x.xxxxxxxx",
        ),
        Rule::Hazard => {
            let flag = json!({"etcd": {"extra_flags": "--experimental-initial-corrupt-check=true"}});
            upgrade(flag, "Remove the flag", "x.xxxxxx.x")
        }
        Rule::Bypass => on_dcos(case(
            &tls,
            with_tls(json!({"client_cert_auth": true})),
            "lie unencrypted",
            "..x.xx.x.x",
        )),
        Rule::Quota => case(
            &no_options,
            json!({"etcd": {"quota": 64}}),
            "a database has 64 MB",
            "....xxxx.x",
        ),
        Rule::StateLocation => {
            let [current, proposed] = ["zk://a:1", "zk://a:1/moved"]
                .map(|url| json!({"scheduler": {"zookeeper": url}}));
            on_dcos(case(
                &current,
                proposed,
                "would start without it",
                "....xxxx..",
            ))
        }
        Rule::Certificates => {
            let current = with_tls(json!({"client_cert_auth": true}));
            let proposed = merged(
                current.clone(),
                &json!({"etcd": {"auth_enabled": true, "root_password": missing}}),
            );
            case(&current, proposed, "'etcd.root_password'", "x.x.xxxxxx")
        }
        Rule::Secrets => case(
            &no_options,
            json!({"etcd": {"root_password": missing}}),
            "'etcd.root_password'",
            "....xx.x.x",
        ),
        Rule::BackupKey => {
            let (name, key) = etcd_backup::generate_key();
            let files = [
                file("with-key", &format!("{name}={key}")),
                file("without-key", "AWS_REGION=a"),
            ];
            let [current, proposed] =
                files.map(|file| json!({"backup": {"credentials": file}}));
            case(
                &current,
                proposed,
                "although the current credentials have one",
                "..x.xx.x..",
            )
        }
        Rule::BackupStore => {
            let store =
                json!({"backup": {"store": format!("file://{}", missing.display())}});
            case(&no_options, store, "does not exist", "....xx.x.x")
        }
    }
}

impl Case {
    fn start_options(&self, options: &Value, is_removed: bool) -> StartOptions {
        let marathon = Marathon::new(|name| match name {
            "MARATHON_APP_ID" if self.is_on_dcos => Some("/etcd".to_owned()),
            "MESOS_SANDBOX" if self.is_on_dcos => Some("/".to_owned()),
            "SDK_UNINSTALL" if is_removed => Some("true".to_owned()),
            _ => None,
        });
        StartOptions {
            marathon,
            ..started(options)
        }
    }

    fn proposed_binaries(&self) -> Binaries {
        let checksum = if self.proposed.1 == self.current.1 {
            "a"
        } else {
            "b"
        };
        served(checksum, self.proposed.1, "e").binaries
    }

    /// Returns a service whose three members run with the case's current options.
    fn running_service(&self) -> Service {
        let service = Service::new();
        let start = self.start_options(&self.current.0, false);
        let InitialState { model, version, .. } =
            begin(&service.store, &start, &served("a", self.current.1, "e")).unwrap();
        let mut state = samples::formed_state();
        *state.edit_target() = model.target_id;
        for slot in state.edit_slots().values_mut() {
            *slot.edit_launch_config() =
                Some(model.target.launch_config(model.target.tls));
        }
        service.store.save(&state, version).unwrap();
        service
    }

    async fn refusals_of_start(&self, service: &Service, start: &StartOptions) -> String {
        let secrets = SecretReader::without_account();
        let findings = Box::pin(startup::inspect(
            &service.store,
            start,
            self.proposed_binaries(),
            &secrets,
        ))
        .await
        .unwrap();
        match begin(&service.store, start, &findings) {
            Ok(initial) => initial.model.observed.target_errors.concat(),
            Err(error) => error.to_string(),
        }
    }

    async fn refusals_of_request(
        &self,
        propose: impl FnOnce(
            &StartOptions,
            &Configuration,
        )
            -> Result<options_gate::Proposal, etcd_config::load::LoadErrors>,
    ) -> String {
        let (service, start) = (
            self.running_service(),
            self.start_options(&self.current.0, false),
        );
        let state = service.store.load().unwrap().unwrap().state;
        let current =
            configuration_of(&service.store.target(state.target()).unwrap().unwrap())
                .unwrap();
        let proposal = Box::new(propose(&start, &current).unwrap());
        let access = InspectionAccess {
            secrets: &SecretReader::without_account(),
            fence: &service.store.fence(),
        };
        let findings = Box::pin(inspection::inspect(
            Some(&current),
            &proposal,
            self.proposed_binaries(),
            access,
        ))
        .await;
        let context = ValidationContext {
            platform: start.platform(),
            state: &state,
            largest_database_bytes: 64 << 20,
            findings: &findings,
        };
        let decision = options_gate::validate(Some(&current), &proposal, &context);
        decision
            .err()
            .map(|refusals| refusals.to_string())
            .unwrap_or_default()
    }

    /// Submits the forbidden change as the given kind of proposal, and returns the text of the
    /// refusals. The match is exhaustive, so a new kind does not compile without an arm here.
    async fn refusals_in(&self, kind: ProposalKind) -> String {
        let proposed = &self.proposed.0;
        let file = merged(started(proposed).given.to_json(), proposed);
        let text = file.to_string().into_bytes();
        match kind {
            ProposalKind::FirstStart => {
                self.refusals_of_start(
                    &Service::new(),
                    &self.start_options(proposed, false),
                )
                .await
            }
            ProposalKind::Removal => {
                self.refusals_of_start(
                    &Service::new(),
                    &self.start_options(proposed, true),
                )
                .await
            }
            ProposalKind::Start => {
                let other = merged(
                    proposed.clone(),
                    &json!({"service": {"update_timeout": 700}}),
                );
                self.refusals_of_start(
                    &self.running_service(),
                    &self.start_options(&other, false),
                )
                .await
            }
            ProposalKind::Restart => {
                let mut start = self.start_options(&self.current.0, false);
                start.options = start.options.in_process_of(&started(proposed).options);
                self.refusals_of_start(&self.running_service(), &start)
                    .await
            }
            ProposalKind::Merge => {
                self.refusals_of_request(|start, current| {
                    proposals::merge(start, current, &text)
                })
                .await
            }
            ProposalKind::Replace => {
                self.refusals_of_request(|start, current| {
                    proposals::replace(start, current, &text)
                })
                .await
            }
            ProposalKind::Rollback => {
                self.refusals_of_request(|start, current| {
                    proposals::cancel(
                        start,
                        current,
                        &text,
                        Some(current.options.clone()),
                    )
                })
                .await
            }
            ProposalKind::Undo => {
                self.refusals_of_request(|start, current| {
                    proposals::cancel(start, current, &text, None)
                })
                .await
            }
            ProposalKind::RestoredState => {
                self.refusals_of_request(|_, current| {
                    proposals::restored_state(current, &file, |_| false)
                })
                .await
            }
        }
    }

    async fn refusals_in_web_form(&self) -> String {
        let given = started(&self.proposed.0).given;
        let options = given.applied_to(&Options::default());
        let to_form_field = |row: &etcd_config::OptionRow| match (row.value)(&options) {
            etcd_config::Value::Text(text) => (row.name.to_owned(), text),
            etcd_config::Value::List(items) => (row.name.to_owned(), items.join(",")),
            value => (row.name.to_owned(), value.to_string()),
        };
        let fields = Vec::from_iter(given.rows().map(to_form_field));
        self.refusals_of_request(|start, current| {
            let edited =
                crate::web_ui::options::changed_options(&current.options, &fields);
            proposals::merge(start, current, edited.to_string().as_bytes())
        })
        .await
    }
}

#[tokio::test]
async fn each_rule_holds_in_each_way() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let directory = tempfile::tempdir().unwrap();
    for rule in Rule::ALL {
        let case = case_of(rule, &directory);
        let mut refusals = Vec::new();
        for kind in KINDS {
            refusals.push(Box::pin(case.refusals_in(kind)).await);
        }
        refusals.push(Box::pin(case.refusals_in_web_form()).await);
        let marks = refusals.iter().map(|text| {
            if text.contains(case.expected_text) {
                'x'
            } else {
                '.'
            }
        });
        assert_eq!(
            String::from_iter(marks),
            case.refused_in,
            "{rule:?}: {refusals:#?}"
        );
    }
}
