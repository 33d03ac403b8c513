//! The AWS settings and credentials that a host provides: environment, files, container and instance metadata.

use super::{profiles::Profiles, sign::Keys};
use crate::fetch::{Fetch, Request};
use serde_json::Value;
use std::path::PathBuf;

/// Lends keys to containers.
const CONTAINERS: &str = "http://169.254.170.2";
/// Tells a virtual machine about itself.
const METADATA: &str = "http://169.254.169.254";

/// What a machine knows, and what it can ask.
pub struct Machine<'a> {
    /// A variable of the environment; `None` if it is not set.
    pub variable: &'a (dyn Fn(&str) -> Option<String> + Sync),
    /// The text of a file; `None` if there is none.
    pub file: &'a (dyn Fn(&std::path::Path) -> Option<String> + Sync),
    /// Runs a `credential_process` command line and returns its output.
    pub process: &'a (dyn Fn(&str) -> Result<String, String> + Sync),
    /// The way to AWS.
    pub fetch: &'a dyn Fetch,
    /// The way to what lends keys on this very machine. It goes through no proxy, which would learn them.
    pub near: &'a dyn Fetch,
    /// Unix milliseconds.
    pub now_ms: i64,
}

impl Machine<'_> {
    pub(super) fn variable(&self, name: &str) -> String {
        (self.variable)(name).unwrap_or_default().trim().to_owned()
    }

    fn file_named(&self, variable: &str, usual: &str) -> Option<String> {
        let path = match self.variable(variable) {
            path if path.is_empty() => PathBuf::from(self.variable("HOME")).join(usual),
            path => PathBuf::from(path),
        };
        (self.file)(&path)
    }

    /// The value of the first of these variables that is set.
    pub(super) fn first_set(&self, names: &[&str]) -> Option<String> {
        names.iter().map(|name| self.variable(name)).find(|value| !value.is_empty())
    }

    pub(super) fn profile_name(&self) -> String {
        self.first_set(&["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]).unwrap_or_else(|| "default".to_owned())
    }

    pub(super) fn profiles(&self) -> Profiles {
        Profiles::parse(
            &self.file_named("AWS_CONFIG_FILE", ".aws/config").unwrap_or_default(),
            &self.file_named("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials").unwrap_or_default(),
        )
    }

    /// The region that the machine is set to; empty if none.
    pub(super) fn region(&self) -> String {
        self.first_set(&["AWS_REGION", "AWS_DEFAULT_REGION"])
            .or_else(|| Some(self.profiles().profile(&self.profile_name())?.get("region")?.to_owned()))
            .unwrap_or_default()
    }

    pub(super) fn keys_of_environment(&self) -> Option<Keys> {
        Some(Keys {
            id: self.first_set(&["AWS_ACCESS_KEY_ID"])?,
            secret: self.first_set(&["AWS_SECRET_ACCESS_KEY"])?,
            session: self.variable("AWS_SESSION_TOKEN"),
        })
    }

    /// Credentials of an ECS task or an EKS pod identity; `None` outside of one.
    pub(super) async fn keys_of_container(&self) -> Result<Option<Keys>, String> {
        let relative = self.first_set(&["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"]);
        let full = self.first_set(&["AWS_CONTAINER_CREDENTIALS_FULL_URI"]);
        let Some(url) = relative.map(|path| format!("{CONTAINERS}{path}")).or(full) else { return Ok(None) };
        let by = match self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
            file if file.is_empty() => self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
            file => (self.file)(file.as_ref()).unwrap_or_default().trim().to_owned(),
        };
        let headers = if by.is_empty() { Vec::new() } else { vec![("Authorization", by)] };
        lent(&self.ask("GET", &url, headers).await?).map(Some)
    }

    /// Keys for the role of the virtual machine.
    pub(super) async fn keys_of_machine(&self) -> Result<Keys, String> {
        const NONE: &str = "no AWS credentials found: give -aws-access-key-id and -aws-secret-access-key, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
        if self.variable("AWS_EC2_METADATA_DISABLED").eq_ignore_ascii_case("true") {
            return Err(NONE.to_owned());
        }
        let host = match self.variable("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
            host if host.is_empty() => METADATA.to_owned(),
            host => host.trim_end_matches('/').to_owned(),
        };
        let none = |e: String| format!("{NONE} ({e})");
        let ttl = vec![("X-aws-ec2-metadata-token-ttl-seconds", "60".to_owned())];
        let token = self.ask("PUT", &format!("{host}/latest/api/token"), ttl).await.map_err(none)?;
        let by = || vec![("X-aws-ec2-metadata-token", token.trim().to_owned())];
        let roles = format!("{host}/latest/meta-data/iam/security-credentials/");
        let role = self.ask("GET", &roles, by()).await.map_err(none)?;
        let role = role.lines().next().unwrap_or_default().trim().to_owned();
        lent(&self.ask("GET", &format!("{roles}{role}"), by()).await.map_err(none)?)
    }

    async fn ask(
        &self,
        method: &'static str,
        url: &str,
        headers: Vec<(&str, String)>,
    ) -> Result<String, String> {
        let headers = headers.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        let request = Request { method, url: url.to_owned(), headers, ..Request::default() };
        let answer = self.near.fetch(request).await?;
        match answer.status {
            200 => Ok(answer.body),
            status => Err(format!("{url} answers with status {status}")),
        }
    }
}

/// Keys as containers and machines get them.
fn lent(body: &str) -> Result<Keys, String> {
    let told: Value = serde_json::from_str(body).unwrap_or_default();
    keys_in(&told, ["AccessKeyId", "SecretAccessKey", "Token"])
        .ok_or_else(|| "AWS lends no keys here".to_owned())
}

/// Credentials in a JSON object, by the names of its fields for key ID, secret and session token.
pub(super) fn keys_in(object: &Value, fields: [&str; 3]) -> Option<Keys> {
    let [id, secret, session] = fields.map(|name| object[name].as_str().unwrap_or_default().to_owned());
    (!id.is_empty() && !secret.is_empty()).then_some(Keys { id, secret, session })
}
