//! The agent's TLS settings.

use std::path::PathBuf;
use types::Str;

/// One section of the `tls` stanza, with `defaults` applied.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Part {
    /// The name of this `tls` config block, for messages: `internal_rpc`, `https` or `grpc`.
    pub name: &'static str,
    /// PEM bundle of CAs; takes precedence over `ca_path`.
    pub ca_file: Option<PathBuf>,
    /// Directory of PEM CA files, read recursively.
    pub ca_path: Option<PathBuf>,
    /// Certificate chain, leaf first.
    pub cert_file: Option<PathBuf>,
    /// The certificate's private key.
    pub key_file: Option<PathBuf>,
    /// `TLSv1_2` or `TLSv1_3`. Older versions are treated as 1.2, the minimum that rustls supports.
    pub min_version: Str,
    /// TLS 1.2 cipher suites by their Go names; empty for all that rustls supports.
    pub cipher_suites: Vec<Str>,
    /// Key exchange groups in order of preference, of `X25519`, `P-256` and `P-384`; empty for all three.
    pub ecdh_curves: Vec<Str>,
    /// Require client certificates.
    pub verify_incoming: bool,
    /// Connect with TLS and verify the server.
    pub verify_outgoing: bool,
}

/// All TLS settings of an agent.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Settings {
    /// TLS settings for RPC between agents.
    pub internal_rpc: Part,
    /// TLS settings for the HTTPS API.
    pub https: Part,
    /// TLS settings for gRPC.
    pub grpc: Part,
    /// Require servers to present a certificate for [`Self::server_name`], on both incoming and outgoing connections.
    pub verify_server_hostname: bool,
    /// The name in the certificates of this datacenter's servers; see [`server_name`].
    pub server_name: String,
    /// The DNS domain, used to build the server names of other datacenters.
    pub domain: String,
    /// Whether this client gets its certificate from the servers (`auto_encrypt.tls` or `auto_config`). See [`crate::Learned`].
    pub learns: bool,
    /// The gRPC port may use the certificate issued by the servers (`tls.grpc.use_auto_cert`).
    pub grpc_auto_cert: bool,
    /// Whether this server issues certificates to clients that have none (`auto_encrypt.allow_tls`).
    pub enrolls: bool,
    /// This client gets its settings and certificate through `auto_config`. It sends its intro token only to a verified server.
    pub auto_config_client: bool,
    /// Whether this server accepts `auto_config` requests from clients without a certificate.
    pub auto_config_server: bool,
    /// This server is reachable through mesh gateways (`connect.enable_mesh_gateway_wan_federation`). TLS clients may then be
    /// external, so they must present a certificate regardless of `verify_incoming`.
    pub federates: bool,
}

/// `server.<dc>.<domain>`, which the certificates of all servers of a datacenter carry.
pub fn server_name(datacenter: &str, domain: &str) -> String {
    format!("server.{datacenter}.{}", domain.trim_matches('.')).to_ascii_lowercase()
}

/// The TLS files cannot be loaded or do not satisfy the settings. The previous configuration stays in effect.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{what} (tls.{part}{})", .file.as_ref().map(|f| format!(", {f}")).unwrap_or_default())]
pub struct LoadError {
    /// The error message for operators.
    pub what: String,
    /// The section of the `tls` stanza.
    pub part: &'static str,
    /// The setting name and path of the offending file, if a single file caused the error.
    pub file: Option<String>,
}
