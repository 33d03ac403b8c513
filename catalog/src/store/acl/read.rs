//! ACL queries.

use super::AclTable;
use crate::topic::AclTopic;
use std::{collections::BTreeSet, sync::Arc};
use types::{
    Str,
    acl::{
        ANONYMOUS, AclAnswer, AclGrants, AclLink, AclPolicy, AclQuery, AclReplica, AclRole, AclToken,
        ReplicaKey, Resolved,
    },
    query::QueryResult,
};

/// Soft size limit of a page of replicated rows. The page ends with the row that reaches it.
const REPLICA_PAGE_BYTES: usize = 1 << 20;

impl AclTable {
    /// Answers [`types::query::Query::Acl`].
    /// Queries about the caller's own token return an empty result here, because the caller is unknown.
    pub fn read(&self, query: &AclQuery) -> (QueryResult, u64) {
        let answer = match query {
            AclQuery::Own | AclQuery::Resolve => AclAnswer::Resolved(None),
            AclQuery::Token { accessor } => {
                let found = self.token(&self.stored_accessor(accessor));
                AclAnswer::Tokens(found.map(|t| self.shown_token(&t)).into_iter().collect())
            }
            AclQuery::Tokens { policy, role, auth_method, service }
            | AclQuery::TokensIn { policy, role, auth_method, service, .. } => {
                let scope = if let AclQuery::TokensIn { tenancy, .. } = query { Some(tenancy) } else { None };
                let is_match = |token: &AclToken| {
                    let identity = || {
                        token.grants.services.iter().any(|i| i.service == *service)
                            || token
                                .grants
                                .templated
                                .iter()
                                .any(|p| p.template == "builtin/service" && p.name == *service)
                    };
                    scope.is_none_or(|scope| token.tenancy == *scope)
                        && (policy.is_empty() || token.grants.policies.iter().any(|l| l.id == *policy))
                        && (role.is_empty() || token.roles.iter().any(|l| l.id == *role))
                        && (auth_method.is_empty() || token.auth_method == *auth_method)
                        && (service.is_empty() || identity())
                };
                let anonymous = self.token(ANONYMOUS);
                let missing = anonymous.filter(|t| !self.tokens.contains_key(&t.accessor));
                let all = missing.iter().chain(self.tokens.values());
                AclAnswer::Tokens(all.filter(|t| is_match(t)).map(|t| self.shown_token(t)).collect())
            }
            AclQuery::Policy { tenancy, id, name } => {
                let found = if id.is_empty() { self.find_policy(tenancy, name) } else { self.policy(id) };
                AclAnswer::Policies(found.into_iter().collect())
            }
            AclQuery::Policies { tenancy } => AclAnswer::Policies(self.policies(tenancy)),
            AclQuery::Role { tenancy, id, name } => {
                let found = if id.is_empty() { self.find_role(tenancy, name) } else { self.role(id) };
                AclAnswer::Roles(found.map(|r| self.shown_role(r)).into_iter().collect())
            }
            AclQuery::Roles { tenancy, policy } => {
                let is_match =
                    |grants: &AclGrants| policy.is_empty() || grants.policies.iter().any(|l| l.id == *policy);
                let mut rows: Vec<_> =
                    self.roles.values().filter(|r| r.tenancy == *tenancy && is_match(&r.grants)).collect();
                rows.sort_by(|a, b| a.name.cmp(&b.name));
                AclAnswer::Roles(rows.into_iter().map(|r| self.shown_role(r)).collect())
            }
            AclQuery::AuthMethod { tenancy, name } => {
                AclAnswer::AuthMethods(self.method(tenancy, name).cloned().into_iter().collect())
            }
            AclQuery::AuthMethods { tenancy } => AclAnswer::AuthMethods(
                self.methods.values().filter(|m| m.tenancy == *tenancy).cloned().collect(),
            ),
            AclQuery::BindingRule { id } => {
                AclAnswer::BindingRules(self.rule(id).cloned().into_iter().collect())
            }
            AclQuery::BindingRules { tenancy, auth_method } => {
                let mut rows: Vec<_> =
                    self.rules.values().filter(|r| r.tenancy == *tenancy).cloned().collect();
                rows.retain(|r| auth_method.is_empty() || r.auth_method == *auth_method);
                rows.sort_by_key(|r| r.index.create);
                AclAnswer::BindingRules(rows)
            }
            AclQuery::Replica { tokens } => AclAnswer::Replica(Box::new(self.replica(*tokens))),
            AclQuery::ReplicaSummary { known } => {
                AclAnswer::ReplicaSummary(Box::new(self.digests.summary(known)))
            }
            AclQuery::ReplicaRows { keys } => AclAnswer::Replica(Box::new(self.replica_page(keys))),
            AclQuery::Expired { now_ms } => {
                let expired = self.expiries.keys().take_while(|(at, _)| at <= now_ms);
                AclAnswer::Expired(expired.map(|(_, accessor)| accessor.clone()).collect())
            }
        };
        let index = AclTopic::of(query).iter().map(|topic| self.index(topic)).max().unwrap_or(0);
        (QueryResult::Acl(answer), index)
    }

    fn live_policies(&self, links: &[AclLink]) -> Vec<AclLink> {
        let live = links.iter().filter_map(|link| self.policy(&link.id));
        live.map(|p| AclLink { id: p.id.clone(), name: p.name.clone() }).collect()
    }

    /// Returns the token with link names filled in and dangling links removed.
    pub fn shown_token(&self, token: &Arc<AclToken>) -> Arc<AclToken> {
        if token.roles.is_empty() && token.grants.policies.is_empty() {
            return token.clone();
        }
        let mut shown = AclToken::clone(token);
        shown.grants.policies = self.live_policies(&token.grants.policies);
        let roles = token.roles.iter().filter_map(|link| self.role(&link.id));
        shown.roles = roles.map(|r| AclLink { id: r.id.clone(), name: r.name.clone() }).collect();
        Arc::new(shown)
    }

    fn shown_role(&self, role: &Arc<AclRole>) -> Arc<AclRole> {
        if role.grants.policies.is_empty() {
            return role.clone();
        }
        let mut shown = AclRole::clone(role);
        shown.grants.policies = self.live_policies(&role.grants.policies);
        Arc::new(shown)
    }

    /// Resolves a token's roles and policies.
    pub fn resolve(&self, token: Arc<AclToken>) -> Resolved {
        let roles: Vec<_> = token.roles.iter().filter_map(|link| self.role(&link.id)).cloned().collect();
        let role_policies = roles.iter().flat_map(|role| &role.grants.policies);
        let ids: BTreeSet<&Str> =
            token.grants.policies.iter().chain(role_policies).map(|link| &link.id).collect();
        let policies = ids.into_iter().filter_map(|id| self.policy(id)).collect();
        Resolved { token, roles, policies }
    }

    fn replica_page(&self, keys: &[ReplicaKey]) -> AclReplica {
        fn add<R: Clone + serde::Serialize>(rows: &mut Vec<R>, row: &Arc<R>) -> usize {
            rows.push(R::clone(row));
            types::codec::encode(row).map_or(0, |bytes| bytes.len())
        }
        let (mut page, mut bytes) = (AclReplica::default(), 0);
        for key in keys {
            let added = match key {
                ReplicaKey::Policy(id) => self.policies.get(id).map(|row| add(&mut page.policies, row)),
                ReplicaKey::Role(id) => self.roles.get(id).map(|row| add(&mut page.roles, row)),
                ReplicaKey::Token(id) => {
                    self.tokens.get(id).filter(|row| !row.local).map(|row| add(&mut page.tokens, row))
                }
            };
            match added {
                Some(size) => bytes += size,
                None => page.remove(key.clone()),
            }
            if bytes >= REPLICA_PAGE_BYTES {
                break;
            }
        }
        page
    }

    fn replica(&self, tokens: bool) -> AclReplica {
        let global = self.tokens.values().filter(|t| tokens && !t.local);
        AclReplica {
            policies: self.policies.values().map(|p| AclPolicy::clone(p)).collect(),
            roles: self.roles.values().map(|r| AclRole::clone(r)).collect(),
            tokens: global.map(|t| AclToken::clone(t)).collect(),
            ..AclReplica::default()
        }
    }
}
