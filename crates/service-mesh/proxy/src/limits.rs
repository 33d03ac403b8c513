//! Process-level proxy limits, and per-source connection counts.

use parking_lot::Mutex;
use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};

const CONNECTIONS_MAX: usize = 65_536;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Limits that apply regardless of the configuration that the agent sends.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum downstream connections.
    pub connections: usize,
    /// Maximum downstream connections from one IP address.
    pub connections_per_source: Option<usize>,
    /// Timeout for protocol inspection, and for TLS handshakes within the mesh.
    pub handshake_timeout: Duration,
    /// Maximum pipes for `splice`. Beyond that, connections copy in user space.
    pub pipes: usize,
    /// `TCP_NOTSENT_LOWAT` of all connections, which bounds the kernel memory for a peer that does not read.
    pub unsent_bytes: Option<u32>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: CONNECTIONS_MAX,
            connections_per_source: None,
            handshake_timeout: HANDSHAKE_TIMEOUT,
            pipes: 1024,
            unsent_bytes: None,
        }
    }
}

/// Open connections by source address.
#[derive(Default)]
pub(crate) struct Sources(Mutex<HashMap<IpAddr, usize>>);

/// A guard that counts a connection against its source IP's limit until dropped.
pub(crate) struct SourcePermit {
    sources: Arc<Sources>,
    ip: IpAddr,
}

impl Sources {
    /// Admits a connection from `ip`; `None` if that address already has `max` connections.
    pub(crate) fn enter(self: &Arc<Self>, ip: IpAddr, max: usize) -> Option<SourcePermit> {
        let mut counts = self.0.lock();
        let count = counts.get(&ip).map_or(1, |count| count + 1);
        (count <= max).then(|| {
            counts.insert(ip, count);
            SourcePermit { sources: self.clone(), ip }
        })
    }
}

impl Drop for SourcePermit {
    fn drop(&mut self) {
        let mut counts = self.sources.0.lock();
        if let Some(count @ 2..) = counts.remove(&self.ip) {
            counts.insert(self.ip, count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_held_to_its_share() {
        let sources = Arc::new(Sources::default());
        let (a, b) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let held: Vec<_> = (0..3).map(|_| sources.enter(a, 3)).collect();
        assert!(held.iter().all(Option::is_some));
        assert!(sources.enter(a, 3).is_none());
        assert!(sources.enter(b, 3).is_some());
        drop(held);
        assert!(sources.enter(a, 1).is_some());
        assert!(sources.0.lock().is_empty());
    }
}
