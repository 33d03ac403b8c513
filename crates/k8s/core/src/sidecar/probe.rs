//! The application's probes that the sidecar runs for the kubelet, and the redirects that they follow.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The maximum number of requests per HTTP probe, including redirects, as in the kubelet.
pub const REQUESTS_MAX: usize = 10;
/// The HTTP path of a TCP probe that was rewritten to HTTP. [`Probe::exposed_path`] relies on it being the sidecar's readiness path.
pub const TCP_PATH: &str = "/ready";

/// An application probe that the sidecar runs for the kubelet.
///
/// The probe's listener is unauthenticated. For safety, it always sends the same request, and returns only the status to the caller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Probe {
    /// The sidecar port to which the kubelet sends the rewritten probe.
    pub listener_port: u16,
    /// The application's port.
    pub port: u16,
    /// The probe's timeout, including the time to follow HTTP redirects.
    pub timeout_seconds: u32,
    /// The HTTP request. `None` for a TCP probe.
    pub http: Option<Http>,
}

/// The request of an HTTP probe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Http {
    /// Whether to use HTTPS. The certificate is not verified.
    pub tls: bool,
    /// The path and query.
    pub path: String,
    /// Header names and values.
    pub headers: Vec<(String, String)>,
}

impl Probe {
    /// Whether a request for this path, without its query, runs the probe.
    pub fn serves(&self, path: &str) -> bool {
        decode(path) == decode(self.path())
    }

    /// Builds an `Expose.Paths` entry that makes Envoy serve this probe's listener port, for a sidecar that is too old to run probes.
    ///
    /// With that fallback, a TCP probe tests the proxy instead of the application, and an HTTPS probe fails.
    /// Older injectors behaved the same way.
    pub fn exposed_path(&self, ready_port: u16) -> Option<Value> {
        let port = match &self.http {
            Some(http) if http.tls => return None,
            Some(_) => self.port,
            None => ready_port,
        };
        Some(
            json!({ "ListenerPort": self.listener_port, "LocalPathPort": port, "Path": self.path(), "Protocol": "http" }),
        )
    }

    fn path(&self) -> &str {
        self.http.as_ref().map_or(TCP_PATH, |http| without_query(&http.path))
    }
}

/// One request of an HTTP probe, which may follow several redirects within the pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hop {
    /// Whether to use HTTPS.
    pub tls: bool,
    /// The port.
    pub port: u16,
    /// The path and query, percent-encoded.
    pub path: String,
    /// The `Host` header.
    pub host: String,
}

impl Hop {
    /// The request that the kubelet would send to `pod_ip`.
    pub fn first(http: &Http, pod_ip: &str, port: u16) -> Self {
        let given =
            http.headers.iter().find(|(name, value)| name.eq_ignore_ascii_case("host") && !value.is_empty());
        let host = given.map_or_else(|| format!("{}:{port}", url_host(pod_ip)), |(_, value)| value.clone());
        Self { tls: http.tls, port, path: encode(&http.path), host }
    }

    /// Returns the next request. `None` if the response is final or redirects to another host, which the kubelet does not follow
    /// either.
    pub fn follow(&self, status: u16, location: &str, pod_ip: &str) -> Option<Self> {
        let location = location.split('#').next().filter(|location| !location.is_empty())?;
        if !matches!(status, 301..=303 | 307 | 308) {
            return None;
        }
        let scheme = location.split_once(':').filter(|(scheme, _)| !scheme.contains(['/', '?']));
        let (tls, rest) = match scheme {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (false, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (true, rest),
            Some(_) => return None,
            None => (self.tls, location),
        };
        let Some(rest) = rest.strip_prefix("//") else {
            return Some(Self { path: resolve(&self.path, rest), ..self.clone() });
        };
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let port = match authority.strip_prefix(&url_host(pod_ip))? {
            "" if tls => 443,
            "" => 80,
            rest => rest.strip_prefix(':')?.parse().ok()?,
        };
        Some(Self { tls, port, path: resolve("/", path), host: authority.to_owned() })
    }
}

fn url_host(ip: &str) -> String {
    if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() }
}

fn without_query(path: &str) -> &str {
    path.split_once('?').map_or(path, |(path, _)| path)
}

/// Resolves a relative reference as in RFC 3986, section 5.2.
fn resolve(base: &str, reference: &str) -> String {
    let (path, query) = reference.split_at(without_query(reference).len());
    let base = without_query(base);
    let merged = match path.chars().next() {
        None => base.to_owned(),
        Some('/') => path.to_owned(),
        Some(_) => format!("{}/{path}", base.rsplit_once('/').map_or("", |(directory, _)| directory)),
    };
    let mut segments = Vec::new();
    for segment in merged.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    if merged.ends_with("/.") || merged.ends_with("/..") {
        segments.push("");
    }
    encode(&format!("/{}{query}", segments.join("/")))
}

/// Percent-encodes the bytes that are invalid in a request line.
fn encode(path: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_graphic() && !b"\"<>`".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    path.bytes().map(escape).collect()
}

fn decode(path: &str) -> Vec<u8> {
    let mut parts = path.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let escaped =
            part.split_at_checked(2).and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
        let (byte, rest) = escaped.unwrap_or((b'%', part));
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: &str = "10.0.0.5";

    #[test]
    fn redirects_are_followed_only_within_the_pod() {
        let headers = vec![("host".to_owned(), "shop.example".to_owned())];
        let first = Hop::first(&Http { tls: false, path: "/a/b?c".to_owned(), headers }, POD, 8080);
        let next = |status, location| {
            let Hop { tls, port, path, host } = first.follow(status, location, POD)?;
            Some(format!("{tls} {port} {path} {host}"))
        };
        for (location, expected) in [
            ("/login?next=http://x/", "false 8080 /login?next=http://x/ shop.example"),
            ("d e#f", "false 8080 /a/d%20e shop.example"),
            ("../../d/.", "false 8080 /d/ shop.example"),
            ("?d", "false 8080 /a/b?d shop.example"),
            ("//10.0.0.5:81", "false 81 / 10.0.0.5:81"),
            ("HTTPS://10.0.0.5/d", "true 443 /d 10.0.0.5"),
        ] {
            assert_eq!(next(302, location).as_deref(), Some(expected), "{location}");
        }
        for location in
            ["", "http://shop.example/", "//10.0.0.50/", "http://10.0.0.5:1@other/", "ftp://10.0.0.5/"]
        {
            assert_eq!(next(302, location), None, "{location}");
        }
        assert_eq!(next(304, "/d"), None);

        let first = Hop::first(&Http::default(), "fd00::5", 8080);
        assert_eq!(first.host, "[fd00::5]:8080");
        assert_eq!(first.follow(302, "http://[fd00::5]:81/", "fd00::5").unwrap().port, 81);
    }

    #[test]
    fn a_listener_serves_only_the_path_of_its_probe() {
        let http = Http { path: "/a b%?c".to_owned(), ..Http::default() };
        let probe = Probe { http: Some(http), ..Probe::default() };
        assert!(probe.serves("/a%20b%25") && !probe.serves("/"));
        assert!(Probe::default().serves(TCP_PATH) && !Probe::default().serves("/a"));
    }
}
