//! Plans and requests for tests.

#![allow(clippy::unwrap_used, reason = "a failing test panics")]

use crate::{
    admit::{Admitted, Arrival},
    connection::Connection,
    head::Head,
    reply::Reply,
};
use rand::{SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};

pub(crate) fn plan<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

pub(crate) fn rng() -> SmallRng {
    SmallRng::seed_from_u64(1)
}

/// `line` is a method and a target.
pub(crate) fn admit(http: Value, line: &str, headers: &[(&str, &str)]) -> Result<Admitted, Reply> {
    let (method, target) = line.split_once(' ').unwrap();
    let request = http::Request::builder().method(method).uri(target);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let arrival =
        Arrival { http: &plan(http), connection: &Connection::default(), edge: false, certificate: None };
    arrival.admit(request.body(()).unwrap().into_parts().0, &mut rng())
}

/// A request to the host `a`, unless `headers` name another.
pub(crate) fn head(line: &str, headers: &[(&str, &str)]) -> Head {
    let host = headers.iter().all(|(name, _)| *name != "host").then_some(("host", "a"));
    admit(json!({}), line, &headers.iter().copied().chain(host).collect::<Vec<_>>()).unwrap().head
}
