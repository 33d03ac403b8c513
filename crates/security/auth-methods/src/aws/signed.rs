//! Requests that somebody has signed for AWS (Signature Version 4), and the bounds within which they are sent on.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use cloud_credentials::{Request, aws::endpoints::is_service_host};
use serde_json::Value;
use std::collections::BTreeMap;
use url::{Host, Url};

/// By which a request is for this datacenter and no other.
pub(super) const SERVER_ID: &str = "X-Consul-IAM-ServerID";
/// Headers in which a second request travels.
pub(super) const ENTITY: &str = "X-Consul-IAM-GetEntity-";
/// Headers that any client sends, beside those that begin with `X-Amz-`.
const USUAL: [&str; 7] =
    ["accept", "accept-encoding", "authorization", "content-length", "content-type", "host", "user-agent"];

/// A part of AWS, and where it is.
pub(super) struct Service<'a> {
    pub(super) name: &'static str,
    /// First parts of its host names.
    pub(super) hosts: &'static [&'static str],
    /// Where the operator says that it is; may be empty.
    pub(super) endpoint: &'a str,
}

/// A signed request.
pub(super) struct Signed {
    url: Url,
    /// By lower-case name.
    headers: BTreeMap<String, String>,
    body: String,
}

impl Signed {
    /// Reads what somebody logs in with.
    pub(super) fn of_bearer(bearer: &str) -> Result<Self, String> {
        let wrong = |what: &str| format!("invalid login token: {what}");
        let token: Value = serde_json::from_str(bearer).map_err(|_e| wrong("it is no JSON"))?;
        let given = |name: &str| token[name].as_str().ok_or_else(|| wrong(&format!("missing {name}")));
        let decoded = |name: &str| {
            let bytes = STANDARD.decode(given(name)?).map_err(|_e| wrong(&format!("{name} is no base64")))?;
            String::from_utf8(bytes).map_err(|_e| wrong(&format!("{name} is no text")))
        };
        Self::new(
            given("iam_http_request_method")?,
            &decoded("iam_request_url")?,
            &decoded("iam_request_headers")?,
            decoded("iam_request_body")?,
        )
    }

    /// The request in the headers of this one.
    pub(super) fn entity(&self) -> Result<Self, String> {
        let part = |name: &str| self.header(&format!("{ENTITY}{name}"));
        Self::new(part("Method")?, part("URL")?, part("Headers")?, part("Body")?.to_owned())
    }

    fn new(method: &str, url: &str, headers: &str, body: String) -> Result<Self, String> {
        let wrong = |what: &str| format!("invalid login token: {what}");
        if method != "POST" {
            return Err(wrong("its request is no POST"));
        }
        let url = Url::parse(url).map_err(|_e| wrong("its request has no URL"))?;
        let given: BTreeMap<String, Value> =
            serde_json::from_str(headers).map_err(|_e| wrong("its headers are no JSON object"))?;
        let mut headers = BTreeMap::new();
        for (name, value) in given {
            let value = match &value {
                Value::Array(values) if values.len() == 1 => values[0].as_str(),
                value => value.as_str(),
            };
            let value = value.ok_or_else(|| wrong(&format!("header {name:?} has not one value")))?;
            if headers.insert(name.to_ascii_lowercase(), value.to_owned()).is_some() {
                return Err(wrong(&format!("header {name:?} is there twice")));
            }
        }
        Ok(Self { url, headers, body })
    }

    fn header(&self, name: &str) -> Result<&str, String> {
        let value = self.headers.get(&name.to_ascii_lowercase()).filter(|value| !value.is_empty());
        value.map(String::as_str).ok_or_else(|| format!("missing header {name:?}"))
    }

    /// Refuses headers that AWS does not need to know who somebody is.
    pub(super) fn check_headers(&self, more: &[String]) -> Result<(), String> {
        let ours = [SERVER_ID, ENTITY].map(str::to_ascii_lowercase);
        let allowed = |name: &str| {
            name.starts_with("x-amz-")
                || USUAL.contains(&name)
                || name == ours[0]
                || name.starts_with(&ours[1])
                || more.iter().any(|allowed| allowed.eq_ignore_ascii_case(name))
        };
        match self.headers.keys().find(|name| !allowed(name)) {
            Some(name) => Err(format!("invalid request header: {name:?}")),
            None => Ok(()),
        }
    }

    /// Refuses a request without a header of this value, or whose signature leaves it out.
    pub(super) fn has_signed(&self, name: &str, wanted: &str) -> Result<(), String> {
        let value = self.header(name)?;
        if value != wanted {
            return Err(format!("expected {wanted:?} but got {value:?} for header {name:?}"));
        }
        if self.signed_headers().any(|signed| signed.eq_ignore_ascii_case(name)) {
            Ok(())
        } else {
            Err("header wasn't signed".to_owned())
        }
    }

    fn signed_headers(&self) -> impl Iterator<Item = &str> {
        let authorization = self.headers.get("authorization").map_or("", String::as_str);
        let parts = authorization.split([',', ' ']);
        parts.filter_map(|part| part.strip_prefix("SignedHeaders=")).flat_map(|names| names.split(';'))
    }

    /// Refuses a request that asks something else, or has more fields than that takes.
    pub(super) fn asks(&self, actions: &[&str], fields: &[&str]) -> Result<(), String> {
        let mut asked = false;
        for (name, value) in url::form_urlencoded::parse(self.body.as_bytes()) {
            match &*name {
                "Action" if !asked && actions.contains(&&*value) => asked = true,
                "Version" => {}
                name if fields.contains(&name) => {}
                name => return Err(format!("invalid request body: unexpected parameter {name:?}")),
            }
        }
        if asked { Ok(()) } else { Err("invalid request body: missing parameter \"Action\"".to_owned()) }
    }

    /// The request as it is sent on.
    pub(super) fn to(&self, service: &Service<'_>) -> Result<Request, String> {
        let host = self.url.host_str().unwrap_or_default();
        let endpoint = Url::parse(service.endpoint).ok();
        let named = endpoint.as_ref().is_some_and(|own| own.host_str() == Some(host));
        if !named && !is_of_aws(&self.url, service.hosts) {
            return Err(format!("invalid {} hostname: {host:?}", service.name));
        }
        let plain = self.url.username().is_empty()
            && self.url.password().is_none()
            && self.url.path() == "/"
            && self.url.query().is_none()
            && self.url.fragment().is_none();
        if !plain {
            return Err(format!(
                "invalid {} request URL: it must have a host and nothing else",
                service.name
            ));
        }
        // The signature is for the host that the request was written to, wherever it goes.
        let authority = match self.url.port() {
            Some(port) => format!("{host}:{port}"),
            None => host.to_owned(),
        };
        let mut headers = vec![("Host".to_owned(), authority)];
        for (name, value) in &self.headers {
            let follows = matches!(name.as_str(), "host" | "content-length");
            // Answers are read as they come.
            let packs = name == "accept-encoding" && !self.signed_headers().any(|signed| signed == name);
            if !follows && !packs {
                headers.push((name.clone(), value.clone()));
            }
        }
        Ok(Request {
            method: "POST",
            url: endpoint.as_ref().unwrap_or(&self.url).to_string(),
            headers,
            body: self.body.clone(),
            authorities: String::new(),
        })
    }
}

/// Whether a URL leads to AWS itself.
fn is_of_aws(url: &Url, hosts: &[&str]) -> bool {
    let Some(Host::Domain(host)) = url.host() else { return false };
    url.scheme() == "https" && url.port().is_none() && is_service_host(host, hosts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hosts_of_aws_itself_are_asked() {
        for (url, is) in [
            ("https://sts.amazonaws.com/", true),
            ("https://sts.eu-central-1.amazonaws.com/", true),
            ("https://sts-fips.us-gov-west-1.amazonaws.com/", true),
            ("https://sts.cn-north-1.amazonaws.com.cn/", true),
            ("https://sts.eu-west-1.amazonaws.com.cn/", false),
            ("https://sts.s3-us-west-2.amazonaws.com/", false),
            ("https://sts.s3-external-1.amazonaws.com/", false),
            ("https://sts.s3.amazonaws.com/", false),
            ("https://sts.bucket.s3-1.amazonaws.com/", false),
            ("https://sts.amazonaws.com.example/", false),
            ("https://stsamazonaws.com/", false),
            ("https://iam.amazonaws.com/", false),
            ("http://sts.amazonaws.com/", false),
            ("https://sts.amazonaws.com:8443/", false),
            ("https://127.0.0.1/", false),
        ] {
            assert_eq!(is_of_aws(&Url::parse(url).unwrap(), &["sts", "sts-fips"]), is, "{url}");
        }
    }
}
