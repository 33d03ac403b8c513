//! The large messages that one side of a connection is sending.

use super::{
    FRAGMENT_HEADER, PARTIAL_BYTES_MAX, PROGRESS_INTERVAL, TransferError,
    window::{Sample, Window},
};
use crate::message::{HEADER, Kind, put_frame, put_header};
use bytes::{BufMut as _, Bytes, BytesMut};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};
use tokio::time::Instant;

/// After this long without a fragment in flight, the flow control window is considered stale.
const PAUSE: Duration = Duration::from_secs(1);
/// After a round of progress reports, this many bytes per queued message must be delivered before the next round. This limits the reports
/// to a quarter of the bandwidth.
const BYTES_PER_REPORT: usize = 4 * HEADER;

struct Message {
    kind: Kind,
    payload: Bytes,
    sent: usize,
}

impl Message {
    fn remaining(&self) -> usize {
        self.payload.len() - self.sent
    }
}

/// A fragment that is not acknowledged yet.
struct InFlight {
    id: u64,
    bytes: usize,
    sent_at: Instant,
    window: usize,
    in_flight: usize,
}

#[derive(Default)]
pub(crate) struct Advanced {
    /// Messages with newly delivered fragments.
    pub delivered: Vec<u64>,
    /// The IDs of queued messages whose calls are due a progress report. They are listed at most once per [`PROGRESS_INTERVAL`].
    pub queued: Vec<u64>,
}

/// Schedules the fragments of large messages. It alternates between the message with the lowest ID, to prevent starvation, and the message
/// with the fewest remaining bytes, so that short messages do not wait for long messages. Messages of equal size therefore arrive in order.
#[derive(Default)]
pub(crate) struct Outgoing {
    messages: BTreeMap<u64, Message>,
    /// The queued messages as (unsent bytes, ID), so that the message closest to completion sorts first.
    by_remaining: BTreeSet<(usize, u64)>,
    shortest_is_next: bool,
    /// The total size of the messages that are partly sent.
    partial_bytes: usize,
    window: Window,
    in_flight: VecDeque<InFlight>,
    in_flight_bytes: usize,
    acknowledged: u64,
    acknowledged_at: Option<Instant>,
    reported_at: Option<Instant>,
    unreported_bytes: usize,
}

impl Outgoing {
    /// Returns the number of messages that have not been sent completely.
    pub(crate) fn len(&self) -> usize {
        self.messages.len()
    }

    /// Queues a message, unless one with this ID is queued already.
    pub(crate) fn push(&mut self, kind: Kind, id: u64, payload: Bytes) {
        if !self.messages.contains_key(&id) {
            self.insert(id, Message { kind, payload, sent: 0 });
        }
    }

    /// Drops a message, and returns whether the receiver holds a part of it.
    pub(crate) fn abandon(&mut self, id: u64) -> bool {
        self.remove(id).is_some_and(|message| message.sent > 0)
    }

    /// Appends the next fragment if the flow control window allows. Returns whether a fragment was appended.
    pub(crate) fn put_fragment(&mut self, out: &mut BytesMut, now: Instant) -> bool {
        if self.in_flight.is_empty() && self.acknowledged_at.is_some_and(|at| now - at > PAUSE) {
            self.window.resume_after_pause();
        }
        if self.in_flight_bytes >= self.window.size() {
            return false;
        }
        let Some((id, mut message)) = self.next_id().and_then(|id| Some((id, self.remove(id)?))) else {
            return false;
        };
        let bytes = message.remaining().min(self.window.fragment_bytes());
        put_header(out, Kind::Fragment, id, FRAGMENT_HEADER + bytes);
        out.put_u8(message.kind as u8);
        out.put_u32_le(u32::try_from(message.payload.len()).unwrap_or(u32::MAX));
        out.put_slice(&message.payload[message.sent..][..bytes]);
        message.sent += bytes;
        if message.remaining() > 0 {
            self.insert(id, message);
        }
        self.in_flight_bytes += bytes;
        let (window, in_flight) = (self.window.size(), self.in_flight_bytes);
        self.in_flight.push_back(InFlight { id, bytes, sent_at: now, window, in_flight });
        true
    }

    /// Appends the next message as one frame, for a receiver without fragment support. Returns whether a message was appended.
    pub(crate) fn put_whole(&mut self, out: &mut BytesMut) -> bool {
        let Some(&id) = self.messages.keys().next() else { return false };
        self.remove(id).inspect(|message| put_frame(out, message.kind, id, &message.payload)).is_some()
    }

    /// Handles a cumulative acknowledgement of `count` fragments.
    pub(crate) fn acknowledge(&mut self, count: u64, now: Instant) -> Result<Advanced, TransferError> {
        let new = count.checked_sub(self.acknowledged).and_then(|new| usize::try_from(new).ok());
        let new = new.filter(|new| *new <= self.in_flight.len()).ok_or(TransferError::Acknowledgement)?;
        let mut advanced = Advanced::default();
        let Some(last) = new.checked_sub(1).map(|last| &self.in_flight[last]) else { return Ok(advanced) };
        let mut sample =
            Sample { bytes: 0, rtt: now - last.sent_at, window: last.window, in_flight: last.in_flight };
        for fragment in self.in_flight.drain(..new) {
            sample.bytes += fragment.bytes;
            advanced.delivered.push(fragment.id);
        }
        advanced.delivered.dedup();
        self.window.update(&sample);
        self.in_flight_bytes -= sample.bytes;
        self.acknowledged = count;
        self.acknowledged_at = Some(now);

        self.unreported_bytes = self.unreported_bytes.saturating_add(sample.bytes);
        if self.reported_at.is_none_or(|at| now - at >= PROGRESS_INTERVAL)
            && self.unreported_bytes >= self.len() * BYTES_PER_REPORT
        {
            self.reported_at = Some(now);
            self.unreported_bytes = 0;
            advanced.queued = self.messages.keys().copied().collect();
        }
        Ok(advanced)
    }

    fn next_id(&mut self) -> Option<u64> {
        self.shortest_is_next = !self.shortest_is_next;
        let id = if self.shortest_is_next {
            self.by_remaining.first()?.1
        } else {
            *self.messages.keys().next()?
        };
        let message = &self.messages[&id];
        if message.sent > 0 || self.partial_bytes + message.payload.len() <= PARTIAL_BYTES_MAX {
            return Some(id);
        }
        let started = self.messages.iter().find(|(_, message)| message.sent > 0);
        Some(started.map_or(id, |(id, _)| *id))
    }

    fn insert(&mut self, id: u64, message: Message) {
        if message.sent > 0 {
            self.partial_bytes += message.payload.len();
        }
        self.by_remaining.insert((message.remaining(), id));
        self.messages.insert(id, message);
    }

    fn remove(&mut self, id: u64) -> Option<Message> {
        let message = self.messages.remove(&id)?;
        if message.sent > 0 {
            self.partial_bytes -= message.payload.len();
        }
        self.by_remaining.remove(&(message.remaining(), id));
        Some(message)
    }
}
