//! Bodies of `/v1/acl/*`.

use crate::{
    decode::{
        DecodeError, Json, duration_value, fields, first_value, ignore, lenient_fields, opaque, str_list,
    },
    time::parse_rfc3339,
};
use types::{
    SecretToken, Str, Tenancy,
    acl::{
        AclGrants, AclLink, AclPolicy, AclRole, AuthMethod, BindingRule, NodeIdentity, ServiceIdentity,
        TemplatedPolicy, TokenWrite,
    },
    names::fold_id,
};

/// Like [`fields`], for an object with `Partition` and `Namespace`. Returns its tenancy, which defaults to that of the request.
pub(super) fn scoped_fields(
    v: &Json,
    wanted: &'static str,
    request: &Tenancy,
    mut read: impl FnMut(&str, &Json) -> Result<bool, DecodeError>,
) -> Result<Tenancy, DecodeError> {
    let (mut partition, mut namespace) = (Str::default(), Str::default());
    fields(v, wanted, |k, v| match k {
        "partition" => v.set_str(&mut partition),
        "namespace" => v.set_str(&mut namespace),
        _ => read(k, v),
    })?;
    Ok(request.named(&partition, &namespace))
}

/// Decodes a list of objects, replacing the content of `to`. If a key is repeated, its last list therefore wins, as in Consul.
fn each<T: Default>(
    v: &Json,
    wanted: &'static str,
    to: &mut Vec<T>,
    mut read: impl FnMut(&str, &Json, &mut T) -> Result<bool, DecodeError>,
) -> Result<bool, DecodeError> {
    to.clear();
    match v {
        Json::Null => Ok(true),
        Json::Array(items) => {
            for item in items {
                let mut one = T::default();
                fields(item, wanted, |k, v| read(k, v, &mut one))?;
                to.push(one);
            }
            Ok(true)
        }
        other => Err(DecodeError::Type { found: other.kind().to_owned(), wanted: "[]object" }),
    }
}

fn links(v: &Json, wanted: &'static str, to: &mut Vec<AclLink>) -> Result<bool, DecodeError> {
    each(v, wanted, to, |k, v, link| match k {
        "id" => v.set_str(&mut link.id).inspect(|_| link.id = fold_id(&link.id)),
        "name" => v.set_str(&mut link.name),
        _ => Ok(false),
    })
}

fn datacenters(v: &Json, to: &mut Vec<Str>) -> Result<bool, DecodeError> {
    *to = str_list(v)?.unwrap_or_default();
    Ok(true)
}

fn grants(k: &str, v: &Json, g: &mut AclGrants) -> Result<bool, DecodeError> {
    match k {
        "policies" => links(v, "structs.ACLTokenPolicyLink", &mut g.policies),
        "serviceidentities" => {
            each(v, "structs.ACLServiceIdentity", &mut g.services, |k, v, i: &mut ServiceIdentity| match k {
                "servicename" => v.set_str(&mut i.service),
                "datacenters" => datacenters(v, &mut i.datacenters),
                _ => Ok(false),
            })
        }
        "nodeidentities" => {
            each(v, "structs.ACLNodeIdentity", &mut g.nodes, |k, v, i: &mut NodeIdentity| match k {
                "nodename" => v.set_str(&mut i.node),
                "datacenter" => v.set_str(&mut i.datacenter),
                _ => Ok(false),
            })
        }
        "templatedpolicies" => {
            each(v, "structs.ACLTemplatedPolicy", &mut g.templated, |k, v, p: &mut TemplatedPolicy| match k {
                "templatename" => v.set_str(&mut p.template),
                "templatevariables" => variables(v, &mut p.name).map(|()| true),
                "datacenters" => datacenters(v, &mut p.datacenters),
                "templateid" => ignore(v),
                _ => Ok(false),
            })
        }
        _ => Ok(false),
    }
}

fn variables(v: &Json, name: &mut Str) -> Result<(), DecodeError> {
    fields(v, "structs.ACLTemplatedPolicyVariables", |k, v| match k {
        "name" => v.set_str(name),
        _ => Ok(false),
    })
}

/// Decodes a token. Its tenancy defaults to the request's.
///
/// # Errors
/// The body is malformed.
pub fn acl_token(body: &[u8], tenancy: &Tenancy) -> Result<TokenWrite, DecodeError> {
    let (mut w, mut expires) = (TokenWrite::default(), Str::default());
    w.token.tenancy = scoped_fields(&first_value(body)?, "api.ACLToken", tenancy, |k, v| match k {
        "accessorid" => v.set_str(&mut w.token.accessor),
        "secretid" => v.set_secret(&mut w.token.secret),
        "name" => v.set_str(&mut w.token.name),
        "description" => v.set_str(&mut w.token.description),
        "roles" => links(v, "structs.ACLTokenRoleLink", &mut w.token.roles),
        "local" => v.set_bool(&mut w.token.local),
        "authmethod" => v.set_str(&mut w.token.auth_method),
        "expirationttl" => duration_value(v).map(|ns| w.ttl_ns = ns).map(|()| true),
        "expirationtime" => v.set_str(&mut expires),
        "createtime" | "hash" | "createindex" | "modifyindex" | "authmethodnamespace" => ignore(v),
        k => grants(k, v, &mut w.token.grants),
    })?;
    // Clients send Go's zero time to mean no expiration.
    if !expires.is_empty() && !expires.starts_with("0001-01-01T00:00:00") {
        let at = parse_rfc3339(&expires).ok_or_else(|| {
            DecodeError::Syntax(format!("parsing time {expires:?}: not an RFC 3339 timestamp"))
        })?;
        w.token.expires_at_ms = Some(u64::try_from(at).unwrap_or(0));
    }
    Ok(w)
}

/// Decodes a policy.
///
/// # Errors
/// The body is malformed.
pub fn acl_policy(body: &[u8], tenancy: &Tenancy) -> Result<AclPolicy, DecodeError> {
    let mut p = AclPolicy::default();
    let tenancy = scoped_fields(&first_value(body)?, "api.ACLPolicy", tenancy, |k, v| match k {
        "id" => v.set_str(&mut p.id),
        "name" => v.set_str(&mut p.name),
        "description" => v.set_str(&mut p.description),
        "rules" => v.set_str(&mut p.rules),
        "datacenters" => datacenters(v, &mut p.datacenters),
        "hash" | "createindex" | "modifyindex" => ignore(v),
        _ => Ok(false),
    })?;
    Ok(AclPolicy { tenancy, ..p })
}

/// Decodes a role.
///
/// # Errors
/// The body is malformed.
pub fn acl_role(body: &[u8], tenancy: &Tenancy) -> Result<AclRole, DecodeError> {
    let mut r = AclRole::default();
    let tenancy = scoped_fields(&first_value(body)?, "api.ACLRole", tenancy, |k, v| match k {
        "id" => v.set_str(&mut r.id),
        "name" => v.set_str(&mut r.name),
        "description" => v.set_str(&mut r.description),
        "hash" | "createindex" | "modifyindex" => ignore(v),
        k => grants(k, v, &mut r.grants),
    })?;
    Ok(AclRole { tenancy, ..r })
}

/// Decodes an auth method.
///
/// # Errors
/// The body is malformed.
pub fn auth_method(body: &[u8], tenancy: &Tenancy) -> Result<AuthMethod, DecodeError> {
    let mut m = AuthMethod::default();
    let tenancy = scoped_fields(&first_value(body)?, "api.ACLAuthMethod", tenancy, |k, v| match k {
        "name" => v.set_str(&mut m.name),
        "type" => v.set_str(&mut m.kind),
        "displayname" => v.set_str(&mut m.display_name),
        "description" => v.set_str(&mut m.description),
        "maxtokenttl" => {
            m.max_token_ttl_ns = u64::try_from(duration_value(v)?).unwrap_or(0);
            Ok(true)
        }
        "tokenlocality" => v.set_str(&mut m.token_locality),
        "tokennameformat" => v.set_str(&mut m.token_name_format),
        "config" => opaque(v).map(|c| m.config = c).map(|()| true),
        "namespacerules" => {
            each(v, "api.ACLAuthMethodNamespaceRule", &mut m.namespace_rules, |k, v, rule| match k {
                "selector" => v.set_str(&mut rule.0),
                "bindnamespace" => v.set_str(&mut rule.1),
                _ => Ok(false),
            })
        }
        "createindex" | "modifyindex" => ignore(v),
        _ => Ok(false),
    })?;
    Ok(AuthMethod { tenancy, ..m })
}

/// Decodes a binding rule.
///
/// # Errors
/// The body is malformed.
pub fn binding_rule(body: &[u8], tenancy: &Tenancy) -> Result<BindingRule, DecodeError> {
    let mut r = BindingRule::default();
    let tenancy = scoped_fields(&first_value(body)?, "api.ACLBindingRule", tenancy, |k, v| match k {
        "id" => v.set_str(&mut r.id),
        "description" => v.set_str(&mut r.description),
        "authmethod" => v.set_str(&mut r.auth_method),
        "selector" => v.set_str(&mut r.selector),
        "bindtype" => v.set_str(&mut r.bind_type),
        "bindname" => v.set_str(&mut r.bind_name),
        "bindvars" => variables(v, &mut r.bind_var).map(|()| true),
        "createindex" | "modifyindex" => ignore(v),
        _ => Ok(false),
    })?;
    Ok(BindingRule { tenancy, ..r })
}

/// Decodes the optional secret of a bootstrap request.
///
/// # Errors
/// The body is malformed.
pub fn acl_bootstrap(body: &[u8]) -> Result<SecretToken, DecodeError> {
    let mut secret = SecretToken::default();
    if !body.is_empty() {
        fields(&first_value(body)?, "struct { BootstrapSecret string }", |k, v| match k {
            "bootstrapsecret" => v.set_secret(&mut secret),
            _ => Ok(false),
        })?;
    }
    Ok(secret)
}

/// Decodes the `name` variable for a templated policy preview.
///
/// # Errors
/// The body is malformed.
pub fn template_variables(body: &[u8]) -> Result<Str, DecodeError> {
    let mut name = Str::default();
    if !body.is_empty() {
        variables(&first_value(body)?, &mut name)?;
    }
    Ok(name)
}

/// One permission check of `/v1/internal/acl/authorize`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct AuthorizeQuestion {
    /// The resource type.
    pub resource: Str,
    /// The resource name.
    pub segment: Str,
    /// The access level.
    pub access: Str,
    /// Accessor ID of the token to check; `""` for the request's own token.
    pub accessor: Str,
}

fn question(k: &str, v: &Json, q: &mut AuthorizeQuestion) -> Result<bool, DecodeError> {
    match k {
        "resource" => v.set_str(&mut q.resource),
        "segment" => v.set_str(&mut q.segment),
        "access" => v.set_str(&mut q.access),
        "accessorid" => v.set_str(&mut q.accessor),
        "namespace" | "partition" | "allow" => ignore(v),
        _ => Ok(false),
    }
}

/// Decodes a single permission check.
///
/// # Errors
/// The body is malformed.
pub fn authorize_question(body: &[u8]) -> Result<AuthorizeQuestion, DecodeError> {
    let mut q = AuthorizeQuestion::default();
    fields(&first_value(body)?, "structs.ACLAuthorizationRequest", |k, v| question(k, v, &mut q))?;
    Ok(q)
}

/// Decodes a list of permission checks.
///
/// # Errors
/// The body is malformed.
pub fn authorize_questions(body: &[u8]) -> Result<Vec<AuthorizeQuestion>, DecodeError> {
    let mut out = Vec::new();
    each(&first_value(body)?, "structs.ACLAuthorizationRequest", &mut out, question)?;
    Ok(out)
}

/// A login request.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct LoginBody {
    /// The auth method.
    pub auth_method: Str,
    /// The credential that proves the caller's identity.
    pub bearer: SecretToken,
    /// Optional metadata, stored as JSON in the token's description.
    pub meta: std::collections::BTreeMap<Str, Str>,
}

/// Decodes a login request.
///
/// # Errors
/// The body is malformed.
pub fn login(body: &[u8]) -> Result<LoginBody, DecodeError> {
    let mut l = LoginBody::default();
    lenient_fields(&first_value(body)?, "structs.ACLLoginParams", |k, v| match k {
        "authmethod" => v.set_str(&mut l.auth_method),
        "bearertoken" => v.set_secret(&mut l.bearer),
        "meta" => {
            l.meta = crate::decode::str_map(v)?.unwrap_or_default();
            Ok(true)
        }
        _ => Ok(false),
    })?;
    Ok(l)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_of_two_lists_with_the_same_key_wins() {
        let lists = [
            ("Policies", "Name"),
            ("Roles", "Name"),
            ("ServiceIdentities", "ServiceName"),
            ("NodeIdentities", "NodeName"),
            ("TemplatedPolicies", "TemplateName"),
        ];
        let token =
            |fields: &str| acl_token(format!("{{{fields}}}").as_bytes(), &Tenancy::default()).unwrap();
        for (key, field) in lists {
            let first = format!(r#""{key}": [{{"{field}": "admin"}}]"#);
            for list in [&format!(r#"[{{"{field}": "web"}}]"#), "[]", "null"] {
                let last = format!(r#""{}": {list}"#, key.to_lowercase());
                assert_ne!(token(&first), token(&last));
                assert_eq!(token(&format!("{first}, {last}")), token(&last), "{last}");
            }
        }
    }
}
