//! The request to explain.

use crate::{commands::Failure, text::quote};
use mesh::predict::Request;
use types::{Tenancy, names::DEFAULT};

/// A fully qualified service name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Service<'a> {
    /// The peer's name; empty for a local service. For a peer's service, `partition` is the local partition of the peering.
    pub(crate) peer: &'a str,
    pub(crate) partition: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
}

impl Service<'_> {
    /// Compares two services, ignoring case.
    pub(crate) fn is(&self, other: Self) -> bool {
        let parts = |s: &Self| [s.peer, s.partition, s.namespace, s.name].map(str::to_lowercase);
        parts(self) == parts(&other)
    }

    pub(crate) fn tenancy(&self) -> Tenancy {
        Tenancy::new(self.partition, self.namespace)
    }

    /// Returns `partition/namespace/name`, as used in intentions.
    pub(crate) fn full_name(&self) -> String {
        format!("{}/{}/{}", self.partition, self.namespace, self.name)
    }

    /// Returns the short name as seen from `partition`, omitting that partition and the default namespace.
    pub(crate) fn display_name(&self, partition: &str) -> String {
        if !self.peer.is_empty() {
            return format!("peer:{}/{}", self.peer, Self { peer: "", ..*self }.display_name(self.partition));
        }
        match (self.partition == partition, self.namespace) {
            (false, _) => self.full_name(),
            (true, DEFAULT) => self.name.to_owned(),
            (true, namespace) => format!("{namespace}/{}", self.name),
        }
    }
}

/// The request to explain.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) source: Service<'a>,
    pub(crate) destination: Service<'a>,
    pub(crate) request: &'a Request,
    /// The port of the application, if it was given.
    pub(crate) port: Option<u16>,
    /// The mesh gateway mode of the upstream, if it sets one.
    pub(crate) mode: &'a str,
}

/// Parses a service name. Omitted parts are taken from `defaults`.
pub(crate) fn parse_service<'a>(input: &'a str, defaults: Service<'a>) -> Result<Service<'a>, Failure> {
    let parts: Vec<&str> = input.split('/').collect();
    let found = match (parts[0].strip_prefix("peer:"), &parts[..]) {
        (Some(""), _) => Service { name: "", ..defaults },
        (Some(peer), &[_, name]) => Service { peer, name, ..defaults },
        (Some(peer), &[_, namespace, name]) => Service { peer, namespace, name, ..defaults },
        (None, &[name]) => Service { name, ..defaults },
        (None, &[namespace, name]) => Service { namespace, name, ..defaults },
        (None, &[partition, namespace, name]) => Service { partition, namespace, name, ..defaults },
        _ => Service { name: "", ..defaults },
    };
    if [found.partition, found.namespace, found.name].iter().any(|part| part.is_empty()) {
        let quoted = quote(input);
        return Err(Failure::new(format!(
            "{quoted} is not a valid service name: use NAME, NAMESPACE/NAME, PARTITION/NAMESPACE/NAME or peer:PEER/NAME"
        )));
    }
    Ok(found)
}
