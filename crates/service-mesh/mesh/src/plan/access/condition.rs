//! Conditions on a connection or request.

use ipnet::IpNet;
use pattern::Regex;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::{net::IpAddr, ops::Not};
use types::Str;

/// A condition of a permission.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Condition {
    /// Known when the plan is built.
    Constant(bool),
    /// Each of these holds.
    All(Vec<Self>),
    /// One of these holds.
    Any(Vec<Self>),
    /// This does not hold.
    Not(Box<Self>),
    /// The address of the connection's other end.
    Address(#[serde(with = "network")] IpNet),
    /// The client's address according to trusted proxies.
    ClientAddress(#[serde(with = "network")] IpNet),
    /// The path, without its query.
    Path(Text),
    /// The method is one of these.
    Method(Vec<Str>),
    /// A header.
    Header {
        /// Its name.
        name: Str,
        /// `None` only asks whether it is present.
        value: Option<Text>,
        /// Inverts the result, except that a missing header never matches a `value`.
        invert: bool,
    },
    /// The host without port and final dot, ignoring case. The pattern may start or end with `*`.
    Host(Str),
    /// The authority is a host name or address, with an optional port.
    ValidHost,
    /// A claim of a verified token.
    Claim {
        /// The provider that verified it.
        provider: Str,
        /// The keys that lead to the claim.
        path: Vec<Str>,
        /// The string that it must be.
        value: Str,
        /// The claim is instead a list with that string.
        in_list: bool,
    },
}

/// A test of a string.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the flag of each variant means that ASCII case is ignored")]
pub enum Text {
    Exact(Str, bool),
    Prefix(Str, bool),
    Suffix(Str, bool),
    Contains(Str, bool),
    Regex(Str),
}

/// What is known about an HTTP request.
#[derive(Clone, Copy, Default, Debug)]
pub struct Request<'a> {
    /// The path, without its query.
    pub path: &'a str,
    /// The headers, including `:method` and `:authority`.
    pub headers: &'a [(&'a str, &'a str)],
    /// The client's address according to trusted proxies, if they gave one.
    pub client: Option<IpAddr>,
    /// The first SPIFFE ID in `x-forwarded-client-cert`.
    pub forwarded_id: Option<&'a str>,
    /// The claims of each verified token, by provider.
    pub tokens: &'a [(&'a str, Json)],
}

impl Request<'_> {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
    }
}

impl Condition {
    /// A regular expression for the authorities that are [`Self::ValidHost`].
    pub(crate) const VALID_HOST: &str =
        r"(?:[A-Za-z0-9_-]+(?:\.[A-Za-z0-9_-]+)*\.?|\[[0-9A-Fa-f:.]+\])(?::[0-9]*)?";

    /// `None` if it cannot be evaluated, such as a condition on a request without one.
    pub fn holds(&self, address: Option<IpAddr>, request: Option<&Request<'_>>) -> Option<bool> {
        let each = |all: &[Self]| all.iter().map(|c| c.holds(address, request)).collect::<Option<Vec<_>>>();
        let within =
            |network: &IpNet, ip: Option<IpAddr>| ip.is_some_and(|ip| network.contains(&ip.to_canonical()));
        let authority = || Some(request?.header(":authority").unwrap_or_default());
        Some(match self {
            Self::Constant(value) => *value,
            Self::All(all) => !each(all)?.contains(&false),
            Self::Any(any) => each(any)?.contains(&true),
            Self::Not(inner) => !inner.holds(address, request)?,
            Self::Address(network) => within(network, address),
            Self::ClientAddress(network) => within(network, request?.client.or(address)),
            Self::Path(text) => text.matches(request?.path)?,
            Self::Method(methods) => {
                request?.header(":method").is_some_and(|m| methods.iter().any(|one| one == m))
            }
            Self::Header { name, value, invert } => match (request?.header(name), value) {
                (found, None) => found.is_some() != *invert,
                (None, Some(_)) => false,
                (Some(found), Some(text)) => text.matches(found)? != *invert,
            },
            Self::Host(pattern) => {
                let host = authority()?.split(':').next().unwrap_or_default();
                let text = match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
                    (Some(suffix), _) => Text::Suffix(suffix.into(), true),
                    (_, Some(prefix)) => Text::Prefix(prefix.into(), true),
                    _ => Text::Exact(pattern.clone(), true),
                };
                text.matches(host)? || text.matches(host.strip_suffix('.').unwrap_or(host))?
            }
            Self::ValidHost => Text::Regex(Self::VALID_HOST.into()).matches(authority()?)?,
            Self::Claim { provider, path, value, in_list } => {
                let token =
                    request?.tokens.iter().find(|(name, _)| provider == name).map(|(_, claims)| claims);
                let claim =
                    token.and_then(|claims| path.iter().try_fold(claims, |of, key| of.get(key.as_str())));
                match claim {
                    Some(Json::String(found)) => !in_list && found == value.as_str(),
                    Some(Json::Array(items)) => *in_list && items.iter().any(|item| item == value.as_str()),
                    _ => false,
                }
            }
        })
    }
}

impl Not for Condition {
    type Output = Self;

    fn not(self) -> Self {
        Self::Not(Box::new(self))
    }
}

impl Text {
    fn matches(&self, found: &str) -> Option<bool> {
        let (wanted, ignore_case, test): (_, _, fn(&str, &str) -> bool) = match self {
            Self::Exact(text, ignore_case) => (text, ignore_case, |a, b| a == b),
            Self::Prefix(text, ignore_case) => (text, ignore_case, |a, b| a.starts_with(b)),
            Self::Suffix(text, ignore_case) => (text, ignore_case, |a, b| a.ends_with(b)),
            Self::Contains(text, ignore_case) => (text, ignore_case, |a, b| a.contains(b)),
            Self::Regex(regex) => return Some(Regex::anchored(regex).ok()?.is_match(found)),
        };
        Some(match ignore_case {
            true => test(&found.to_ascii_lowercase(), &wanted.to_ascii_lowercase()),
            false => test(found, wanted),
        })
    }
}

/// A CIDR block as a string.
mod network {
    use super::IpNet;
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(super) fn serialize<S: Serializer>(network: &IpNet, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(network)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<IpNet, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}
