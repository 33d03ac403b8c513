//! Chooses a filter chain by address first.
//!
//! `filter_chain_match` looks at the destination port first and never backtracks, so a chain for one service's port 9090 would hide all
//! other services from connections to that port.

use super::json::{some, typed};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// The fields of `filter_chain_match` that the outbound listener uses, in the order of matching, and Envoy's input for each.
const FIELDS: [(&str, &str); 4] = [
    ("prefix_ranges", "DestinationIPInput"),
    ("destination_port", "DestinationPortInput"),
    ("server_names", "ServerNameInput"),
    ("application_protocols", "ApplicationProtocolInput"),
];

/// Names the filter chains, and builds a `filter_chain_matcher` that replaces their `filter_chain_match` fields. Each CIDR in those fields
/// must be a single address.
pub(super) fn by_address(chains: &mut [Json]) -> Json {
    for chain in chains.iter_mut() {
        // Derive a stable name from the match, because renaming a chain drains its connections.
        let each = FIELDS.iter().flat_map(|(field, _)| values(chain, field));
        chain["name"] = each.collect::<Vec<_>>().join(",").into();
    }
    choose(&chains.iter().collect::<Vec<_>>(), &FIELDS)["matcher"].take()
}

/// Returns the values of `field` that a chain matches; empty if it matches any.
fn values(chain: &Json, field: &str) -> Vec<String> {
    let text = |value: &Json| match value.get("address_prefix").unwrap_or(value) {
        Json::String(protocol) if field == "application_protocols" => format!("'{protocol}'"),
        Json::String(text) => text.clone(),
        number => number.to_string(),
    };
    match &chain["filter_chain_match"][field] {
        Json::Null => Vec::new(),
        Json::Array(list) => list.iter().map(text).collect(),
        one => vec![text(one)],
    }
}

/// The `OnMatch` that chooses among `chains`; `null` if there are none.
fn choose(chains: &[&Json], fields: &[(&str, &str)]) -> Json {
    let Some(((field, input), rest)) = fields.split_first() else {
        return chains.first().map_or(Json::Null, |chain| {
            let name = typed("google.protobuf.StringValue", json!({ "value": chain["name"] }));
            json!({ "action": { "name": "chain", "typed_config": name } })
        });
    };
    let (mut by_value, mut any) = (BTreeMap::<String, Vec<&Json>>::new(), Vec::new());
    for chain in chains {
        let values = values(chain, field);
        if values.is_empty() {
            any.push(*chain);
        }
        values.into_iter().for_each(|value| by_value.entry(value).or_default().push(chain));
    }
    if by_value.is_empty() {
        return choose(&any, rest);
    }
    let map: Json = by_value.into_iter().map(|(value, chains)| (value, choose(&chains, rest))).collect();
    let input = typed(&format!("envoy.extensions.matching.common_inputs.network.v3.{input}"), json!({}));
    let tree =
        json!({ "input": { "name": field, "typed_config": input }, "exact_match_map": { "map": map } });
    json!({ "matcher": some(json!({ "matcher_tree": tree, "on_no_match": choose(&any, rest) })) })
}
