//! Names of peers, servers and services in the protocol.

use crate::error::{Refusal, excerpt};
use std::net::IpAddr;
use types::{
    Str, Tenancy,
    names::{DEFAULT, fold},
    peering::SIDECAR_SUFFIX,
    validate::{limits, owner_name},
};

const HOST_NAME_LEN_MAX: usize = 253;

/// The TLS server name under which peers reach the servers of a datacenter.
pub fn server_name(datacenter: &str, trust_domain: &str) -> Str {
    Str::from(format!("server.{datacenter}.peering.{trust_domain}"))
}

pub(crate) fn server_trust_domain(name: &str) -> Option<&str> {
    let (_, rest) = name.strip_prefix("server.")?.split_once('.')?;
    rest.strip_prefix("peering.").filter(|_| is_host_name(name))
}

/// Checks the local name of a peer.
///
/// # Errors
/// The message for the client.
pub fn check_peer_name(name: &str) -> Result<(), Str> {
    owner_name("peer", name).map_err(|_label| {
        Str::from(format!(
            "{name} is not a valid peer name: a valid peering name must consist of lower case alphanumeric characters or '-', and must \
             start and end with an alphanumeric character"
        ))
    })
}

pub(crate) fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
    };
    name.len() <= HOST_NAME_LEN_MAX && name.split('.').all(is_label)
}

/// Whether this is an IP address or a host name, with or without the final dot.
pub(crate) fn is_host(host: &str) -> bool {
    is_host_name(host.strip_suffix('.').unwrap_or(host)) || host.parse::<IpAddr>().is_ok()
}

/// Namespace and name in `partition/namespace/name`.
fn split_qualified(text: &str) -> Option<(&str, &str)> {
    let (partition, rest) = text.split_once('/')?;
    let (namespace, name) = rest.split_once('/')?;
    (owner_name("", partition).is_ok() && owner_name("", namespace).is_ok()).then_some((namespace, name))
}

/// Returns the name under which a local service is sent to peers: `partition/namespace/name`. In the default namespace it is just `name`,
/// unless that would parse as a qualified name.
pub(crate) fn wire_name(tenancy: &Tenancy, name: &str) -> Str {
    if tenancy.namespace() == DEFAULT && split_qualified(name).is_none() {
        return Str::new(name);
    }
    Str::from(format!("{}/{}/{name}", tenancy.partition(), tenancy.namespace()))
}

/// Formats a service name for the peering's status: `namespace/name`, or just `name` in the default namespace.
pub(crate) fn display_name(namespace: &str, name: &str) -> Str {
    if namespace == DEFAULT { Str::new(name) } else { Str::from(format!("{namespace}/{name}")) }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct ServiceKey {
    pub namespace: Str,
    pub name: Str,
}

impl ServiceKey {
    /// Parses a [`wire_name`]. The partition is ignored, because a peering has only one remote partition.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        let (namespace, name) = split_qualified(text).unwrap_or((DEFAULT, text));
        if matches!(name, "" | "*" | SIDECAR_SUFFIX) || limits::name("", name).is_err() {
            return Err(Refusal::Invalid(format!("invalid service name {:?}", excerpt(text))));
        }
        Ok(Self { namespace: Str::new(namespace), name: Str::new(name) })
    }

    /// Returns the case-folded key that the catalog uses.
    pub fn folded(&self) -> Self {
        Self { namespace: self.namespace.clone(), name: fold(&self.name) }
    }

    /// Returns the destination service, if this is a synthetic sidecar.
    pub fn destination(&self) -> Option<&str> {
        self.name.strip_suffix(SIDECAR_SUFFIX)
    }
}
