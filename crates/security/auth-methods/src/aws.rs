//! The `aws-iam` auth method. The client submits signed AWS requests, the server forwards them, and AWS identifies the signer.
//!
//! The requests are untrusted input. They may only query the caller's identity, and are sent only to AWS or the configured endpoint. A
//! response is accepted only if it has AWS's format.

mod login;
mod signed;

pub use login::{AwsLogin, AwsLoginError};

use crate::{
    Identity,
    arn::{Principal, is_pattern},
    decode::{Slot, decode},
};
use cloud_credentials::{
    Fetch,
    aws::xml::{find, parse, text},
};
use serde_json::Value;
use signed::{SERVER_ID, Service, Signed};
use types::Str;

const ATTEMPTS_MAX: i64 = 5;

/// The `Config` of an `aws-iam` auth method.
#[derive(Default)]
pub(crate) struct Settings {
    principals: Vec<String>,
    details: bool,
    tags: Vec<String>,
    server_id: String,
    retries: i64,
    iam_endpoint: String,
    sts_endpoint: String,
    allowed_headers: Vec<String>,
}

impl Settings {
    pub(crate) fn read(config: &Value) -> Result<Self, String> {
        let mut s = Self::default();
        decode(
            config,
            &mut [
                ("BoundIAMPrincipalARNs", Slot::Texts(&mut s.principals)),
                ("EnableIAMEntityDetails", Slot::Flag(&mut s.details)),
                ("IAMEntityTags", Slot::Texts(&mut s.tags)),
                ("ServerIDHeaderValue", Slot::Text(&mut s.server_id)),
                ("MaxRetries", Slot::Whole(&mut s.retries)),
                ("IAMEndpoint", Slot::Text(&mut s.iam_endpoint)),
                ("STSEndpoint", Slot::Text(&mut s.sts_endpoint)),
                ("AllowedSTSHeaderValues", Slot::Texts(&mut s.allowed_headers)),
            ],
        )?;
        if s.principals.is_empty() {
            return Err("BoundIAMPrincipalARNs is required and must have at least 1 entry".to_owned());
        }
        for arn in &s.principals {
            if arn.ends_with('*') && !s.details {
                return Err("Must set EnableIAMEntityDetails=true to use wildcards in BoundIAMPrincipalARNs"
                    .to_owned());
            }
            if Principal::read(arn).is_none_or(|_| arn.contains('*')) && !is_pattern(arn) {
                return Err(format!("Invalid principal ARN: {arn:?}"));
            }
        }
        if !s.tags.is_empty() && !s.details {
            return Err("Must set EnableIAMEntityDetails=true to use IAMUserTags".to_owned());
        }
        for (name, endpoint) in [("IAMEndpoint", &s.iam_endpoint), ("STSEndpoint", &s.sts_endpoint)] {
            if !endpoint.is_empty() && !url::Url::parse(endpoint).is_ok_and(|url| url.has_host()) {
                return Err(format!("{name} is not a URL"));
            }
        }
        Ok(s)
    }

    /// Returns an identity with all attributes that this method provides, set to empty values.
    pub(crate) fn empty_identity(&self) -> Identity {
        let mut names: Vec<Str> = ["entity_name", "entity_id", "account_id"].map(Str::new_static).into();
        if self.details {
            names.push(Str::new_static("entity_path"));
            names.extend(self.tags.iter().map(|tag| Str::from(format!("entity_tags.{tag}"))));
        }
        Identity {
            texts: names.into_iter().map(|name| (name, Str::default())).collect(),
            lists: self.details.then(|| (Str::new_static("entity_tags"), Vec::new())).into_iter().collect(),
        }
    }

    fn trusts(&self, principal: &Principal) -> bool {
        let arn = if self.details { principal.full() } else { principal.short() };
        self.principals.iter().any(|bound| match bound.strip_suffix('*') {
            Some(prefix) => self.details && arn.starts_with(prefix),
            None => *bound == arn,
        })
    }
}

/// Verifies a bearer token with AWS and returns the caller's identity.
pub(crate) async fn identify(s: &Settings, bearer: &str, fetch: &dyn Fetch) -> Result<Identity, String> {
    let request = Signed::from_bearer(bearer)?;
    request.check_headers(&s.allowed_headers)?;
    if !s.server_id.is_empty() {
        request.check_signed_header(SERVER_ID, &s.server_id)?;
    }
    let sts = Service { name: "STS", hosts: &["sts", "sts-fips"], endpoint: &s.sts_endpoint };
    request.check_action(&["GetCallerIdentity"], &[])?;
    let response = send(&request, &sts, s, fetch).await?;
    let document = parse(&response).map_err(|e| e.to_string())?;
    let result = find(document.root(), &["GetCallerIdentityResponse", "GetCallerIdentityResult"])
        .ok_or("the STS response does not identify the caller")?;
    let arn = text(result, "Arn");
    let mut principal =
        Principal::read(arn).ok_or_else(|| format!("the caller is neither a user nor a role: {arn:?}"))?;
    // Strip the session name after the colon.
    let id = text(result, "UserId").split(':').next().unwrap_or_default().to_owned();
    let account = text(result, "Account").to_owned();
    if id.is_empty() || account != principal.account {
        return Err("the STS response does not identify the caller".to_owned());
    }
    let mut identity = s.empty_identity();
    if s.details {
        let response = entity(&request, &principal, s, fetch).await?;
        let document = parse(&response).map_err(|e| e.to_string())?;
        let (path, id_name) = match principal.kind {
            "user" => (["GetUserResponse", "GetUserResult", "User"], "UserId"),
            _ => (["GetRoleResponse", "GetRoleResult", "Role"], "RoleId"),
        };
        let found = find(document.root(), &path).ok_or("the IAM response does not identify the caller")?;
        if text(found, id_name) != id {
            return Err("unique id mismatch in login token".to_owned());
        }
        principal =
            Principal::read(text(found, "Arn")).ok_or("the IAM response does not identify the caller")?;
        identity.texts.insert(Str::new_static("entity_path"), Str::new(principal.path()));
        for tag in find(found, &["Tags"]).iter().flat_map(|tags| tags.children()) {
            // Expose only the tags listed in `IAMEntityTags`.
            if let Some(value) = identity.texts.get_mut(format!("entity_tags.{}", text(tag, "Key")).as_str())
            {
                *value = Str::new(text(tag, "Value"));
                identity
                    .lists
                    .entry(Str::new_static("entity_tags"))
                    .or_default()
                    .push(Str::new(text(tag, "Key")));
            }
        }
    }
    if !s.trusts(&principal) {
        let arn = if s.details { principal.full() } else { principal.short() };
        return Err(format!("IAM principal {arn} is not trusted"));
    }
    for (name, value) in [("entity_name", &principal.name), ("entity_id", &id), ("account_id", &account)] {
        identity.texts.insert(Str::new_static(name), Str::new(value));
    }
    Ok(identity)
}

/// Forwards the `GetUser` or `GetRole` request embedded in the STS request's headers, and returns the response.
async fn entity(
    request: &Signed,
    principal: &Principal,
    s: &Settings,
    fetch: &dyn Fetch,
) -> Result<String, String> {
    let entity_request = request.entity()?;
    entity_request.check_headers(&[])?;
    let (action, field) =
        if principal.kind == "user" { ("GetUser", "UserName") } else { ("GetRole", "RoleName") };
    entity_request.check_action(&[action], &[field])?;
    let iam = Service { name: "IAM", hosts: &["iam", "iam-fips"], endpoint: &s.iam_endpoint };
    send(&entity_request, &iam, s, fetch).await
}

/// Forwards a signed request, retrying on 5xx responses, and returns the XML body.
async fn send(
    request: &Signed,
    service: &Service<'_>,
    s: &Settings,
    fetch: &dyn Fetch,
) -> Result<String, String> {
    let name = service.name;
    let mut retries_left = s.retries.clamp(0, ATTEMPTS_MAX - 1);
    loop {
        let response = fetch.fetch(request.to(service)?).await;
        if retries_left > 0 && response.as_ref().is_ok_and(|response| response.status >= 500) {
            retries_left -= 1;
            continue;
        }
        let response = response.map_err(|e| format!("error making upstream request: {e}"))?;
        if response.status != 200 {
            return Err(format!("received error code {} from {name}", response.status));
        }
        let kind = response.content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        if !matches!(kind.as_str(), "text/xml" | "application/xml") {
            return Err(format!("body of {name} response is not XML: {kind:?}"));
        }
        return Ok(response.body);
    }
}
