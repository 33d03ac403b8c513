//! Limits the connections of each client address.

use parking_lot::Mutex;
use std::{
    collections::{HashMap, hash_map::Entry},
    net::IpAddr,
    num::NonZeroU32,
    sync::Arc,
};

/// Open connections by client address, over all listeners.
pub(crate) struct ClientLimit {
    max: NonZeroU32,
    open: Mutex<HashMap<IpAddr, u32>>,
}

/// A counted connection, until it is dropped.
pub(crate) struct ClientSlot(Arc<ClientLimit>, IpAddr);

impl ClientLimit {
    pub(crate) fn new(max: NonZeroU32) -> Arc<Self> {
        Arc::new(Self { max, open: Mutex::default() })
    }

    /// Counts a connection, unless `client` has reached the limit.
    pub(crate) fn take(self: &Arc<Self>, client: IpAddr) -> Option<ClientSlot> {
        let mut open = self.open.lock();
        let count = open.entry(client).or_default();
        (*count < self.max.get()).then(|| {
            *count += 1;
            ClientSlot(self.clone(), client)
        })
    }
}

impl Drop for ClientSlot {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.0.open.lock().entry(self.1) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_has_its_own_slots_and_gets_them_back() {
        let limit = ClientLimit::new(NonZeroU32::new(2).unwrap());
        let [a, b] = [1, 2].map(|host| IpAddr::from([127, 0, 0, host]));
        let mut slots = [a, a, a, b].map(|client| limit.take(client));
        assert_eq!(slots.each_ref().map(Option::is_some), [true, true, false, true]);
        drop(slots[0].take());
        assert!(limit.take(a).is_some());
        drop(slots);
        assert!(limit.open.lock().is_empty());
    }
}
