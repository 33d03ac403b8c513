//! Converts ACL objects.
//!
//! If a policy cannot be converted, everything that links to it is dropped too: its roles, their tokens, and the auth methods that can bind
//! them. Dropping only the policy could widen access, because it may deny what another policy allows.

use crate::{
    Result,
    convert::{CheckAuthMethod, Output},
    value::Value,
};
use catalog::snapshot::Row;
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str, Tenancy,
    acl::{
        ANONYMOUS, AclCommand, AclGrants, AclLink, AclPolicy, AclRole, AclToken, AuthMethod, BindingRule,
        GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY, TokenPurpose, TokenWrite, builtin,
    },
    names::fold,
};

/// The ID of the deny-all policy that the anonymous token gets if it cannot be converted.
const DENY_ALL: &str = "ffffffff-ffff-ffff-ffff-ffffffffffff";
const LINKS_LOST: &str = "it links a policy or role that cannot be restored";

type Checked<T> = std::result::Result<T, String>;

/// The ACL policies or roles that cannot be converted.
#[derive(Default)]
struct Lost {
    ids: BTreeSet<Str>,
    names: BTreeSet<Str>,
}

impl Lost {
    fn add(&mut self, id: &str, name: &str) {
        self.ids.insert(fold(id));
        self.names.insert(fold(name));
    }

    fn is_linked(&self, links: &[AclLink]) -> bool {
        links.iter().any(|link| self.ids.contains(&link.id))
    }

    /// Whether a binding rule's `BindName` could resolve to a dropped policy or role.
    fn can_be_bound(&self, name: &str) -> bool {
        match name.split_once("${") {
            Some((prefix, _)) => {
                let prefix = fold(prefix);
                self.names
                    .range(prefix.clone()..)
                    .next()
                    .is_some_and(|name| name.starts_with(prefix.as_str()))
            }
            None => self.names.contains(&fold(name)),
        }
    }
}

#[derive(Default)]
pub(crate) struct Access {
    tokens: Vec<AclToken>,
    roles: Vec<AclRole>,
    methods: Vec<AuthMethod>,
    /// Binding rules, keyed by the case-folded name of their auth method.
    rules: BTreeMap<(Tenancy, Str), Vec<Checked<BindingRule>>>,
    lost_policies: Lost,
    lost_roles: Lost,
    lost_anonymous: bool,
}

/// Validates an ACL object as a write would.
fn check(mut command: AclCommand) -> Checked<()> {
    acl::objects::prepare(&mut command, 0).map_err(|e| e.to_string())
}

/// Normalizes links to their IDs, because Consul resolves links only by ID, ignoring case.
fn by_id(links: &mut [AclLink]) {
    for link in links {
        *link = AclLink { id: fold(&link.id), name: Str::default() };
    }
}

fn same_rules(a: &str, b: &str) -> bool {
    let read = |text| acl::rules::read(text, &Tenancy::default()).map(|read| read.rules);
    matches!((read(a), read(b)), (Ok(a), Ok(b)) if a.len() == b.len() && b.iter().all(|rule| a.contains(rule)))
}

impl Access {
    pub(crate) fn token(&mut self, mut record: Value, out: &mut Output<'_>) -> Result<()> {
        // Ignore the legacy `Type` field that older Consul versions store. It still matters only on a management token that does not link
        // the `global-management` policy.
        let is_management = |link: &Value| link.text("ID").is_ok_and(|id| id == GLOBAL_MANAGEMENT);
        if record.text("Type")? != "management" || record.list("Policies")?.iter().any(is_management) {
            record.take("Type");
        }
        let record = &record;
        let (index, created_at_ms) = (out.index_of(record)?, record.time_ms("CreateTime")?.unsigned_abs());
        let auth_method_namespace = record.text("AuthMethodNamespace")?;
        let read = api::request::acl_token(&record.body(), &Tenancy::default()).map_err(|e| e.to_string());
        let read = read.and_then(|TokenWrite { token, .. }| {
            if token.accessor.is_empty() || token.secret.is_empty() {
                return Err("it has no AccessorID or SecretID".to_owned());
            }
            let write = TokenWrite { token: token.clone(), purpose: TokenPurpose::Update, ttl_ns: 0 };
            check(AclCommand::TokenSet(Box::new(write))).map(|()| token)
        });
        match read {
            Ok(mut token) => {
                by_id(&mut token.grants.policies);
                by_id(&mut token.roles);
                self.tokens.push(AclToken { created_at_ms, auth_method_namespace, index, ..token });
            }
            Err(reason) => self.lose_token(&record.tenancy()?, &record.text("AccessorID")?, &reason, out),
        }
        Ok(())
    }

    fn lose_token(&mut self, tenancy: &Tenancy, accessor: &str, reason: &str, out: &mut Output<'_>) {
        self.lost_anonymous |= accessor == ANONYMOUS;
        let outcome = if accessor == ANONYMOUS { "the anonymous token is denied everything: " } else { "" };
        out.losses.add("ACL token", tenancy, accessor, format!("{outcome}{reason}"));
    }

    pub(crate) fn policy(&mut self, mut record: Value, out: &mut Output<'_>) -> Result<()> {
        // Older Consul versions store a rule syntax version, where 0 means the current syntax.
        if record.int::<u64>("Syntax")? == 0 {
            record.take("Syntax");
        }
        let record = &record;
        let index = out.index_of(record)?;
        let read = api::request::acl_policy(&record.body(), &Tenancy::default()).map_err(|e| e.to_string());
        let read = read.and_then(|mut policy| {
            // Replace outdated rules of a built-in policy, as a Consul upgrade also does.
            if let Some(own) =
                builtin::policy(&policy.id).filter(|own| !same_rules(&policy.rules, &own.rules))
            {
                policy.rules = own.rules;
            }
            let read = acl::rules::read(&policy.rules, &policy.tenancy).map_err(|e| e.to_string())?;
            if read.has_tenancy_blocks && !record.is_enterprise() {
                return Err(
                    "its namespace or partition blocks, which Consul ignores, would take effect".to_owned()
                );
            }
            check(AclCommand::PolicySet { policy: Box::new(policy.clone()), create: true }).map(|()| policy)
        });
        match read {
            Ok(policy) => out.add(Row::Policy(AclPolicy { id: fold(&policy.id), index, ..policy }))?,
            Err(reason) => {
                let name = record.text("Name")?;
                self.lost_policies.add(&record.text("ID")?, &name);
                out.losses.add("ACL policy", &record.tenancy()?, &name, reason);
            }
        }
        Ok(())
    }

    pub(crate) fn role(&mut self, record: &Value, out: &mut Output<'_>) -> Result<()> {
        let index = out.index_of(record)?;
        let read = api::request::acl_role(&record.body(), &Tenancy::default()).map_err(|e| e.to_string());
        let read = read.and_then(|role| {
            check(AclCommand::RoleSet { role: Box::new(role.clone()), create: true }).map(|()| role)
        });
        match read {
            Ok(mut role) => {
                by_id(&mut role.grants.policies);
                self.roles.push(AclRole { id: fold(&role.id), index, ..role });
            }
            Err(reason) => {
                let name = record.text("Name")?;
                self.lost_roles.add(&record.text("ID")?, &name);
                out.losses.add("ACL role", &record.tenancy()?, &name, reason);
            }
        }
        Ok(())
    }

    pub(crate) fn auth_method(&mut self, record: &Value, out: &mut Output<'_>) -> Result<()> {
        let index = out.index_of(record)?;
        match api::request::auth_method(&record.body(), &Tenancy::default()) {
            Ok(method) => self.methods.push(AuthMethod { index, ..method }),
            Err(error) => out.losses.add("Auth method", &record.tenancy()?, &record.text("Name")?, error),
        }
        Ok(())
    }

    pub(crate) fn binding_rule(&mut self, record: &Value, out: &mut Output<'_>) -> Result<()> {
        let (index, id) = (out.index_of(record)?, record.text("ID")?);
        let rule = match api::request::binding_rule(&record.body(), &Tenancy::default()) {
            Ok(rule) => Ok(BindingRule { index, ..rule }),
            Err(error) => {
                out.losses.add("Binding rule", &record.tenancy()?, &id, error);
                Err(format!("its binding rule {id} cannot be restored"))
            }
        };
        self.rules.entry((record.tenancy()?, fold(&record.text("AuthMethod")?))).or_default().push(rule);
        Ok(())
    }

    pub(crate) fn finish(mut self, check_method: CheckAuthMethod, out: &mut Output<'_>) -> Result<()> {
        for role in std::mem::take(&mut self.roles) {
            if self.lost_policies.is_linked(&role.grants.policies) {
                self.lost_roles.add(&role.id, &role.name);
                out.losses.add("ACL role", &role.tenancy, &role.name, LINKS_LOST);
            } else {
                out.add(Row::Role(role))?;
            }
        }
        for token in std::mem::take(&mut self.tokens) {
            if self.lost_policies.is_linked(&token.grants.policies) || self.lost_roles.is_linked(&token.roles)
            {
                self.lose_token(&token.tenancy, &token.accessor, LINKS_LOST, out);
            } else {
                out.add(Row::Token(token))?;
            }
        }
        if self.lost_anonymous {
            deny_anonymous(out)?;
        }
        for method in std::mem::take(&mut self.methods) {
            let key = (method.tenancy.clone(), fold(&method.name));
            let rules: Checked<Vec<_>> = self.rules.get(&key).into_iter().flatten().cloned().collect();
            let checked = rules.and_then(|rules| {
                check_method(&method, &rules)?;
                match rules.iter().find(|rule| self.can_bind_lost(rule)) {
                    Some(rule) => Err(format!(
                        "its binding rule {} can bind a policy or role that cannot be restored",
                        rule.id
                    )),
                    None => Ok(rules),
                }
            });
            match checked {
                Ok(rules) => {
                    self.rules.remove(&key);
                    for rule in rules {
                        out.add(Row::BindingRule(BindingRule { auth_method: method.name.clone(), ..rule }))?;
                    }
                    out.add(Row::AuthMethod(method))?;
                }
                Err(reason) => out.losses.add("Auth method", &method.tenancy, &method.name, reason),
            }
        }
        for rule in self.rules.into_values().flatten().flatten() {
            out.losses.add("Binding rule", &rule.tenancy, &rule.id, "its auth method cannot be restored");
        }
        Ok(())
    }

    fn can_bind_lost(&self, rule: &BindingRule) -> bool {
        match rule.bind_type.as_str() {
            "policy" => self.lost_policies.can_be_bound(&rule.bind_name),
            "role" => self.lost_roles.can_be_bound(&rule.bind_name),
            _ => false,
        }
    }
}

/// Links the anonymous token to a deny-all policy. The token cannot be dropped, and without a policy it would get the ACL default.
fn deny_anonymous(out: &mut Output<'_>) -> Result<()> {
    let (id, index) = (Str::new_static(DENY_ALL), out.raft_index(1, 1)?);
    let rules =
        builtin::policy(GLOBAL_READ_ONLY).unwrap_or_default().rules.replace("\"read\"", "\"deny\"").into();
    out.add(Row::Policy(AclPolicy {
        id: id.clone(),
        name: "restore-deny-all".into(),
        rules,
        index,
        ..AclPolicy::default()
    }))?;
    out.add(Row::Token(AclToken {
        accessor: ANONYMOUS.into(),
        secret: types::SecretToken::new(types::acl::ANONYMOUS_SECRET),
        description: "Anonymous Token".into(),
        grants: AclGrants { policies: vec![AclLink { id, name: Str::default() }], ..AclGrants::default() },
        index,
        ..AclToken::default()
    }))
}
