//! Mutual TLS of proxies.

use crate::{
    kind::{Kind, ROOTS},
    peers::{Peer, SECRET_PREFIX},
    resources::Resources,
};
use proxy_plan::{
    AltName, Certificate, ClientAuth, ClientTls, KeyPair, Secret, SecretValue, ServerTls, Source, TlsParams,
    TlsVersion, Trust,
};
use std::net::IpAddr;
use types::{
    Str,
    ca::{CaRoots, ServiceLeaf},
    entry::{MeshDirectionTls, MeshTls},
};

/// The certificate of a proxy, and the roots that it trusts.
pub(crate) struct Identity<'a> {
    pub(crate) leaf: &'a ServiceLeaf,
    pub(crate) roots: &'a CaRoots,
    pub(crate) tls: Option<&'a MeshTls>,
    /// A suffix for the SDS secret's name, such as `?ns=shop`. It is needed if the proxy has several leaf certificates for one service
    /// name.
    pub(crate) qualifier: &'a str,
}

/// Adds a secret with trusted certificates.
fn add_roots<'a>(out: &mut Resources, name: &str, pems: impl Iterator<Item = &'a Str>) {
    let bundle: String = pems.flat_map(|pem| [pem.trim_end(), "\n"]).collect();
    out.add_secret(Secret { name: name.into(), value: SecretValue::Roots(bundle.into()) });
}

/// Adds the secret with a peer's roots, and returns its name.
fn add_peer_roots(out: &mut Resources, peer: &Peer) -> Str {
    let name = Str::from(format!("{SECRET_PREFIX}{}", peer.name()));
    if out.get(Kind::Secret, &name).is_none() {
        add_roots(out, &name, peer.roots().iter());
    }
    name
}

/// Returns the SNI to send, or an empty string if `name` is not a valid SNI. The server's certificate is verified either way.
pub(crate) fn server_name(name: &str) -> &str {
    if entries::proxy::check_sni("SNI", name).is_ok() { name } else { "" }
}

pub(crate) fn params(min_version: &str, max_version: &str, cipher_suites: &[Str]) -> TlsParams {
    let version = |text: &str| match text {
        "" => None,
        "TLSv1_0" => Some(TlsVersion::V1_0),
        "TLSv1_1" => Some(TlsVersion::V1_1),
        "TLSv1_2" => Some(TlsVersion::V1_2),
        "TLSv1_3" => Some(TlsVersion::V1_3),
        _ => Some(TlsVersion::Auto),
    };
    // Envoy's default minimum is TLS 1.2, as is its default maximum as a client. If only one bound is configured, adjust the other so that
    // the range is not empty.
    let (least, most) = match (min_version, max_version) {
        ("TLSv1_3", "" | "TLS_AUTO") => (min_version, min_version),
        ("" | "TLS_AUTO", "TLSv1_0" | "TLSv1_1") => (max_version, max_version),
        both => both,
    };
    let cipher_suites = cipher_suites.iter().map(|name| suite(name).into()).collect();
    TlsParams { min_version: version(least), max_version: version(most), cipher_suites, curves: Vec::new() }
}

fn mesh_params(tls: Option<&MeshDirectionTls>) -> TlsParams {
    let Some(tls) = tls else { return TlsParams::default() };
    // Envoy dials with TLS 1.2 by default, which has no hybrid groups, and refuses a certificate whose curve is not in the list.
    let is_raised = !tls.ecdh_curves.is_empty() && matches!(tls.max_version.as_str(), "" | "TLS_AUTO");
    let max_version = if is_raised { "TLSv1_3" } else { tls.max_version.as_str() };
    TlsParams { curves: tls.ecdh_curves.clone(), ..params(&tls.min_version, max_version, &tls.cipher_suites) }
}

/// TLS to a server outside the mesh, whose certificate must chain to `roots` and be valid for `host`.
pub(crate) fn to_server(roots: Source, host: &str) -> ClientTls {
    let is_ip = host.parse::<IpAddr>().is_ok();
    let name = if is_ip { AltName::Ip(host.into()) } else { AltName::Dns(host.into()) };
    ClientTls {
        params: Some(TlsParams { max_version: Some(TlsVersion::V1_3), ..TlsParams::default() }),
        alpn: Vec::new(),
        // Send the host name as SNI, or a server with several virtual hosts may present the wrong certificate.
        sni: if is_ip { Str::default() } else { host.into() },
        certificate: None,
        trust: Trust::External(roots, vec![name]),
    }
}

/// Converts a cipher suite to its OpenSSL name: `TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256` becomes `ECDHE-RSA-AES128-GCM-SHA256`.
fn suite(name: &str) -> String {
    let name = name.trim_start_matches("TLS_").replace("_WITH_", "_");
    let name = name.replace("AES_128_CBC_SHA", "AES128_SHA").replace("AES_256_CBC_SHA", "AES256_SHA");
    let name = name.replace("AES_128", "AES128").replace("AES_256", "AES256");
    name.replace("CHACHA20_POLY1305_SHA256", "CHACHA20_POLY1305").trim_start_matches("RSA_").replace('_', "-")
}

impl Identity<'_> {
    /// Returns the name of the SDS secret that holds the leaf certificate.
    /// Referring to it by name lets a renewal happen without draining connections.
    pub(crate) fn name(&self) -> Str {
        format!("leaf:{}{}", self.leaf.service, self.qualifier).into()
    }

    pub(crate) fn add_secrets(&self, out: &mut Resources) {
        let chain = Source::Inline(self.leaf.cert.cert_pem.clone());
        let key = Source::Inline(self.leaf.private_key_pem.expose().into());
        out.add_secret(Secret { name: self.name(), value: SecretValue::Certificate(KeyPair { chain, key }) });
        add_roots(out, ROOTS, self.roots.roots.iter().map(|root| &root.root_cert));
    }

    /// Returns the server TLS settings for connections from the local mesh.
    pub(crate) fn incoming(&self, alpn: &[&str]) -> Box<ServerTls> {
        self.downstream(alpn, ClientAuth::Mesh(ROOTS.into()))
    }

    /// Returns the server TLS settings for connections from one peer's services.
    ///
    /// Peers never share a filter chain, with each other or with the local mesh. On a shared chain, Envoy's SPIFFE validator would select
    /// the roots by a certificate's first URI, while RBAC matches any of its names. A peer's CA could then impersonate any service by
    /// adding a second name.
    pub(crate) fn incoming_from(&self, out: &mut Resources, peer: &Peer, alpn: &[&str]) -> Box<ServerTls> {
        self.downstream(
            alpn,
            ClientAuth::Peer(add_peer_roots(out, peer), format!("^{}$", peer.services()).into()),
        )
    }

    /// Returns server TLS settings that reject every client certificate.
    pub(crate) fn incoming_deny_all(&self) -> Box<ServerTls> {
        self.downstream(&[], ClientAuth::Peer(ROOTS.into(), "^$".into()))
    }

    fn downstream(&self, alpn: &[&str], clients: ClientAuth) -> Box<ServerTls> {
        let params = mesh_params(self.tls.and_then(|tls| tls.incoming.as_ref()));
        Box::new(ServerTls { clients, ..self.anonymous_server(params, Vec::new(), alpn) })
    }

    /// Returns the server TLS settings for external clients, which present no certificate. Uses the leaf if `certificates` is empty.
    pub(crate) fn anonymous_server(
        &self,
        params: TlsParams,
        mut certificates: Vec<Certificate>,
        alpn: &[&str],
    ) -> ServerTls {
        if certificates.is_empty() {
            certificates.push(Certificate::Secret(self.name()));
        }
        ServerTls {
            params,
            alpn: alpn.iter().map(Str::new).collect(),
            certificates,
            clients: ClientAuth::Anonymous,
        }
    }

    /// Returns the client TLS settings for a service with one of these SPIFFE IDs.
    pub(crate) fn outgoing(&self, sni: &str, ids: &[String]) -> Box<ClientTls> {
        self.upstream(sni, ROOTS.into(), ids)
    }

    /// Like `outgoing`, for a peer's service, whose certificate must chain to that peer's roots.
    pub(crate) fn outgoing_to(
        &self,
        out: &mut Resources,
        peer: &Peer,
        sni: &str,
        ids: &[String],
    ) -> Box<ClientTls> {
        self.upstream(sni, add_peer_roots(out, peer), ids)
    }

    fn upstream(&self, sni: &str, roots: Str, ids: &[String]) -> Box<ClientTls> {
        Box::new(ClientTls {
            params: Some(mesh_params(self.tls.and_then(|tls| tls.outgoing.as_ref()))),
            alpn: Vec::new(),
            sni: server_name(sni).into(),
            certificate: Some(Certificate::Secret(self.name())),
            trust: Trust::Mesh(roots, ids.iter().map(Str::new).collect()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::suite;

    #[test]
    fn names_of_cipher_suites() {
        for (name, theirs) in [
            ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "ECDHE-ECDSA-AES128-GCM-SHA256"),
            ("TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA", "ECDHE-RSA-AES256-SHA"),
            ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", "ECDHE-RSA-CHACHA20-POLY1305"),
            ("TLS_RSA_WITH_AES_128_GCM_SHA256", "AES128-GCM-SHA256"),
        ] {
            assert_eq!(suite(name), theirs);
        }
    }
}
