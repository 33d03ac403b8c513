//! The messages of `hashicorp.consul.internal.peerstream.PeerStreamService`.
//!
//! They have no repeated fields, so decoding takes no more memory than the input. Resources stay encoded; see [`crate::resource`].
#![allow(missing_docs, reason = "fields are those of Consul's protocol")]

use prost::bytes::Bytes;
use std::fmt;
use types::{Str, peering::Remote, record};

/// Name of the gRPC service.
pub const SERVICE: &str = "hashicorp.consul.internal.peerstream.PeerStreamService";
/// The unary method that exchanges an establishment secret for a stream secret.
pub const EXCHANGE_SECRET: &str = "ExchangeSecret";
/// The bidirectional method that carries [`Message`]s.
pub const STREAM_RESOURCES: &str = "StreamResources";
/// The protobuf enum value for an upsert, the only operation that a [`Response`] can carry.
pub const UPSERT: i32 = 1;

/// The type of a resource.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// All instances of one service.
    Service,
    /// The names of the exported services.
    List,
    /// The CA roots.
    TrustBundle,
    /// Where to dial the acceptor.
    Addresses,
}

impl Kind {
    pub const ALL: [Self; 4] = [Self::Service, Self::List, Self::TrustBundle, Self::Addresses];

    /// Returns the `ResourceURL` of this resource type.
    pub fn url(self) -> &'static str {
        match self {
            Self::Service => "type.googleapis.com/hashicorp.consul.internal.peerstream.ExportedService",
            Self::List => "type.googleapis.com/hashicorp.consul.internal.peerstream.ExportedServiceList",
            Self::TrustBundle => "type.googleapis.com/hashicorp.consul.internal.peering.PeeringTrustBundle",
            Self::Addresses => "type.googleapis.com/hashicorp.consul.internal.peering.PeeringServerAddresses",
        }
    }

    /// The `ResourceID`, for the types that have only one resource.
    pub fn id(self) -> Option<&'static str> {
        match self {
            Self::Service => None,
            Self::List => Some("exported-service-list"),
            Self::TrustBundle => Some("roots"),
            Self::Addresses => Some("server-addrs"),
        }
    }

    pub(crate) fn of(url: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.url() == url)
    }
}

#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct ExchangeRequest {
    #[prost(string, tag = "1")]
    pub peer_id: String,
    #[prost(string, tag = "2")]
    pub establishment_secret: String,
}

#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct ExchangeResponse {
    #[prost(string, tag = "1")]
    pub stream_secret: String,
}

/// A message on the peering stream: Consul's `ReplicationMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    #[prost(oneof = "Payload", tags = "1, 2, 3, 4, 5")]
    pub payload: Option<Payload>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Payload {
    #[prost(message, tag = "1")]
    Open(Open),
    #[prost(message, tag = "2")]
    Request(Request),
    #[prost(message, tag = "3")]
    Response(Response),
    #[prost(message, tag = "4")]
    Terminated(()),
    #[prost(message, tag = "5")]
    Heartbeat(()),
}

impl From<Payload> for Message {
    fn from(payload: Payload) -> Self {
        Self { payload: Some(payload) }
    }
}

/// The dialer's first message.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct Open {
    #[prost(string, tag = "1")]
    pub peer_id: String,
    #[prost(string, tag = "2")]
    pub stream_secret: String,
    #[prost(message, optional, tag = "3")]
    pub remote: Option<RemoteInfo>,
}

impl fmt::Debug for Open {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Open").field("peer_id", &self.peer_id).finish_non_exhaustive()
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RemoteInfo {
    #[prost(string, tag = "1")]
    pub partition: String,
    #[prost(string, tag = "2")]
    pub datacenter: String,
    #[prost(message, optional, tag = "3")]
    pub locality: Option<Locality>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Locality {
    #[prost(string, tag = "1")]
    pub region: String,
    #[prost(string, tag = "2")]
    pub zone: String,
}

impl From<&Remote> for RemoteInfo {
    fn from(remote: &Remote) -> Self {
        let locality =
            |l: &record::Locality| Locality { region: l.region.to_string(), zone: l.zone.to_string() };
        Self {
            partition: remote.partition.to_string(),
            datacenter: remote.datacenter.to_string(),
            locality: remote.locality.as_ref().map(locality),
        }
    }
}

impl From<RemoteInfo> for Remote {
    /// Converts the peer's reported partition, datacenter and locality. They are only displayed, so bad values are sanitized, not rejected.
    fn from(remote: RemoteInfo) -> Self {
        let text = |text: &str| Str::from(crate::error::excerpt(text));
        let locality = |l: Locality| record::Locality { region: text(&l.region), zone: text(&l.zone) };
        Self {
            partition: text(&remote.partition),
            datacenter: text(&remote.datacenter),
            locality: remote.locality.map(locality),
        }
    }
}

/// A subscription or, with a nonce, the ACK or NACK of a [`Response`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Request {
    #[prost(string, tag = "1")]
    pub peer_id: String,
    #[prost(string, tag = "2")]
    pub nonce: String,
    #[prost(string, tag = "3")]
    pub url: String,
    #[prost(message, optional, tag = "5")]
    pub error: Option<Status>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Status {
    #[prost(int32, tag = "1")]
    pub code: i32,
    #[prost(string, tag = "2")]
    pub message: String,
}

/// A stream message that carries the complete current value of one resource.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Response {
    #[prost(string, tag = "1")]
    pub nonce: String,
    #[prost(string, tag = "2")]
    pub url: String,
    #[prost(string, tag = "3")]
    pub id: String,
    #[prost(message, optional, tag = "4")]
    pub resource: Option<Any>,
    #[prost(int32, tag = "5")]
    pub operation: i32,
}

/// `google.protobuf.Any`, decoded without copying its value.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Any {
    #[prost(string, tag = "1")]
    pub type_url: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}
