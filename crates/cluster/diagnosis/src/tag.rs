//! The gossip tag in which an agent tells the others of its own findings. It works when the agent's token or certificate does not.

use crate::{Finding, Kind};
use types::{Str, Tenancy};

/// The tag's name.
pub const NAME: &str = "findings";
/// The tag shares a packet with the agent's name and other tags.
const BYTES_MAX: usize = 320;
const EVIDENCE_BYTES_MAX: usize = 200;
const NO_EVIDENCE: &str = "Run `praetor doctor` against this agent for the evidence.";

/// The kind, namespace, service and evidence of a finding, and the number of further ones of that kind.
type Item = (Kind, Str, Str, String, usize);

/// Encodes the most severe finding of each kind, as far as they fit. Without `is_detailed`, only their kinds are named.
///
/// Returns `current` if only the evidence differs, so that changing numbers in it cause no gossip.
pub fn encode(findings: &[Finding], is_detailed: bool, current: &str) -> Option<Str> {
    let mut sorted = Vec::from_iter(findings);
    sorted.sort_by_key(|one| (std::cmp::Reverse(one.eventual_severity()), one.identity()));
    sorted.dedup_by_key(|one| one.kind);
    let (mut items, mut text) = (Vec::<Item>::new(), None);
    for one in sorted {
        let more = findings.iter().filter(|other| other.kind == one.kind).count() - 1;
        let end = (0..=EVIDENCE_BYTES_MAX).rev().find(|end| one.evidence.is_char_boundary(*end));
        let evidence = one.evidence.get(..end.unwrap_or(0)).unwrap_or_default().to_owned();
        let detailed = (one.kind, Str::new(one.tenancy.namespace()), one.service.clone(), evidence, more);
        let bare = (one.kind, Str::default(), Str::default(), String::new(), more);
        for item in is_detailed.then_some(detailed).into_iter().chain([bare]) {
            items.push(item);
            if let Some(fitting) = serde_json::to_string(&items).ok().filter(|text| text.len() <= BYTES_MAX) {
                text = Some(fitting);
                break;
            }
            items.pop();
        }
    }
    let outline = |items: Vec<Item>| {
        Vec::from_iter(items.into_iter().map(|one| (one.0, one.1, one.2, one.3.is_empty(), one.4)))
    };
    text.map(|text| if outline(parse(current)) == outline(items) { Str::new(current) } else { text.into() })
}

fn parse(tag: &str) -> Vec<Item> {
    serde_json::from_str(tag).unwrap_or_default()
}

/// The findings in the tag of a node of `partition`.
pub fn decode(tag: &str, node: &str, partition: &str) -> impl Iterator<Item = Finding> {
    parse(tag).into_iter().map(move |(kind, namespace, service, evidence, more)| {
        let evidence = if evidence.is_empty() { NO_EVIDENCE.to_owned() } else { evidence };
        let finding = Finding { more, ..Finding::new(kind, node, evidence) };
        finding.about(&Tenancy::new(partition, &namespace), &service).keyed(NAME)
    })
}
