//! An HTTP client that distinguishes definite failures from unknown outcomes.

use anyhow::{Context, Result};
use rustix::net::{self, AddressFamily, SocketFlags, SocketType};
use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    time::Duration,
};

/// The connect timeout. A running server accepts immediately, even when it is busy.
const CONNECT: Duration = Duration::from_secs(1);
const BODY_MAX: usize = 32 << 20;

/// The result of a request.
#[derive(Clone, Debug)]
pub enum Reply {
    /// The server responded.
    Response {
        /// The HTTP status code.
        status: u16,
        /// `X-Consul-Index`; 0 if there is none.
        index: u64,
        /// The unparsed `Date` header.
        date: String,
        /// `X-Consul-LastContact`; 0 if there is none.
        last_contact: Duration,
        /// The response body.
        body: Vec<u8>,
    },
    /// The request never reached the server.
    NotSent(String),
    /// No response arrived, but the server may have received the request.
    Lost(String),
}

/// The errors that guarantee that a write had no effect.
const NOT_APPLIED: [&str; 3] = ["No cluster leader", "No known Consul servers", "nothing was changed"];

/// The outcome of a write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Done {
    /// The write returned 200, with this body.
    Yes(String),
    /// The write definitely had no effect. Holds the status and body.
    No(u16, String),
    /// The write may or may not have taken effect.
    Unknown(String),
}

impl Reply {
    /// Interprets the reply as the outcome of a write.
    pub fn done(self) -> Done {
        match self {
            Self::NotSent(why) => Done::No(0, why),
            Self::Lost(why) => Done::Unknown(why),
            Self::Response { status, body, .. } => {
                let text = String::from_utf8_lossy(&body).trim().to_owned();
                match status {
                    200 => Done::Yes(text),
                    // A 4xx status means that the request was rejected before the write was attempted.
                    400..=499 => Done::No(status, text),
                    _ if NOT_APPLIED.iter().any(|promise| text.contains(promise)) => Done::No(status, text),
                    _ => Done::Unknown(format!("{status}: {text}")),
                }
            }
        }
    }

    /// Returns the JSON body and index of a 200 response. The body is `None` for 404.
    ///
    /// # Errors
    /// A description of any other result.
    pub(crate) fn read(self) -> Result<(Option<serde_json::Value>, u64), String> {
        match self {
            Self::NotSent(why) | Self::Lost(why) => Err(why),
            Self::Response { status: 404, index, .. } => Ok((None, index)),
            Self::Response { status: 200, index, body, .. } => {
                let value = serde_json::from_slice(&body).map_err(|e| format!("not JSON: {e}"))?;
                Ok((Some(value), index))
            }
            Self::Response { status, body, .. } => {
                Err(format!("{status}: {}", String::from_utf8_lossy(&body).trim()))
            }
        }
    }
}

/// A client of one server, with a keep-alive connection.
#[derive(Debug)]
pub struct Client {
    server: SocketAddr,
    source: Option<Ipv4Addr>,
    limit: Duration,
    stream: Option<TcpStream>,
}

impl Client {
    /// Creates a client with the request timeout `limit`.
    pub fn new(server: SocketAddr, limit: Duration) -> Self {
        Self { server, source: None, limit, stream: None }
    }

    /// Makes the client connect from the local address `source`.
    #[must_use]
    pub fn with_source(self, source: Ipv4Addr) -> Self {
        Self { source: Some(source), ..self }
    }

    fn connect(&self) -> io::Result<TcpStream> {
        let Some(source) = self.source else { return TcpStream::connect_timeout(&self.server, CONNECT) };
        let socket = net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        let stream = TcpStream::from(socket);
        net::bind(&stream, &SocketAddr::from((source, 0)))?;
        // On Linux, this also limits the time to connect.
        stream.set_write_timeout(Some(self.limit))?;
        net::connect(&stream, &self.server)?;
        Ok(stream)
    }

    /// Sends one request and waits for its response.
    pub fn send(&mut self, method: &str, path: &str, body: &str) -> Reply {
        self.send_for(method, path, body, Duration::ZERO)
    }

    /// Sends a request that the server may block for up to `wait`.
    pub fn send_for(&mut self, method: &str, path: &str, body: &str, wait: Duration) -> Reply {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => match self.connect() {
                Ok(stream) => stream,
                Err(e) => return Reply::NotSent(format!("cannot connect: {e}")),
            },
        };
        let host = self.server;
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let limit = Some(self.limit + wait);
        let write_result = stream
            .set_nodelay(true)
            .and_then(|()| stream.set_read_timeout(limit))
            .and_then(|()| stream.set_write_timeout(limit))
            .and_then(|()| stream.write_all(request.as_bytes()));
        match write_result.map_err(anyhow::Error::from).and_then(|()| receive(&mut stream)) {
            Ok((reply, keep)) => {
                self.stream = keep.then_some(stream);
                reply
            }
            Err(e) => Reply::Lost(format!("{e:#}")),
        }
    }
}

/// The status line and the headers of a response.
#[derive(Default)]
pub(crate) struct Head {
    pub(crate) status: u16,
    pub(crate) length: usize,
    pub(crate) is_chunked: bool,
    pub(crate) keeps_alive: bool,
    pub(crate) has_retry_after: bool,
    /// `X-Consul-Index`; 0 if there is none.
    pub(crate) index: u64,
    date: String,
    last_contact: Duration,
}

impl Head {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let mut lines = text.lines();
        let status =
            lines.next().and_then(|l| l.split(' ').nth(1)).and_then(|s| s.parse().ok()).context("no HTTP")?;
        let mut head = Self { status, keeps_alive: true, ..Self::default() };
        for (name, value) in lines.filter_map(|l| l.split_once(':')) {
            let value = value.trim();
            match name.to_ascii_lowercase().as_str() {
                "content-length" => head.length = value.parse().context("length")?,
                "transfer-encoding" => head.is_chunked = value.eq_ignore_ascii_case("chunked"),
                "connection" => head.keeps_alive = !value.eq_ignore_ascii_case("close"),
                "retry-after" => head.has_retry_after = true,
                "x-consul-index" => head.index = value.parse().unwrap_or(0),
                "x-consul-lastcontact" => {
                    head.last_contact = Duration::from_millis(value.parse().unwrap_or(0));
                }
                "date" => head.date = value.to_owned(),
                _ => {}
            }
        }
        Ok(head)
    }
}

fn receive(stream: &mut TcpStream) -> Result<(Reply, bool)> {
    let (mut bytes, mut chunk) = (Vec::new(), [0; 16 << 10]);
    let mut more = |bytes: &mut Vec<u8>| -> Result<()> {
        let n = stream.read(&mut chunk)?;
        anyhow::ensure!(n > 0, "the connection was closed");
        anyhow::ensure!(bytes.len() < BODY_MAX, "the response is too long");
        bytes.extend_from_slice(&chunk[..n]);
        Ok(())
    };
    let head = loop {
        if let Some(at) = bytes.windows(4).position(|w| w == b"\r\n\r\n") {
            break at;
        }
        more(&mut bytes)?;
    };
    let Head { status, length, is_chunked, keeps_alive, index, date, last_contact, .. } =
        Head::parse(&String::from_utf8_lossy(&bytes[..head]))?;
    let (mut body, mut at) = (Vec::new(), head + 4);
    if is_chunked {
        loop {
            let size = loop {
                let line = bytes[at..].windows(2).position(|w| w == b"\r\n");
                if let Some(end) = line {
                    let text = String::from_utf8_lossy(&bytes[at..at + end]).into_owned();
                    at += end + 2;
                    break usize::from_str_radix(text.trim(), 16).context("size of a chunk")?;
                }
                more(&mut bytes)?;
            };
            anyhow::ensure!(size < BODY_MAX, "the response is too long");
            while bytes.len() < at + size + 2 {
                more(&mut bytes)?;
            }
            body.extend_from_slice(&bytes[at..at + size]);
            at += size + 2;
            if size == 0 {
                break;
            }
        }
    } else {
        while bytes.len() < at + length {
            more(&mut bytes)?;
        }
        body.extend_from_slice(&bytes[at..at + length]);
    }
    Ok((Reply::Response { status, index, date, last_contact, body }, keeps_alive))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    /// Returns the client's result when a server responds with `bytes`.
    fn reply(bytes: &'static [u8]) -> Result<Reply> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let server = listener.local_addr()?;
        let answer = std::thread::spawn(move || -> io::Result<()> {
            let (mut stream, _) = listener.accept()?;
            let mut request = [0; 1024];
            let _some = stream.read(&mut request)?;
            stream.write_all(bytes)
        });
        let reply = Client::new(server, Duration::from_secs(10)).send("PUT", "/v1/kv/a", "1");
        answer.join().map_err(|_panic| anyhow::anyhow!("panic"))??;
        Ok(reply)
    }

    #[test]
    fn outcomes_are_distinguished() -> Result<()> {
        let whole = reply(b"HTTP/1.1 200 OK\r\nX-Consul-Index: 7\r\nContent-Length: 4\r\n\r\ntrue")?;
        assert_eq!(whole.clone().read().map(|r| r.1), Ok(7));
        assert_eq!(whole.done(), Done::Yes("true".into()));
        let refused = reply(b"HTTP/1.1 500 X\r\nContent-Length: 25\r\n\r\nfull, nothing was changed")?;
        assert!(matches!(refused.done(), Done::No(500, _)));
        let chunks =
            reply(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\ntr\r\n2\r\nue\r\n0\r\n\r\n")?;
        assert_eq!(chunks.done(), Done::Yes("true".into()));
        let leaderless = reply(b"HTTP/1.1 500 Error\r\nContent-Length: 17\r\n\r\nNo cluster leader")?;
        assert_eq!(leaderless.done(), Done::No(500, "No cluster leader".into()));
        let other = reply(b"HTTP/1.1 500 Error\r\nContent-Length: 3\r\n\r\nhm?")?;
        assert!(matches!(other.done(), Done::Unknown(_)));
        assert!(matches!(reply(b"HTTP/1.1 200 OK\r\nContent-Le")?.done(), Done::Unknown(_)));
        let closed = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let refused = Client::new(closed, Duration::from_secs(1)).send("PUT", "/", "");
        assert!(matches!(refused.done(), Done::No(0, _)));
        Ok(())
    }
}
