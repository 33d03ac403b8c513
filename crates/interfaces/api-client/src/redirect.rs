//! Redirect handling.
//!
//! A redirected request keeps its method and body for every status, because a write that turned into a `GET` would appear to have
//! succeeded. The token and password are sent only to the configured host and its subdomains.

use crate::{
    address::{Address, Target},
    settings::Settings,
};
use http::Method;

/// More redirects than this count as a loop.
pub(crate) const HOPS_MAX: usize = 10;

/// A server address and whether it uses TLS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Place {
    pub(crate) target: Target,
    pub(crate) tls: bool,
}

/// The server and path that a request is sent to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Ask {
    pub(crate) place: Place,
    /// The request's path and query string, percent-encoded.
    pub(crate) path: String,
}

impl Ask {
    /// Targets `path` on the configured agent.
    pub(crate) fn agent(settings: &Settings, path: String) -> Self {
        let place = Place { target: settings.address.target.clone(), tls: settings.tls };
        Self { place, path }
    }

    /// Returns the redirect target, or `None` if the response is not a redirect or has no `Location`.
    ///
    /// # Errors
    /// The location is invalid, or following it would leak the credentials.
    pub(crate) fn sent_on(
        &self,
        settings: &Settings,
        method: &Method,
        status: u16,
        location: Option<&str>,
    ) -> Result<Option<Self>, String> {
        let follow = matches!(status, 301 | 302 | 307 | 308) || (status == 303 && *method == Method::GET);
        let Some(location) = location.filter(|l| follow && !l.is_empty()) else { return Ok(None) };
        let location = location.split('#').next().unwrap_or_default();
        let next = self.resolve(settings, location)?;
        if next.place != self.place
            && !settings.is_anonymous()
            && !may_forward_credentials(&self.place, &next.place)
        {
            return Err(format!(
                "not following the redirect to {}: the token is for another address",
                next.place.shown()
            ));
        }
        Ok(Some(next))
    }

    fn resolve(&self, settings: &Settings, location: &str) -> Result<Self, String> {
        let here = |path: String| Self { place: self.place.clone(), path };
        let scheme = if self.place.tls { "https" } else { "http" };
        let absolute = match location.strip_prefix("//") {
            Some(rest) => Some((scheme.to_owned(), rest)),
            None => location
                .split_once("://")
                .filter(|(s, _)| s.bytes().all(|b| b.is_ascii_alphanumeric()))
                .map(|(s, rest)| (s.to_ascii_lowercase(), rest)),
        };
        if let Some((scheme, rest)) = absolute {
            let at = rest.find(['/', '?']).unwrap_or(rest.len());
            let (authority, path) = rest.split_at(at);
            let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
            if matches!(self.place.target, Target::Unix(_)) {
                // A server on a Unix socket has no host name, so only the path of the URL applies.
                return Ok(here(path));
            }
            if !matches!(scheme.as_str(), "http" | "https") {
                return Err(format!("redirected to the unsupported scheme {scheme}://"));
            }
            let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
            let address = Address::parse(&format!("{scheme}://{host}")).map_err(|e| e.to_string())?;
            return Ok(Self { place: Place { target: address.target, tls: scheme == "https" }, path });
        }
        let prefix = &settings.address.prefix;
        Ok(here(
            if location.starts_with("/v1/") && !prefix.is_empty() && self.path.starts_with(prefix.as_str()) {
                // The agent's redirect lacks the path prefix of the reverse proxy in front of it, so add that prefix back.
                format!("{prefix}{location}")
            } else if location.starts_with('/') {
                location.to_owned()
            } else {
                let path = self.path.split('?').next().unwrap_or_default();
                let base =
                    if location.starts_with('?') { path } else { &path[..=path.rfind('/').unwrap_or(0)] };
                format!("{base}{location}")
            },
        ))
    }
}

impl Place {
    /// The URL, for messages.
    pub(crate) fn shown(&self) -> String {
        let scheme = if self.tls { "https" } else { "http" };
        format!("{scheme}://{}", self.authority())
    }

    /// The value of the `Host` header.
    pub(crate) fn authority(&self) -> String {
        match &self.target {
            Target::Tcp { host, port } if host.contains(':') => format!("[{host}]:{port}"),
            Target::Tcp { host, port } => format!("{host}:{port}"),
            Target::Unix(_) => "localhost".to_owned(),
        }
    }
}

/// Whether credentials for `from` may be sent to `to`: the same host or a subdomain, with no downgrade from TLS.
fn may_forward_credentials(from: &Place, to: &Place) -> bool {
    let (Target::Tcp { host: from_host, .. }, Target::Tcp { host: to_host, .. }) = (&from.target, &to.target)
    else {
        return false;
    };
    let (from_host, to_host) = (from_host.to_ascii_lowercase(), to_host.to_ascii_lowercase());
    let is_name = from_host.parse::<std::net::IpAddr>().is_err();
    let same = from_host == to_host || (is_name && to_host.ends_with(&format!(".{from_host}")));
    same && (to.tls || !from.tls)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(address: &str, token: &str) -> Settings {
        let env = |name: &str| match name {
            "CONSUL_HTTP_ADDR" => Some(address),
            "CONSUL_HTTP_TOKEN" => Some(token).filter(|t| !t.is_empty()),
            _ => None,
        };
        Settings::read(&|_flag| None, &env, |w| panic!("{w}")).unwrap()
    }

    fn go(settings: &Settings, path: &str, location: &str) -> Result<String, String> {
        let ask = Ask::agent(settings, path.to_owned());
        let next = ask.sent_on(settings, &Method::PUT, 307, Some(location))?.unwrap();
        Ok(format!("{}{}", next.place.shown(), next.path))
    }

    #[test]
    fn locations_are_resolved() {
        let s = settings("http://a:8500", "");
        for (location, place) in [
            ("/v1/kv/x?raw=", "http://a:8500/v1/kv/x?raw="),
            ("https://b/v1/kv/x", "https://b:443/v1/kv/x"),
            ("HTTP://b:1", "http://b:1/"),
            ("//b:1/y#part", "http://b:1/y"),
            ("http://user:word@b:1/y", "http://b:1/y"),
            ("http://[::1]:1/y", "http://[::1]:1/y"),
            ("other", "http://a:8500/v1/kv/other"),
            ("?dc=x", "http://a:8500/v1/kv/k?dc=x"),
        ] {
            assert_eq!(go(&s, "/v1/kv/k?raw=", location).as_deref(), Ok(place), "{location}");
        }
        assert!(go(&s, "/v1/kv/k", "ftp://b/").unwrap_err().contains("unsupported scheme"));
        // An agent behind a reverse proxy with a path prefix.
        let below = settings("http://a/consul", "");
        assert_eq!(
            go(&below, "/consul/v1/kv/a//b", "/v1/kv/a/b").as_deref(),
            Ok("http://a:80/consul/v1/kv/a/b")
        );
    }

    #[test]
    fn tokens_stay_with_their_host() {
        for (from, to, fine) in [
            ("http://a.example", "https://a.example/", true),
            ("http://a.example", "http://a.example:8500/", true),
            ("http://a.example", "http://n1.a.example/", true),
            ("http://a.example", "http://A.example/", true),
            ("http://a.example", "http://b.example/", false),
            ("http://a.example", "http://nota.example/", false),
            ("https://a.example", "http://a.example/", false),
            ("http://10.0.0.1", "http://1.10.0.0.1/", false),
        ] {
            assert_eq!(go(&settings(from, "secret"), "/v1/kv/k", to).is_ok(), fine, "{from} {to}");
            assert!(go(&settings(from, ""), "/v1/kv/k", to).is_ok());
        }
        let refused = go(&settings("http://a", "secret"), "/v1/kv/k", "http://b/").unwrap_err();
        assert!(refused.contains("http://b:80") && !refused.contains("secret"), "{refused}");
    }

    #[test]
    fn only_redirects_are_followed() {
        let s = settings("http://a", "");
        let ask = Ask::agent(&s, "/v1/kv/k".to_owned());
        let follows =
            |method: Method, status| ask.sent_on(&s, &method, status, Some("/x")).unwrap().is_some();
        for status in [301, 302, 307, 308] {
            assert!(
                follows(Method::GET, status)
                    && follows(Method::PUT, status)
                    && follows(Method::DELETE, status)
            );
        }
        // A 303 See Other does not confirm that a write succeeded.
        assert!(follows(Method::GET, 303) && !follows(Method::PUT, 303));
        assert!(!follows(Method::GET, 200) && !follows(Method::GET, 304));
        assert_eq!(ask.sent_on(&s, &Method::GET, 307, None), Ok(None));
    }
}
