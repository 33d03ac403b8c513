//! The current addresses of the servers.

use crate::formats::Formats;
use parking_lot::Mutex;
use std::{collections::HashMap, net::SocketAddr, sync::Arc};

/// Where servers are now: gossip knows a new address before the Raft configuration does.
#[derive(Default)]
pub struct Addresses {
    places: Mutex<HashMap<u128, SocketAddr>>,
    /// What they understand.
    pub formats: Arc<Formats>,
}

impl Addresses {
    /// Takes over what gossip says.
    pub(crate) fn set(&self, servers: impl IntoIterator<Item = (u128, SocketAddr)>) {
        let mut map = self.places.lock();
        map.clear();
        map.extend(servers);
    }

    /// The current address of a server.
    pub fn of(&self, id: u128) -> Option<SocketAddr> {
        self.places.lock().get(&id).copied()
    }

    /// The ID of the server at an address.
    pub fn id_at(&self, addr: SocketAddr) -> Option<u128> {
        self.places.lock().iter().find(|(_, a)| **a == addr).map(|(id, _)| *id)
    }
}
