//! Principals of AWS. Who logs in sends requests to AWS that they have signed, and the server sends them on: AWS says whose
//! signature it is.
//!
//! What is sent on is written by whoever logs in. So it goes to nobody but AWS, or the place that the operator names; it asks
//! nothing but who they are; and the answer counts only in the form that AWS has for it.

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

/// Attempts at one request.
const ATTEMPTS_MAX: i64 = 5;

/// Settings of a method.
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
                return Err(format!("{name} is no URL"));
            }
        }
        Ok(s)
    }

    /// What will be known of anybody, without values.
    pub(crate) fn blank(&self) -> Identity {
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

/// Asks AWS who somebody is.
///
/// # Errors
/// The texts that clients know.
pub(crate) async fn identify(s: &Settings, bearer: &str, fetch: &dyn Fetch) -> Result<Identity, String> {
    let request = Signed::of_bearer(bearer)?;
    request.check_headers(&s.allowed_headers)?;
    if !s.server_id.is_empty() {
        request.has_signed(SERVER_ID, &s.server_id)?;
    }
    let sts = Service { name: "STS", hosts: &["sts", "sts-fips"], endpoint: &s.sts_endpoint };
    request.asks(&["GetCallerIdentity"], &[])?;
    let answer = send(&request, &sts, s, fetch).await?;
    let document = parse(&answer).map_err(|e| e.to_string())?;
    let told = find(document.root(), &["GetCallerIdentityResponse", "GetCallerIdentityResult"])
        .ok_or("STS says nothing of the caller")?;
    let arn = text(told, "Arn");
    let mut principal =
        Principal::read(arn).ok_or_else(|| format!("the caller is neither a user nor a role: {arn:?}"))?;
    // Behind the colon is the name of a session.
    let id = text(told, "UserId").split(':').next().unwrap_or_default().to_owned();
    let account = text(told, "Account").to_owned();
    if id.is_empty() || account != principal.account {
        return Err("STS says nothing of the caller".to_owned());
    }
    let mut known = s.blank();
    if s.details {
        let answer = entity(&request, &principal, s, fetch).await?;
        let document = parse(&answer).map_err(|e| e.to_string())?;
        let (path, id_name) = match principal.kind {
            "user" => (["GetUserResponse", "GetUserResult", "User"], "UserId"),
            _ => (["GetRoleResponse", "GetRoleResult", "Role"], "RoleId"),
        };
        let found = find(document.root(), &path).ok_or("IAM says nothing of the caller")?;
        if text(found, id_name) != id {
            return Err("unique id mismatch in login token".to_owned());
        }
        principal = Principal::read(text(found, "Arn")).ok_or("IAM says nothing of the caller")?;
        known.texts.insert(Str::new_static("entity_path"), Str::new(principal.path()));
        for tag in find(found, &["Tags"]).iter().flat_map(|tags| tags.children()) {
            // Only those that the method names are known.
            if let Some(value) = known.texts.get_mut(format!("entity_tags.{}", text(tag, "Key")).as_str()) {
                *value = Str::new(text(tag, "Value"));
                known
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
        known.texts.insert(Str::new_static(name), Str::new(value));
    }
    Ok(known)
}

/// What IAM says of the caller, by the request that came in the headers of the first.
async fn entity(
    request: &Signed,
    principal: &Principal,
    s: &Settings,
    fetch: &dyn Fetch,
) -> Result<String, String> {
    let second = request.entity()?;
    second.check_headers(&[])?;
    let (action, field) =
        if principal.kind == "user" { ("GetUser", "UserName") } else { ("GetRole", "RoleName") };
    second.asks(&[action], &[field])?;
    let iam = Service { name: "IAM", hosts: &["iam", "iam-fips"], endpoint: &s.iam_endpoint };
    send(&second, &iam, s, fetch).await
}

/// Sends a signed request on, again while AWS fails. Answers its XML.
async fn send(
    request: &Signed,
    service: &Service<'_>,
    s: &Settings,
    fetch: &dyn Fetch,
) -> Result<String, String> {
    let name = service.name;
    let mut left = s.retries.clamp(0, ATTEMPTS_MAX - 1);
    loop {
        let answer = fetch.fetch(request.to(service)?).await;
        if left > 0 && answer.as_ref().is_ok_and(|answer| answer.status >= 500) {
            left -= 1;
            continue;
        }
        let answer = answer.map_err(|e| format!("error making upstream request: {e}"))?;
        if answer.status != 200 {
            return Err(format!("received error code {} from {name}", answer.status));
        }
        let kind = answer.content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        if !matches!(kind.as_str(), "text/xml" | "application/xml") {
            return Err(format!("body of {name} response is not XML: {kind:?}"));
        }
        return Ok(answer.body);
    }
}
