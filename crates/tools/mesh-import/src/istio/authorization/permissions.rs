//! Converts the conditions of a clause to permissions, except for conditions on the caller's identity.

use super::{
    rule::{Attribute, Clause, Term},
    tokens,
};
use crate::{
    budget::{ITEM_BYTES, size},
    istio::{request_authentication::Issuer, route::is_standard_method},
    names::{Name, regex_literal},
};
use std::{collections::BTreeSet, net::IpAddr};
use types::{
    Str,
    entry::{IntentionExclusion, IntentionHeaderMatch, IntentionHttp, IntentionJwt, IntentionPermission},
};

pub(super) struct Destination<'d, 'a> {
    pub name: &'d Name,
    pub http: bool,
    /// Whether the destination accepts callers without a certificate.
    pub plaintext: bool,
    /// Whether the destination is a gateway listener.
    pub at_gateway: bool,
    /// The possible port numbers of a destination whose pods have a single port. There are several if the destination is a gateway whose
    /// pod port is unknown.
    pub ports: Vec<u32>,
    pub issuers: Vec<&'d Issuer<'a>>,
}

fn glob_regex(value: &str) -> String {
    match (value.strip_prefix('*'), value.strip_suffix('*')) {
        (Some(suffix), _) => format!(".*{}", regex_literal(suffix)),
        (_, Some(prefix)) => format!("{}.*", regex_literal(prefix)),
        _ => regex_literal(value),
    }
}

fn path_regex(value: &str) -> String {
    match value.contains("{*}") || value.contains("{**}") {
        true => regex_literal(value).replace(r"\{\*\*\}", ".*").replace(r"\{\*\}", "[^/]+"),
        false => glob_regex(value),
    }
}

fn path(value: &str) -> IntentionHttp {
    let mut out = IntentionHttp::default();
    match value.strip_suffix('*') {
        Some("") => out.path_prefix = "/".into(),
        _ if !value.starts_with('/') || value.contains("{*") => out.path_regex = path_regex(value).into(),
        Some(prefix) => out.path_prefix = prefix.into(),
        None => out.path_exact = value.into(),
    }
    out
}

fn header(name: &str, values: &[&str], ignore_case: bool) -> IntentionHeaderMatch {
    let mut out = IntentionHeaderMatch { name: name.to_ascii_lowercase().into(), ..Default::default() };
    match values {
        _ if values.contains(&"*") => out.present = true,
        [one] => {
            out.ignore_case = ignore_case;
            match (one.strip_prefix('*'), one.strip_suffix('*')) {
                (Some(suffix), _) => out.suffix = suffix.into(),
                (_, Some(prefix)) => out.prefix = prefix.into(),
                _ => out.exact = (*one).into(),
            }
        }
        _ => {
            let each: Vec<_> = values.iter().map(|value| glob_regex(value)).collect();
            out.regex = format!("{}{}", if ignore_case { "(?i)" } else { "" }, each.join("|")).into();
        }
    }
    out
}

/// Strips the port from a host value, so that the host matches with any port. A gateway routes without regard to the `Host` header's port,
/// so a client could otherwise evade a rule by changing it.
fn without_port<'v>(term: &Term<'_>, value: &'v str) -> &'v str {
    let (host, port) = value.split_once(':').unwrap_or((value, "*"));
    if port != "*" && !term.values.contains(&host) {
        term.field.differs("a host matches with any port");
    }
    host.trim_end_matches('.')
}

fn is_address_block(text: &str) -> bool {
    let (address, length) = text.split_once('/').unwrap_or((text, "0"));
    let (Ok(address), Ok(length)) = (address.parse::<IpAddr>(), length.parse::<u8>()) else { return false };
    length <= if address.is_ipv4() { 32 } else { 128 }
}

/// The requests that the values of a policy condition match, before any negation is applied.
enum Matched {
    Constant(bool),
    Requests(Box<IntentionExclusion>),
    /// Intentions cannot express the match.
    Unknown,
}

/// Adds the conditions of `extra` to `all`. Returns false if one permission cannot express the combination.
fn require(all: &mut IntentionPermission, extra: IntentionExclusion) -> bool {
    let (own, IntentionExclusion { conditions, http, jwt, .. }) = (&mut all.conditions, extra);
    let lists = [
        (&mut own.ips, conditions.ips),
        (&mut own.remote_ips, conditions.remote_ips),
        (&mut own.hosts, conditions.hosts),
    ];
    for (list, more) in lists {
        if !list.is_empty() && !more.is_empty() {
            return false;
        }
        list.extend(more);
    }
    if !own.ports.is_empty() && !conditions.ports.is_empty() {
        return false;
    }
    own.ports.extend(conditions.ports);
    if let Some(IntentionHttp { header, methods, .. }) = http {
        let own = all.http.get_or_insert_default();
        own.header.extend(header);
        own.methods.extend(methods);
    }
    if let Some(jwt) = jwt {
        let providers = match &all.jwt {
            Some(own) => tokens::both(&own.providers, &jwt.providers),
            None => Some(jwt.providers),
        };
        let Some(providers) = providers else { return false };
        all.jwt = Some(IntentionJwt { providers, ..Default::default() });
    }
    true
}

impl<'d, 'a> Destination<'d, 'a> {
    /// A destination about which nothing is known.
    pub fn any(name: &'d Name) -> Self {
        Self { name, http: true, plaintext: false, at_gateway: false, ports: Vec::new(), issuers: Vec::new() }
    }

    /// A permission that matches everything.
    pub fn catch_all(&self, action: &str) -> IntentionPermission {
        let mut out = IntentionPermission { action: action.into(), ..IntentionPermission::default() };
        match self.http {
            true => out.http = Some(path("*")),
            false => out.conditions.ips = vec!["0.0.0.0/0".into(), "::/0".into()],
        }
        out
    }

    /// Converts a term. If no exact conversion exists, the result matches more requests when `widen` is set, and fewer otherwise.
    fn matched(&self, term: &Term<'a>, widen: bool) -> Matched {
        let (values, mut out) = (&term.values, IntentionExclusion::default());
        let texts = || values.iter().copied().map(Str::new).collect::<Vec<_>>();
        let with_header = |header| Some(IntentionHttp { header: vec![header], ..IntentionHttp::default() });
        match &term.attribute {
            Attribute::Caller(_) | Attribute::Unknown => return Matched::Unknown,
            Attribute::Ip | Attribute::RemoteIp if !values.iter().all(|value| is_address_block(value)) => {
                return term.field.malformed("addresses or CIDR blocks").unwrap_or(Matched::Unknown);
            }
            Attribute::RemoteIp if self.http => {
                match self.at_gateway {
                    true => term.field.todo("check that TrustedHops of the listeners is the gateway's numTrustedProxies"),
                    false => term.field.differs("behind a gateway this is the client's address only with the right TrustedHops in service-defaults"),
                }
                out.conditions.remote_ips = texts();
            }
            Attribute::Ip | Attribute::RemoteIp => out.conditions.ips = texts(),
            Attribute::Port => {
                let ports =
                    values.iter().map(|value| value.parse().ok().filter(|port| (1..=65535).contains(port)));
                match (ports.collect::<Option<BTreeSet<u32>>>(), &self.ports[..]) {
                    (Some(ports), []) => out.conditions.ports = ports.into_iter().collect(),
                    (Some(ports), [first, others @ ..]) => {
                        let matches = ports.contains(first);
                        if others.iter().all(|other| ports.contains(other) == matches) {
                            return Matched::Constant(matches);
                        }
                        term.field.differs(format!(
                            "the gateway's pods may have any of the ports {:?}; name all of them",
                            self.ports
                        ));
                        return Matched::Constant(widen);
                    }
                    (None, _) => return term.field.malformed("port numbers").unwrap_or(Matched::Unknown),
                }
            }
            Attribute::Host if self.at_gateway => {
                let hosts: BTreeSet<&str> = values.iter().map(|value| without_port(term, value)).collect();
                match hosts.iter().all(|host| entries::intentions::conditions::is_host(host)) {
                    true => out.conditions.hosts = hosts.into_iter().map(Str::new).collect(),
                    false => return term.field.malformed("host names").unwrap_or(Matched::Unknown),
                }
            }
            Attribute::Host => out.http = with_header(header(":authority", values, true)),
            Attribute::Header(name) => out.http = with_header(header(name, values, false)),
            Attribute::Method if values.iter().all(|method| is_standard_method(method)) => {
                let mut seen = BTreeSet::new();
                let methods = texts().into_iter().filter(|method| seen.insert(method.clone())).collect();
                out.http = Some(IntentionHttp { methods, ..IntentionHttp::default() });
            }
            Attribute::Method => out.http = with_header(header(":method", values, false)),
            Attribute::Path => {
                let each =
                    || values.iter().map(|value| path_regex(value)).collect::<Vec<_>>().join("|").into();
                out.http = Some(match values[..] {
                    [one] => path(one),
                    _ => IntentionHttp { path_regex: each(), ..IntentionHttp::default() },
                });
            }
            Attribute::RequestPrincipal | Attribute::Claim(_) => {
                if !term.field.object.borrow(self.issuers.len() * values.len(), 4 * ITEM_BYTES) {
                    return Matched::Unknown;
                }
                match tokens::matching(term, &self.issuers, widen) {
                    Some(providers) if providers.is_empty() => return Matched::Constant(false),
                    Some(providers) => out.jwt = Some(IntentionJwt { providers, ..Default::default() }),
                    None => return Matched::Unknown,
                }
            }
        }
        Matched::Requests(Box::new(out))
    }

    /// Returns one permission per path of the clause, matching the clause's requests. The action is left unset.
    pub fn permissions(&self, clause: &Clause<'a>, denies: bool) -> Vec<IntentionPermission> {
        let (mut all, mut paths) = (IntentionPermission::default(), &[][..]);
        let result = if denies { "it denies without" } else { "it allows nothing that depends on" };
        for term in clause.terms.iter().filter(|term| !matches!(term.attribute, Attribute::Caller(_))) {
            let is_converted = if self.name.name == "*" {
                clause.rule.differs(format!(
                    "for a Service that is not in the input, {result} conditions other than the caller"
                ));
                false
            } else if term.attribute.is_http() && !self.http {
                clause
                    .rule
                    .todo(format!("{} speaks TCP, so as in Istio {result} HTTP conditions", self.name));
                false
            } else if term.attribute == Attribute::Path && !term.negated {
                paths = &term.values;
                true
            } else {
                let is_converted = match self.matched(term, denies != term.negated) {
                    Matched::Constant(matches) if matches == term.negated => return Vec::new(),
                    Matched::Constant(_) => true,
                    Matched::Requests(requests) if term.negated => {
                        all.not.push(*requests);
                        true
                    }
                    Matched::Requests(requests) => require(&mut all, *requests),
                    Matched::Unknown => false,
                };
                if !is_converted {
                    clause.rule.differs(format!("{result} {}, which cannot be converted", term.field.path()));
                }
                is_converted
            };
            if !is_converted && !denies {
                return Vec::new();
            }
        }
        if all.jwt.as_ref().is_some_and(|jwt| jwt.providers.is_empty()) {
            return Vec::new();
        }
        if !clause.rule.object.borrow(paths.len().max(1), size_of::<IntentionPermission>() + size(&all)) {
            return Vec::new();
        }
        let on_path = |value: &&str| {
            let IntentionHttp { header, methods, .. } = all.http.clone().unwrap_or_default();
            IntentionPermission {
                http: Some(IntentionHttp { header, methods, ..path(value) }),
                ..all.clone()
            }
        };
        if paths.is_empty() { vec![all] } else { paths.iter().map(on_path).collect() }
    }
}
