//! Binds the agent's listeners before any task starts, so that a port conflict needs no cleanup.

use crate::{base::Base, error::StartError};
use config::{
    RuntimeConfig,
    settings::{ListenAddr, UnixSocketSettings},
};
use grpc::GrpcListener;
use http_api::HttpListener;
use platform::socket::unix::UnixListener;
use runtime::{Listener, wildcard};
use std::{
    cell::Cell,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

/// All listeners except the gossip sockets.
pub(crate) struct Listeners {
    pub(crate) http: Vec<HttpListener>,
    pub(crate) unix: Vec<PathBuf>,
    pub(crate) grpc: Vec<GrpcListener>,
    pub(crate) dns: dns_server::Sockets,
    pub(crate) rpc: Option<Box<dyn Listener>>,
}

impl Listeners {
    pub(crate) async fn bind(base: &Base) -> Result<Self, StartError> {
        let config = base.config.load_full();
        let (http, mut unix) = bind_http(&config, &base.tls)?;
        let grpc = bind_grpc(&config, &base.tls, &mut unix)?;
        let dns = dns_server::bind(&config.net.dns, dns_loops()).map_err(|source| StartError::Listen {
            what: "DNS",
            addr: config.net.dns.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(", "),
            source,
        })?;
        let addr = config.net.rpc_bind;
        let rpc = match config.server {
            true => Some(base.world.net.listen(addr).await.map_err(|source| StartError::Listen {
                what: "RPC",
                addr: addr.to_string(),
                source,
            })?),
            false => None,
        };
        Ok(Self { http, unix, grpc, dns, rpc })
    }
}

/// Returns the number of UDP receive loops for DNS: one per available core, up to 8.
fn dns_loops() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(8)
}

fn bind_http(
    config: &RuntimeConfig,
    tls: &Arc<tls::Tls>,
) -> Result<(Vec<HttpListener>, Vec<PathBuf>), StartError> {
    let mut unix = Vec::new();
    let plain = |bound| match bound {
        Bound::Tcp(l) => HttpListener::Tcp(l),
        Bound::Unix(l) => HttpListener::Unix(l),
    };
    let mut http: Vec<HttpListener> =
        bind_all("HTTP", &config.net.http, config, &mut unix)?.into_iter().map(plain).collect();
    for listener in bind_all("HTTPS", &config.net.https, config, &mut unix)? {
        http.push(HttpListener::Secure(Box::new(plain(listener)), tls.clone()));
    }
    if !config.net.https.is_empty() && !tls.has_https() && !config.auto_encrypt.tls {
        tracing::warn!(
            "ports.https is set, but tls.https has no cert_file and key_file: every HTTPS connection will be refused"
        );
    }
    Ok((http, unix))
}

/// Whether `grpc` and `grpc_tls` have the same addresses, which then serve both.
pub(crate) fn shares_grpc_port(net: &config::settings::NetSettings) -> bool {
    net.grpc == net.grpc_tls
}

fn bind_grpc(
    config: &RuntimeConfig,
    tls: &Arc<tls::Tls>,
    unix: &mut Vec<PathBuf>,
) -> Result<Vec<GrpcListener>, StartError> {
    let plain = |bound| match bound {
        Bound::Tcp(l) => GrpcListener::Tcp(Box::new(l)),
        Bound::Unix(l) => GrpcListener::Unix(l),
    };
    let (is_shared, mut out) = (shares_grpc_port(&config.net), Vec::new());
    if !is_shared {
        out.extend(bind_all("gRPC", &config.net.grpc, config, unix)?.into_iter().map(plain));
    }
    let secure = if is_shared { GrpcListener::Both } else { GrpcListener::Secure };
    for listener in bind_all("gRPC with TLS", &config.net.grpc_tls, config, unix)? {
        out.push(secure(Box::new(plain(listener)), tls.clone()));
    }
    Ok(out)
}

enum Bound {
    Tcp(tokio::net::TcpListener),
    Unix(UnixListener),
}

/// Binds the listeners of one API. A wildcard address gets one listener per address family.
fn bind_all(
    what: &'static str,
    listen_addrs: &[ListenAddr],
    config: &RuntimeConfig,
    sockets: &mut Vec<PathBuf>,
) -> Result<Vec<Bound>, StartError> {
    let (mut addrs, mut out) = (Vec::new(), Vec::new());
    for listen_addr in listen_addrs {
        match listen_addr {
            ListenAddr::Tcp(addr) => addrs.push(*addr),
            ListenAddr::Unix(path) => {
                let fail = |source| StartError::Listen { what, addr: listen_addr.to_string(), source };
                out.push(Bound::Unix(bind_unix(path, config).map_err(fail)?));
                sockets.push(path.clone());
            }
        }
    }
    let tried = Cell::new(None);
    let bound = wildcard::bind_each(&addrs, |addr| {
        tried.set(Some(addr));
        tokio::net::TcpListener::from_std(wildcard::tcp(addr)?)
    });
    let bound = bound.map_err(|source| {
        let addr = tried.get().map_or_else(String::new, |a| ListenAddr::Tcp(a).to_string());
        StartError::Listen { what, addr, source }
    })?;
    bound.iter().for_each(runtime::detect_dead_peer);
    out.extend(bound.into_iter().map(Bound::Tcp));
    Ok(out)
}

fn bind_unix(path: &Path, config: &RuntimeConfig) -> io::Result<UnixListener> {
    // A socket file that refuses connections is left over from a crash.
    if platform::socket::unix::probe(path).is_err() {
        let _ = std::fs::remove_file(path);
    }
    let listener = UnixListener::bind(path)?;
    set_socket_permissions(path, &config.net.unix_sockets)?;
    Ok(listener)
}

fn set_socket_permissions(path: &Path, settings: &UnixSocketSettings) -> io::Result<()> {
    if let Some(mode) = socket_mode(settings)? {
        platform::fs::set_mode(path, mode)?;
    }
    let (user, group) = socket_owner(settings)?;
    if user.is_some() || group.is_some() {
        platform::fs::chown(path, user, group)?;
    }
    Ok(())
}

pub(crate) fn socket_mode(settings: &UnixSocketSettings) -> io::Result<Option<u32>> {
    let mode = settings.mode.as_str();
    let parsed = (!mode.is_empty()).then(|| u32::from_str_radix(mode, 8)).transpose();
    parsed.map_err(|_e| {
        io::Error::other(format!(
            "unix_sockets.mode: {mode:?} is not known; write octal digits, such as \"0660\""
        ))
    })
}

/// Resolves the configured owner of Unix sockets to a user ID and a group ID. Each is `None` if not configured.
pub(crate) fn socket_owner(settings: &UnixSocketSettings) -> io::Result<(Option<u32>, Option<u32>)> {
    let bad = |what: &str, text: &str| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("unix_sockets.{what}: {text:?} is not known"))
    };
    let id = |text: &str, file: &str, what: &str| -> io::Result<Option<u32>> {
        if text.is_empty() {
            return Ok(None);
        }
        if let Ok(n) = text.parse() {
            return Ok(Some(n));
        }
        let table = std::fs::read_to_string(file)?;
        let mut found = table.lines().filter_map(|l| {
            let mut fields = l.split(':');
            (fields.next() == Some(text)).then(|| fields.nth(1)?.parse().ok()).flatten()
        });
        found.next_back().map(Some).ok_or_else(|| bad(what, text))
    };
    Ok((id(&settings.user, "/etc/passwd", "user")?, id(&settings.group, "/etc/group", "group")?))
}
