//! Parses address flags: templates, `ip`, `ip:port` and `host:port`.

use crate::fallback::table::HostPort;
use config::sockaddr::{IfAddr, expand};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

pub(crate) const PORT: u16 = 8443;

/// An invalid flag. The message names the flag and the reason.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidFlag(pub(crate) String);

impl From<InvalidFlag> for String {
    fn from(error: InvalidFlag) -> Self {
        error.0
    }
}

impl HostPort {
    /// Parses the value of `flag`. An empty host stands for all local addresses.
    pub(crate) fn read(flag: &str, value: &str, interfaces: &[IfAddr]) -> Result<Self, InvalidFlag> {
        let is_template = value.contains("{{");
        let text = expand(value, interfaces).map_err(|e| InvalidFlag(format!("{flag}: {e}")))?;
        let text = text.trim();
        let fail = |reason: &str| {
            let from = if is_template { format!(" (from {value:?})") } else { String::new() };
            InvalidFlag(format!("{flag} {text:?}{from}: {reason}"))
        };
        if text.contains(char::is_whitespace) {
            return Err(fail("found several addresses; choose one, with GetInterfaceIP or a limit of 1"));
        }
        if let Ok(ip) = text.parse::<IpAddr>() {
            return Self { host: ip.to_string(), port: PORT }.usable().map_err(|e| fail(&e));
        }
        let split = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((host, after)) => after.strip_prefix(':').map(|port| (host, port)),
            None => text.rsplit_once(':'),
        };
        let (host, port) = match split {
            Some((host, port)) if !host.contains(':') || text.starts_with('[') => (host, port),
            _ if is_template && text.is_empty() => return Err(fail(&no_result(interfaces))),
            _ => {
                return Err(fail(&format!(
                    "missing port; write host:port, such as {}:{PORT}",
                    example(text)
                )));
            }
        };
        if is_template && host.is_empty() && !names_an_interface(value, interfaces) {
            return Err(fail(&no_result(interfaces)));
        }
        let bad_port = || fail("the port must be a number from 1 to 65535, as in 10.0.0.1:8443");
        let port = port.parse::<u16>().ok().filter(|p| *p != 0).ok_or_else(bad_port)?;
        Self { host: host.to_owned(), port }.usable().map_err(|e| fail(&e))
    }

    /// Returns a warning if the template names an interface without a routable address, such as `lo`.
    pub(crate) fn template_warning(&self, flag: &str, value: &str) -> Option<String> {
        let empty = value.contains("{{") && self.host.is_empty();
        empty.then(|| {
            format!(
                "{flag} {value:?}: the interface has no address that others can reach; listening on all addresses of this host, \
                 port {}. Name an address, such as 127.0.0.1:{0}, to listen on that alone.",
                self.port
            )
        })
    }

    /// Rejects an unspecified address, which cannot be dialed.
    fn usable(self) -> Result<Self, String> {
        match self.ip() {
            Some(ip) if ip.is_unspecified() => {
                Err("a wildcard address cannot be advertised; name an address of this host, and listen \
                 elsewhere with -bind-address"
                    .to_owned())
            }
            _ => Ok(self),
        }
    }

    /// Returns the host as an IP address, unless it is a DNS name.
    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Returns the socket address to bind, if the IP is local to this host.
    pub(crate) fn bindable(&self, interfaces: &[IfAddr]) -> Option<SocketAddr> {
        let ip = self.ip()?;
        let loopback = matches!(ip, IpAddr::V4(v4) if v4.is_loopback());
        (loopback || interfaces.iter().any(|i| i.ip == ip)).then(|| SocketAddr::new(ip, self.port))
    }
}

fn example(text: &str) -> &str {
    let plain = !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b));
    if plain { text } else { "10.0.0.1" }
}

/// Whether any quoted name or regex in the template matches an interface.
fn names_an_interface(template: &str, interfaces: &[IfAddr]) -> bool {
    let quoted = template.split(['"', '`']).skip(1).step_by(2);
    let known = |name: &str| match pattern::Regex::new(name) {
        Ok(pattern) => interfaces.iter().any(|i| pattern.is_match(&i.name)),
        Err(_) => false,
    };
    quoted.into_iter().any(known)
}

fn no_result(interfaces: &[IfAddr]) -> String {
    let all: Vec<String> = interfaces.iter().map(|i| format!("{} {}", i.name, i.ip)).collect();
    format!("the template gives no address on this host, whose addresses are: {}", all.join(", "))
}

/// Parses the value of `flag` as a bind address, which may be a wildcard.
///
/// # Errors
/// The value does not resolve to an IP address and port.
pub fn bindable(flag: &str, value: &str, interfaces: &[IfAddr]) -> Result<SocketAddr, InvalidFlag> {
    let text = expand(value, interfaces).map_err(|e| InvalidFlag(format!("{flag}: {e}")))?;
    let text = text.trim().replace("localhost:", "127.0.0.1:");
    let found = match text.strip_prefix(':') {
        Some(port) if !value.contains("{{") => {
            port.parse().ok().map(|port| SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port))
        }
        _ => text.parse().ok(),
    };
    found.ok_or_else(|| {
        let reason = if value.contains("{{") {
            no_result(interfaces)
        } else {
            "write ip:port, such as 127.0.0.1:19000".to_owned()
        };
        InvalidFlag(format!("{flag} {value:?}: {reason}"))
    })
}
