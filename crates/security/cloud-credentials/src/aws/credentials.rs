//! The AWS credential provider chain. If a configured source fails, the search ends, because the next source could authenticate as a
//! different principal.

use super::{
    endpoints::{self, Endpoint},
    error::AwsError,
    machine::{Machine, keys_in},
    profiles::{Profiles, Section},
    sign::{Keys, Scope, signed_form},
    xml::{find, parse, text},
};
use crate::{
    HttpFetch,
    fetch::{Request, quoted},
};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use runtime::{SystemClock, WallClock as _};
use serde_json::Value;
use url::form_urlencoded::Serializer;

const ROLE_CHAIN_MAX: usize = 8;

/// Configured AWS credentials. Empty fields are unset; with none set, the provider chain decides.
#[derive(Clone, Default)]
pub struct AwsSource {
    /// A static access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
    /// The session token of temporary credentials.
    pub session_token: String,
    /// The region of STS.
    pub region: String,
    /// A custom STS endpoint URL.
    pub sts_endpoint: String,
    /// A role to assume.
    pub role_arn: String,
    /// The session name for the assumed role.
    pub role_session_name: String,
    /// The path of a web identity token with which to assume `role_arn`, instead of using other credentials.
    pub web_identity_token_file: String,
}

/// Resolves `source` with the environment, files and metadata services of this process. Nothing is cached.
///
/// # Errors
/// As [`AwsSource::resolve`].
pub async fn aws_credentials(source: &AwsSource) -> Result<Keys, AwsError> {
    let web = HttpFetch::new(&outbound::Environment::read(|name| std::env::var(name).ok()));
    source.resolve(&Machine::of_process(&web, &HttpFetch::for_metadata(), SystemClock.unix_ms())).await
}

impl AwsSource {
    /// Returns current credentials.
    ///
    /// # Errors
    /// No source has credentials, or a configured one fails. The message holds no secret.
    pub async fn resolve(&self, machine: &Machine<'_>) -> Result<Keys, AwsError> {
        let region = if self.region.is_empty() { machine.region() } else { self.region.clone() };
        let sts = endpoints::sts(&region);
        let variable = |name: &str| match name {
            "AWS_ENDPOINT_URL_STS" if !self.sts_endpoint.is_empty() => Some(self.sts_endpoint.clone()),
            _ => (machine.variable)(name),
        };
        let machine = &Machine { variable: &variable, ..*machine };
        let chain = Chain { machine, sts: &sts, profiles: Profiles::default() };
        let session = Some(self.role_session_name.as_str()).filter(|name| !name.is_empty());
        if !self.role_arn.is_empty() && !self.web_identity_token_file.is_empty() {
            return chain.web_identity(&self.web_identity_token_file, &self.role_arn, session).await;
        }
        let keys = match (self.access_key_id.is_empty(), self.secret_access_key.is_empty()) {
            (true, true) => default_chain(machine, &sts).await?,
            (false, false) => Keys {
                id: self.access_key_id.clone(),
                secret: self.secret_access_key.clone(),
                session: self.session_token.clone(),
            },
            _ => return Err(AwsError::IncompleteKeys),
        };
        match self.role_arn.as_str() {
            "" => Ok(keys),
            role => chain.assume_role(&keys, role, session, None).await,
        }
    }
}

/// Finds credentials in the environment, the shared files, the container or the instance. Roles are assumed at `sts`.
///
/// # Errors
/// As [`AwsSource::resolve`].
pub async fn default_chain(machine: &Machine<'_>, sts: &Endpoint) -> Result<Keys, AwsError> {
    if let Some(keys) = machine.keys_of_environment() {
        return Ok(keys);
    }
    let chain = Chain { machine, sts, profiles: machine.profiles() };
    let name = machine.profile_name();
    let profile = chain.profiles.profile(&name);
    if let Some(file) = machine.first_set(&["AWS_WEB_IDENTITY_TOKEN_FILE"])
        && profile.is_none_or(|profile| profile.get("role_arn").is_none())
    {
        let session = machine.first_set(&["AWS_ROLE_SESSION_NAME"]);
        return chain.web_identity(&file, &machine.variable("AWS_ROLE_ARN"), session.as_deref()).await;
    }
    let in_profile = |error| AwsError::Profile { name: name.clone(), error: Box::new(error) };
    if (profile.is_some() || name != "default")
        && let Some(keys) = chain.profile(&name, 0).await.map_err(in_profile)?
    {
        return Ok(keys);
    }
    match machine.container_keys().await? {
        Some(keys) => Ok(keys),
        None => machine.instance_keys().await,
    }
}

struct Chain<'a> {
    machine: &'a Machine<'a>,
    sts: &'a Endpoint,
    profiles: Profiles,
}

impl Chain<'_> {
    /// Returns a profile's credentials, or `None` if it configures none. `depth` counts the `source_profile` links followed so far.
    async fn profile(&self, name: &str, depth: usize) -> Result<Option<Keys>, AwsError> {
        let profile = self.profiles.profile(name).ok_or_else(|| AwsError::UnknownProfile(name.to_owned()))?;
        let key_id = profile.get("aws_access_key_id");
        // In a `source_profile`, static keys take precedence over a role. That lets a profile name itself as its `source_profile`.
        let keys = if let Some(role) = profile.get("role_arn").filter(|_| depth == 0 || key_id.is_none()) {
            self.role(profile, role, depth).await?
        } else if let Some(id) = key_id {
            Keys {
                id: id.to_owned(),
                secret: profile.require("aws_secret_access_key")?.to_owned(),
                session: profile.get("aws_session_token").unwrap_or_default().to_owned(),
            }
        } else if let Some(account) = profile.get("sso_account_id") {
            self.sso(profile, account).await?
        } else if let Some(line) = profile.get("credential_process") {
            let output = (self.machine.process)(line).await.map_err(AwsError::ProcessFailed)?;
            let output: Value = serde_json::from_str(&output).unwrap_or_default();
            keys_in(&output, ["AccessKeyId", "SecretAccessKey", "SessionToken"])
                .filter(|_| output["Version"] == 1)
                .ok_or(AwsError::ProcessOutput)?
        } else {
            return refuse_interactive(profile, "login_session").map(|()| None);
        };
        Ok(Some(keys))
    }

    async fn role(&self, profile: &Section, role: &str, depth: usize) -> Result<Keys, AwsError> {
        let session = profile.get("role_session_name");
        if let Some(file) = profile.get("web_identity_token_file") {
            return self.web_identity(file, role, session).await;
        }
        refuse_interactive(profile, "mfa_serial")?;
        if depth >= ROLE_CHAIN_MAX {
            return Err(AwsError::RoleChainTooLong(ROLE_CHAIN_MAX));
        }
        let source = match (profile.get("source_profile"), profile.get("credential_source")) {
            (Some(source), None) => Box::pin(self.profile(source, depth + 1)).await?,
            (None, Some("Environment")) => self.machine.keys_of_environment(),
            (None, Some("EcsContainer")) => self.machine.container_keys().await?,
            (None, Some("Ec2InstanceMetadata")) => Some(self.machine.instance_keys().await?),
            (None, Some(other)) => return Err(AwsError::UnknownCredentialSource(other.to_owned())),
            _ => return Err(AwsError::AmbiguousRoleSource),
        };
        let source = source.ok_or_else(|| AwsError::EmptyRoleSource(role.to_owned()))?;
        self.assume_role(&source, role, session, profile.get("external_id")).await
    }

    async fn assume_role(
        &self,
        source: &Keys,
        role: &str,
        session: Option<&str>,
        external_id: Option<&str>,
    ) -> Result<Keys, AwsError> {
        let action = "AssumeRole";
        let form = role_form(action, role, session, external_id.map(|id| ("ExternalId", id)));
        let scope = Scope { region: &self.sts.region, service: "sts", unix_ms: self.machine.now_ms };
        let url = self.machine.endpoint("AWS_ENDPOINT_URL_STS", &self.sts.url)?;
        self.assume(action, role, signed_form(source, scope, &url, Vec::new(), &form)?).await
    }

    async fn web_identity(&self, file: &str, role: &str, session: Option<&str>) -> Result<Keys, AwsError> {
        let token =
            (self.machine.file)(file.as_ref()).ok_or_else(|| AwsError::WebIdentityFile(file.to_owned()))?;
        let action = "AssumeRoleWithWebIdentity";
        let request = Request {
            method: "POST",
            url: self.machine.endpoint("AWS_ENDPOINT_URL_STS", &self.sts.url)?.into(),
            headers: vec![("Content-Type".to_owned(), "application/x-www-form-urlencoded".to_owned())],
            body: role_form(action, role, session, Some(("WebIdentityToken", token.trim()))),
            ..Request::default()
        };
        self.assume(action, role, request).await
    }

    async fn assume(&self, action: &str, role: &str, request: Request) -> Result<Keys, AwsError> {
        let answer = self.machine.fetch.fetch(request).await?;
        let document = parse(&answer.body)?;
        let (response, result) = (format!("{action}Response"), format!("{action}Result"));
        let found = find(document.root(), &[&response, &result, "Credentials"]).ok_or_else(|| {
            let code = find(document.root(), &["ErrorResponse", "Error"]).map_or("", |e| text(e, "Code"));
            AwsError::AssumeRole { role: role.to_owned(), status: answer.status, code: quoted(code) }
        })?;
        let [id, secret, session] =
            ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| text(found, name).to_owned());
        Ok(Keys { id, secret, session })
    }

    /// Exchanges the token cached by `aws sso login` for role credentials.
    async fn sso(&self, profile: &Section, account: &str) -> Result<Keys, AwsError> {
        let (session, cache_key) = match profile.get("sso_session") {
            Some(name) => (
                self.profiles
                    .sso_session(name)
                    .ok_or_else(|| AwsError::UnknownSsoSession(name.to_owned()))?,
                name,
            ),
            None => (profile, profile.require("sso_start_url")?),
        };
        let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, cache_key.as_bytes());
        let hash = types::text::hex(hash.as_ref());
        let path = format!("{}/.aws/sso/cache/{hash}.json", self.machine.variable("HOME"));
        let cached: Value =
            serde_json::from_str(&(self.machine.file)(path.as_ref()).unwrap_or_default()).unwrap_or_default();
        let token = cached["accessToken"].as_str().ok_or(AwsError::NoSsoToken)?;
        let portal = endpoints::regional("portal.sso", session.require("sso_region")?);
        let mut url = self.machine.endpoint("AWS_ENDPOINT_URL_SSO", &portal)?;
        url.set_path("/federation/credentials");
        url.query_pairs_mut()
            .append_pair("account_id", account)
            .append_pair("role_name", profile.require("sso_role_name")?);
        let headers = vec![("x-amz-sso_bearer_token".to_owned(), token.to_owned())];
        let request = Request { method: "GET", url: url.into(), headers, ..Request::default() };
        let answer = self.machine.fetch.fetch(request).await?;
        let body: Value = serde_json::from_str(&answer.body).unwrap_or_default();
        keys_in(&body["roleCredentials"], ["accessKeyId", "secretAccessKey", "sessionToken"])
            .ok_or(AwsError::SsoRefused(answer.status))
    }
}

fn refuse_interactive(profile: &Section, setting: &'static str) -> Result<(), AwsError> {
    match profile.get(setting) {
        Some(_) => Err(AwsError::InteractiveSetting(setting)),
        None => Ok(()),
    }
}

fn role_form(action: &str, role: &str, session: Option<&str>, extra: Option<(&str, &str)>) -> String {
    Serializer::new(String::new())
        .extend_pairs([("Action", action), ("Version", "2011-06-15"), ("RoleArn", role)])
        .append_pair("RoleSessionName", session.unwrap_or("praetor"))
        .extend_pairs(extra)
        .finish()
}
