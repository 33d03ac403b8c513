//! The ID that distinguishes gossip pools on a shared port.
//!
//! It is a cleartext prefix of each packet and stream request, used only for routing: encryption authenticates a message's pool separately.
//! The default LAN pool and the WAN pool have no ID, so their wire format matches earlier releases.

use crate::seal::fnv64;

/// The first byte of every pool ID. No packet or stream record header starts with this byte.
const MARK: u8 = 0x12;

/// Identifies the pool of a partition on a shared port.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PoolId([u8; Self::BYTES]);

impl PoolId {
    /// The size of an encoded pool ID.
    pub const BYTES: usize = 8;

    /// The ID of the pool of `partition`.
    pub fn of(partition: &str) -> Self {
        let mut bytes = fnv64(&[partition.as_bytes()]).to_be_bytes();
        bytes[0] = MARK;
        Self(bytes)
    }

    /// The ID as it is sent.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether a packet or stream with these first bytes starts with an ID.
    pub fn starts(head: &[u8]) -> bool {
        head.first() == Some(&MARK)
    }

    /// Splits the ID off the front of `message`, if it has one.
    pub fn split(message: &[u8]) -> (Option<Self>, &[u8]) {
        match message.split_first_chunk() {
            Some((id, rest)) if Self::starts(message) => (Some(Self(*id)), rest),
            _ => (None, message),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_split_off_and_released_messages_have_none() {
        let id = PoolId::of("team");
        assert_ne!(id, PoolId::of("teal"));
        assert_eq!(PoolId::split(&[id.as_bytes(), b"rest"].concat()), (Some(id), &b"rest"[..]));
        assert_eq!(PoolId::split(&id.as_bytes()[..7]).0, None);
        let released = include_str!("formats.txt").lines().filter(|line| line.starts_with("sealed/"));
        let first = |line: &str| u8::from_str_radix(&line.split_once(' ').unwrap().1[..2], 16).unwrap();
        assert_eq!(released.map(first).filter(|byte| !PoolId::starts(&[*byte])).count(), 4);
    }
}
