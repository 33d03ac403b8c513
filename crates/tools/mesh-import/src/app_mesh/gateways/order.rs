//! Finds differences between App Mesh's route order (by priority) and an API gateway's (most specific match first).

use std::{cmp::Reverse, collections::HashMap};
use types::{Str, entry::HttpMatch};

/// How a route match behaves under an API gateway's most-specific-first order, compared with App Mesh's priority order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Same,
    /// At an API gateway, this match would take some requests that App Mesh gave to an earlier match.
    Overtakes,
    /// In App Mesh, this match was unreachable, because an earlier one captured all its requests.
    Unreachable,
}

/// A match's precedence at an API gateway; the highest wins. Prefers, in order: an exact path, a longer path, more headers, more
/// parameters, an earlier route name.
type Rank = (bool, usize, usize, usize, Reverse<Str>);

struct Earlier {
    lowest: Rank,
    unconditional: bool,
}

/// The route matches of earlier rules, indexed by host, port, path match type and path.
#[derive(Default)]
pub(super) struct Order(HashMap<(Str, u32, Str, Str), Earlier>);

impl Order {
    /// Adds the next match in App Mesh's order. An empty host or port 0 is a wildcard.
    pub fn add(&mut self, route: &Str, (host, port): (&Str, u32), m: &HttpMatch) -> Outcome {
        let (kind, path) = (m.path.matching.as_str(), m.path.value.as_str());
        let rank = (kind == "exact", path.len(), m.headers.len(), m.query.len(), Reverse(route.clone()));
        let ends = path.char_indices().map(|(i, c)| i + c.len_utf8()).filter(|_| kind != "regex");
        let covering = ends.map(|end| ("prefix", &path[..end])).chain([("prefix", "/"), (kind, path)]);
        let mut outcome = Outcome::Same;
        for (kind, path) in covering {
            for (earlier_host, port) in [(host.as_str(), port), (host.as_str(), 0), ("", port), ("", 0)] {
                outcome =
                    outcome.max(match self.0.get(&(earlier_host.into(), port, kind.into(), path.into())) {
                        Some(earlier) if earlier.unconditional => Outcome::Unreachable,
                        Some(earlier) if earlier.lowest < rank || host != earlier_host => Outcome::Overtakes,
                        _ => Outcome::Same,
                    });
            }
        }
        if outcome != Outcome::Unreachable {
            let unconditional = m.headers.is_empty() && m.query.is_empty() && m.method.is_empty();
            let key = (host.clone(), port, kind.into(), path.into());
            let lowest = self.0.get(&key).map_or(&rank, |earlier| (&earlier.lowest).min(&rank)).clone();
            self.0.insert(key, Earlier { lowest, unconditional });
        }
        outcome
    }
}
