//! The possible outcomes of a request class, and their comparison before and after a change.

use super::{intentions::Verdict, table};
use crate::report::{Access, Effect, Outcome};
use mesh::predict::Share;
use std::collections::{BTreeMap, BTreeSet};
use types::Str;

/// An [`Outcome`] together with the inputs that determine it.
#[derive(PartialEq)]
pub(super) struct Branch<'a> {
    pub(super) name: &'a str,
    pub(super) condition: String,
    pub(super) share: i64,
    pub(super) verdict: Verdict<'a>,
    /// The inputs that could affect a conditional or unknown access decision: the routing rule's access requirements, its rewrites, the
    /// split's header modifiers, and the receiver's extensions. `None` if the decision is definite.
    pub(super) context: Option<([&'a Str; 2], &'a [Share], Str)>,
}

impl Branch<'_> {
    pub(super) fn outcome(&self) -> Outcome {
        Outcome {
            target: [self.name, &self.condition].concat(),
            alternative: !self.condition.is_empty(),
            percent: self.share as f64 / 100.0,
            access: self.verdict.access,
        }
    }
}

pub(super) fn effects(before: &[Branch<'_>], after: &[Branch<'_>]) -> BTreeSet<Effect> {
    let is_reachable = |all: &[Branch<'_>]| all.iter().any(|one| one.verdict.access != Access::Denied);
    match (is_reachable(before), is_reachable(after)) {
        (false, _) => return [Effect::Allowed].into(),
        (_, false) => return [Effect::Denied].into(),
        _ => {}
    }
    let mut effects = BTreeSet::new();
    let [old_routes, new_routes] =
        [before, after].map(|all| all.iter().map(|one| (one.name, &one.condition, one.share)));
    if !old_routes.eq(new_routes) {
        effects.insert(Effect::Rerouted);
    }
    // Pair old and new branches by route condition, since their targets may have changed. If a condition exists in only one version,
    // compare it with the other version's unconditional route.
    let [old, new] = [before, after].map(denied_shares);
    // Route conditions may overlap if there are several. A route change may then move a request from any condition to any other.
    let may_overlap =
        [&old, &new].iter().any(|shares| shares.keys().filter(|condition| !condition.is_empty()).count() > 1);
    let is_mixed = old.values().chain(new.values()).collect::<BTreeSet<_>>().len() > 1;
    if may_overlap && is_mixed && effects.contains(&Effect::Rerouted) {
        effects.insert(Effect::Conditions);
    }
    for condition in old.keys().chain(new.keys()) {
        let [old, new] = [&old, &new]
            .map(|shares| shares.get(condition).or_else(|| shares.get("")).unwrap_or(&[table::WHOLE; 2]));
        effects.extend(old.iter().zip(new).filter_map(|(old, new)| direction(new, old)));
    }
    let old: BTreeMap<_, _> = before.iter().map(|one| ((one.name, &one.condition), one)).collect();
    for (old, new) in after.iter().filter_map(|new| Some((old.get(&(new.name, &new.condition))?, new))) {
        let has_other_conditions = (&old.verdict, &old.context) != (&new.verdict, &new.context);
        effects.extend(
            direction(&old.verdict.access, &new.verdict.access)
                .or(has_other_conditions.then_some(Effect::Conditions)),
        );
    }
    effects
}

/// Returns the effect of access changing from `old` to `new`.
fn direction<T: Ord>(old: &T, new: &T) -> Option<Effect> {
    (old != new).then(|| if new > old { Effect::Allowed } else { Effect::Denied })
}

/// Returns, for each condition, the share of requests that is always denied and the share that may be denied.
fn denied_shares<'a>(branches: &'a [Branch<'_>]) -> BTreeMap<&'a str, [i64; 2]> {
    let mut shares = BTreeMap::<_, [i64; 2]>::new();
    for branch in branches {
        let sums = shares.entry(branch.condition.as_str()).or_default();
        for (sum, at_most) in sums.iter_mut().zip([Access::Denied, Access::Conditional]) {
            *sum += if branch.verdict.access <= at_most { branch.share } else { 0 };
        }
    }
    shares
}
