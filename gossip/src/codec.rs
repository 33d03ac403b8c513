//! The wire encoding of foca's messages, and packet parsing ahead of foca.

use crate::{
    NodeId,
    wire::{Reader, WireError, node_len, put_node},
};
use bytes::{Buf, BufMut};
use foca::{Header, Member, Message, State};

/// A stateless, compact codec for foca. Encoding fails if the buffer is too small.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WireCodec;

impl foca::Codec<NodeId> for WireCodec {
    type Error = WireError;

    fn encode_header(&mut self, header: &Header<NodeId>, mut buf: impl BufMut) -> Result<(), WireError> {
        let (tag, number, other) = split(&header.message);
        let need =
            node_len(&header.src) + node_len(&header.dst) + 3 + other.map_or(0, |id| node_len(&id)) + 1;
        if buf.remaining_mut() < need {
            return Err(WireError::Full);
        }
        put_node(&mut buf, &header.src);
        buf.put_u16(header.src_incarnation);
        put_node(&mut buf, &header.dst);
        buf.put_u8(tag);
        if tag <= TAG_NUMBERED_MAX {
            buf.put_u8(number);
        }
        if let Some(id) = other {
            put_node(&mut buf, &id);
        }
        Ok(())
    }

    fn decode_header(&mut self, buf: impl Buf) -> Result<Header<NodeId>, WireError> {
        Reader::within(buf, read_header)
    }

    fn encode_member(&mut self, member: &Member<NodeId>, mut buf: impl BufMut) -> Result<(), WireError> {
        if buf.remaining_mut() < node_len(member.id()) + 3 {
            return Err(WireError::Full);
        }
        put_node(&mut buf, member.id());
        buf.put_u16(member.incarnation());
        buf.put_u8(match member.state() {
            State::Alive => 0,
            State::Suspect => 1,
            State::Down => 2,
        });
        Ok(())
    }

    fn decode_member(&mut self, buf: impl Buf) -> Result<Member<NodeId>, WireError> {
        Reader::within(buf, read_member)
    }
}

const TAG_NUMBERED_MAX: u8 = 5;

fn split(message: &Message<NodeId>) -> (u8, u8, Option<NodeId>) {
    match *message {
        Message::Ping(n) => (0, n, None),
        Message::Ack(n) => (1, n, None),
        Message::PingReq { target, probe_number } => (2, probe_number, Some(target)),
        Message::IndirectPing { origin, probe_number } => (3, probe_number, Some(origin)),
        Message::IndirectAck { target, probe_number } => (4, probe_number, Some(target)),
        Message::ForwardedAck { origin, probe_number } => (5, probe_number, Some(origin)),
        Message::Announce => (6, 0, None),
        Message::Feed => (7, 0, None),
        Message::Gossip => (8, 0, None),
        Message::Broadcast => (9, 0, None),
        Message::TurnUndead => (10, 0, None),
    }
}

fn read_header(r: &mut Reader<'_>) -> Result<Header<NodeId>, WireError> {
    let src = r.node()?;
    let src_incarnation = r.u16()?;
    let dst = r.node()?;
    let tag = r.u8()?;
    let probe_number = if tag <= TAG_NUMBERED_MAX { r.u8()? } else { 0 };
    let message = match tag {
        0 => Message::Ping(probe_number),
        1 => Message::Ack(probe_number),
        2 => Message::PingReq { target: r.node()?, probe_number },
        3 => Message::IndirectPing { origin: r.node()?, probe_number },
        4 => Message::IndirectAck { target: r.node()?, probe_number },
        5 => Message::ForwardedAck { origin: r.node()?, probe_number },
        6 => Message::Announce,
        7 => Message::Feed,
        8 => Message::Gossip,
        9 => Message::Broadcast,
        10 => Message::TurnUndead,
        _ => return Err(WireError::Malformed("message kind")),
    };
    Ok(Header { src, src_incarnation, dst, message })
}

fn read_member(r: &mut Reader<'_>) -> Result<Member<NodeId>, WireError> {
    let id = r.node()?;
    let incarnation = r.u16()?;
    let state = match r.u8()? {
        0 => State::Alive,
        1 => State::Suspect,
        2 => State::Down,
        _ => return Err(WireError::Malformed("member state")),
    };
    Ok(Member::new(id, incarnation, state))
}

pub(crate) struct SwimPacket<'a> {
    pub(crate) header: Header<NodeId>,
    pub(crate) updates: Vec<Member<NodeId>>,
    /// The encoded SWIM header, the only part of the packet that is passed to foca.
    pub(crate) head: &'a [u8],
    /// Piggybacked broadcasts.
    pub(crate) items: Vec<&'a [u8]>,
}

impl<'a> SwimPacket<'a> {
    /// Parses and validates the whole packet, so that a malformed one is never partially applied.
    pub(crate) fn parse(data: &'a [u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(data);
        let header = read_header(&mut r)?;
        let head = &data[..data.len() - r.rest().len()];
        let mut updates = Vec::new();
        let bare = matches!(header.message, Message::Announce | Message::TurnUndead);
        if !bare && header.message != Message::Broadcast && !r.is_empty() {
            for _ in 0..r.u16()? {
                updates.push(read_member(&mut r)?);
            }
        }
        let mut items = Vec::new();
        while !r.is_empty() {
            if bare {
                return Err(WireError::Trailing);
            }
            let n = usize::from(r.u16()?);
            if n == 0 {
                return Err(WireError::Malformed("empty broadcast"));
            }
            items.push(r.bytes(n)?);
        }
        Ok(Self { header, updates, head, items })
    }
}
