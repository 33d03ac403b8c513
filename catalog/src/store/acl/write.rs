//! Applies ACL commands. Each row's own fields were validated before proposing.

use super::{AclTable, anonymous};
use crate::{
    changes::{ApplyCtx, ChangeSet},
    topic::{AclTopic, Topic},
};
use std::{collections::BTreeSet, sync::Arc};
use types::{
    SecretToken, Str, Tenancy,
    acl::{
        ANONYMOUS, AclCommand, AclGrants, AclLink, AclPolicy, AclReplica, AclRole, AclToken, AuthMethod,
        BOOTSTRAP_DESCRIPTION, BindingRule, NodeIdentity, NodeToken, TemplatedPolicy, TokenPurpose,
        TokenWrite, builtin,
    },
    error::text::{
        NO_AUTH_METHOD_TO_DELETE, NO_BINDING_RULE_TO_DELETE, NO_POLICY_TO_DELETE, NO_ROLE_TO_DELETE,
        NO_TOKEN_TO_DELETE, bootstrap_closed,
    },
    format::Rules,
    record::RaftIndex,
};

type WriteResult = Result<(), Str>;

fn reject<T>(text: String) -> Result<T, Str> {
    Err(Str::from(text))
}

fn touch_linked(id: &Str, changes: &mut ChangeSet) {
    changes.touch(Topic::Acl(AclTopic::Linked(id.clone())));
}

fn deduplicate(links: &mut Vec<AclLink>, rules: Rules) {
    if rules == Rules::Original {
        links.sort();
    }
    let mut seen = BTreeSet::new();
    links.retain(|link| seen.insert(link.id.clone()));
}

impl AclTable {
    /// Applies an ACL command.
    ///
    /// # Errors
    /// The message for the client, in Consul's wording.
    pub fn apply(
        &mut self,
        ctx: &ApplyCtx,
        command: &AclCommand,
        rules: Rules,
        changes: &mut ChangeSet,
    ) -> WriteResult {
        let index = ctx.index;
        match command {
            AclCommand::Bootstrap { accessor, secret, reset } => {
                let bootstrap_index = self.state.bootstrapped;
                match reset {
                    _ if bootstrap_index == 0 => {}
                    None => {
                        return reject(bootstrap_closed(bootstrap_index));
                    }
                    Some(given) if *given != bootstrap_index => {
                        return reject(format!(
                            "Invalid bootstrap reset index (specified {given}, reset index: {bootstrap_index})"
                        ));
                    }
                    Some(_) => {}
                }
                if self.token_by_secret(secret.expose()).is_some() {
                    return Err(
                        "Provided token cannot be used because a token with that secret already exists."
                            .into(),
                    );
                }
                self.add_management(ctx, accessor, secret, BOOTSTRAP_DESCRIPTION, changes);
                self.state.bootstrapped = index;
                Ok(())
            }
            AclCommand::EnsureManagement { accessor, secret, nodes } => {
                if self.token_by_secret(secret.expose()).is_none() {
                    self.add_management(ctx, accessor, secret, "Initial Management Token", changes);
                }
                if self.state.bootstrapped == 0 {
                    for node in nodes {
                        self.add_agent(ctx, node, changes);
                    }
                    self.state.bootstrapped = index;
                    self.touch(index, AclTopic::Tokens, changes);
                }
                Ok(())
            }
            AclCommand::ServerSecret(secret) => {
                self.state.server_secret = secret.clone();
                Ok(())
            }
            AclCommand::TokenSet(write) => self.set_token(ctx, write, rules, changes),
            AclCommand::TokenDelete { accessor } | AclCommand::Logout { accessor } => {
                if accessor == ANONYMOUS {
                    return Err("Delete operation not permitted on the anonymous token".into());
                }
                if self.remove_token(index, accessor, changes) {
                    Ok(())
                } else {
                    Err(NO_TOKEN_TO_DELETE.into())
                }
            }
            AclCommand::TokensExpire { accessors } => {
                for accessor in accessors {
                    if self.tokens.get(accessor).is_some_and(|t| t.is_expired(ctx.proposed_at_ms)) {
                        self.remove_token(index, accessor, changes);
                    }
                }
                Ok(())
            }
            AclCommand::PolicySet { policy, create } => self.set_policy(index, policy, *create, changes),
            AclCommand::PolicyDelete { id } => {
                if let Some(policy) = self.policy(id).filter(|p| builtin::is_builtin(&p.id)) {
                    return reject(format!(
                        "Delete operation not permitted on the builtin {} policy",
                        policy.name
                    ));
                }
                self.take_policy(id).ok_or(NO_POLICY_TO_DELETE)?;
                touch_linked(id, changes);
                self.touch(index, AclTopic::Policies, changes);
                Ok(())
            }
            AclCommand::RoleSet { role, create } => self.set_role(index, role, *create, rules, changes),
            AclCommand::RoleDelete { id } => {
                self.take_role(id).ok_or(NO_ROLE_TO_DELETE)?;
                touch_linked(id, changes);
                self.touch(index, AclTopic::Roles, changes);
                Ok(())
            }
            AclCommand::AuthMethodSet { method } => self.set_method(index, method, changes),
            AclCommand::AuthMethodDelete { tenancy, name } => {
                let key = (tenancy.clone(), name.clone());
                self.methods.remove(&key).ok_or(NO_AUTH_METHOD_TO_DELETE)?;
                self.touch(index, AclTopic::AuthMethods, changes);
                let is_this_method = |t: &Tenancy, method: &Str| t == tenancy && method == name;
                let rules = self.rules.values().filter(|r| is_this_method(&r.tenancy, &r.auth_method));
                let rules: Vec<Str> = rules.map(|r| r.id.clone()).collect();
                for id in &rules {
                    self.rules.remove(id);
                }
                if !rules.is_empty() {
                    self.touch(index, AclTopic::BindingRules, changes);
                }
                let is_issued_by_method = |t: &AclToken| match t.auth_method_namespace.as_str() {
                    "" => is_this_method(&t.tenancy, &t.auth_method),
                    namespace => {
                        is_this_method(&Tenancy::new(t.tenancy.partition(), namespace), &t.auth_method)
                    }
                };
                let tokens = self.tokens.values().filter(|t| is_issued_by_method(t));
                let tokens: Vec<Str> = tokens.map(|t| t.accessor.clone()).collect();
                for accessor in &tokens {
                    self.remove_token(index, accessor, changes);
                }
                Ok(())
            }
            AclCommand::BindingRuleSet { rule, create } => self.set_rule(index, rule, *create, changes),
            AclCommand::BindingRuleDelete { id } => {
                self.rules.remove(id).ok_or(NO_BINDING_RULE_TO_DELETE)?;
                self.touch(index, AclTopic::BindingRules, changes);
                Ok(())
            }
            AclCommand::Replicate(replica) => {
                self.replicate(index, replica, changes);
                Ok(())
            }
        }
    }

    fn touch(&mut self, index: u64, topic: AclTopic, changes: &mut ChangeSet) {
        self.state.changed[topic.place()] = index;
        changes.touch(Topic::Acl(topic));
    }

    fn add_management(
        &mut self,
        ctx: &ApplyCtx,
        accessor: &Str,
        secret: &SecretToken,
        description: &'static str,
        changes: &mut ChangeSet,
    ) {
        let token = AclToken {
            created_at_ms: ctx.proposed_at_ms,
            ..AclToken::management(accessor, secret, description)
        };
        self.store_token(ctx.index, token, changes);
    }

    /// Creates an agent token with a node identity and the DNS templated policy.
    fn add_agent(&mut self, ctx: &ApplyCtx, node: &NodeToken, changes: &mut ChangeSet) {
        if self.token_by_secret(node.secret.expose()).is_some() {
            return;
        }
        let dns = TemplatedPolicy { template: Str::new_static("builtin/dns"), ..TemplatedPolicy::default() };
        let identity = NodeIdentity { node: node.node.clone(), datacenter: node.datacenter.clone() };
        let token = AclToken {
            accessor: node.accessor.clone(),
            secret: node.secret.clone(),
            description: Str::from(format!("Agent of {}", node.node)),
            grants: AclGrants { nodes: vec![identity], templated: vec![dns], ..AclGrants::default() },
            created_at_ms: ctx.proposed_at_ms,
            ..AclToken::default()
        };
        self.store_token(ctx.index, token, changes);
    }

    fn store_token(&mut self, index: u64, mut token: AclToken, changes: &mut ChangeSet) {
        let old = self.tokens.get(&token.accessor);
        token.index = RaftIndex { create: old.map_or(index, |t| t.index.create), modify: index };
        let accessor = token.accessor.clone();
        self.put_token(Arc::new(token));
        self.touch(index, AclTopic::Tokens, changes);
        changes.touch(Topic::Acl(AclTopic::token(&accessor)));
    }

    fn remove_token(&mut self, index: u64, accessor: &Str, changes: &mut ChangeSet) -> bool {
        let removed = self.take_token(accessor).is_some();
        if removed {
            self.touch(index, AclTopic::Tokens, changes);
            changes.touch(Topic::Acl(AclTopic::token(accessor)));
        }
        removed
    }

    fn set_token(
        &mut self,
        ctx: &ApplyCtx,
        write: &TokenWrite,
        rules: Rules,
        changes: &mut ChangeSet,
    ) -> WriteResult {
        let mut token = write.token.clone();
        if write.purpose == TokenPurpose::Update {
            let stored = self.tokens.get(&token.accessor).map(|t| AclToken::clone(t));
            let stored = stored.or_else(|| (token.accessor == ANONYMOUS).then(anonymous));
            let Some(stored) = stored else {
                return reject(format!("Cannot find token {:?}", token.accessor.as_str()));
            };
            let accessor = &token.accessor;
            if !token.secret.is_empty() && token.secret != stored.secret {
                return Err("Changing a token's SecretID is not permitted".into());
            }
            if token.local != stored.local {
                return reject(format!("Cannot toggle local mode of {accessor}"));
            }
            if !token.auth_method.is_empty() && token.auth_method != stored.auth_method {
                return reject(format!("Cannot change AuthMethod of {accessor}"));
            }
            if token.expires_at_ms.is_some() && token.expires_at_ms != stored.expires_at_ms {
                return reject(format!("Cannot change expiration time of {accessor}"));
            }
            token = AclToken {
                name: token.name,
                description: token.description,
                grants: token.grants,
                roles: token.roles,
                ..stored
            };
        } else {
            if self.token(&token.accessor).is_some() {
                return Err("Invalid Token: AccessorID is already in use".into());
            }
            if self.token_by_secret(token.secret.expose()).is_some() {
                return Err("Invalid Token: SecretID is already in use".into());
            }
            token.created_at_ms = ctx.proposed_at_ms;
        }
        let tenancy = token.tenancy.clone();
        let missing_id_error = |id: &str| format!("No such ACL policy with ID {id:?}");
        self.link_policies(&tenancy, &mut token.grants.policies, missing_id_error)?;
        for link in &mut token.roles {
            let found =
                if link.id.is_empty() { self.role_named(&tenancy, &link.name) } else { self.role(&link.id) };
            let Some(role) = found.filter(|r| r.tenancy == tenancy) else {
                return match link.id.as_str() {
                    "" => reject(format!("No such ACL role with name {:?}", link.name.as_str())),
                    id => reject(format!("No such ACL role with ID {id:?}")),
                };
            };
            *link = AclLink { id: role.id.clone(), name: Str::default() };
        }
        deduplicate(&mut token.grants.policies, rules);
        deduplicate(&mut token.roles, rules);
        self.store_token(ctx.index, token, changes);
        Ok(())
    }

    /// Resolves policy links to IDs, and rejects links to missing policies.
    fn link_policies(
        &self,
        tenancy: &Tenancy,
        links: &mut [AclLink],
        missing_id_error: impl Fn(&str) -> String,
    ) -> WriteResult {
        for link in links {
            let found = if link.id.is_empty() {
                self.policy_named(tenancy, &link.name)
            } else {
                self.policy(&link.id)
            };
            let Some(policy) = found.filter(|p| p.tenancy == *tenancy) else {
                return match link.id.as_str() {
                    "" => reject(format!("No such ACL policy with name {:?}", link.name.as_str())),
                    id => reject(missing_id_error(id)),
                };
            };
            *link = AclLink { id: policy.id.clone(), name: Str::default() };
        }
        Ok(())
    }

    fn set_policy(
        &mut self,
        index: u64,
        policy: &AclPolicy,
        create: bool,
        changes: &mut ChangeSet,
    ) -> WriteResult {
        let stored = self.policy(&policy.id);
        if stored.is_none() && !create {
            return reject(format!("cannot find policy {}", policy.id));
        }
        let mut row = policy.clone();
        if let Some(stored) = &stored {
            if builtin::is_builtin(&policy.id) {
                if policy.rules != stored.rules {
                    return reject(format!(
                        "Changing the Rules for the builtin {} policy is not permitted",
                        stored.name
                    ));
                }
                if !policy.datacenters.is_empty() {
                    return reject(format!(
                        "Changing the Datacenters of the builtin {} policy is not permitted",
                        stored.name
                    ));
                }
            }
            row.tenancy = stored.tenancy.clone();
        }
        if self.policy_named(&row.tenancy, &row.name).is_some_and(|p| p.id != row.id) {
            return reject(format!(
                "Invalid Policy: A Policy with Name {:?} already exists",
                row.name.as_str()
            ));
        }
        row.index = RaftIndex { create: stored.map_or(index, |p| p.index.create), modify: index };
        touch_linked(&row.id, changes);
        self.put_policy(Arc::new(row));
        self.touch(index, AclTopic::Policies, changes);
        Ok(())
    }

    fn set_role(
        &mut self,
        index: u64,
        role: &AclRole,
        create: bool,
        rules: Rules,
        changes: &mut ChangeSet,
    ) -> WriteResult {
        let stored = self.role(&role.id).cloned();
        if stored.is_none() && !create {
            return reject(format!("cannot find role {}", role.id));
        }
        let mut row = role.clone();
        if let Some(stored) = &stored {
            row.tenancy = stored.tenancy.clone();
        }
        if self.role_named(&row.tenancy, &row.name).is_some_and(|r| r.id != row.id) {
            return reject(format!("Invalid Role: A Role with Name {:?} already exists", row.name.as_str()));
        }
        let missing_id_error =
            |id: &str| format!("Failed to apply role upsert request: No such policy with ID: {id}");
        self.link_policies(&row.tenancy.clone(), &mut row.grants.policies, missing_id_error)?;
        deduplicate(&mut row.grants.policies, rules);
        row.index = RaftIndex { create: stored.map_or(index, |r| r.index.create), modify: index };
        touch_linked(&row.id, changes);
        self.put_role(Arc::new(row));
        self.touch(index, AclTopic::Roles, changes);
        Ok(())
    }

    fn set_method(&mut self, index: u64, method: &AuthMethod, changes: &mut ChangeSet) -> WriteResult {
        let stored = self.method(&method.tenancy, &method.name);
        if stored.is_some_and(|m| m.kind != method.kind) {
            return Err("the Type field of an Auth Method is immutable".into());
        }
        let create = stored.map_or(index, |m| m.index.create);
        let mut row = method.clone();
        row.index = RaftIndex { create, modify: index };
        self.put_method(Arc::new(row));
        self.touch(index, AclTopic::AuthMethods, changes);
        Ok(())
    }

    fn set_rule(
        &mut self,
        index: u64,
        rule: &BindingRule,
        create: bool,
        changes: &mut ChangeSet,
    ) -> WriteResult {
        let stored = self.rule(&rule.id);
        if stored.is_none() && !create {
            return reject(format!("cannot find binding rule {}", rule.id));
        }
        if stored.is_some_and(|r| r.auth_method != rule.auth_method) {
            return Err("the AuthMethod field of an Binding Rule is immutable".into());
        }
        if self.method(&rule.tenancy, &rule.auth_method).is_none() {
            return reject(format!("cannot find auth method with name {:?}", rule.auth_method.as_str()));
        }
        let create = stored.map_or(index, |r| r.index.create);
        let mut row = rule.clone();
        row.index = RaftIndex { create, modify: index };
        self.put_rule(Arc::new(row));
        self.touch(index, AclTopic::BindingRules, changes);
        Ok(())
    }

    /// Applies changes replicated from the primary datacenter.
    fn replicate(&mut self, index: u64, replica: &AclReplica, changes: &mut ChangeSet) {
        let at =
            |old: Option<RaftIndex>| RaftIndex { create: old.map_or(index, |i| i.create), modify: index };
        for policy in &replica.policies {
            let old = self.policies.get(&policy.id).map(|p| p.index);
            self.put_policy(Arc::new(AclPolicy { index: at(old), ..policy.clone() }));
        }
        for id in &replica.policies_gone {
            self.take_policy(id);
        }
        if !(replica.policies.is_empty() && replica.policies_gone.is_empty()) {
            self.touch(index, AclTopic::Policies, changes);
        }
        for role in &replica.roles {
            let old = self.roles.get(&role.id).map(|r| r.index);
            self.put_role(Arc::new(AclRole { index: at(old), ..role.clone() }));
        }
        for id in &replica.roles_gone {
            self.take_role(id);
        }
        if !(replica.roles.is_empty() && replica.roles_gone.is_empty()) {
            self.touch(index, AclTopic::Roles, changes);
        }
        let changed = replica.policies.iter().map(|p| &p.id).chain(replica.roles.iter().map(|r| &r.id));
        for id in changed.chain(&replica.policies_gone).chain(&replica.roles_gone) {
            touch_linked(id, changes);
        }
        for token in &replica.tokens {
            self.store_token(index, token.clone(), changes);
        }
        for accessor in &replica.tokens_gone {
            self.remove_token(index, accessor, changes);
        }
    }
}
