//! Renders `/config_dump`: the active plans with key material removed. Each still decodes as a [`Resource`]. Does no I/O.

use crate::plans::State;
use proxy_plan::Resource;
use serde_json::{Value as Json, json};

const TYPE_URL: &str = "type.googleapis.com/praetor.plan.ConfigDump";

/// Renders the config dump. `problems` holds the key of each resource that is not in effect, with the reason.
pub(super) fn json(plans: Vec<Resource>, state: &State, problems: &[(String, String)]) -> Json {
    let entry = |plan: Resource| {
        let (key, mut plan) = (plan.key(), serde_json::to_value(plan).unwrap_or_default());
        clean(&mut plan);
        let mut entry = json!({ "name": key });
        if let Some(accepted) = state.store.accepted.get(key.as_str()) {
            entry["version_info"] = accepted.version.as_str().into();
            entry["last_updated"] =
                api::time::rfc3339(accepted.unix_ms.try_into().unwrap_or(i64::MAX)).into();
        }
        entry["plan"] = plan;
        entry
    };
    let rejected =
        problems.iter().map(|(key, reason)| json!({ "name": key, "error_state": { "details": reason } }));
    let mut dump =
        json!({ "@type": TYPE_URL, "rejected": Vec::from_iter(rejected), "refused": state.refused });
    dump["plans"] = plans.into_iter().map(entry).collect();
    Json::from_iter([("configs", vec![dump])])
}

/// Removes unset fields and private keys. Also removes local JWKS documents, which may hold symmetric keys.
fn clean(value: &mut Json) {
    match value {
        Json::Array(items) => items.iter_mut().for_each(clean),
        Json::Object(fields) => {
            // A capitalized key is an enum variant, which must be kept even if its value is null.
            fields.retain(|name, value| !value.is_null() || name.starts_with(char::is_uppercase));
            for (name, field) in fields {
                let is_literal = field.get("Inline").is_some() || field.get("Base64").is_some();
                match name.as_str() {
                    "key" | "Local" if is_literal => *field = json!({ "Inline": "[redacted]" }),
                    _ => clean(field),
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dump_has_no_keys_and_still_decodes() {
        let pair = json!({ "chain": { "Inline": "public" }, "key": { "Inline": "s3cr3t" } });
        let jwt = json!({ "Jwt": { "providers": [{ "keys": { "Local": { "Base64": "s3cr3t" } } }] } });
        let chain = json!({ "tls": { "certificates": [{ "Pair": pair }] }, "handler": { "Http": { "filters": [jwt] } } });
        let plans = json!([
            { "Cluster": { "name": "c", "balancer": { "LeastRequest": null } } },
            { "Secret": { "name": "s", "value": { "Certificate": pair } } },
            { "Listener": { "name": "l", "chains": [chain] } },
        ]);
        let plans: Vec<Resource> = serde_json::from_value(plans).unwrap();
        let dump = json(plans.clone(), &State::default(), &[]);
        let shown = dump.to_string();
        assert!(!shown.contains("s3cr3t") && shown.contains("public"), "{shown}");
        assert_eq!(shown.matches("null").count(), 1, "{shown}");
        let entries = dump["configs"][0]["plans"].as_array().unwrap();
        let decoded: Vec<Resource> =
            entries.iter().map(|e| serde_json::from_value(e["plan"].clone()).unwrap()).collect();
        assert_eq!((decoded.len(), &decoded[0]), (3, &plans[0]));
    }
}
