//! Reads the CA certificates that verify the servers.

use anyhow::{Context as _, Error, Result, ensure};
use k8s_core::{install::Servers, sidecar::report::fingerprints};

/// Reads the current CA bundle. The kubelet updates the file when its Secret or ConfigMap changes. Returns `None` if TLS is off or the
/// system trust store is used.
pub(crate) fn current(servers: &Servers) -> Result<Option<String>> {
    servers.ca_path().map(read).transpose()
}

/// Reads a PEM bundle. A file without a certificate is an error, so that it never replaces a working bundle.
pub(crate) fn read(path: &str) -> Result<String> {
    let pem = api_client::text::text_file(path).map_err(Error::msg);
    let pem = pem.with_context(|| format!("reading the CA file {path}"))?;
    ensure!(!fingerprints(&pem).is_empty(), "the CA file {path} has no PEM certificate");
    Ok(pem)
}
