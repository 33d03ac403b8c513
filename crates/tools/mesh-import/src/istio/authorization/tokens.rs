//! Converts JWT conditions to lists of providers with claims.

use super::rule::{Attribute, Term};
use crate::{
    cluster::matches,
    istio::{authorization::identity::glob_matches, request_authentication::Issuer, scope::target_refs},
};
use types::entry::{ClaimVerification, IntentionJwtProvider};

/// The maximum number of provider and claim alternatives in one permission.
const TOKENS_MAX: usize = 64;

/// Alternative JWT requirements. A request must satisfy one of them.
pub(super) type Tokens = Vec<IntentionJwtProvider>;

enum Match {
    Never,
    Exactly(Vec<ClaimVerification>),
    /// JWTs that have these claims match the condition, but others may match it too.
    AtLeast(Option<ClaimVerification>),
}

fn claim(path: &[&str]) -> ClaimVerification {
    ClaimVerification { path: path.iter().map(|key| (*key).into()).collect(), ..ClaimVerification::default() }
}

/// Translates the condition that a JWT's `attribute` equals `value` into claim checks for one issuer.
fn classify(attribute: &Attribute<'_>, value: &str, issuer: &Issuer<'_>) -> Match {
    let all = |matches: bool| if matches { Match::Exactly(Vec::new()) } else { Match::Never };
    let is_pattern = value.starts_with('*') || value.ends_with('*');
    match attribute {
        Attribute::Claim(path) if *path == ["iss"] => all(glob_matches(value, issuer.issuer)),
        Attribute::Claim(_) if is_pattern => Match::AtLeast(None),
        Attribute::Claim(path) => {
            let contains = ClaimVerification { contains: value.into(), ..claim(path) };
            // Istio treats `scope`, `permission` and the `spaceDelimitedClaims` as space-separated lists.
            let listed = issuer.field.get("spaceDelimitedClaims").strings();
            let name = path.join(".");
            match ["scope", "permission"].iter().chain(&listed).any(|spaced| *spaced == name) {
                true => Match::AtLeast(Some(contains)),
                false => Match::Exactly(vec![contains]),
            }
        }
        _ if value == "*" => all(true),
        _ if value.starts_with('*') => Match::AtLeast(None),
        // A request principal is `ISSUER/SUBJECT`.
        _ => match value.strip_prefix(issuer.issuer).and_then(|rest| rest.strip_prefix('/')) {
            Some("*") | None => all(is_pattern && glob_matches(value, &format!("{}/", issuer.issuer))),
            Some(_) if is_pattern => Match::AtLeast(None),
            Some(subject) => {
                Match::Exactly(vec![ClaimVerification { value: subject.into(), ..claim(&["sub"]) }])
            }
        },
    }
}

/// Whether the issuer's RequestAuthentication covers every pod selected by the AuthorizationPolicy that contains `term`.
fn applies_with(issuer: &Issuer<'_>, term: &Term<'_>) -> bool {
    let (own, other) = (issuer.field.object, term.field.object);
    let [wider, narrower] = [own.spec(), other.spec()].map(|spec| spec.at("selector.matchLabels").labels());
    issuer.covers_all_pods
        || (own.namespace == other.namespace
            && [own, other].iter().all(|object| target_refs(&object.spec()).is_empty())
            && matches(&wider, &narrower))
}

/// Converts a policy condition on a JWT to the JWT requirements that match any of its values.
///
/// If no exact conversion exists, the result matches more tokens when `widen` is set, and fewer otherwise. Returns `None` if it cannot be
/// approximated either.
pub(super) fn matching(term: &Term<'_>, issuers: &[&Issuer<'_>], widen: bool) -> Option<Tokens> {
    if issuers.is_empty() {
        term.field.lost("no RequestAuthentication in the input applies to the service");
        return None;
    }
    let mut out = Tokens::new();
    let issuers = issuers.iter().filter(|issuer| widen || applies_with(issuer, term));
    for (issuer, value) in issuers.flat_map(|issuer| term.values.iter().map(move |value| (issuer, value))) {
        let verify_claims = match classify(&term.attribute, value, issuer) {
            Match::Never => continue,
            Match::Exactly(claims) => claims,
            Match::AtLeast(known) => {
                term.field
                    .differs("claims are compared as whole values, without wildcards or splitting at spaces");
                match known {
                    _ if widen => Vec::new(),
                    Some(claim) => vec![claim],
                    None => continue,
                }
            }
        };
        match issuer.provider.clone() {
            Some(name) => out.push(IntentionJwtProvider { name, verify_claims, ..Default::default() }),
            None if widen => return None,
            None => {}
        }
    }
    out.dedup();
    Some(out)
}

/// Intersects two lists of JWT requirements. `None` if the result has too many alternatives.
pub(super) fn both(a: &Tokens, b: &Tokens) -> Option<Tokens> {
    let pairs = a.iter().flat_map(|a| b.iter().filter(|b| b.name == a.name).map(move |b| (a, b)));
    let join = |(a, b): (&IntentionJwtProvider, &IntentionJwtProvider)| IntentionJwtProvider {
        name: a.name.clone(),
        verify_claims: [&a.verify_claims[..], &b.verify_claims].concat(),
        ..Default::default()
    };
    Some(pairs.map(join).take(TOKENS_MAX + 1).collect()).filter(|all: &Tokens| all.len() <= TOKENS_MAX)
}
