//! Gossip packets and streams.

use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use std::{collections::BTreeMap, hash::Hasher as _, time::Duration};

/// Builds a member of an unencrypted gossip pool. Do not change its `name`, `addr` or `bump`, because the packets in the fuzz corpus depend
/// on them.
fn member() -> gossip::Core {
    let config = gossip::CoreConfig {
        name: "n1".into(),
        addr: ([10, 0, 0, 1], 1).into(),
        bump: 5,
        wall_clock: Duration::ZERO,
        label: "l".into(),
        tags: BTreeMap::new(),
        timing: gossip::Timing::lan(),
        keyring: None,
        verify_incoming: true,
        verify_outgoing: true,
        reconnect_timeout: Duration::from_secs(60),
        tombstone_timeout: Duration::from_secs(60),
        coordinates: true,
    };
    gossip::Core::new(config, Duration::ZERO, ChaCha8Rng::seed_from_u64(1)).expect("a member")
}

/// Prepends the header and checksum of an unencrypted gossip packet, so that the node built by [`member`] accepts `content`.
fn seal(content: &[u8]) -> Vec<u8> {
    let mut hasher = fnv::FnvHasher::default();
    for part in [b"praetor gossip 1\x01l\0", content] {
        hasher.write(part);
        hasher.write_u8(0xff);
    }
    [&[0x10][..], &hasher.finish().to_be_bytes(), content].concat()
}

/// Input: gossip packets, delivered one per second, both as they are and with a valid checksum. No packet may make the node drop itself
/// from its member list.
pub(super) fn gossip_packet(input: &[u8]) {
    let (mut core, from) = (member(), ([10, 0, 0, 1], 2).into());
    let mut now = Duration::ZERO;
    for packet in crate::input::parts(input) {
        core.handle_datagram(now, from, packet);
        core.handle_datagram(now, from, &seal(packet));
        now += Duration::from_secs(1);
        core.handle_timers(now);
    }
    core.handle_timers(now + Duration::from_secs(100));
    while core.poll_output().is_some() {}
    assert!(core.members().iter().any(|m| m.name == "n1"), "it is still a member");
}

/// Input: one stream message, handled as a request and as each kind of response.
pub(super) fn gossip_stream(input: &[u8]) {
    let mut core = member();
    let now = Duration::from_secs(1);
    let _ = core.handle_request(now, input);
    let _ = core.sync_answered(now, input);
    let _ = core.keyring_answered(input);
    let _ = core.ping_answered(now, 1, input);
    while core.poll_output().is_some() {}
    assert!(core.members().iter().any(|m| m.name == "n1"), "it is still a member");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_accepts_the_computed_checksum() {
        let mut core = member();
        let packet = seal(include_bytes!("../../corpus/gossip_packet/00"));
        core.handle_datagram(Duration::ZERO, ([10, 0, 0, 1], 2).into(), &packet);
        assert_eq!(core.counters().dropped_malformed, 0);
    }
}
