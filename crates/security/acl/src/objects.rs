//! Validates a token, policy or role in isolation. Checks against other objects, such as duplicate names and dangling links, happen
//! when the command is applied.
//!
//! The leader calls [`prepare`] before proposing, so timestamps come from the leader's clock.

use crate::rules;
use api::duration::GoDuration;
use catalog::Store;
use std::collections::{BTreeMap, BTreeSet};
use types::{
    RequestError, Str, Tenancy,
    acl::{
        AclCommand, AclGrants, AclPolicy, AclRole, GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY, RESERVED_PREFIX,
        TOKEN_LIFE_MIN_MS, TokenPurpose, TokenWrite,
        builtin::{IDENTITY_NAMES, Template, is_identity_name},
    },
    text::is_uuid,
};

/// Maximum length of a policy name.
const NAME_MAX: usize = 128;
const ROLE_NAME_MAX: usize = 256;

fn refuse(text: impl Into<String>) -> RequestError {
    RequestError::Refused(Str::from(text.into()))
}

/// Sets an update's partition and namespace to the stored object's, because an update cannot move an object.
pub fn pin_tenancy(store: &Store, command: &mut AclCommand) {
    if let AclCommand::TokenSet(write) = command {
        if let Some(stored) = store.acl_token(&write.token.accessor)
            && write.purpose == TokenPurpose::Update
        {
            write.token.tenancy = stored.tenancy.clone();
        }
    } else if let AclCommand::PolicySet { policy, .. } = command {
        if let Some(stored) = store.acl_policy(&policy.id) {
            policy.tenancy = stored.tenancy.clone();
        }
    } else if let AclCommand::RoleSet { role, .. } = command
        && let Some(stored) = store.acl_role(&role.id)
    {
        role.tenancy = stored.tenancy.clone();
    }
}

/// Validates a command, and converts a TTL to an absolute expiration time.
///
/// # Errors
/// The command is invalid. The messages match Consul's.
pub fn prepare(command: &mut AclCommand, now_ms: u64) -> Result<(), RequestError> {
    match command {
        AclCommand::TokenSet(write) => token(write, now_ms),
        AclCommand::PolicySet { policy, .. } => check_policy(policy),
        AclCommand::RoleSet { role, .. } => check_role(role).map(|()| merge_duplicates(&mut role.grants)),
        AclCommand::Bootstrap { accessor, secret, .. } => {
            uuid(accessor, "AccessorID").and_then(|()| uuid(secret.expose(), "SecretID"))
        }
        AclCommand::EnsureManagement { .. }
        | AclCommand::ServerSecret(_)
        | AclCommand::TokenDelete { .. }
        | AclCommand::Logout { .. }
        | AclCommand::TokensExpire { .. }
        | AclCommand::PolicyDelete { .. }
        | AclCommand::RoleDelete { .. }
        | AclCommand::AuthMethodSet { .. }
        | AclCommand::AuthMethodDelete { .. }
        | AclCommand::BindingRuleSet { .. }
        | AclCommand::BindingRuleDelete { .. }
        | AclCommand::Replicate(_) => Ok(()),
    }
}

fn uuid(text: &str, field: &str) -> Result<(), RequestError> {
    if !is_uuid(text) {
        return Err(refuse(format!("Invalid Token: {field} - not a valid UUID")));
    }
    if text.starts_with(RESERVED_PREFIX) {
        let text = format!("Invalid Token: {field} - UUIDs with the prefix {RESERVED_PREFIX:?} are reserved");
        return Err(refuse(text));
    }
    Ok(())
}

fn token(write: &mut TokenWrite, now_ms: u64) -> Result<(), RequestError> {
    let token = &mut write.token;
    if write.purpose != TokenPurpose::Update {
        uuid(&token.accessor, "AccessorID")?;
        uuid(token.secret.expose(), "SecretID")?;
        if write.purpose == TokenPurpose::Create && !token.auth_method.is_empty() {
            return Err(refuse("AuthMethod field is disallowed outside of login"));
        }
    }
    if write.ttl_ns != 0 {
        if token.expires_at_ms.is_some() {
            return Err(refuse("Token Expiration TTL and Expiration Time cannot both be set"));
        }
        let Ok(ttl) = u64::try_from(write.ttl_ns) else {
            let ttl = GoDuration(write.ttl_ns);
            return Err(refuse(format!("Token Expiration TTL '{ttl}' should be > 0")));
        };
        token.expires_at_ms = Some(now_ms.saturating_add(ttl / 1_000_000));
    }
    if let Some(at) = token.expires_at_ms
        && write.purpose == TokenPurpose::Create
    {
        let Some(left) = at.checked_sub(now_ms) else {
            return Err(refuse("ExpirationTime cannot be before CreateTime"));
        };
        if left < TOKEN_LIFE_MIN_MS {
            let left = GoDuration(i64::try_from(left * 1_000_000).unwrap_or(i64::MAX));
            return Err(refuse(format!(
                "ExpirationTime cannot be less than 1m0s in the future (was {left})"
            )));
        }
    }
    write.ttl_ns = 0;
    let mut checked = token.grants.clone();
    if write.purpose == TokenPurpose::Login {
        // Validate a copy whose node names are lowercased and have no dots. `auto_config` issues tokens for real nodes, whose names would
        // otherwise fail validation.
        for identity in &mut checked.nodes {
            identity.node = identity.node.to_ascii_lowercase().replace('.', "-").into();
        }
    }
    grants(&checked, &token.tenancy, token.local, "token")?;
    merge_duplicates(&mut token.grants);
    Ok(())
}

/// Deduplicates identities and templated policies, keeping each first occurrence. The permissions stay the same.
fn merge_duplicates(grants: &mut AclGrants) {
    fn keep_first<T: Clone + Ord>(items: &mut Vec<T>) {
        let mut seen = BTreeSet::new();
        items.retain(|item| seen.insert(item.clone()));
    }
    // The datacenters of each service identity; `None` means all datacenters.
    let mut scopes = BTreeMap::<Str, Option<BTreeSet<Str>>>::new();
    for identity in &grants.services {
        match scopes.entry(identity.service.clone()).or_insert_with(|| Some(BTreeSet::new())) {
            Some(datacenters) if !identity.datacenters.is_empty() => {
                datacenters.extend(identity.datacenters.iter().cloned());
            }
            scope => *scope = None,
        }
    }
    grants.services.retain_mut(|identity| {
        let Some(scope) = scopes.remove(&identity.service) else { return false };
        identity.datacenters = scope.into_iter().flatten().collect();
        true
    });
    keep_first(&mut grants.nodes);
    keep_first(&mut grants.templated);
}

fn grants(grants: &AclGrants, tenancy: &Tenancy, local: bool, object_kind: &str) -> Result<(), RequestError> {
    let writes_node =
        !grants.nodes.is_empty() || grants.templated.iter().any(|p| p.template == "builtin/node");
    if writes_node && tenancy.namespace() != "default" {
        return Err(refuse(format!(
            "Node identities are allowed only in the default namespace, and this {object_kind} is in {:?}",
            tenancy.namespace()
        )));
    }
    let named = |name: &str| if object_kind == "token" { format!(" {name:?}") } else { String::new() };
    for identity in &grants.services {
        if identity.service.is_empty() {
            return Err(refuse(format!(
                "Service identity is missing the service name field on this {object_kind}"
            )));
        }
        if local && !identity.datacenters.is_empty() {
            return Err(refuse(format!(
                "Service identity {:?} cannot specify a list of datacenters on a local token",
                identity.service.as_str()
            )));
        }
        if !is_identity_name(&identity.service) {
            let name = named(&identity.service);
            return Err(refuse(format!("Service identity{name} has an invalid name. {IDENTITY_NAMES}")));
        }
    }
    for identity in &grants.nodes {
        let missing = match (identity.node.is_empty(), identity.datacenter.is_empty()) {
            (true, _) => "node name",
            (_, true) => "datacenter",
            _ if is_identity_name(&identity.node) => continue,
            _ => return Err(refuse(format!("Node identity has an invalid name. {IDENTITY_NAMES}"))),
        };
        return Err(refuse(format!("Node identity is missing the {missing} field on this {object_kind}")));
    }
    for policy in &grants.templated {
        let Some(template) = Template::of_name(&policy.template) else {
            return Err(refuse(if object_kind == "token" {
                format!("no such ACL templated policy with Name {:?}", policy.template.as_str())
            } else {
                format!(
                    "templated policy with an invalid templated name: {} for this {object_kind}",
                    policy.template
                )
            }));
        };
        if template.has_name && policy.name.is_empty() {
            let reason = "1 error occurred:\n\t* Invalid type. Expected: object, given: null\n\n";
            return Err(refuse(format!("encountered {object_kind} with invalid templated policy: {reason}")));
        }
        template.check(&policy.name).map_err(|reason| {
            refuse(format!("validation error for templated policy {:?}: {reason}", template.name))
        })?;
    }
    Ok(())
}

fn is_word(b: u8) -> bool {
    b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_')
}

fn check_policy(policy: &AclPolicy) -> Result<(), RequestError> {
    let bad = |reason: &str| Err(refuse(format!("Invalid Policy: {reason}")));
    let name = policy.name.as_str();
    let builtin = [GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY].contains(&policy.id.as_str());
    if name.is_empty() {
        return bad("no Name is set");
    }
    if !builtin {
        if name.starts_with('/') || name.starts_with("builtin/") {
            return bad("invalid Name. Names cannot be prefixed with '/' or 'builtin/'");
        }
        if name.len() > NAME_MAX {
            return bad("invalid Name. Length must be greater than 0 and less than 128");
        }
        let slashes = name.bytes().filter(|b| *b == b'/').count();
        if slashes > 1 || name.ends_with('/') || !name.bytes().all(|b| is_word(b) || b == b'/') {
            return bad("invalid Name. Only alphanumeric characters, a single '/', '-' and '_' are allowed");
        }
    }
    let read = rules::read(&policy.rules, &policy.tenancy).map_err(|e| refuse(e.to_string()))?;
    read.outside.first().map_or(Ok(()), |text| bad(text))
}

fn check_role(role: &AclRole) -> Result<(), RequestError> {
    let name = role.name.as_str();
    if name.is_empty() {
        return Err(refuse("Invalid Role: no Name is set"));
    }
    let invalid = "Invalid Role: invalid Name. Only alphanumeric characters, '-' and '_' are allowed";
    if !name.bytes().all(is_word) {
        return Err(refuse(invalid));
    }
    if name.len() > ROLE_NAME_MAX {
        return Err(refuse(format!(
            "{invalid}, and at most {ROLE_NAME_MAX} of them; this name has {}",
            name.len()
        )));
    }
    grants(&role.grants, &role.tenancy, false, "role")
}
