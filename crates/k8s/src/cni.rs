//! `praetor-k8s cni`: the node agent that redirects the traffic of mesh pods, and its chained plugin.

pub(crate) mod client;
mod install;
pub(crate) mod plugin;
pub(crate) mod readiness;
mod sandboxes;

use crate::component::{start_logs, terminated};
use anyhow::Result;
use install::Installer;
use k8s_core::{
    cni::{CHECK_SOCKET, MESSAGE_BYTES_MAX, NODE_SOCKET},
    install::Log,
};
use sandboxes::Sandboxes;
use serde::{Serialize, de::DeserializeOwned};
use std::{
    convert::Infallible,
    io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{self, SocketAddr},
    },
    path::PathBuf,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixListener, UnixStream},
    time::sleep,
};

/// How often the agent looks for pods that the plugin did not report, and for a replaced network configuration.
const REPAIR_INTERVAL: Duration = Duration::from_secs(2);
/// The minimum time between scans. Any process in the host network namespace can request a scan.
const SCAN_GAP: Duration = Duration::from_millis(10);

/// The flags of the node agent.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Where the node's /var/run/netns is mounted.
    #[arg(long, value_name = "DIR")]
    netns_dir: PathBuf,
    #[command(flatten)]
    chain: Option<install::Directories>,
    /// The lowest level that is logged.
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log_level: String,
    /// Log lines as JSON.
    #[arg(long)]
    log_json: bool,
}

/// Runs the node agent until SIGTERM, then removes its plugin from the node's CNI plugin chain.
pub(crate) async fn run(args: Args) -> Result<()> {
    start_logs(&Log { level: args.log_level, json: args.log_json })?;
    let mut sandboxes = Sandboxes::new(args.netns_dir)?;
    sandboxes.scan()?;
    let mut installer = args.chain.map(Installer::new);
    tracing::info!("redirecting the traffic of mesh pods on this node");
    let outcome = tokio::select! {
        biased;
        signalled = terminated() => signalled,
        failed = serve(&mut sandboxes, installer.as_mut()) => failed.map(drop),
    };
    outcome.and(installer.map_or(Ok(()), |installer| installer.unchain()))
}

async fn serve(sandboxes: &mut Sandboxes, mut installer: Option<&mut Installer>) -> Result<Infallible> {
    let bind = |name| listen(name).and_then(UnixListener::from_std).ok();
    let mut scans = None;
    let mut checks = None;
    loop {
        // Retry binding on every pass. It fails while another release's agent holds the sockets, and that agent then serves the whole node.
        scans = scans.or_else(|| bind(NODE_SOCKET));
        checks = checks.or_else(|| bind(CHECK_SOCKET));
        let plugin = tokio::select! {
            Some(stream) = accept(scans.as_ref()) => Some(stream),
            Some(stream) = accept(checks.as_ref()) => {
                sandboxes.check(stream);
                None
            }
            () = sleep(REPAIR_INTERVAL) => None,
        };
        sandboxes.scan()?;
        drop(plugin);
        if let Some(installer) = &mut installer {
            installer.repair().await;
        }
        sleep(SCAN_GAP).await;
    }
}

async fn accept(listener: Option<&UnixListener>) -> Option<UnixStream> {
    listener?.accept().await.ok().map(|(stream, _)| stream)
}

/// Requests a scan for new pods, and waits for the agent to complete it.
async fn scan() -> Result<()> {
    let mut stream = connect_to_root(NODE_SOCKET).await?;
    let _closed = stream.read(&mut [0]).await?;
    Ok(())
}

/// Binds an abstract socket in the network namespace of the calling thread.
fn listen(name: &str) -> io::Result<net::UnixListener> {
    let listener = net::UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Connects and verifies that the peer is root, because any user can bind an abstract socket.
async fn connect_to_root(name: &str) -> Result<UnixStream> {
    let stream = UnixStream::connect(format!("\0{name}")).await?;
    let user = stream.peer_cred()?.uid();
    anyhow::ensure!(user == 0, "its socket belongs to a process of user {user}");
    Ok(stream)
}

/// Writes a message. A connection carries only one message in each direction.
async fn send(stream: &mut UnixStream, message: &impl Serialize) -> Result<()> {
    stream.write_all(&serde_json::to_vec(message)?).await?;
    Ok(stream.shutdown().await?)
}

async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> Result<T> {
    let mut message = Vec::new();
    stream.take(MESSAGE_BYTES_MAX + 1).read_to_end(&mut message).await?;
    anyhow::ensure!(
        message.len() as u64 <= MESSAGE_BYTES_MAX,
        "the message exceeds {MESSAGE_BYTES_MAX} bytes"
    );
    Ok(serde_json::from_slice(&message)?)
}
