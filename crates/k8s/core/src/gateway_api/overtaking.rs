//! Detects whether a rule of a virtual host is shadowed by an earlier rule of lower precedence.
//!
//! Comparing all pairs would be quadratic. Instead, the search picks one pair whose later rule has the higher precedence. If no request
//! matches both rules, they must differ in hostname, path or a header. The search then partitions all rules by that field.
//!
//! This takes O(n log n) per field and level of nested prefixes. Rules that differ only in the case of their paths, or in a repeated
//! header, are still compared pairwise.

use super::hostnames::Scope;
use mesh::Precedence;
use std::{cmp::Reverse, collections::BTreeMap, ops::Bound, rc::Rc};
use types::entry::{HttpMatch, HttpNamedMatch, HttpPathMatch};

/// Terminates a key so that it cannot be a prefix of another. This byte never occurs in UTF-8.
const END: u8 = 0xff;

/// A route rule of a virtual host, with the data that determines its precedence.
pub(super) struct Ranked {
    /// The config entry's name and the rule's position in that entry. They break ties between rules of equal precedence.
    pub(super) place: (Rc<str>, usize),
    pub(super) scope: Rc<Scope>,
    pub(super) matched: HttpMatch,
    pub(super) specified: Precedence,
}

impl Ranked {
    /// Returns the precedence. The rule with the highest rank should win.
    fn rank(&self) -> (Precedence, Reverse<&(Rc<str>, usize)>) {
        (self.specified, Reverse(&self.place))
    }

    fn exact_headers(&self) -> impl Iterator<Item = &HttpNamedMatch> {
        self.matched.headers.iter().filter(|header| header.matching == "exact" && !header.invert)
    }

    /// False only if no request can match both rules.
    fn may_overlap(&self, other: &Self) -> bool {
        let contradicts = |x: &HttpNamedMatch| {
            other.exact_headers().any(|y| x.name.eq_ignore_ascii_case(&y.name) && x.value != y.value)
        };
        let (a, b) = (&self.matched.path, &other.matched.path);
        (includes(a, b) || includes(b, a))
            && !self.exact_headers().any(contradicts)
            && self.scope.overlaps(&other.scope)
    }
}

/// Whether `outer` may match the shortest path that `inner` matches.
fn includes(outer: &HttpPathMatch, inner: &HttpPathMatch) -> bool {
    let (wanted, path) = (outer.value.as_bytes(), inner.value.as_bytes());
    let compared = match outer.matching.as_str() {
        "exact" => Some(path),
        "prefix" => path.get(..wanted.len()),
        _ => return true,
    };
    let ignores_case = outer.case_insensitive || inner.case_insensitive;
    compared
        .is_some_and(|found| if ignores_case { found.eq_ignore_ascii_case(wanted) } else { found == wanted })
}

/// Whether Consul's default rule order, which uses no priorities, would send any request to the wrong rule.
pub(super) fn is_misordered(rules: &mut [Ranked]) -> bool {
    sort_as_entries(rules);
    search(rules).0
}

fn sort_as_entries(rules: &mut [Ranked]) {
    rules.sort_by_cached_key(|rule| (Reverse(Precedence::of_entry(0, &rule.matched)), rule.place.clone()));
}

/// Returns whether the rules are misordered, and the number of rules visited.
fn search(rules: &[Ranked]) -> (bool, usize) {
    let all = Vec::from_iter(0..rules.len());
    let (mut pending, mut visited) = (vec![Pairs { earlier: all.clone(), later: all }], 0);
    while let Some(pairs) = pending.pop() {
        visited += pairs.earlier.len() + pairs.later.len();
        let Some((first, second)) = pairs.find_inverted(rules) else { continue };
        let (a, b) = (&rules[first], &rules[second]);
        if a.may_overlap(b) {
            return (true, visited);
        }
        match Field::separating(a, b) {
            Some(field) => pending.extend(pairs.partition(rules, field)),
            None => pending.extend(pairs.split_off(rules, first)),
        }
    }
    (false, visited)
}

#[derive(Clone, Copy)]
enum Field<'a> {
    Hostname,
    Path,
    Header(&'a str),
}

impl<'a> Field<'a> {
    /// Returns a field by which [`Pairs::partition`] separates the two rules.
    fn separating(a: &'a Ranked, b: &Ranked) -> Option<Self> {
        if !a.scope.overlaps(&b.scope) {
            return Some(Self::Hostname);
        }
        let headers = a.exact_headers().map(|header| Self::Header(&header.name));
        [Self::Path].into_iter().chain(headers).find(|field| {
            let (a, b) = (field.key(a), field.key(b));
            !a.starts_with(&b) && !b.starts_with(&a)
        })
    }

    /// Returns the rule's partition key. If two rules overlap, one key is a prefix of the other.
    fn key(self, rule: &Ranked) -> Vec<u8> {
        match self {
            Self::Hostname => rule.scope.pattern.trim_start_matches('*').bytes().rev().collect(),
            Self::Path => {
                let path = rule.matched.path.value.bytes().map(|byte| byte.to_ascii_lowercase());
                match rule.matched.path.matching.as_str() {
                    "exact" => path.chain([END]).collect(),
                    "prefix" => path.collect(),
                    _ => Vec::new(),
                }
            }
            Self::Header(name) => {
                let header = rule.exact_headers().find(|header| header.name.eq_ignore_ascii_case(name));
                header.map_or_else(Vec::new, |header| header.value.bytes().chain([END]).collect())
            }
        }
    }
}

/// The set of pairs `(a, b)` with `a` in `earlier`, `b` in `later` and `a < b`. Both lists hold ascending rule positions.
struct Pairs {
    earlier: Vec<usize>,
    later: Vec<usize>,
}

impl Pairs {
    /// Finds an inverted pair: two rules of which the later one has the higher precedence. Returns their positions.
    fn find_inverted(&self, rules: &[Ranked]) -> Option<(usize, usize)> {
        let (mut earlier, mut lowest) = (self.earlier.iter().copied().peekable(), None);
        self.later.iter().find_map(|&later| {
            while let Some(next) = earlier.next_if(|next| *next < later) {
                lowest = lowest.into_iter().chain([next]).min_by_key(|i| rules[*i].rank());
            }
            Some((lowest.filter(|i| rules[*i].rank() < rules[later].rank())?, later))
        })
    }

    /// Splits this set of rule pairs into disjoint groups by the value of `field`. Pairs whose two rules cannot overlap in that field are
    /// dropped.
    fn partition(&self, rules: &[Ranked], field: Field<'_>) -> Vec<Self> {
        let [earlier, later] = [&self.earlier, &self.later].map(|side| {
            let mut groups = BTreeMap::<_, Vec<_>>::new();
            side.iter().for_each(|i| groups.entry(field.key(&rules[*i])).or_default().push(*i));
            groups
        });
        // Finds the rules in `others` whose keys start with the group's key.
        let within = |others: &BTreeMap<Vec<u8>, Vec<usize>>, from, key: &[u8], group: &[usize]| {
            let range = others.range::<Vec<u8>, _>((from, Bound::Unbounded));
            let mut found: Vec<usize> =
                range.take_while(|(other, _)| other.starts_with(key)).flat_map(|(_, i)| i).copied().collect();
            if matches!(field, Field::Hostname) {
                // Drop the rules whose hostnames do not overlap. A wildcard does not cover the hostnames of more specific listeners.
                found.retain(|i| rules[group[0]].scope.overlaps(&rules[*i].scope));
            }
            found.sort_unstable();
            found
        };
        let mut out = Vec::new();
        for (key, group) in &earlier {
            out.push(Self {
                earlier: group.clone(),
                later: within(&later, Bound::Included(key), key, group),
            });
        }
        for (key, group) in &later {
            out.push(Self {
                earlier: within(&earlier, Bound::Excluded(key), key, group),
                later: group.clone(),
            });
        }
        out.retain(|pairs| !pairs.earlier.is_empty() && !pairs.later.is_empty());
        out
    }

    /// Splits the set of rule pairs in two. The first part has the pairs whose earlier rule is not `one`. The second pairs `one` with each
    /// later rule that it may overlap.
    fn split_off(mut self, rules: &[Ranked], one: usize) -> [Self; 2] {
        let later = self.later.iter().copied().filter(|i| rules[one].may_overlap(&rules[*i])).collect();
        self.earlier.retain(|i| *i != one);
        [self, Self { earlier: vec![one], later }]
    }
}

#[cfg(test)]
mod tests {
    use super::{super::decode::as_in_entry, *};
    use crate::model;
    use serde_json::{Value, json};

    const LISTENERS: [&str; 2] = ["", "*.b.test"];

    /// Builds a test rule. `has_method` adds a method match, which raises the rule's Gateway API precedence but not its position in
    /// Consul's default order.
    fn rule(number: usize, hostname: &str, matched: &Value, has_method: bool) -> Ranked {
        let matched: HttpMatch = as_in_entry(matched).unwrap();
        let original = HttpMatch { method: if has_method { "GET" } else { "" }.into(), ..matched.clone() };
        Ranked {
            place: ("route".into(), number),
            scope: Rc::new(Scope::new(hostname, LISTENERS.into_iter())),
            specified: Precedence::of_gateway_api(hostname, &original),
            matched,
        }
    }

    #[test]
    fn model_the_search_agrees_with_a_comparison_of_all_pairs() {
        model::run(|mut random| {
            let hostnames = ["", "*.test", "*.a.test", "*.b.test", "*.c.b.test", "*.ab.test"];
            let mut rules = Vec::new();
            // Add random rules, and drop any that makes the list misordered. This forces the search to rule out many pairs instead of
            // stopping early.
            for number in 0..40 {
                let path = json!({
                    "Match": random.pick(&["exact", "exact", "exact", "prefix", "prefix", "prefix", "regex"]),
                    "Value": random.pick(&["/", "/a", "/A", "/a/", "/A/", "/ab", "/a/b", "/b"]),
                    "CaseInsensitive": random.one_in(6),
                });
                let headers = Value::from_iter((0..random.below(4)).map(|_| {
                    json!({
                        "Match": random.pick(&["exact", "exact", "exact", "regex"]),
                        "Name": random.pick(&["x", "X", "y"]),
                        "Value": random.pick(&["", "1", "12", "2"]),
                        "Invert": random.one_in(8),
                    })
                }));
                let matched = json!({ "Path": path, "Headers": headers });
                rules.push(rule(number, random.pick(&hostnames), &matched, random.one_in(2)));
                let found = is_misordered(&mut rules);
                let expected = rules.iter().enumerate().any(|(i, later)| {
                    rules[..i].iter().any(|earlier| {
                        (later.specified, &earlier.place) > (earlier.specified, &later.place)
                            && earlier.may_overlap(later)
                    })
                });
                assert_eq!(found, expected, "rule {number}");
                rules.retain(|rule| !found || rule.place.1 != number);
            }
        });
    }

    #[test]
    fn the_search_visits_each_rule_a_few_times() {
        fn prefix(value: &str) -> Value {
            json!({ "Path": { "Match": "prefix", "Value": value } })
        }
        let shapes: [fn(usize) -> Ranked; 4] = [
            |i| rule(i, "", &prefix(&format!("/{i}/")), i % 2 == 0),
            |i| rule(i, &format!("*.{i}.test"), &prefix("/"), i % 2 == 0),
            |i| rule(i, LISTENERS[i % 2], &prefix("/"), false),
            |i| {
                let mut matched = prefix("/");
                matched["Headers"] = json!([{ "Match": "exact", "Name": "tenant", "Value": i.to_string() }]);
                rule(i, "", &matched, i % 2 == 0)
            },
        ];
        for (number, shape) in shapes.into_iter().enumerate() {
            let mut rules = Vec::from_iter((0..2000).map(shape));
            sort_as_entries(&mut rules);
            let (is_misordered, visited) = search(&rules);
            assert!(!is_misordered, "shape {number}");
            // The lower bound guards against a trivial input, for which the search would end after its first pass.
            assert!((2 * rules.len() + 1..=6 * rules.len()).contains(&visited), "shape {number}: {visited}");
        }
    }
}
