//! Plans and requests for tests.

#![allow(clippy::unwrap_used, reason = "a failing test panics")]

use crate::{
    admit::{Admitted, Arrival},
    connection::{Connection, PeerCertificate, Session},
    head::Head,
    jwt::KeySet,
    reply::Reply,
};
use proxy_plan::ClientAuth;
use rand::{SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};
use std::sync::Arc;

pub(crate) fn plan<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

pub(crate) fn rng() -> SmallRng {
    SmallRng::seed_from_u64(1)
}

/// Builds a request head. `line` is the method and the request target, such as `GET /`.
pub(crate) fn parts(line: &str, headers: &[(&str, &str)]) -> http::request::Parts {
    let (method, target) = line.split_once(' ').unwrap();
    let request = http::Request::builder().method(method).uri(target);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.body(()).unwrap().into_parts().0
}

pub(crate) fn admit(http: Value, line: &str, headers: &[(&str, &str)]) -> Result<Admitted, Reply> {
    let arrival =
        Arrival { http: &plan(http), connection: &Connection::default(), edge: false, certificate: None };
    arrival.admit(parts(line, headers), &mut rng())
}

/// A request to the host `a`, unless `headers` name another.
pub(crate) fn head(line: &str, headers: &[(&str, &str)]) -> Head {
    let host = headers.iter().all(|(name, _)| *name != "host").then_some(("host", "a"));
    admit(json!({}), line, &headers.iter().copied().chain(host).collect::<Vec<_>>()).unwrap().head
}

/// A connection from 10.0.0.9 with a verified mesh certificate.
pub(crate) fn mesh_connection(uri: &str) -> Connection {
    let peer = Some(PeerCertificate { uris: vec![uri.into()], ..PeerCertificate::default() });
    let session = Session { auth: ClientAuth::Mesh("roots".into()), peer, ..Session::default() };
    Connection { remote: "10.0.0.9:1".parse().ok(), session: Some(session.into()), ..Connection::default() }
}

/// A JWT that [`keys`] verify.
pub(crate) fn token(claims: &Value) -> String {
    let key = jsonwebtoken::EncodingKey::from_secret(b"secret").unwrap();
    jsonwebtoken::encode(&jsonwebtoken::Header::default(), claims, &key).unwrap()
}

pub(crate) fn keys() -> Arc<KeySet> {
    Arc::new(KeySet::read(br#"{ "keys": [{ "kty": "oct", "k": "c2VjcmV0" }] }"#).unwrap())
}
