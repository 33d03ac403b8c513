//! Opens a connection to any one of the servers, with the current CA bundle.

use super::pod::variable;
use crate::ca_file;
use anyhow::{Error, Result, anyhow};
use k8s_core::install::Servers;
use outbound::{Environment, TlsOptions, dial::Dialer, wire::Stream};
use rand::seq::SliceRandom as _;
use std::{net::SocketAddr, time::Duration};
use tokio::{net::TcpStream, time::timeout};

/// The timeout of connecting to one address, including the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const HTTP1: &[&[u8]] = &[b"http/1.1"];

/// Re-resolves the hosts and tries them and their addresses in random order, to spread pods across the servers.
pub(super) async fn server(
    servers: &Servers,
    port: u16,
    protocols: &[&[u8]],
) -> Result<(Stream, SocketAddr)> {
    let dialer = dialer(servers)?;
    let mut failure = anyhow!("no server has an address");
    for host in shuffled(servers.hosts.iter()) {
        let addresses = match runtime::resolver::lookup(host, port).await {
            Ok(addresses) => shuffled(addresses.into_iter()),
            Err(error) => {
                failure = anyhow!("resolving {host}: {error}");
                continue;
            }
        };
        for address in addresses {
            match timeout(CONNECT_TIMEOUT, connect(servers, &dialer, host, address, protocols)).await {
                Ok(Ok(stream)) => return Ok((stream, address)),
                Ok(Err(error)) => failure = error.context(format!("connecting to {address}")),
                Err(_) => failure = anyhow!("connecting to {address}: timed out"),
            }
        }
    }
    Err(failure)
}

async fn connect(
    servers: &Servers,
    dialer: &Dialer,
    host: &str,
    address: SocketAddr,
    protocols: &[&[u8]],
) -> Result<Stream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    runtime::detect_dead_peer(&stream);
    if !servers.tls {
        return Ok(Box::pin(stream));
    }
    let tls =
        TlsOptions { server_name: servers.server_name.as_deref().unwrap_or(host).into(), skip_verify: false };
    Ok(dialer.handshake(Box::pin(stream), host, &tls, protocols).await.map_err(Error::msg)?.0)
}

/// Builds a dialer. Rereads the CA file, which changes when the CA is rotated.
pub(super) fn dialer(servers: &Servers) -> Result<Dialer> {
    let mut environment = Environment::read(variable);
    if let Some(file) = servers.ca_path() {
        environment = environment.trusting(&ca_file::read(file)?).map_err(|e| anyhow!("{file}: {e}"))?;
    }
    Ok(Dialer::new(&environment, None))
}

fn shuffled<T>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.shuffle(&mut rand::rng());
    items
}
