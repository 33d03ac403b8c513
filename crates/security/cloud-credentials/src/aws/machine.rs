//! The AWS settings and credentials that a host provides: environment, files, container and instance metadata.

use super::{error::AwsError, profiles::Profiles, sign::Keys};
use crate::fetch::{Fetch, Request};
use runtime::BoxFuture;
use serde_json::Value;
use std::{io, path::PathBuf, process::Stdio};
use url::Url;

/// The ECS container credentials endpoint.
const CONTAINERS: &str = "http://169.254.170.2";
/// The EC2 instance metadata service (IMDS).
const METADATA: &str = "http://169.254.169.254";
const METADATA_V6: &str = "http://[fd00:ec2::254]";

type Output = BoxFuture<'static, io::Result<String>>;

/// Access to the host's environment, files, processes and network.
pub struct Machine<'a> {
    /// Looks up an environment variable; `None` if it is not set.
    pub variable: &'a (dyn Fn(&str) -> Option<String> + Sync),
    /// Reads a text file; `None` if it does not exist.
    pub file: &'a (dyn Fn(&std::path::Path) -> Option<String> + Sync),
    /// Runs a `credential_process` command line and returns its output.
    pub process: &'a (dyn Fn(&str) -> Output + Sync),
    /// The HTTP client for AWS APIs.
    pub fetch: &'a dyn Fetch,
    /// The HTTP client for the local metadata services. It bypasses proxies, which would see the credentials.
    pub near: &'a dyn Fetch,
    /// The current time, in Unix milliseconds.
    pub now_ms: i64,
}

impl<'a> Machine<'a> {
    /// A `Machine` backed by this process's environment and file system.
    pub fn of_process(fetch: &'a dyn Fetch, near: &'a dyn Fetch, unix_ms: u64) -> Self {
        Self {
            variable: &platform::process::variable,
            file: &|path| Some(types::text::decode(&std::fs::read(path).ok()?).ok()?.into_owned()),
            process: &|line| Box::pin(credential_process(line.to_owned())),
            fetch,
            near,
            now_ms: i64::try_from(unix_ms).unwrap_or_default(),
        }
    }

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

    /// The region configured on this host; empty if none.
    pub fn region(&self) -> String {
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

    /// Credentials of an ECS task or an EKS pod identity; `None` in any other environment.
    pub(super) async fn container_keys(&self) -> Result<Option<Keys>, AwsError> {
        let relative = self.first_set(&["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"]);
        let full = self.first_set(&["AWS_CONTAINER_CREDENTIALS_FULL_URI"]);
        let Some(url) = relative.map(|path| format!("{CONTAINERS}{path}")).or(full) else { return Ok(None) };
        let by = match self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
            file if file.is_empty() => self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
            file => (self.file)(file.as_ref()).unwrap_or_default().trim().to_owned(),
        };
        let headers = if by.is_empty() { Vec::new() } else { vec![("Authorization", by)] };
        parse_metadata_keys(&self.ask("GET", &url, headers).await?).map(Some)
    }

    /// Fetches the credentials of the EC2 instance's role.
    pub(super) async fn instance_keys(&self) -> Result<Keys, AwsError> {
        let keys = async {
            let (metadata, token) = self.metadata_session().await?;
            let roles = format!("{metadata}/iam/security-credentials/");
            let role = self.ask("GET", &roles, token.clone()).await?;
            let role = role.lines().next().unwrap_or_default().trim();
            parse_metadata_keys(&self.ask("GET", &format!("{roles}{role}"), token).await?)
        };
        keys.await.map_err(|e| AwsError::NoCredentials(Box::new(e)))
    }

    /// The region of the environment or profile, or else of this ECS task or EC2 instance.
    ///
    /// # Errors
    /// No source provides a region.
    pub async fn own_region(&self) -> Result<String, AwsError> {
        let configured = self.region();
        if !configured.is_empty() {
            return Ok(configured);
        }
        if let Some(url) = self.first_set(&["ECS_CONTAINER_METADATA_URI_V4"]) {
            let task = self.ask("GET", &format!("{url}/task"), Vec::new()).await?;
            let task: Value = serde_json::from_str(&task).unwrap_or_default();
            let region = task["TaskARN"].as_str().and_then(|arn| arn.split(':').nth(3));
            return region.map(str::to_owned).ok_or(AwsError::MetadataWithoutTask);
        }
        let (metadata, token) = self.metadata_session().await?;
        Ok(self.ask("GET", &format!("{metadata}/placement/region"), token).await?.trim().to_owned())
    }

    /// Returns the instance metadata URL and the header with an IMDSv2 token. Like the AWS SDKs, it falls back to IMDSv1 if no token
    /// arrives, as happens in a container under the default hop limit.
    async fn metadata_session(&self) -> Result<(String, Vec<(&'static str, String)>), AwsError> {
        let is = |name, value| self.variable(name).eq_ignore_ascii_case(value);
        if is("AWS_EC2_METADATA_DISABLED", "true") {
            return Err(AwsError::MetadataDisabled);
        }
        let default =
            if is("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "IPv6") { METADATA_V6 } else { METADATA };
        let host = self.first_set(&["AWS_EC2_METADATA_SERVICE_ENDPOINT"]);
        let host = host.as_deref().unwrap_or(default).trim_end_matches('/');
        let ttl = vec![("X-aws-ec2-metadata-token-ttl-seconds", "60".to_owned())];
        let token = match self.ask("PUT", &format!("{host}/latest/api/token"), ttl).await {
            Ok(token) => vec![("X-aws-ec2-metadata-token", token.trim().to_owned())],
            Err(error) if is("AWS_EC2_METADATA_V1_DISABLED", "true") => return Err(error),
            Err(_) => Vec::new(),
        };
        Ok((format!("{host}/latest/meta-data"), token))
    }

    /// A service's endpoint URL: the environment variable `variable`, else `AWS_ENDPOINT_URL`, else `default`.
    pub(super) fn endpoint(&self, variable: &str, default: &str) -> Result<Url, AwsError> {
        let url = self.first_set(&[variable, "AWS_ENDPOINT_URL"]).unwrap_or_else(|| default.to_owned());
        Url::parse(&url).map_err(|error| AwsError::InvalidEndpoint { url, error })
    }

    async fn ask(
        &self,
        method: &'static str,
        url: &str,
        headers: Vec<(&str, String)>,
    ) -> Result<String, AwsError> {
        let headers = headers.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        let request = Request { method, url: url.to_owned(), headers, ..Request::default() };
        let answer = self.near.fetch(request).await?;
        match answer.status {
            200 => Ok(answer.body),
            status => Err(AwsError::MetadataStatus { url: url.to_owned(), status }),
        }
    }
}

/// Runs the `credential_process` of a profile. It may prompt the user on stdin and stderr.
async fn credential_process(line: String) -> io::Result<String> {
    let mut command = platform::process::in_shell(None, line.as_ref());
    let child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let output = child.wait_with_output().await?;
    if !output.status.success() {
        return Err(io::Error::other(output.status.to_string()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Parses credentials from a container or instance metadata response.
fn parse_metadata_keys(body: &str) -> Result<Keys, AwsError> {
    let document: Value = serde_json::from_str(body).unwrap_or_default();
    keys_in(&document, ["AccessKeyId", "SecretAccessKey", "Token"]).ok_or(AwsError::MetadataWithoutKeys)
}

/// Extracts credentials from a JSON object. `fields` names the key ID, secret and session token.
pub(super) fn keys_in(object: &Value, fields: [&str; 3]) -> Option<Keys> {
    let [id, secret, session] = fields.map(|name| object[name].as_str().unwrap_or_default().to_owned());
    (!id.is_empty() && !secret.is_empty()).then_some(Keys { id, secret, session })
}
