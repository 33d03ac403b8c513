//! A minimal HTTP client, so that tests see exactly what the server sent.

use anyhow::{Context, Result};
use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

const LIMIT: Duration = Duration::from_secs(15);

/// An HTTP response. If the request failed, the status is 0 and the body holds the error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpResponse {
    /// The HTTP status code.
    pub status: u16,
    /// Header lines.
    pub head: String,
    /// The response body.
    pub body: String,
}

/// Sends an HTTP/1.0 request, so the response is never chunked and ends when the connection closes.
pub fn call(addr: SocketAddr, method: &str, path: &str, body: &str, token: &str) -> HttpResponse {
    call_with(addr, method, path, body, ("X-Consul-Token", token))
}

/// Like `call`, with the token in a custom header.
pub fn call_with(
    addr: SocketAddr,
    method: &str,
    path: &str,
    body: &str,
    token: (&str, &str),
) -> HttpResponse {
    send(addr, method, path, body, token).unwrap_or_else(|e| HttpResponse {
        status: 0,
        head: String::new(),
        body: e.to_string(),
    })
}

fn send(
    addr: SocketAddr,
    method: &str,
    path: &str,
    body: &str,
    (header, token): (&str, &str),
) -> Result<HttpResponse> {
    let mut stream = TcpStream::connect_timeout(&addr, LIMIT)?;
    stream.set_read_timeout(Some(LIMIT))?;
    let token = if token.is_empty() { String::new() } else { format!("{header}: {token}\r\n") };
    write!(
        stream,
        "{method} {path} HTTP/1.0\r\nHost: {addr}\r\n{token}Content-Length: {}\r\n\r\n{body}",
        body.len()
    )?;
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let (head, body) = text.split_once("\r\n\r\n").context("no head")?;
    let status = head.split(' ').nth(1).context("no status")?.parse()?;
    Ok(HttpResponse { status, head: head.to_owned(), body: body.to_owned() })
}
