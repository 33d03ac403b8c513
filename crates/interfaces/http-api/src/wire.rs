//! Encodes responses to woken blocking queries without hyper.
//!
//! One change can wake thousands of requests, most of which get identical responses. Creating a hyper connection for each request costs
//! more than the socket write. Only the common case is encoded here, exactly as hyper would: HTTP/1.1, a body of known length, and
//! keep-alive.

use crate::{
    HttpConfig,
    reply::{Content, MetaHeaders, ReplyBody},
    respond::{ApiReply, Outcome},
};
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use http::{HeaderName, Response, StatusCode, header};
use std::{
    future::poll_fn,
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Poll, ready},
    time::{Duration, UNIX_EPOCH},
};
use tokio::io::AsyncWrite;

/// Bodies up to this size are copied into the same buffer as the response head.
const JOINED_MAX: usize = 16 << 10;
/// A larger body counts towards the memory budget for as long as it is kept.
const CACHED_BODY_MAX: usize = overload::LARGE_BYTES - 1;

/// Headers that hyper treats specially. They can occur because operators may configure arbitrary response headers.
static SPECIAL: [HeaderName; 5] =
    [header::CONNECTION, header::CONTENT_LENGTH, header::DATE, header::TRAILER, header::TRANSFER_ENCODING];

/// The bytes of a response.
pub(crate) struct Wire {
    first: Vec<u8>,
    rest: Bytes,
    source: Option<Source>,
}

/// The cache key of an encoded response. It holds every input that determines the response's bytes.
struct Source {
    head: Head,
    body: Bytes,
    config: Arc<HttpConfig>,
}

#[derive(PartialEq)]
struct Head {
    status: StatusCode,
    content: Content,
    meta: Option<MetaHeaders>,
    pretty: bool,
    extra: Vec<(HeaderName, http::HeaderValue)>,
    unix_seconds: u64,
}

/// Encodes responses, and caches the latest gzipped response and the latest uncompressed response.
#[derive(Default)]
pub(crate) struct Encoder([ArcSwapOption<Wire>; 2]);

impl Encoder {
    /// Encodes the response to a keep-alive HTTP/1.1 GET.
    ///
    /// # Errors
    /// Returns the response itself if only hyper can write it.
    pub(crate) fn encode(
        &self,
        outcome: Outcome,
        unix_seconds: u64,
    ) -> Result<Arc<Wire>, Box<Response<ReplyBody>>> {
        let mut source = None;
        if let Outcome::Api(api) = &outcome
            && let ApiReply { reply, wants, config, .. } = &**api
            && let ReplyBody::Bytes(body) = &reply.body
            && body.len() <= CACHED_BODY_MAX
        {
            let head = Head {
                status: reply.status,
                content: reply.content,
                meta: reply.meta.map(MetaHeaders::visible),
                pretty: wants.pretty,
                extra: reply.extra.clone(),
                unix_seconds,
            };
            let last = &self.0[usize::from(wants.gzip)];
            if let Some(wire) = &*last.load()
                && let Some(known) = &wire.source
                && known.head == head
                && Arc::ptr_eq(&known.config, config)
                && (std::ptr::eq::<[u8]>(&*known.body, &**body) || known.body == *body)
            {
                return Ok(wire.clone());
            }
            source = Some((last, Source { head, body: body.clone(), config: config.clone() }));
        }
        let response = outcome.into_response();
        let Some((first, rest)) = serialize(&response, unix_seconds) else { return Err(Box::new(response)) };
        let (last, source) = source.unzip();
        let wire = Arc::new(Wire { first, rest, source });
        if let Some(last) = last {
            last.store(Some(wire.clone()));
        }
        Ok(wire)
    }
}

fn serialize(response: &Response<ReplyBody>, unix_seconds: u64) -> Option<(Vec<u8>, Bytes)> {
    let (status, headers) = (response.status(), response.headers());
    let ReplyBody::Bytes(body) = response.body() else { return None };
    let bodiless =
        status.is_informational() || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if bodiless || headers.keys().any(|name| SPECIAL.contains(name)) {
        return None;
    }
    let (joined, rest) =
        if body.len() <= JOINED_MAX { (&body[..], Bytes::new()) } else { (&[][..], body.clone()) };
    let mut out = Vec::with_capacity(512 + joined.len());
    for part in ["HTTP/1.1 ", status.as_str(), " ", status.canonical_reason()?, "\r\n"] {
        out.extend_from_slice(part.as_bytes());
    }
    for (name, value) in headers {
        let mut starts_word = true;
        out.extend(name.as_str().bytes().map(|byte| {
            if std::mem::replace(&mut starts_word, byte == b'-') { byte.to_ascii_uppercase() } else { byte }
        }));
        for part in [&b": "[..], value.as_bytes(), b"\r\n"] {
            out.extend_from_slice(part);
        }
    }
    let date = httpdate::HttpDate::from(UNIX_EPOCH + Duration::from_secs(unix_seconds));
    io::Write::write_fmt(&mut out, format_args!("Content-Length: {}\r\nDate: {date}\r\n\r\n", body.len()))
        .ok()?;
    out.extend_from_slice(joined);
    Some((out, rest))
}

impl Wire {
    /// Writes and flushes the response.
    pub(crate) fn send(
        self: Arc<Self>,
        transport: &mut (impl AsyncWrite + Unpin),
    ) -> impl Future<Output = io::Result<()>> {
        let mut sent = 0;
        poll_fn(move |cx| {
            while sent < self.first.len() + self.rest.len() {
                let output = Pin::new(&mut *transport);
                let written = ready!(match self.first.get(sent..) {
                    Some(first) if self.rest.is_empty() => output.poll_write(cx, first),
                    Some(first) => output.poll_write_vectored(cx, &[first, &self.rest[..]].map(IoSlice::new)),
                    None => output.poll_write(cx, &self.rest[sent - self.first.len()..]),
                })?;
                if written == 0 {
                    return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                }
                sent += written;
            }
            Pin::new(&mut *transport).poll_flush(cx)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, BufWriter, duplex};

    /// The `BufWriter` stands in for TLS, which also holds output back until a flush.
    #[tokio::test]
    async fn a_slow_reader_gets_every_byte_through_a_buffering_stream() {
        for (rest, window) in
            ["", "and its body"].into_iter().flat_map(|rest| (1..24).map(move |n| (rest, n)))
        {
            for buffer in [0, 64] {
                let wire = Arc::new(Wire { first: b"the head ".to_vec(), rest: rest.into(), source: None });
                let (near, mut far) = duplex(window);
                let send = async move { wire.send(&mut BufWriter::with_capacity(buffer, near)).await };
                let mut received = String::new();
                tokio::try_join!(send, far.read_to_string(&mut received)).unwrap();
                assert_eq!(received, format!("the head {rest}"));
            }
        }
    }
}
