//! The applications, the authorizer and the load balancers around a running mesh, and its client.

use super::generate::{Outcome, Probe, Site};
use anyhow::Result;
use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

/// How long an application works on a request, so that some are in flight during every change.
const WORK: Duration = Duration::from_millis(5);

/// A listener with a thread for each connection. Dropping it closes them all.
pub struct Server {
    address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Server {
    fn start(
        address: SocketAddr,
        serve: impl Fn(&TcpStream) -> io::Result<()> + Send + Sync + 'static,
    ) -> Result<Self> {
        let (listener, is_stopped) = (TcpListener::bind(address)?, Arc::new(AtomicBool::new(false)));
        let stops = is_stopped.clone();
        let accept = move || {
            let mut open = Vec::new();
            thread::scope(|scope| {
                for stream in listener.incoming().flatten().take_while(|_| !stops.load(SeqCst)).map(Arc::new)
                {
                    open.push(Arc::downgrade(&stream));
                    let serve = &serve;
                    scope.spawn(move || serve(&stream));
                }
                open.iter()
                    .filter_map(std::sync::Weak::upgrade)
                    .for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
            });
        };
        Ok(Self { address, is_stopped, thread: Some(thread::spawn(accept)) })
    }

    /// An HTTP/1.1 server for requests without a body. `answer` returns the status and the body for a path.
    pub fn http(
        address: SocketAddr,
        answer: impl Fn(&str) -> (u16, String) + Send + Sync + 'static,
    ) -> Result<Self> {
        Self::start(address, move |mut stream| {
            let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
            while let Some(first) = lines.next() {
                lines.by_ref().find(String::is_empty);
                let (status, body) = answer(first.split(' ').nth(1).unwrap_or_default());
                stream.write_all(
                    format!("HTTP/1.1 {status} Answer\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                        .as_bytes(),
                )?;
            }
            Ok(())
        })
    }

    pub fn application(address: SocketAddr, service: &'static str, site: Site) -> Result<Self> {
        Self::http(address, move |path| {
            thread::sleep(WORK);
            (200, format!("{service} {} {path}", site as u8))
        })
    }

    /// A TCP load balancer that takes turns among the `backends` that accept a connection.
    pub fn balancer(address: SocketAddr, backends: Arc<Mutex<Vec<SocketAddr>>>) -> Result<Self> {
        let turn = AtomicUsize::new(0);
        Self::start(address, move |client| {
            let all = backends.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let mut order = all.iter().cycle().skip(turn.fetch_add(1, SeqCst) % 2).take(all.len());
            let backend = order
                .find_map(|address| TcpStream::connect(address).ok())
                .ok_or(io::ErrorKind::NotConnected)?;
            let carry = |mut from: &TcpStream, mut to: &TcpStream| {
                let _ended = to.set_nodelay(true).and_then(|()| io::copy(&mut from, &mut to));
                let _closed = to.shutdown(Shutdown::Both);
            };
            thread::scope(|scope| {
                scope.spawn(|| carry(&backend, client));
                carry(client, &backend);
            });
            Ok(())
        })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.is_stopped.store(true, SeqCst);
        let _wakes = TcpStream::connect(self.address);
        let _ended = self.thread.take().map(JoinHandle::join);
    }
}

/// Sends a probe to an upstream's listener, and waits for at most `patience`.
pub fn send(address: SocketAddr, probe: &Probe, patience: Duration) -> Outcome {
    let exchange = || {
        let (mut stream, mut response) = (TcpStream::connect(address).ok()?, String::new());
        stream.set_read_timeout(Some(patience)).ok()?;
        let canary = if probe.is_canary { "x-canary: 1\r\n" } else { "" };
        let request = format!(
            "{} {} HTTP/1.1\r\nHost: api\r\nContent-Length: 0\r\nConnection: close\r\n{canary}\r\n",
            probe.method, probe.path
        );
        stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut response)).ok()?;
        let (status, (_, body)) =
            (response.split(' ').nth(1)?.parse().ok()?, response.split_once("\r\n\r\n")?);
        match (status, &Vec::from_iter(body.split(' '))[..]) {
            (200, [service, site, path]) => {
                let site = *[Site::Home, Site::Datacenter, Site::Peer, Site::Partition]
                    .get(site.parse::<usize>().ok()?)?;
                Some(Outcome::Served((*service).to_owned(), site, (*path).to_owned()))
            }
            (400..500, _) => Some(Outcome::Refused(status)),
            _ => None,
        }
    };
    exchange().unwrap_or(Outcome::Failed)
}
