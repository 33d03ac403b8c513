//! The state of one open stream: subscriptions, nonces and heartbeats. Times count from when it was opened.

use crate::{
    error::{Failure, Refusal, excerpt},
    limits::{HEARTBEAT_TIMEOUT, NONCE_LEN_MAX, UNANSWERED_MAX},
    message::{Any, Kind, Message, Payload, Request, Response, Status, UPSERT},
};
use prost::{Message as _, bytes::Bytes};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use types::{Str, peering::Peering};

/// The resource types that the peer has subscribed to.
pub type Subscriptions = BTreeSet<Kind>;

/// A resource from the peer, not yet decoded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Update {
    /// The resource type.
    pub kind: Kind,
    /// The resource ID.
    pub id: Str,
    /// The nonce to acknowledge.
    pub nonce: Str,
    /// The encoded resource.
    pub value: Bytes,
}

/// The result of handling a received message.
#[derive(Clone, PartialEq, Debug)]
pub enum Event {
    /// Nothing to do.
    Ignored,
    /// The peer is alive.
    Heartbeat,
    /// The peer subscribed to another resource type; see [`Protocol::subscriptions`].
    Subscribed,
    /// The peer accepted or refused the resource with this ID.
    Answered(Str, Option<Refusal>),
    /// A resource to import and acknowledge.
    Update(Update),
    /// A response that cannot be imported, and the NACK to send.
    Unusable(Refusal, Message),
    /// The peer deleted the peering.
    Terminated,
}

/// The protocol state of one open stream.
#[derive(Debug)]
pub struct Protocol {
    /// The peering's ID in the accepting cluster. Empty if this cluster is the acceptor.
    peer_id: Str,
    subscriptions: Subscriptions,
    last_nonce: u64,
    /// The IDs of the sent resources that still await an ACK or NACK, by nonce.
    unanswered: BTreeMap<u64, Str>,
    last_heartbeat: Duration,
}

impl Protocol {
    /// Creates the state of a stream just after its `Open` message.
    pub fn new(peering: &Peering) -> Self {
        Self {
            peer_id: peering.peer_id.clone(),
            subscriptions: Subscriptions::new(),
            last_nonce: 0,
            unanswered: BTreeMap::new(),
            last_heartbeat: Duration::ZERO,
        }
    }

    fn imports(&self, kind: Kind) -> bool {
        kind != Kind::Addresses || !self.peer_id.is_empty()
    }

    /// Builds this side's subscription requests. They must be sent first, or the peer would mistake an ACK for a malformed subscription.
    pub fn subscribe(&self) -> Vec<Message> {
        let request = |kind: Kind| Request {
            peer_id: self.peer_id.to_string(),
            url: kind.url().into(),
            ..Request::default()
        };
        let kinds = Kind::ALL.into_iter().filter(|kind| self.imports(*kind));
        kinds.map(|kind| Payload::Request(request(kind)).into()).collect()
    }

    /// Returns the types that the peer has subscribed to. No other type may be sent.
    pub fn subscriptions(&self) -> &Subscriptions {
        &self.subscriptions
    }

    /// When the stream fails unless another heartbeat arrives.
    pub fn deadline(&self) -> Duration {
        self.last_heartbeat + HEARTBEAT_TIMEOUT
    }

    /// Wraps a resource for sending.
    pub fn send(&mut self, kind: Kind, id: &Str, value: Bytes) -> Message {
        self.last_nonce += 1;
        self.unanswered.insert(self.last_nonce, id.clone());
        if self.unanswered.len() > UNANSWERED_MAX {
            self.unanswered.pop_first();
        }
        Payload::Response(Response {
            nonce: format!("{:08x}", self.last_nonce),
            url: kind.url().into(),
            id: id.to_string(),
            resource: Some(Any { type_url: kind.url().into(), value }),
            operation: UPSERT,
        })
        .into()
    }

    /// The ACK or NACK for a resource.
    pub fn answer(url: &str, nonce: &str, refusal: Option<&Refusal>) -> Message {
        let error = refusal.map(|refusal| Status { code: refusal.code(), message: refusal.to_string() });
        Payload::Request(Request { url: url.into(), nonce: nonce.into(), error, ..Request::default() }).into()
    }

    /// Handles an encoded message.
    ///
    /// # Errors
    /// The peer broke the protocol, and the stream must end.
    pub fn receive(&mut self, bytes: Bytes, now: Duration) -> Result<Event, Failure> {
        let message =
            Message::decode(bytes).map_err(|e| Failure::Protocol(format!("malformed message: {e}")))?;
        match message.payload {
            Some(Payload::Request(request)) => self.request(request),
            Some(Payload::Response(response)) => Ok(self.response(response)),
            Some(Payload::Heartbeat(())) => {
                self.last_heartbeat = now;
                Ok(Event::Heartbeat)
            }
            Some(Payload::Terminated(())) => Ok(Event::Terminated),
            Some(Payload::Open(_)) => Err(Failure::Protocol("the stream is already open".into())),
            // Ignore an unknown payload, because later protocol versions may add message types.
            None => Ok(Event::Ignored),
        }
    }

    fn request(&mut self, request: Request) -> Result<Event, Failure> {
        let Some(kind) = Kind::of(&request.url) else {
            let url = excerpt(&request.url);
            return Err(Failure::Protocol(format!("subscription request to unknown resource URL: {url}")));
        };
        if !self.subscriptions.contains(&kind) {
            if !request.nonce.is_empty() || request.error.is_some() {
                return Err(Failure::Protocol(
                    "initial subscription request must not contain a nonce or an error".into(),
                ));
            }
            self.subscriptions.insert(kind);
            return Ok(Event::Subscribed);
        }
        let id =
            u64::from_str_radix(&request.nonce, 16).ok().and_then(|nonce| self.unanswered.remove(&nonce));
        let refusal = request.error.map(|error| Refusal::Peer(excerpt(&error.message)));
        Ok(id.map_or(Event::Ignored, |id| Event::Answered(id, refusal)))
    }

    fn response(&self, response: Response) -> Event {
        let Response { nonce, url, id, resource, operation } = response;
        let problem = match (Kind::of(&url).filter(|kind| self.imports(*kind)), resource) {
            (None, _) => format!("received response for unknown resource type {:?}", excerpt(&url)),
            _ if nonce.is_empty() || nonce.len() > NONCE_LEN_MAX => {
                "received response without a valid nonce".into()
            }
            _ if operation != UPSERT => format!("unsupported operation: {operation}"),
            (Some(kind), Some(any)) if any.type_url == url => {
                let id = kind.id().map_or_else(|| id.into(), Str::new_static);
                return Event::Update(Update { kind, id, nonce: nonce.into(), value: any.value });
            }
            (Some(_), _) => "received upsert response without a resource of its type".into(),
        };
        let refusal = Refusal::Invalid(problem);
        let answer = Self::answer(&excerpt(&url), &excerpt(&nonce), Some(&refusal));
        Event::Unusable(refusal, answer)
    }
}
