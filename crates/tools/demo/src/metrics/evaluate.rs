//! Evaluates a query at one point in time.

use super::{
    query::{Expression, Matcher, Operator, Test},
    store::{Labels, Store},
};
use std::{collections::BTreeMap, sync::Arc};

/// The label with a histogram bucket's upper bound.
const BOUND: &str = "le";

pub(super) type Vector = BTreeMap<Labels, f64>;

pub(super) fn evaluate(expression: &Expression, store: &Store, time: f64) -> Vector {
    match expression {
        Expression::Rate { metric, matchers, window } => {
            let rates = store.rates(metric, *window, time).into_iter();
            let selected =
                rates.filter(|(labels, _)| matchers.iter().all(|matcher| matches(matcher, labels)));
            selected.map(|(labels, rate)| (labels.clone(), rate)).collect()
        }
        Expression::Sum { inner, labels: kept } => {
            let mut sums = Vector::new();
            for (labels, value) in evaluate(inner, store, time) {
                *sums.entry(only(&labels, |name| kept.contains(name))).or_default() += value;
            }
            sums
        }
        Expression::Quantile { quantile, inner } => {
            let mut histograms = BTreeMap::<_, Vec<_>>::new();
            for (labels, count) in evaluate(inner, store, time) {
                if let Some(bound) = labels.get(BOUND).and_then(|bound| bound.parse().ok()) {
                    histograms.entry(only(&labels, |name| name != BOUND)).or_default().push((bound, count));
                }
            }
            histograms
                .into_iter()
                .map(|(labels, buckets)| (labels, interpolate(*quantile, buckets)))
                .collect()
        }
        Expression::Binary { operator, left, right } => {
            combine(*operator, evaluate(left, store, time), evaluate(right, store, time))
        }
    }
}

fn matches(matcher: &Matcher, labels: &Labels) -> bool {
    let value = labels.get(&matcher.label).map_or("", String::as_str);
    match &matcher.test {
        Test::Equal(wanted) => value == wanted,
        Test::NotEqual(unwanted) => value != unwanted,
        Test::Matches(pattern) => pattern.is_match(value),
    }
}

fn only(labels: &Labels, is_kept: impl Fn(&String) -> bool) -> Labels {
    let kept = labels.iter().filter(|(name, _)| is_kept(name));
    Arc::new(kept.map(|(name, value)| (name.clone(), value.clone())).collect())
}

fn combine(operator: Operator, left: Vector, mut right: Vector) -> Vector {
    let apply: fn(f64, f64) -> f64 = match operator {
        Operator::Add => |a, b| a + b,
        Operator::Divide => |a, b| a / b,
        Operator::Or => {
            right.extend(left);
            return right;
        }
    };
    left.into_iter().filter_map(|(labels, a)| right.get(&labels).map(|b| (labels, apply(a, *b)))).collect()
}

/// Estimates a quantile from the upper bounds and cumulative counts of buckets, as Prometheus does. It is NaN without observations.
fn interpolate(quantile: f64, mut buckets: Vec<(f64, f64)>) -> f64 {
    buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
    let rank = quantile * buckets.last().map_or(0.0, |(_, total)| *total);
    let (mut lower, mut below) = (0.0, 0.0);
    for (upper, count) in buckets {
        if count >= rank && count > 0.0 {
            return if upper.is_finite() {
                lower + (upper - lower) * (rank - below) / (count - below)
            } else {
                lower
            };
        }
        (lower, below) = (upper, count);
    }
    f64::NAN
}
