//! The certificate authority of DC/OS Enterprise, which signs for service accounts.

use std::time::Duration;

use reqwest::Client;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::CertificateError;
use super::authorities::{Leaf, request};
use crate::adapters::service_account::ServiceAccount;

/// For a login and both questions.
const SIGNED_WITHIN: Duration = Duration::from_secs(30);

/// The authority, and the account that asks it.
pub(super) struct DcosAuthority {
    account: ServiceAccount,
    client: Client,
    /// Ends before the verb.
    url: String,
}

/// What DC/OS signed, as PEM.
pub(super) struct Signed {
    /// The certificate, and those between it and the root.
    pub(super) chain: String,
    pub(super) root: String,
}

impl DcosAuthority {
    /// It is asked where the account logs in.
    pub(super) fn new(account: ServiceAccount) -> Self {
        DcosAuthority {
            url: format!("{}/ca/api/v2", account.cluster()),
            client: account.client().clone(),
            account,
        }
    }

    /// Signs the key of a request.
    pub(super) async fn sign(
        &self,
        request: &str,
        leaf: &Leaf,
    ) -> Result<Signed, CertificateError> {
        let signed = timeout(SIGNED_WITHIN, self.try_to_sign(request, leaf)).await;
        let signed = signed.unwrap_or_else(|_| Err("no answer within 30 s".to_owned()));
        signed.map_err(CertificateError::Dcos)
    }

    /// The authority's own certificate. DC/OS tells it with everything that it signs.
    pub(super) async fn root(&self) -> Result<String, CertificateError> {
        let key = rcgen::KeyPair::generate()?;
        let signed = self.sign(&request(&key)?, &Leaf::client("etcd")).await?;
        Ok(signed.root)
    }

    async fn try_to_sign(&self, request: &str, leaf: &Leaf) -> Result<Signed, String> {
        let (token, _) = self
            .account
            .new_token()
            .await
            .map_err(|it| it.to_string())?;
        let subject = match leaf.names_user {
            true => json!({"CN": leaf.name, "names": []}),
            false => json!({"CN": "", "names": [{"OU": leaf.name}]}),
        };
        let body = json!({
            "certificate_request": request, "profile": "", "subject": subject,
            "hosts": leaf.reached_at,
        });
        let result = self.ask("sign", &token, &body).await?;
        let body = json!({"certificate": text(&result, "certificate")?});
        let result = self.ask("bundle", &token, &body).await?;
        Ok(Signed {
            chain: text(&result, "bundle")?,
            root: text(&result, "root")?,
        })
    }

    async fn ask(&self, verb: &str, token: &str, body: &Value) -> Result<Value, String> {
        let url = format!("{}/{verb}", self.url);
        let request = self.client.post(&url).header("Authorization", token);
        let request = request.header("Content-Type", "application/json");
        let answer = request.body(body.to_string()).send().await;
        let answer = answer.map_err(|error| error.without_url().to_string())?;
        let status = answer.status();
        let body = answer.bytes().await.unwrap_or_default();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        match body.get("result") {
            Some(result) if status.is_success() => Ok(result.clone()),
            _ => Err(format!("{verb} answers {status} {}", body["errors"])),
        }
    }
}

fn text(result: &Value, field: &str) -> Result<String, String> {
    let text = result[field].as_str();
    let text = text.ok_or_else(|| format!("the answer has no {field}"))?;
    Ok(format!("{}\n", text.trim_end()))
}
