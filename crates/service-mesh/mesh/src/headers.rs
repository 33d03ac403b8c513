//! Header modifiers of routes, splits and virtual hosts.

use crate::json::some;
use entries::proxy::headers::{HEADERS_MAX, check_name, is_host_rewrite, value};
use serde_json::{Value as Json, json};
use types::entry::HeaderModifiers;

/// Adds header changes to a message. Those that Envoy would reject are described in `left_out` instead.
pub(crate) fn modify(
    out: &mut Json,
    request: Option<&HeaderModifiers>,
    response: Option<&HeaderModifiers>,
    left_out: &mut Vec<String>,
) {
    for (direction, changes) in [("request", request), ("response", response)] {
        let Some(changes) = changes else { continue };
        let (mut add, mut remove) = (Vec::new(), Vec::new());
        for name in &changes.remove {
            match check_name(name) {
                Ok(()) => remove.push(name.as_str()),
                Err(why) => left_out.push(why),
            }
        }
        for (headers, replace) in [(&changes.add, false), (&changes.set, true)] {
            for (name, text) in headers {
                if replace && direction == "request" && is_host_rewrite(name, text) {
                    rewrite_host(out, text);
                    continue;
                }
                let checked = match add.len() < HEADERS_MAX {
                    true => value(name, text),
                    false => Err(format!("more than {HEADERS_MAX} headers are added or set")),
                };
                match checked {
                    Ok(text) => add.push(some(json!({
                        "header": { "key": name.as_str(), "value": text },
                        "append_action": replace.then_some("OVERWRITE_IF_EXISTS_OR_ADD"),
                    }))),
                    Err(why) => {
                        left_out.push(why);
                        // The sender's own value must not pass for the one that was to replace it.
                        remove.extend((replace && check_name(name).is_ok()).then_some(name.as_str()));
                    }
                }
            }
        }
        if !add.is_empty() {
            out[format!("{direction}_headers_to_add")] = add.into();
        }
        if !remove.is_empty() {
            out[format!("{direction}_headers_to_remove")] = remove.into();
        }
    }
}

/// Sets the `Host` header in a virtual host, a route or a weighted cluster.
fn rewrite_host(message: &mut Json, host: &str) {
    if let Some(Json::Array(routes)) = message.get_mut("routes") {
        routes.iter_mut().for_each(|route| rewrite_host(route, host));
    } else if let Some(action) = message.get_mut("route") {
        rewrite_host(action, host);
    } else if message.get("match").is_none() {
        // A route without that action responds itself, and has no request to change.
        message["host_rewrite_literal"] = host.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_header_with_an_unsafe_operator_is_removed_and_reported() {
        let set = [("x-note", "%ENVIRONMENT(CONSUL_HTTP_TOKEN)%"), ("x-via", "%PROTOCOL%")];
        let set = set.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        let (mut route, mut left_out) = (json!({}), Vec::new());
        modify(&mut route, Some(&HeaderModifiers { set, ..Default::default() }), None, &mut left_out);
        let added = json!({ "header": { "key": "x-via", "value": "%PROTOCOL%" }, "append_action": "OVERWRITE_IF_EXISTS_OR_ADD" });
        assert_eq!(
            route,
            json!({ "request_headers_to_add": [added], "request_headers_to_remove": ["x-note"] })
        );
        assert!(left_out[0].contains("%ENVIRONMENT% is not allowed"), "{left_out:?}");
    }
}
