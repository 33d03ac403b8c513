//! The current addresses of the servers.

use crate::formats::Formats;
use std::{collections::HashMap, net::SocketAddr, sync::Arc};
use tokio::sync::watch;

/// Server addresses from gossip, which learns of a new address before the Raft configuration does.
#[derive(Default)]
pub struct Addresses {
    by_id: watch::Sender<HashMap<u128, SocketAddr>>,
    /// The formats that the servers support.
    pub formats: Arc<Formats>,
}

impl Addresses {
    /// Replaces the addresses with those from gossip.
    pub(crate) fn set(&self, servers: impl IntoIterator<Item = (u128, SocketAddr)>) {
        let new: HashMap<_, _> = servers.into_iter().collect();
        self.by_id.send_if_modified(|by_id| std::mem::replace(by_id, new) != *by_id);
    }

    /// Subscribes to address changes. Callers that cache the result of [`Self::of`] must refresh it on each change.
    pub fn changes(&self) -> watch::Receiver<HashMap<u128, SocketAddr>> {
        self.by_id.subscribe()
    }

    /// The current address of a server.
    pub fn of(&self, id: u128) -> Option<SocketAddr> {
        self.by_id.borrow().get(&id).copied()
    }

    /// The ID of the server at an address.
    pub fn id_at(&self, addr: SocketAddr) -> Option<u128> {
        self.by_id.borrow().iter().find(|(_, a)| **a == addr).map(|(id, _)| *id)
    }
}
