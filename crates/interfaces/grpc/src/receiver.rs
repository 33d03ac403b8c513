//! Reads the messages of a call from an untrusted sender.
//!
//! Unlike tonic's `Streaming`, it takes a size limit per message, so that the limit can be small until the caller is authenticated. It
//! also keeps no buffer between messages, and ignores `grpc-status-details-bin`, on which tonic panics if it is malformed.

use bytes::Bytes;
use http::HeaderMap;
use http_body_util::BodyExt as _;
use tonic::{Code, Status, body::Body};

/// Length of a message's prefix: the compression flag and the size.
const PREFIX_LEN: usize = 5;

/// Why no further message can be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReceiveError {
    /// The other side ended the call with this code and message.
    Status(Code, String),
    /// A message of this size exceeds the limit.
    TooLarge(usize),
    /// The connection failed, or does not carry gRPC.
    Transport(String),
}

/// The incoming messages of a call, still encoded.
pub struct Receiver {
    body: Body,
    /// Body bytes that have been received but not consumed yet.
    chunk: Bytes,
    /// The bytes collected so far of the current length prefix or message.
    partial: Vec<u8>,
    /// Size of the next message, once its prefix is read.
    size: Option<usize>,
}

impl Receiver {
    /// Reads from a request or response body.
    pub fn new(body: Body) -> Self {
        Self { body, chunk: Bytes::new(), partial: Vec::new(), size: None }
    }

    /// The next message, or `None` if the stream ended without an error. Cancel safe.
    ///
    /// # Errors
    /// [`ReceiveError`]; the stream is unusable afterwards.
    pub async fn next(&mut self, size_max: usize) -> Result<Option<Bytes>, ReceiveError> {
        loop {
            let missing = self.size.unwrap_or(PREFIX_LEN) - self.partial.len();
            self.partial.extend_from_slice(&self.chunk.split_to(missing.min(self.chunk.len())));
            match (self.size, self.partial.as_slice()) {
                (Some(size), message) if message.len() == size => {
                    self.size = None;
                    return Ok(Some(std::mem::take(&mut self.partial).into()));
                }
                (None, &[0, a, b, c, d]) => {
                    let size = u32::from_be_bytes([a, b, c, d]) as usize;
                    if size > size_max {
                        return Err(ReceiveError::TooLarge(size));
                    }
                    (self.size, self.partial) = (Some(size), Vec::with_capacity(size));
                }
                (None, [_, _, _, _, _]) => {
                    return Err(ReceiveError::Transport("compressed messages are not supported".into()));
                }
                _ => match self.read_chunk().await? {
                    Some(chunk) => self.chunk = chunk,
                    None if self.size.is_none() && self.partial.is_empty() => return Ok(None),
                    None => return Err(ReceiveError::Transport("the stream ended within a message".into())),
                },
            }
        }
    }

    async fn read_chunk(&mut self) -> Result<Option<Bytes>, ReceiveError> {
        let Some(frame) = self.body.frame().await else { return Ok(None) };
        match frame.map_err(|e| ReceiveError::Transport(e.message().into()))?.into_data() {
            Ok(chunk) => Ok(Some(chunk)),
            Err(frame) => frame.trailers_ref().map_or(Ok(()), check_status).map(|()| None),
        }
    }
}

/// Fails if headers or trailers carry a status other than `OK`.
pub(crate) fn check_status(headers: &HeaderMap) -> Result<(), ReceiveError> {
    let mut safe = HeaderMap::new();
    for name in [Status::GRPC_STATUS, Status::GRPC_MESSAGE] {
        safe.extend(headers.get(&name).map(|value| (name.clone(), value.clone())));
    }
    match Status::from_header_map(&safe) {
        Some(status) if status.code() != Code::Ok => {
            Err(ReceiveError::Status(status.code(), status.message().into()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use tonic::codegen::tokio_stream;

    fn receiver(bytes: &[u8], chunk_len: usize, trailers: Option<HeaderMap>) -> Receiver {
        let data = bytes.chunks(chunk_len).map(|chunk| Frame::data(Bytes::copy_from_slice(chunk)));
        let frames: Vec<_> = data.chain(trailers.map(Frame::trailers)).map(Ok::<_, Status>).collect();
        Receiver::new(Body::new(StreamBody::new(tokio_stream::iter(frames))))
    }

    #[tokio::test]
    async fn messages_are_reassembled_and_limited() {
        let bytes = b"\0\0\0\0\x05hello\0\0\0\0\0\0\0\0\0\x06";
        for chunk_len in 1..=bytes.len() {
            let mut receiver = receiver(bytes, chunk_len, None);
            assert_eq!(receiver.next(5).await, Ok(Some("hello".into())));
            assert_eq!(receiver.next(5).await, Ok(Some(Bytes::new())));
            assert_eq!(receiver.next(5).await, Err(ReceiveError::TooLarge(6)));
        }
        for broken in [&bytes[..3], &bytes[..7], b"\x01\0\0\0\0"] {
            assert!(matches!(receiver(broken, 2, None).next(5).await, Err(ReceiveError::Transport(_))));
        }
    }

    #[tokio::test]
    async fn malformed_status_details_are_ignored() {
        let mut trailers = HeaderMap::new();
        Status::aborted("no more").add_header(&mut trailers).unwrap();
        trailers.insert(Status::GRPC_STATUS_DETAILS, "!".parse().unwrap());
        let error = receiver(b"", 1, Some(trailers)).next(5).await;
        assert_eq!(error, Err(ReceiveError::Status(Code::Aborted, "no more".into())));
    }
}
