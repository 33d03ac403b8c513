//! The key set of a jwt-provider, in a form that Envoy can load.
//!
//! [`KeySet::of`] is used both to validate writes and to build proxy configuration. An invalid stored provider therefore never reaches a
//! proxy: its tokens are rejected, and other providers keep working.

use crate::{Refusal, refusal::ensure};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE, URL_SAFE_NO_PAD},
};
use serde_json::Value as Json;
use std::net::IpAddr;
use types::entry::{JwtProvider, RemoteKeySet, TrustedCa};
use url::{Host, Url};
use x509_parser::pem::Pem;

/// The source of a JWT provider's key set (JWKS).
pub enum KeySet<'a> {
    /// A JWKS document given inline in the config entry.
    Inline(String),
    /// A file on the proxy's host.
    File(&'a str),
    /// A JWKS server.
    Remote(Server<'a>),
}

/// A JWKS server.
pub struct Server<'a> {
    /// The normalized URI.
    pub uri: String,
    /// DNS name or IP address, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Whether the scheme is `https`.
    pub tls: bool,
    /// The CA that verifies the server; `None` for the system's CAs.
    pub trusted_ca: Option<&'a TrustedCa>,
    /// Envoy's cluster type.
    pub discovery_type: &'static str,
    /// Timeouts, retries and caching.
    pub settings: &'a RemoteKeySet,
}

impl<'a> KeySet<'a> {
    /// Parses the key set of a provider.
    ///
    /// # Errors
    /// Envoy would reject the key set, or could not fetch it securely. The message never contains key material.
    pub fn of(provider: &'a JwtProvider) -> Result<Self, Refusal> {
        match provider.json_web_key_set.as_ref().map(|set| (&set.local, &set.remote)) {
            Some((Some(local), _)) if local.filename.is_empty() => inline(&local.jwks).map(Self::Inline),
            Some((Some(local), _)) => Ok(Self::File(&local.filename)),
            Some((None, Some(remote))) => server(remote).map(Self::Remote),
            _ => Err("JSONWebKeySet is required".into()),
        }
    }
}

fn inline(encoded: &str) -> Result<String, Refusal> {
    let bytes = STANDARD.decode(encoded).unwrap_or_default();
    let document: Json = serde_json::from_slice(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes))
        .map_err(|e| format!("JSONWebKeySet.Local.JWKS is not base64-encoded JSON: {e}"))?;
    let usable = match document.get("keys") {
        Some(keys) => keys.as_array().is_some_and(|keys| keys.iter().any(is_usable)),
        // Besides a JWKS, Envoy accepts a map from key IDs to PEM certificates.
        None => document.as_object().is_some_and(|map| {
            let is_pem = |value: &Json| value.as_str().is_some_and(|pem| is_bundle(pem.as_bytes()));
            !map.is_empty() && map.values().all(is_pem)
        }),
    };
    ensure(usable, || "JSONWebKeySet.Local.JWKS has no valid RSA, EC, OKP or oct signing key in \"keys\"")?;
    Ok(document.to_string())
}

/// Whether a JSON Web Key has the members that its type needs (RFC 7518 section 6, RFC 8037).
fn is_usable(key: &Json) -> bool {
    let text = |name: &str| key[name].as_str().unwrap_or_default();
    let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name).trim_end_matches('=')).unwrap_or_default();
    let number = |name: &str| bytes(name).into_iter().skip_while(|b| *b == 0).collect::<Vec<_>>();
    // Builds the EC point in uncompressed SEC 1 encoding, with coordinates of `size` bytes.
    let point = |size: usize| {
        let padded = |n: Vec<u8>| [vec![0; size.saturating_sub(n.len())], n].concat();
        [vec![4], padded(number("x")), padded(number("y"))].concat()
    };
    match (text("kty"), text("alg"), text("crv")) {
        ("RSA", alg, _) if alg.is_empty() || alg.starts_with("RS") || alg.starts_with("PS") => {
            let modulus = number("n");
            (64..=2048).contains(&modulus.len())
                && modulus.last().is_some_and(|b| b % 2 == 1)
                && matches!(number("e")[..], [3] | [1, 0, 1])
        }
        ("EC", "" | "ES256", "" | "P-256") => p256::PublicKey::from_sec1_bytes(&point(32)).is_ok(),
        ("EC", "" | "ES384", "" | "P-384") => p384::PublicKey::from_sec1_bytes(&point(48)).is_ok(),
        ("EC", "" | "ES512", "" | "P-521") => p521::PublicKey::from_sec1_bytes(&point(66)).is_ok(),
        ("OKP", "" | "EdDSA", "Ed25519") => bytes("x").len() == 32,
        ("oct", "" | "HS256" | "HS384" | "HS512", _) => !bytes("k").is_empty(),
        _ => false,
    }
}

/// Whether `pem` contains at least one certificate and no malformed ones.
fn is_bundle(pem: &[u8]) -> bool {
    let blocks = Pem::iter_from_buffer(pem).collect::<Result<Vec<_>, _>>().unwrap_or_default();
    let mut certificates = blocks.iter().filter(|block| block.label == "CERTIFICATE").peekable();
    certificates.peek().is_some() && certificates.all(|block| block.parse_x509().is_ok())
}

fn server(remote: &RemoteKeySet) -> Result<Server<'_>, Refusal> {
    let invalid = |why: &str| format!("Remote JWKS URI is invalid: {why}");
    let mut url = Url::parse(&remote.uri).map_err(|e| invalid(&e.to_string()))?;
    url.set_fragment(None);
    ensure(matches!(url.scheme(), "http" | "https"), || invalid("the scheme must be http or https"))?;
    ensure(url.username().is_empty() && url.password().is_none(), || {
        invalid("credentials are not supported")
    })?;
    let port =
        url.port_or_known_default().filter(|port| *port > 0).ok_or_else(|| invalid("invalid port number"))?;
    let host = match url.host() {
        Some(Host::Ipv4(ip)) => ip.to_string(),
        Some(Host::Ipv6(ip)) => ip.to_string(),
        // Envoy's URL parser rejects underscores.
        Some(Host::Domain(name)) if crate::fields::is_hostname(name) && !name.contains('_') => {
            name.to_owned()
        }
        _ => return Err(invalid("invalid host name").into()),
    };
    let discovery_type = match remote.cluster.as_ref().map_or("", |c| c.discovery_type.as_str()) {
        _ if host.parse::<IpAddr>().is_ok() => "STATIC",
        // Treat STATIC as STRICT_DNS, because Consul accepts STATIC with a host name that Envoy then has to resolve.
        "" | "STRICT_DNS" | "STATIC" => "STRICT_DNS",
        "LOGICAL_DNS" => "LOGICAL_DNS",
        other => {
            let text = format!(
                "JWKSCluster.DiscoveryType {other} cannot resolve {host}: use STRICT_DNS or LOGICAL_DNS"
            );
            return Err(text.into());
        }
    };
    let tls = url.scheme() == "https";
    let trusted_ca = if tls { trusted_ca(remote)? } else { None };
    Ok(Server { uri: url.into(), host, port, tls, trusted_ca, discovery_type, settings: remote })
}

fn trusted_ca(remote: &RemoteKeySet) -> Result<Option<&TrustedCa>, Refusal> {
    let Some(tls) = remote.cluster.as_ref().and_then(|c| c.tls_certificates.as_ref()) else {
        return Ok(None);
    };
    let ca = tls.trusted_ca.as_ref().ok_or(
        "Envoy ignores CaCertificateProviderInstance and would not verify the JWKS server: use TrustedCA",
    )?;
    let (text, encoded) = (ca.inline_string.as_bytes(), ca.inline_bytes.as_bytes());
    ensure(text.is_empty() || is_bundle(text), || "TrustedCA.InlineString is not a PEM certificate")?;
    let decoded = STANDARD.decode(encoded).or_else(|_| URL_SAFE.decode(encoded));
    ensure(
        encoded.is_empty() || decoded.is_ok_and(|pem| is_bundle(&pem)),
        || "TrustedCA.InlineBytes is not a base64-encoded PEM certificate",
    )?;
    Ok(Some(ca))
}
