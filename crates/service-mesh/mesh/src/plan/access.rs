//! Which callers and requests a service accepts.
//!
//! The built-in proxy receives an [`Access`] as JSON and evaluates it. It refuses unknown fields and variants, so that a plan from a later
//! release never allows more than it says.

mod build;
mod condition;

pub(crate) use build::{Callers, Chain, Issuers, token};
pub use condition::{Condition, Request, Text};

use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use types::Str;

/// The key of the plan in the `filter_metadata` of a filter chain for the built-in proxy.
pub const METADATA_KEY: &str = "praetor.access";

/// The access policy of one filter chain.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Access {
    /// Whether to allow what no rule or permission matches.
    pub default: bool,
    /// The first whose source matches decides.
    pub rules: Vec<Rule>,
}

/// One intention.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// The callers that it applies to.
    pub source: Source,
    /// What they may do.
    pub decision: Decision,
}

/// A set of callers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Source {
    /// Those that present a certificate of these services.
    Services(Services),
    /// These services of a peer, as reported by a mesh gateway.
    Forwarded(Gateways, Services),
    /// A mesh gateway that calls for none of these services.
    Unidentified(Gateways, Vec<Services>),
    /// Those without a certificate.
    Plaintext,
}

/// Services in any datacenter. Names ignore ASCII case.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Services {
    /// Empty for the local cluster.
    pub peer: Str,
    /// The trust domain of that cluster.
    pub trust_domain: Str,
    /// The partition in that cluster.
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

/// What a source may do.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Decision {
    /// Everything if true, otherwise nothing.
    Always(bool),
    /// It depends on the connection or request.
    Conditional {
        /// The name of the entry and the JWT that it requires of every request.
        token: Option<(Str, Condition)>,
        /// The first that matches decides. Without any, the token suffices.
        permissions: Vec<Permission>,
    },
}

/// One step of a conditional decision.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Permission {
    /// What it matches.
    pub when: Condition,
    /// Whether that is allowed.
    pub allow: bool,
}

/// The other end of a connection.
#[derive(Clone, Copy, Default, Debug)]
pub struct Caller<'a> {
    /// The SPIFFE ID of its verified certificate.
    pub id: Option<&'a str>,
    /// Its address; `None` on a Unix socket.
    pub address: Option<IpAddr>,
}

impl Access {
    /// Whether a request is allowed, or a connection if there is none. A connection is denied by a rule that needs a request.
    pub fn allows(&self, caller: Caller<'_>, request: Option<&Request<'_>>) -> bool {
        let forwarded = request.and_then(|request| request.forwarded_id);
        let rule = self.rules.iter().find(|rule| rule.source.includes(caller.id, forwarded));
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
    fn includes(&self, id: Option<&str>, forwarded: Option<&str>) -> bool {
        let Some(id) = id else { return *self == Self::Plaintext };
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
    fn include(&self, id: &str) -> bool {
        // A peer's CA must not pass on the separators of `x-forwarded-client-cert`.
        let is = |name: &str, found: &str| match name {
            "*" => !found.is_empty() && (self.peer.is_empty() || !found.contains([';', ','])),
            name => is_component(name, found),
        };
        matches!(path(id, &self.trust_domain, &self.partition)[..], ["ns", namespace, "dc", datacenter, "svc", name]
            if is(&self.namespace, namespace) && is("*", datacenter) && is(&self.name, name))
    }
}

impl Gateways {
    fn include(&self, id: &str) -> bool {
        matches!(path(id, &self.trust_domain, &self.partition)[..], ["gateway", "mesh", "dc", dc] if !dc.is_empty())
    }
}

fn is_component(name: &str, found: &str) -> bool {
    connect_ca::encode_component(name).eq_ignore_ascii_case(found)
}

/// The components of a SPIFFE ID after its partition; none if it belongs to another trust domain or partition.
fn path<'a>(id: &'a str, trust_domain: &str, partition: &str) -> Vec<&'a str> {
    let parts: Vec<&str> = id.strip_prefix("spiffe://").unwrap_or_default().split('/').collect();
    match &parts[..] {
        [domain, rest @ ..] if *domain == trust_domain && partition == "default" => rest.to_vec(),
        [domain, "ap", found, rest @ ..] if *domain == trust_domain && is_component(partition, found) => {
            rest.to_vec()
        }
        _ => Vec::new(),
    }
}
