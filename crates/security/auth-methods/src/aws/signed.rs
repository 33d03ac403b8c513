//! Parses and validates client-signed AWS requests (Signature Version 4) before they are forwarded.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use cloud_credentials::{Request, aws::endpoints::is_service_host};
use serde_json::Value;
use std::collections::BTreeMap;
use url::{Host, Url};

/// The signed header that names this cluster, so that the login cannot be replayed against another cluster.
pub(super) const SERVER_ID: &str = "X-Consul-IAM-ServerID";
/// Prefix of the headers that embed the `GetUser` or `GetRole` request.
pub(super) const ENTITY: &str = "X-Consul-IAM-GetEntity-";
/// Headers that are always allowed, in addition to `X-Amz-*`.
const STANDARD_HEADERS: [&str; 7] =
    ["accept", "accept-encoding", "authorization", "content-length", "content-type", "host", "user-agent"];

/// An AWS service and its allowed endpoints.
pub(super) struct Service<'a> {
    pub(super) name: &'static str,
    /// The first DNS label of each host name of the AWS service, such as `sts`.
    pub(super) hosts: &'static [&'static str],
    /// The configured endpoint override; may be empty.
    pub(super) endpoint: &'a str,
}

pub(super) struct Signed {
    url: Url,
    /// Header values by lower-case name.
    headers: BTreeMap<String, String>,
    body: String,
}

impl Signed {
    pub(super) fn from_bearer(bearer: &str) -> Result<Self, String> {
        let invalid = |reason: &str| format!("invalid login token: {reason}");
        let token: Value = serde_json::from_str(bearer).map_err(|_e| invalid("it is not JSON"))?;
        let given = |name: &str| token[name].as_str().ok_or_else(|| invalid(&format!("missing {name}")));
        let decoded = |name: &str| {
            let bytes =
                STANDARD.decode(given(name)?).map_err(|_e| invalid(&format!("{name} is not base64")))?;
            String::from_utf8(bytes).map_err(|_e| invalid(&format!("{name} is not UTF-8")))
        };
        Self::new(
            given("iam_http_request_method")?,
            &decoded("iam_request_url")?,
            &decoded("iam_request_headers")?,
            decoded("iam_request_body")?,
        )
    }

    /// Extracts the IAM request embedded in this request's headers.
    pub(super) fn entity(&self) -> Result<Self, String> {
        let part = |name: &str| self.header(&format!("{ENTITY}{name}"));
        Self::new(part("Method")?, part("URL")?, part("Headers")?, part("Body")?.to_owned())
    }

    fn new(method: &str, url: &str, headers: &str, body: String) -> Result<Self, String> {
        let invalid = |reason: &str| format!("invalid login token: {reason}");
        if method != "POST" {
            return Err(invalid("its request method is not POST"));
        }
        let url = Url::parse(url).map_err(|_e| invalid("its request URL is invalid"))?;
        let given: BTreeMap<String, Value> =
            serde_json::from_str(headers).map_err(|_e| invalid("its headers are not a JSON object"))?;
        let mut headers = BTreeMap::new();
        for (name, value) in given {
            let value = match &value {
                Value::Array(values) if values.len() == 1 => values[0].as_str(),
                value => value.as_str(),
            };
            let value =
                value.ok_or_else(|| invalid(&format!("header {name:?} must have exactly one value")))?;
            if headers.insert(name.to_ascii_lowercase(), value.to_owned()).is_some() {
                return Err(invalid(&format!("header {name:?} appears twice")));
            }
        }
        Ok(Self { url, headers, body })
    }

    fn header(&self, name: &str) -> Result<&str, String> {
        let value = self.headers.get(&name.to_ascii_lowercase()).filter(|value| !value.is_empty());
        value.map(String::as_str).ok_or_else(|| format!("missing header {name:?}"))
    }

    /// Rejects headers that are neither needed to identify the caller nor listed in `extra`.
    pub(super) fn check_headers(&self, extra: &[String]) -> Result<(), String> {
        let ours = [SERVER_ID, ENTITY].map(str::to_ascii_lowercase);
        let allowed = |name: &str| {
            name.starts_with("x-amz-")
                || STANDARD_HEADERS.contains(&name)
                || name == ours[0]
                || name.starts_with(&ours[1])
                || extra.iter().any(|allowed| allowed.eq_ignore_ascii_case(name))
        };
        match self.headers.keys().find(|name| !allowed(name)) {
            Some(name) => Err(format!("invalid request header: {name:?}")),
            None => Ok(()),
        }
    }

    /// Checks that a header has the expected value and is covered by the signature.
    pub(super) fn check_signed_header(&self, name: &str, expected: &str) -> Result<(), String> {
        let value = self.header(name)?;
        if value != expected {
            return Err(format!("expected {expected:?} but got {value:?} for header {name:?}"));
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

    /// Checks that the request has one of `actions`, and no other parameters than `Version` and `fields`.
    pub(super) fn check_action(&self, actions: &[&str], fields: &[&str]) -> Result<(), String> {
        let mut has_action = false;
        for (name, value) in url::form_urlencoded::parse(self.body.as_bytes()) {
            match &*name {
                "Action" if !has_action && actions.contains(&&*value) => has_action = true,
                "Version" => {}
                name if fields.contains(&name) => {}
                name => return Err(format!("invalid request body: unexpected parameter {name:?}")),
            }
        }
        if has_action { Ok(()) } else { Err("invalid request body: missing parameter \"Action\"".to_owned()) }
    }

    /// Validates the URL and builds the request to forward to `service`.
    pub(super) fn to(&self, service: &Service<'_>) -> Result<Request, String> {
        let host = self.url.host_str().unwrap_or_default();
        let endpoint = Url::parse(service.endpoint).ok();
        let is_configured = endpoint.as_ref().is_some_and(|own| own.host_str() == Some(host));
        if !is_configured && !is_aws_endpoint(&self.url, service.hosts) {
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
        // The signature covers the original `Host`, so keep it even with an endpoint override.
        let authority = match self.url.port() {
            Some(port) => format!("{host}:{port}"),
            None => host.to_owned(),
        };
        let mut headers = vec![("Host".to_owned(), authority)];
        for (name, value) in &self.headers {
            let is_derived = matches!(name.as_str(), "host" | "content-length");
            // Drop an unsigned `Accept-Encoding`, because responses are not decompressed.
            let is_unsigned_encoding =
                name == "accept-encoding" && !self.signed_headers().any(|signed| signed == name);
            if !is_derived && !is_unsigned_encoding {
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

fn is_aws_endpoint(url: &Url, hosts: &[&str]) -> bool {
    let Some(Host::Domain(host)) = url.host() else { return false };
    url.scheme() == "https" && url.port().is_none() && is_service_host(host, hosts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_aws_hosts_are_contacted() {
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
            assert_eq!(is_aws_endpoint(&Url::parse(url).unwrap(), &["sts", "sts-fips"]), is, "{url}");
        }
    }
}
