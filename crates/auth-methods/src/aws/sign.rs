//! Signature Version 4 of AWS, for requests that are posted to the root of a service.

use crate::fetch::Request;
use ring::{
    digest::{SHA256, digest},
    hmac,
};
use std::{collections::BTreeMap, fmt::Write as _};
use url::Url;

/// Keys by which AWS knows somebody.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Keys {
    pub(super) id: String,
    pub(super) secret: String,
    /// Of keys that were lent for a time; else empty.
    pub(super) session: String,
}

/// What a signature is for.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) region: &'a str,
    /// `sts`, `iam`.
    pub(super) service: &'a str,
    pub(super) unix_ms: i64,
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(bytes.len() * 2), |mut out, byte| {
        let _ = write!(out, "{byte:02x}");
        out
    })
}

fn hmac(key: &[u8], text: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
}

/// `20270115T080000Z`.
fn stamp(unix_ms: i64) -> String {
    let whole_seconds = unix_ms - unix_ms.rem_euclid(1000);
    api::time::rfc3339(whole_seconds).replace(['-', ':'], "")
}

/// A form posted to `url` with all of `headers` signed. `Host` is not among the headers of the request: it follows from the URL.
pub(super) fn signed_form(
    keys: &Keys,
    scope: Scope<'_>,
    url: &Url,
    headers: Vec<(String, String)>,
    form: &str,
) -> Request {
    let at = stamp(scope.unix_ms);
    let day = at.get(..8).unwrap_or_default();
    let mut headers = headers;
    headers.push(("Content-Type".to_owned(), "application/x-www-form-urlencoded".to_owned()));
    headers.push(("X-Amz-Date".to_owned(), at.clone()));
    if !keys.session.is_empty() {
        headers.push(("X-Amz-Security-Token".to_owned(), keys.session.clone()));
    }
    let host = url.host_str().unwrap_or_default();
    let host = url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    let mut signed: BTreeMap<String, &str> = BTreeMap::from([("host".to_owned(), host.as_str())]);
    signed.extend(headers.iter().map(|(name, value)| (name.to_ascii_lowercase(), value.trim())));
    let names = signed.keys().map(String::as_str).collect::<Vec<_>>().join(";");
    let lines: String = signed.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    let canonical =
        format!("POST\n/\n\n{lines}\n{names}\n{}", hex(digest(&SHA256, form.as_bytes()).as_ref()));
    let place = format!("{day}/{}/{}/aws4_request", scope.region, scope.service);
    let text =
        format!("AWS4-HMAC-SHA256\n{at}\n{place}\n{}", hex(digest(&SHA256, canonical.as_bytes()).as_ref()));
    let first = hmac(format!("AWS4{}", keys.secret).as_bytes(), day);
    let key = [scope.region, scope.service, "aws4_request"]
        .iter()
        .fold(first, |key, part| hmac(key.as_ref(), part));
    let signature = hex(hmac(key.as_ref(), &text).as_ref());
    let by = format!(
        "AWS4-HMAC-SHA256 Credential={}/{place}, SignedHeaders={names}, Signature={signature}",
        keys.id
    );
    headers.push(("Authorization".to_owned(), by));
    Request {
        method: "POST",
        url: url.to_string(),
        headers,
        body: form.to_owned(),
        authorities: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `post-x-www-form-urlencoded` of the test suite that AWS publishes for this signature.
    #[test]
    fn signs_as_aws_does() {
        let keys = Keys {
            id: "AKIDEXAMPLE".into(),
            secret: "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY".into(),
            session: String::new(),
        };
        let scope = Scope { region: "us-east-1", service: "service", unix_ms: 1_440_938_160_123 };
        let url = Url::parse("https://example.amazonaws.com/").unwrap();
        let request = signed_form(&keys, scope, &url, Vec::new(), "Param1=value1");
        let (name, by) = request.headers.last().unwrap();
        assert_eq!(name, "Authorization");
        assert_eq!(
            by,
            "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, \
             SignedHeaders=content-type;host;x-amz-date, \
             Signature=ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a"
        );
    }
}
