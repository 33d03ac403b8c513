//! Reads Envoy's messages as JSON, in which a field may be spelled in snake case or camel case.

use proxy_plan::Address;
use serde_json::Value as Json;

/// The value at a path of dotted snake-case names, or null.
pub(crate) fn at<'a>(mut value: &'a Json, path: &str) -> &'a Json {
    for name in path.split('.') {
        value = value.get(name).unwrap_or_else(|| &value[camel_case(name)]);
    }
    value
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut out = words.next().unwrap_or_default().to_owned();
    for mut word in words.map(str::chars) {
        out.extend(word.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(word));
    }
    out
}

/// The string at `path`, or an empty one.
pub(crate) fn text<'a>(value: &'a Json, path: &str) -> &'a str {
    at(value, path).as_str().unwrap_or_default()
}

/// Returns the list at `path`. Like Envoy, treats a single value as a list of one.
pub(crate) fn list<'a>(value: &'a Json, path: &str) -> &'a [Json] {
    match at(value, path) {
        Json::Array(all) => all,
        Json::Null => &[],
        one => std::slice::from_ref(one),
    }
}

/// The first element at `path`, or null.
pub(crate) fn first<'a>(value: &'a Json, path: &str) -> &'a Json {
    list(value, path).first().unwrap_or(&Json::Null)
}

/// The number at `path`, which may be quoted.
pub(crate) fn number<T: TryFrom<u64>>(value: &Json, path: &str) -> Option<T> {
    let value = at(value, path);
    value.as_u64().or_else(|| value.as_str()?.parse().ok())?.try_into().ok()
}

/// The `envoy.config.core.v3.Address` at `path`.
pub(crate) fn address(value: &Json, path: &str) -> Option<Address> {
    let value = at(value, path);
    match (text(value, "pipe.path"), text(value, "socket_address.address")) {
        ("", "") => None,
        ("", host) => Some(Address::Tcp(host.into(), number(value, "socket_address.port_value")?)),
        (path, _) => Some(Address::Unix(path.into(), number(value, "pipe.mode"))),
    }
}
