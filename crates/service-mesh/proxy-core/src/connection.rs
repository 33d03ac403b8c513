//! Downstream connection properties, and filter chain selection.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use proxy_plan::{ChainMatch, ClientAuth, Listener, Str, access::Caller};
use std::{fmt::Write as _, net::SocketAddr};

/// A downstream connection.
#[derive(Clone, Default, Debug)]
pub struct Connection {
    /// An ID that is unique within the proxy.
    pub id: u64,
    /// The listener's name.
    pub listener: Str,
    /// The client's address; `None` on a Unix socket.
    pub remote: Option<SocketAddr>,
    /// The address that the client dialed.
    pub local: Option<SocketAddr>,
    /// The SNI, in lower case.
    pub server_name: Option<Str>,
    /// Whether the connection starts with a TLS `ClientHello`.
    pub looks_like_tls: bool,
    /// Whether the connection starts with an HTTP request.
    pub looks_like_http: bool,
    /// The TLS session, if the proxy terminates TLS.
    pub session: Option<Box<Session>>,
}

/// A completed TLS handshake.
#[derive(Clone, Default, Debug)]
pub struct Session {
    /// The TLS version, such as `TLSv1.3`.
    pub version: &'static str,
    /// The URI in the proxy's own certificate.
    pub own_uri: Str,
    /// How the client was authenticated.
    pub auth: ClientAuth,
    /// The client's certificate.
    pub peer: Option<PeerCertificate>,
}

/// The certificate of a client.
#[derive(Clone, Default, Debug)]
pub struct PeerCertificate {
    /// The leaf and its intermediates, as DER.
    pub chain: Vec<Vec<u8>>,
    /// The leaf's SHA-256 hash.
    pub hash: [u8; 32],
    /// The subject name.
    pub subject: String,
    /// The issuer name.
    pub issuer: String,
    /// The URI SANs.
    pub uris: Vec<String>,
    /// The DNS SANs.
    pub dns_names: Vec<String>,
}

const PEM_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'*');

impl PeerCertificate {
    /// The certificate's hash in hexadecimal.
    pub fn fingerprint(&self) -> String {
        self.hash.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The first `count` certificates of the client's chain, as URL-encoded PEM.
    pub fn encoded(&self, count: usize) -> String {
        let mut pem = String::new();
        for der in self.chain.iter().take(count) {
            pem.push_str("-----BEGIN CERTIFICATE-----\n");
            for line in der.chunks(48) {
                STANDARD.encode_string(line, &mut pem);
                pem.push('\n');
            }
            pem.push_str("-----END CERTIFICATE-----\n");
        }
        utf8_percent_encode(&pem, PEM_ESCAPES).to_string()
    }
}

impl Connection {
    /// The client's certificate.
    pub fn peer(&self) -> Option<&PeerCertificate> {
        self.session.as_ref()?.peer.as_ref()
    }

    /// Returns the client's SPIFFE ID. A certificate with several URIs has no identity, because it could match several callers' rules.
    pub fn identity(&self) -> Option<&str> {
        match (&self.session.as_ref()?.auth, &self.peer()?.uris[..]) {
            (ClientAuth::Mesh(_), [uri]) => Some(uri),
            (ClientAuth::Peer(_, allowed), [uri]) if allowed.is_match(uri) => Some(uri),
            _ => None,
        }
    }

    /// Whether the connection's TLS settings reject untrusted client certificates.
    pub(crate) fn verifies_certificate(&self) -> bool {
        self.session
            .as_ref()
            .is_some_and(|session| !matches!(session.auth, ClientAuth::Ca { accept_untrusted: true, .. }))
    }

    /// Returns the client's identity for access rules.
    pub fn caller(&self) -> Caller<'_> {
        Caller { id: self.identity(), address: self.remote.map(|address| address.ip()) }
    }

    /// Builds the connection's `x-forwarded-client-cert` element. With `full`, it also has the certificates, subject and DNS names.
    pub fn forwarded_certificate(&self, full: bool) -> Option<String> {
        let (session, peer) = (self.session.as_ref()?, self.peer()?);
        let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
        let value =
            |text: &str| if text.contains([',', ';', '=', '"']) { quoted(text) } else { text.to_owned() };
        let mut out = format!("By={};Hash={}", value(&session.own_uri), peer.fingerprint());
        if full {
            let (leaf, chain, subject) = (peer.encoded(1), peer.encoded(usize::MAX), quoted(&peer.subject));
            let _ = write!(out, ";Cert=\"{leaf}\";Chain=\"{chain}\";Subject={subject}");
        }
        out.extend(peer.uris.iter().map(|uri| format!(";URI={}", value(uri))));
        out.extend(peer.dns_names.iter().filter(|_| full).map(|name| format!(";DNS={}", value(name))));
        Some(out)
    }

    /// Selects the connection's filter chain, and returns its index in [`Listener::all_chains`].
    pub fn select(&self, listener: &Listener) -> Option<usize> {
        let mut left: Vec<_> =
            listener.chains.iter().map(|chain| self.ranks(&chain.matches)).enumerate().collect();
        let mut order = [0, 1, 2, 3, 4, 5];
        if listener.address_first {
            order.swap(0, 1);
            left.retain(|(_, ranks)| ranks.iter().all(Option::is_some));
        }
        for field in order {
            let best = left.iter().filter_map(|(_, ranks)| ranks[field]).max();
            left.retain(|(_, ranks)| best.is_some() && ranks[field] == best);
        }
        let default = listener.default_chain.as_ref().map(|_| listener.chains.len());
        left.first().map(|(at, _)| *at).or(default)
    }

    /// Returns the specificity of each match field: 0 if it is unset, `None` if it does not match.
    fn ranks(&self, wanted: &ChainMatch) -> [Option<u16>; 6] {
        let rank = |is_set: bool, holds: bool| if is_set { holds.then_some(1) } else { Some(0) };
        let name = |pattern: &Str| {
            let name = self.server_name.as_deref()?;
            let Some(suffix) = pattern.strip_prefix('*') else {
                return pattern.eq_ignore_ascii_case(name).then_some(u16::MAX);
            };
            let end = name.get(name.len().checked_sub(suffix.len()).filter(|at| *at > 0)?..)?;
            end.eq_ignore_ascii_case(suffix).then(|| u16::try_from(suffix.len()).unwrap_or(1))
        };
        let source = self.remote.map(|address| address.ip());
        [
            rank(wanted.port.is_some(), wanted.port == self.local.map(|address| address.port())),
            rank(
                !wanted.addresses.is_empty(),
                self.local.is_some_and(|a| wanted.addresses.contains(&a.ip())),
            ),
            if wanted.server_names.is_empty() {
                Some(0)
            } else {
                wanted.server_names.iter().filter_map(name).max()
            },
            rank(wanted.tls, self.looks_like_tls),
            rank(wanted.http, self.looks_like_http),
            rank(
                !wanted.loopback_or.is_empty(),
                source.is_some_and(|ip| ip.is_loopback() || wanted.loopback_or.contains(&ip)),
            ),
        ]
    }
}

/// The first bytes of every HTTP/2 connection.
pub const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Whether the first bytes of a connection are an HTTP request line; `None` until that is known.
pub fn looks_like_http(bytes: &[u8]) -> Option<bool> {
    let line = bytes.split(|b| *b == b'\n').next().unwrap_or_default();
    let method = line.iter().position(|b| !b.is_ascii_uppercase() && *b != b'-');
    match method.map(|end| end > 0 && line[end] == b' ') {
        Some(false) => Some(false),
        _ if line.len() == bytes.len() => None,
        _ => Some(
            [b" HTTP/1.0", b" HTTP/1.1", b" HTTP/2.0"]
                .iter()
                .any(|end| line.trim_ascii_end().ends_with(*end)),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{mesh_connection, plan};
    use serde_json::json;

    #[test]
    fn the_most_specific_chain_is_selected() {
        let chains = [
            json!({ "port": 90 , "addresses": ["10.0.0.1"] }),
            json!({ "addresses": ["10.0.0.2"] }),
            json!({ "server_names": ["*.example"] }),
            json!({ "server_names": ["*.B.example", "c.example"] }),
        ];
        let chains = chains.map(|matches| json!({ "matches": matches }));
        let select = |address_first: bool, local: &str, name: Option<&str>| {
            let listener =
                plan(json!({ "chains": chains, "address_first": address_first, "default_chain": {} }));
            let connection = Connection {
                local: local.parse().ok(),
                server_name: name.map(Str::new),
                ..Connection::default()
            };
            connection.select(&listener)
        };
        assert_eq!(select(false, "10.0.0.1:90", None), Some(0));
        assert_eq!([false, true].map(|first| select(first, "10.0.0.2:90", None)), [Some(4), Some(1)]);
        let names = ["a.example", "a.b.example", "c.example", ".example", "example"];
        assert_eq!(names.map(|name| select(false, "10.0.0.3:1", Some(name))), [2, 3, 3, 4, 4].map(Some));
    }

    #[test]
    fn a_chain_for_a_protocol_or_for_local_clients_takes_no_others() {
        let chains =
            [json!({ "tls": true }), json!({ "http": true }), json!({ "loopback_or": ["10.0.0.1"] })];
        let listener = plan(json!({ "chains": chains.map(|matches| json!({ "matches": matches })) }));
        for (looks_like_tls, looks_like_http, remote, expected) in [
            (true, false, "10.0.0.2:1", Some(0)),
            (false, true, "10.0.0.2:1", Some(1)),
            (false, false, "10.0.0.1:1", Some(2)),
            (false, false, "127.0.0.1:1", Some(2)),
            (false, false, "10.0.0.2:1", None),
        ] {
            let connection = Connection {
                looks_like_tls,
                looks_like_http,
                remote: remote.parse().ok(),
                ..Connection::default()
            };
            assert_eq!(connection.select(&listener), expected, "{connection:?}");
        }
    }

    #[test]
    fn the_full_form_of_a_forwarded_certificate_has_its_chain_and_names() {
        let mut connection = mesh_connection("web");
        let peer = connection.session.as_mut().unwrap().peer.as_mut().unwrap();
        (peer.chain, peer.subject, peer.dns_names) =
            (vec![vec![1], vec![2]], "CN=a".into(), vec!["a.example".into()]);
        let pem =
            |der| format!("-----BEGIN%20CERTIFICATE-----%0A{der}%3D%3D%0A-----END%20CERTIFICATE-----%0A");
        let (hash, leaf, issuer) = ("0".repeat(64), pem("AQ"), pem("Ag"));
        let full = format!(
            r#"By=;Hash={hash};Cert="{leaf}";Chain="{leaf}{issuer}";Subject="CN=a";URI=web;DNS=a.example"#
        );
        assert_eq!(connection.forwarded_certificate(true), Some(full));
        assert_eq!(connection.forwarded_certificate(false), Some(format!("By=;Hash={hash};URI=web")));
    }

    #[test]
    fn only_one_uri_of_the_mesh_is_an_identity() {
        let with = |auth: ClientAuth, uris: &[&str]| {
            let peer =
                PeerCertificate { uris: uris.iter().map(|&uri| uri.into()).collect(), ..Default::default() };
            let session = Session { auth, peer: Some(peer), own_uri: "me".into(), ..Session::default() };
            Connection { session: Some(session.into()), ..Connection::default() }
        };
        let mesh = || ClientAuth::Mesh("roots".into());
        assert_eq!(with(mesh(), &["a"]).identity(), Some("a"));
        assert_eq!(with(mesh(), &["a", "b"]).identity(), None);
        let peer = |uri| with(ClientAuth::Peer("roots".into(), "b".into()), &[uri]).identity().is_some();
        assert_eq!(["a", "b"].map(peer), [false, true]);
        let edge = ClientAuth::Ca { roots: Str::default(), optional: false, accept_untrusted: false };
        assert_eq!(with(edge, &["a"]).identity(), None);
        let element = with(mesh(), &["a;URI=\"b"]).forwarded_certificate(false).unwrap();
        assert!(element.ends_with(r#"00;URI="a;URI=\"b""#), "{element}");
    }

    #[test]
    fn http_is_recognized_by_its_request_line() {
        let inputs: [&[u8]; 6] =
            [b"GET / HTTP/1.1\r\n", HTTP2_PREFACE, b"GET /a", b"\x16\x03", b"GET x\r\n", b"PING\n"];
        assert_eq!(
            inputs.map(looks_like_http),
            [Some(true), Some(true), None, Some(false), Some(false), Some(false)]
        );
        assert_eq!([&b"M-SEARCH * HTTP/1.1\r\n"[..], b" /"].map(looks_like_http), [Some(true), Some(false)]);
    }
}
