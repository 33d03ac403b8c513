//! Join targets: `host`, `host:port`, `ip`, `[v6]` or `[v6]:port`, optionally prefixed with `name/`.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum addresses to try per host name.
const ADDRS_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Target {
    Addr(SocketAddr),
    Name(String, u16),
}

/// A join target could not be resolved.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("Failed to resolve {target}: {reason}")]
pub struct ResolveError {
    /// The join address as the user wrote it.
    pub target: String,
    /// The cause.
    pub reason: TargetError,
}

impl ResolveError {
    pub(crate) fn new(target: &str, reason: TargetError) -> Self {
        Self { target: target.to_owned(), reason }
    }
}

/// Why a join target could not be resolved.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TargetError {
    /// The target is empty.
    #[error("empty address")]
    Empty,
    /// The port is not a number from 0 to 65535.
    #[error("invalid port \"{0}\"")]
    Port(String),
    /// The target is neither `host:port` nor an IPv6 address.
    #[error("too many colons in address")]
    TooManyColons,
    /// The host name does not resolve.
    #[error("lookup {0}: no such host")]
    UnknownHost(String),
    /// The DNS resolver failed, so it is unknown whether the host name exists.
    #[error("lookup {0}: temporary failure in name resolution")]
    ResolverFailure(String),
    /// The DNS lookup of the host name timed out.
    #[error("lookup {0}: i/o timeout")]
    Timeout(String),
}

/// Parses a join target. The default port is this agent's gossip port.
pub(crate) fn parse(text: &str, default_port: u16) -> Result<Target, TargetError> {
    // Strip the `name/` prefix, which only routing through gateways needs.
    let text = text.rsplit_once('/').map_or(text, |(_, addr)| addr).trim();
    if text.is_empty() {
        return Err(TargetError::Empty);
    }
    if let Ok(addr) = text.parse::<SocketAddr>() {
        return Ok(Target::Addr(addr));
    }
    let bare = text.strip_prefix('[').and_then(|t| t.strip_suffix(']')).unwrap_or(text);
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return Ok(Target::Addr(SocketAddr::new(ip, default_port)));
    }
    match text.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') && !host.is_empty() => match port.parse() {
            Ok(port) => Ok(Target::Name(host.to_owned(), port)),
            Err(_) => Err(TargetError::Port(port.to_owned())),
        },
        Some(_) => Err(TargetError::TooManyColons),
        None => Ok(Target::Name(text.to_owned(), default_port)),
    }
}

/// Resolves a join target to addresses.
///
/// # Errors
/// The target is malformed, or its name does not resolve.
pub async fn resolve(text: &str, default_port: u16) -> Result<Vec<SocketAddr>, ResolveError> {
    let failed = |reason| ResolveError::new(text, reason);
    match parse(text, default_port).map_err(failed)? {
        Target::Addr(addr) => Ok(vec![addr]),
        Target::Name(host, port) => {
            let found = tokio::time::timeout(LOOKUP_TIMEOUT, runtime::resolver::lookup(&host, port)).await;
            let mut addrs: Vec<SocketAddr> = match found {
                Ok(Ok(addrs)) => addrs,
                Ok(Err(cause)) if runtime::resolver::is_resolver_failure(&cause) => {
                    return Err(failed(TargetError::ResolverFailure(host.clone())));
                }
                Ok(Err(_)) => return Err(failed(TargetError::UnknownHost(host.clone()))),
                Err(_) => return Err(failed(TargetError::Timeout(host.clone()))),
            };
            addrs.sort_unstable();
            addrs.dedup();
            addrs.truncate(ADDRS_MAX);
            if addrs.is_empty() { Err(failed(TargetError::UnknownHost(host.clone()))) } else { Ok(addrs) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_are_understood() {
        let addr = |s: &str| Target::Addr(s.parse().unwrap());
        let name = |s: &str, p| Target::Name(s.to_owned(), p);
        for (text, want) in [
            ("10.0.0.1", addr("10.0.0.1:8301")),
            ("10.0.0.1:9", addr("10.0.0.1:9")),
            ("::1", addr("[::1]:8301")),
            ("[::1]", addr("[::1]:8301")),
            ("[2001:db8::1]:9", addr("[2001:db8::1]:9")),
            ("consul.example", name("consul.example", 8301)),
            ("consul.example:9", name("consul.example", 9)),
            ("node1/10.0.0.1:9", addr("10.0.0.1:9")),
        ] {
            assert_eq!(parse(text, 8301), Ok(want), "{text}");
        }
        for bad in ["", "host:port", "a:b:c", "host:99999"] {
            assert!(parse(bad, 8301).is_err(), "{bad}");
        }
    }
}
