//! A minimal HTTP/1.1 client for the load generator.

use anyhow::{Context, Result, bail};
use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

/// Encodes a request.
pub fn request(method: &str, path: &str, body: &[u8]) -> Vec<u8> {
    let mut out = format!("{method} {path} HTTP/1.1\r\nHost: bench\r\n");
    if !body.is_empty() || method != "GET" {
        out.push_str(&format!("Content-Length: {}\r\n", body.len()));
    }
    out.push_str("\r\n");
    let mut out = out.into_bytes();
    out.extend_from_slice(body);
    out
}

/// The result of parsing the start of a buffer.
pub enum Parsed {
    /// The response is incomplete.
    Partial,
    /// A complete response: its status, and the start and end offsets of its body.
    Complete(u16, usize, usize),
    /// The response is not HTTP, or uses a form that agents never send for these requests.
    Bad,
}

/// Parses one response at the start of `buf`.
pub fn parse(buf: &[u8]) -> Parsed {
    let Some(head) = buf.windows(4).position(|w| w == b"\r\n\r\n") else {
        return if buf.len() > 64 << 10 { Parsed::Bad } else { Parsed::Partial };
    };
    let Ok(text) = std::str::from_utf8(&buf[..head]) else { return Parsed::Bad };
    let mut lines = text.split("\r\n");
    let Some(status) = lines.next().and_then(|l| l.split(' ').nth(1)).and_then(|s| s.parse().ok()) else {
        return Parsed::Bad;
    };
    let mut length = None;
    let mut chunked = false;
    for line in lines {
        let Some((k, v)) = line.split_once(':') else { continue };
        if k.eq_ignore_ascii_case("content-length") {
            length = v.trim().parse::<usize>().ok();
        } else if k.eq_ignore_ascii_case("transfer-encoding") {
            chunked = v.trim().eq_ignore_ascii_case("chunked");
        }
    }
    let start = head + 4;
    if chunked {
        let mut at = start;
        loop {
            let Some(eol) = buf[at..].windows(2).position(|w| w == b"\r\n") else { return Parsed::Partial };
            let Some(size) =
                std::str::from_utf8(&buf[at..at + eol]).ok().and_then(|s| usize::from_str_radix(s, 16).ok())
            else {
                return Parsed::Bad;
            };
            at += eol + 2 + size + 2;
            if at > buf.len() {
                return Parsed::Partial;
            }
            if size == 0 {
                return Parsed::Complete(status, start, at);
            }
        }
    }
    let end = start + length.unwrap_or(0);
    if buf.len() < end { Parsed::Partial } else { Parsed::Complete(status, start, end) }
}

/// Removes the chunked encoding from a response body that [`parse`] has validated.
fn dechunk(head: &[u8], body: &[u8]) -> Vec<u8> {
    let head = String::from_utf8_lossy(head).to_ascii_lowercase();
    if !head.contains("\r\ntransfer-encoding: chunked") {
        return body.to_vec();
    }
    let (mut out, mut rest) = (vec![], body);
    while let Some(eol) = rest.windows(2).position(|w| w == b"\r\n") {
        let size = std::str::from_utf8(&rest[..eol]).ok().and_then(|s| usize::from_str_radix(s, 16).ok());
        let Some(chunk) = size.and_then(|n| rest.get(eol + 2..eol + 2 + n)) else { break };
        out.extend_from_slice(chunk);
        rest = rest.get(eol + 2 + chunk.len() + 2..).unwrap_or_default();
    }
    out
}

/// Sends one request on a new connection, and returns the status and body.
pub fn once(to: SocketAddr, method: &str, path: &str, body: &[u8]) -> Result<(u16, Vec<u8>)> {
    receive(send(to, method, path, body)?)
}

/// Sends a request on a new connection, without waiting for the response.
pub fn send(to: SocketAddr, method: &str, path: &str, body: &[u8]) -> Result<TcpStream> {
    send_bytes(to, &request(method, path, body))
}

/// Like [`send`], but takes a request that is already encoded.
pub fn send_bytes(to: SocketAddr, request: &[u8]) -> Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&to, Duration::from_secs(2))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.write_all(request)?;
    Ok(stream)
}

/// Reads the status and body of the response to [`send`].
pub fn receive(mut stream: TcpStream) -> Result<(u16, Vec<u8>)> {
    let (status, head, body) = response(&mut stream)?;
    Ok((status, dechunk(&head, &body)))
}

/// Reads the status, head and encoded body of one response.
pub fn response(stream: &mut TcpStream) -> Result<(u16, Vec<u8>, Vec<u8>)> {
    let mut buf = vec![];
    let mut chunk = [0; 64 << 10];
    loop {
        match parse(&buf) {
            Parsed::Complete(status, start, end) => {
                return Ok((status, buf[..start].to_vec(), buf[start..end].to_vec()));
            }
            Parsed::Bad => bail!("not an HTTP answer"),
            Parsed::Partial => {}
        }
        let n = stream.read(&mut chunk)?;
        if n == 0 {
            bail!("connection closed");
        }
        buf.extend_from_slice(&chunk[..n]);
    }
}

/// Sends a GET request and parses the response as JSON.
pub fn json(to: SocketAddr, path: &str) -> Result<serde_json::Value> {
    let (status, body) = once(to, "GET", path, b"")?;
    if status != 200 {
        bail!("{path}: status {status}: {}", String::from_utf8_lossy(&body));
    }
    serde_json::from_slice(&body).with_context(|| format!("{path}: not JSON"))
}

/// Sends a GET request and returns the response's `X-Consul-Index`.
pub fn index(to: SocketAddr, path: &str) -> Result<u64> {
    index_in(&response(&mut send(to, "GET", path, b"")?)?.1)
}

/// Parses `X-Consul-Index` from a response head.
pub fn index_in(head: &[u8]) -> Result<u64> {
    const NAME: &[u8] = b"x-consul-index:";
    let mut lines = head.split(|b| *b == b'\n').filter_map(|line| line.split_at_checked(NAME.len()));
    let (_, value) = lines.find(|(name, _)| name.eq_ignore_ascii_case(NAME)).context("an index")?;
    Ok(std::str::from_utf8(value)?.trim().parse()?)
}

/// Sends `body` with the given length, streams the response body into `out` and returns its size. For bodies too large for memory.
///
/// # Errors
/// The status is not 200. The error includes the start of the body.
pub fn stream(
    to: SocketAddr,
    method: &str,
    path: &str,
    body: Option<(&mut dyn Read, u64)>,
    out: &mut dyn Write,
) -> Result<u64> {
    let mut stream = TcpStream::connect_timeout(&to, Duration::from_secs(2))?;
    stream.set_read_timeout(Some(Duration::from_secs(600)))?;
    let length = body.as_ref().map_or(0, |(_, n)| *n);
    // HTTP/1.0 has no chunked encoding, so the body ends when the connection closes.
    let head = format!("{method} {path} HTTP/1.0\r\nHost: bench\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all(head.as_bytes())?;
    if let Some((mut from, _)) = body {
        std::io::copy(&mut from, &mut stream)?;
    }
    let mut head = vec![];
    let mut byte = [0];
    while !head.ends_with(b"\r\n\r\n") {
        if stream.read(&mut byte)? == 0 {
            bail!("connection closed");
        }
        head.push(byte[0]);
    }
    let text = String::from_utf8_lossy(&head);
    if text.split(' ').nth(1) != Some("200") {
        let mut rest = String::new();
        let _ = stream.take(1000).read_to_string(&mut rest);
        bail!("{path}: {}: {rest}", text.lines().next().unwrap_or_default());
    }
    Ok(std::io::copy(&mut stream, out)?)
}
