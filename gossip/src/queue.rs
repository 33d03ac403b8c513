//! Messages that wait to be gossiped. No operation's cost grows with the backlog.

use std::collections::{HashMap, VecDeque};

/// A packet counts as full once this many queued messages have been skipped for not fitting.
const SKIPPED_MAX: usize = 4;

struct Entry {
    key: u64,
    /// Empty once the message was replaced or cancelled.
    bytes: Box<[u8]>,
    sends_max: u8,
}

/// Encoded gossip messages. Messages with the fewest transmissions are sent first.
#[derive(Default)]
pub(crate) struct Queue {
    slots: Vec<Entry>,
    free: Vec<u32>,
    /// Slots grouped by transmit count, oldest first. Cancelled slots are freed lazily.
    by_sends: Vec<VecDeque<u32>>,
    by_key: HashMap<u64, u32, ahash::RandomState>,
}

impl Queue {
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Queues a nonempty message, replacing any with the same key.
    pub(crate) fn push(&mut self, key: u64, bytes: &[u8]) {
        self.push_limited(key, bytes, u8::MAX);
    }

    /// As [`Self::push`], for a message that is sent at most `sends_max` times.
    pub(crate) fn push_limited(&mut self, key: u64, bytes: &[u8], sends_max: u8) {
        self.cancel(key);
        let entry = Entry { key, bytes: bytes.into(), sends_max };
        let slot = self.free.pop().unwrap_or(self.slots.len() as u32);
        match self.slots.get_mut(slot as usize) {
            Some(reused) => *reused = entry,
            None => self.slots.push(entry),
        }
        self.by_key.insert(key, slot);
        self.level(0).push_back(slot);
    }

    pub(crate) fn cancel(&mut self, key: u64) {
        let Some(slot) = self.by_key.remove(&key) else { return };
        self.slots[slot as usize].bytes = Box::default();
        if self.slots.len() - self.free.len() > 2 * self.len() {
            for level in &mut self.by_sends {
                level.retain(|slot| {
                    let cancelled = self.slots[*slot as usize].bytes.is_empty();
                    if cancelled {
                        self.free.push(*slot);
                    }
                    !cancelled
                });
            }
        }
    }

    fn level(&mut self, sends: usize) -> &mut VecDeque<u32> {
        if self.by_sends.len() <= sends {
            self.by_sends.resize_with(sends + 1, VecDeque::new);
        }
        &mut self.by_sends[sends]
    }

    /// Appends messages while `out` stays within `limit` bytes, and returns their count. Each expires after `transmissions` sends.
    pub(crate) fn fill(&mut self, out: &mut Vec<u8>, limit: usize, transmissions: u8) -> u16 {
        let (mut taken, mut skipped) = (Vec::new(), Vec::new());
        for (sends, level) in self.by_sends.iter_mut().enumerate() {
            while skipped.len() < SKIPPED_MAX
                && let Some(slot) = level.pop_front()
            {
                let bytes = &self.slots[slot as usize].bytes;
                if bytes.is_empty() {
                    self.free.push(slot);
                } else if out.len() + bytes.len() > limit {
                    skipped.push((sends, slot));
                } else {
                    out.extend_from_slice(bytes);
                    taken.push((sends + 1, slot));
                }
            }
        }
        for (sends, slot) in skipped.into_iter().rev() {
            self.by_sends[sends].push_front(slot);
        }
        for &(sends, slot) in &taken {
            if sends < usize::from(transmissions.min(self.slots[slot as usize].sends_max)) {
                self.level(sends).push_back(slot);
            } else {
                let entry = &mut self.slots[slot as usize];
                entry.bytes = Box::default();
                self.by_key.remove(&entry.key);
                self.free.push(slot);
            }
        }
        if self.is_empty() {
            // Release the capacity left over from a burst.
            *self = Self::default();
        }
        taken.len() as u16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(queue: &mut Queue, limit: usize) -> String {
        let mut out = Vec::new();
        queue.fill(&mut out, limit, 2);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn the_least_sent_go_first_until_each_was_sent_often_enough() {
        let mut queue = Queue::default();
        for (key, bytes) in [(1, "a"), (2, "bbb"), (3, "c")] {
            queue.push(key, bytes.as_bytes());
        }
        assert_eq!(packet(&mut queue, 2), "ac", "what does not fit is passed over");
        queue.push(4, b"d");
        assert_eq!(packet(&mut queue, 5), "bbbda");
        assert_eq!(packet(&mut queue, 99), "cbbbd");
        assert!(queue.is_empty());
        queue.push_limited(5, b"e", 1);
        assert_eq!([0; 2].map(|_| packet(&mut queue, 99)), ["e", ""]);
    }

    #[test]
    fn replaced_and_cancelled_messages_are_not_sent_and_take_no_room() {
        let mut queue = Queue::default();
        queue.push(1, b"a");
        queue.push(2, b"b");
        assert_eq!(packet(&mut queue, 99), "ab");
        (0..1000).for_each(|_| queue.push(1, b"A"));
        assert!(queue.slots.len() < 10, "{}", queue.slots.len());
        queue.cancel(2);
        assert_eq!([0; 3].map(|_| packet(&mut queue, 99)), ["A", "A", ""]);
    }
}
