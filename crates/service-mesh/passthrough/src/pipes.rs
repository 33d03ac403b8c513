//! A pool of pipes for splicing between sockets.
//!
//! A tunnel holds a pipe only while data is in flight in that direction, so idle tunnels use none.

use parking_lot::Mutex;
use platform::socket::{AsSocket, splice::Pipe};
use std::{
    io,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

const PIPE_BYTES: usize = 256 << 10;
const IDLE_MAX: usize = 32;

/// A bounded pool of pipes.
#[derive(Debug)]
pub struct Pipes {
    idle: Mutex<Vec<Pipe>>,
    /// The number of open pipes, including idle ones.
    open: AtomicUsize,
    max: usize,
}

/// A pipe in use. On drop, it returns to the pool if empty and is closed otherwise.
#[derive(Debug)]
pub(crate) struct PooledPipe<'a> {
    pipe: Option<Pipe>,
    pipes: &'a Pipes,
    /// The number of bytes in the pipe.
    pub(crate) filled: usize,
}

impl Pipes {
    /// Creates a pool of at most `max` pipes. When it is exhausted, tunnels copy in user space.
    pub fn new(max: usize) -> Self {
        Self { idle: Mutex::default(), open: AtomicUsize::new(0), max }
    }

    /// Returns an empty pipe, or `None` if the pool is exhausted or a pipe cannot be created.
    pub(crate) fn take(&self) -> Option<PooledPipe<'_>> {
        if let Some(pipe) = self.idle.lock().pop() {
            return Some(PooledPipe { pipe: Some(pipe), pipes: self, filled: 0 });
        }
        if self.open.fetch_add(1, Relaxed) >= self.max {
            self.open.fetch_sub(1, Relaxed);
            return None;
        }
        // Create the guard first, so that its drop decrements `open` if creating the pipe fails.
        let mut pooled = PooledPipe { pipe: None, pipes: self, filled: 0 };
        pooled.pipe = Some(Pipe::new(PIPE_BYTES).ok()?);
        Some(pooled)
    }

    /// Returns the number of pipes in use.
    pub fn in_use(&self) -> usize {
        self.open.load(Relaxed).saturating_sub(self.idle.lock().len())
    }
}

impl PooledPipe<'_> {
    /// Splices from `from` into the pipe, which must be empty. Returns 0 at EOF.
    pub(crate) fn fill(&mut self, from: impl AsSocket) -> io::Result<usize> {
        let Some(pipe) = &self.pipe else { return Err(io::ErrorKind::NotConnected.into()) };
        self.filled = pipe.fill(from, PIPE_BYTES)?;
        Ok(self.filled)
    }

    /// Splices from the pipe to `to`. The write may be partial.
    pub(crate) fn drain(&mut self, to: impl AsSocket) -> io::Result<usize> {
        let Some(pipe) = &self.pipe else { return Err(io::ErrorKind::NotConnected.into()) };
        let moved = pipe.drain(to, self.filled)?;
        self.filled = self.filled.saturating_sub(moved);
        Ok(moved)
    }
}

impl Drop for PooledPipe<'_> {
    fn drop(&mut self) {
        let mut idle = self.pipes.idle.lock();
        match self.pipe.take() {
            Some(pipe) if self.filled == 0 && idle.len() < IDLE_MAX => idle.push(pipe),
            _ => {
                self.pipes.open.fetch_sub(1, Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        io::{Read, Write},
        os::unix::net::UnixStream,
    };

    #[test]
    fn a_drained_pipe_returns_to_the_pool() {
        let pipes = Pipes::new(1);
        let ((mut a, b), (c, mut d)) = (UnixStream::pair().unwrap(), UnixStream::pair().unwrap());
        a.write_all(b"hello").unwrap();
        {
            let mut pipe = pipes.take().unwrap();
            assert!(pipes.take().is_none(), "one is the bound");
            assert_eq!((pipe.fill(&b).unwrap(), pipe.drain(&c).unwrap()), (5, 5));
        }
        let mut got = [0; 5];
        d.read_exact(&mut got).unwrap();
        assert_eq!(&got, b"hello");
        assert_eq!(pipes.in_use(), 0);
        assert_eq!(pipes.idle.lock().len(), 1);
    }

    #[test]
    fn a_pipe_with_bytes_is_not_used_again() {
        let pipes = Pipes::new(1);
        let (mut a, b) = UnixStream::pair().unwrap();
        a.write_all(b"x").unwrap();
        pipes.take().unwrap().fill(&b).unwrap();
        assert_eq!((pipes.in_use(), pipes.idle.lock().len()), (0, 0));
        assert!(pipes.take().is_some());
    }
}
