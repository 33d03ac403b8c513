//! Per-pool counters.

use crate::seal::OpenError;

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident),* $(,)?) => {
        /// A gossip pool's cumulative counters since it started.
        #[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
        pub struct Counters { $($(#[$doc])* pub $name: u64,)* }
        impl Counters {
            /// Each counter's name and value, for telemetry.
            pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
                [$((stringify!($name), self.$name),)*].into_iter()
            }
        }
    };
}

counters! {
    /// Packets received.
    packets_in,
    /// Packets sent.
    packets_out,
    /// Bytes received in packets.
    bytes_in,
    /// Bytes sent in packets.
    bytes_out,
    /// Packets dropped: wrong protocol or pool, corrupt or truncated.
    dropped_malformed,
    /// Packets dropped: no installed key decrypts them.
    dropped_no_key,
    /// Packets dropped: plaintext when encryption is required, or encrypted when there is no key.
    dropped_mode,
    /// Packets dropped: replays.
    dropped_replayed,
    /// Packets dropped: from a source that is not allowed.
    dropped_source,
    /// Packets or events dropped because a queue was full.
    dropped_full,
    /// Probes that failed.
    probes_failed,
    /// Probes that were answered over TCP but not over UDP.
    probes_tcp_only,
    /// Probes that were answered over UDP.
    probes_udp,
    /// Suspicions that this member raised or confirmed.
    suspicions_raised,
    /// Suspicions about this member that it refuted.
    suspicions_refuted,
    /// New identities that this member took, because the pool held it to have failed or left.
    rejoins,
    /// Members that this member has marked as failed.
    members_failed,
    /// User events seen for the first time.
    user_events,
    /// Full state exchanges.
    syncs,
    /// Failed TCP streams, of both push/pull state exchanges and fallback probes.
    streams_failed,
    /// Exchanges and members that were refused because they belong to another cluster.
    clusters_refused,
}

impl Counters {
    pub(crate) fn count_drop(&mut self, e: OpenError) {
        match e {
            OpenError::Malformed | OpenError::TooLarge => self.dropped_malformed += 1,
            OpenError::NoKey => self.dropped_no_key += 1,
            OpenError::Unexpected | OpenError::Plain => self.dropped_mode += 1,
            OpenError::Replayed => self.dropped_replayed += 1,
        }
    }
}
