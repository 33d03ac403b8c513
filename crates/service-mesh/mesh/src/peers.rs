//! Cluster peers in proxy configuration: their identities, server names and exported services.
//!
//! Until a peering query returns, the proxy is configured as if there were no peers. It serves local callers but admits no peer.

use crate::input::Inputs;
use service_config::{View, is_http};
use std::sync::Arc;
use types::{
    Str, Tenancy,
    entry::ServiceRef,
    peering::{ImportedService, PeeringQuery, PeeringRows, TrustBundle},
    query::{Query, QueryResult},
};

/// Name prefix of the secrets that hold a peer's CA roots. These names must sort after the local `roots` secret, because older built-in
/// proxies trust the first roots secret that they receive.
pub(crate) const SECRET_PREFIX: &str = "roots:";
/// A regular expression for one component of a SPIFFE ID. It excludes the separators of `x-forwarded-client-cert`.
pub(crate) const ANY_COMPONENT: &str = "[^/;,]+";

/// A peer with a usable trust bundle.
#[derive(Clone, Debug)]
pub(crate) struct Peer(Arc<TrustBundle>);

impl Peer {
    /// Validates a peer's trust bundle. Returns `None` if it has no roots, or if one of its names could be confused with a local name.
    pub(crate) fn new(bundle: &Arc<TrustBundle>) -> Option<Self> {
        let has_roots = bundle.root_pems.iter().any(|pem| !pem.trim().is_empty());
        let names = is_label(&bundle.peer) && is_trust_domain(&bundle.trust_domain);
        (has_roots && names && is_label(&bundle.exported_partition)).then(|| Self(bundle.clone()))
    }

    /// Returns the peering's local name.
    pub(crate) fn name(&self) -> &str {
        &self.0.peer
    }

    pub(crate) fn trust_domain(&self) -> &str {
        &self.0.trust_domain
    }

    /// Returns the partition on the peer's side of the peering.
    #[expect(clippy::misnamed_getters, reason = "the bundle's `partition` is the local one")]
    pub(crate) fn partition(&self) -> &str {
        &self.0.exported_partition
    }

    pub(crate) fn roots(&self) -> &[Str] {
        &self.0.root_pems
    }

    /// Returns an unanchored regex for the SPIFFE IDs of the peer's services.
    pub(crate) fn services(&self) -> String {
        let any = ANY_COMPONENT;
        format!("{}/ns/{any}/dc/{any}/svc/{any}", id_prefix(self.trust_domain(), self.partition()))
    }

    /// Returns the SNI suffix of the services that a local partition exports to this peer.
    pub(crate) fn export_suffix(&self, partition: &str, local_trust_domain: &str) -> String {
        format!("{partition}.{}.external.{local_trust_domain}", self.name()).to_ascii_lowercase()
    }

    /// Returns the SNI with which the peer calls an exported service.
    pub(crate) fn export_name(&self, service: &str, owner: &Tenancy, local_trust_domain: &str) -> String {
        let suffix = self.export_suffix(owner.partition(), local_trust_domain);
        format!("{service}.{}.{suffix}", owner.namespace()).to_ascii_lowercase()
    }

    /// Returns the cluster name for one of the peer's services.
    pub(crate) fn cluster_name(&self, service: &str, namespace: &str) -> String {
        format!("{service}.{namespace}.{}.external.{}", self.name(), self.trust_domain())
    }
}

pub(crate) fn is_label(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'))
}

pub(crate) fn is_host_name(text: &str) -> bool {
    text.len() <= 253 && text.strip_suffix('.').unwrap_or(text).split('.').all(is_label)
}

/// Whether the text is `<label>.consul`. More labels are not allowed, because a peer's SNIs could then equal those of local services.
pub(crate) fn is_trust_domain(text: &str) -> bool {
    text.strip_suffix(".consul").is_some_and(|label| label.len() <= 63 && is_label(label))
}

/// Escapes a name for a regular expression.
pub(crate) fn literal(name: &str) -> String {
    let mut out = String::with_capacity(name.len() + 4);
    for c in name.chars() {
        if !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_' | '%' | '/') {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

/// A regular expression for a name in a SPIFFE ID, case-insensitive like intentions.
pub(crate) fn component(name: &str) -> String {
    format!("(?i:{})", literal(&connect_ca::encode_component(name)))
}

/// A regular expression for the start of all SPIFFE IDs of a partition.
pub(crate) fn id_prefix(trust_domain: &str, partition: &str) -> String {
    match partition {
        "default" => format!("spiffe://{}", literal(trust_domain)),
        name => format!("spiffe://{}/ap/{}", literal(trust_domain), component(name)),
    }
}

pub(crate) fn read<T>(
    inputs: &Inputs<'_>,
    query: PeeringQuery,
    select: impl FnOnce(&PeeringRows) -> Option<T>,
) -> Option<T> {
    match &*inputs.read(Query::Peering(query))? {
        QueryResult::Peering(rows) => select(rows),
        _ => None,
    }
}

fn bundles(inputs: &Inputs<'_>, partition: &str, service: Option<ServiceRef>) -> Vec<Peer> {
    let query = PeeringQuery::TrustBundles { partition: Str::new(partition), service };
    let peers = read(inputs, query, |rows| match rows {
        PeeringRows::TrustBundles(rows) => Some(rows.iter().filter_map(Peer::new).collect()),
        _ => None,
    });
    peers.unwrap_or_default()
}

pub(crate) fn all(inputs: &Inputs<'_>, partition: &str) -> Vec<Peer> {
    bundles(inputs, partition, None)
}

pub(crate) fn named<'a>(peers: &'a [Peer], name: &str) -> Option<&'a Peer> {
    peers.iter().find(|peer| peer.name().eq_ignore_ascii_case(name))
}

/// The mesh services that peers export to a partition.
pub(crate) fn imports(inputs: &Inputs<'_>, partition: &str) -> Vec<ImportedService> {
    let rows = read(inputs, PeeringQuery::Imports { partition: Str::new(partition) }, |rows| match rows {
        PeeringRows::Imports(rows) => {
            Some(rows.iter().filter(|row| row.in_mesh && !row.peer.is_local()).cloned().collect())
        }
        _ => None,
    });
    rows.unwrap_or_default()
}

/// The peers that may call a service.
#[derive(Default)]
pub(crate) struct Consumers {
    /// Peers whose TLS connections reach the sidecar, because mesh gateways pass TCP through.
    pub(crate) direct: Vec<Peer>,
    /// Peers whose HTTP requests a mesh gateway forwards. The sidecar rejects these peers' own certificates, so that the peers cannot
    /// bypass the gateway's routes.
    pub(crate) forwarded: Vec<Peer>,
}

impl Consumers {
    pub(crate) fn read(inputs: &Inputs<'_>, owner: &Tenancy, service: &str) -> Self {
        // Check first whether the partition has any peers. All proxies share that watch, so without peers no service needs a watch of its
        // own.
        if all(inputs, owner.partition()).is_empty() {
            return Self::default();
        }
        let name = Str::new(service);
        let (namespace, partition) = (Str::new(owner.namespace()), Str::new(owner.partition()));
        let peers = bundles(inputs, owner.partition(), Some(ServiceRef { name, namespace, partition }));
        if peers.is_empty() {
            return Self::default();
        }
        // Use the centrally configured protocol, as the gateway does, even if the proxy's own configuration overrides it.
        let chain = inputs.chain_parts(owner, service);
        let Some(QueryResult::Chain(parts)) = chain.as_deref() else { return Self::default() };
        match is_http(View::new(&parts.entries, owner).protocol(service)) {
            true => Self { direct: Vec::new(), forwarded: peers },
            false => Self { direct: peers, forwarded: Vec::new() },
        }
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) mod world;
