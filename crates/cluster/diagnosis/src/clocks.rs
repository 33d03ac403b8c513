//! Finds the clocks that differ from most others.

use crate::{Datacenter, Finding, Kind, span};

const SKEW_MAX_MS: i128 = 10_000;

pub(crate) fn findings(datacenters: &[Datacenter]) -> Vec<Finding> {
    // Each clock was read between the request and the answer, so its offset is known within these bounds.
    let mut clocks = Vec::new();
    for datacenter in datacenters {
        for answer in &datacenter.answers {
            let Ok(seen) = &answer.result else { continue };
            let [least, most] =
                [answer.received_ms, answer.sent_ms].map(|at| i128::from(seen.now_ms) - i128::from(at));
            clocks.push((least, most, &datacenter.name, seen));
        }
    }
    clocks.sort_by_key(|(least, most, ..)| least + most);
    let middle = [clocks.len().saturating_sub(1) / 2, clocks.len() / 2].map(|at| clocks.get(at));
    let Some((low, high, _, usual)) = middle.into_iter().flatten().max_by_key(|one| one.3.is_server) else {
        return Vec::new();
    };
    let skewed = clocks.iter().filter_map(|(least, most, datacenter, seen)| {
        let (ms, word) = (least - high, "ahead of").max((low - most, "behind"));
        let evidence =
            format!("It is {} {word} {}.", span(u64::try_from((ms + 500) / 1000).ok()?), usual.node);
        (ms > SKEW_MAX_MS).then(|| Finding {
            datacenter: (*datacenter).clone(),
            ..Finding::new(Kind::ClockSkew, &seen.node, evidence)
        })
    });
    skewed.collect()
}
