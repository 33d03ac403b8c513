//! What an intention decides for a request.

use super::{Fact, Match, Request};
use crate::plan::access::{Callers, Chain, Issuers, of_intention, of_permission};
use entries::intentions::Intention;
use proxy_plan::access::{Condition, Decision};
use std::collections::BTreeMap;
use types::{entry::IntentionPermission, names::fold};

/// The destination of a call.
#[derive(Clone, Copy, Debug)]
pub struct Callee {
    /// Whether its proxy sees requests.
    pub is_http: bool,
    /// The port of the application, if it is known.
    pub port: Option<u16>,
    /// Whether the default intention policy is allow.
    pub default_allow: bool,
}

/// A permission of an access plan. One that allows requests with a JWT is preceded by one that denies those without.
#[derive(Debug)]
pub struct Permission {
    /// The index of the intention's permission that it comes from.
    pub index: usize,
    /// Whether it allows the requests that match.
    pub allow: bool,
    /// Its condition, for each kind of port that the application may have.
    pub when: Vec<Condition>,
}

/// The access plan for the source of one intention.
#[derive(Debug)]
pub struct Permissions {
    token: Option<Condition>,
    list: Vec<Permission>,
    otherwise: bool,
}

/// What decides a request.
#[derive(Debug)]
pub struct Verdict<'a> {
    /// What the JWT of every request must meet.
    pub token: Option<&'a Condition>,
    /// The permissions that may match, in order.
    pub open: Vec<(&'a Permission, Match)>,
    /// The permission that certainly matches if none of those does.
    pub certain: Option<&'a Permission>,
    /// Whether the request is allowed if none of the open permissions matches.
    pub allows: bool,
}

/// One port for each combination of a permission's lists of ports.
fn ports(permission: &IntentionPermission) -> Vec<u16> {
    let nots = permission.not.iter().map(|not| &not.conditions.ports);
    let lists: Vec<_> = nots.chain([&permission.conditions.ports]).collect();
    let listed = lists.iter().copied().flatten().filter_map(|port| u16::try_from(*port).ok());
    let kind = |port: u16| (Vec::from_iter(lists.iter().map(|list| list.contains(&port.into()))), port);
    BTreeMap::from_iter(listed.chain([0]).map(kind)).into_values().collect()
}

impl Permissions {
    /// Plans an intention as the destination's proxy gets it, assuming that its JWT providers work.
    pub fn plan(intention: &Intention<'_>, Callee { is_http, port, default_allow }: Callee) -> Self {
        let given = &intention.source.permissions;
        let of_permissions =
            given.iter().flat_map(|one| one.not.iter().flat_map(|not| &not.jwt).chain(&one.jwt));
        let providers = of_permissions.chain(intention.jwt()).flat_map(|jwt| &jwt.providers);
        let issuers: Issuers =
            providers.map(|one| (fold(&one.name), (one.name.clone(), one.name.clone()))).collect();
        // With a trusted hop, `RemoteIPs` are compared with the client's address, which the request may give.
        let callers = Callers::Mesh { trust_domain: "", forwarded: &[] };
        let chain = Chain { callers, http: is_http, port, trusted_hops: u32::from(is_http) };
        let token = match of_intention(chain, default_allow, &issuers, intention) {
            Decision::Always(otherwise) => return Self { token: None, list: Vec::new(), otherwise },
            Decision::Conditional { token, .. } => token.map(|(_, condition)| condition),
        };
        let mut list = Vec::new();
        for (index, permission) in given.iter().enumerate() {
            let first = list.len();
            for port in port.map_or_else(|| ports(permission), |port| vec![port]) {
                let planned =
                    of_permission(Chain { port: Some(port), ..chain }, default_allow, &issuers, permission);
                for (at, one) in (first..).zip(planned) {
                    if at == list.len() {
                        list.push(Permission { index, allow: one.allow, when: Vec::new() });
                    }
                    list[at].when.push(one.when);
                }
            }
        }
        Self { token, otherwise: default_allow || list.is_empty(), list }
    }

    /// Evaluates the permissions in order, up to the first that certainly matches.
    pub fn verdict(&self, request: &Request) -> Verdict<'_> {
        let mut out =
            Verdict { token: self.token.as_ref(), open: Vec::new(), certain: None, allows: self.otherwise };
        for permission in &self.list {
            let by_port = permission.when.iter().map(|when| request.meets(when)).reduce(|mut all, one| {
                all.depends_on.extend((all != one).then_some(Fact::Port));
                all.depends_on.extend(one.depends_on);
                all
            });
            match by_port {
                Some(found) if found.is(true) => {
                    return Verdict { certain: Some(permission), allows: permission.allow, ..out };
                }
                Some(found) if !found.is(false) => out.open.push((permission, found)),
                _ => {}
            }
        }
        out
    }
}
