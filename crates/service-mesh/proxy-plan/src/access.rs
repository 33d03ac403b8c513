//! Which callers and requests a service accepts.
//!
//! Proxies of earlier releases read an [`Access`] from the metadata of a filter chain, so its JSON form is frozen.

mod condition;

pub use condition::{Condition, HeaderLookup, Request, Text, header_matches};

use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use types::Str;

/// The `filter_metadata` key under which a filter chain carries its access policy for the built-in proxy.
pub const METADATA_KEY: &str = "praetor.access";

/// The access policy of one filter chain.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Access {
    /// Whether to allow traffic that matches no rule or permission.
    pub default: bool,
    /// The rules, in order. The first with a matching source applies.
    pub rules: Vec<Rule>,
}

/// An access rule: a set of callers, and the decision for their calls.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// The callers that the rule applies to.
    pub source: Source,
    /// The rule's action or permissions.
    pub decision: Decision,
}

/// A set of callers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Source {
    /// Callers that present a certificate for one of these services.
    Services(Services),
    /// Callers from a peer, identified by the `x-forwarded-client-cert` header that a local mesh gateway sets.
    Forwarded(Gateways, Services),
    /// Requests that a mesh gateway forwards on behalf of any caller other than these services.
    Unidentified(Gateways, Vec<Services>),
    /// Callers without a certificate.
    Plaintext,
}

/// A pattern that matches calling services in any datacenter. Names are compared ignoring ASCII case.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Services {
    /// The peer name; empty for the local cluster.
    pub peer: Str,
    /// The trust domain of the services' cluster.
    pub trust_domain: Str,
    /// The services' partition in their own cluster.
    pub partition: Str,
    /// A namespace, or `*`.
    pub namespace: Str,
    /// A service, or `*`.
    pub name: Str,
}

/// The mesh gateways of a local partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Gateways {
    /// The local trust domain.
    pub trust_domain: Str,
    /// The partition.
    pub partition: Str,
}

/// The action or the permissions of an intention.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Decision {
    /// Allows (`true`) or denies (`false`) unconditionally.
    Always(bool),
    /// The decision depends on the connection or request.
    Conditional {
        /// The `service-intentions` entry's name and its JWT requirement, which every request must meet.
        token: Option<(Str, Condition)>,
        /// The permissions, of which the first match applies. If there are none, a valid JWT suffices.
        permissions: Vec<Permission>,
    },
}

/// A permission of an intention: a condition, and whether the calls that match it are allowed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Permission {
    /// The match condition.
    pub when: Condition,
    /// Whether a match is allowed or denied.
    pub allow: bool,
}

/// The client of a connection.
#[derive(Clone, Copy, Default, Debug)]
pub struct Caller<'a> {
    /// The SPIFFE ID in the client's verified certificate.
    pub id: Option<&'a str>,
    /// The client's address; `None` on a Unix socket.
    pub address: Option<IpAddr>,
}

impl Access {
    /// Whether a request is allowed, or the connection if `request` is `None`. A rule that needs a request denies a bare connection.
    pub fn allows(&self, caller: Caller<'_>, request: Option<&Request<'_>>) -> bool {
        let forwarded = request.and_then(|request| request.forwarded_id).map(Id::parse);
        let id = caller.id.map(Id::parse);
        let rule = self.rules.iter().find(|rule| rule.source.includes(id.as_ref(), forwarded.as_ref()));
        let (token, permissions) = match rule.map(|rule| &rule.decision) {
            None => return self.default,
            Some(Decision::Always(allow)) => return *allow,
            Some(Decision::Conditional { token, permissions }) => (token, permissions),
        };
        if token.as_ref().is_some_and(|(_, token)| token.holds(caller.address, request) != Some(true)) {
            return false;
        }
        for permission in permissions {
            match permission.when.holds(caller.address, request) {
                Some(false) => {}
                matched => return matched.is_some() && permission.allow,
            }
        }
        self.default || permissions.is_empty()
    }
}

impl Source {
    fn includes(&self, id: Option<&Id<'_>>, forwarded: Option<&Id<'_>>) -> bool {
        let Some(id) = id else { return matches!(self, Self::Plaintext) };
        let is_for = |services: &Services| forwarded.is_some_and(|id| services.include(id));
        match self {
            Self::Services(services) => services.include(id),
            Self::Forwarded(gateways, services) => gateways.include(id) && is_for(services),
            Self::Unidentified(gateways, known) => gateways.include(id) && !known.iter().any(is_for),
            Self::Plaintext => false,
        }
    }
}

impl Services {
    fn include(&self, id: &Id<'_>) -> bool {
        // For a peer, a wildcard does not match a name that contains `;` or `,`.
        // The peer's CA could otherwise inject fields into `x-forwarded-client-cert`.
        let is = |name: &str, found: &str| match name {
            "*" => !found.is_empty() && (self.peer.is_empty() || !found.contains([';', ','])),
            name => is_component(name, found),
        };
        matches!(id.path(), ["ns", namespace, "dc", datacenter, "svc", name]
            if is(&self.name, name) && is(&self.namespace, namespace) && is("*", datacenter))
            && id.is_in(&self.trust_domain, &self.partition)
    }
}

impl Gateways {
    fn include(&self, id: &Id<'_>) -> bool {
        matches!(id.path(), ["gateway", "mesh", "dc", dc] if !dc.is_empty())
            && id.is_in(&self.trust_domain, &self.partition)
    }
}

fn is_component(name: &str, found: &str) -> bool {
    match name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.')) {
        true => name.eq_ignore_ascii_case(found),
        false => connect_ca::encode_component(name).eq_ignore_ascii_case(found),
    }
}

/// The slash-separated components of a SPIFFE ID. Only the first ten are kept. A valid ID has fewer, so a truncated ID never matches.
struct Id<'a> {
    parts: [&'a str; 10],
    len: usize,
}

impl<'a> Id<'a> {
    fn parse(id: &'a str) -> Self {
        let mut out = Self { parts: [""; 10], len: 0 };
        for (slot, part) in
            out.parts.iter_mut().zip(id.strip_prefix("spiffe://").unwrap_or_default().split('/'))
        {
            *slot = part;
            out.len += 1;
        }
        out
    }

    /// Returns the components after the trust domain and partition.
    fn path(&self) -> &[&'a str] {
        match &self.parts[..self.len] {
            [_, "ap", _, rest @ ..] | [_, rest @ ..] => rest,
            [] => &[],
        }
    }

    fn is_in(&self, trust_domain: &str, partition: &str) -> bool {
        self.parts[0] == trust_domain
            && match self.parts[1] {
                "ap" => partition != "default" && is_component(partition, self.parts[2]),
                _ => partition == "default",
            }
    }
}
