//! The request that is explained.

use crate::{commands::Failure, text::quote};
use std::net::IpAddr;
use types::names::DEFAULT;

/// A service and whose it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Service<'a> {
    /// Empty for a local service. A peer's service has the partition of its peering.
    pub(crate) peer: &'a str,
    pub(crate) partition: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
}

impl Service<'_> {
    /// Whether both are the same one: names count in any case.
    pub(crate) fn is(&self, other: Self) -> bool {
        let parts = |s: &Self| [s.peer, s.partition, s.namespace, s.name].map(str::to_lowercase);
        parts(self) == parts(&other)
    }

    /// All of it, as intentions write it.
    pub(crate) fn whole(&self) -> String {
        format!("{}/{}/{}", self.partition, self.namespace, self.name)
    }

    /// As people write it who are in a partition: the default namespace is not named.
    pub(crate) fn shown(&self, partition: &str) -> String {
        if !self.peer.is_empty() {
            return format!("peer:{}/{}", self.peer, Self { peer: "", ..*self }.shown(self.partition));
        }
        match (self.partition == partition, self.namespace) {
            (false, _) => self.whole(),
            (true, DEFAULT) => self.name.to_owned(),
            (true, namespace) => format!("{namespace}/{}", self.name),
        }
    }
}

/// A request that is asked about.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) source: Service<'a>,
    pub(crate) destination: Service<'a>,
    pub(crate) path: &'a str,
    pub(crate) method: &'a str,
    pub(crate) given: &'a Given,
    /// The mesh gateway mode of the upstream, if it sets one.
    pub(crate) mode: &'a str,
}

/// What the flags say about a call.
#[derive(Default)]
pub(crate) struct Given {
    pub(crate) source_ip: Option<IpAddr>,
    pub(crate) client_ip: Option<IpAddr>,
    pub(crate) port: Option<u16>,
    pub(crate) host: Option<String>,
}

/// A service as it was written; what is left out is that of `near`.
pub(crate) fn parted<'a>(written: &'a str, near: Service<'a>) -> Result<Service<'a>, Failure> {
    let parts: Vec<&str> = written.split('/').collect();
    let found = match (parts[0].strip_prefix("peer:"), &parts[..]) {
        (Some(""), _) => Service { name: "", ..near },
        (Some(peer), &[_, name]) => Service { peer, name, ..near },
        (Some(peer), &[_, namespace, name]) => Service { peer, namespace, name, ..near },
        (None, &[name]) => Service { name, ..near },
        (None, &[namespace, name]) => Service { namespace, name, ..near },
        (None, &[partition, namespace, name]) => Service { partition, namespace, name, ..near },
        _ => Service { name: "", ..near },
    };
    if [found.partition, found.namespace, found.name].iter().any(|part| part.is_empty()) {
        let quoted = quote(written);
        return Err(Failure::new(format!(
            "{quoted} is no service: write NAME, NAMESPACE/NAME, PARTITION/NAMESPACE/NAME or peer:PEER/NAME"
        )));
    }
    Ok(found)
}
