//! Envoy's format strings, for access logs and header values. [`proxy_plan::OPERATORS`] lists what is expanded.

use crate::{connection::Connection, head::Head, reply::grpc_status};
use http::{HeaderMap, StatusCode, Version};
use proxy_plan::{LogFormat, Str, access::HeaderLookup as _};
use serde_json::Value as Json;
use std::{
    borrow::Cow,
    fmt::Write as _,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

/// The access log data of a request or TCP connection.
#[derive(Clone, Default, Debug)]
pub struct Record {
    /// The start time, in Unix milliseconds.
    pub start_ms: u64,
    /// The total duration.
    pub duration: Option<Duration>,
    /// The time until the request was fully received.
    pub request_duration: Option<Duration>,
    /// The time until the upstream's response started.
    pub response_duration: Option<Duration>,
    /// Bytes received from the client; for HTTP, only the body.
    pub received: u64,
    /// Bytes sent to the client; for HTTP, only the body.
    pub sent: u64,
    /// Envoy's response flags.
    pub flags: Vec<&'static str>,
    /// The response code details, or the reason why the proxy closed the connection.
    pub details: &'static str,
    /// The client's address according to trusted proxies.
    pub client: Option<IpAddr>,
    /// The name of the upstream cluster.
    pub cluster: Option<Str>,
    /// The last endpoint that was tried.
    pub host: Option<Str>,
    /// The local address of the upstream connection.
    pub local: Option<SocketAddr>,
    /// The number of attempts, including the first.
    pub attempts: u32,
    /// Why the connection to the endpoint failed.
    pub failure: Option<String>,
    /// The trace ID.
    pub trace_id: Option<u128>,
}

impl Record {
    /// Adds a response flag, unless it is empty.
    pub fn flag(&mut self, flag: &'static str) {
        if !flag.is_empty() && !self.flags.contains(&flag) {
            self.flags.push(flag);
        }
    }
}

/// The values available to format operators.
#[derive(Clone, Copy)]
#[allow(missing_docs, reason = "self-explanatory")]
pub struct Facts<'a> {
    pub connection: &'a Connection,
    pub record: &'a Record,
    pub hostname: &'a str,
    pub request: Option<&'a Head>,
    pub response: Option<(StatusCode, &'a HeaderMap)>,
    pub trailers: Option<&'a HeaderMap>,
}

impl<'a> Facts<'a> {
    /// Creates the values that a format string can refer to, for a connection that has no HTTP request.
    pub fn new(connection: &'a Connection, record: &'a Record, hostname: &'a str) -> Self {
        Self { connection, record, hostname, request: None, response: None, trailers: None }
    }

    fn number(&self, name: &str) -> Option<u64> {
        let milliseconds = |time: Option<Duration>| u64::try_from(time?.as_millis()).ok();
        let Self { record, .. } = self;
        match name {
            "BYTES_RECEIVED" => Some(record.received),
            "BYTES_SENT" => Some(record.sent),
            "CONNECTION_ID" => Some(self.connection.id),
            "DURATION" => milliseconds(record.duration),
            "REQUEST_DURATION" => milliseconds(record.request_duration),
            "RESPONSE_DURATION" => milliseconds(record.response_duration),
            "RESPONSE_CODE" => Some(self.response.map_or(0, |(status, _)| status.as_u16().into())),
            "UPSTREAM_REQUEST_ATTEMPT_COUNT" => Some(record.attempts.into()),
            "GRPC_STATUS_NUMBER" => {
                self.trailers.and_then(grpc_status).or_else(|| grpc_status(self.response?.1)).map(u64::from)
            }
            _ => Some(self.address(name.strip_suffix("_PORT")?)?.port().into()),
        }
    }

    fn address(&self, name: &str) -> Option<SocketAddr> {
        let Self { connection, record, .. } = self;
        match name {
            "DOWNSTREAM_LOCAL" | "DOWNSTREAM_DIRECT_LOCAL" => connection.local,
            "DOWNSTREAM_DIRECT_REMOTE" => connection.remote,
            "DOWNSTREAM_REMOTE" => record.client.map(|ip| (ip, 0).into()).or(connection.remote),
            "UPSTREAM_LOCAL" => record.local,
            "UPSTREAM_REMOTE" => record.host.as_ref()?.parse().ok(),
            _ => None,
        }
    }

    fn text(&self, name: &str, argument: &str) -> Option<Cow<'a, str>> {
        let Self { connection, record, request, response, trailers, .. } = *self;
        // An argument `A?B` selects header `A`, or header `B` if `A` is absent.
        let first = |get: &dyn Fn(&str) -> Option<Cow<'a, str>>| argument.splitn(2, '?').find_map(get);
        let found: Cow<'a, str> = match name {
            "REQ" | "REQUEST_HEADER" => first(&|name| {
                if name.starts_with(':') { request?.header(name) } else { value(&request?.headers, name) }
            })?,
            "RESP" | "RESPONSE_HEADER" => first(&|name| value(response?.1, name))?,
            "TRAILER" | "RESPONSE_TRAILER" => first(&|name| value(trailers?, name))?,
            "STREAM_ID" => request?.header("x-request-id")?,
            "PROTOCOL" => match request?.version {
                Version::HTTP_2 => "HTTP/2".into(),
                Version::HTTP_10 => "HTTP/1.0".into(),
                _ => "HTTP/1.1".into(),
            },
            "START_TIME" => time(record.start_ms, argument)?.into(),
            "RESPONSE_FLAGS" if record.flags.is_empty() => "-".into(),
            "RESPONSE_FLAGS" => record.flags.join(",").into(),
            "RESPONSE_CODE_DETAILS" => {
                (request.is_some() || response.is_some()).then_some(record.details)?.into()
            }
            "CONNECTION_TERMINATION_DETAILS" => {
                (request.is_none() && response.is_none()).then_some(record.details)?.into()
            }
            "HOSTNAME" => self.hostname.into(),
            "LISTENER_NAME" => connection.listener.as_str().into(),
            "REQUESTED_SERVER_NAME" => connection.server_name.as_deref()?.into(),
            "TRACE_ID" => format!("{:032x}", record.trace_id?).into(),
            "UPSTREAM_CLUSTER" | "UPSTREAM_CLUSTER_RAW" => record.cluster.as_deref()?.into(),
            "UPSTREAM_HOST" => record.host.as_deref()?.into(),
            "UPSTREAM_TRANSPORT_FAILURE_REASON" => {
                record.failure.as_ref()?.replace(char::is_whitespace, "_").into()
            }
            "DOWNSTREAM_TLS_VERSION" => connection.session.as_ref()?.version.into(),
            "DOWNSTREAM_LOCAL_URI_SAN" => connection.session.as_ref()?.own_uri.as_str().into(),
            "DOWNSTREAM_PEER_URI_SAN" => connection.peer()?.uris.join(",").into(),
            "DOWNSTREAM_PEER_DNS_SAN" => connection.peer()?.dns_names.join(",").into(),
            "DOWNSTREAM_PEER_SUBJECT" => connection.peer()?.subject.as_str().into(),
            "DOWNSTREAM_PEER_ISSUER" => connection.peer()?.issuer.as_str().into(),
            "DOWNSTREAM_PEER_FINGERPRINT_256" => connection.peer()?.fingerprint().into(),
            "DOWNSTREAM_PEER_CERT" => connection.peer()?.encoded(1).into(),
            _ => match name.split_once("_ADDRESS")? {
                (end, "") => self.address(end)?.to_string().into(),
                (end, "_WITHOUT_PORT") => self.address(end)?.ip().to_string().into(),
                _ => return None,
            },
        };
        // Certificates can contain arbitrary text, which must not inject log lines.
        let found =
            if found.contains(['\n', '\r']) { found.replace(['\n', '\r'], " ").into() } else { found };
        Some(found).filter(|text| !text.is_empty())
    }

    fn value(&self, operator: &Operator<'_>) -> Option<Json> {
        if let Some(number) = self.number(operator.name) {
            return Some(number.into());
        }
        let text = self.text(operator.name, operator.argument)?;
        Some(text[..text.floor_char_boundary(operator.length)].into())
    }
}

fn value<'a>(headers: &'a HeaderMap, name: &str) -> Option<Cow<'a, str>> {
    headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()))
}

fn time(unix_ms: u64, format: &str) -> Option<String> {
    let time = chrono::DateTime::from_timestamp_millis(unix_ms.try_into().ok()?)?;
    let format = if format.is_empty() { "%Y-%m-%dT%H:%M:%E3SZ" } else { format };
    let format = format
        .replace("%E3S", "%S%.3f")
        .replace("%E6S", "%S%.6f")
        .replace("%E9S", "%S%.9f")
        .replace("%Ez", "%:z");
    let mut out = String::new();
    write!(out, "{}", time.format(&format)).ok().map(|()| out)
}

/// A parsed `%NAME(ARGUMENT):LENGTH%`.
struct Operator<'a> {
    name: &'a str,
    argument: &'a str,
    length: usize,
}

impl<'a> Operator<'a> {
    /// Parses the operator after an opening `%`. Also returns the remaining text.
    fn read(text: &'a str) -> Option<(Self, &'a str)> {
        let rest =
            text.trim_start_matches(|c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_');
        let name = Some(&text[..text.len() - rest.len()]).filter(|name| !name.is_empty())?;
        let end = |argument, rest: &'a str| {
            let (length, rest) = rest.split_once('%')?;
            let length =
                if length.is_empty() { usize::MAX } else { length.strip_prefix(':')?.parse().ok()? };
            Some((Self { name, argument, length }, rest))
        };
        match rest.strip_prefix('(') {
            None => end("", rest),
            Some(inner) => inner.match_indices(')').find_map(|(at, _)| end(&inner[..at], &inner[at + 1..])),
        }
    }
}

/// Expands a format string, with `missing` for an operator that has no value.
pub fn expand<'a>(format: &'a str, facts: &Facts<'_>, missing: &str) -> Cow<'a, str> {
    if !format.contains('%') {
        return format.into();
    }
    let (mut out, mut rest) = (String::with_capacity(format.len()), format);
    while let Some((literal, after)) = rest.split_once('%') {
        out.push_str(literal);
        let Some((operator, after)) = Operator::read(after) else {
            out.push('%');
            rest = after.strip_prefix('%').unwrap_or(after);
            continue;
        };
        match facts.value(&operator) {
            Some(Json::String(text)) => out.push_str(&text),
            Some(number) => out.push_str(&number.to_string()),
            None => out.push_str(missing),
        }
        rest = after;
    }
    (out + rest).into()
}

/// A parsed access log format.
#[derive(Debug)]
pub struct LogLine(Json);

impl LogLine {
    /// Parses a format. Invalid JSON is treated as a text format.
    pub fn new(format: &LogFormat) -> Self {
        Self(match format {
            LogFormat::Text(text) => text.as_str().into(),
            LogFormat::Json(text) => {
                serde_json::from_str(text).unwrap_or_else(|_| format!("{text}\n").into())
            }
        })
    }

    /// Formats one log line, including the newline.
    pub fn write(&self, facts: &Facts<'_>) -> String {
        match &self.0 {
            Json::String(text) => expand(text, facts, "-").into_owned(),
            object => format!("{}\n", fill(object, facts)),
        }
    }
}

/// Expands a JSON format. A string that consists of a single operator keeps the type of its value.
fn fill(format: &Json, facts: &Facts<'_>) -> Json {
    match format {
        Json::String(text) => match text.strip_prefix('%').and_then(Operator::read) {
            Some((only, "")) => facts.value(&only).unwrap_or_default(),
            _ => expand(text, facts, "-").into(),
        },
        Json::Array(items) => items.iter().map(|item| fill(item, facts)).collect(),
        Json::Object(fields) => {
            fields.iter().map(|(key, value)| (key.as_str(), fill(value, facts))).collect()
        }
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        connection::{PeerCertificate, Session},
        testing::head,
    };

    fn with_facts(check: impl FnOnce(Facts<'_>)) {
        let (address, word, time) =
            ("[::1]:80".parse().ok(), || "x".to_owned(), Some(Duration::from_millis(7)));
        let (uris, dns_names, chain) = (vec![word()], vec![word()], vec![vec![1]]);
        let peer =
            PeerCertificate { subject: "a\nb".into(), issuer: word(), uris, dns_names, chain, hash: [0; 32] };
        let session =
            Session { version: "TLSv1.3", own_uri: "x".into(), peer: Some(peer), ..Session::default() };
        let connection = Connection {
            listener: "l".into(),
            remote: address,
            local: address,
            server_name: Some("x".into()),
            session: Some(session.into()),
            ..Connection::default()
        };
        let record = Record {
            start_ms: 1_500,
            duration: time,
            request_duration: time,
            response_duration: time,
            details: "via_upstream",
            cluster: Some("c".into()),
            host: Some("10.0.0.1:1".into()),
            local: address,
            failure: Some(word()),
            trace_id: Some(1),
            ..Record::default()
        };
        let request = Head { target: "/é?q".parse().unwrap(), ..head("GET /", &[("grpc-status", "3")]) };
        let (response, trailers) = (Some((StatusCode::OK, &request.headers)), Some(&request.headers));
        check(Facts { request: Some(&request), response, trailers, ..Facts::new(&connection, &record, "h") });
    }

    #[test]
    fn every_announced_operator_has_a_value() {
        with_facts(|facts| {
            let connection = Facts { request: None, response: None, ..facts };
            // `ROUTE_NAME` has no value, because routes are unnamed, as in the configuration generated for Envoy.
            for name in proxy_plan::OPERATORS.split_whitespace().filter(|name| *name != "ROUTE_NAME") {
                let operator = Operator { name, argument: "host", length: usize::MAX };
                assert!(facts.value(&operator).or_else(|| connection.value(&operator)).is_some(), "{name}");
            }
        });
    }

    #[test]
    fn text_and_json_lines() {
        with_facts(|facts| {
            let text =
                "%START_TIME% %START_TIME(%s.%3f)% %REQ(X?:PATH):2% %REQ(X)% 5%% %DOWNSTREAM_PEER_SUBJECT% %";
            assert_eq!(expand(text, &facts, "-"), "1970-01-01T00:00:01.500Z 1.500 / - 5% a b %");
            let json = LogFormat::Json(r#"{"a":"%DURATION%","b":["%REQ(X)%","%DURATION% ms"]}"#.into());
            assert_eq!(LogLine::new(&json).write(&facts), "{\"a\":7,\"b\":[null,\"7 ms\"]}\n");
        });
    }
}
