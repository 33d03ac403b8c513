//! Builds the intention sources of one destination, each with the complete permissions for its callers.

use super::{
    identity::{Directory, Pattern, Peer, Set},
    permissions::Destination,
    rule::{Attribute, Clause, Policy, Term},
};
use crate::{
    budget::{ITEM_BYTES, LOOKUP_STEPS, size},
    names::Name,
    object::Object,
};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    entry::{IntentionExclusion, IntentionHttp, IntentionJwt, IntentionPermission, IntentionSource},
    names::DEFAULT,
};

const EXCLUSIONS_MAX: usize = 64;

/// A policy clause and the intention permissions that its conditions convert to.
type Lowered<'r, 'a> = (&'r Clause<'a>, Vec<IntentionPermission>);
/// An intention permission and the policy clause that it was converted from.
type Found<'r, 'a> = (&'r Clause<'a>, IntentionPermission);

/// A caller's permissions in evaluation order. The last permission is an unconditional catch-all.
#[derive(PartialEq)]
pub(super) struct Decision(Vec<IntentionPermission>);

fn unconditional(action: &str) -> IntentionPermission {
    IntentionPermission { action: action.into(), ..IntentionPermission::default() }
}

fn bytes(permission: &IntentionPermission) -> usize {
    size_of::<IntentionPermission>() + size(permission)
}

fn is_unconditional(permission: &IntentionPermission) -> bool {
    *permission == unconditional(&permission.action)
}

/// Converts a permission's conditions into an exclusion, ignoring the permission's own exclusions.
fn exclusion(permission: &IntentionPermission) -> IntentionExclusion {
    let IntentionPermission { conditions, http, jwt, .. } = permission.clone();
    IntentionExclusion { conditions, http, jwt, ..Default::default() }
}

/// Whether two permissions are known to match disjoint requests, ignoring JWT conditions.
fn are_disjoint(a: &IntentionPermission, b: &IntentionPermission) -> bool {
    let (Some(a), Some(b)) = (&a.http, &b.http) else { return false };
    let reaches = |a: &IntentionHttp, b: &IntentionHttp| match a.path_exact.as_str() {
        "" => [&b.path_exact, &b.path_prefix].iter().any(|path| path.starts_with(a.path_prefix.as_str())),
        exact => b.path_exact == exact,
    };
    let share_method =
        a.methods.is_empty() || b.methods.is_empty() || a.methods.iter().any(|m| b.methods.contains(m));
    !share_method || !(reaches(a, b) || reaches(b, a))
}

/// Combines allow permissions that each require a JWT.
///
/// A permission denies a matching request that carries the wrong JWT. Each one therefore excludes the requests that later permissions
/// allow.
fn token_allows(found: Vec<Found<'_, '_>>) -> Vec<IntentionPermission> {
    let mut merged: Vec<Found<'_, '_>> = Vec::new();
    // Charge the budget for comparing all pairs of permissions, and for copying permissions into each other's exclusions.
    let (count, copies) = (found.len(), found.len().min(EXCLUSIONS_MAX / 2));
    let is_affordable = |(clause, permission): &Found<'_, '_>| {
        clause.rule.object.work(count, LOOKUP_STEPS) && clause.rule.object.borrow(copies, bytes(permission))
    };
    let total: usize = found.iter().map(|(_, permission)| copies * bytes(permission)).sum();
    if !(found.iter().all(is_affordable)
        && found.iter().take(1).all(|(clause, _)| clause.rule.object.has_room(total)))
    {
        return Vec::new();
    }
    for (clause, permission) in found {
        let is_alike = |other: &IntentionPermission| {
            (&other.http, &other.conditions, &other.not)
                == (&permission.http, &permission.conditions, &permission.not)
        };
        match merged.iter_mut().find(|(_, other)| is_alike(other)).and_then(|(_, other)| other.jwt.as_mut()) {
            Some(jwt) => jwt.providers.extend(permission.jwt.into_iter().flat_map(|jwt| jwt.providers)),
            None => merged.push((clause, permission)),
        }
    }
    // Put the permissions that already have exclusions first. Later permissions are copied into the exclusions of earlier ones, and
    // exclusions cannot be nested.
    merged.sort_by_key(|(_, permission)| permission.not.is_empty());
    let step_aside = |(i, (_, own)): (usize, &Found<'_, '_>)| {
        let mut out = own.clone();
        for (clause, later) in merged[i + 1..].iter().filter(|(_, later)| !are_disjoint(own, later)) {
            match later.not.is_empty() && out.not.len() < EXCLUSIONS_MAX / 2 {
                true => out.not.push(exclusion(later)),
                false => clause
                    .rule
                    .differs("a request that also matches an earlier rule needs the token of that rule"),
            }
        }
        out
    };
    merged.iter().enumerate().map(step_aside).collect()
}

impl Decision {
    fn new(denies: Vec<Found<'_, '_>>, allows: Option<Vec<Found<'_, '_>>>) -> Self {
        let (by_token, denies): (Vec<_>, Vec<_>) = denies.into_iter().partition(|(_, p)| p.jwt.is_some());
        let mut allows = match allows {
            Some(allows) if !allows.iter().any(|(_, permission)| is_unconditional(permission)) => {
                let (tokens, plain): (Vec<_>, Vec<_>) =
                    allows.into_iter().partition(|(_, p)| p.jwt.is_some());
                plain.into_iter().map(|(_, permission)| permission).chain(token_allows(tokens)).collect()
            }
            _ => vec![unconditional("allow")],
        };
        if allows.is_empty() || denies.iter().any(|(_, permission)| is_unconditional(permission)) {
            return Self(vec![unconditional("deny")]);
        }
        // Express each deny rule that tests a JWT as an exclusion on the allow permissions. A deny permission would treat the JWT as a
        // match condition only if the default intention policy is allow.
        for (clause, permission) in &by_token {
            if !clause.rule.object.reserve(allows.len(), bytes(permission)) {
                break;
            }
            if !permission.not.is_empty() {
                clause
                    .rule
                    .differs("beside a condition on the token, it denies without its negated conditions");
            }
            allows
                .iter_mut()
                .filter(|allow| !are_disjoint(allow, permission))
                .for_each(|allow| allow.not.push(exclusion(permission)));
        }
        let mut all: Vec<_> = denies.into_iter().map(|(_, permission)| permission).chain(allows).collect();
        all.dedup();
        if !all.last().is_some_and(is_unconditional) {
            all.push(unconditional("deny"));
        }
        Self(all)
    }

    pub fn into_permissions(self) -> Vec<IntentionPermission> {
        self.0
    }

    pub fn allows_all(&self) -> bool {
        self.0 == [unconditional("allow")]
    }

    /// If these permissions do nothing but require a JWT on every request, returns that requirement.
    pub fn required_token(&self) -> Option<IntentionJwt> {
        let [first, last] = &self.0[..] else { return None };
        let jwt = first.jwt.clone().or_else(|| first.not.first()?.jwt.clone());
        let not = vec![IntentionExclusion { jwt: jwt.clone(), ..IntentionExclusion::default() }];
        let expected = match last.action.as_str() {
            "deny" => IntentionPermission { jwt: jwt.clone(), ..unconditional("allow") },
            _ => IntentionPermission { not, ..unconditional("deny") },
        };
        jwt.filter(|_| *first == expected)
    }
}

/// Whether a condition on the caller's identity holds for `peer`. `None` if unknown.
fn holds(term: &Term<'_>, peer: Peer<'_>) -> Option<bool> {
    let mut matches = Some(false);
    for pattern in &term.patterns {
        match pattern.matches(peer) {
            Some(true) => return Some(!term.negated),
            Some(false) => {}
            None => matches = None,
        }
    }
    matches.map(|_| term.negated)
}

/// Whether a clause applies to `peers`. An allow clause must match all of them; a deny clause applies if it might match any.
fn applies(clause: &Clause<'_>, peers: &[Peer<'_>], denies: bool) -> bool {
    let terms = || clause.terms.iter().filter(|term| matches!(term.attribute, Attribute::Caller(_)));
    let all = |result: bool, peer: &Peer<'_>| terms().all(|term| holds(term, *peer).unwrap_or(result));
    if !peers.iter().any(|peer| all(true, peer)) {
        return false;
    }
    if peers.iter().all(|peer| all(false, peer)) {
        return true;
    }
    let cause = match terms().flat_map(|term| &term.patterns).all(|pattern| pattern.is_local) {
        true => "a wildcard, or a service with several accounts, does not determine which principals match",
        false => "its trust domain is not known to be the mesh's (add the ConfigMap istio to the input)",
    };
    clause
        .rule
        .differs(format!("{cause}; in doubt, it {}", if denies { "denies" } else { "does not allow" }));
    denies
}

/// The clauses of one action, indexed by caller so that lookups skip clauses for other callers.
struct Clauses<'r, 'a> {
    all: Vec<Lowered<'r, 'a>>,
    /// Clause indexes, keyed by the account or `NAMESPACE/*` that the clause requires. The key `None` holds all other clauses.
    by_caller: BTreeMap<Option<Name>, Vec<usize>>,
}

impl<'r, 'a> Clauses<'r, 'a> {
    fn new(destination: &Destination<'_, 'a>, clauses: Vec<&'r Clause<'a>>, action: &str) -> Self {
        let key = |pattern: &Pattern| match &pattern.set {
            Set::Account(account) => Some(account.clone()),
            Set::Namespace(namespace) => Some(Name::new(namespace, "*")),
            Set::Empty | Set::All | Set::Namespaces(_) | Set::Principals(..) => None,
        };
        let mut out = Self { all: Vec::new(), by_caller: BTreeMap::new() };
        let mut total = 0;
        for clause in clauses.into_iter().take_while(|clause| clause.visit(2 * LOOKUP_STEPS)) {
            let mut permissions = destination.permissions(clause, action == "deny");
            permissions.iter_mut().for_each(|permission| permission.action = action.into());
            total += permissions.iter().map(bytes).sum::<usize>();
            if permissions.is_empty() || !clause.rule.object.has_room(total) {
                continue;
            }
            let required = clause.terms.iter().find(|term| !term.negated && !term.patterns.is_empty());
            for key in required.map_or(vec![None], |term| term.patterns.iter().map(key).collect()) {
                out.by_caller.entry(key).or_default().push(out.all.len());
            }
            out.all.push((clause, permissions));
        }
        out
    }

    /// Returns the AuthorizationPolicy clauses that may apply to the callers in `peers`, in order.
    fn of(&self, peers: &[Peer<'_>]) -> impl Iterator<Item = &Lowered<'r, 'a>> {
        let mut keys = vec![None];
        for peer in peers {
            match peer {
                Peer::Account(account) => {
                    keys.extend([(*account).clone(), Name::new(&account.namespace, "*")].map(Some));
                }
                Peer::Namespace(namespace) => keys.push(Some(Name::new(namespace, "*"))),
                Peer::External => keys.extend(self.by_caller.keys().cloned()),
                Peer::Plaintext | Peer::Other => {}
            }
        }
        let positions: BTreeSet<_> =
            keys.iter().filter_map(|key| self.by_caller.get(key)).flatten().collect();
        positions.into_iter().map(|&i| &self.all[i])
    }
}

/// All AuthorizationPolicy clauses that apply to one destination.
pub(super) struct Rules<'r, 'a> {
    destination: &'r Destination<'r, 'a>,
    /// The input object to which the budget cost of the intention sources is attributed.
    origin: Option<&'a Object>,
    denies: Clauses<'r, 'a>,
    allows: Option<Clauses<'r, 'a>>,
}

impl<'r, 'a> Rules<'r, 'a> {
    pub fn new(destination: &'r Destination<'r, 'a>, policies: &[(&'r Policy<'a>, bool)]) -> Self {
        let origin = policies.first().map(|(policy, _)| policy.object);
        let is_affordable =
            policies.iter().all(|(policy, _)| policy.object.work(1 + policy.clauses.len(), 1));
        let (denies, allows) = super::combine(if is_affordable { policies } else { &[] });
        let allows = allows.map(|allows| Clauses::new(destination, allows, "allow"));
        Self { destination, origin, denies: Clauses::new(destination, denies, "deny"), allows }
    }

    /// Returns the decision for `peers`. With `plaintext`, it also covers callers without a certificate.
    fn decide(&self, peers: &[Peer<'_>], plaintext: bool) -> Decision {
        let find = |clauses: &Clauses<'r, 'a>, denies: bool| {
            let (mut out, mut total) = (Vec::new(), 0);
            for (clause, permissions) in
                clauses.of(peers).take_while(|(clause, _)| clause.visit(LOOKUP_STEPS * (peers.len() + 1)))
            {
                let secure = applies(clause, peers, denies);
                let plain = if plaintext { applies(clause, &[Peer::Plaintext], denies) } else { secure };
                for mut permission in permissions.iter().filter(|_| secure || plain).cloned() {
                    let (object, bytes) = (clause.rule.object, bytes(&permission));
                    total += bytes;
                    if !(object.work(1, bytes / 16) && object.has_room(total)) {
                        return out;
                    }
                    permission.conditions.mutual_tls = (secure != plain).then_some(secure);
                    out.push((*clause, permission));
                }
            }
            out
        };
        Decision::new(find(&self.denies, true), self.allows.as_ref().map(|allows| find(allows, false)))
    }

    /// Charges the import's work budget for one more caller. Returns false if the budget is exhausted.
    fn can_continue(&self) -> bool {
        self.origin.is_none_or(|origin| origin.work(4, LOOKUP_STEPS))
    }

    /// Charges the import's memory budget for the intention source that will store `decision`.
    fn keep(&self, decision: Decision) -> Decision {
        let bytes = size_of::<IntentionSource>() + ITEM_BYTES + decision.0.iter().map(bytes).sum::<usize>();
        self.origin.inspect(|origin| _ = origin.reserve(1, bytes));
        decision
    }

    /// Evaluates the policies for a gateway's clients from outside the mesh.
    pub fn for_external_clients(&self, with_certificates: bool) -> Decision {
        self.decide(&[if with_certificates { Peer::External } else { Peer::Plaintext }], false)
    }

    /// Returns the possible intention sources. The flag is true if a source must be written even when a wildcard source gives the same
    /// decision.
    fn candidates(&self, directory: &Directory) -> BTreeMap<Name, bool> {
        let (mut named, mut others) = (BTreeSet::new(), BTreeSet::new());
        let more = |_: &&Name| self.can_continue();
        let (mut principals, mut namespaces, mut by_caller) = (BTreeSet::new(), BTreeSet::new(), false);
        let allows = self.allows.iter().flat_map(|allows| &allows.all).map(|(clause, _)| (clause, false));
        for (clause, denies) in self.denies.all.iter().map(|(clause, _)| (clause, true)).chain(allows) {
            for (term, pattern) in
                clause.terms.iter().flat_map(|term| term.patterns.iter().map(move |p| (term, p)))
            {
                by_caller = true;
                // A pattern may match only some of the callers that a wildcard intention source covers. If `affects_all` is set, failing
                // closed treats all those callers as matching. The ones that do not match then need their own sources.
                let affects_all = denies != term.negated;
                match &pattern.set {
                    Set::Empty | Set::All => {}
                    Set::Account(account) => {
                        named.extend(
                            directory.services.get(account).into_iter().flatten().take_while(more).cloned(),
                        );
                    }
                    Set::Namespace(namespace) => _ = named.insert(Name::new(namespace, "*")),
                    Set::Namespaces(glob) => _ = namespaces.insert(if affects_all { "*" } else { glob }),
                    Set::Principals(glob, namespace) => {
                        others.extend(namespace.iter().map(|namespace| Name::new(namespace, "*")));
                        principals.insert(if affects_all { "*" } else { glob });
                    }
                }
            }
        }
        others.extend(
            by_caller.then_some(&directory.displaced).into_iter().flatten().take_while(more).cloned(),
        );
        others.extend(
            principals
                .into_iter()
                .flat_map(|glob| directory.by_principal.matching(glob))
                .take_while(more)
                .cloned(),
        );
        others.extend(
            namespaces
                .into_iter()
                .flat_map(|glob| directory.by_namespace.matching(glob))
                .take_while(more)
                .cloned(),
        );
        others.extend(self.destination.plaintext.then(|| Name::new(&self.destination.name.namespace, "*")));
        others
            .into_iter()
            .map(|name| (name, false))
            .chain(named.into_iter().map(|name| (name, true)))
            .collect()
    }

    /// Returns the destination's intention sources, most specific first. Every caller named in `also` gets its own source.
    pub fn sources(&self, directory: &Directory, also: &[IntentionSource]) -> Vec<IntentionSource> {
        let mut candidates = self.candidates(directory);
        let also = also.iter().filter(|source| source.namespace != "*");
        candidates.extend(also.map(|source| (Name::new(&source.namespace, &source.name), true)));
        let (wildcards, services): (Vec<_>, Vec<_>) =
            candidates.into_iter().partition(|(name, _)| name.name == "*");
        let rest = self.decide(&[Peer::Other], false);
        let mut by_namespace = BTreeMap::new();
        for (name, is_named) in wildcards.into_iter().take_while(|_| self.can_continue()) {
            // Intentions treat a plaintext caller as a service in the destination's namespace. The wildcard source for that namespace must
            // therefore also handle plaintext callers.
            let plaintext = self.destination.plaintext && name.namespace == self.destination.name.namespace;
            let decision = self.decide(&[Peer::Namespace(&name.namespace)], plaintext);
            if is_named || decision != rest {
                by_namespace.insert(name, self.keep(decision));
            }
        }
        let mut out = Vec::new();
        for (name, is_named) in services.into_iter().take_while(|_| self.can_continue()) {
            let peers: Vec<_> =
                directory.accounts.get(&name).into_iter().flatten().map(Peer::Account).collect();
            let decision = self.decide(&peers, false);
            if is_named || decision != *by_namespace.get(&Name::new(&name.namespace, "*")).unwrap_or(&rest) {
                out.push(self.source(&name, self.keep(decision)));
            }
        }
        out.extend(by_namespace.into_iter().map(|(name, decision)| self.source(&name, decision)));
        out.push(self.source(&Name::new("*", "*"), self.keep(rest)));
        out
    }

    fn source(&self, name: &Name, Decision(mut permissions): Decision) -> IntentionSource {
        let is_default = name.namespace == DEFAULT && self.destination.name.namespace == DEFAULT;
        let namespace = if is_default { "" } else { &name.namespace }.into();
        let mut source = IntentionSource { name: name.name.clone(), namespace, ..IntentionSource::default() };
        let action = permissions.pop().map(|last| last.action).unwrap_or_default();
        if permissions.is_empty() {
            source.action = action;
        } else {
            permissions.push(self.destination.catch_all(&action));
            source.permissions = permissions;
        }
        source
    }
}
