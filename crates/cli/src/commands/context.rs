//! The context that every command receives in addition to its own arguments.

use std::path::PathBuf;

use etcd_api::requests::ApiRequest;

use super::wait::WaitSettings;
use crate::arguments::Common;
use crate::called_as::Call;
use crate::client::request::Request;
use crate::client::{Client, address, dcos_config};
use crate::failure::Failure;
use crate::output::{Output, laid_out};

/// Returns the value of an environment variable, or `None` if it is unset or empty.
pub(crate) fn non_empty_env_var(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The global options, the way the CLI was invoked, and the output settings.
pub(crate) struct Context<'a> {
    pub(crate) global_options: &'a Common,
    /// The name under which the CLI was invoked, and its arguments.
    pub(crate) call: &'a Call,
    pub(crate) output: &'a Output,
}

impl Context<'_> {
    /// Creates a client for the scheduler that the arguments or the environment select.
    pub(super) fn client(&self) -> Result<Client, Failure> {
        let settings = dcos_config::variables(&non_empty_env_var);
        let settings =
            |name: &str| non_empty_env_var(name).or_else(|| settings.get(name).cloned());
        let address = address::find(self.global_options, self.call, &settings)?;
        let identity = settings("ETCDFW_CERT_FILE").map(PathBuf::from);
        Client::new(address, identity.as_deref(), self.global_options)
    }

    /// Returns the command prefix with which the operator invokes this CLI for the same service.
    /// Messages use it to suggest commands.
    pub(super) fn invocation(&self) -> String {
        match &self.global_options.name {
            Some(name) => format!("{} --name={name}", self.call.typed()),
            None => self.call.typed(),
        }
    }

    /// Returns the settings with which `--wait` follows the progress of `plan`.
    pub(super) fn wait_settings(&self, plan: &str) -> WaitSettings {
        WaitSettings {
            plan: plan.to_owned(),
            time_limit: self.global_options.timeout,
            json: self.output.json,
            verbose: self.output.verbose,
        }
    }

    /// Sends a request, and prints the response formatted by `format`. With `--json`, prints the
    /// JSON response instead.
    pub(super) async fn show<R: ApiRequest>(
        &self,
        request: &R,
        format: impl FnOnce(R::Response) -> String,
    ) -> Result<(), Failure> {
        let answer = self.client()?.ask(&Request::of(request)).await?;
        self.output.answer(&answer, format)
    }

    /// Sends a request, and prints the JSON response without converting it to text, as the DC/OS
    /// SDK's CLI does.
    pub(super) async fn show_json(
        &self,
        request: &impl ApiRequest,
    ) -> Result<(), Failure> {
        let answer = self.client()?.ask(&Request::of(request)).await?;
        self.output.prose(&laid_out(&answer))
    }
}
