//! Maps caller identities. Istio identifies a caller by service account, and intentions by service name.

use super::rule::Policy;
use crate::{
    budget::{ITEM_BYTES, LOOKUP_STEPS},
    istio::{Converter, mesh_config::LOCAL_DOMAIN},
    names::Name,
};
use std::collections::{BTreeMap, BTreeSet};
use types::Str;

/// The part of the caller's identity that an AuthorizationPolicy field matches on.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Subject {
    Principal,
    Namespace,
    Account,
    TrustDomain,
}

#[derive(PartialEq)]
pub(super) enum Set {
    Empty,
    /// Every caller with a certificate.
    All,
    Account(Name),
    Namespace(Str),
    /// The namespaces that match a pattern.
    Namespaces(String),
    /// The principals that match a pattern, within one namespace if that is known.
    Principals(String, Option<Str>),
}

pub(super) struct Pattern {
    pub set: Set,
    /// False if the pattern names a trust domain that is not known to be the mesh's.
    pub is_local: bool,
}

/// A class of callers that the authorization policies treat alike, and that is evaluated as one.
#[derive(Clone, Copy)]
pub(super) enum Peer<'n> {
    Plaintext,
    Account(&'n Name),
    /// Every service account in this namespace that no authorization rule names explicitly.
    Namespace(&'n str),
    /// Every caller in a namespace that no authorization rule names explicitly.
    Other,
    /// An external client of a gateway, whose certificate may hold any identity.
    External,
}

/// Whether a text matches Istio's `exact`, `prefix*`, `*suffix` or `*`.
pub(super) fn glob_matches(pattern: &str, text: &str) -> bool {
    match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(suffix), _) => text.ends_with(suffix),
        (_, Some(prefix)) => text.starts_with(prefix),
        _ => text == pattern,
    }
}

/// Whether `text` is a valid Kubernetes name.
/// Only such names may become intention sources, because intentions ignore case and treat `*` as a wildcard.
fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-.".contains(&b))
}

fn principal(Name { namespace, name }: &Name) -> String {
    format!("{LOCAL_DOMAIN}/ns/{namespace}/sa/{name}")
}

fn account(namespace: &str, name: &str) -> Set {
    if is_name(namespace) && is_name(name) { Set::Account(Name::new(namespace, name)) } else { Set::Empty }
}

fn namespace(name: &str) -> Set {
    if is_name(name) { Set::Namespace(name.into()) } else { Set::Empty }
}

/// Returns the set of principals that start with `TRUST_DOMAIN/ns/{start}`.
fn starting_with(start: &str) -> Set {
    match start.split_once('/') {
        None if start.is_empty() => Set::All,
        None => Set::Namespaces(format!("{start}*")),
        Some((name, rest)) if "sa/".starts_with(rest) => namespace(name),
        Some((name, _)) if is_name(name) => {
            Set::Principals(format!("{LOCAL_DOMAIN}/ns/{start}*"), Some(name.into()))
        }
        Some(_) => Set::Empty,
    }
}

impl Pattern {
    pub fn parse(subject: Subject, value: &str, here: &str, trust_domains: &[String]) -> Self {
        let is_local = |pattern: &str| trust_domains.iter().any(|domain| glob_matches(pattern, domain));
        let (set, is_local) = match (subject, value.split_once("/ns/")) {
            (Subject::Account, _) => {
                let (namespace, name) = value.split_once('/').unwrap_or((here, value));
                (account(namespace, name), true)
            }
            _ if value == "*" => (Set::All, true),
            (Subject::TrustDomain, _) => (Set::All, is_local(value)),
            (Subject::Namespace, _) if !value.contains('*') => (namespace(value), true),
            (Subject::Namespace, _)
                if value.matches('*').count() == 1 && value.trim_matches('*') != value =>
            {
                (Set::Namespaces(value.to_owned()), true)
            }
            (Subject::Namespace, _) => (Set::All, false),
            (Subject::Principal, Some((domain, rest))) => {
                let set = match (
                    rest.strip_suffix('*').filter(|_| !domain.starts_with('*')),
                    rest.split_once("/sa/"),
                ) {
                    (Some(start), _) => starting_with(start),
                    (None, Some((namespace, name))) => account(namespace, name),
                    (None, None) => Set::Empty,
                };
                (set, is_local(domain))
            }
            (Subject::Principal, None) if value.starts_with('*') => {
                (Set::Principals(value.to_owned(), None), true)
            }
            (Subject::Principal, None) if value.ends_with('*') => {
                (Set::All, trust_domains.iter().any(|domain| glob_matches(value, &format!("{domain}/ns/"))))
            }
            (Subject::Principal, None) => (Set::Empty, true),
        };
        Self { set, is_local }
    }

    /// Returns true if the pattern matches all of these callers, false if it matches none, and `None` if that is unknown.
    pub fn matches(&self, peer: Peer<'_>) -> Option<bool> {
        let matches = match (&self.set, peer) {
            (_, Peer::External) => return None,
            (Set::Empty, _) | (_, Peer::Plaintext) => false,
            (Set::All, _) => true,
            (Set::Account(wanted), Peer::Account(account)) => wanted == account,
            (Set::Namespace(wanted), Peer::Account(account)) => *wanted == account.namespace,
            (Set::Namespace(wanted), Peer::Namespace(namespace)) => wanted == namespace,
            (Set::Account(_) | Set::Namespace(_), _) => false,
            (Set::Namespaces(pattern), Peer::Account(account)) => glob_matches(pattern, &account.namespace),
            (Set::Namespaces(pattern), Peer::Namespace(namespace)) => glob_matches(pattern, namespace),
            (Set::Principals(pattern, _), Peer::Account(account)) => {
                glob_matches(pattern, &principal(account))
            }
            (Set::Principals(_, Some(wanted)), Peer::Namespace(namespace)) if wanted != namespace => false,
            (Set::Principals(_, Some(_)), Peer::Other) => false,
            (Set::Namespaces(_) | Set::Principals(..), _) => return None,
        };
        (self.is_local || !matches).then_some(matches)
    }
}

/// An index of names by string key, for `prefix*` and `*suffix` lookups.
#[derive(Default)]
pub(super) struct GlobIndex {
    forward: BTreeMap<Vec<u8>, Vec<Name>>,
    backward: BTreeMap<Vec<u8>, Vec<Name>>,
}

impl GlobIndex {
    fn insert(&mut self, text: &str, name: &Name) {
        self.forward.entry(text.into()).or_default().push(name.clone());
        self.backward.entry(text.bytes().rev().collect()).or_default().push(name.clone());
    }

    pub fn matching(&self, pattern: &str) -> impl Iterator<Item = &Name> + use<'_> {
        let (map, start): (_, Vec<u8>) = match pattern.strip_prefix('*') {
            Some(suffix) => (&self.backward, suffix.bytes().rev().collect()),
            None => (&self.forward, pattern.strip_suffix('*').unwrap_or(pattern).into()),
        };
        map.range(start.clone()..)
            .take_while(move |(text, _)| text.starts_with(&start))
            .flat_map(|(_, names)| names)
    }
}

/// The mapping between services and service accounts.
#[derive(Default)]
pub(super) struct Directory {
    /// The Kubernetes service accounts that each service runs with.
    pub accounts: BTreeMap<Name, BTreeSet<Name>>,
    /// The services that run with each Kubernetes service account.
    pub services: BTreeMap<Name, BTreeSet<Name>>,
    /// Services, such as gateways, whose service account is in a different namespace than the service. Each needs its own intention source,
    /// because `NAMESPACE/*` would apply the wrong namespace's rules to it.
    pub displaced: BTreeSet<Name>,
    /// Services, indexed by the Istio principals of their service accounts.
    pub by_principal: GlobIndex,
    /// The `NAMESPACE/*` sources, indexed by namespace.
    pub by_namespace: GlobIndex,
}

impl Directory {
    fn add(&mut self, account: &Name, service: &Name) {
        if !self.accounts.entry(service.clone()).or_default().insert(account.clone()) {
            return;
        }
        self.by_principal.insert(&principal(account), service);
        self.services.entry(account.clone()).or_default().insert(service.clone());
        if account.namespace != service.namespace {
            self.displaced.insert(service.clone());
        }
    }
}

impl<'a> Converter<'_, 'a> {
    pub(super) fn directory(&self, policies: &[Policy<'a>]) -> Directory {
        let mut out = Directory::default();
        self.namespaces()
            .iter()
            .for_each(|namespace| out.by_namespace.insert(namespace, &Name::new(namespace, "*")));
        for workload in &self.cx.cluster.workloads {
            let bytes = 12 * ITEM_BYTES + 2 * (workload.account.len() + workload.object.namespace.len());
            if !workload.object.reserve(workload.services.len().max(1), bytes) {
                return out;
            }
            let account = Name::new(&workload.object.namespace, workload.account);
            workload.services.iter().for_each(|service| out.add(&account, service));
            if workload.services.is_empty() {
                // A workload without a Service logs in under its account's name.
                out.add(&account, &account);
            }
        }
        for gateway in &self.gateways {
            gateway.accounts.iter().for_each(|account| out.add(account, &gateway.name));
        }
        let (mut assumed, mut seen) = (BTreeSet::new(), BTreeSet::new());
        for term in policies
            .iter()
            .flat_map(|policy| &policy.clauses)
            .take_while(|clause| clause.visit(LOOKUP_STEPS))
            .flat_map(|clause| &clause.terms)
        {
            for (value, pattern) in term.values.iter().zip(&term.patterns) {
                match &pattern.set {
                    Set::Empty => term.field.todo(format!("{value:?} matches no caller")),
                    Set::Account(account) => {
                        if seen.insert(account) && term.field.object.reserve(12, ITEM_BYTES) {
                            self.cx
                                .account_services(account)
                                .iter()
                                .for_each(|service| out.add(account, service));
                        }
                        if !out.services.contains_key(account) || assumed.contains(account) {
                            assumed.insert(account);
                            out.add(account, account);
                            term.field.todo(format!(
                                "no workload in the input runs as {account}; it is taken to be the service of that name (see -service-account)"
                            ));
                        }
                    }
                    _ => {}
                }
            }
        }
        out
    }
}
