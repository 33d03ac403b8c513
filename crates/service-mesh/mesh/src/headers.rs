//! Header modifiers of routes, splits and virtual hosts.

use entries::proxy::headers::{HEADERS_MAX, check_name, is_host_rewrite, value};
use proxy_plan::{Action, AddedHeader, HeaderChanges, Headers, Route};
use types::{Str, entry::HeaderModifiers};

/// Returns the header modifications and any `Host` rewrite. Invalid modifiers are skipped and reported in `left_out`.
pub(crate) fn plan(
    request: Option<&HeaderModifiers>,
    response: Option<&HeaderModifiers>,
    left_out: &mut Vec<String>,
) -> (Headers, Option<Str>) {
    let mut host = None;
    let mut changes = |given: Option<&HeaderModifiers>, is_request: bool| {
        let mut out = HeaderChanges::default();
        let Some(given) = given else { return out };
        for name in &given.remove {
            match check_name(name) {
                Ok(()) => out.remove.push(name.clone()),
                Err(why) => left_out.push(why.into()),
            }
        }
        for (headers, replace) in [(&given.add, false), (&given.set, true)] {
            for (name, text) in headers {
                if replace && is_request && is_host_rewrite(name, text) {
                    host = Some(text.clone());
                    continue;
                }
                let checked = match out.add.len() < HEADERS_MAX {
                    true => value(name, text).map_err(String::from),
                    false => Err(format!("more than {HEADERS_MAX} headers are added or set")),
                };
                match checked {
                    Ok(text) => out.add.push(AddedHeader { name: name.clone(), value: text.into(), replace }),
                    Err(why) => {
                        left_out.push(why);
                        // If a `Set` is invalid, remove the header, so that the sender's own value does not pass through.
                        out.remove.extend((replace && check_name(name).is_ok()).then(|| name.clone()));
                    }
                }
            }
        }
        out
    };
    let headers = Headers { request: changes(request, true), response: changes(response, false) };
    (headers, host)
}

pub(crate) fn rewrite_host(route: &mut Route, host: Option<&Str>) {
    if let (Action::Forward(forward), Some(host)) = (&mut route.action, host) {
        forward.host = Some(host.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_header_with_an_unsafe_operator_is_removed_and_reported() {
        let set = [("x-note", "%ENVIRONMENT(CONSUL_HTTP_TOKEN)%"), ("x-via", "%PROTOCOL%")];
        let set = set.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        let mut left_out = Vec::new();
        let (headers, _) = plan(Some(&HeaderModifiers { set, ..Default::default() }), None, &mut left_out);
        let added = AddedHeader { name: "x-via".into(), value: "%PROTOCOL%".into(), replace: true };
        assert_eq!(headers.request, HeaderChanges { add: vec![added], remove: vec!["x-note".into()] });
        assert!(left_out[0].contains("%ENVIRONMENT% is not allowed"), "{left_out:?}");
    }
}
