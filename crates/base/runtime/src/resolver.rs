//! Name lookups with the system's resolver.
//!
//! A lookup cannot be cancelled, so it outlives a caller that times out. Each lookup has its own thread, because an unresponsive name
//! server would otherwise fill the runtime's blocking pool, which also does file I/O.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    thread,
    time::Duration,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    time::Instant,
};

/// Maximum concurrent lookups per thread pool, including lookups whose caller has timed out.
const LOOKUPS_MAX: usize = 512;
const SLOW_NAMES_MAX: usize = 65_536;
/// A lookup that fails after this long counts as timed out. `getaddrinfo` has no timeout error, and its shortest timeout is one second.
const TIMEOUT_MIN: Duration = Duration::from_millis(900);

/// The resolver for all names except the targets of health checks.
pub static DEFAULT: Resolver = Resolver::system();

type Addresses = io::Result<Vec<SocketAddr>>;
type Pending = watch::Receiver<Option<Addresses>>;

/// The thread pool for a name's lookups, chosen by its recent lookup times, so that a slow DNS zone does not starve other names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pool {
    Fast,
    /// The name's last lookup succeeded slowly, or timed out for the first time.
    Slow,
    Silent,
}

impl Pool {
    fn after_slow_lookup(self, succeeded: bool) -> Self {
        if succeeded || self == Self::Fast { Self::Slow } else { Self::Silent }
    }
}

/// A host name resolver that bounds concurrent lookups and coalesces those for the same name. Results are not cached.
pub struct Resolver {
    resolve: fn(&str) -> Addresses,
    timeout_min: Duration,
    /// The semaphores that limit the lookup threads, one per [`Pool`].
    threads: [Semaphore; 3],
    running: Mutex<BTreeMap<String, Pending>>,
    slow_names: Mutex<BTreeMap<String, Pool>>,
}

impl Resolver {
    /// Creates a resolver that uses the system's name lookup and has its own concurrency limits.
    pub const fn system() -> Self {
        Self::new(|host| Ok((host, 0).to_socket_addrs()?.collect()), LOOKUPS_MAX, TIMEOUT_MIN)
    }

    const fn new(resolve: fn(&str) -> Addresses, threads: usize, timeout_min: Duration) -> Self {
        Self {
            resolve,
            timeout_min,
            threads: [
                Semaphore::const_new(threads),
                Semaphore::const_new(threads),
                Semaphore::const_new(threads),
            ],
            running: Mutex::new(BTreeMap::new()),
            slow_names: Mutex::new(BTreeMap::new()),
        }
    }

    /// Resolves a host name or IP address.
    ///
    /// # Errors
    /// The name does not exist, or the resolver fails: see [`is_resolver_failure`].
    pub async fn lookup(&'static self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip, port)]);
        }
        // Boxed to keep the callers' futures small: most callers pass an IP address and never get here.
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
                let pool = &self.threads[self.pool(host) as usize];
                self.start(host, pool.acquire().await.map_err(io::Error::other)?)?
            }
        };
        match pending.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(result)) => result.as_ref().cloned().map_err(duplicate),
            _ => {
                self.running.lock().remove(host);
                Err(io::Error::new(io::ErrorKind::Interrupted, "the resolver thread ended without a result"))
            }
        }
    }

    fn pool(&self, host: &str) -> Pool {
        self.slow_names.lock().get(host).copied().unwrap_or(Pool::Fast)
    }

    fn start(&'static self, host: &str, permit: SemaphorePermit<'static>) -> io::Result<Pending> {
        // Hold the lock until the entry is inserted, so that the lookup thread cannot try to remove the entry first.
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
        let mut slow_names = self.slow_names.lock();
        self.running.lock().remove(&host);
        let pool = slow_names.remove(&host).unwrap_or(Pool::Fast);
        if started.elapsed() >= self.timeout_min {
            if slow_names.len() == SLOW_NAMES_MAX {
                slow_names.clear();
            }
            slow_names.insert(host, pool.after_slow_lookup(result.is_ok()));
        }
        result
    }
}

/// Whether a lookup failed because of a temporary resolver failure or a lack of local resources. If so, the name may still exist.
pub fn is_resolver_failure(error: &io::Error) -> bool {
    // The standard library exposes `EAI_AGAIN` only as a message. The second text is musl's.
    let message = error.to_string().to_lowercase();
    ["temporary", "try again"].iter().any(|text| message.contains(text))
        || matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::OutOfMemory)
        || platform::process::is_out_of_descriptors(error)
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
        assert_eq!(RESOLVER.threads[Pool::Fast as usize].available_permits(), 1);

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
        assert_eq!(RESOLVER.threads[Pool::Fast as usize].available_permits(), 1);
        assert_eq!(RESOLVER.lookup("healthy", 80).await.unwrap(), loopback(80));
        TIMEOUT.wait();
    }

    #[tokio::test]
    async fn only_repeated_timeouts_mark_a_name_as_silent() {
        static RESOLVER: Resolver = Resolver::new(
            |host| if host == "slow" { Ok(loopback(0)) } else { Err(io::ErrorKind::TimedOut.into()) },
            1,
            Duration::ZERO,
        );
        for (host, pool) in
            [("slow", Pool::Slow), ("slow", Pool::Slow), ("lost", Pool::Slow), ("lost", Pool::Silent)]
        {
            assert_eq!(RESOLVER.lookup(host, 80).await.is_ok(), host == "slow");
            assert_eq!(RESOLVER.pool(host), pool, "{host}");
        }
    }

    #[tokio::test]
    async fn a_thread_that_ends_without_a_result_is_a_resolver_failure() {
        static RESOLVER: Resolver = Resolver::new(|_| panic!("injected"), 1, TIMEOUT_MIN);
        assert!(is_resolver_failure(&RESOLVER.lookup("db", 80).await.unwrap_err()));
        assert!(RESOLVER.running.lock().is_empty());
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
