//! Name lookups with the system's resolver.
//!
//! A lookup cannot be cancelled, so it outlives a caller that times out. Each has its own thread, because a silent name server would
//! otherwise fill the runtime's blocking pool, which also does file I/O.

use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    thread,
    time::Duration,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    time::Instant,
};

/// Concurrent lookups of one resolver, including abandoned ones. Names that timed out have a separate pool of this size.
const LOOKUPS_MAX: usize = 512;
/// Names remembered as having timed out.
const TIMED_OUT_MAX: usize = 65_536;
/// `getaddrinfo` has no error for a timeout, and its shortest timeout is one second.
const TIMEOUT_MIN: Duration = Duration::from_millis(900);

/// For names from the process's own configuration.
static DEFAULT: Resolver = Resolver::system();

type Addresses = io::Result<Vec<SocketAddr>>;
type Pending = watch::Receiver<Option<Addresses>>;

/// Bounds concurrent lookups, and shares one lookup among the callers that need the same name. Results are not cached.
pub struct Resolver {
    resolve: fn(&str) -> Addresses,
    timeout_min: Duration,
    threads: Semaphore,
    /// For names whose last lookup timed out, so that a silent zone does not starve other names.
    retry_threads: Semaphore,
    running: Mutex<BTreeMap<String, Pending>>,
    timed_out: Mutex<BTreeSet<String>>,
}

impl Resolver {
    /// A resolver with its own limits.
    pub const fn system() -> Self {
        Self::new(|host| Ok((host, 0).to_socket_addrs()?.collect()), LOOKUPS_MAX, TIMEOUT_MIN)
    }

    const fn new(resolve: fn(&str) -> Addresses, threads: usize, timeout_min: Duration) -> Self {
        Self {
            resolve,
            timeout_min,
            threads: Semaphore::const_new(threads),
            retry_threads: Semaphore::const_new(threads),
            running: Mutex::new(BTreeMap::new()),
            timed_out: Mutex::new(BTreeSet::new()),
        }
    }

    /// Resolves a host name or IP address.
    ///
    /// # Errors
    /// The name does not exist, or the resolver fails. The kind is `OutOfMemory` if no thread could be started.
    pub async fn lookup(&'static self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip, port)]);
        }
        // Boxed to keep the callers' futures small: most pass an address.
        let mut addresses = Box::pin(self.lookup_name(host)).await?;
        for address in &mut addresses {
            address.set_port(port);
        }
        Ok(addresses)
    }

    async fn lookup_name(&'static self, host: &str) -> Addresses {
        let running = self.running.lock().get(host).cloned();
        let mut pending = match running {
            Some(pending) => pending,
            None => {
                let pool =
                    if self.timed_out.lock().contains(host) { &self.retry_threads } else { &self.threads };
                self.start(host, pool.acquire().await.map_err(io::Error::other)?)?
            }
        };
        match pending.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(result)) => result.as_ref().cloned().map_err(duplicate),
            _ => Err(io::Error::other("the resolver thread ended without a result")),
        }
    }

    fn start(&'static self, host: &str, permit: SemaphorePermit<'static>) -> io::Result<Pending> {
        // Held until the entry exists, because the thread removes it.
        let mut running = self.running.lock();
        if let Some(pending) = running.get(host) {
            return Ok(pending.clone());
        }
        let (sender, pending) = watch::channel(None);
        let name = host.to_owned();
        let spawned = thread::Builder::new().name("resolver".into()).spawn(move || {
            let result = self.run(name);
            drop(permit);
            sender.send_replace(Some(result));
        });
        spawned.map_err(|error| {
            io::Error::new(io::ErrorKind::OutOfMemory, format!("cannot start a resolver thread: {error}"))
        })?;
        running.insert(host.to_owned(), pending.clone());
        Ok(pending)
    }

    fn run(&self, host: String) -> Addresses {
        let started = Instant::now();
        let result = (self.resolve)(&host);
        let mut timed_out = self.timed_out.lock();
        self.running.lock().remove(&host);
        if result.is_ok() || started.elapsed() < self.timeout_min {
            timed_out.remove(&host);
        } else if timed_out.insert(host) && timed_out.len() > TIMED_OUT_MAX {
            timed_out.clear();
        }
        result
    }
}

fn duplicate(error: &io::Error) -> io::Error {
    error
        .raw_os_error()
        .map_or_else(|| io::Error::new(error.kind(), error.to_string()), io::Error::from_raw_os_error)
}

/// Resolves a host name or IP address with the process's default resolver.
///
/// # Errors
/// As [`Resolver::lookup`].
pub async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    DEFAULT.lookup(host, port).await
}

/// Resolves `host:port` to its first address.
///
/// # Errors
/// The port is missing or invalid, or the lookup fails.
pub async fn lookup_first(address: &str) -> io::Result<SocketAddr> {
    if let Ok(address) = address.parse() {
        return Ok(address);
    }
    let invalid = |message| io::Error::new(io::ErrorKind::InvalidInput, message);
    let (host, port) = address.rsplit_once(':').ok_or_else(|| invalid("invalid socket address"))?;
    let port = port.parse().map_err(|_cause| invalid("invalid port value"))?;
    let first = lookup(host, port).await?.into_iter().next();
    first.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "no address found"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        pin::{Pin, pin},
        sync::Barrier,
        task::{Context, Waker},
    };

    fn loopback(port: u16) -> Vec<SocketAddr> {
        vec![([127, 0, 0, 1], port).into()]
    }

    fn start(lookup: Pin<&mut impl Future>) {
        assert!(lookup.poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }

    #[tokio::test]
    async fn callers_share_an_abandoned_lookup_and_keep_their_ports() {
        static RESPONSE: Barrier = Barrier::new(2);
        static RESOLVER: Resolver = Resolver::new(
            |_| {
                RESPONSE.wait();
                Ok(loopback(0))
            },
            2,
            TIMEOUT_MIN,
        );
        start(pin!(RESOLVER.lookup("db", 1)));
        let mut second = pin!(RESOLVER.lookup("db", 2));
        start(second.as_mut());
        assert_eq!(RESOLVER.threads.available_permits(), 1);

        RESPONSE.wait();
        assert_eq!(second.await.unwrap(), loopback(2));
        assert!(RESOLVER.running.lock().is_empty());
    }

    #[tokio::test]
    async fn a_silent_name_delays_others_only_until_its_first_timeout() {
        static TIMEOUT: Barrier = Barrier::new(2);
        static RESOLVER: Resolver = Resolver::new(
            |host| {
                if host == "healthy" {
                    return Ok(loopback(0));
                }
                TIMEOUT.wait();
                Err(io::Error::from_raw_os_error(11))
            },
            1,
            Duration::ZERO,
        );
        let mut first = pin!(RESOLVER.lookup("silent", 80));
        start(first.as_mut());
        start(pin!(RESOLVER.lookup("healthy", 80)));
        assert_eq!(RESOLVER.lookup("127.0.0.1", 80).await.unwrap(), loopback(80));
        TIMEOUT.wait();
        assert_eq!(first.await.unwrap_err().raw_os_error(), Some(11));

        start(pin!(RESOLVER.lookup("silent", 80)));
        assert_eq!(RESOLVER.threads.available_permits(), 1);
        assert_eq!(RESOLVER.lookup("healthy", 80).await.unwrap(), loopback(80));
        TIMEOUT.wait();
    }

    #[tokio::test]
    async fn an_address_needs_a_valid_port() {
        assert_eq!(lookup_first("[::1]:53").await.unwrap().to_string(), "[::1]:53");
        assert_eq!(lookup_first("localhost:53").await.unwrap().port(), 53);
        for address in ["localhost", "localhost:", "localhost:65536"] {
            assert_eq!(
                lookup_first(address).await.unwrap_err().kind(),
                io::ErrorKind::InvalidInput,
                "{address}"
            );
        }
    }
}
