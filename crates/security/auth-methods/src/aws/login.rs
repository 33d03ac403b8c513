//! The client side of `aws-iam`: builds the bearer token for a login from AWS credentials.

use super::signed::{ENTITY, SERVER_ID};
use crate::arn::Principal;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use cloud_credentials::{
    Request,
    aws::{
        AwsError, Keys, Machine, Scope, default_chain,
        endpoints::{self, Endpoint},
        signed_form,
        xml::{find, parse, text},
    },
};
use serde_json::{Map, Value, json};
use url::Url;

const GET_CALLER_IDENTITY: &str = "Action=GetCallerIdentity&Version=2011-06-15";

/// Command-line options for an AWS IAM login. Empty fields default to the host's AWS configuration.
#[derive(Clone, Default)]
pub struct AwsLogin {
    /// The access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
    /// The session token of temporary credentials.
    pub session_token: String,
    /// Region of STS.
    pub region: String,
    /// The STS endpoint URL.
    pub sts_endpoint: String,
    /// Must match the auth method's `ServerIDHeaderValue`.
    pub server_id: String,
    /// Whether to include a request for the principal's path and tags (`EnableIAMEntityDetails`).
    pub include_entity: bool,
}

/// An error in building the bearer token.
#[derive(Debug, thiserror::Error)]
pub enum AwsLoginError {
    /// A secret access key was given without its ID.
    #[error("-aws-secret-access-key needs -aws-access-key-id")]
    MissingKeyId,
    /// An access key ID was given without its secret.
    #[error("-aws-access-key-id needs -aws-secret-access-key")]
    MissingSecret,
    /// This STS endpoint lacks a host or has a path.
    #[error("{0:?} must be a URL with a host and no path")]
    StsEndpoint(String),
    /// The IAM endpoint of the region is not a URL.
    #[error("{0}")]
    IamEndpoint(url::ParseError),
    /// STS returned this ARN, which is neither a user nor a role.
    #[error("the AWS credentials belong to neither a user nor a role: {0:?}")]
    UnknownPrincipal(String),
    /// No AWS credentials were found, or a request to AWS failed.
    #[error(transparent)]
    Aws(#[from] AwsError),
}

impl AwsLogin {
    async fn keys(&self, machine: &Machine<'_>, sts: &Endpoint) -> Result<Keys, AwsLoginError> {
        match (self.access_key_id.is_empty(), self.secret_access_key.is_empty()) {
            (true, true) => Ok(default_chain(machine, sts).await?),
            (false, false) => Ok(Keys {
                id: self.access_key_id.clone(),
                secret: self.secret_access_key.clone(),
                session: self.session_token.clone(),
            }),
            (true, false) => Err(AwsLoginError::MissingKeyId),
            (false, true) => Err(AwsLoginError::MissingSecret),
        }
    }

    /// Builds a bearer token from a signed `GetCallerIdentity` request. The server forwards it to AWS, so the secret key never leaves
    /// this host.
    ///
    /// # Errors
    /// No credentials are found, or AWS does not identify their principal.
    pub async fn bearer_token(&self, machine: &Machine<'_>) -> Result<String, AwsLoginError> {
        let region = if self.region.is_empty() { machine.region() } else { self.region.clone() };
        let mut endpoint = endpoints::sts(&region);
        if !self.sts_endpoint.is_empty() {
            endpoint.url.clone_from(&self.sts_endpoint);
        }
        let sts = Url::parse(&endpoint.url)
            .ok()
            .filter(|url| url.has_host() && url.path() == "/")
            .ok_or_else(|| AwsLoginError::StsEndpoint(endpoint.url.clone()))?;
        let keys = self.keys(machine, &endpoint).await?;
        let sts_scope = Scope { region: &endpoint.region, service: "sts", unix_ms: machine.now_ms };
        let mut headers = Vec::new();
        if !self.server_id.is_empty() {
            headers.push((SERVER_ID.to_owned(), self.server_id.clone()));
        }
        if self.include_entity {
            let request = signed_form(&keys, sts_scope, &sts, Vec::new(), GET_CALLER_IDENTITY)?;
            let form = entity_form(&machine.fetch.fetch(request).await.map_err(AwsError::Fetch)?.body)?;
            let endpoint = endpoints::iam(&region);
            let iam_scope = Scope { region: &endpoint.region, service: "iam", unix_ms: machine.now_ms };
            let iam = Url::parse(&endpoint.url).map_err(AwsLoginError::IamEndpoint)?;
            let request = signed_form(&keys, iam_scope, &iam, headers.clone(), &form)?;
            for (part, value) in [
                ("Method", request.method.to_owned()),
                ("URL", request.url.clone()),
                ("Headers", headers_json(&request).to_string()),
                ("Body", request.body),
            ] {
                headers.push((format!("{ENTITY}{part}"), value));
            }
        }
        let request = signed_form(&keys, sts_scope, &sts, headers, GET_CALLER_IDENTITY)?;
        Ok(json!({
            "iam_http_request_method": request.method,
            "iam_request_url": STANDARD.encode(&request.url),
            "iam_request_headers": STANDARD.encode(headers_json(&request).to_string()),
            "iam_request_body": STANDARD.encode(&request.body),
        })
        .to_string())
    }
}

/// Builds the `GetUser` or `GetRole` form body for the principal in an STS response.
fn entity_form(response: &str) -> Result<String, AwsLoginError> {
    let document = parse(response)?;
    let result = find(document.root(), &["GetCallerIdentityResponse", "GetCallerIdentityResult"]);
    let arn = result.map_or("", |result| text(result, "Arn"));
    let principal = Principal::read(arn).ok_or_else(|| AwsLoginError::UnknownPrincipal(arn.to_owned()))?;
    let (action, field) =
        if principal.kind == "user" { ("GetUser", "UserName") } else { ("GetRole", "RoleName") };
    let mut form = url::form_urlencoded::Serializer::new(String::new());
    Ok(form
        .append_pair("Action", action)
        .append_pair("Version", "2010-05-08")
        .append_pair(field, &principal.name)
        .finish())
}

/// Encodes the headers as JSON with Go's canonical capitalization, which servers expect.
fn headers_json(request: &Request) -> Value {
    let name = |name: &str| -> String {
        let word = |word: &str| {
            let (first, rest) = word.split_at(usize::from(!word.is_empty()));
            first.to_ascii_uppercase() + &rest.to_ascii_lowercase()
        };
        name.split('-').map(word).collect::<Vec<_>>().join("-")
    };
    let all = request.headers.iter().map(|(key, value)| (name(key), json!([value])));
    Value::Object(all.collect::<Map<_, _>>())
}
