//! Forwards data in both directions between two sockets, including half-closes.

use crate::pipes::{Pipes, PooledPipe};
use std::{io, net::Shutdown, pin::pin};
use tokio::{io::Interest, net::TcpStream};

/// Buffer size for copying without `splice`.
const COPY_BYTES: usize = 32 << 10;
/// Reads up to this size are copied instead of spliced. It fits a full TLS record with its header.
const SMALL_READ_BYTES: usize = 20 << 10;
/// After a burst of this size, another large burst is likely, so the next burst is spliced from its first byte.
const BULK_BYTES: usize = 64 << 10;
/// The number of consecutive transfers after which the task yields.
const YIELD_INTERVAL: u32 = 16;

/// Counts the bytes that were forwarded in one direction.
pub type Count<'a> = dyn Fn(usize) + Sync + 'a;

/// A forwarding error, tagged with whether the read or the write failed.
enum Failed {
    Read(io::Error),
    Write(io::Error),
}

/// Forwards until both directions reach EOF, or one fails. Dropping the future loses data in flight.
///
/// # Errors
/// Either socket fails. Data already received from it is forwarded first, unless `stalled` resolves earlier.
pub async fn carry<F: Future<Output = ()>>(
    client: &TcpStream,
    backend: &TcpStream,
    bytes_in: &Count<'_>,
    bytes_out: &Count<'_>,
    pipes: &Pipes,
    stalled: impl FnOnce() -> F,
) -> io::Result<()> {
    let mut to_backend = pin!(one_way(client, backend, bytes_in, pipes));
    let mut to_client = pin!(one_way(backend, client, bytes_out, pipes));
    let (first, from, to, opposite) = tokio::select! {
        ended = &mut to_backend => (ended, client, backend, to_client),
        ended = &mut to_client => (ended, backend, client, to_backend),
    };
    match first {
        Ok(()) => {
            half_close(to)?;
            opposite.await.map_err(|(Failed::Read(error) | Failed::Write(error))| error)?;
            half_close(from)
        }
        Err(Failed::Read(error)) => Err(error),
        Err(Failed::Write(error)) => {
            let has_ended = tokio::select! {
                biased;
                ended = opposite => ended.is_ok(),
                () = Box::pin(stalled()) => false,
            };
            if has_ended && follows_orderly_close(&error) {
                half_close(from)?;
            }
            Err(error)
        }
    }
}

/// Whether a write error shows that the peer closed cleanly, with a FIN. Reading EOF afterwards would not prove that, because the kernel
/// reports a reset only once and then returns EOF.
pub fn follows_orderly_close(write_error: &io::Error) -> bool {
    write_error.kind() == io::ErrorKind::BrokenPipe
}

/// Forwards one direction. Small reads are copied, with one system call per socket; larger bursts are spliced through a pipe.
async fn one_way(from: &TcpStream, to: &TcpStream, bytes: &Count<'_>, pipes: &Pipes) -> Result<(), Failed> {
    let mut bulk = false;
    loop {
        from.readable().await.map_err(Failed::Read)?;
        if !bulk {
            let mut buffer = Vec::with_capacity(SMALL_READ_BYTES);
            match read_small(from, &mut buffer) {
                Ok(0) => return Ok(()),
                Ok(n) => {
                    write_all(to, &buffer).await.map_err(Failed::Write)?;
                    bytes(n);
                    if n < SMALL_READ_BYTES {
                        continue;
                    }
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => continue,
                Err(e) => return Err(Failed::Read(e)),
            }
        }
        let Some(pipe) = pipes.take() else { return copy(from, to, bytes).await };
        match splice_burst(pipe, from, to, bytes).await? {
            Burst::Idle(moved) => bulk = moved >= BULK_BYTES,
            Burst::End => return Ok(()),
            Burst::NoSplice => return copy(from, to, bytes).await,
        }
    }
}

/// Reads once. A short read means that the socket is drained, so this then clears tokio's readiness flag to avoid a futile next read. The
/// flag is cleared inside `try_io`, so that no concurrent readiness event is lost.
fn read_small(from: &TcpStream, buffer: &mut Vec<u8>) -> io::Result<usize> {
    let mut count = 0;
    let result = from.try_io(Interest::READABLE, || {
        count = platform::socket::read_spare(from, buffer)?;
        if (1..SMALL_READ_BYTES).contains(&count) { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
    });
    match result {
        Err(e) if count == 0 => Err(e),
        _ => Ok(count),
    }
}

/// How a burst of bytes ended.
enum Burst {
    /// The socket was drained after this many bytes.
    Idle(usize),
    /// The socket reached EOF.
    End,
    /// The kernel does not support `splice`. No data was consumed.
    NoSplice,
}

/// Splices until `from` is drained, then releases the pipe.
async fn splice_burst(
    mut pipe: PooledPipe<'_>,
    from: &TcpStream,
    to: &TcpStream,
    bytes: &Count<'_>,
) -> Result<Burst, Failed> {
    let (mut transfers, mut moved) = (0_u32, 0);
    loop {
        match from.try_io(Interest::READABLE, || pipe.fill(from)) {
            Ok(0) => return Ok(Burst::End),
            Ok(n) => {
                drain(&mut pipe, to).await.map_err(Failed::Write)?;
                bytes(n);
                moved += n;
            }
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(Burst::Idle(moved)),
            Err(e) if cannot_splice(&e) => return Ok(Burst::NoSplice),
            Err(e) => return Err(Failed::Read(e)),
        }
        transfers = transfers.wrapping_add(1);
        if transfers.is_multiple_of(YIELD_INTERVAL) {
            tokio::task::yield_now().await;
        }
    }
}

async fn drain(pipe: &mut PooledPipe<'_>, to: &TcpStream) -> io::Result<()> {
    while pipe.filled > 0 {
        match to.try_io(Interest::WRITABLE, || pipe.drain(to)) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(_) => {}
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => to.writable().await?,
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// Whether the kernel or sandbox lacks `splice` for sockets. The first call fails, before any data is consumed.
fn cannot_splice(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported | io::ErrorKind::PermissionDenied
    )
}

/// Forwards one direction through a user-space buffer.
async fn copy(from: &TcpStream, to: &TcpStream, bytes: &Count<'_>) -> Result<(), Failed> {
    let mut buffer = Vec::new();
    let mut transfers = 0_u32;
    loop {
        from.readable().await.map_err(Failed::Read)?;
        buffer.resize(COPY_BYTES, 0);
        match from.try_read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(n) => {
                write_all(to, &buffer[..n]).await.map_err(Failed::Write)?;
                bytes(n);
            }
            // Free the buffer while the connection is idle.
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => buffer = Vec::new(),
            Err(e) => return Err(Failed::Read(e)),
        }
        transfers = transfers.wrapping_add(1);
        if transfers.is_multiple_of(YIELD_INTERVAL) {
            tokio::task::yield_now().await;
        }
    }
}

async fn write_all(to: &TcpStream, mut data: &[u8]) -> io::Result<()> {
    while !data.is_empty() {
        match to.try_write(data) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => data = data.get(n..).unwrap_or_default(),
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => to.writable().await?,
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// Half-closes the socket. An already disconnected socket is not an error.
fn half_close(to: &TcpStream) -> io::Result<()> {
    // Turn off reset-on-close now that all data is written. Otherwise closing the socket could discard unsent data.
    let socket = socket2::SockRef::from(to);
    socket.set_linger(None)?;
    match socket.shutdown(Shutdown::Write) {
        Err(e) if e.kind() == io::ErrorKind::NotConnected => Ok(()),
        ended => ended,
    }
}
