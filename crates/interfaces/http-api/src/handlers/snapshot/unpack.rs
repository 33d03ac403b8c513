//! Verifies an archive and splits its state into restore chunks, using blocking I/O.

use archive::Limits;
use bytes::Bytes;
use consul_snapshot::Loss;
use rpc::{Restore, SnapshotVerifier};
use std::io::{self, BufRead, Read, Seek, Write};

const CHUNK_BYTES: usize = Restore::CHUNK_BYTES;
/// Snapshot data up to this size is verified in full before any of it is sent to the servers.
const HELD_BYTES_MAX: usize = 16 << 20;
/// Buffer of the temporary file. Larger writes bypass it.
const WRITE_BYTES: usize = 64 << 10;
const STATE_BYTES_MAX: u64 = 16 << 30;

/// Passes the state in a snapshot archive to `send`. Returns the Consul records that could not be converted. If there are any, nothing is
/// sent unless `allow_loss` is set.
///
/// # Errors
/// The archive is corrupt, or `send` fails. In both cases the final chunk has not been sent.
pub(super) fn unpack(
    archive: impl Read,
    allow_loss: bool,
    send: impl FnMut(Bytes) -> io::Result<()>,
) -> io::Result<Vec<Loss>> {
    let mut out = Chunks { send, current: Vec::new(), held: Some(Vec::new()) };
    let read = archive::read_with(archive, Limits { state_bytes_max: STATE_BYTES_MAX }, |state| {
        if !consul_snapshot::is_consul(state)? {
            return verify(state, &mut out).map(|()| None);
        }
        // Spool to a file, because the header of a converted state is known only after the conversion ends.
        let mut file = io::BufWriter::with_capacity(WRITE_BYTES, tempfile::tempfile()?);
        let converted = consul_snapshot::convert(state, &mut file, |method, rules| {
            auth_methods::Logins::check_stored(method, rules).map_err(|e| e.to_string())
        });
        Ok(Some((converted.map_err(io::Error::other)?, file.into_inner()?)))
    });
    let (meta, Some((converted, mut file))) = read.map_err(io::Error::other)? else {
        return out.finish().map(|()| Vec::new());
    };
    if allow_loss || converted.losses.iter().all(|loss| loss.count == 0) {
        out.write_all(&converted.head(meta.index).map_err(io::Error::other)?)?;
        file.rewind()?;
        io::copy(&mut io::BufReader::with_capacity(CHUNK_BYTES, file), &mut out)?;
        out.finish()?;
    }
    Ok(converted.losses)
}

fn verify(state: &mut dyn BufRead, out: impl Write) -> io::Result<()> {
    let mut verifier = SnapshotVerifier::new(out);
    // Unlike `io::copy`, this passes on the reader's whole buffer at once.
    while let bytes @ [_, ..] = state.fill_buf()? {
        verifier.write_all(bytes)?;
        let len = bytes.len();
        state.consume(len);
    }
    verifier.finish().map(drop).map_err(io::Error::other)
}

/// Splits snapshot data into chunks. A chunk is sent only once more data follows, so the final chunk is left for [`Self::finish`].
struct Chunks<F> {
    send: F,
    current: Vec<u8>,
    /// Complete chunks that are held back until their total exceeds [`HELD_BYTES_MAX`].
    held: Option<Vec<Bytes>>,
}

impl<F: FnMut(Bytes) -> io::Result<()>> Chunks<F> {
    fn pass(&mut self, chunk: Vec<u8>, is_last: bool) -> io::Result<()> {
        match &mut self.held {
            Some(held) if !is_last && held.len() * CHUNK_BYTES < HELD_BYTES_MAX => {
                held.push(chunk.into());
                Ok(())
            }
            held => held.take().into_iter().flatten().chain([chunk.into()]).try_for_each(&mut self.send),
        }
    }

    fn finish(mut self) -> io::Result<()> {
        let last = std::mem::take(&mut self.current);
        self.pass(last, true)
    }
}

impl<F: FnMut(Bytes) -> io::Result<()>> Write for Chunks<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.current.len() == CHUNK_BYTES && !bytes.is_empty() {
            let full = std::mem::replace(&mut self.current, Vec::with_capacity(CHUNK_BYTES));
            self.pass(full, false)?;
        }
        let taken = bytes.len().min(CHUNK_BYTES - self.current.len());
        self.current.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Splits `state` into chunks. Returns the number of bytes sent before `finish` was called, and all the chunks.
    fn cut(state: &[u8]) -> (usize, Vec<Bytes>) {
        let sent = std::cell::RefCell::new(Vec::new());
        let send = |chunk| {
            sent.borrow_mut().push(chunk);
            Ok(())
        };
        let mut out = Chunks { send, current: Vec::new(), held: Some(Vec::new()) };
        out.write_all(state).unwrap();
        let early = sent.borrow().iter().map(Bytes::len).sum();
        out.finish().unwrap();
        (early, sent.into_inner())
    }

    #[test]
    fn a_small_state_and_the_end_of_a_large_one_wait_for_the_verification() {
        let large = 40 * CHUNK_BYTES;
        for (len, early) in [(1, 0), (HELD_BYTES_MAX, 0), (large, large - CHUNK_BYTES), (large + 1, large)] {
            let state = &b"0123456789".repeat(len.div_ceil(10))[..len];
            let (sent, chunks) = cut(state);
            assert_eq!(sent, early);
            assert!(chunks.iter().map(|chunk| &chunk[..]).eq(state.chunks(CHUNK_BYTES)));
        }
    }
}
