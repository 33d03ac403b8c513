//! The current addresses of the servers.

use crate::formats::Formats;
use std::{collections::HashMap, net::SocketAddr, sync::Arc};
use tokio::sync::watch;

/// Where servers are now: gossip knows a new address before the Raft configuration does.
#[derive(Default)]
pub struct Addresses {
    places: watch::Sender<HashMap<u128, SocketAddr>>,
    /// What they understand.
    pub formats: Arc<Formats>,
}

impl Addresses {
    /// Takes over what gossip says.
    pub(crate) fn set(&self, servers: impl IntoIterator<Item = (u128, SocketAddr)>) {
        let new: HashMap<_, _> = servers.into_iter().collect();
        self.places.send_if_modified(|places| std::mem::replace(places, new) != *places);
    }

    /// Notifies when an address changes. Whoever keeps the result of [`Self::of`] must look it up again then.
    pub fn changes(&self) -> watch::Receiver<HashMap<u128, SocketAddr>> {
        self.places.subscribe()
    }

    /// The current address of a server.
    pub fn of(&self, id: u128) -> Option<SocketAddr> {
        self.places.borrow().get(&id).copied()
    }

    /// The ID of the server at an address.
    pub fn id_at(&self, addr: SocketAddr) -> Option<u128> {
        self.places.borrow().iter().find(|(_, a)| **a == addr).map(|(id, _)| *id)
    }
}
