//! Finds the rejections in the requests of a proxy's xDS stream, while they are relayed.
//!
//! A rejection lasts as long as the stream, which the server ends once the proxy is up to date. An ACK says nothing, because it may be for
//! a stricter fallback. Secrets have no fallbacks, and the server replaces a peer's rejected roots for good, so there an ACK counts.

use prost::Message;
use std::collections::BTreeMap;

/// The compression flag and the length that precede each gRPC message.
const PREFIX_BYTES: usize = 5;
/// Larger requests are skipped. Those list the proxy's resources or extensions, and reply to nothing.
const REQUEST_BYTES_MAX: usize = 256 << 10;
const TYPES_MAX: usize = 16;
const ERROR_CHARS_MAX: usize = 1000;

/// The fields of a `DeltaDiscoveryRequest` that make it an ACK or a NACK.
#[derive(Message)]
struct Reply {
    #[prost(string, tag = "2")]
    type_url: String,
    #[prost(string, tag = "6")]
    response_nonce: String,
    #[prost(message, optional, tag = "7")]
    error_detail: Option<Detail>,
}

#[derive(Message)]
struct Detail {
    #[prost(string, tag = "2")]
    message: String,
}

#[derive(Default)]
pub(super) struct Replies {
    /// The start of an incomplete request.
    pending: Vec<u8>,
    /// The bytes that remain of a request that is too large.
    skipping: usize,
    /// The error for each type of resource that was rejected.
    rejected: BTreeMap<String, String>,
}

impl Replies {
    /// Reads the next bytes of the stream.
    pub(super) fn read(&mut self, bytes: &[u8]) {
        let mut pending = std::mem::take(&mut self.pending);
        pending.extend_from_slice(bytes);
        let mut rest = &pending[..];
        loop {
            let skipped = self.skipping.min(rest.len());
            (self.skipping, rest) = (self.skipping - skipped, &rest[skipped..]);
            let Some((&[_, a, b, c, d], body)) = rest.split_first_chunk::<PREFIX_BYTES>() else { break };
            let length = u32::from_be_bytes([a, b, c, d]) as usize;
            if length > REQUEST_BYTES_MAX {
                (self.skipping, rest) = (length, body);
                continue;
            }
            let Some((request, next)) = body.split_at_checked(length) else { break };
            if let Ok(reply) = Reply::decode(request) {
                self.note(reply);
            }
            rest = next;
        }
        self.pending = rest.to_vec();
    }

    fn note(&mut self, Reply { type_url, response_nonce, error_detail }: Reply) {
        match error_detail {
            Some(Detail { message }) if self.rejected.len() < TYPES_MAX => {
                self.rejected.insert(type_url, message.chars().take(ERROR_CHARS_MAX).collect());
            }
            None if !response_nonce.is_empty() && type_url.ends_with(".Secret") => {
                self.rejected.remove(&type_url);
            }
            _ => {}
        }
    }

    /// The error of a rejection that lasts.
    pub(super) fn rejection(&self) -> Option<&str> {
        self.rejected.values().next().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(type_url: &str, nonce: &str, error: Option<&str>) -> Vec<u8> {
        let error_detail = error.map(|message| Detail { message: message.to_owned() });
        let body = Reply { type_url: type_url.to_owned(), response_nonce: nonce.to_owned(), error_detail }
            .encode_to_vec();
        [&[0][..], &u32::try_from(body.len()).unwrap().to_be_bytes(), &body].concat()
    }

    #[test]
    fn a_rejection_outlasts_the_ack_of_a_fallback_however_the_stream_is_cut() {
        let large = request(&"x".repeat(REQUEST_BYTES_MAX), "", None);
        let others = [request("clusters", "2", None), request("listeners", "3", None)].concat();
        let stream = [large, request("listeners", "1", Some("in use")), others].concat();
        for size in [1, 4, 7, 4096, stream.len()] {
            let mut replies = Replies::default();
            stream.chunks(size).for_each(|chunk| replies.read(chunk));
            assert_eq!((replies.rejection(), replies.pending.len()), (Some("in use"), 0), "{size}");
        }
    }

    #[test]
    fn a_rejected_secret_ends_with_the_next_ack() {
        let mut replies = Replies::default();
        replies.read(&[request("v3.Secret", "1", Some("no roots")), request("v3.Secret", "", None)].concat());
        assert_eq!(replies.rejection(), Some("no roots"));
        replies.read(&request("v3.Secret", "2", None));
        assert_eq!(replies.rejection(), None);
    }
}
