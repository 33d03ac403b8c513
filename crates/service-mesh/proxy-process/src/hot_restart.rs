//! Hands the listening sockets of a running proxy to a new process, so that an upgrade refuses no connection.
//!
//! The new process connects to a Unix socket and sends its length-prefixed name. The old process sends each socket's descriptor attached to
//! one byte, and then [`END`], since 0.4.0 with a JSON list of the routes that it serves. Both accept connections until the new process sends
//! [`READY`]. If it exits before that, the old process keeps serving. The protocol must stay compatible across releases.

use parking_lot::Mutex;
use platform::socket::unix::{
    self, UnixListener, UnixStream,
    handover::{self, require_same_user},
};
use proxy::{HostNetwork, Network};
use runtime::wildcard;
use socket2::{SockAddr, SockRef, Socket};
use std::{
    collections::BTreeSet,
    fs,
    io::{self, ErrorKind},
    net::SocketAddr,
    path::Path,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpSocket,
    time::{sleep, timeout},
};

/// The names of the routes that a process serves.
pub(crate) type Served = BTreeSet<proxy_plan::Str>;

const SOCKET: u8 = b'S';
const END: u8 = b'E';
const OTHER_PROXY: u8 = b'O';
const READY: u8 = b'R';
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a new process may need until it can replace the old one.
pub(crate) const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay after a failed handover.
const PAUSE: Duration = Duration::from_millis(500);

/// A `Network` that gives a listener an already bound socket for its address, such as one inherited in a hot restart. The list holds the
/// sockets that no listener has claimed yet.
#[derive(Default)]
pub(crate) struct Inherited(Mutex<Vec<(SockAddr, Socket)>>);

impl Inherited {
    /// Binds `address` ahead of its listener, unless a socket for it was inherited from the previous process.
    pub(crate) fn reserve(&self, address: SocketAddr) -> io::Result<()> {
        let mut sockets = self.0.lock();
        if !sockets.iter().any(|(own, _)| *own == address.into()) {
            sockets.push((address.into(), wildcard::tcp(address)?.into()));
        }
        Ok(())
    }

    pub(crate) fn duplicate(&self) -> io::Result<Vec<Socket>> {
        self.0.lock().iter().map(|(_, socket)| socket.try_clone()).collect()
    }

    /// Whether every socket has its listener.
    pub(crate) fn is_claimed(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub(crate) fn close_unused(&self) {
        self.0.lock().clear();
    }
}

impl Network for Inherited {
    fn socket(&self, address: SocketAddr) -> io::Result<TcpSocket> {
        HostNetwork.socket(address)
    }

    fn inherit(&self, address: &SockAddr) -> Option<Socket> {
        let mut sockets = self.0.lock();
        let at = sockets.iter().position(|(own, _)| own == address)?;
        Some(sockets.swap_remove(at).1)
    }
}

/// The Unix socket on which a proxy offers a hot restart. It is handed to the new process along with the listening sockets.
pub(crate) struct HotRestart {
    name: String,
    listener: UnixListener,
    predecessor: Option<UnixStream>,
    /// What the predecessor serves, if it has said so.
    pub(crate) served_before: Option<Served>,
    /// The connection to a successor that has received the sockets.
    successor: Option<UnixStream>,
}

impl HotRestart {
    /// Begins a hot restart: receives the listening sockets of the process at the Unix socket `path`, if there is one.
    pub(crate) async fn start(path: &Path, name: String, inherited: &Inherited) -> io::Result<Self> {
        platform::Feature::HotRestart.require()?;
        let alone = |name| {
            Ok(Self { name, listener: bind(path)?, predecessor: None, served_before: None, successor: None })
        };
        let is_gone =
            |error: &io::Error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused);
        let mut predecessor = match UnixStream::connect(path).await {
            Err(error) if is_gone(&error) => return alone(name),
            connected => connected?,
        };
        let received = timeout(TIMEOUT, request(&mut predecessor, &name)).await;
        let (mut sockets, served_before) = match received
            .map_err(|_elapsed| io::Error::other("no answer; another restart may be in progress"))?
        {
            Ok(received) => received,
            Err(error) => {
                // The previous process may have died meanwhile. Its sockets close one after the other.
                sleep(PAUSE).await;
                return if UnixStream::connect(path).await.is_err_and(|error| is_gone(&error)) {
                    alone(name)
                } else {
                    Err(error)
                };
            }
        };
        let listener = unix::listener(sockets.pop().ok_or(ErrorKind::InvalidData)?)?;
        for socket in sockets {
            let address = socket.local_addr()?;
            inherited.0.lock().push((address, socket));
        }
        Ok(Self { name, listener, predecessor: Some(predecessor), served_before, successor: None })
    }

    /// Whether the listening sockets are shared with another process in a hot restart.
    pub(crate) fn is_shared(&self) -> bool {
        self.predecessor.is_some() || self.successor.is_some()
    }

    /// Tells the process being replaced to drain once `ready` resolves. Returns early if that process exits. Returns `false` after
    /// [`TAKEOVER_TIMEOUT`], and this process must then exit.
    pub(crate) async fn take_over(&mut self, ready: impl Future<Output = ()>) -> bool {
        let Some(predecessor) = &mut self.predecessor else { return true };
        tokio::select! {
            () = sleep(TAKEOVER_TIMEOUT) => return false,
            _ = predecessor.read_u8() => tracing::warn!("the previous process has exited before this one was ready"),
            () = ready => {
                let _gone = predecessor.write_u8(READY).await;
                tracing::info!("took over the listeners of the previous process");
            }
        }
        self.predecessor = None;
        true
    }

    /// Offers the listening sockets to new processes, one at a time, and returns once a hot restart has succeeded.
    pub(crate) async fn replaced(&mut self, current: impl Fn() -> io::Result<(Vec<Socket>, Served)>) {
        while let Err(error) = self.hand_over(&current).await {
            self.successor = None;
            tracing::warn!("a hot restart has failed, and this process keeps serving: {error}");
            sleep(PAUSE).await;
        }
        tracing::info!("a new process has taken over the listeners");
    }

    async fn hand_over(&mut self, current: impl Fn() -> io::Result<(Vec<Socket>, Served)>) -> io::Result<()> {
        let (mut successor, _) = self.listener.accept().await?;
        timeout(TIMEOUT, self.offer(&mut successor, current()?)).await??;
        match self.successor.insert(successor).read_u8().await {
            Ok(READY) => Ok(()),
            _ => Err(io::Error::other("the new process has exited before it was ready")),
        }
    }

    async fn offer(
        &self,
        successor: &mut UnixStream,
        (sockets, served): (Vec<Socket>, Served),
    ) -> io::Result<()> {
        require_same_user(successor)?;
        let mut name = vec![0; successor.read_u16().await?.into()];
        successor.read_exact(&mut name).await?;
        if name != self.name.as_bytes() {
            successor.write_u8(OTHER_PROXY).await?;
            return Err(io::Error::other("the new process runs another proxy"));
        }
        for socket in sockets.iter().chain([&*SockRef::from(&self.listener)]) {
            handover::send(successor, SOCKET, socket).await?;
        }
        handover::send_data(successor, END, &serde_json::to_vec(&served)?).await
    }
}

fn bind(path: &Path) -> io::Result<UnixListener> {
    match fs::symlink_metadata(path) {
        Ok(file) if platform::fs::is_socket(&file) => fs::remove_file(path)?,
        Ok(_) => return Err(io::Error::other("it exists, and is not a socket")),
        Err(_) => {}
    }
    let listener = UnixListener::bind(path)?;
    platform::fs::set_mode(path, 0o600)?;
    Ok(listener)
}

/// Requests the predecessor's sockets. The last socket returned is the hot restart socket itself.
async fn request(predecessor: &mut UnixStream, name: &str) -> io::Result<(Vec<Socket>, Option<Served>)> {
    require_same_user(predecessor)?;
    predecessor.write_u16(name.len().try_into().map_err(io::Error::other)?).await?;
    predecessor.write_all(name.as_bytes()).await?;
    let mut sockets = Vec::new();
    loop {
        match handover::receive(predecessor).await? {
            (SOCKET, Some(socket)) => sockets.push(socket),
            (END, None) => return Ok((sockets, None)),
            (END, Some(data)) => {
                return Ok((sockets, Some(serde_json::from_slice(&handover::read_data(data).await?)?)));
            }
            (OTHER_PROXY, _) => return Err(io::Error::other("it belongs to another proxy")),
            _ => return Err(io::Error::other("the transfer of the listeners is incomplete")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_whose_predecessor_dies_during_the_transfer_starts_alone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("hot.sock");
        let (listener, inherited) = (bind(&path).unwrap(), Inherited::default());
        let dies = async move { drop(listener.accept().await) };
        let (started, ()) = tokio::join!(HotRestart::start(&path, "web".to_owned(), &inherited), dies);
        assert!(!started.unwrap().is_shared());
    }

    #[tokio::test]
    async fn a_successor_learns_more_routes_than_a_socket_buffers() {
        let directory = tempfile::tempdir().unwrap();
        let (path, inherited) = (directory.path().join("hot.sock"), Inherited::default());
        let start = || HotRestart::start(&path, "gateway".to_owned(), &inherited);
        let served =
            Served::from_iter((0..50_000).map(|n| format!("service-{n}.default.dc1.internal").into()));
        let mut old = start().await.unwrap();
        let new = async {
            let mut new = start().await.unwrap();
            assert!(new.take_over(async {}).await);
            new.served_before
        };
        let ((), told) = tokio::join!(old.replaced(|| Ok((Vec::new(), served.clone()))), new);
        assert!(told == Some(served) && old.served_before.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_never_becomes_ready_gives_up_and_leaves_the_sockets_shared() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("hot.sock");
        let listener = bind(&path).unwrap();
        let predecessor = Some(UnixStream::connect(&path).await.unwrap());
        let mut restart =
            HotRestart { name: String::new(), listener, predecessor, served_before: None, successor: None };
        assert!(!restart.take_over(std::future::pending()).await);
        assert!(restart.is_shared());
    }
}
