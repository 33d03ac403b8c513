//! Proxy selection from `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`, by Go's rules.
//! Existing crates follow curl instead: they support no ports in `NO_PROXY`, and they proxy loopback addresses.

use crate::address::{Target, credentials, redact_url};
use http::HeaderValue;
use ipnet::IpNet;
use std::{net::IpAddr, sync::Arc};

#[derive(Clone, Debug)]
pub(crate) struct Proxy {
    pub(crate) target: Target,
    /// The `Proxy-Authorization` value, marked sensitive.
    pub(crate) authorization: Option<HeaderValue>,
}

/// A parsed proxy environment variable: `Ok(None)` if it is unset, and `Err` if it is invalid.
type Setting = Result<Option<Arc<Proxy>>, String>;

#[derive(Clone, Debug)]
pub(crate) struct Proxies {
    plain: Setting,
    secure: Setting,
    exceptions: Vec<Exception>,
}

impl Default for Proxies {
    fn default() -> Self {
        Self { plain: Ok(None), secure: Ok(None), exceptions: Vec::new() }
    }
}

/// One entry of `NO_PROXY`.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Exception {
    All,
    Network(IpNet),
    Address(IpAddr, Option<u16>),
    /// Matches subdomains of `name`, and `name` itself if `includes_apex`.
    Domain {
        name: String,
        includes_apex: bool,
        port: Option<u16>,
    },
}

impl Proxies {
    pub(crate) fn read(get: impl Fn(&str) -> Option<String>) -> Self {
        let either = |name: &str| get(name).or_else(|| get(&name.to_lowercase()));
        let setting = |name: &str| {
            let text = either(name)?;
            Some(proxy(&text).map_err(|e| format!("{name} is {:?}: {e}", redact_url(&text))))
        };
        Self {
            plain: setting("HTTP_PROXY").transpose(),
            secure: setting("HTTPS_PROXY").transpose(),
            exceptions: either("NO_PROXY").map(|text| exceptions(&text)).unwrap_or_default(),
        }
    }

    /// The proxy for `host` (without brackets), or `None` for a direct connection.
    pub(crate) fn choose(&self, secure: bool, host: &str, port: u16) -> Result<Option<&Proxy>, String> {
        let setting = if secure { &self.secure } else { &self.plain };
        if matches!(setting, Ok(None)) || self.direct(host, port) {
            return Ok(None);
        }
        setting.as_ref().map(Option::as_deref).map_err(Clone::clone)
    }

    fn direct(&self, host: &str, port: u16) -> bool {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        // The zone of an IPv6 address is ignored.
        let address: Option<IpAddr> = host.split('%').next().and_then(|h| h.parse().ok());
        if host == "localhost" || address.is_some_and(|a| a.is_loopback()) {
            return true;
        }
        self.exceptions.iter().any(|exception| match exception {
            Exception::All => true,
            Exception::Network(network) => address.is_some_and(|a| network.contains(&a)),
            Exception::Address(a, p) => address == Some(*a) && p.is_none_or(|p| p == port),
            Exception::Domain { name, includes_apex, port: p } => {
                let is_subdomain =
                    || host.strip_suffix(name.as_str()).is_some_and(|rest| rest.ends_with('.'));
                p.is_none_or(|p| p == port) && (is_subdomain() || (*includes_apex && host == *name))
            }
        })
    }
}

fn proxy(text: &str) -> Result<Arc<Proxy>, String> {
    let full = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    let (target, user) = Target::parse(&full)?;
    Ok(Arc::new(Proxy { target, authorization: user.map(|user| credentials(&user)) }))
}

fn exceptions(text: &str) -> Vec<Exception> {
    let entries = text.split([',', ' ', '\t']).filter(|entry| !entry.is_empty());
    entries.filter_map(|entry| exception(&entry.to_ascii_lowercase())).collect()
}

fn exception(entry: &str) -> Option<Exception> {
    if entry == "*" {
        return Some(Exception::All);
    }
    if let Ok(network) = entry.parse() {
        return Some(Exception::Network(network));
    }
    if let Ok(address) = entry.trim_matches(['[', ']']).parse() {
        return Some(Exception::Address(address, None));
    }
    let (host, port) = match entry.rsplit_once(':') {
        // A `NO_PROXY` entry with an invalid port is ignored.
        Some((host, port)) => (host, Some(port.parse().ok()?)),
        None => (entry, None),
    };
    if let Ok(address) = host.trim_matches(['[', ']']).parse() {
        return Some(Exception::Address(address, port));
    }
    let bare = host.strip_prefix('*').unwrap_or(host);
    let name = bare.trim_matches('.').to_owned();
    (!name.is_empty()).then(|| Exception::Domain { includes_apex: !bare.starts_with('.'), name, port })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(no: &str) -> Proxies {
        Proxies::read(|name| match name {
            "HTTP_PROXY" => Some("http://ops:s3cret@proxy.corp:3128".to_owned()),
            "https_proxy" => Some("proxy.corp:3129".to_owned()),
            "NO_PROXY" => Some(no.to_owned()),
            _ => None,
        })
    }

    #[test]
    fn loopback_and_no_proxy_entries_bypass_the_proxy() {
        for (no, direct, proxied) in [
            (
                "",
                vec![("localhost", 80), ("127.0.0.9", 80), ("::1", 80)],
                vec![("web", 80), ("10.0.0.1", 80)],
            ),
            ("*", vec![("web", 80), ("10.0.0.1", 80)], vec![]),
            ("corp", vec![("corp", 1), ("a.corp", 1), ("A.Corp.", 1)], vec![("acorp", 1), ("corp.x", 1)]),
            (".corp", vec![("a.corp", 1), ("a.b.corp", 1)], vec![("corp", 1)]),
            ("*.corp", vec![("a.corp", 1)], vec![("corp", 1)]),
            ("a, b:81 c", vec![("a", 80), ("b", 81), ("c", 1)], vec![("b", 80), ("d", 81)]),
            ("10.0.0.0/8,fd00::/8", vec![("10.9.9.9", 1), ("fd00::7", 1)], vec![("11.0.0.1", 1), ("x", 1)]),
            (
                "10.0.0.1,[fd00::1]:80",
                vec![("10.0.0.1", 9), ("fd00::1", 80)],
                vec![("10.0.0.2", 9), ("fd00::1", 81)],
            ),
            ("10.0.0.1:8080", vec![("10.0.0.1", 8080)], vec![("10.0.0.1", 80)]),
            (":,x:y,/,.", vec![], vec![("x", 80), ("y", 80)]),
        ] {
            let proxies = with(no);
            for (host, port) in direct {
                assert!(proxies.choose(false, host, port).unwrap().is_none(), "{no}: {host}:{port}");
            }
            for (host, port) in proxied {
                assert!(proxies.choose(false, host, port).unwrap().is_some(), "{no}: {host}:{port}");
            }
        }
    }

    #[test]
    fn the_scheme_selects_the_proxy() {
        let proxies = with("");
        let plain = proxies.choose(false, "web", 80).unwrap().unwrap();
        assert_eq!(plain.target.host_port(), ("proxy.corp".to_owned(), 3128));
        assert_eq!(plain.authorization.as_ref().unwrap(), "Basic b3BzOnMzY3JldA==");
        assert!(!format!("{plain:?}").contains("s3cret") && !format!("{plain:?}").contains("b3Bz"));
        let secure = proxies.choose(true, "web", 443).unwrap().unwrap();
        assert_eq!(secure.target.host_port(), ("proxy.corp".to_owned(), 3129));
        assert!(Proxies::default().choose(true, "web", 443).unwrap().is_none());
    }

    #[test]
    fn an_invalid_proxy_is_reported_without_its_password() {
        let bad = Proxies::read(|name| (name == "HTTP_PROXY").then(|| "socks5://me:s3cret@x".to_owned()));
        let why = bad.choose(false, "web", 80).unwrap_err();
        assert!(why.starts_with("HTTP_PROXY is \"socks5://me:***@x\": "), "{why}");
        assert!(bad.choose(true, "web", 80).unwrap().is_none());
        assert!(bad.choose(false, "localhost", 80).unwrap().is_none());
    }
}
