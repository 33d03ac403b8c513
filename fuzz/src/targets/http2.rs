//! The adapters that read HTTP/2 frames before `h2` does.

use crate::{
    fixture::simulate,
    input::{parts, split_once},
};
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use http::{HeaderMap, Method, Uri};
use http2_server::{Malformed, Repair, Scanner, Transcoder};
use tokio::io::AsyncWriteExt as _;

/// The connection preface, and an empty SETTINGS frame.
const OPENING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// More than any input can expand to.
const HEAD_BYTES: usize = 64 << 20;
const READ_SIZES: [usize; 2] = [1, 7];

/// A complete request for each header block in the input.
fn requests(input: &[u8]) -> Vec<Vec<u8>> {
    let frame = |(block, stream): (&[u8], u8)| {
        [&(block.len() as u32).to_be_bytes()[1..], &[1, 5, 0, 0, 0, 2 * stream + 1], block].concat()
    };
    parts(input).into_iter().zip(0..).map(frame).collect()
}

/// The input as a connection, once as frames and once as header blocks.
fn connections(input: &[u8]) -> [Vec<u8>; 2] {
    [[OPENING, input].concat(), [OPENING, &requests(input).concat()].concat()]
}

fn transcode(transcoder: &mut Transcoder, bytes: &[u8], read_size: usize) -> Result<Vec<u8>, Malformed> {
    let mut output = Vec::new();
    for read in bytes.chunks(read_size) {
        let mut read = BytesMut::from(read);
        while !read.is_empty() {
            output.extend_from_slice(&transcoder.step(&mut read)?);
        }
    }
    Ok(output)
}

/// What `h2` makes of each request, until it closes the connection.
fn accepted(requests: &[Vec<u8>]) -> Vec<Option<(Method, Uri, HeaderMap)>> {
    simulate(tokio::task::coop::unconstrained(async {
        let (mut client, server) = tokio::io::duplex(2 * HEAD_BYTES);
        client.write_all(OPENING).await.expect("the server's end is open");
        let handshake = h2::server::Builder::new().max_header_list_size(HEAD_BYTES as u32).handshake(server);
        let mut connection: h2::server::Connection<_, Bytes> = handshake.await.expect("a valid preface");
        let mut accepted = Vec::new();
        for request in requests {
            client.write_all(request).await.expect("the server's end is open");
            match connection.accept().now_or_never() {
                None => accepted.push(None),
                Some(Some(Ok((request, _)))) => {
                    let (head, _) = request.into_parts();
                    accepted.push(Some((head.method, head.uri, head.headers)));
                }
                Some(_) => break,
            }
        }
        accepted
    }))
}

/// Input: frames, or header blocks with `--` between them. The output must not depend on the sizes of reads. A request that `h2` accepts as it
/// was sent must be the same after the transcoder, unless its target was moved.
pub(super) fn http2_transcoder(input: &[u8]) {
    for bytes in connections(input) {
        let run = |read_size| transcode(&mut Transcoder::new(1 << 20), &bytes, read_size);
        assert!(READ_SIZES.into_iter().all(|size| run(size) == run(usize::MAX)));
    }
    let (sent, mut transcoder) = (requests(input), Transcoder::new(HEAD_BYTES));
    transcode(&mut transcoder, OPENING, usize::MAX).expect("no header block");
    let transcoded: Vec<_> =
        sent.iter().map_while(|request| transcode(&mut transcoder, request, usize::MAX).ok()).collect();
    let mut after = accepted(&transcoded).into_iter();
    // After a rejected request, h2's own table may lack entries.
    for (mut before, transcoded) in accepted(&sent).into_iter().map_while(|request| request).zip(&transcoded)
    {
        // h2 drops a fragment unread. In a moved target, its control bytes are refused like any others.
        if split_once(transcoded, b"praetor-target")
            .is_some_and(|(_, value)| value.iter().skip(1).any(u8::is_ascii_control))
        {
            break;
        }
        before.2.remove("praetor-target");
        let after = after.next().flatten().expect("the request is still accepted");
        assert!(after == before || after.2.contains_key("praetor-target"), "{before:?} became {after:?}");
    }
}

/// Input: frames, or header blocks with `--` between them. The result must not depend on the sizes of reads, and each repair may replace
/// only its own byte.
pub(super) fn http2_scanner(input: &[u8]) {
    let repairs = [
        (None, None),
        (Some(Repair::EmptyAuthority), Some((0x81, 0x93))),
        (Some(Repair::PercentInAuthority), Some((b'%', b'_'))),
    ];
    for bytes in connections(input) {
        for (repair, change) in repairs {
            let run = |read_size| {
                let (mut scanner, mut bytes) = (Scanner::new(repair), bytes.clone());
                bytes.chunks_mut(read_size).for_each(|read| scanner.pass(read));
                (bytes, scanner.requests())
            };
            let whole = run(usize::MAX);
            assert!(READ_SIZES.into_iter().all(|size| run(size) == whole));
            assert!(bytes.iter().zip(whole.0).all(|(old, new)| *old == new || Some((*old, new)) == change));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _};

    #[test]
    fn mutated_header_blocks_decode_as_in_h2() {
        let seeds: [&[u8]; 3] = [
            include_bytes!("../../corpus/http2_transcoder/huffman-and-table"),
            include_bytes!("../../corpus/http2_transcoder/table-resized"),
            include_bytes!("../../corpus/http2_scanner/percent-in-authority"),
        ];
        assert_eq!(accepted(&requests(seeds[0])).into_iter().flatten().count(), 3);
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
        for seed in seeds.repeat(2000) {
            let mut input = seed.to_vec();
            for _ in 0..rng.random_range(1..4) {
                let (at, byte) = (rng.random_range(0..input.len()), rng.random());
                match rng.random_range(0..3) {
                    0 => input[at] = byte,
                    1 => input.insert(at, byte),
                    _ => drop(input.remove(at)),
                }
            }
            http2_transcoder(&input);
            http2_scanner(&input);
        }
    }
}
