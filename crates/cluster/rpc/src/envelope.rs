//! The internal form of a request: a body, in an envelope with the target datacenter and the token.
//!
//! On the wire, each variant of [`Request`] has its own datacenter and token fields, or lacks them. Only this module converts between
//! the two forms. A variant without a token field is wrapped in [`Request::As`] to carry one.

use crate::{
    message::{AutoConfigRequest, DeskRequest, Request},
    migration::MigrationRequest,
};
use types::{
    DatacenterName, SecretToken, Str, Tenancy,
    ca::CaRequest,
    command::Command,
    format::{FIRST, FORMAT},
    login::LoginRequest,
    peering::PeeringRequest,
    query::{Query, QueryOptions},
};

/// A request body with its target datacenter and token.
#[derive(Clone, PartialEq, Debug)]
pub struct Envelope {
    /// The target datacenter; `None` or empty means the receiver's.
    pub datacenter: Option<Str>,
    /// The caller's ACL token.
    pub token: SecretToken,
    /// The operation.
    pub body: Body,
}

/// The operation of a request. [`Request`] documents each variant.
#[derive(Clone, PartialEq, Debug)]
#[expect(missing_docs, reason = "the variants of `Request` have the same names, and are documented")]
pub enum Body {
    Submit {
        command: Command,
        hops: u8,
        /// The sending agent's format version.
        format: u8,
    },
    /// A read. The envelope holds the datacenter and token, not `options`.
    Query {
        query: Query,
        options: QueryOptions,
        /// The highest format version that the sender is known to understand. The response must not exceed it.
        format: u8,
    },
    ReadPoint,
    Status,
    Datacenters,
    RemoveServer {
        id: u128,
    },
    TransferLeader {
        to: Option<u128>,
    },
    RaftConfiguration,
    Federation,
    PromiseBootstrap {
        servers: Vec<u128>,
    },
    Authority(CaRequest),
    Enroll {
        csr: Str,
    },
    RenewSession {
        tenancy: Tenancy,
        id: Str,
    },
    SnapshotOpen {
        stale: bool,
    },
    SnapshotNext {
        id: u64,
    },
    Desk(DeskRequest),
    Autopilot,
    Login(LoginRequest),
    Peering(PeeringRequest),
    AutoConfig(Box<AutoConfigRequest>),
    RenewCertificate {
        csr: Str,
    },
    Formats {
        local: bool,
    },
    Top {
        local: bool,
    },
    Observe {
        remote: Option<Str>,
    },
    Migration(MigrationRequest),
}

impl Envelope {
    /// Builds a request for `datacenter` (`None` for the local one).
    pub(crate) fn new(datacenter: Option<&str>, token: &SecretToken, body: Body) -> Self {
        Self { datacenter: datacenter.map(Str::new), token: token.clone(), body }
    }

    /// Builds a request without a token.
    pub(crate) fn bare(datacenter: Option<&str>, body: Body) -> Self {
        Self::new(datacenter, &SecretToken::default(), body)
    }

    /// Builds a read, taking the datacenter and token from `options`.
    pub(crate) fn read(query: Query, options: QueryOptions) -> Self {
        let format = if lists_all_kinds(&query) { FORMAT } else { FIRST };
        Self::read_as(query, options, format)
    }

    /// Records `stated`, the format version that the sender advertised when it connected. A query that already carries a higher version
    /// keeps it.
    pub(crate) fn decoded_by(mut self, stated: u8) -> Self {
        if let Body::Query { format, .. } = &mut self.body {
            *format = stated.max(*format);
        } else if let Body::Submit { format, .. } = &mut self.body {
            *format = stated;
        }
        self
    }

    fn read_as(query: Query, mut options: QueryOptions, format: u8) -> Self {
        let (datacenter, token) = (options.datacenter.take(), std::mem::take(&mut options.token));
        Self {
            datacenter: datacenter.map(|name| name.0),
            token,
            body: Body::Query { query, options, format },
        }
    }
}

/// Whether the result can include config entries of kinds that the query does not name.
pub(crate) fn lists_all_kinds(query: &Query) -> bool {
    let query = if let Query::AllNamespaces { query, .. } = query { &**query } else { query };
    matches!(query, Query::AllConfigEntries | Query::ConfigEntries { kind: None, .. })
}

impl From<Request> for Envelope {
    fn from(request: Request) -> Self {
        let (datacenter, token, body) = match request {
            Request::Submit { datacenter, token, command, hops } => {
                (datacenter, token, Body::submit(command, hops))
            }
            Request::Query { query, options } => return Self::read_as(query, options, FIRST),
            Request::ListEntries { query, options, format } => return Self::read_as(query, options, format),
            Request::ReadPoint => (None, SecretToken::default(), Body::ReadPoint),
            Request::Status { datacenter } => (datacenter, SecretToken::default(), Body::Status),
            Request::Datacenters => (None, SecretToken::default(), Body::Datacenters),
            Request::RemoveServer { datacenter, id } => {
                (datacenter, SecretToken::default(), Body::RemoveServer { id })
            }
            Request::TransferLeader { to } => (None, SecretToken::default(), Body::TransferLeader { to }),
            Request::RaftConfiguration { datacenter } => {
                (datacenter, SecretToken::default(), Body::RaftConfiguration)
            }
            Request::Federation { datacenter } => (datacenter, SecretToken::default(), Body::Federation),
            Request::PromiseBootstrap { servers } => {
                (None, SecretToken::default(), Body::PromiseBootstrap { servers })
            }
            Request::Authority { datacenter, token, request } => {
                (datacenter, token, Body::Authority(request))
            }
            Request::Enroll { csr } => (None, SecretToken::default(), Body::Enroll { csr }),
            Request::RenewSession { datacenter, token, tenancy, id } => {
                (datacenter, token, Body::RenewSession { tenancy, id })
            }
            Request::SnapshotOpen { datacenter, stale, token } => {
                (datacenter, token, Body::SnapshotOpen { stale })
            }
            Request::SnapshotNext { id } => (None, SecretToken::default(), Body::SnapshotNext { id }),
            Request::Desk { datacenter, token, request } => (datacenter, token, Body::Desk(request)),
            Request::Autopilot { datacenter } => (datacenter, SecretToken::default(), Body::Autopilot),
            Request::Login { datacenter, token, request } => (datacenter, token, Body::Login(request)),
            Request::Peering { token, request } => (None, token, Body::Peering(request)),
            Request::AutoConfig(request) => (None, SecretToken::default(), Body::AutoConfig(request)),
            Request::RenewCertificate { token, csr } => (None, token, Body::RenewCertificate { csr }),
            Request::Formats { datacenter, token, local } => (datacenter, token, Body::Formats { local }),
            Request::Top { datacenter, token, local } => (datacenter, token, Body::Top { local }),
            Request::Observe { datacenter, token, remote } => (datacenter, token, Body::Observe { remote }),
            Request::Migration { datacenter, token, request } => {
                (datacenter, token, Body::Migration(request))
            }
            Request::As { token, request } => return Self { token, ..Self::from(*request) },
        };
        Self { datacenter, token, body }
    }
}

impl Body {
    /// Builds a write request that is labelled with this agent's format version.
    pub(crate) fn submit(command: Command, hops: u8) -> Self {
        Self::Submit { command, hops, format: FORMAT }
    }

    /// Whether the corresponding wire variant has a token field.
    pub(crate) fn carries_token(&self) -> bool {
        match self {
            Self::Submit { .. }
            | Self::Query { .. }
            | Self::Authority(_)
            | Self::RenewSession { .. }
            | Self::SnapshotOpen { .. }
            | Self::Desk(_)
            | Self::Login(_)
            | Self::Peering(_)
            | Self::RenewCertificate { .. }
            | Self::Formats { .. }
            | Self::Observe { .. }
            | Self::Migration(_)
            | Self::Top { .. } => true,
            Self::ReadPoint
            | Self::Status
            | Self::Datacenters
            | Self::RemoveServer { .. }
            | Self::TransferLeader { .. }
            | Self::RaftConfiguration
            | Self::Federation
            | Self::PromiseBootstrap { .. }
            | Self::Enroll { .. }
            | Self::SnapshotNext { .. }
            | Self::AutoConfig(_)
            | Self::Autopilot => false,
        }
    }
}

impl From<Envelope> for Request {
    fn from(Envelope { datacenter, token, body }: Envelope) -> Self {
        if !token.is_empty() && !body.carries_token() {
            let bare = Envelope { datacenter, token: SecretToken::default(), body };
            return Self::As { token, request: Box::new(bare.into()) };
        }
        match body {
            Body::Submit { command, hops, .. } => Self::Submit { datacenter, token, command, hops },
            Body::Query { query, options, format } => {
                let options = QueryOptions { datacenter: datacenter.map(DatacenterName), token, ..options };
                match format {
                    FIRST => Self::Query { query, options },
                    format => Self::ListEntries { query, options, format },
                }
            }
            Body::ReadPoint => Self::ReadPoint,
            Body::Status => Self::Status { datacenter },
            Body::Datacenters => Self::Datacenters,
            Body::RemoveServer { id } => Self::RemoveServer { datacenter, id },
            Body::TransferLeader { to } => Self::TransferLeader { to },
            Body::RaftConfiguration => Self::RaftConfiguration { datacenter },
            Body::Federation => Self::Federation { datacenter },
            Body::PromiseBootstrap { servers } => Self::PromiseBootstrap { servers },
            Body::Authority(request) => Self::Authority { datacenter, token, request },
            Body::Enroll { csr } => Self::Enroll { csr },
            Body::RenewSession { tenancy, id } => Self::RenewSession { datacenter, token, tenancy, id },
            Body::SnapshotOpen { stale } => Self::SnapshotOpen { datacenter, stale, token },
            Body::SnapshotNext { id } => Self::SnapshotNext { id },
            Body::Desk(request) => Self::Desk { datacenter, token, request },
            Body::Autopilot => Self::Autopilot { datacenter },
            Body::Login(request) => Self::Login { datacenter, token, request },
            Body::Peering(request) => Self::Peering { token, request },
            Body::AutoConfig(request) => Self::AutoConfig(request),
            Body::RenewCertificate { csr } => Self::RenewCertificate { token, csr },
            Body::Formats { local } => Self::Formats { datacenter, token, local },
            Body::Top { local } => Self::Top { datacenter, token, local },
            Body::Observe { remote } => Self::Observe { datacenter, token, remote },
            Body::Migration(request) => Self::Migration { datacenter, token, request },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::tests::samples;
    use types::codec;

    /// Golden data: the hex encoding of each sample message, as released servers send it.
    const WIRE: &str = include_str!("envelope/wire.txt");

    #[test]
    fn the_wire_encoding_of_every_request_is_unchanged() {
        let samples = samples();
        assert_eq!(WIRE.lines().count(), samples.len());
        for (line, (name, sample)) in WIRE.lines().zip(samples) {
            let (_, hex) = line.split_once(' ').unwrap();
            let digit = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
            let wire: Vec<u8> = (0..hex.len()).step_by(2).map(digit).collect();
            let read = codec::decode::<Request>(&wire).unwrap();
            assert_eq!(read, sample, "{name}");
            let envelope = Envelope::from(read);
            if let Body::Query { options, .. } = &envelope.body {
                assert!(options.datacenter.is_none() && options.token == SecretToken::default());
            }
            assert_eq!(codec::encode(&Request::from(envelope)).unwrap(), wire, "{name}");
        }
    }
}
