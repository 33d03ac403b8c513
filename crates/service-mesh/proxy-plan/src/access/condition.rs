//! Conditions on a connection or request.

use crate::Pattern;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::{borrow::Cow, net::IpAddr, ops::Not, sync::LazyLock};
use types::Str;

/// A condition of a permission.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Condition {
    /// A result that is known when the plan is built.
    Constant(bool),
    /// All of the conditions hold.
    All(Vec<Self>),
    /// At least one of the conditions holds.
    Any(Vec<Self>),
    /// The condition does not hold.
    Not(Box<Self>),
    /// The connection's remote address is in this network.
    Address(#[serde(with = "network")] IpNet),
    /// The client address reported by trusted proxies is in this network.
    ClientAddress(#[serde(with = "network")] IpNet),
    /// Matches the request path, without its query.
    Path(Text),
    /// Matches if the request's method is in the list.
    Method(Vec<Str>),
    /// Matches a request header; see [`header_matches`].
    Header {
        /// The header name.
        name: Str,
        /// The value matcher; `None` only tests for presence.
        value: Option<Text>,
        /// Whether to invert the match. If `value` is set, a missing header fails the match even when inverted.
        invert: bool,
    },
    /// Matches the request's host, ignoring case, port and trailing dot. The pattern may start or end with `*`.
    Host(Str),
    /// Matches if the request's authority is a well-formed host name or IP address, with an optional port.
    ValidHost,
    /// Matches a claim of a verified JWT.
    Claim {
        /// The provider that verified the token.
        provider: Str,
        /// The path of keys to the claim.
        path: Vec<Str>,
        /// The required value.
        value: Str,
        /// Whether the claim must be a list that contains `value`, instead of equalling it.
        in_list: bool,
    },
}

/// A string matcher.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the flag of each variant means that ASCII case is ignored")]
pub enum Text {
    Exact(Str, bool),
    Prefix(Str, bool),
    Suffix(Str, bool),
    Contains(Str, bool),
    Regex(Pattern),
}

/// The headers of a request, including `:method` and `:authority`.
pub trait HeaderLookup {
    /// The values of a header, joined by commas. The name ignores case.
    fn header(&self, name: &str) -> Option<Cow<'_, str>>;

    /// Returns the individual values of a repeated header, or an empty list if it is not repeated.
    fn repeated(&self, _name: &str) -> Vec<Cow<'_, str>> {
        Vec::new()
    }
}

impl<const N: usize> HeaderLookup for [(&str, &str); N] {
    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        self.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| Cow::Borrowed(*value))
    }
}

/// Whether a header matches `test`, or is present if there is no test. Returns `None` if the test cannot be evaluated.
///
/// A repeated header matches if any single value or the joined value does, because applications may read it either way. `invert`
/// negates the result, except that a missing header never matches a test.
pub fn header_matches(
    headers: &dyn HeaderLookup,
    name: &str,
    test: Option<impl Fn(&str) -> Option<bool>>,
    invert: bool,
) -> Option<bool> {
    Some(match (headers.header(name), test) {
        (found, None) => found.is_some() != invert,
        (None, Some(_)) => false,
        (Some(joined), Some(test)) => {
            (test(&joined)? || headers.repeated(name).iter().any(|one| test(one) == Some(true))) != invert
        }
    })
}

/// The properties of an HTTP request that conditions can test.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The path, without its query.
    pub path: &'a str,
    /// The request headers.
    pub headers: &'a dyn HeaderLookup,
    /// The client address that trusted proxies reported, if any.
    pub client: Option<IpAddr>,
    /// The first SPIFFE ID in `x-forwarded-client-cert`.
    pub forwarded_id: Option<&'a str>,
    /// The claims of each verified token, by provider.
    pub tokens: &'a [(Str, Json)],
}

impl Default for Request<'_> {
    fn default() -> Self {
        Self { path: "", headers: &[("", ""); 0], client: None, forwarded_id: None, tokens: &[] }
    }
}

static VALID_HOST: LazyLock<Pattern> = LazyLock::new(|| Condition::VALID_HOST.into());

impl Condition {
    /// A regular expression for the authorities that are [`Self::ValidHost`].
    pub const VALID_HOST: &str = r"(?:[A-Za-z0-9_-]+(?:\.[A-Za-z0-9_-]+)*\.?|\[[0-9A-Fa-f:.]+\])(?::[0-9]*)?";

    /// Evaluates the condition. Returns `None` if that is impossible, as for an HTTP condition without a request.
    pub fn holds(&self, address: Option<IpAddr>, request: Option<&Request<'_>>) -> Option<bool> {
        let count = |all: &[Self]| {
            all.iter().map(|c| c.holds(address, request).map(usize::from)).sum::<Option<usize>>()
        };
        let within =
            |network: &IpNet, ip: Option<IpAddr>| ip.is_some_and(|ip| network.contains(&ip.to_canonical()));
        let authority = || Some(request?.headers.header(":authority").unwrap_or_default());
        Some(match self {
            Self::Constant(value) => *value,
            Self::All(all) => count(all)? == all.len(),
            Self::Any(any) => count(any)? > 0,
            Self::Not(inner) => !inner.holds(address, request)?,
            Self::Address(network) => within(network, address),
            Self::ClientAddress(network) => within(network, request?.client.or(address)),
            Self::Path(text) => text.matches(request?.path)?,
            Self::Method(methods) => {
                request?.headers.header(":method").is_some_and(|m| methods.iter().any(|one| *one == *m))
            }
            Self::Header { name, value, invert } => {
                let test = value.as_ref().map(|text| |found: &str| text.matches(found));
                header_matches(request?.headers, name, test, *invert)?
            }
            Self::Host(pattern) => {
                let authority = authority()?;
                let host = authority.split(':').next().unwrap_or_default();
                let text = match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
                    (Some(suffix), _) => Text::Suffix(suffix.into(), true),
                    (_, Some(prefix)) => Text::Prefix(prefix.into(), true),
                    _ => Text::Exact(pattern.clone(), true),
                };
                text.matches(host)? || text.matches(host.strip_suffix('.').unwrap_or(host))?
            }
            Self::ValidHost => VALID_HOST.is_match(&authority()?),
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
    /// Whether `found` matches. Returns `None` if the matcher's regex is invalid.
    pub fn matches(&self, found: &str) -> Option<bool> {
        let is = |wanted: &str, ignore_case: bool, part: Option<&str>| {
            part.is_some_and(
                |part| if ignore_case { part.eq_ignore_ascii_case(wanted) } else { part == wanted },
            )
        };
        Some(match self {
            Self::Exact(text, ignore_case) => is(text, *ignore_case, Some(found)),
            Self::Prefix(text, ignore_case) => is(text, *ignore_case, found.get(..text.len())),
            Self::Suffix(text, ignore_case) => {
                is(text, *ignore_case, found.len().checked_sub(text.len()).and_then(|at| found.get(at..)))
            }
            Self::Contains(text, false) => found.contains(text.as_str()),
            Self::Contains(text, true) => found.to_ascii_lowercase().contains(&text.to_ascii_lowercase()),
            Self::Regex(pattern) => pattern.regex()?.is_match(found),
        })
    }
}

/// Serializes and deserializes a CIDR block as a string.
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
