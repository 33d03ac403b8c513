//! One request in a chain of redirects, and the rules that derive the next one.

use crate::{
    address::{Target, credentials, is_secret, redact_url},
    request::{Request, USER_AGENT},
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};

const ACCEPT: &str = "text/plain, text/*, */*";

/// One HTTP request in a chain of redirects, ready to be sent.
#[derive(Clone, Debug)]
pub(crate) struct Hop {
    pub(crate) target: Target,
    pub(crate) method: Method,
    pub(crate) body: Bytes,
    /// All headers except `Host`.
    pub(crate) headers: HeaderMap,
    /// An explicit `Host` header, sent instead of the host in the target URL.
    host: Option<HeaderValue>,
    /// The URL for error messages.
    redacted_url: String,
    /// The URL of the first request in the redirect chain, for which the credentials were given.
    first: Target,
}

impl Hop {
    /// Validates a request and applies the default headers.
    pub(crate) fn first(request: &Request) -> Result<Self, String> {
        let redacted_url = redact_url(&request.url);
        let (target, user) =
            Target::parse(&request.url).map_err(|e| format!("parse {redacted_url:?}: {e}"))?;
        let method = request.effective_method();
        let method =
            Method::from_bytes(method.as_bytes()).map_err(|e| format!("net/http: invalid method: {e}"))?;
        let mut headers = HeaderMap::new();
        for (name, values) in &request.headers {
            let bad = |e: &dyn std::fmt::Display| format!("invalid header {name:?}: {e}");
            let name = HeaderName::try_from(name.trim()).map_err(|e| bad(&e))?;
            for value in values {
                // Surrounding whitespace is not part of a value.
                let mut value = HeaderValue::try_from(value.trim()).map_err(|e| bad(&e))?;
                value.set_sensitive(is_secret(name.as_str()));
                headers.append(name.clone(), value);
            }
        }
        // Drop user-supplied framing headers, because framing is derived from the body.
        for own in [header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::TRAILER] {
            headers.remove(own);
        }
        let host = headers.remove(header::HOST).filter(|host| !host.is_empty());
        if let Some(user) = user {
            headers.entry(header::AUTHORIZATION).or_insert_with(|| credentials(&user));
        }
        headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static(USER_AGENT));
        headers.entry(header::ACCEPT).or_insert(HeaderValue::from_static(ACCEPT));
        let body = Bytes::copy_from_slice(request.body.as_bytes());
        Ok(Self { first: target.clone(), target, method, body, headers, host, redacted_url })
    }

    /// Prefixes an error with the method and URL, as Go does: `Get "http://web/": cause`.
    pub(crate) fn error(&self, cause: &str) -> String {
        let (first, rest) = self.method.as_str().split_at_checked(1).unwrap_or_default();
        format!("{first}{} \"{}\": {cause}", rest.to_lowercase(), self.redacted_url)
    }

    pub(crate) fn host(&self) -> Result<HeaderValue, String> {
        match &self.host {
            Some(host) => Ok(host.clone()),
            None => HeaderValue::try_from(self.target.authority()).map_err(|e| e.to_string()),
        }
    }

    /// The next request, or `None` if the response is not a redirect.
    ///
    /// Unlike Consul, drops credentials on a redirect from HTTPS to HTTP, and treats headers with secret-like names
    /// (`X-Consul-Token`, `X-Api-Key`) like `Authorization`.
    pub(crate) fn next(&self, status: StatusCode, headers: &HeaderMap) -> Result<Option<Self>, String> {
        let keeps_body = match status.as_u16() {
            301..=303 => false,
            307 | 308 => true,
            _ => return Ok(None),
        };
        let Some(location) = headers.get(header::LOCATION).filter(|l| !l.is_empty()) else { return Ok(None) };
        let location = String::from_utf8_lossy(location.as_bytes());
        let redirect = self.target.follow(&location);
        let (target, user, has_host) = redirect
            .map_err(|e| format!("failed to parse Location header {:?}: {e}", redact_url(&location)))?;
        let mut next = self.clone();
        if !keeps_body {
            next.body = Bytes::new();
            if next.method != Method::HEAD {
                next.method = Method::GET;
            }
        }
        if has_host {
            next.host = None;
        }
        if !target.is_within(&self.first) || (self.target.secure() && !target.secure()) {
            let secret: Vec<_> =
                next.headers.keys().filter(|name| is_secret(name.as_str())).cloned().collect();
            for name in secret {
                next.headers.remove(name);
            }
        }
        if let Some(user) = user {
            next.headers.entry(header::AUTHORIZATION).or_insert_with(|| credentials(&user));
        }
        next.redacted_url = target.redacted();
        next.target = target;
        Ok(Some(next))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::Str;

    fn first(url: &str) -> Hop {
        let header = |name: &str, value: &str| (Str::new(name), vec![Str::new(value)]);
        let header = [
            header("X-Consul-Token", "a"),
            header("Cookie", "b"),
            header("Host", "app.corp"),
            header("X-A", "c"),
        ];
        let request = Request {
            url: url.into(),
            method: "PUT".into(),
            body: "hi".into(),
            headers: header.into(),
            ..Default::default()
        };
        Hop::first(&request).unwrap()
    }

    fn redirect(from: &Hop, status: u16, location: &str) -> Hop {
        let headers = [(header::LOCATION, location.parse().unwrap())].into_iter().collect();
        from.next(StatusCode::from_u16(status).unwrap(), &headers).unwrap().unwrap()
    }

    #[test]
    fn redirects_do_not_leak_credentials() {
        let from = first("https://ops:pass@web.corp/a/b?c=d");
        let secrets = |hop: &Hop| {
            let has = |name: &str| hop.headers.contains_key(name);
            assert!(has("x-a") && has("user-agent"), "what is no secret is sent on");
            let all = [has("authorization"), has("cookie"), has("x-consul-token")];
            assert_eq!(all, [all[0]; 3]);
            all[0]
        };
        assert!(secrets(&from));
        for (location, known, url, host) in [
            ("?x=1", true, "https://web.corp/a/b?x=1", "app.corp"),
            ("../c", true, "https://web.corp/c", "app.corp"),
            ("c", true, "https://web.corp/a/c", "app.corp"),
            ("/c#d", true, "https://web.corp/c#d", "app.corp"),
            ("//web.corp:81/c", true, "https://web.corp:81/c", "web.corp:81"),
            ("HTTPS://a.web.corp/", true, "https://a.web.corp/", "a.web.corp"),
            ("https://web.corp.evil/", false, "https://web.corp.evil/", "web.corp.evil"),
            ("https://xweb.corp/", false, "https://xweb.corp/", "xweb.corp"),
            ("//other", false, "https://other/", "other"),
            ("\\\\other/", false, "https://other/", "other"),
            ("http://web.corp/", false, "http://web.corp/", "web.corp"),
        ] {
            let hop = redirect(&from, 302, location);
            assert_eq!((secrets(&hop), hop.redacted_url.as_str()), (known, url), "{location}");
            assert_eq!(hop.host().unwrap(), host, "{location}");
        }
        let back = redirect(&redirect(&from, 302, "https://other/"), 302, "https://web.corp/");
        assert!(!secrets(&back), "another host does not decide who gets them");
        let has_host = redirect(&from, 302, "https://me:you@other/");
        assert_eq!(has_host.headers[header::AUTHORIZATION], "Basic bWU6eW91");
        assert_eq!(has_host.redacted_url, "https://other/");
    }

    #[test]
    fn only_307_and_308_keep_method_and_body() {
        let from = first("http://127.0.0.1/");
        for (status, method, body) in
            [(301, "GET", ""), (303, "GET", ""), (307, "PUT", "hi"), (308, "PUT", "hi")]
        {
            let hop = redirect(&from, status, "/b");
            assert_eq!((hop.method.as_str(), &hop.body[..]), (method, body.as_bytes()), "{status}");
        }
        assert!(from.next(StatusCode::FOUND, &HeaderMap::new()).unwrap().is_none());
        assert!(from.next(StatusCode::NOT_MODIFIED, &HeaderMap::new()).unwrap().is_none());
        let bad = [(header::LOCATION, "ftp://me:pass@x/".parse().unwrap())].into_iter().collect();
        let why = from.next(StatusCode::FOUND, &bad).unwrap_err();
        assert!(why.contains("ftp://me:***@x/") && why.contains("unsupported"), "{why}");
    }

    #[test]
    fn explicit_headers_take_precedence_and_are_validated() {
        let mut request = Request { url: "http://a:b@x/".into(), ..Default::default() };
        request.headers = [("Authorization".into(), vec![" Bearer 1 ".into()])].into();
        let hop = Hop::first(&request).unwrap();
        assert_eq!(hop.headers[header::AUTHORIZATION], "Bearer 1", "what is written out counts");
        assert!(!format!("{hop:?}").contains("Bearer"));
        request.headers = [("X-Token".into(), vec!["s3cret\n".into(), "a\nb".into()])].into();
        let why = Hop::first(&request).unwrap_err();
        assert!(why.starts_with("invalid header \"X-Token\"") && !why.contains("s3cret"), "{why}");
    }
}
