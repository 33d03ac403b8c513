//! Collects the addresses that an auto-join lookup discovers, and defines the limits of a lookup.

use std::{
    collections::BTreeSet,
    fmt,
    net::{IpAddr, SocketAddr},
};

/// A lookup stops after this many addresses, because a few are enough to join.
pub(crate) const ADDRESSES_MAX: usize = 256;
/// Maximum number of result pages that one lookup reads from a provider's API.
pub(crate) const PAGES_MAX: usize = 500;

/// A discovered address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Address {
    /// The IP address.
    pub ip: IpAddr,
    /// The port, if the provider gives one.
    pub port: Option<u16>,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            Some(port) => SocketAddr::new(self.ip, port).fmt(f),
            None => self.ip.fmt(f),
        }
    }
}

#[derive(Default)]
pub(crate) struct Found {
    pub(crate) addresses: BTreeSet<Address>,
    pages: usize,
}

impl Found {
    /// Adds an address. Invalid input, such as the empty address of a starting instance, is skipped.
    pub(crate) fn add(&mut self, ip: &str, port: Option<u16>) {
        if let Ok(ip) = ip.parse()
            && !self.is_full()
        {
            self.addresses.insert(Address { ip, port });
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.addresses.len() >= ADDRESSES_MAX
    }

    /// Counts a page against the page limit. Returns the next page's token, or `None` if it is empty or enough addresses were found.
    pub(crate) fn next_page(&mut self, token: Option<&str>) -> Result<Option<String>, String> {
        self.pages += 1;
        let next = token.filter(|token| !token.is_empty() && !self.is_full());
        if self.pages + usize::from(next.is_some()) > PAGES_MAX {
            return Err(format!("the result has more than {PAGES_MAX} pages: narrow the query"));
        }
        Ok(next.map(str::to_owned))
    }
}
