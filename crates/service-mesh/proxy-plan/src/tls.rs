//! TLS settings and secrets.

use crate::Pattern;
use serde::{Deserialize, Serialize};
use std::fmt;
use types::Str;

/// Where a key, a certificate or a key set is read from.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Source {
    /// The content, given inline.
    Inline(Str),
    /// The content, given inline in base64.
    Base64(Str),
    /// A file on the proxy's host.
    File(Str),
    /// A variable of the proxy's environment.
    Environment(Str),
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inline(_) | Self::Base64(_) => f.write_str("inline"),
            Self::File(path) => write!(f, "file {path}"),
            Self::Environment(name) => write!(f, "variable {name}"),
        }
    }
}

plans! {
    /// Key material that can be updated independently of the listeners and clusters that use it.
    pub struct Secret {
        /// The name, unique among the proxy's secrets.
        pub name: Str,
        /// The key material.
        pub value: SecretValue,
    }

    /// The content of a secret.
    pub enum SecretValue {
        /// A certificate with its key.
        Certificate(KeyPair),
        /// Trusted certificates, as PEM.
        Roots(Str),
    }

    /// A certificate chain and its private key, as PEM.
    #[derive(Hash)]
    #[allow(missing_docs, reason = "self-explanatory")]
    pub struct KeyPair {
        pub chain: Source,
        pub key: Source,
    }

    /// A certificate that the proxy presents.
    pub enum Certificate {
        /// The name of a secret.
        Secret(Str),
        /// An inline certificate and key.
        Pair(KeyPair),
        /// The cluster of an SDS server, and the name of a resource there. Only Envoy can fetch it.
        Sds(Str, Str),
    }

    /// A bound on the TLS version.
    #[derive(Copy, PartialOrd, Ord)]
    #[allow(missing_docs, reason = "self-explanatory")]
    pub enum TlsVersion {
        /// No bound.
        Auto,
        V1_0,
        V1_1,
        V1_2,
        V1_3,
    }

    /// How a listener authenticates clients. Only `Mesh` and `Peer` clients have an identity for access rules.
    #[derive(Default)]
    pub enum ClientAuth {
        /// Requires a certificate that chains to the roots in this secret.
        Mesh(Str),
        /// Like `Mesh`, but the certificate's URI SAN must match the pattern.
        Peer(Str, Pattern),
        /// Requires a certificate from a CA outside the mesh.
        Ca {
            /// The trusted certificates, as PEM.
            roots: Str,
            /// Whether clients without a certificate are also accepted.
            optional: bool,
            /// Whether clients with an untrusted certificate are also accepted.
            accept_untrusted: bool,
        },
        /// Any client. No certificate is requested.
        #[default]
        Anonymous,
    }

    /// How a cluster verifies servers.
    pub enum Trust {
        /// Requires a certificate that chains to the roots in this secret and has one of these SPIFFE IDs.
        Mesh(Str, Vec<Str>),
        /// Requires a certificate that chains to these roots and, if any names are listed, has one of them.
        External(Source, Vec<AltName>),
    }

    /// A subject alternative name.
    #[allow(missing_docs, reason = "the kinds of RFC 5280")]
    pub enum AltName {
        Uri(Str),
        Dns(Str),
        Email(Str),
        Ip(Str),
    }

    /// TLS towards an upstream.
    pub struct ClientTls {
        /// The TLS versions and cipher suites; `None` for the proxy's defaults.
        pub params: Option<TlsParams>,
        /// The ALPN protocols to offer.
        pub alpn: Vec<Str>,
        /// The SNI to send; empty for none.
        pub sni: Str,
        /// The client certificate.
        pub certificate: Option<Certificate>,
        /// Which server certificates are accepted.
        pub trust: Trust,
    }
}

sparse_plans! {
    /// The permitted TLS versions and cipher suites.
    pub struct TlsParams {
        /// The lowest version.
        pub min_version: Option<TlsVersion>,
        /// The highest version.
        pub max_version: Option<TlsVersion>,
        /// The suites of TLS 1.2, by OpenSSL's names. Empty for all.
        pub cipher_suites: Vec<Str>,
        /// The key exchange groups, best first. Empty for the proxy's own.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub curves: Vec<Str>,
    }

    /// TLS towards clients.
    pub struct ServerTls {
        /// The permitted TLS versions and cipher suites.
        pub params: TlsParams,
        /// The ALPN protocols to offer, in order of preference.
        pub alpn: Vec<Str>,
        /// The server certificates, selected by SNI. The first is the default.
        pub certificates: Vec<Certificate>,
        /// How clients are authenticated.
        pub clients: ClientAuth,
    }
}

/// The TLS 1.2 cipher suites that the built-in proxy supports, in order of preference.
///
/// ChaCha20 comes first because TLS 1.2 cannot rekey, so an AES-GCM connection must end after 2^24 records.
pub const TLS12_SUITES: [&str; 6] = [
    "ECDHE-ECDSA-CHACHA20-POLY1305",
    "ECDHE-RSA-CHACHA20-POLY1305",
    "ECDHE-ECDSA-AES128-GCM-SHA256",
    "ECDHE-RSA-AES128-GCM-SHA256",
    "ECDHE-ECDSA-AES256-GCM-SHA384",
    "ECDHE-RSA-AES256-GCM-SHA384",
];

/// The key exchange groups that the built-in proxy supports.
pub const CURVES: [&str; 3] = ["X25519", "P-256", "P-384"];

impl TlsParams {
    /// The first [`FORMAT`](crate::FORMAT) that has `curves`.
    pub const CURVES_SINCE_FORMAT: u32 = 3;

    /// Whether a version is within the bounds.
    pub fn permits(&self, version: TlsVersion) -> bool {
        self.min_version.is_none_or(|min| min <= version)
            && self.max_version.is_none_or(|max| max == TlsVersion::Auto || version <= max)
    }

    /// Whether TLS 1.2 may be used with this suite.
    pub fn permits_suite(&self, name: &str) -> bool {
        self.permits(TlsVersion::V1_2)
            && (self.cipher_suites.is_empty() || self.cipher_suites.iter().any(|listed| listed == name))
    }

    /// Whether the built-in proxy supports any of the permitted versions, suites and curves.
    pub fn is_built_in(&self) -> bool {
        let has_curve =
            self.curves.is_empty() || self.curves.iter().any(|name| CURVES.contains(&name.as_str()));
        has_curve
            && (self.permits(TlsVersion::V1_3) || TLS12_SUITES.iter().any(|name| self.permits_suite(name)))
    }
}
