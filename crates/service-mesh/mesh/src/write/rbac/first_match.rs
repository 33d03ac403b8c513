//! Turns an ordered list of rules into one condition, since RBAC policies have no order.
//!
//! Negating all earlier rules in each rule would take quadratic space, and nesting the rules would exceed protobuf's recursion limit.
//! Instead, adjacent rules with the same result are grouped into runs, and the list of runs is halved recursively. For n rules in r runs,
//! the size is O(n log r) and the depth O(log r).

use super::condition::Condition;
use std::{
    collections::BTreeSet,
    ops::Bound::{Included, Unbounded},
};

pub(super) struct Rule {
    pub(super) matches: Condition,
    pub(super) result: bool,
    /// A key for detecting overlap: two rules can match the same request only if one's key is a prefix of the other's.
    pub(super) scope: String,
}

/// Builds a condition that evaluates to the result of the first matching rule, or to false if no rule matches.
pub(super) fn first_match(rules: Vec<Rule>) -> Condition {
    // Reorder the rules so that those with the same result are adjacent. To preserve first-match semantics, a rule never moves ahead of an
    // overlapping rule with the opposite result.
    let mut earlier = [Scopes::default(), Scopes::default()];
    let (mut ordered, rest): (Vec<_>, Vec<_>) = rules.into_iter().partition(|rule| {
        earlier[usize::from(rule.result)].insert(&rule.scope);
        !earlier[usize::from(!rule.result)].overlaps(&rule.scope)
    });
    ordered.sort_by_key(|rule| !rule.result);
    ordered.extend(rest);
    let runs: Vec<_> = ordered.chunk_by(|a, b| a.result == b.result).collect();
    combine(&runs, false, true)
}

/// Builds the first-match condition for `runs`, which are groups of adjacent rules with the same result. It recurses on both halves.
/// Alternating between OR and AND forms lets each half be flattened into its parent, which halves the nesting depth.
fn combine(runs: &[&[Rule]], default: bool, disjunction: bool) -> Condition {
    let any_with = |runs: &[&[Rule]], result: bool| {
        let rules = runs.iter().copied().flatten().filter(|rule| rule.result == result);
        Condition::any(rules.map(|rule| rule.matches.clone()))
    };
    if runs.len() <= 1 {
        return if default { !any_with(runs, false) } else { any_with(runs, true) };
    }
    let (front, back) = runs.split_at(runs.len() / 2);
    let (first, then) = (combine(front, !disjunction, disjunction), combine(back, default, !disjunction));
    match disjunction {
        true => Condition::any([first, Condition::all([!any_with(front, false), then])]),
        false => Condition::all([first, Condition::any([any_with(front, true), then])]),
    }
}

/// A prefix-free set of `Rule::scope` keys, for finding rules that may match the same request.
#[derive(Default)]
struct Scopes(BTreeSet<String>);

impl Scopes {
    fn covers(&self, scope: &str) -> bool {
        let previous = self.0.range::<str, _>((Unbounded, Included(scope))).next_back();
        previous.is_some_and(|previous| scope.starts_with(previous))
    }

    fn first_within(&self, scope: &str) -> Option<&String> {
        self.0.range::<str, _>((Included(scope), Unbounded)).next().filter(|next| next.starts_with(scope))
    }

    fn overlaps(&self, scope: &str) -> bool {
        self.covers(scope) || self.first_within(scope).is_some()
    }

    fn insert(&mut self, scope: &str) {
        if !self.covers(scope) {
            while let Some(narrower) = self.first_within(scope).cloned() {
                self.0.remove(&narrower);
            }
            self.0.insert(scope.to_owned());
        }
    }
}
