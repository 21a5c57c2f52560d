//! What each command gets beside its arguments.

use std::path::PathBuf;

use etcd_api::requests::ApiRequest;

use super::wait::Waiting;
use crate::arguments::Common;
use crate::called_as::Call;
use crate::client::request::Request;
use crate::client::{Client, address, dcos_config};
use crate::failure::Failure;
use crate::output::{Output, laid_out};

/// An environment variable. An empty one counts as not set.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// How the CLI was called, and where it prints.
pub(crate) struct Context<'a> {
    pub(crate) common: &'a Common,
    pub(crate) call: &'a Call,
    pub(crate) output: &'a Output,
}

impl Context<'_> {
    /// A client for the scheduler that the arguments or the environment name.
    pub(super) fn client(&self) -> Result<Client, Failure> {
        let settings = dcos_config::variables(&variable);
        let settings =
            |name: &str| variable(name).or_else(|| settings.get(name).cloned());
        let address = address::find(self.common, self.call, &settings)?;
        let identity = settings("ETCDFW_CERT_FILE").map(PathBuf::from);
        Client::new(address, identity.as_deref(), self.common)
    }

    /// How an operator calls this CLI for the same service, for commands in messages.
    pub(super) fn invocation(&self) -> String {
        match &self.common.name {
            Some(name) => format!("{} --name={name}", self.call.typed()),
            None => self.call.typed(),
        }
    }

    /// The settings for a wait that follows this plan.
    pub(super) fn waiting(&self, plan: &str) -> Waiting {
        Waiting {
            plan: plan.to_owned(),
            at_most: self.common.timeout,
            json: self.output.json,
            verbose: self.output.verbose,
        }
    }

    /// Sends a request, and prints the response as `format` gives it, or with `--json` as it came.
    pub(super) async fn show<R: ApiRequest>(
        &self,
        request: &R,
        format: impl FnOnce(R::Response) -> String,
    ) -> Result<(), Failure> {
        let answer = self.client()?.ask(&Request::of(request)).await?;
        self.output.answer(&answer, format)
    }

    /// Sends a request, and prints the response as it came, as the DC/OS SDK's CLI does.
    pub(super) async fn show_as_is(
        &self,
        request: &impl ApiRequest,
    ) -> Result<(), Failure> {
        let answer = self.client()?.ask(&Request::of(request)).await?;
        self.output.prose(&laid_out(&answer))
    }
}
