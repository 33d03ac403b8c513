//! Zero-copy forwarding between sockets with `splice`. Linux only.

use super::AsSocket;
use std::io::{self, PipeReader, PipeWriter};

/// A non-blocking pipe that buffers data between two sockets.
#[derive(Debug)]
pub struct Pipe {
    reader: PipeReader,
    writer: PipeWriter,
}

impl Pipe {
    /// Creates a pipe for `splice`, with a capacity of up to `bytes`.
    pub fn new(bytes: usize) -> io::Result<Self> {
        cfg_select! {
            target_os = "linux" => {
                use rustix::pipe::{PipeFlags, fcntl_setpipe_size, pipe_with};
                let (reader, writer) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
                // Ignore errors: the kernel may cap this user's pipes at the default size, which only reduces throughput.
                let _ = fcntl_setpipe_size(&writer, bytes);
                Ok(Self { reader: reader.into(), writer: writer.into() })
            }
            _ => {
                let _ = bytes;
                Err(io::ErrorKind::Unsupported.into())
            }
        }
    }

    /// Moves up to `bytes` into the pipe. Returns 0 at the end of the stream.
    pub fn fill(&self, from: impl AsSocket, bytes: usize) -> io::Result<usize> {
        splice(from, &self.writer, bytes)
    }

    /// Moves up to `bytes` out of the pipe.
    pub fn drain(&self, to: impl AsSocket, bytes: usize) -> io::Result<usize> {
        splice(&self.reader, to, bytes)
    }
}

#[cfg(target_os = "linux")]
fn splice(from: impl AsSocket, to: impl AsSocket, bytes: usize) -> io::Result<usize> {
    use rustix::pipe::SpliceFlags;
    Ok(rustix::pipe::splice(from, None, to, None, bytes, SpliceFlags::MOVE | SpliceFlags::NONBLOCK)?)
}

#[cfg(not(target_os = "linux"))]
fn splice<A, B>(_from: A, _to: B, _bytes: usize) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}
