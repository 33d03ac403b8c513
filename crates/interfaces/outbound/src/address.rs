//! Request URLs: parsing, embedded credentials, and redaction for messages.

use base64::Engine as _;
use http::HeaderValue;
use percent_encoding::percent_decode_str;
use std::net::Ipv6Addr;
use types::SecretToken;
use url::{Host, Position, Url};

/// The placeholder for a secret in error messages.
const REDACTED: &str = "***";

/// An `http` or `https` URL without credentials.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Target {
    url: Url,
    /// The zone (interface) of an IPv6 address.
    zone: Option<String>,
}

/// `user:password`, percent-decoded.
pub(crate) type User = SecretToken;

impl Target {
    /// Parses a URL and splits off its credentials.
    ///
    /// # Errors
    /// The URL is invalid. The message does not quote it.
    pub(crate) fn parse(text: &str) -> Result<(Self, Option<User>), String> {
        let text = text.trim();
        let (bare, zone) = without_zone(text);
        let url = Url::parse(&bare).map_err(|e| e.to_string())?;
        // Check the authority here, because the `url` crate would accept `http:x` and `http:///x`.
        let rest = text.split_once("://").map_or("", |(_, rest)| rest);
        if rest.starts_with(['/', '\\', '?', '#']) || rest.is_empty() {
            return Err("no Host in request URL".to_owned());
        }
        Self::from_url(url, zone)
    }

    fn from_url(mut url: Url, zone: Option<String>) -> Result<(Self, Option<User>), String> {
        if !matches!(url.scheme(), "http" | "https") {
            return Err(format!("unsupported protocol scheme {:?}", url.scheme()));
        }
        let user = user(&url);
        // These setters cannot fail for a URL with a host.
        let _ = url.set_username("");
        let _ = url.set_password(None);
        Ok((Self { url, zone }, user))
    }

    /// Resolves a `Location` header. Returns the target, its credentials, and whether the header names a host.
    pub(crate) fn follow(&self, location: &str) -> Result<(Self, Option<User>, bool), String> {
        let url = self.url.join(location).map_err(|e| e.to_string())?;
        let has_host =
            location.starts_with("//") || Url::parse(location).is_ok() || url.origin() != self.url.origin();
        let zone = self.zone.clone().filter(|_| url.host() == self.url.host());
        Self::from_url(url, zone).map(|(target, user)| (target, user, has_host))
    }

    /// Whether the scheme is `https`.
    pub(crate) fn secure(&self) -> bool {
        self.url.scheme() == "https"
    }

    /// Host, without brackets and with its zone, and port.
    pub(crate) fn host_port(&self) -> (String, u16) {
        let port = self.url.port_or_known_default().unwrap_or(80);
        let host = match self.url.host() {
            Some(Host::Ipv6(address)) => match &self.zone {
                Some(zone) => format!("{address}%{zone}"),
                None => address.to_string(),
            },
            Some(host) => host.to_string(),
            None => String::new(),
        };
        (host, port)
    }

    /// `host` or `host:port`, for the `Host` header.
    pub(crate) fn authority(&self) -> &str {
        &self.url[Position::BeforeHost..Position::AfterPort]
    }

    /// Path and query.
    pub(crate) fn path(&self) -> &str {
        &self.url[Position::BeforePath..Position::AfterQuery]
    }

    /// The URL without its fragment, as sent to a proxy.
    pub(crate) fn absolute(&self) -> &str {
        &self.url[..Position::AfterQuery]
    }

    /// Whether this host equals the host of `first` or is its subdomain, and so may receive credentials meant for `first`.
    pub(crate) fn is_within(&self, first: &Self) -> bool {
        match (self.url.host(), first.url.host()) {
            (Some(Host::Domain(own)), Some(Host::Domain(first))) => {
                own == first || own.strip_suffix(first).is_some_and(|rest| rest.ends_with('.'))
            }
            (own, first) => own == first,
        }
    }

    /// Returns the URL with its secrets redacted, for use in messages.
    pub(crate) fn redacted(&self) -> String {
        redact_url(self.url.as_str())
    }
}

fn user(url: &Url) -> Option<User> {
    if url.username().is_empty() && url.password().is_none() {
        return None;
    }
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (name, password) = (decoded(url.username()), decoded(url.password().unwrap_or_default()));
    Some(SecretToken::new(format!("{name}:{password}")))
}

/// The value of an `Authorization` header (RFC 7617).
pub(crate) fn credentials(user: &User) -> HeaderValue {
    let encoded = base64::engine::general_purpose::STANDARD.encode(user.expose());
    // Base64 is always a valid header value.
    let mut value =
        HeaderValue::try_from(format!("Basic {encoded}")).unwrap_or_else(|_| HeaderValue::from_static(""));
    value.set_sensitive(true);
    value
}

/// Removes the zone from `http://[fe80::1%25eth0]/` (RFC 6874), which the `url` crate rejects.
fn without_zone(text: &str) -> (String, Option<String>) {
    let as_is = || (text.to_owned(), None);
    let Some((open, close)) = text.find('[').zip(text.find(']')).filter(|(a, b)| a < b) else {
        return as_is();
    };
    let Some((address, zone)) = text[open + 1..close].split_once('%') else { return as_is() };
    if address.parse::<Ipv6Addr>().is_err() {
        return as_is();
    }
    let zone = zone.strip_prefix("25").unwrap_or(zone).to_owned();
    (format!("{}[{address}]{}", &text[..open], &text[close + 1..]), Some(zone))
}

pub(crate) fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let inside = ["auth", "cookie", "token", "secret", "passw", "pwd", "credential", "signature"];
    inside.iter().any(|word| name.contains(word)) || name.ends_with("key")
}

/// Redacts the password and secret query parameters of a URL. Accepts invalid URLs too, because errors quote them.
pub fn redact_url(text: &str) -> String {
    let (scheme, rest) = match text.find("://") {
        Some(at) => text.split_at(at + 3),
        None => ("", text),
    };
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#', '\\']).unwrap_or(rest.len()));
    // Look for the `@` beyond the authority if the port is not numeric. That happens when a password contains an unescaped slash.
    let port = authority.rsplit(']').next().and_then(|end| end.split_once(':')).map(|(_, port)| port);
    let invalid_port = || port.is_some_and(|port| !port.bytes().all(|b| b.is_ascii_digit()));
    let at = authority.rfind('@').or_else(|| if invalid_port() { rest.rfind('@') } else { None });
    let (user, path) = match at {
        None => (String::new(), format!("{authority}{path}")),
        Some(at) => {
            // A user name without a password is usually a token, so redact it too.
            let name = rest[..at].split_once(':').map(|(name, _)| format!("{name}:"));
            (format!("{}{REDACTED}", name.unwrap_or_default()), rest[at..].to_owned())
        }
    };
    let Some((path, query)) = path.split_once('?') else { return format!("{scheme}{user}{path}") };
    let (query, fragment) = query.split_at(query.find('#').unwrap_or(query.len()));
    let parameters = query.split('&').map(|pair| match pair.split_once('=') {
        Some((name, _)) if is_secret(name) => format!("{name}={REDACTED}"),
        _ => pair.to_owned(),
    });
    format!("{scheme}{user}{path}?{}{fragment}", parameters.collect::<Vec<_>>().join("&"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secrets_are_redacted() {
        for (text, expected) in [
            ("http://127.0.0.1:80/a?b=c#d", "http://127.0.0.1:80/a?b=c#d"),
            ("http://ops:pa%20ss@x:80/a", "http://ops:***@x:80/a"),
            ("http://t0k3n@x", "http://***@x"),
            ("http://ops:p@ss@x/y@z", "http://ops:***@x/y@z"),
            ("http://ops:pa/ss@x/", "http://ops:***@x/"),
            ("http://ops:pa?s#s@x/", "http://ops:***@x/"),
            ("ops:pass@x/", "ops:***@x/"),
            ("http://[::1]:8080/@a", "http://[::1]:8080/@a"),
            ("http://x/?dc=1&Token=abc&api_key=1#f", "http://x/?dc=1&Token=***&api_key=***#f"),
            ("::not a url", "::not a url"),
            ("", ""),
        ] {
            assert_eq!(redact_url(text), expected);
        }
    }

    #[test]
    fn urls_split_into_host_port_and_path() {
        for (text, host, port, authority, path) in [
            ("http://x", "x", 80, "x", "/"),
            ("https://x?a=b c", "x", 443, "x", "/?a=b%20c"),
            ("http://[::1]:81/a b#c", "::1", 81, "[::1]:81", "/a%20b"),
            ("http://[fe80::1%25eth0]/", "fe80::1%eth0", 80, "[fe80::1]", "/"),
            (
                "http://my_service.service.consul:8080/%2Fa",
                "my_service.service.consul",
                8080,
                "my_service.service.consul:8080",
                "/%2Fa",
            ),
        ] {
            let (target, user) = Target::parse(text).unwrap();
            assert_eq!((target.host_port(), user), ((host.to_owned(), port), None), "{text}");
            assert_eq!((target.authority(), target.path()), (authority, path), "{text}");
        }
        for bad in ["", "x", "http://", "http:///x", "http:x", "ftp://x/", "http://x:y/", "http://[::1/"] {
            assert!(Target::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn names_and_passwords_are_decoded() {
        for (text, expected) in [
            ("http://ops:pa%20ss@x/", "ops:pa ss"),
            ("http://a%40b@x/", "a@b:"),
            ("http://:p@x/", ":p"),
            ("http://%C3%BC:%C3%A9@x/", "ü:é"),
        ] {
            let (target, user) = Target::parse(text).unwrap();
            assert_eq!(user.unwrap().expose(), expected);
            assert_eq!(target.redacted(), "http://x/");
        }
        assert_eq!(credentials(&SecretToken::new("ops:pa ss")), "Basic b3BzOnBhIHNz");
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_text_never_panics(text: String, location: String) {
            let _ = redact_url(&text);
            let _ = Target::parse(&text);
            let _ = Target::parse("http://x/a").unwrap().0.follow(&location);
        }

        #[test]
        fn no_password_is_shown(password in "[a-z/?#@:]{4,9}") {
            let text = format!("http://ops:Q{password}@host.example/");
            let start = format!("Q{}", password.split('@').next().unwrap_or_default());
            proptest::prop_assert!(!redact_url(&text).contains(&start));
        }
    }
}
