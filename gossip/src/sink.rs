//! Buffers the outputs of foca, the SWIM library, until the call into foca returns.

use crate::NodeId;
use foca::{Header, Message, Notification, Timer};
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Note {
    /// The pool declared this member dead, and foca gave it a new identity.
    Rejoined,
    PingSent(u8, NodeId),
    /// We sent a request for an indirect probe.
    PingReqSent,
    ProbeFailed,
    AckReceived {
        number: u8,
        target: NodeId,
        direct: bool,
    },
    /// We received a request for an indirect probe.
    PingReqReceived {
        origin: NodeId,
        target: NodeId,
    },
    IndirectAckReceived {
        origin: NodeId,
        target: NodeId,
    },
}

/// A foca runtime that only records the requested actions.
#[derive(Default)]
pub(crate) struct Sink {
    pub(crate) sends: Vec<Header<NodeId>>,
    pub(crate) timers: Vec<(Timer<NodeId>, Duration)>,
    pub(crate) notes: Vec<Note>,
    /// Our own incarnation, which foca shows only in the headers that it sends.
    pub(crate) incarnation: u16,
}

impl foca::Runtime<NodeId> for Sink {
    fn notify(&mut self, notification: Notification<'_, NodeId>) {
        let note = match notification {
            Notification::Rejoin(_) => Note::Rejoined,
            Notification::ProbeFailed(..) => Note::ProbeFailed,
            Notification::DataSent(header) => {
                self.incarnation = header.src_incarnation;
                self.sends.push(header.clone());
                match header.message {
                    Message::Ping(number) => Note::PingSent(number, header.dst),
                    Message::PingReq { .. } => Note::PingReqSent,
                    _ => return,
                }
            }
            Notification::DataReceived(header) => match header.message {
                Message::Ack(number) => Note::AckReceived { number, target: header.src, direct: true },
                Message::ForwardedAck { origin, probe_number } => {
                    Note::AckReceived { number: probe_number, target: origin, direct: false }
                }
                Message::PingReq { target, .. } => Note::PingReqReceived { origin: header.src, target },
                Message::IndirectAck { target: origin, .. } => {
                    Note::IndirectAckReceived { origin, target: header.src }
                }
                _ => return,
            },
            // Ignore foca's membership notifications, because foca is told of only a few members of the pool.
            Notification::MemberUp(_)
            | Notification::MemberDown(_)
            | Notification::Rename(..)
            | Notification::Active
            | Notification::Idle
            | Notification::Defunct => return,
        };
        self.notes.push(note);
    }

    /// Discards the packet that foca built. This crate builds its own, from the same header and its own gossip queues.
    fn send_to(&mut self, _to: NodeId, _data: &[u8]) {}

    fn submit_after(&mut self, event: Timer<NodeId>, after: Duration) {
        self.timers.push((event, after));
    }
}
