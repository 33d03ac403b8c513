//! Encodes ACL objects.

use super::{
    strings,
    writer::{Array, Object, key},
};
use crate::{duration::GoDuration, time::rfc3339};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use sha2::{Digest as _, Sha256};
use std::sync::Arc;
use types::{
    SecretToken, Str, Tenancy,
    acl::{
        AclGrants, AclLink, AclPolicy, AclRole, AclToken, AuthMethod, BindingRule, NamespaceDefaults,
        Resolved, builtin::Template,
    },
    codec,
    record::RaftIndex,
};

/// Writes a content hash. Clients treat it as opaque and only compare it.
fn hash<T: serde::Serialize>(o: &mut Object<'_>, row: &T) {
    let bytes = codec::encode(row).unwrap_or_default();
    o.str(key!("Hash"), &STANDARD.encode(Sha256::digest(bytes)));
}

/// Writes a list of objects, and omits it if it is empty.
fn objects<T>(o: &mut Object<'_>, key: &[u8], items: &[T], fields: impl Fn(&mut Object<'_>, &T)) {
    if items.is_empty() {
        return;
    }
    let mut list = Array::open(o.value(key));
    for item in items {
        let mut one = Object::open(list.item());
        fields(&mut one, item);
        one.close();
    }
    list.close();
}

fn links(o: &mut Object<'_>, key: &[u8], links: &[AclLink]) {
    objects(o, key, links, |one, link| {
        one.str(key!("ID"), &link.id);
        one.str(key!("Name"), &link.name);
    });
}

fn datacenters(o: &mut Object<'_>, list: &[Str]) {
    if !list.is_empty() {
        strings(o.value(key!("Datacenters")), list);
    }
}

fn grants(o: &mut Object<'_>, g: &AclGrants) {
    objects(o, key!("ServiceIdentities"), &g.services, |one, i| {
        one.str(key!("ServiceName"), &i.service);
        datacenters(one, &i.datacenters);
    });
    objects(o, key!("NodeIdentities"), &g.nodes, |one, i| {
        one.str(key!("NodeName"), &i.node);
        one.str(key!("Datacenter"), &i.datacenter);
    });
    objects(o, key!("TemplatedPolicies"), &g.templated, |one, p| {
        if let Some(template) = Template::of_name(&p.template) {
            one.str(key!("TemplateID"), template.id);
        }
        one.str(key!("TemplateName"), &p.template);
        if !p.name.is_empty() {
            let mut variables = Object::open(one.value(key!("TemplateVariables")));
            variables.str(key!("name"), &p.name);
            variables.close();
        }
        datacenters(one, &p.datacenters);
    });
}

fn owner(o: &mut Object<'_>, tenancy: &Tenancy) {
    if !tenancy.is_default() {
        o.str(key!("Namespace"), tenancy.namespace());
        o.str(key!("Partition"), tenancy.partition());
    }
}

fn time(o: &mut Object<'_>, key: &[u8], ms: u64) {
    o.str(key, &rfc3339(i64::try_from(ms).unwrap_or(i64::MAX)));
}

fn token_fields(o: &mut Object<'_>, t: &AclToken) {
    o.str(key!("AccessorID"), &t.accessor);
    o.str(key!("SecretID"), t.secret.expose());
    o.str_omit(key!("Name"), &t.name);
    o.str(key!("Description"), &t.description);
    links(o, key!("Policies"), &t.grants.policies);
    links(o, key!("Roles"), &t.roles);
    grants(o, &t.grants);
    o.bool(key!("Local"), t.local);
    o.str_omit(key!("AuthMethod"), &t.auth_method);
    o.str_omit(key!("AuthMethodNamespace"), &t.auth_method_namespace);
    if let Some(at) = t.expires_at_ms {
        time(o, key!("ExpirationTime"), at);
    }
    time(o, key!("CreateTime"), t.created_at_ms);
    // Leave the token's secret out of the hash, which is also shown to callers who may not read the secret.
    hash(o, &AclToken { secret: SecretToken::default(), index: RaftIndex::default(), ..t.clone() });
    owner(o, &t.tenancy);
    o.index(t.index);
}

/// Encodes a token.
pub fn acl_token(out: &mut Vec<u8>, t: &AclToken) {
    let mut o = Object::open(out);
    token_fields(&mut o, t);
    o.close();
}

/// Encodes the bootstrap token, whose secret is repeated in the legacy `ID` field.
pub fn bootstrap_token(out: &mut Vec<u8>, t: &AclToken) {
    let mut o = Object::open(out);
    o.str(key!("ID"), t.secret.expose());
    token_fields(&mut o, t);
    o.close();
}

/// The additional data in an expanded token response.
pub struct Expansion<'a> {
    /// The token with its roles and policies, including the synthetic policies of its identities.
    pub resolved: &'a Resolved,
    /// The namespace defaults that apply to the token.
    pub namespace_defaults: &'a NamespaceDefaults,
    /// `acl.default_policy`.
    pub default_policy: &'a str,
    /// `acl.down_policy`.
    pub down_policy: &'a str,
    /// Name of the agent.
    pub agent: &'a str,
}

/// Encodes a token with all roles, policies and defaults that determine its permissions.
pub fn expanded_token(out: &mut Vec<u8>, t: &AclToken, e: &Expansion<'_>) {
    let mut o = Object::open(out);
    token_fields(&mut o, t);
    list(o.value(key!("ExpandedPolicies")), &e.resolved.policies, acl_policy);
    if e.resolved.roles.is_empty() {
        o.value(key!("ExpandedRoles")).extend_from_slice(b"null");
    } else {
        list(o.value(key!("ExpandedRoles")), &e.resolved.roles, acl_role);
    }
    let ids = |out: &mut Vec<u8>, links: &[AclLink]| match links {
        [] => out.extend_from_slice(b"null"),
        _ => strings(out, links.iter().map(|link| &link.id)),
    };
    ids(o.value(key!("NamespaceDefaultPolicyIDs")), &e.namespace_defaults.policies);
    ids(o.value(key!("NamespaceDefaultRoleIDs")), &e.namespace_defaults.roles);
    o.str(key!("AgentACLDefaultPolicy"), e.default_policy);
    o.str(key!("AgentACLDownPolicy"), e.down_policy);
    o.str(key!("ResolvedByAgent"), e.agent);
    o.close();
}

fn list<T>(out: &mut Vec<u8>, rows: &[Arc<T>], one: impl Fn(&mut Vec<u8>, &T)) {
    let mut list = Array::open(out);
    rows.iter().for_each(|row| one(list.item(), row));
    list.close();
}

/// Encodes a list of tokens.
pub fn acl_tokens(out: &mut Vec<u8>, rows: &[Arc<AclToken>]) {
    list(out, rows, acl_token);
}

/// Encodes a policy.
pub fn acl_policy(out: &mut Vec<u8>, p: &AclPolicy) {
    let mut o = Object::open(out);
    o.str(key!("ID"), &p.id);
    o.str(key!("Name"), &p.name);
    o.str(key!("Description"), &p.description);
    o.str(key!("Rules"), &p.rules);
    datacenters(&mut o, &p.datacenters);
    hash(&mut o, &AclPolicy { index: RaftIndex::default(), ..p.clone() });
    owner(&mut o, &p.tenancy);
    o.index(p.index);
    o.close();
}

/// Encodes a list of policies, without their rules.
pub fn acl_policies(out: &mut Vec<u8>, rows: &[Arc<AclPolicy>]) {
    list(out, rows, |out, p| {
        let mut o = Object::open(out);
        o.str(key!("ID"), &p.id);
        o.str(key!("Name"), &p.name);
        o.str(key!("Description"), &p.description);
        match p.datacenters.as_slice() {
            [] => o.value(key!("Datacenters")).extend_from_slice(b"null"),
            some => strings(o.value(key!("Datacenters")), some),
        }
        hash(&mut o, &AclPolicy { index: RaftIndex::default(), ..p.clone() });
        owner(&mut o, &p.tenancy);
        o.index(p.index);
        o.close();
    });
}

/// Encodes a role.
pub fn acl_role(out: &mut Vec<u8>, r: &AclRole) {
    let mut o = Object::open(out);
    o.str(key!("ID"), &r.id);
    o.str(key!("Name"), &r.name);
    o.str(key!("Description"), &r.description);
    links(&mut o, key!("Policies"), &r.grants.policies);
    grants(&mut o, &r.grants);
    hash(&mut o, &AclRole { index: RaftIndex::default(), ..r.clone() });
    owner(&mut o, &r.tenancy);
    o.index(r.index);
    o.close();
}

/// Encodes a list of roles.
pub fn acl_roles(out: &mut Vec<u8>, rows: &[Arc<AclRole>]) {
    list(out, rows, acl_role);
}

fn method_fields(o: &mut Object<'_>, m: &AuthMethod, config: bool) {
    if m.max_token_ttl_ns > 0 {
        let ttl = GoDuration(i64::try_from(m.max_token_ttl_ns).unwrap_or(i64::MAX));
        o.str(key!("MaxTokenTTL"), &ttl.to_string());
    }
    o.str(key!("Name"), &m.name);
    o.str(key!("Type"), &m.kind);
    o.str_omit(key!("DisplayName"), &m.display_name);
    o.str_omit(key!("Description"), &m.description);
    o.str_omit(key!("TokenLocality"), &m.token_locality);
    o.str_omit(key!("TokenNameFormat"), &m.token_name_format);
    if config {
        let text = m.config.as_ref().map_or("{}", |c| c.as_json_text());
        o.value(key!("Config")).extend_from_slice(text.as_bytes());
        objects(o, key!("NamespaceRules"), &m.namespace_rules, |rule, (selector, namespace)| {
            rule.str(key!("Selector"), selector);
            rule.str(key!("BindNamespace"), namespace);
        });
    }
    owner(o, &m.tenancy);
    o.index(m.index);
}

/// Encodes an auth method.
pub fn auth_method(out: &mut Vec<u8>, m: &AuthMethod) {
    let mut o = Object::open(out);
    method_fields(&mut o, m, true);
    o.close();
}

/// Encodes a list of auth methods, without their `Config`.
pub fn auth_methods(out: &mut Vec<u8>, rows: &[Arc<AuthMethod>]) {
    list(out, rows, |out, m| {
        let mut o = Object::open(out);
        method_fields(&mut o, m, false);
        o.close();
    });
}

/// Encodes a binding rule.
pub fn binding_rule(out: &mut Vec<u8>, r: &BindingRule) {
    let mut o = Object::open(out);
    o.str(key!("ID"), &r.id);
    o.str(key!("Description"), &r.description);
    o.str(key!("AuthMethod"), &r.auth_method);
    o.str(key!("Selector"), &r.selector);
    o.str(key!("BindType"), &r.bind_type);
    o.str(key!("BindName"), &r.bind_name);
    if !r.bind_var.is_empty() {
        let mut variables = Object::open(o.value(key!("BindVars")));
        variables.str(key!("name"), &r.bind_var);
        variables.close();
    }
    owner(&mut o, &r.tenancy);
    o.index(r.index);
    o.close();
}

/// Encodes a list of binding rules.
pub fn binding_rules(out: &mut Vec<u8>, rows: &[Arc<BindingRule>]) {
    list(out, rows, binding_rule);
}

/// Encodes the definition of a templated policy.
pub fn template(out: &mut Vec<u8>, t: &Template) {
    let mut o = Object::open(out);
    o.str(key!("TemplateName"), t.name);
    o.str(key!("Schema"), t.schema());
    o.str(key!("Template"), t.text());
    o.str(key!("Description"), t.description);
    o.close();
}
