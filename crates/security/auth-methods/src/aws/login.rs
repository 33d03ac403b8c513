//! The other side of `aws-iam`: what somebody logs in with whose keys are from AWS.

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

const WHO_AM_I: &str = "Action=GetCallerIdentity&Version=2011-06-15";

/// What is asked for on the command line. Empty texts mean what the machine is set to.
#[derive(Clone, Default)]
pub struct AwsLogin {
    /// Id of the keys to sign with.
    pub access_key_id: String,
    /// Their secret.
    pub secret_access_key: String,
    /// Their session.
    pub session_token: String,
    /// Region of STS.
    pub region: String,
    /// Where STS is.
    pub sts_endpoint: String,
    /// What `ServerIDHeaderValue` of the method asks for.
    pub server_id: String,
    /// Also shows path and tags of the principal (`EnableIAMEntityDetails`).
    pub include_entity: bool,
}

/// Why no bearer token was made.
#[derive(Debug, thiserror::Error)]
pub enum AwsLoginError {
    /// A secret access key was given without its ID.
    #[error("-aws-secret-access-key needs -aws-access-key-id")]
    MissingKeyId,
    /// An access key ID was given without its secret.
    #[error("-aws-access-key-id needs -aws-secret-access-key")]
    MissingSecret,
    /// This STS endpoint lacks a host or has a path.
    #[error("{0:?} is no URL of a host")]
    StsEndpoint(String),
    /// The IAM endpoint of the region is not a URL.
    #[error("{0}")]
    IamEndpoint(url::ParseError),
    /// STS returned this ARN, which is neither a user nor a role.
    #[error("AWS does not say that these keys belong to a user or a role: {0:?}")]
    UnknownPrincipal(String),
    /// There are no credentials, or a request failed.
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

    /// Signs the question who one is. A server sends it on, and AWS answers it: the keys stay here.
    ///
    /// # Errors
    /// Where no keys are found, or AWS does not say who they belong to.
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
        let of_sts = Scope { region: &endpoint.region, service: "sts", unix_ms: machine.now_ms };
        let mut headers = Vec::new();
        if !self.server_id.is_empty() {
            headers.push((SERVER_ID.to_owned(), self.server_id.clone()));
        }
        if self.include_entity {
            let question = signed_form(&keys, of_sts, &sts, Vec::new(), WHO_AM_I)?;
            let form = about(&machine.fetch.fetch(question).await.map_err(AwsError::Fetch)?.body)?;
            let endpoint = endpoints::iam(&region);
            let of_iam = Scope { region: &endpoint.region, service: "iam", unix_ms: machine.now_ms };
            let iam = Url::parse(&endpoint.url).map_err(AwsLoginError::IamEndpoint)?;
            let question = signed_form(&keys, of_iam, &iam, headers.clone(), &form)?;
            for (part, value) in [
                ("Method", question.method.to_owned()),
                ("URL", question.url.clone()),
                ("Headers", shown(&question).to_string()),
                ("Body", question.body),
            ] {
                headers.push((format!("{ENTITY}{part}"), value));
            }
        }
        let question = signed_form(&keys, of_sts, &sts, headers, WHO_AM_I)?;
        Ok(json!({
            "iam_http_request_method": question.method,
            "iam_request_url": STANDARD.encode(&question.url),
            "iam_request_headers": STANDARD.encode(shown(&question).to_string()),
            "iam_request_body": STANDARD.encode(&question.body),
        })
        .to_string())
    }
}

/// The question for the path and the tags of whom STS names.
fn about(answer: &str) -> Result<String, AwsLoginError> {
    let document = parse(answer)?;
    let told = find(document.root(), &["GetCallerIdentityResponse", "GetCallerIdentityResult"]);
    let arn = told.map_or("", |told| text(told, "Arn"));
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

/// Headers as they travel: each name as Go writes it, since servers that read them look for that.
fn shown(request: &Request) -> Value {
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
