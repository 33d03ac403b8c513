//! Name lookups with the system's resolver.
//!
//! A lookup cannot be cancelled, so it outlives a caller that times out. Each has its own thread, because a silent name server would
//! otherwise fill the runtime's blocking pool, which also does file I/O.

use std::{
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    thread,
};
use tokio::sync::{Semaphore, oneshot};

/// Concurrent lookups of one resolver, including abandoned ones. Others wait.
const LOOKUPS_MAX: usize = 512;

/// For names from the agent's configuration and its own checks.
static DEFAULT: Resolver = Resolver::new(LOOKUPS_MAX);
/// For names from the catalog, which must not delay the others.
pub(crate) static CONFINED: Resolver = Resolver::new(LOOKUPS_MAX);

pub(crate) struct Resolver {
    threads: Semaphore,
}

impl Resolver {
    const fn new(threads: usize) -> Self {
        Self { threads: Semaphore::const_new(threads) }
    }

    pub(crate) async fn lookup(&'static self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip, port)]);
        }
        let target = (host.to_owned(), port);
        self.run(move || target.to_socket_addrs().map(Iterator::collect)).await?
    }

    async fn run<T: Send + 'static>(
        &'static self,
        lookup: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let permit = self.threads.acquire().await.map_err(io::Error::other)?;
        let (sender, receiver) = oneshot::channel();
        let spawned = thread::Builder::new().name("resolver".into()).spawn(move || {
            let _ = sender.send(lookup());
            drop(permit);
        });
        spawned.map_err(|error| io::Error::new(io::ErrorKind::OutOfMemory, error))?;
        receiver.await.map_err(io::Error::other)
    }
}

/// Resolves a host name or IP address.
///
/// # Errors
/// The name does not exist, or the resolver fails.
pub async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    DEFAULT.lookup(host, port).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{sync::mpsc, time::Duration};
    use tokio::time::timeout;

    #[tokio::test]
    async fn an_abandoned_lookup_counts_until_it_ends_and_delays_no_address() {
        static RESOLVER: Resolver = Resolver::new(1);
        let (respond, response) = mpsc::sync_channel::<()>(1);
        assert!(timeout(Duration::ZERO, RESOLVER.run(move || response.recv())).await.is_err());
        assert_eq!(RESOLVER.threads.available_permits(), 0);
        assert_eq!(RESOLVER.lookup("127.0.0.1", 80).await.unwrap(), [([127, 0, 0, 1], 80).into()]);

        drop(respond);
        assert_eq!(RESOLVER.run(|| "next").await.unwrap(), "next");
    }
}
